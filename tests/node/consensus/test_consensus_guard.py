"""Tests the sign guard's rules, the replay of damaged files, and how the engine handles a lost or outdated guard."""

import zlib
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.block import Block
from chain.domain import Domain
from chain.finality import MessageKind, Statement
from chain.genesis import BLOCK_BYTES_MAX_RANGE
from chain.signing import SigningKey
from chain.transaction import TRANSACTION_BYTES_MAX, sign_transaction
from node.consensus.engine import Engine
from node.consensus.events import (
    Head,
    HeadAdvanced,
    MessageReceived,
    PeerConnected,
    PeerStatus,
    Policy,
    Tick,
    WorkChanged,
)
from node.consensus.guard import GuardCorrupt, GuardState, Prepared, create_records, replay
from tests.support.node.engines import RECOVER, Network, Signers, make_header

SIGNERS = Signers(4)
ME = SIGNERS.validators[0]
BLOCKS = [SIGNERS.block(0, salt=salt) for salt in range(3)]
HASHES = [block.hash for block in BLOCKS]

Step = tuple[Statement, Prepared | None]


def fresh_guard() -> GuardState:
    return replay(create_records(SIGNERS.domain, ME), SIGNERS.domain, ME)[0]


def prepared(round_: int, which: int) -> Prepared:
    return Prepared(round_, BLOCKS[which], SIGNERS.prepares(round_, BLOCKS[which]))


@st.composite
def signing_attempts(draw: st.DrawFn) -> Step:
    """A statement that a faulty or forgetful engine might want to sign."""
    kind = draw(st.sampled_from(MessageKind))
    height, round_, which = draw(st.integers(1, 3)), draw(st.integers(0, 4)), draw(st.integers(0, 2))
    if kind is MessageKind.ROUND_CHANGE:
        round_ += 1
        claim = draw(st.none() | st.integers(0, round_ - 1))
        return Statement(kind, height, round_, None if claim is None else HASHES[which], claim), None
    proof = prepared(round_, which) if kind is MessageKind.COMMIT and draw(st.booleans()) else None
    return Statement(kind, height, round_, HASHES[which]), proof


def sign_allowed(guard: GuardState, steps: list[Step]) -> tuple[list[Step], bytes]:
    """Sign each step that the guard allows. Returns the allowed steps and the content of the guard file."""
    passed, data = [], create_records(SIGNERS.domain, ME)
    for statement, proof in steps:
        if guard.may_sign(statement, proof):
            if not guard.has_signed(statement):
                guard.note_signed([statement], proof)
            passed.append((statement, proof))
        data += guard.flush()
    return passed, data


@given(st.lists(signing_attempts(), max_size=25))
def test_statements_allowed_by_the_guard_never_contradict_each_other(steps: list[Step]) -> None:
    """No two statements that the guard allowed may contradict each other, so the test compares every pair."""
    passed, _ = sign_allowed(fresh_guard(), steps)
    for later, (statement, _) in enumerate(passed):
        shown = [proof for (s, proof) in passed[:later] if proof is not None and s.height == statement.height]
        for earlier, _ in passed[:later]:
            assert earlier.height <= statement.height
            if earlier.height == statement.height:
                if (earlier.kind, earlier.round) == (statement.kind, statement.round):
                    assert earlier == statement, "two different things at one step"
                if earlier.kind is MessageKind.ROUND_CHANGE:
                    assert statement.round >= earlier.round, "below an own ROUND-CHANGE"
        first_time = statement not in [earlier for earlier, _ in passed[:later]]
        if statement.kind is MessageKind.ROUND_CHANGE and first_time:
            highest = max((proof.round for proof in shown), default=None)
            assert statement.prepared_round == highest, "forgot what was prepared"


