"""Tests how the guard, the justification rules and the engine handle overrides and changes of validators.

After an override, votes cast under the old validator set are no longer binding.
"""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.block import Block, Header
from chain.finality import MessageKind, Statement, proposer
from chain.override import Override
from merkle.patricia import EMPTY_ROOT
from node.consensus.engine import Engine
from node.consensus.events import Head, HeadAdvanced, MessageReceived, PeerConnected, PeerStatus, Policy, Tick
from node.consensus.guard import GuardState, Overridden, Prepared, create_records, replay
from node.consensus.justification import Committee, check_block, check_round_change
from node.consensus.messages import Attachments, InvalidMessage, Message, SignedStatement
from tests.support.node.engines import GENESIS, RECOVER, Signers, make_header

OLD = Signers(4)
CHOSEN = OLD.validators[:2]
OVERRIDE = Override(OLD.domain, GENESIS.number, GENESIS.hash, CHOSEN)
ME = CHOSEN[0]
DIGESTS = [bytes([number]) * 32 for number in range(3)]
STATEMENTS = [
    Statement(MessageKind.PREPARE, 1, 0, OLD.block(0).hash),
    Statement(MessageKind.ROUND_CHANGE, 1, 3, None),
    Statement(MessageKind.PREPARE, 2, 1, OLD.block(0).hash),
]


def fresh_guard() -> GuardState:
    return replay(create_records(OLD.domain, ME), OLD.domain, ME)[0]


def stuck_guard(round_: int = 2) -> GuardState:
    """The guard of a validator that prepared a block with the old validators, and then went to a later round."""
    guard, block = fresh_guard(), OLD.block(0)
    guard.note_signed([Statement(MessageKind.PREPARE, 1, 0, block.hash)])
    guard.note_signed([Statement(MessageKind.COMMIT, 1, 0, block.hash)], Prepared(0, block, OLD.prepares(0, block)))
    guard.note_signed([Statement(MessageKind.ROUND_CHANGE, 1, round_, block.hash, 0)])
    return guard


def new_block(round_: int, extra_data: bytes = OVERRIDE.committed) -> Block:
    header: Header = make_header(GENESIS, proposer(CHOSEN, 1, round_))
    return Block(replace(header, extra_data=extra_data))


# --- the guard -----------------------------------------------------------------------------------------------------


def test_override_clears_the_prepared_block_and_moves_the_guard_above_all_signed_rounds() -> None:
    guard = stuck_guard()
    old_change = guard.signed[MessageKind.ROUND_CHANGE]
    guard.note_override(1, OVERRIDE.digest)
    assert [guard.prepared, guard.carried, guard.round] == [None, None, 3]
    block = new_block(3)
    for round_ in range(3):
        assert not guard.may_sign(Statement(MessageKind.PREPARE, 1, round_, block.hash))
        assert not guard.may_sign(Statement(MessageKind.ROUND_CHANGE, 1, round_, None))
    assert not guard.may_sign(old_change), "not even the same again"
    assert guard.covers(old_change), "the guard knows of it, so nobody's showing it makes the guard stale"
    assert guard.may_sign(Statement(MessageKind.ROUND_CHANGE, 1, 3, None))
    assert guard.may_sign(Statement(MessageKind.PREPARE, 1, 3, block.hash))


def test_an_override_is_noted_once() -> None:
    guard = stuck_guard()
    guard.note_override(1, OVERRIDE.digest)
    block = new_block(3)
    committed = Prepared(3, block, OLD.prepares(3, block, [0, 1]))
    guard.note_signed([Statement(MessageKind.ROUND_CHANGE, 1, 3, None)])
    guard.note_signed([Statement(MessageKind.PREPARE, 1, 3, block.hash)])
    guard.note_signed([Statement(MessageKind.COMMIT, 1, 3, block.hash)], committed)
    guard.flush()
    guard.note_override(1, OVERRIDE.digest)
    assert guard.flush() == b""
    assert guard.prepared == committed, "a block prepared under the override must stay binding"
    guard.note_override(1, DIGESTS[0])  # a second override names other validators, so these votes are void
    assert [guard.prepared, guard.round] == [None, 4]


def test_guard_ignores_an_override_below_a_height_that_it_has_signed() -> None:
    guard = fresh_guard()
    guard.note_signed([STATEMENTS[2]])
    guard.flush()
    guard.note_override(1, OVERRIDE.digest)
    assert guard.overridden is None
    assert guard.flush() == b""


@given(st.lists(st.sampled_from([*STATEMENTS, *DIGESTS]), max_size=8), st.integers(0, 8))
def test_a_restart_or_a_compaction_anywhere_changes_nothing(steps: list[Statement | bytes], at: int) -> None:
    def sign_allowed(guard: GuardState, todo: list[Statement | bytes]) -> bytes:
        data = b""
        for step in todo:
            if isinstance(step, bytes):
                guard.note_override(1 + step[0] % 2, step)
            elif guard.may_sign(step) and not guard.has_signed(step):
                guard.note_signed([step])
            data += guard.flush()
        return data

    straight, guard = fresh_guard(), fresh_guard()
    sign_allowed(straight, steps)
    image = create_records(OLD.domain, ME) + sign_allowed(guard, steps[:at])
    for each in (image, guard.snapshot_records()):
        reborn, whole = replay(each, OLD.domain, ME)
        assert (whole, reborn) == (len(each), guard)
        sign_allowed(reborn, steps[at:])
        assert reborn == straight


