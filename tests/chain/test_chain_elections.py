"""Tests elections: every contract error, ballots (against a model), the log (against RFC 6962), and past states."""

from collections.abc import Sequence
from dataclasses import replace
from hashlib import sha256
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.contracts import flatlog
from chain.contracts.elections.records import Outcome
from chain.contracts.elections.storage import ABI as ELECTIONS_ABI
from chain.contracts.elections.storage import Flag, count_slots, log_slots, read_election, require_election
from chain.election.definition import TIME_MAX
from chain.election.state import ElectionState
from chain.signing import SigningKey
from merkle import log
from tests.support.chain.elections import document, one_of, question
from tests.support.chain.memory_chain import (
    ELECTIONS,
    GATEWAY,
    GENESIS,
    KEYS,
    NON_MEMBER,
    OTHER_GATEWAY,
    POOR,
    RICH,
    START,
    VALIDATORS,
    Chain,
    create_election,
    pack,
    word,
)

Record = tuple[bytes, bytes, int, bytes]
NO_BALLOT = (0, bytes(32), bytes(32), 0, 0, b"", 0)


def cast(chain: Chain, *records: Record, key: SigningKey = GATEWAY, election: int = 1) -> list[int]:
    """Cast a batch, and return the outcomes."""
    receipt = chain.send(key, ELECTIONS, "castBatch", election, pack(*records))
    assert receipt.succeeded
    (event,) = receipt.event_logs
    decoded = ELECTIONS_ABI.decode_event(event)
    assert decoded is not None
    name, (id_, first, count, outcomes) = decoded
    assert (name, id_) == ("BallotsCast", election)
    assert count == outcomes.count(0)
    assert first + count == chain.view(ELECTIONS, "log", election)[0]
    return list(outcomes)


def naive_root(leaves: Sequence[bytes]) -> bytes:
    """The Merkle tree hash, computed exactly as RFC 6962, section 2.1, defines it."""
    if not leaves:
        return sha256(b"").digest()
    if len(leaves) == 1:
        return sha256(b"\x00" + leaves[0]).digest()
    split = 1
    while split * 2 < len(leaves):
        split *= 2
    return sha256(b"\x01" + naive_root(leaves[:split]) + naive_root(leaves[split:])).digest()


def leaf(chain: Chain, election: int, record: Record) -> bytes:
    """Encode a leaf as docs/reference/protocol.md describes it, independently of the contract's implementation."""
    nullifier, record_id, kind, content = record
    return b"".join(
        (
            b"\x01",
            chain.genesis.chain_id.to_bytes(8, "big"),
            chain.blocks[0].hash,
            b"\x01",
            word(election),
            nullifier,
            record_id,
            bytes(6),  # cast_at
            bytes((kind,)),
            len(content).to_bytes(4, "big"),
            content,
        )
    )


def state_of(chain: Chain, election: int = 1) -> ElectionState:
    return ElectionState(chain.view(ELECTIONS, "election", election)[0])


def test_election_view_returns_the_values_given_at_creation() -> None:
    chain = Chain()
    title, options = "Ψῆφος " * 20, ["α", "β" * 40, "c" * 31, "d" * 32]
    fields: dict[str, Any] = {"title": title, "options": options, "closes_at": START + 100, "delivery_grace_s": 9}
    written = document(chain.domain, 7, registrars=(POOR.address,), **fields)
    receipt = chain.send(GATEWAY, ELECTIONS, "create", 7, written)
    assert receipt.succeeded
    event = ELECTIONS_ABI.decode_event(receipt.event_logs[0])
    assert event == ("ElectionCreated", (7, GATEWAY.address, title))
    shown = chain.view(ELECTIONS, "election", 7)
    assert shown == (
        2,
        Flag.BY_GATEWAY | Flag.COUNTS_DOWN,
        1,
        0,
        START + 100,
        9,
        GATEWAY.address,
        sha256(written).digest(),
    )
    assert chain.view(ELECTIONS, "definition", 7) == written
    assert chain.view(ELECTIONS, "tally", 7) == ((0, 0, 0, 0), 0, 0)
    assert chain.view(ELECTIONS, "log", 7) == (0, sha256(b"").digest())
    assert chain.view(ELECTIONS, "electionCount") == 1
    assert chain.view(ELECTIONS, "electionIds", 0, 10) == (7,)
    assert state_of(chain, 8) is ElectionState.UNKNOWN
    assert chain.view(ELECTIONS, "electionCount", height=0) == 0


