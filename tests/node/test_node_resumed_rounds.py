"""Whole runtimes with users' settings after `guard resume`, beside a validator that claims, echoes or holds a round."""

from pathlib import Path

import pytest

from chain.finality import MessageKind, Statement, proposer
from node.consensus.codec import decode_message, encode_message
from node.consensus.events import EngineStatus, Policy
from node.consensus.guard import GuardState, Prepared, create_records, replay
from node.consensus.messages import Message, SignedStatement
from node.consensus.resumption import ROUNDS_NEAR
from node.monitoring.warnings import describe_claims, describe_overdue
from node.p2p import payloads
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerInfo
from node.p2p.kinds import FrameKind
from tests.support.node.runtime_network import MemoryDatabase, Node, network

HEAD, FAR, MINUTE_MS = 2, 2**31, 60_000
ROUNDS = (2, 10, 50, FAR)
FOLDER = Path("validator")


def status_of(node: Node) -> EngineStatus:
    assert node.runtime is not None
    return node.runtime.engine.status()


class Restore:
    """Four stopped validators with the same head. The tests speak for the `fourth`, or start it."""

    def __init__(self) -> None:
        self.net = network(4, observers=0)
        *self.three, self.fourth = self.net.nodes.values()

    def guard_of(self, node: Node) -> GuardState:
        return replay(node.guard_file, self.net.domain, node.address)[0]

    def restart(self, *resumed: Node, above: int | None = None) -> None:
        """Stop all, delete and resume these validators' guards, and start the three."""
        for node in self.net.running():
            node.stop()
        for node in resumed:
            node.guard_file = create_records(self.net.domain, node.address, lost=True)
            guard = self.guard_of(node)
            guard.note_resumption(above)
            node.guard_file += guard.flush()
        for node in self.three:
            node.start()

    def sign(self, node: Node, statement: Statement) -> SignedStatement:
        return SignedStatement(statement, node.key.sign(statement.digest(self.net.domain)))

    def visit(self, to: Node, *, claimed: int = 0, echoed: int = 0, height: int = HEAD, may_sign: bool = True) -> None:
        byzantine = self.fourth.address
        to.inbox.append(Connected(byzantine, PeerInfo(byzantine, "", "", "in", 0, 0, 0, None, 2)))
        if echoed:
            echo = Message(self.sign(to, Statement(MessageKind.ROUND_CHANGE, HEAD + 1, echoed, None)))
            to.inbox.append(FrameReceived(byzantine, FrameKind.CONSENSUS, encode_message(echo)))
        status = payloads.pack_status(height, self.fourth.ledger.head.hash, may_sign, claimed)
        to.inbox.append(FrameReceived(byzantine, FrameKind.STATUS, status))

    def leave(self) -> None:
        for node in self.three:
            node.inbox.append(Disconnected(self.fourth.address, "gone"))

    def prepare_alone(self, round_: int) -> None:
        """Let the fourth's guard hold a block that it has prepared in this round, with two others' PREPAREs."""
        ledger, guard = self.fourth.ledger, self.guard_of(self.fourth)
        miner = proposer(ledger.next_validators, HEAD + 1, round_)
        block = ledger.build((), miner=miner, timestamp=ledger.head.timestamp).executed.block
        prepare = Statement(MessageKind.PREPARE, HEAD + 1, round_, block.hash)
        prepares = tuple(self.sign(node, prepare) for node in (*self.three[:2], self.fourth))
        commit = Statement(MessageKind.COMMIT, HEAD + 1, round_, block.hash)
        guard.note_signed([prepare, commit], Prepared(round_, block, prepares))
        self.fourth.guard_file += guard.flush()

    async def goes_on(self) -> bool:
        """Whether the next block comes within a minute."""
        has_come = await self.net.run(self.net.all_reach(HEAD + 1), within_ms=MINUTE_MS)
        self.net.check()
        return has_come

    def first_rounds(self) -> list[int]:
        return [self.guard_of(node).floor_round for node in self.three]