@given(st.lists(signing_attempts(), max_size=25), st.integers(0, 25))
def test_a_restart_or_a_compaction_anywhere_changes_nothing(steps: list[Step], at: int) -> None:
    straight, _ = sign_allowed(fresh_guard(), steps)
    guard = fresh_guard()
    before, data = sign_allowed(guard, steps[:at])
    compacted = guard.snapshot_records()
    for image in (data, compacted):
        reborn, whole = replay(image, SIGNERS.domain, ME)
        assert whole == len(image)
        assert reborn == guard
        after, more = sign_allowed(reborn, steps[at:])
        assert before + after == straight
        again, _ = replay(image + more[len(create_records(SIGNERS.domain, ME)) :], SIGNERS.domain, ME)
        assert again == reborn


@pytest.mark.slow
@given(st.lists(signing_attempts(), min_size=8, max_size=20), st.data())
def test_a_torn_tail_is_cut_to_the_last_whole_record(steps: list[Step], data: st.DataObject) -> None:
    image = create_records(SIGNERS.domain, ME)
    ends, guard = [len(image)], fresh_guard()
    for statement, proof in steps:
        if guard.may_sign(statement, proof) and not guard.has_signed(statement):
            guard.note_signed([statement], proof)
            image += guard.flush()
            ends.append(len(image))
    cut = data.draw(st.integers(ends[0], len(image)))
    torn = image[:cut]
    if cut not in ends:
        torn += bytes(data.draw(st.integers(0, 30)))  # a crash can leave zeros in place of unwritten data
    whole = max(end for end in ends if torn[:end] == image[:end])  # the added zeros may complete a record
    assert replay(torn, SIGNERS.domain, ME)[1] == whole


def long_guard() -> tuple[bytes, list[int]]:
    image, guard = create_records(SIGNERS.domain, ME), fresh_guard()
    starts = [0]
    for height in range(1, 4):
        for kind, proof in ((MessageKind.PREPARE, None), (MessageKind.COMMIT, prepared(0, 0))):
            guard.note_signed([Statement(kind, height, 0, HASHES[0])], proof)
            starts.append(len(image))
            image += guard.flush()
    return image, starts


MARK = b"\x8f\x01\xee\x42"


def torn_with(inside: bytes, mark: bytes) -> tuple[bytes, bytes]:
    """A guard file, and the same file with a torn record at its end. That record contains the bytes `inside`."""
    image = create_records(SIGNERS.domain, ME, mark=mark)
    guard = replay(image, SIGNERS.domain, ME)[0]
    data = sign_transaction(SigningKey(b"\x05" * 32), chain_id=1, nonce=0, to=bytes(20), gas_limit=10**6, data=inside)
    block = Block(BLOCKS[0].header, (data,))
    guard.note_signed([Statement(MessageKind.COMMIT, 1, 0, block.hash)], Prepared(0, block, ()))
    return image, image + guard.flush()[:-3]


def test_record_forged_inside_a_transaction_cannot_make_a_torn_tail_look_corrupt() -> None:
    later = fresh_guard()
    later.sequence = 9
    later.note_lost()
    forged = later.flush()  # a valid record with a higher sequence number than any in the file
    image, torn = torn_with(forged, MARK)
    assert forged in torn
    assert replay(torn, SIGNERS.domain, ME)[1] == len(image)
    # If a file's mark were public, a transaction could forge a record in it.
    with pytest.raises(GuardCorrupt, match="a torn write cannot explain it"):
        replay(torn_with(forged, b"PSG1")[1], SIGNERS.domain, ME)


@pytest.mark.parametrize("payload", [b"\xc1", b"\x90"], ids=["no msgpack", "an empty list"])
def test_bytes_that_only_have_a_records_header_do_not_make_a_torn_tail_look_corrupt(payload: bytes) -> None:
    header = MARK + len(payload).to_bytes(4, "big") + zlib.crc32(payload).to_bytes(4, "big")
    image, torn = torn_with(header + payload, MARK)
    assert replay(torn, SIGNERS.domain, ME)[1] == len(image)


