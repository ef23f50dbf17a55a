"""The bytes of a ballot: its packed record in a transaction, its leaf in the log, and the event with its outcome.

A packed record is nullifier (32) ‖ record id (32) ‖ cast_at (u48) ‖ kind (1) ‖ length of the content (u32) ‖ content,
with big-endian numbers. The ballot's leaf in the election's log ends with the same bytes.

Each log entry (see `flatlog`) is the record's first 70 bytes ‖ block number (6) ‖ transaction index (u24) ‖ offset of
the packed record in the calldata (u24). The offset is 0 for `cast`. The entry only points to the ballot's content, so
the content is stored just once, in the block.

Ballots are encoded and decoded without an ABI library, since this is the hottest path of the ledger.
"""

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

from chain.contracts import flatlog
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import voters
from chain.contracts.elections.storage import ABI, LOG_SIZE, Election
from chain.domain import Domain
from chain.receipt import EventLog, TransactionReceipt
from chain.state import State

RECORD_HEAD = struct.Struct(">32s32s6sBI")
RECORD_HEAD_BYTES = RECORD_HEAD.size
CAST_AT, KIND_AT = 64, 70  # offsets in a packed record
RECORDS_MAX = 2048
BATCH_ARGUMENTS = 2
CAST_ARGUMENTS = 5
CAST_BATCH = ABI.functions["castBatch"].id
_TOPIC = ABI.events["BallotsCast"].id


class Record(NamedTuple):
    """A ballot as a registrar casts it. `cast_at` is the date that a gateway gave it, in Unix milliseconds.

    `nullifier` is the voter's key. `kind` is one of `chain.election.content`.
    """

    nullifier: bytes
    record_id: bytes
    cast_at: int
    kind: int
    content: bytes


class Ballot(NamedTuple):
    """A ballot in the log, at position `at`: the fields of `struct Ballot` in the ABI."""

    at: int
    nullifier: bytes
    record_id: bytes
    cast_at: int
    kind: int
    content: bytes
    block_number: int

    @property
    def record(self) -> Record:
        return Record(self.nullifier, self.record_id, self.cast_at, self.kind, self.content)


class Outcome(IntEnum):
    """The outcome of one record of a batch. The event's `outcomes` contains one byte for each record."""

    ACCEPTED = 0
    REPEATED = 1  # this is the voter's ballot that counts: the same content; with `revote`, the same record id or bytes
    NULLIFIER_USED = 2  # the voter has cast a different ballot, and the first one counts
    RECORD_ID_TAKEN = 3  # another voter's ballot has this record id
    CHOICE_OUTSIDE = 4  # the marks break a question's rule
    NOT_ALLOWED = 5  # a kind that the election does not take, a wrong length, or another voter's credential
    NOT_ON_ROLL = 6  # the voter is not on the roll, or was revoked
    SUPERSEDED = 7  # with `revote`: a later ballot of this voter counts
    DEFERRED = 8  # with `revote`: `cast_at` is too far ahead of the block's time. Send the record again later
    TOO_LATE = 9  # with `revote`: `cast_at` is not before the election's end
    FULL = 10  # a shuffled election has as many voters as it can count


@dataclass(frozen=True, slots=True)
class CastOutcome:
    """A BallotsCast event: `count` ballots were accepted, starting at log index `first_index`.

    `outcomes` has one status byte for each submitted ballot.
    """

    election: int
    first_index: int
    count: int
    outcomes: bytes


def pack_record(nullifier: bytes, record_id: bytes, cast_at: int, kind: int, content: bytes) -> bytes:
    """Encode one ballot for the calldata of `castBatch`."""
    return RECORD_HEAD.pack(nullifier, record_id, cast_at.to_bytes(6, "big"), kind, len(content)) + content


def unpack_record(packed: bytes) -> Record:
    """Decode one packed record. Raises ValueError if `packed` is anything else."""
    if len(packed) < RECORD_HEAD_BYTES:
        raise ValueError(f"a ballot's record has {len(packed)} bytes, expected at least {RECORD_HEAD_BYTES}")
    nullifier, record_id, cast_at, kind, length = RECORD_HEAD.unpack_from(packed)
    if length != len(packed) - RECORD_HEAD_BYTES:
        raise ValueError(f"a ballot's content has {len(packed) - RECORD_HEAD_BYTES} bytes, expected {length}")
    return Record(nullifier, record_id, int.from_bytes(cast_at, "big"), kind, packed[RECORD_HEAD_BYTES:])