def test_only_gateways_create_elections_unless_genesis_allows_anyone() -> None:
    chain = Chain()
    assert create_election(chain, 1, key=GATEWAY).succeeded
    assert create_election(chain, 2, key=OTHER_GATEWAY).succeeded
    assert chain.genesis.validators == VALIDATORS
    written = document(chain.domain, 3)
    assert not chain.run(ELECTIONS, "create", 3, written, sender=VALIDATORS[1]).succeeded
    assert chain.refusal(NON_MEMBER, ELECTIONS, "create", 3, written) == ("NotAllowedToCreate", (NON_MEMBER.address,))
    anyone = Chain(replace(chain.genesis, anyone_creates_elections=True))
    assert create_election(anyone, 3, key=NON_MEMBER).succeeded


def test_the_contract_refuses_a_definition_that_is_invalid_here_and_now() -> None:
    """tests/chain/test_chain_definitions.py has the rules that need no chain."""
    chain = Chain()
    other_network = Chain(replace(GENESIS, timestamp=START - 1)).domain
    for written, reason in (
        (document(chain.domain, 1).replace(b'"no"', b'"yes"'), "questions[0].options: a repeated name"),
        (b"[" * 100_000, "definition: too many lists"),
        (b" " * 131_073, "definition: 131073 bytes"),
        (document(chain.domain, 2), "uuid: "),
        (document(other_network, 1), "uuid: "),
        (document(chain.domain, 1, closes_at=START), f"closes_at: {START}, expected a time after this block's"),
        (document(chain.domain, 1, kinds="secret", closes_at=START + 1, ballots_min=4), "ballots_min: 4, expected"),
    ):
        name, (text,) = chain.refusal(GATEWAY, ELECTIONS, "create", 1, written)
        assert name == "InvalidElection"
        assert text.startswith(reason)


def test_duplicate_election_id_is_refused() -> None:
    chain = Chain()
    create_election(chain, 5)
    assert chain.refusal(OTHER_GATEWAY, ELECTIONS, "create", 5, document(chain.domain, 5)) == ("ElectionExists", (5,))


def test_election_state_follows_its_schedule() -> None:
    chain = Chain(replace(GENESIS, rules=2))  # test_chain_version_3.py has the grace of later versions
    create_election(chain, 1, opens_at=START + 10, closes_at=START + 20, grace=5)
    for seconds, state in ((0, 1), (9, 1), (10, 2), (19, 2), (20, 3), (24, 3), (25, 4), (1000, 4)):
        chain.now = START + seconds
        chain.take()
        assert state_of(chain) == state
        record = (word(seconds + 1), word(seconds + 1), 0, one_of(0))
        if state in (2, 3):
            assert cast(chain, record) == [0]
        else:
            refused = chain.refusal(GATEWAY, ELECTIONS, "castBatch", 1, pack(record))
            assert refused == ("ElectionNotOpen", (1, state))
    assert chain.refusal(GATEWAY, ELECTIONS, "close", 1) == ("ElectionNotOpen", (1, 4))
    assert chain.refusal(GATEWAY, ELECTIONS, "cancel", 1) == ("ElectionNotOpen", (1, 4))