def test_damage_in_the_middle_is_found_by_the_files_own_mark() -> None:
    image = create_records(SIGNERS.domain, ME, mark=MARK)
    guard = replay(image, SIGNERS.domain, ME)[0]
    records: list[bytes] = []
    for height in (1, 2, 3):
        guard.note_signed([Statement(MessageKind.PREPARE, height, 0, HASHES[0])])
        records.append(guard.flush())
    assert all(record.startswith(MARK) for record in records)
    assert replay(image + b"".join(records), SIGNERS.domain, ME) == (guard, len(image) + sum(map(len, records)))
    again, _ = replay(guard.snapshot_records(), SIGNERS.domain, ME)
    assert (again, again.mark) == (guard, MARK), "a compacted file keeps its mark"
    damaged = bytearray(image + b"".join(records))
    damaged[len(image) + 20] ^= 1
    with pytest.raises(GuardCorrupt, match="a torn write cannot explain it"):
        replay(bytes(damaged), SIGNERS.domain, ME)


def test_damage_in_the_middle_is_refused_wherever_it_is() -> None:
    image, starts = long_guard()
    for position in range(0, starts[-1], 7):
        damaged = bytearray(image)
        damaged[position] ^= 0x10
        with pytest.raises(GuardCorrupt):
            replay(bytes(damaged), SIGNERS.domain, ME)
    with pytest.raises(GuardCorrupt, match="record 3 follows record 1"):
        replay(image[: starts[2]] + image[starts[3] :], SIGNERS.domain, ME)
    with pytest.raises(GuardCorrupt, match="empty"):
        replay(b"", SIGNERS.domain, ME)


def test_another_validators_or_networks_guard_is_refused() -> None:
    image, _ = long_guard()
    for domain, address in (
        (SIGNERS.domain, SIGNERS.validators[1]),
        (Domain(1, SIGNERS.domain.genesis_hash), ME),
        (Domain(SIGNERS.domain.chain_id, bytes(32)), ME),
    ):
        with pytest.raises(GuardCorrupt, match=f"found that of 0x{ME.hex()} on chain {SIGNERS.domain.chain_id}"):
            replay(image, domain, address)


def test_guard_refuses_to_record_a_statement_that_may_not_be_signed() -> None:
    guard = fresh_guard()
    guard.note_signed([Statement(MessageKind.PREPARE, 1, 0, HASHES[0])])
    with pytest.raises(GuardCorrupt, match="breaks an earlier promise"):
        guard.note_signed([Statement(MessageKind.PREPARE, 1, 0, HASHES[1])])


def test_lost_guard_signs_only_above_its_new_floor() -> None:
    guard = fresh_guard()
    guard.note_lost()
    assert not guard.may_sign(Statement(MessageKind.PREPARE, 9, 0, HASHES[0]))
    guard.note_floor(8)
    assert guard.may_sign(Statement(MessageKind.PREPARE, 9, 0, HASHES[0]))
    assert not guard.may_sign(Statement(MessageKind.PREPARE, 8, 0, HASHES[0]))
    for image in (create_records(SIGNERS.domain, ME) + guard.flush(), guard.snapshot_records()):
        assert replay(image, SIGNERS.domain, ME)[0] == guard


# --- in the engine ----------------------------------------------------------------------------------------------------


def engine_of(guard: GuardState, head: Head | None = None) -> Engine:
    return Engine(
        domain=SIGNERS.domain,
        address=guard.address,
        policy=Policy(),
        guard=guard,
        head=head or SIGNERS.head(),
        now_ms=0,
        recover=RECOVER,
    )


def heads(count: int) -> Iterator[Head]:
    parent = SIGNERS.parent
    for height in range(1, count + 1):
        parent = make_header(parent, SIGNERS.validators[height % 4])
        yield Head(parent, SIGNERS.validators)


