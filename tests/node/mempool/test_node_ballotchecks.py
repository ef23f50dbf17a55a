"""A node checks each secret ballot once, in a thread. It refuses a transaction that contains any invalid ballot."""

import asyncio
import threading
from collections.abc import Sequence
from copy import deepcopy
from functools import partial

import pytest

from chain.contracts.elections.proofs import SignedBallots, unchecked_ballots
from chain.election import content
from chain.errors import InvalidBlock, InvalidTransaction
from chain.secret import edwards
from chain.secret.ballot import BallotForm, InvalidBallot
from chain.secret.packed import check_and_pack
from chain.transaction import Transaction, decode_transaction
from node.mempool import ballot_checks
from node.mempool.ballot_checks import BallotChecks
from node.mempool.bugs import TransactionBugs
from node.mempool.intake import Intake, SenderRecovery
from node.mempool.pool import Mempool, MempoolLimits
from node.runtime.block_building import CodeThrottle
from node.runtime.block_checks import BlockChecks, spawn_task
from node.storage.ledger import Ledger
from tests.support.chain.ledgers import certify
from tests.support.chain.memory_chain import ELECTIONS, GATEWAY, pack, word
from tests.support.chain.secret_chain import BALLOTS, TRUSTED, SecretChain
from tests.support.node.runtime_network import MemoryDatabase

VOTERS = 9


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ballot_checks, "BALLOTS_PER_JOB", 4)


@pytest.fixture(scope="module")
def chain() -> SecretChain:
    made = SecretChain()
    made.propose(TRUSTED[:2])
    made.make_key()
    made.create()
    return made


def batch(chain: SecretChain, *, false: int | None = None) -> Transaction:
    """A transaction that casts many ballots. If given, `false` is the index of a ballot to corrupt."""
    packed = [bytearray(check_and_pack(chain.election(), chain.ballot(1 + voter, [0]))) for voter in range(VOTERS)]
    if false is not None:
        packed[false][-1] ^= 1
    records = [(bytes(one[:32]), word(number), 2, bytes(one)) for number, one in enumerate(packed, 1)]
    data = BALLOTS.encode_call("castBatch", 1, pack(*records))
    return decode_transaction(chain.sign(GATEWAY, ELECTIONS, data, gas_limit=900_000_000).raw)


def ballots_of(chain: SecretChain, transaction: Transaction) -> SignedBallots:
    found = unchecked_ballots(chain.state(), transaction, transaction.gas_limit)
    assert found is not None
    return found


async def test_ballot_is_checked_once_for_all_callers(chain: SecretChain, monkeypatch: pytest.MonkeyPatch) -> None:
    chain = deepcopy(chain)
    checks, transaction = BallotChecks(), batch(chain)
    checked: list[bytes] = []

    def count(election: BallotForm, ballots: Sequence[bytes]) -> dict[int, InvalidBallot]:
        checked.extend(packed for packed in ballots if packed in transaction.data)  # count only this test's ballots
        return {}

    monkeypatch.setattr(content, "check_all_packed", count)
    found = ballots_of(chain, transaction)
    await asyncio.gather(*(checks.check(found, queue) for queue in (None, b"", b"", GATEWAY.address)))
    await checks.check(found, None)
    (receipt,) = chain.take([transaction])
    assert receipt.succeeded
    assert len(checked) == len(set(checked)) == VOTERS


async def test_the_code_for_sums_is_compiled_in_a_thread(chain: SecretChain, monkeypatch: pytest.MonkeyPatch) -> None:
    found, threads = ballots_of(chain, batch(chain)), list[threading.Thread]()
    monkeypatch.setattr(content, "check_all_packed", lambda *_: {})  # the check of a few ballots compiles nothing
    monkeypatch.setattr(edwards, "_compiled", lambda: threads.append(threading.current_thread()))
    monkeypatch.setattr(ballot_checks, "BALLOTS_PER_JOB", VOTERS)
    await BallotChecks().check(found, None)
    assert threads
    assert threading.current_thread() not in threads


@pytest.mark.parametrize("false", [0, VOTERS - 1])
async def test_one_false_ballot_refuses_the_transaction(chain: SecretChain, false: int) -> None:
    transaction = batch(chain, false=false)
    with pytest.raises(InvalidTransaction, match="invalid secret ballot"):
        await BallotChecks().check(ballots_of(chain, transaction), None)
    assert not transaction.checked_for


async def test_a_check_is_finished_and_kept_if_its_caller_gives_up(chain: SecretChain) -> None:
    transaction = batch(chain)
    caller = asyncio.create_task(BallotChecks().check(ballots_of(chain, transaction), None))
    await asyncio.sleep(0)
    caller.cancel()
    async with asyncio.timeout(30):
        await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}), return_exceptions=True)
    assert unchecked_ballots(chain.state(), transaction, transaction.gas_limit) is None