def test_an_election_belongs_to_its_registrars_and_not_to_its_creator() -> None:
    chain = Chain(replace(GENESIS, anyone_creates_elections=True))
    validator = KEYS[0]
    create_election(chain, 1, key=validator, closes_at=START + 50, roll=True)  # it was faster than the gateway
    create_election(chain, 2, registrars=[POOR.address], closes_at=START + 50, roll=True)
    assert [bool(chain.view(ELECTIONS, "election", id_)[1] & Flag.BY_GATEWAY) for id_ in (1, 2)] == [False, True]
    calls = (("close",), ("cancel",), ("extend", START + 60), ("delivered", START + 50), ("changeRoll", True, b""))
    for key, id_ in ((validator, 1), (NON_MEMBER, 1), (GATEWAY, 2), (OTHER_GATEWAY, 2)):
        for name, *arguments in calls:
            assert chain.refusal(key, ELECTIONS, str(name), id_, *arguments) == ("NotRegistrar", (key.address,))
    assert chain.refusal(GATEWAY, ELECTIONS, "close", 4) == ("UnknownElection", (4,))
    assert chain.send(OTHER_GATEWAY, ELECTIONS, "close", 1).succeeded  # by default, every gateway is a registrar
    assert chain.send(POOR, ELECTIONS, "close", 2).succeeded
    assert state_of(chain, 2) is ElectionState.CLOSED


def test_an_open_election_can_be_cancelled_only_until_voting_ends() -> None:
    chain = Chain()
    create_election(chain, 1, grace=100)
    create_election(chain, 2)
    chain.now += 7
    receipt = chain.send(GATEWAY, ELECTIONS, "close", 1)
    assert ELECTIONS_ABI.decode_event(receipt.event_logs[0]) == ("ElectionClosed", (1,))
    shown = chain.view(ELECTIONS, "election", 1)
    assert (shown[4], shown[0]) == (START + 7, 3)
    for name in ("close", "cancel"):
        assert chain.refusal(GATEWAY, ELECTIONS, name, 1) == ("ElectionNotOpen", (1, 3))
    record = (word(1), word(1), 0, one_of(0))
    assert cast(chain, record) == [0]
    receipt = chain.send(GATEWAY, ELECTIONS, "cancel", 2)
    assert ELECTIONS_ABI.decode_event(receipt.event_logs[0]) == ("ElectionCancelled", (2,))
    assert state_of(chain, 2) is ElectionState.CANCELLED
    assert chain.refusal(GATEWAY, ELECTIONS, "cancel", 2) == ("ElectionNotOpen", (2, 5))
    assert chain.refusal(GATEWAY, ELECTIONS, "castBatch", 2, pack(record)) == ("ElectionNotOpen", (2, 5))


def test_the_end_moves_only_later_and_only_before_it_has_come() -> None:
    chain = Chain()
    create_election(chain, 1, closes_at=START + 10, grace=100)
    create_election(chain, 2)
    for refused in (0, START + 9, TIME_MAX + 1):
        assert chain.refusal(GATEWAY, ELECTIONS, "extend", 1, refused) == ("EndNotLater", (1, START + 10))
    assert chain.refusal(GATEWAY, ELECTIONS, "extend", 2, START + 20) == ("EndNotLater", (2, 0))
    (event,) = chain.send(GATEWAY, ELECTIONS, "extend", 1, START + 20).event_logs
    assert ELECTIONS_ABI.decode_event(event) == ("ElectionExtended", (1, START + 10, START + 20))
    chain.now = START + 19
    repeat = chain.send(GATEWAY, ELECTIONS, "extend", 1, START + 20)
    assert (repeat.succeeded, repeat.event_logs) == (True, ())
    assert (state_of(chain), require_election(chain.state(), 1).extensions) == (ElectionState.OPEN, 1)
    chain.now = START + 20
    chain.take()
    assert chain.refusal(GATEWAY, ELECTIONS, "extend", 1, START + 30) == ("ElectionNotOpen", (1, 3))
    assert chain.refusal(GATEWAY, ELECTIONS, "delivered", 1, START + 10) == ("OtherEnd", (1, START + 20))