def test_lost_guard_signs_only_above_the_reported_heads_plus_two() -> None:
    guard = replay(create_records(SIGNERS.domain, ME, lost=True), SIGNERS.domain, ME)[0]
    engine = engine_of(guard)
    for i, height in ((1, 3), (2, 5)):
        engine.step(PeerStatus(SIGNERS.validators[i], height), now_ms=1)
    chain = list(heads(8))
    engine.step(HeadAdvanced(chain[3]), now_ms=2)
    engine.step(PeerStatus(SIGNERS.validators[3], 4), now_ms=3)
    assert engine.status().guard_lost, "it does not know yet who the validators at height 5 are"
    assert not guard.flush()
    engine.step(HeadAdvanced(chain[4]), now_ms=4)
    assert guard.flush(), "the floor is durable"
    assert (engine.status().guard_floor, engine.status().guard_lost) == (7, False)
    for head, signs in ((chain[5], False), (chain[6], True)):
        engine.step(HeadAdvanced(head), now_ms=5)
        assert engine.status().signs is signs


def test_guard_floor_is_found_again_when_the_validator_set_changes() -> None:
    """The guard signs nothing at or below a height called its floor.

    The floor is derived from the heads that the validators report, so it must be derived again if the set changes.
    """
    guard = replay(create_records(SIGNERS.domain, ME, lost=True), SIGNERS.domain, ME)[0]
    engine, chain = engine_of(guard), list(heads(9))
    for i in (1, 2, 3):
        engine.step(PeerStatus(SIGNERS.validators[i], 3), now_ms=1)
    engine.step(HeadAdvanced(chain[2]), now_ms=2)
    assert (engine.status().guard_lost, engine.status().guard_floor) == (False, 5)
    newcomers = tuple(sorted((ME, *(bytes([number]) * 20 for number in (0xE0, 0xE1, 0xE2)))))
    renewed = [Head(head.header, newcomers) for head in chain]
    guard.flush()
    engine.step(HeadAdvanced(renewed[3]), now_ms=3)
    assert guard.flush(), "the loss of the floor must be written to disk"
    assert engine.status().guard_lost
    again = engine_of(replay(guard.snapshot_records(), SIGNERS.domain, ME)[0], renewed[3])
    for each in (engine, again):
        for newcomer in newcomers:
            each.step(PeerStatus(newcomer, 8), now_ms=4)
        for head in renewed[4:7]:
            each.step(HeadAdvanced(head), now_ms=5)
            assert each.status().guard_lost, "the newcomers are further"
        each.step(HeadAdvanced(renewed[7]), now_ms=6)
        assert (each.status().guard_lost, each.status().guard_floor) == (False, 10)


def test_an_operators_floor_holds_for_every_set() -> None:
    guard = replay(create_records(SIGNERS.domain, ME, lost=True), SIGNERS.domain, ME)[0]
    guard.note_floor(6)
    engine, chain = engine_of(guard), list(heads(4))
    engine.step(HeadAdvanced(Head(chain[3].header, SIGNERS.validators[:2])), now_ms=1)
    assert (engine.status().guard_lost, engine.status().guard_floor) == (False, 6)


def lost_guard(*, resumed: bool = False, above: int | None = None) -> GuardState:
    guard = replay(create_records(SIGNERS.domain, ME, lost=True), SIGNERS.domain, ME)[0]
    if resumed:
        guard.note_resumption(above)
    return replay(guard.snapshot_records(), SIGNERS.domain, ME)[0]


def report(engine: Engine, height: int, *may_sign: bool, round_: int = 0, now_ms: int = 1) -> list[Statement]:
    """Connect the first other validators, and let each report. Returns the statements that the engine then signs."""
    signed = []
    for other, allowed in zip(SIGNERS.validators[1:], may_sign, strict=False):
        ready = engine.step(PeerConnected(other), PeerStatus(other, height, allowed, round_), now_ms=now_ms)
        signed += [each.statement for each in ready.sign]
    return signed


