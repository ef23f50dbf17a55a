"""What a node does when a transaction meets a bug: as a proposer, as a voter, and while it catches up."""

import pytest

from chain.errors import BalanceOutOfRange, InvalidTransaction, PeerError, UnfitLibrary
from chain.finality import MessageKind as Step
from chain.rules import UnknownRules
from chain.transaction import Transaction
from merkle.patricia import MissingNode
from node.consensus.codec import decode_message
from node.mempool.bugs import MET_A_BUG, TransactionBugs
from node.mempool.dropped import LOG_EVERY_MS
from node.p2p.kinds import FrameKind
from node.storage.leveldb import DatabaseError
from tests.support.chain.planted_bug import DETAIL, forge_bodies, plant, trigger
from tests.support.node.runtime_network import KEYS, Node, RuntimeNetwork, network

BUGS = [KeyError(DETAIL), RecursionError(), StopIteration(), PeerError(DETAIL), BalanceOutOfRange(bytes(20), -1)]
FAULTS = [
    DatabaseError(),
    MissingNode(bytes(32)),
    OSError(),
    MemoryError(),
    UnknownRules(9),
    UnfitLibrary("a", "1", "b"),
]


def four_validators(*, contains_bugs: bool = True) -> RuntimeNetwork:
    net = network(4, observers=0)
    net.contains_bugs = contains_bugs
    net.start()
    return net


async def submit(node: Node, transaction: Transaction) -> bytes | InvalidTransaction:
    assert node.runtime is not None
    (outcome,) = await node.runtime.intake.submit([transaction.raw], from_client=True)
    return outcome


@pytest.mark.parametrize("error", BUGS, ids=lambda error: type(error).__name__)
async def test_proposers_drop_the_transaction_and_then_refuse_it(
    monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    plant(monkeypatch.setattr, lambda: error)
    net = four_validators()
    for node in net.running():
        await submit(node, trigger(0))
    innocent = await net.send(KEYS[5], KEYS[6].address)
    assert await net.run(net.all_reach(5))
    for node in net.running():
        assert node.ledger.locate(innocent.hash) == (1, 0)
        assert node.ledger.locate(trigger(0).hash) is None
        assert str(await submit(node, trigger(0))) == f"{MET_A_BUG}: {type(error).__name__}"
    assert net.drops == []


@pytest.mark.parametrize("error", [KeyError(), *FAULTS], ids=lambda error: type(error).__name__)
async def test_faults_are_fatal_and_so_are_bugs_in_tests(monkeypatch: pytest.MonkeyPatch, error: Exception) -> None:
    plant(monkeypatch.setattr, lambda: error)
    net = four_validators(contains_bugs=error in FAULTS)
    await submit(net.running()[0], trigger(0))
    with pytest.raises(type(error)):
        await net.run(net.all_reach(5))


async def test_a_fresh_proposal_gets_no_vote_and_bans_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    net = four_validators()
    net.delivers = lambda _from, _to, kind, _payload: "TRANSACTION" not in kind.name
    proposer, *others = sorted(net.running(), key=lambda node: node.address != node.ledger.proposer(1, 0))
    await submit(proposer, trigger(0))

    def plant_once_proposed(*_: object) -> None:
        plant(monkeypatch.setattr)

    monkeypatch.setattr(proposer.ledger, "_remember", plant_once_proposed)
    assert await net.run(lambda: all(node.height for node in others))
    for node in others:
        assert node.signed[0] == (1, Step.ROUND_CHANGE)
        assert node.runtime is not None
        assert node.runtime.bugs.count == 1
        assert await submit(node, trigger(0)) == trigger(0).hash


@pytest.mark.parametrize("news", ["prepared", "sealed", "fetched"])
async def test_a_node_stops_at_a_block_of_a_quorum(monkeypatch: pytest.MonkeyPatch, news: str) -> None:
    net = four_validators()
    *fixed, unfixed = sorted(net.running(), key=lambda node: node.address != node.ledger.proposer(1, 0))
    told = {"prepared": (Step.PROPOSAL, Step.PREPARE), "sealed": (Step.PROPOSAL, Step.COMMIT), "fetched": ()}[news]
    delayed: list[tuple[Node, bytes]] = []

    def delay(sender: Node, receiver: Node, kind: FrameKind, payload: bytes) -> bool:
        if receiver is unfixed and kind is FrameKind.CONSENSUS and decode_message(payload).statement.kind in told:
            delayed.append((sender, payload))
        return receiver is not unfixed or (kind is FrameKind.STATUS and sender.height == 0)

    net.delivers = delay
    await submit(fixed[0], trigger(0))
    assert await net.run(lambda: all(node.height for node in fixed))
    plant(monkeypatch.setattr)
    net.delivers = lambda _from, _to, kind, payload: not told or any(payload == each for _, each in delayed)
    for sender, payload in delayed:
        sender.send(unfixed.address, FrameKind.CONSENSUS, payload)
    with pytest.raises(RuntimeError, match=f"block 1, but its transaction 0x{trigger(0).hash.hex()} raises KeyError"):
        await net.run(net.all_reach(1))


async def test_a_forged_body_is_never_executed(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch.setattr)
    net = four_validators()
    late = net.running()[0]
    late.stop()
    assert await net.run(net.all_reach(3))
    forge_bodies(monkeypatch.setattr)
    late.start()
    assert await net.run(lambda: bool(net.drops))
    assert "do not match its header" in net.drops[0][2]


def test_log_and_memory_are_bounded(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr("node.mempool.bugs.BANNED_MAX", 9)
    now_ms = 0
    bugs = TransactionBugs(lambda: now_ms, are_contained=True)
    assert not bugs.conditions()
    for number in range(10):
        bugs.contain_and_ban(trigger(number), KeyError(DETAIL))
        now_ms += LOG_EVERY_MS // 5
    assert (bugs.count, caplog.text.count(DETAIL), len(bugs.conditions())) == (10, 2, 1)
    assert [bugs.refusal(trigger(number).hash) is None for number in range(2)] == [True, False]