def test_delivery_ends_when_every_registrar_has_delivered() -> None:
    chain = Chain()
    create_election(chain, 1, closes_at=START + 10, grace=3_600)
    assert chain.refusal(GATEWAY, ELECTIONS, "delivered", 1, START + 10) == ("ElectionNotOpen", (1, 2))
    chain.now = START + 3_000
    for _ in range(2):
        (event,) = chain.send(GATEWAY, ELECTIONS, "delivered", 1, START + 10).event_logs
        assert ELECTIONS_ABI.decode_event(event) == ("Delivered", (1, GATEWAY.address, False))
    assert cast(chain, (word(1), word(1), 0, one_of(0)), key=OTHER_GATEWAY) == [0]
    assert chain.view(ELECTIONS, "questionTally", 1, 0) == ((1, 0, 0), 0, 1, 1, False)
    (event,) = chain.send(OTHER_GATEWAY, ELECTIONS, "delivered", 1, START + 10).event_logs
    assert ELECTIONS_ABI.decode_event(event) == ("Delivered", (1, OTHER_GATEWAY.address, True))
    assert chain.view(ELECTIONS, "questionTally", 1, 0) == ((1, 0, 0), 0, 1, 1, True)
    late = pack((word(2), word(2), 0, one_of(0)))
    assert chain.refusal(GATEWAY, ELECTIONS, "castBatch", 1, late) == ("ElectionNotOpen", (1, 4))


def test_no_election_waits_for_a_client() -> None:
    chain = Chain(replace(GENESIS, clients=(OTHER_GATEWAY.address,)))
    assert [chain.view(ELECTIONS, "isClient", key.address) for key in (GATEWAY, OTHER_GATEWAY)] == [False, True]
    chain.send(POOR, ELECTIONS, "markClient", True)
    create_election(chain, 1, closes_at=START + 10, grace=3_600)
    create_election(chain, 2, closes_at=START + 10, grace=3_600, registrars=[POOR.address])
    create_election(chain, 3, closes_at=START + 10, grace=3_600, registrars=[POOR.address, GATEWAY.address])
    chain.now = START + 10
    chain.send(GATEWAY, ELECTIONS, "delivered", 1, START + 10)
    chain.send(POOR, ELECTIONS, "markClient", False)
    chain.send(GATEWAY, ELECTIONS, "delivered", 3, START + 10)
    assert [state_of(chain, id_).name for id_ in (1, 2, 3)] == ["CLOSED", "CLOSED", "DELIVERING"]


def test_each_question_has_its_own_tally() -> None:
    chain = Chain()
    create_election(chain, 1, questions=(question("a", "b", blank=True), question("x", "y", "z", min=0, max=2)))
    marks = (b"\1\0\0\1\0\1", b"\0\0\1\0\0\1", b"\0\0\1\0\0\0", b"\1\1\0\0\0\0", b"\0\1\0\1\1\1")
    records = [(word(number), word(number), 0, one) for number, one in enumerate(marks)]
    assert cast(chain, *records, (word(9), word(9), 1, b"sealed")) == [0, 0, 0, 4, 4, 0]
    assert chain.view(ELECTIONS, "tally", 1) == ((0, 2), 1, 4)
    assert chain.view(ELECTIONS, "questionTally", 1, 0) == ((0, 2), 1, 4, 4, False)
    assert chain.view(ELECTIONS, "questionTally", 1, 1) == ((1, 0, 2), 0, 4, 4, False)
    assert ELECTIONS_ABI.decode_error(chain.run(ELECTIONS, "questionTally", 1, 2).output) == ("UnknownQuestion", (2, 2))


def test_only_registrars_may_cast_ballots() -> None:
    chain = Chain()
    create_election(chain, 1)
    create_election(chain, 2, registrars=[POOR.address, RICH.address])
    record = (word(1), word(1), 0, one_of(0))
    refused = ("NotRegistrar", (NON_MEMBER.address,))
    assert chain.refusal(NON_MEMBER, ELECTIONS, "castBatch", 1, pack(record)) == refused
    assert chain.refusal(NON_MEMBER, ELECTIONS, "cast", 1, *record) == refused
    assert chain.refusal(GATEWAY, ELECTIONS, "cast", 2, *record) == ("NotRegistrar", (GATEWAY.address,))
    assert cast(chain, record, key=OTHER_GATEWAY) == [0]
    assert cast(chain, record, key=POOR, election=2) == [0]