def test_guard_stays_lost_and_says_why_if_too_few_others_may_sign() -> None:
    head = list(heads(3))[-1]
    for guard, blocking in ((lost_guard(), SIGNERS.validators[:2]), (fresh_guard(), ())):
        engine = engine_of(guard, head)
        report(engine, 3, False, True, True)
        assert (engine.status().guard_lost, engine.status().blocking) == (bool(blocking), blocking)
    report(engine, 3, False, False, True)
    assert engine.status().blocking == SIGNERS.validators[1:3], "a validator that kept its guard says so, too"


def test_resumed_guard_catches_up_and_signs_above_every_round_in_use() -> None:
    chain = list(heads(5))
    forgotten = Signers(4, chain[4].header).say(0, MessageKind.PREPARE, 4, HASHES[0])
    for echoes, first_round in (((), 3), ((MessageReceived(forgotten, ME),), 5)):
        guard = lost_guard(resumed=True)
        engine = engine_of(guard, chain[1])
        assert not report(engine, 5, False, False, True, round_=2)
        assert not engine.step(HeadAdvanced(chain[3]), *echoes, now_ms=2).sign
        (signed,) = engine.step(HeadAdvanced(chain[4]), now_ms=3).sign
        assert signed.statement == Statement(MessageKind.ROUND_CHANGE, 6, first_round, None)
        engine.step(*echoes, now_ms=4)
        assert not engine.status().is_guard_recovering
        again = replay(guard.snapshot_records(), SIGNERS.domain, ME)[0]
        assert not again.may_sign(Statement(MessageKind.PREPARE, 6, first_round - 1, HASHES[1]))
        assert report(engine_of(again, chain[4]), 5, True, True, True) == [signed.statement]


@pytest.mark.parametrize(
    ("above", "has_witness", "signs_from_ms"),
    [(None, False, None), (None, True, None), (3, False, 1_000), (4, True, None)],
)
def test_resumed_guard_waits_for_a_validator_that_may_have_newer_blocks(
    above: int | None, has_witness: bool, signs_from_ms: int | None
) -> None:
    engine = engine_of(lost_guard(resumed=True, above=above), list(heads(3))[-1])
    report(engine, 3, False, has_witness, now_ms=1_000)
    now_ms: int | None = 1_000
    while now_ms is not None and not engine.status().signs:
        if (now_ms := engine.deadline_ms()) is not None:
            engine.step(Tick(), now_ms=now_ms)
    assert now_ms == signs_from_ms
    engine.step(Tick(), now_ms=10**12)
    assert engine.status().signs is (signs_from_ms is not None)


def test_resumed_guard_takes_the_safe_way_if_the_others_are_a_quorum() -> None:
    engine = engine_of(lost_guard(resumed=True), list(heads(3))[-1])
    report(engine, 3, True, True, True)
    status = engine.status()
    assert (status.guard_floor, status.signs, status.is_guard_recovering) == (5, False, True)


def test_two_head_reports_do_not_recover_a_lost_guard_among_four_validators() -> None:
    guard = replay(create_records(SIGNERS.domain, ME, lost=True), SIGNERS.domain, ME)[0]
    engine = engine_of(guard)
    for _ in range(5):
        for i in (0, 1, 2):  # validator 0 is the node under test, so its status does not count
            engine.step(PeerStatus(SIGNERS.validators[i], 0), now_ms=1)
    assert engine.status().guard_lost


def test_a_new_network_whose_guards_are_all_missing_goes_on_by_itself() -> None:
    for count in (2, 3, 4, 7):
        network = Network(count, count)
        for node in network.nodes:
            node.disk.guard = create_records(network.signers.domain, node.key.address, lost=True)
        network.start()
        assert network.run(20_000, network.all_reach(5)), f"{count} validators"