@pytest.fixture
async def restore() -> Restore:
    made = Restore()
    made.net.policy = Policy()
    made.net.start()
    assert await made.net.run(made.net.all_reach(HEAD))
    return made


@pytest.mark.parametrize("leaves", [True, False])
@pytest.mark.parametrize("lie", ["claimed", "echoed"])
@pytest.mark.parametrize("round_", ROUNDS)
async def test_a_round_that_only_one_validator_is_told(restore: Restore, round_: int, lie: str, leaves: bool) -> None:
    first, second, victim = restore.three
    first.database = MemoryDatabase()  # it resumes at the moment at which it has caught up
    restore.restart(*restore.three)
    restore.visit(first)
    restore.visit(second)
    restore.visit(victim, claimed=round_ * (lie == "claimed"), echoed=round_ * (lie == "echoed"))
    if leaves:
        restore.leave()
    assert await restore.goes_on()
    assert max(restore.first_rounds()) <= 4


@pytest.mark.parametrize("leaves", [True, False])
@pytest.mark.parametrize("claims", [(2, 2, 2), (0, 2, 2), (2, 5, 8), (2,)], ids=str)
async def test_near_rounds_are_followed(restore: Restore, claims: tuple[int, ...], leaves: bool) -> None:
    restore.restart(*restore.three[: len(claims)])
    for node, claimed in zip(restore.three, (*claims, 0, 0), strict=False):
        restore.visit(node, claimed=claimed, may_sign=False)
    if leaves:
        restore.leave()
    assert await restore.goes_on()


@pytest.mark.parametrize(("claims", "above"), [((2, 5, 8), None), ((0, 64), HEAD)], ids=str)
async def test_a_byzantine_node_that_stays_and_only_changes_rounds(
    restore: Restore, claims: tuple[int, ...], above: int | None
) -> None:
    """No round is cut short while it makes a quorum. Had one followed it to round 65, that would take for ever."""

    def lie() -> None:
        for node, claimed in zip(restore.three, (*claims, 0), strict=False):
            restore.visit(node, claimed=claimed, may_sign=False)

    def delivers(sender: Node, _to: Node, kind: FrameKind, payload: bytes) -> bool:
        is_change = kind is FrameKind.CONSENSUS and decode_message(payload).statement.kind is MessageKind.ROUND_CHANGE
        return sender is not restore.fourth or is_change

    resumed, restore.net.delivers = restore.three[: len(claims)], delivers
    restore.restart(*resumed)
    lie()
    restore.fourth.start()
    if above is not None:
        await restore.net.run(lambda: False, within_ms=15_000)
        assert restore.first_rounds() == [1, 0, 0]
        assert restore.fourth.address in status_of(resumed[-1]).claims
        restore.restart(resumed[-1], above=above)
        lie()
        restore.fourth.start()
    assert await restore.goes_on()


@pytest.mark.parametrize("round_", ROUNDS)
async def test_nobody_begins_at_or_below_a_round_in_which_one_has_prepared(restore: Restore, round_: int) -> None:
    restore.prepare_alone(round_)
    restore.restart(*restore.three)
    restore.net.delivers = lambda sender, _to, kind, _payload: sender is not restore.fourth or kind is FrameKind.STATUS
    restore.fourth.start()
    is_near = round_ <= ROUNDS_NEAR
    assert await restore.goes_on() == is_near
    assert all(first > round_ if is_near else first == 0 for first in restore.first_rounds())
    if not is_near:
        assert status_of(restore.three[0]).claims == {restore.fourth.address: (HEAD + 1, round_)}
        restore.net.delivers = lambda *_: True
        restore.restart(*restore.three, restore.fourth)  # the manual's way for an honest validator
        restore.fourth.start()
        assert await restore.goes_on()