def unpack_records(packed: bytes) -> list[tuple[int, int]]:
    """The start and end of each packed record. Reverts with MalformedBallots if the bytes are not records."""
    places: list[tuple[int, int]] = []
    total = len(packed)
    begin = 0
    while begin < total:
        content = begin + RECORD_HEAD_BYTES
        end = content + int.from_bytes(packed[content - 4 : content], "big")
        if end > total or len(places) == RECORDS_MAX:
            raise ABI.revert("MalformedBallots", begin)
        places.append((begin, end))
        begin = end
    if not places:
        raise ABI.revert("MalformedBallots", 0)
    return places


def single_record(calldata: bytes, cast_at: int) -> bytes:
    """Convert the calldata of `cast` into a packed record. Reverts if the calldata is malformed.

    `cast_at` is the time of the block, in milliseconds.
    """
    begin, end = ABI.tail_bytes(calldata, CAST_ARGUMENTS)
    kind = int.from_bytes(calldata[100:132], "big")
    if kind > 255:
        raise ABI.revert("InvalidCalldata", "kind does not fit in 8 bits")
    return pack_record(calldata[36:68], calldata[68:100], cast_at, kind, calldata[begin:end])


def leaf_prefix(domain: Domain, election: int) -> bytes:
    """The first bytes of every leaf in an election's log: version, network, kind of log, election."""
    return b"\x01" + domain.chain_id.to_bytes(8, "big") + domain.genesis_hash + b"\x01" + election.to_bytes(32, "big")


def leaf(domain: Domain, election: int, record: bytes) -> bytes:
    """The data of a ballot's leaf in its election's log. `merkle.log.leaf_hash` turns it into the leaf's hash."""
    return leaf_prefix(domain, election) + record


def cast_event(outcome: CastOutcome) -> EventLog:
    """Encode a BallotsCast event."""
    length = len(outcome.outcomes)
    words = b"".join(word.to_bytes(32, "big") for word in (outcome.first_index, outcome.count, 96, length))
    padded = outcome.outcomes.ljust((length + 31) // 32 * 32, b"\0")
    return EventLog(ELECTIONS, (_TOPIC, outcome.election.to_bytes(32, "big")), words + padded)


def read_cast_event(receipt: TransactionReceipt) -> CastOutcome | None:
    """The BallotsCast event in a receipt, or None. The receipt is certified, so the event's form needs no check."""
    if not receipt.succeeded:
        return None
    for log in receipt.event_logs:
        if log.address == ELECTIONS and log.topics[0] == _TOPIC:
            first, count, _, length = (int.from_bytes(log.data[at : at + 32], "big") for at in (0, 32, 64, 96))
            return CastOutcome(int.from_bytes(log.topics[1], "big"), first, count, log.data[128 : 128 + length])
    return None


def ballot_at(state: State, election: Election, index: int) -> Ballot:
    """The ballot at an index below the log's size. Raises LedgerError if that ballot is missing."""
    entry = flatlog.entry_at(state, election.number, index)
    cast_at, height = int.from_bytes(entry[64:70], "big"), int.from_bytes(entry[70:76], "big")
    data, begin = state.calldata(height, int.from_bytes(entry[76:79], "big")), int.from_bytes(entry[79:82], "big")
    if begin == 0:
        return Ballot(index, *unpack_record(single_record(data, cast_at)), height)
    content = begin + RECORD_HEAD_BYTES
    end = content + int.from_bytes(data[content - 4 : content], "big")
    return Ballot(index, entry[:32], entry[32:64], cast_at, data[begin + KIND_AT], data[content:end], height)


def ballot_by_nullifier(state: State, election: Election, nullifier: bytes) -> Ballot | None:
    """The ballot of this voter that counts as of `state`, or None."""
    index = voters.index_of(state, election, nullifier)
    return None if index is None else ballot_at(state, election, index)


def ballot_by_record_id(state: State, election: Election, record_id: bytes) -> Ballot | None:
    """The ballot in the log with this record id as of `state`, or None. A later ballot may have replaced it."""
    stored = state.record(flatlog.record_id_prefix(election.number) + record_id)
    if stored is None:
        return None
    index = int.from_bytes(stored, "big")
    return ballot_at(state, election, index) if index < state.storage(ELECTIONS, election.base + LOG_SIZE) else None