def test_a_torn_tail_of_zeros_behind_the_magic_is_no_record() -> None:
    image = create_records(OLD.domain, ME)
    assert replay(image + b"PSG1" + bytes(8), OLD.domain, ME)[1] == len(image)
    assert replay(image + b"PSG1" + bytes(40), OLD.domain, ME)[1] == len(image)


# --- justification -------------------------------------------------------------------------------------------------


def test_override_block_must_be_empty_and_name_the_new_validators() -> None:
    committee = Committee(OLD.domain, GENESIS, CHOSEN, RECOVER, OVERRIDE)
    good = new_block(0)
    check_block(good, good.hash, 0, committee)
    full = Block(replace(good.header, transactions_root=bytes(32)))
    for bad in (new_block(0, bytes(32)), full):
        with pytest.raises(InvalidMessage, match="must be empty and name the override's validators"):
            check_block(bad, bad.hash, 0, committee)
        check_block(bad, bad.hash, 0, replace(committee, override=None))
    assert good.header.transactions_root == EMPTY_ROOT


def test_prepares_from_before_the_override_do_not_justify_a_round_change() -> None:
    """The override lowers the quorum to two. Even so, two PREPAREs from before it must not justify a ROUND-CHANGE."""
    committee = Committee(OLD.domain, GENESIS, CHOSEN, RECOVER, OVERRIDE)
    block = Block(make_header(GENESIS, proposer(CHOSEN, 1, 0)))
    statement = Statement(MessageKind.ROUND_CHANGE, 1, 1, block.hash, 0)
    attached = Attachments(block, (), OLD.prepares(0, block, [0, 1]))
    message = Message(OLD.sign(1, statement), attached)
    check_round_change(message, replace(committee, override=None))
    with pytest.raises(InvalidMessage, match="must be empty and name the override's validators"):
        check_round_change(message, committee)


# --- the engine ----------------------------------------------------------------------------------------------------


class EngineHarness:
    """Runs one engine with its guard, and delivers each message that the engine signs back to the engine."""

    def __init__(self, guard: GuardState, head: Head) -> None:
        self.engine = Engine(
            domain=OLD.domain,
            address=ME,
            policy=Policy(),
            guard=guard,
            head=head,
            now_ms=0,
            recover=RECOVER,
        )
        self.guard = guard
        self.signed: list[Statement] = []
        self.records: list[bytes] = []

    def step(self, event: object, now_ms: int = 0) -> None:
        events = [event]
        while events:
            ready = self.engine.step(events.pop(0), now_ms=now_ms)  # type: ignore[arg-type]
            self.records.append(self.guard.flush())
            for unsigned in ready.sign:
                self.signed.append(unsigned.statement)
                signature = OLD.keys[0].sign(unsigned.digest(OLD.domain))
                events.append(MessageReceived(unsigned.signed(signature), ME))


def test_a_survivor_begins_with_a_round_change_above_all_that_it_signed() -> None:
    bench = EngineHarness(stuck_guard(), Head(GENESIS, CHOSEN, OVERRIDE))
    for other in CHOSEN:
        bench.step(PeerStatus(other, 0))
    assert bench.signed == [Statement(MessageKind.ROUND_CHANGE, 1, 3, None)]
    assert bench.engine.status().round == 3
    # The records also contain everything that `stuck_guard` noted, so a replay can begin with an empty guard.
    written, _ = replay(create_records(OLD.domain, ME) + b"".join(bench.records), OLD.domain, ME)
    assert written.overridden == Overridden(1, 3, OVERRIDE.digest), "the override must be recorded in the guard"


def test_survivor_that_signed_nothing_at_the_height_starts_in_round_zero() -> None:
    bench = EngineHarness(fresh_guard(), Head(GENESIS, CHOSEN, OVERRIDE))
    bench.step(Tick())
    assert bench.signed == []
    assert bench.engine.status().round == 0


def test_future_messages_are_kept_from_a_peer_that_is_about_to_become_a_validator() -> None:
    """The new validator is fast: its message for height 2 arrives before this node has applied block 1."""
    newcomer = OLD.keys[3].address
    three, four = OLD.validators[:3], OLD.validators
    block = Block(make_header(GENESIS, proposer(three, 1, 0)))
    second = Block(make_header(block.header, proposer(four, 2, 0)))
    bench = EngineHarness(fresh_guard(), Head(GENESIS, three))
    bench.step(PeerConnected(newcomer))
    early = SignedStatement(
        statement := Statement(MessageKind.ROUND_CHANGE, 2, 1, None), OLD.keys[3].sign(statement.digest(OLD.domain))
    )
    bench.step(MessageReceived(Message(early), newcomer))
    bench.step(HeadAdvanced(Head(block.header, four)))
    assert newcomer in bench.engine.status().heard_ms
    assert second.number == bench.engine.height

    outsider = EngineHarness(fresh_guard(), Head(GENESIS, three))
    outsider.step(PeerConnected(newcomer))
    outsider.step(MessageReceived(Message(early), newcomer))
    outsider.step(HeadAdvanced(Head(block.header, three)))
    assert newcomer not in outsider.engine.status().heard_ms