def test_refused_single_ballots_revert_with_named_errors() -> None:
    chain = Chain()
    create_election(chain, 1, options=["a", "b"])
    create_election(chain, 2, kinds="open")
    create_election(chain, 3, kinds="sealed")
    create_election(chain, 4, credentials="codes")
    assert chain.send(GATEWAY, ELECTIONS, "cast", 1, word(1), word(11), 0, one_of(1, 2)).succeeded
    assert chain.send(GATEWAY, ELECTIONS, "cast", 1, word(2), word(12), 1, b"x" * 262_144).succeeded

    def refused(*arguments: object) -> tuple[str, tuple[Any, ...]]:
        return chain.refusal(GATEWAY, ELECTIONS, "cast", *arguments)

    first, second = one_of(0, 2), one_of(1, 2)
    assert refused(9, word(1), word(1), 0, first) == ("UnknownElection", (9,))
    for marks in (b"\0\2", b"\0\0", b"\1\1"):
        assert refused(1, word(3), word(3), 0, marks) == ("BallotRefused", (Outcome.CHOICE_OUTSIDE,))
    for kind, content in ((0, one_of(1)), (0, b"\1\0\0"), (0, b""), (1, b""), (1, b"x" * 262_145)):
        assert refused(1, word(3), word(3), kind, content) == ("BallotRefused", (Outcome.NOT_ALLOWED,))
    for id_, kind in ((1, 2), (1, 3), (2, 1), (3, 0), (4, 0), (4, 3)):
        assert refused(id_, word(3), word(3), kind, first) == ("KindNotAllowed", (kind,))
    assert refused(1, word(1), word(3), 0, second) == ("AlreadyCast", (word(1), 0))
    assert refused(1, word(2), word(3), 0, second) == ("AlreadyCast", (word(2), 1))
    assert refused(1, word(3), word(12), 0, second) == ("BallotRefused", (Outcome.RECORD_ID_TAKEN,))
    assert chain.view(ELECTIONS, "tally", 1) == ((0, 1), 1, 2)


def test_batch_reports_an_outcome_for_each_ballot() -> None:
    chain = Chain()
    create_election(chain, 1, options=["a", "b"])
    first = (word(1), word(11), 0, one_of(1, 2))
    assert cast(chain, first) == [0]
    outcomes = cast(
        chain,
        first,
        (word(1), word(99), 0, one_of(1, 2)),  # the same ballot under another record id is a repetition
        (word(1), word(11), 0, one_of(0, 2)),
        (word(2), word(11), 0, one_of(0, 2)),
        (word(2), word(12), 0, b"\0\2"),
        (word(2), word(12), 1, b""),
        (word(2), word(12), 7, b"x"),
        (word(2), word(12), 1, b"y" * 262_145),
        (word(2), word(12), 1, b"sealed"),
        (word(2), word(12), 1, b"sealed"),
        (word(3), word(12), 0, one_of(0, 2)),
        (word(3), word(13), 0, one_of(0, 2)),
    )
    assert outcomes == [1, 1, 2, 3, 4, 5, 5, 5, 0, 1, 3, 0]
    assert chain.view(ELECTIONS, "tally", 1) == ((1, 1), 1, 3)
    assert chain.view(ELECTIONS, "ballotByRecordId", 1, word(99))[0] is False
    assert chain.view(ELECTIONS, "ballotByRecordId", 1, word(12)) == (True, (1, word(2), word(12), 0, 1, b"sealed", 3))


