"""A node goes on with consensus while it checks a proposed block."""

import asyncio
from collections.abc import Sequence
from itertools import count

import pytest

from chain.errors import LedgerError
from chain.finality import MessageKind as Step
from chain.genesis import Genesis
from chain.transaction import Transaction
from node.consensus.events import Validated
from node.mempool.bugs import TransactionBugs
from node.mempool.intake import check_no_ballots
from node.runtime.block_building import CodeThrottle
from node.runtime.block_checks import SLICE_MS, BlockChecks, spawn_task
from node.runtime.inbox import WOKEN
from node.storage.ledger import Ledger
from tests.support.chain.ledgers import VALIDATOR_KEYS, transfer
from tests.support.node import runtime_network
from tests.support.node.runtime_network import MemoryDatabase, RuntimeNetwork


async def test_the_round_ends_while_its_block_is_checked(genesis: Genesis, monkeypatch: pytest.MonkeyPatch) -> None:
    slow, abandoned = transfer(0), []

    async def recover(transactions: Sequence[Transaction]) -> None:
        if any(each.hash == slow.hash for each in transactions):
            try:
                await asyncio.Event().wait()
            finally:
                abandoned.append(True)

    monkeypatch.setattr(runtime_network, "_recover_senders", recover)
    network = RuntimeNetwork(genesis, VALIDATOR_KEYS)
    network.start()
    proposer, *others = sorted(network.running(), key=lambda node: node.address != node.ledger.proposer(1, 0))
    network.delivers = lambda _from, _to, kind, _payload: "TRANSACTION" not in kind.name
    assert proposer.runtime is not None
    proposer.runtime.mempool.add(slow, state=proposer.ledger.state())
    proposer.inbox.append(WOKEN)
    async with asyncio.timeout(30):
        assert await network.run(lambda: all(node.height == 1 for node in network.running()))
    assert (1, Step.PROPOSAL) in proposer.signed
    assert all((1, Step.ROUND_CHANGE) in node.signed and node.ledger.locate(slow.hash) is None for node in others)
    assert len(abandoned) == len(others)


def _checks(ledger: Ledger, ended: asyncio.Event, failure: Exception | None = None) -> BlockChecks:
    """Checks on a clock by which each transaction takes a whole time slice."""
    now_ms = count(step=SLICE_MS).__next__

    async def recover(_transactions: Sequence[Transaction]) -> None:
        if failure is not None:
            raise failure

    return BlockChecks(
        ledger, CodeThrottle(now_ms), TransactionBugs(now_ms), now_ms=now_ms, recover_senders=recover,
        check_ballots=check_no_ballots, spawn=spawn_task, wake=ended.set,
    )  # fmt: skip


async def test_a_long_execution_lets_the_event_loop_run_between_transactions(genesis: Genesis) -> None:
    proposer, ledger, ended = Ledger(MemoryDatabase(), genesis), Ledger(MemoryDatabase(), genesis), asyncio.Event()
    transfers = [transfer(nonce) for nonce in range(10)]
    block = proposer.build(transfers, miner=genesis.validators[0], timestamp=genesis.timestamp).executed.block
    checks = _checks(ledger, ended)
    checks.begin(block, fresh=True)
    for _ in transfers:
        await asyncio.sleep(0)
        assert checks.take_verdicts() == []
    await asyncio.wait_for(ended.wait(), 30)
    assert checks.take_verdicts() == [Validated(block.hash, valid=True)]


async def test_a_failure_of_the_node_is_raised_and_is_no_verdict(genesis: Genesis) -> None:
    proposer, ended = Ledger(MemoryDatabase(), genesis), asyncio.Event()
    checks = _checks(Ledger(MemoryDatabase(), genesis), ended, LedgerError("a trie node is not stored"))
    checks.begin(
        proposer.build([], miner=genesis.validators[0], timestamp=genesis.timestamp).executed.block, fresh=True
    )
    await asyncio.wait_for(ended.wait(), 30)
    with pytest.raises(LedgerError, match="trie node"):
        checks.take_verdicts()