def test_lost_guard_at_genesis_signs_only_if_all_peers_are_new_and_echo_nothing() -> None:
    others = [each for each in SIGNERS.validators if each != ME]
    own, theirs = SIGNERS.say(0, MessageKind.PREPARE, 0, HASHES[0]), SIGNERS.say(1, MessageKind.PREPARE, 0, HASHES[0])
    for shown, height, is_new in (
        (None, 0, True),
        ((own, ME), 0, False),
        ((theirs, others[0]), 0, False),
        (None, 1, False),
    ):
        engine = engine_of(replay(create_records(SIGNERS.domain, ME, lost=True), SIGNERS.domain, ME)[0])
        for other in others:
            assert engine.status().guard_lost
            engine.step(PeerConnected(other), now_ms=1)
            if shown is not None:
                engine.step(MessageReceived(*shown), now_ms=1)
            engine.step(PeerStatus(other, height, is_new=True), now_ms=1)
        assert (engine.status().signs, engine.status().guard_lost) == (is_new, not is_new), shown


def test_own_signature_unknown_to_the_guard_marks_it_as_lost() -> None:
    for beyond in (
        SIGNERS.say(0, MessageKind.PREPARE, 0, HASHES[1]),  # another block at the same step
        SIGNERS.say(0, MessageKind.PREPARE, 1, HASHES[0]),
        SIGNERS.say(0, MessageKind.COMMIT, 0, HASHES[0]),
        Signers(4, BLOCKS[0].header).say(0, MessageKind.PREPARE, 0, HASHES[0]),
    ):
        guard = fresh_guard()
        guard.note_signed([Statement(MessageKind.PREPARE, 1, 0, HASHES[0])])
        guard.flush()
        engine = engine_of(guard)
        engine.step(MessageReceived(SIGNERS.say(0, MessageKind.PREPARE, 0, HASHES[0]), ME), now_ms=1)
        assert not engine.status().guard_lost
        engine.step(MessageReceived(beyond, ME), now_ms=2)
        assert guard.flush()
        assert engine.status().guard_lost
        assert not engine.step(WorkChanged(True), now_ms=10**6).sign


def test_connecting_validator_is_sent_its_own_newest_statement() -> None:
    guard = replay(create_records(SIGNERS.domain, SIGNERS.validators[1]), SIGNERS.domain, SIGNERS.validators[1])[0]
    engine = Engine(
        domain=SIGNERS.domain,
        address=SIGNERS.validators[1],
        policy=Policy(),
        guard=guard,
        head=SIGNERS.head(),
        now_ms=0,
    )
    change = SIGNERS.round_change(0, 2, (1, BLOCKS[0]))
    engine.step(MessageReceived(SIGNERS.say(0, MessageKind.PREPARE, 1, HASHES[0]), ME), now_ms=1)
    engine.step(MessageReceived(change, ME), now_ms=1)
    shown = [send.message for send in engine.step(PeerConnected(ME), now_ms=2).send if send.to == ME]
    assert change.bare in shown


@pytest.mark.slow
def test_a_validator_with_a_stale_guard_rejoins_and_never_contradicts_itself() -> None:
    for seed in range(12):
        network = Network(4, seed)
        network.start()
        network.run(network.random.randint(100, 900))
        victim = network.nodes[seed % 4]
        stale = victim.disk.guard
        network.run(network.random.randint(50, 600))
        network.crash(victim, down_ms=10**9)
        victim.disk.guard = stale if seed % 2 else create_records(SIGNERS.domain, victim.key.address, lost=True)
        network.run(5)
        network.restart(victim)  # `watch` compares its new signatures with all earlier ones
        target = max(network.heights()) + 8
        assert network.run(20_000, network.all_reach(target))
        assert victim.engine is not None
        assert not victim.engine.status().guard_lost
        network.crash(network.nodes[(seed + 1) % 4], down_ms=10**9)
        alive = [node for node in network.nodes if node.engine is not None]
        assert network.run(20_000, lambda: min(n.head.number for n in alive) >= target + 8), "the victim must sign"  # noqa: B023