def test_malformed_batch_is_refused_as_a_whole() -> None:
    chain = Chain()
    create_election(chain, 1)
    good = pack((word(1), word(1), 1, b"abc"))

    def offset(packed: bytes) -> int:
        name, (where,) = chain.refusal(GATEWAY, ELECTIONS, "castBatch", 1, packed)
        assert name == "MalformedBallots"
        assert isinstance(where, int)
        return where

    assert offset(b"") == 0
    assert offset(good[:-1]) == 0
    assert offset(good + b"\0") == len(good)
    assert offset(good + good[:74]) == len(good)
    many = pack(*((word(n), word(n), 0, one_of(0)) for n in range(2049)))
    assert offset(many) == 2048 * 78
    assert cast(chain, *((word(n), word(n), 0, one_of(0)) for n in range(2048))) == [0] * 2048


ids = st.integers(1, 40).map(word)
contents = st.sampled_from([*map(one_of, range(4)), b"\1\1\0", b"", b"\1", b"sealed", b"x" * 200])
batches = st.lists(st.tuples(ids, ids, st.integers(0, 2), contents), min_size=1, max_size=40)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    st.lists(st.lists(batches, min_size=1, max_size=3), min_size=1, max_size=5),
    st.sampled_from([1, 2, 3]),
)
def test_ballots_agree_with_a_plain_model(blocks: list[list[list[Record]]], kinds: int) -> None:
    chain = Chain()
    create_election(chain, 1, kinds=("open", "sealed", "both")[kinds - 1])
    base = len(chain.blocks)
    accepted: list[tuple[Record, int]] = []
    sizes = []
    for batches_ in blocks:
        height = len(chain.blocks)
        expected = [bytes([_judge(accepted, record, kinds, height) for record in batch]) for batch in batches_]
        receipts = chain.take(
            chain.sign(
                (GATEWAY, OTHER_GATEWAY, GATEWAY)[position],
                ELECTIONS,
                ELECTIONS_ABI.encode_call("castBatch", 1, pack(*batch)),
                ahead=position // 2,
            )
            for position, batch in enumerate(batches_)
        )
        events = [ELECTIONS_ABI.decode_event(receipt.event_logs[0]) for receipt in receipts]
        assert [event[1][3] for event in events if event] == expected
        sizes.append(len(accepted))
    for place, size in enumerate(sizes):  # the state at an old height must not show later ballots
        _check_height(chain, base + place, accepted, size)
    _check_proofs(chain, accepted)


def _judge(accepted: list[tuple[Record, int]], record: Record, kinds: int, height: int) -> int:
    """Return a ballot's expected outcome, given the ballots accepted so far. On success, append it to `accepted`."""
    nullifier, record_id, kind, content = record
    if kind > 1 or not kinds >> kind & 1 or not content or (kind == 0 and len(content) != 3):
        return 5
    if kind == 0 and sum(content) != 1:
        return 4
    for old, _ in accepted:
        if old[0] == nullifier:
            return 1 if old[2:] == (kind, content) else 2
    if any(old[1] == record_id for old, _ in accepted):
        return 3
    accepted.append((record, height))
    return 0


def _check_height(chain: Chain, height: int, accepted: list[tuple[Record, int]], size: int) -> None:
    then = [record for record, _ in accepted[:size]]
    shown = [
        (index, record[0], record[1], 0, record[2], record[3], at) for index, (record, at) in enumerate(accepted[:size])
    ]
    counts = tuple(sum(1 for record in then if record[2] == 0 and record[3][option]) for option in range(3))
    sealed = sum(record[2] for record in then)
    assert chain.view(ELECTIONS, "tally", 1, height=height) == (counts, sealed, size)
    root = naive_root([leaf(chain, 1, record) for record in then])
    assert chain.view(ELECTIONS, "log", 1, height=height) == (size, root)
    assert list(chain.view(ELECTIONS, "ballots", 1, 0, 2**256 - 1, height=height)) == shown
    assert list(chain.view(ELECTIONS, "ballots", 1, 1, 2, height=height)) == shown[1:3]
    by_nullifier = {ballot[1]: ballot for ballot in shown}
    by_record_id = {ballot[2]: ballot for ballot in shown}
    for number in (1, 2, 20, 40):
        for view, expected in (("ballotByNullifier", by_nullifier), ("ballotByRecordId", by_record_id)):
            found, ballot = chain.view(ELECTIONS, view, 1, word(number), height=height)
            assert found == (word(number) in expected)
            assert ballot == expected.get(word(number), NO_BALLOT)
    state = chain.state(height)
    size_slot, root_slot = log_slots(1)
    assert state.storage(ELECTIONS, size_slot) == size
    assert state.storage(ELECTIONS, root_slot) == int.from_bytes(root, "big")
    election = require_election(state, 1)
    assert tuple(state.storage(ELECTIONS, slot) for slot in count_slots(election)) == counts
    assert state.storage(ELECTIONS, election.base + 7) == size | size << 64 | sealed << 128 | sealed << 192