@pytest.mark.parametrize(
    ("claimed", "echoed", "height", "told"),
    [
        *((round_, 0, HEAD, f"round {round_}") for round_ in (10, FAR)),
        *((0, round_, HEAD, f"round {round_}") for round_ in (50, FAR)),
        (0, 0, 10**6, "block 1000000"),
    ],
)
async def test_a_claim_that_all_are_told_is_named_and_one_command_goes_on(
    restore: Restore, claimed: int, echoed: int, height: int, told: str
) -> None:
    def lie() -> None:
        for node in restore.three:
            restore.visit(node, claimed=claimed, echoed=echoed, height=height)

    restore.restart(*restore.three)
    lie()
    assert not await restore.goes_on()
    assert restore.first_rounds() == [0, 0, 0]
    assert set(status_of(restore.three[0]).blocking) == {node.address for node in restore.three}
    concern = describe_claims(status_of(restore.three[0]), restore.three[0].address, FOLDER)
    assert f"0x{restore.fourth.address.hex()} claims {told}" in concern
    assert f"`psephos guard resume validator --above {HEAD} --yes`" in concern
    restore.restart(*restore.three, above=HEAD)
    lie()
    assert await restore.goes_on()


async def test_a_false_offer_to_make_blocks_is_overruled(restore: Restore) -> None:
    victim = restore.three[0]
    for above in (None, HEAD):
        restore.restart(victim, above=above)
        for node in restore.three:
            restore.visit(node)
        assert await restore.goes_on() == (above is not None)
        concern = describe_overdue(status_of(victim), victim.address, FOLDER, restore.net.now_ms)
        assert (f"--above {HEAD}" in concern) == (above is None)


@pytest.mark.parametrize(("claimed", "height", "may_sign"), [(0, 0, True), (FAR, 0, False), (0, 10**6, False)])
async def test_one_block_does_not_use_up_the_command(
    restore: Restore, claimed: int, height: int, may_sign: bool
) -> None:
    """The Byzantine validator helps with a block while the victim waits, and stops again.

    It could do so after every command.
    """
    net, (*others, victim) = restore.net, restore.three
    restore.restart(victim, above=HEAD)
    victim.stop()
    restore.fourth.start()
    assert await net.run(lambda: min(node.height for node in net.running()) > HEAD, within_ms=MINUTE_MS)
    restore.fourth.stop()
    head = restore.fourth.height
    victim.start()
    restore.visit(victim, claimed=claimed, height=height or head, may_sign=may_sign)
    assert await net.run(lambda: all(node.height > head for node in others), within_ms=MINUTE_MS)


async def test_a_guard_with_a_far_round_is_named_and_can_be_freed(restore: Restore) -> None:
    net, (first, second, victim) = restore.net, restore.three
    guard = restore.guard_of(victim)
    guard.note_floor(HEAD, None, FAR)  # as release 1.2.0 did
    victim.guard_file += guard.flush()
    restore.restart()
    await net.run(lambda: False, within_ms=5_000)
    assert not describe_overdue(status_of(first), first.address, FOLDER, net.now_ms)
    assert not await restore.goes_on()
    status = status_of(first)
    assert status.waiting_for == (victim.address, restore.fourth.address)
    assert status_of(victim).waiting_for == (first.address, second.address, restore.fourth.address)
    concern = describe_overdue(status, first.address, FOLDER, net.now_ms)
    assert f"height {HEAD + 1} is overdue" in concern
    assert f"round {status.round} waits for 0x{victim.address.hex()} (last heard in round {FAR})" in concern
    assert "#a-guard-that-holds-a-far-round" in concern

    restore.restart(victim, above=HEAD)
    assert await net.run(lambda: status_of(victim).signs)
    restore.visit(victim, echoed=FAR)  # the Byzantine validator has kept what the deleted guard signed
    assert await restore.goes_on()
    assert not describe_overdue(status_of(first), first.address, FOLDER, net.now_ms)