@pytest.mark.parametrize(("count", "at_once", "later"), [(1, 0, 0), (2, 1, 1), (3, 2, 1), (4, 3, 2), (7, 6, 4)])
def test_validator_signs_nothing_after_startup_until_peers_report_their_heads(
    count: int, at_once: int, later: int
) -> None:
    """At first, a validator waits until all other validators have reported their heads.

    After one round timeout, reports from a quorum are enough. The validator itself counts towards that quorum.
    """
    signers = Signers(count)
    me, *others = signers.validators
    for needed, now_ms in ((at_once, 999), (later, 1_000)):
        engine = engine_of(replay(create_records(signers.domain, me), signers.domain, me)[0], signers.head())
        engine.step(Tick(), now_ms=now_ms)
        for heard, other in enumerate(others):
            assert engine.status().signs is (heard >= needed)
            engine.step(PeerStatus(other, 0), now_ms=now_ms)
        assert engine.status().signs


def test_stale_guard_signs_nothing_even_if_peers_report_late() -> None:
    """The validator has signed at height 4 before, but its old guard file does not contain that signature."""
    chain = list(heads(3))
    at_four = Signers(4, chain[2].header)
    engine = engine_of(fresh_guard(), chain[2])
    engine.step(WorkChanged(True), now_ms=0)
    for other in SIGNERS.validators[1:]:
        engine.step(PeerConnected(other), now_ms=10)
    for now_ms in range(10, 60_000, 500):
        ready = engine.step(Tick(), now_ms=now_ms)
        assert ready.build is None
        assert not ready.sign
    engine.step(MessageReceived(at_four.say(0, MessageKind.PREPARE, 0, HASHES[1]), ME), now_ms=60_000)
    for other in SIGNERS.validators[1:]:
        assert engine.step(PeerStatus(other, 3), now_ms=60_000).build is None
    assert engine.status().guard_floor == 5


def test_a_restart_resumes_its_round_and_makes_the_same_promises() -> None:
    guard = fresh_guard()
    guard.note_signed([Statement(MessageKind.PREPARE, 1, 0, HASHES[0])])
    guard.note_signed([Statement(MessageKind.COMMIT, 1, 0, HASHES[0])], prepared(0, 0))
    guard.note_signed([Statement(MessageKind.ROUND_CHANGE, 1, 3, HASHES[0], 0)])
    image = create_records(SIGNERS.domain, ME) + guard.flush()
    guard = replay(image, SIGNERS.domain, ME)[0]
    engine = engine_of(guard)
    for other in SIGNERS.validators[1:]:
        assert not engine.status().signs
        ready = engine.step(PeerStatus(other, 0), now_ms=1)
    assert engine.status().round == 3
    assert not guard.flush(), "the identical message needs no new record"
    assert [unsigned.statement for unsigned in ready.sign] == [Statement(MessageKind.ROUND_CHANGE, 1, 3, HASHES[0], 0)]
    assert ready.sign[0].attachments.block == BLOCKS[0]
    assert len(ready.sign[0].attachments.prepares) == 3


@pytest.mark.slow
def test_guard_record_with_the_largest_block_is_not_read_as_torn() -> None:
    """If this record were read as torn, the guard would forget a COMMIT. Genesis allows blocks of up to 64 MiB."""
    key = SigningKey(b"\1" * 32)
    filler = sign_transaction(
        key, chain_id=1, nonce=0, to=bytes(20), gas_limit=1, data=bytes(TRANSACTION_BYTES_MAX - 200)
    )
    block = Block(BLOCKS[0].header, (filler,) * (BLOCK_BYTES_MAX_RANGE[1] // len(filler.raw)))
    guard, commit = fresh_guard(), Statement(MessageKind.COMMIT, 1, 0, block.hash)
    guard.note_signed([commit], Prepared(0, block, SIGNERS.prepares(0, block) * 100))
    data = create_records(SIGNERS.domain, ME) + guard.flush()
    for stored in (data, guard.snapshot_records()):
        restored, whole_bytes = replay(stored, SIGNERS.domain, ME)
        assert whole_bytes == len(stored)
        assert restored == guard