def _check_proofs(chain: Chain, accepted: list[tuple[Record, int]]) -> None:
    state = chain.state()
    election = read_election(state, 1)
    assert election is not None
    get_node = flatlog.node_reader(state, election.number)
    leaves = [leaf(chain, 1, record) for record, _ in accepted]
    for size in range(1, len(leaves) + 1, 3):
        root = naive_root(leaves[:size])
        index = size // 2
        proof = log.inclusion_proof(index, size, get_node)
        digest = log.leaf_hash(leaves[index])
        log.verify_inclusion(index=index, size=size, leaf_hash=digest, proof=proof, root=root)


def test_a_long_log_proves_every_size() -> None:
    """With over 64 × 64 leaves, the log needs several levels of tiles. Some batches end in the middle of a tile."""
    chain = Chain()
    create_election(chain, 1)
    records = [(word(n), word(n + 10_000), n % 2, one_of(n % 3)) for n in range(4300)]
    position, step = 0, 1
    while position < len(records):
        batch = records[position : position + step]
        assert cast(chain, *batch) == [0] * len(batch)
        position, step = position + step, min(step * 3, 2048)
    leaves = [log.leaf_hash(leaf(chain, 1, record)) for record in records]
    get_node = flatlog.node_reader(chain.state(), 1)
    size, root = chain.view(ELECTIONS, "log", 1)
    assert (size, root) == (len(leaves), log.root(leaves))
    for old in (1, 63, 64, 65, 127, 128, 4095, 4096, 4097, 4300):
        old_root = log.root(leaves[:old])
        for index in {0, old // 2, old - 1}:
            proof = log.inclusion_proof(index, old, get_node)
            log.verify_inclusion(index=index, size=old, leaf_hash=leaves[index], proof=proof, root=old_root)
        consistency = log.consistency_proof(old, size, get_node)
        log.verify_consistency(old_size=old, new_size=size, proof=consistency, old_root=old_root, new_root=root)
    page = chain.view(ELECTIONS, "ballots", 1, 4090, 100)
    assert [ballot[1] for ballot in page] == [word(n) for n in range(4090, 4190)]


def test_elections_do_not_share_nullifiers_or_logs() -> None:
    chain = Chain()
    create_election(chain, 1)
    create_election(chain, 2**256 - 1)
    record = (word(1), word(1), 0, one_of(1))
    both = [
        chain.sign(GATEWAY, ELECTIONS, ELECTIONS_ABI.encode_call("castBatch", election, pack(record)), ahead=ahead)
        for ahead, election in enumerate((1, 2**256 - 1))
    ]
    receipts = chain.take(both)
    assert [receipt.succeeded for receipt in receipts] == [True, True]
    for election in (1, 2**256 - 1):
        assert chain.view(ELECTIONS, "log", election) == (1, naive_root([leaf(chain, election, record)]))
    one, other = (chain.view(ELECTIONS, "log", election)[1] for election in (1, 2**256 - 1))
    assert one != other


def test_a_page_of_ballots_is_bounded_in_bytes() -> None:
    chain = Chain()
    create_election(chain, 1)
    for first in range(0, 80, 10):
        assert cast(chain, *((word(n), word(n), 1, b"z" * 65_536) for n in range(first, first + 10))) == [0] * 10
    page = chain.view(ELECTIONS, "ballots", 1, 3, 100)
    assert [ballot[0] for ballot in page] == list(range(3, 3 + 64))