async def test_untrusted_clients_wait_for_each_other_but_blocks_and_members_do_not(
    chain: SecretChain, monkeypatch: pytest.MonkeyPatch
) -> None:
    found, checks, flood_ends = ballots_of(chain, batch(chain)), BallotChecks(), asyncio.Event()
    begun: list[bytes] = []

    async def compute(_check: object, _election: BallotForm, ballots: Sequence[bytes]) -> None:
        begun.extend(ballots)
        if ballots[0] == b"flood":
            await flood_ends.wait()

    def named(name: bytes, number: int) -> SignedBallots:
        return found._replace(transaction=chain.sign(GATEWAY, ELECTIONS, ahead=number), ballots=(name,))

    monkeypatch.setattr(ballot_checks, "compute", compute)
    flood = [asyncio.create_task(checks.check(named(b"flood", number), b"")) for number in range(5)]
    async with asyncio.timeout(30):
        await checks.check(named(b"block", 5), None)
        await checks.check(named(b"member", 6), GATEWAY.address)
        assert sorted(begun) == [b"block", b"flood", b"member"]
        flood_ends.set()
        await asyncio.gather(*flood)


@pytest.mark.parametrize(
    ("count", "size", "jobs"), [(0, 1, []), (9, 150, [3, 3, 3]), (4, 120_000, [2, 2]), (2, 400_000, [1, 1])]
)
async def test_a_job_is_bounded_in_ballots_and_in_bytes(
    chain: SecretChain, monkeypatch: pytest.MonkeyPatch, count: int, size: int, jobs: list[int]
) -> None:
    sizes: list[int] = []

    async def compute(_check: object, _election: BallotForm, ballots: Sequence[bytes]) -> None:
        sizes.append(len(ballots))

    monkeypatch.setattr(ballot_checks, "compute", compute)
    await BallotChecks().check(ballots_of(chain, batch(chain))._replace(ballots=(bytes(size),) * count), None)
    assert sizes == jobs


def ledger_of(chain: SecretChain) -> Ledger:
    database = MemoryDatabase()
    ledger = Ledger(database, chain.genesis)
    for block in chain.blocks[1:]:
        executed = ledger.execute(block)
        database.write(ledger.prepare_writes(executed, certify(ledger.domain, block.number, block.hash)))
        ledger.advance(executed)
    return ledger


async def test_a_bug_in_the_check_of_proofs_is_contained(chain: SecretChain, monkeypatch: pytest.MonkeyPatch) -> None:
    ledger = ledger_of(chain)
    transaction = batch(chain)
    block = chain.build([transaction]).block
    transaction.checked_for = ""
    monkeypatch.setattr(ballot_checks, "check_ballots", lambda *_: 1 / 0)
    bugs = TransactionBugs(lambda: 0, are_contained=True)
    recover = SenderRecovery().of_block
    check = BallotChecks().check
    mempool = Mempool(MempoolLimits(), chain_id=chain.genesis.chain_id, gas_max=chain.genesis.gas_limit)
    intake = Intake(ledger, mempool, bugs, recover, lambda *_: None, check)
    ledger._state_cache.slots[bytes(20), 0] = 1_000  # as the bug might leave it
    for from_client in (False, True):
        (refusal,) = await intake.submit([transaction.raw], from_client=from_client)
        assert (str(refusal), bugs.count) == ("transaction met a bug in this node: ZeroDivisionError", 1)
    assert ledger.state().storage(bytes(20), 0) == 0
    checks = BlockChecks(
        ledger, CodeThrottle(lambda: 0), bugs, now_ms=lambda: 0, recover_senders=recover, check_ballots=check,
        spawn=spawn_task, wake=lambda: None,
    )  # fmt: skip
    with pytest.raises(InvalidBlock, match="met a bug"):
        await checks.execute(block, fresh=True)
    with pytest.raises(RuntimeError, match=transaction.hash.hex()):
        await checks.execute(block)


async def test_the_mempool_checks_proofs_last_and_only_so_many_for_one_request(chain: SecretChain) -> None:
    ledger = ledger_of(chain)
    checked: list[SignedBallots] = []

    async def check(found: SignedBallots, _queue: bytes | None) -> None:
        checked.append(found)

    async def recover(_transactions: Sequence[Transaction]) -> None:
        pass

    gas_limit, data = chain.genesis.gas_limit, batch(chain).data
    mempool = Mempool(MempoolLimits(), chain_id=chain.genesis.chain_id, gas_max=gas_limit)
    intake = Intake(ledger, mempool, TransactionBugs(lambda: 0), recover, lambda *_: None, check)
    sign = partial(chain.sign, GATEWAY, ELECTIONS, data, gas_limit=900_000_000)
    refused = [sign(ahead=-1), sign(ahead=10**6), sign(gas_limit=gas_limit + 1), sign(max_fee_per_gas=10**18)]
    outcomes = await intake.submit([each.raw for each in refused], from_client=True)
    assert all(isinstance(outcome, InvalidTransaction) for outcome in outcomes)
    assert not checked
    *_, last = await intake.submit([sign(ahead=ahead).raw for ahead in range(100)], from_client=False)
    assert gas_limit // 2 < sum(found.gas for found in checked) <= gas_limit
    assert len(mempool) == len(checked)
    assert str(last).startswith("txpool is full")
