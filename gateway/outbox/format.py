"""The journal's binary format, without I/O. Each group commit is a frame of events; SHA-256 chains the frames.

A segment is a sequence of frames. A frame is
`MAGIC ‖ body length (u32) ‖ CRC-32 of the body (u32) ‖ body ‖ link (32)`,
where link = SHA-256(link of the previous frame ‖ body). So a changed, missing or swapped frame is detected.

A body is a sequence of events `type (u8) ‖ length (u32) ‖ payload`. Integers are big-endian. The first frame of a
segment has only a START event, and is synced before the next frame is written. Existing bytes never change: a file
is only appended to, or deleted entirely.

The `link` field of a START event identifies the last committed frame of the previous segment. Replay ignores anything
after that frame. Such data was never acknowledged, because its sync failed or a crash interrupted the write.

A bad frame at the end of a file looks like a write that a crash has interrupted. So when writing pauses or ends, one
more frame is added, the `SEAL`. Damage to any frame with records is then followed by a valid frame, and is recognised.

Outcomes name records by their sequence numbers, which a reader finds by counting. A repair cannot count across damage.
So since release 2.1, each frame with records begins with the number of its first one: see `encode_number`.

A record is opaque here: the name and version of its kind, its key, and its bytes. If the layout of an event changes,
raise the number in `chain.formats`, so that an older journal is refused, not misread.
"""

import hashlib
import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from itertools import starmap
from typing import NamedTuple

from chain.domain import Domain
from chain.formats import FORMAT, UNNUMBERED, check_format
from light.checking.records import Location, Refusal

MAGIC = b"PS%02d" % FORMAT
FRAME_BODY_BYTES_MAX = 64 << 20
FIRST_LINK = bytes(32)
NO_SEQUENCE = (1 << 64) - 1  # no record ever has this number
LET_IT_DRAIN = "Nothing was changed: let the program that wrote it deliver its records, and then move the folder away"

_FRAME = struct.Struct(">4sII")
_EVENT = struct.Struct(">BI")
_START = struct.Struct(">Q32sQQI32s")  # chain id, genesis hash, segment number, first sequence, salt, previous link
_ACCEPTED = struct.Struct(">QBBBH")  # received at (ms), version; the lengths of the kind's name, the key and the note
_ACCEPTED_EVENT = struct.Struct(">BIQBBBH")  # _EVENT and _ACCEPTED in one, for speed
_SETTLED = struct.Struct(">Q32s32sB")  # block number, block hash, transaction hash, length of the outcome
_POSITION = struct.Struct(">QQ")  # sequence, index in the log
_REJECTED = struct.Struct(">QB")  # sequence, length of the refusal's name

FRAME_OVERHEAD_BYTES = _FRAME.size + 32
START_FRAME_BYTES = FRAME_OVERHEAD_BYTES + _EVENT.size + _START.size
HEAD_BYTES = START_FRAME_BYTES + len(MAGIC)  # enough of a segment to tell whether its START frame is torn or damaged


class JournalCorrupt(RuntimeError):
    """The journal cannot be used: it is damaged, is of another network, or holds an unknown kind of record."""


class JournalDamaged(JournalCorrupt):
    """Bytes of the journal are wrong or missing, and a torn last write cannot explain it. `finding` says which."""

    def __init__(self, finding: str) -> None:
        super().__init__(
            f"{finding}. Accepted records may be lost. To keep the others, run `psephos journal repair` on the "
            "gateway's folder (docs/guides/restore-gateway.md)"
        )
        self.finding = finding


class EventType(IntEnum):
    """The first byte of an event."""

    START = 0
    ACCEPTED = 1
    SETTLED = 2
    REJECTED = 3


@dataclass(frozen=True, slots=True)
class Start:
    """The first frame of a segment. Accepted events are numbered from `first_sequence` on.

    `salt` (32 random bits) is the initial CRC-32 value for the segment's other frames. It keeps a voter from embedding
    a valid frame in a sealed ballot. If a crash interrupted the write of such a ballot, replay would find a valid frame
    after invalid bytes, and would wrongly report the segment as corrupt.
    """

    domain: Domain
    segment: int
    first_sequence: int
    salt: int
    link: bytes


@dataclass(slots=True)  # not frozen, which would double the time to decode one
class Accepted:
    """One record that the gateway has accepted. `received_at_ms` is in Unix milliseconds."""

    sequence: int
    kind: str
    version: int
    key: bytes
    received_at_ms: int
    data: bytes
    note: bytes


@dataclass(frozen=True, slots=True)
class Settled:
    """Marks records as final on the chain. `records` has a pair for each: (sequence number, index in the log or 0)."""

    location: Location
    outcome: str
    records: tuple[tuple[int, int], ...]


@dataclass(frozen=True, slots=True)
class Rejected:
    """Marks a record as refused."""

    sequence: int
    refusal: Refusal


_ACCEPTED_TYPE = int(EventType.ACCEPTED)  # a plain int, for speed: an enum lookup takes as long as packing an event
Event = Start | Accepted | Settled | Rejected


def _event(kind: EventType, payload: bytes) -> bytes:
    return _EVENT.pack(kind, len(payload)) + payload


def encode_start(start: Start) -> bytes:
    domain = start.domain
    numbers = (start.segment, start.first_sequence, start.salt)
    return _event(EventType.START, _START.pack(domain.chain_id, domain.genesis_hash, *numbers, start.link))


def encode_accepted(kind: str, version: int, key: bytes, received_at_ms: int, data: bytes, note: bytes = b"") -> bytes:
    """The event of a record. Its sequence number is not written, but follows from the order of ACCEPTED events."""
    name = kind.encode()
    rest = name + key + note + data
    length = _ACCEPTED.size + len(rest)
    return _ACCEPTED_EVENT.pack(_ACCEPTED_TYPE, length, received_at_ms, version, len(name), len(key), len(note)) + rest


def encode_settled(settled: Settled) -> bytes:
    outcome = settled.outcome.encode()
    positions = b"".join(starmap(_POSITION.pack, settled.records))
    return _event(EventType.SETTLED, _SETTLED.pack(*settled.location, len(outcome)) + outcome + positions)


def encode_rejected(rejected: Rejected) -> bytes:
    name = rejected.refusal.name.encode()
    words = rejected.refusal.words.encode(errors="replace")
    return _event(EventType.REJECTED, _REJECTED.pack(rejected.sequence, len(name)) + name + words)


# A seal changes nothing, since it rejects a record that does not exist. Release 1.4.0 would refuse a new type of event.
SEAL = encode_rejected(Rejected(NO_SEQUENCE, Refusal("", "")))


_NUMBER_BIT = 1 << 63  # no record's number has it


def encode_number(sequence: int) -> bytes:
    """The event that gives the number of its frame's first record.

    Like a seal, it has the form of a rejection of a record that does not exist, so that release 2.0.0 can read it.
    """
    return _event(EventType.REJECTED, _REJECTED.pack(_NUMBER_BIT | sequence, 0))


def first_number(body: bytes) -> int | None:
    """The sequence number of a frame's first record, if the frame begins with the event of `encode_number`."""
    if not body.startswith(SEAL[: _EVENT.size]) or body.startswith(SEAL):
        return None
    sequence = int.from_bytes(body[_EVENT.size : _EVENT.size + 8], "big")
    return sequence ^ _NUMBER_BIT if sequence & _NUMBER_BIT else None


def count_records(body: bytes, name: str) -> int:
    """How many ACCEPTED events a frame of the segment `name` has. Raises JournalCorrupt."""
    return sum(isinstance(event, Accepted) for event in decode_body(body, 0, name))


def encode_segment(start: Start, groups: Iterable[Iterable[bytes]]) -> tuple[bytes, bytes]:
    """Encode a whole segment, with a frame for each group of events, and a seal. Returns its bytes and last link."""
    frames = [frame([encode_start(start)], start.link, 0)]
    sequence = start.first_sequence
    for body in (*map(b"".join, groups), SEAL):
        count = count_records(body, str(start.segment))
        frames.append(frame([encode_number(sequence), body] if count else [body], frames[-1][1], start.salt))
        sequence += count
    return b"".join(data for data, _ in frames), frames[-1][1]


def frame(events: Iterable[bytes], link: bytes, salt: int) -> tuple[bytes, bytes]:
    """Encode a frame. Returns the frame's bytes and its link, the next hash in the journal's hash chain.

    `link` is the previous frame's link. `salt` is 0 for the START frame.
    """
    body = b"".join(events)
    if not 0 < len(body) <= FRAME_BODY_BYTES_MAX:
        raise ValueError(f"a frame's body has {len(body)} bytes, expected 1 to {FRAME_BODY_BYTES_MAX}")
    after = next_link(link, body)
    return _FRAME.pack(MAGIC, len(body), zlib.crc32(body, salt)) + body + after, after


def next_link(link: bytes, body: bytes | memoryview) -> bytes:
    digest = hashlib.sha256(link)
    digest.update(body)
    return digest.digest()


@dataclass(frozen=True, slots=True)
class Scan:
    """A parsed journal segment. `frames` has a (body, link) pair for each frame, beginning with the START frame."""

    start: Start
    frames: tuple[tuple[memoryview, bytes], ...]


def check_segment_format(start: bytes, name: str) -> None:
    """Raise FormatError if a segment's first HEAD_BYTES name another format. Other errors are left to `scan`."""
    is_ours = start[START_FRAME_BYTES:HEAD_BYTES] == MAGIC  # then another number in the first frame is a flipped bit
    if not is_ours and (found := re.match(rb"PS(?:(\d\d)|J\d)", start)):
        check_format(int(found[1] or UNNUMBERED), f"the journal segment {name}")


def scan(data: bytes, name: str) -> Scan | None:
    """Split a segment into frames, and verify their hash chain. Returns None if the START frame is incomplete.

    Invalid bytes at the end are ignored, because a crash can interrupt the last write. Raises JournalDamaged if a valid
    frame follows invalid bytes, which means that the segment is damaged in the middle. Raises FormatError.
    """
    check_segment_format(data, name)
    first = _frame_at(data, 0, 0)
    if first is None:
        # Later frames are written only after the START frame is synced. So if more data follows, the invalid START
        # frame is damage, not an interrupted write.
        if len(data) > START_FRAME_BYTES:
            raise JournalDamaged(f"journal segment {name} is damaged: its START frame is invalid")
        return None
    start = next(decode_body(bytes(first[0]), 0, name), None)
    if not isinstance(start, Start):
        raise JournalCorrupt(f"journal segment {name} does not begin with a START event")
    frames = [first]
    offset = len(first[0]) + FRAME_OVERHEAD_BYTES
    while (found := _frame_at(data, offset, start.salt)) is not None:
        frames.append(found)
        offset += len(found[0]) + FRAME_OVERHEAD_BYTES
    later = offset
    while offset < len(data) and (later := data.find(MAGIC, later + 1)) >= 0:
        if _frame_at(data, later, start.salt) is not None:
            raise JournalDamaged(
                f"journal segment {name} is damaged at byte {offset}: a valid frame follows at byte {later}"
            )
    link = start.link
    for position, (body, stored) in enumerate(frames):
        link = next_link(link, body)
        if link == stored:
            continue
        # The checksum does not cover the link. If the last write was torn there, its body is whole, and is kept.
        if position < len(frames) - 1 or any(byte not in (0, right) for byte, right in zip(stored, link, strict=True)):
            raise JournalDamaged(f"journal segment {name} is broken: frame {position} does not follow the previous one")
        frames[position] = body, link
    return Scan(start, tuple(frames))


class IntactFrame(NamedTuple):
    """A frame with a correct checksum, from byte `offset` to before `end`.

    `follows_link`: whether its `link` is the hash of its body and of the 32 bytes before it.
    """

    offset: int
    end: int
    body: bytes
    link: bytes
    follows_link: bool


def intact_frames(data: bytes, salt: int | None) -> Iterator[IntactFrame]:
    """Yield the intact frames after the START frame of a damaged segment. `salt` is None if that frame is damaged."""
    salt = _recover_salt(data) if salt is None else salt
    offset = START_FRAME_BYTES
    while salt is not None and (offset := data.find(MAGIC, offset)) >= 0:
        if (found := _frame_at(data, offset, salt)) is None:
            offset += 1
            continue
        body, link = found
        end = offset + FRAME_OVERHEAD_BYTES + len(body)
        yield IntactFrame(offset, end, bytes(body), link, next_link(data[offset - 32 : offset], body) == link)
        offset = end


def _recover_salt(data: bytes) -> int | None:
    """Compute a segment's salt from a frame that its link shows to be intact; None if there is none.

    A voter can embed such a frame in a ballot. So only two offsets are tried, at which no ballot can be: that of the
    second frame, and that of a seal at the end.
    """
    if (first := _frame_at(data, 0, 0)) is not None:  # only its link is damaged
        return int(_START.unpack_from(first[0], _EVENT.size)[4])
    for offset in (START_FRAME_BYTES, len(data) - FRAME_OVERHEAD_BYTES - len(SEAL)):
        if START_FRAME_BYTES <= offset <= len(data) - FRAME_OVERHEAD_BYTES:
            _, length, checksum = _FRAME.unpack_from(data, offset)
            end = offset + _FRAME.size + length
            body = data[offset + _FRAME.size : end]
            if next_link(data[offset - 32 : offset], body) == data[end : end + 32]:
                return _initial_crc(body, checksum)
    return None


def _initial_crc(body: bytes, checksum: int) -> int:
    """The `salt` for which `zlib.crc32(body, salt) == checksum`: the shift register of CRC-32, run backwards."""
    register = checksum ^ 0xFFFFFFFF
    for byte in reversed(body):
        for _ in range(8):
            register = (register ^ 0xEDB88320) << 1 | 1 if register >> 31 else register << 1
        register ^= byte
    return register ^ 0xFFFFFFFF


def _frame_at(data: bytes, offset: int, salt: int) -> tuple[memoryview, bytes] | None:
    """Return (body, link) of the frame at `offset`, or None if no valid frame begins there."""
    if len(data) - offset < FRAME_OVERHEAD_BYTES:
        return None
    magic, length, checksum = _FRAME.unpack_from(data, offset)
    begin = offset + _FRAME.size
    if magic != MAGIC or not 0 < length <= FRAME_BODY_BYTES_MAX or begin + length + 32 > len(data):
        return None
    body = memoryview(data)[begin : begin + length]
    if zlib.crc32(body, salt) != checksum:
        return None
    return body, data[begin + length : begin + length + 32]


def decode_body(body: bytes, sequence: int, name: str) -> Iterator[Event]:
    """Yield a frame's events. `sequence` is the number of its first Accepted event. Raises JournalCorrupt."""
    offset = 0 if first_number(body) is None else _EVENT.size + _REJECTED.size
    try:
        while offset < len(body):
            kind, length = _EVENT.unpack_from(body, offset)
            offset += _EVENT.size
            payload = body[offset : offset + length]
            if len(payload) != length:
                raise ValueError(f"an event is truncated: expected {length} bytes, found {len(payload)}")
            offset += length
            if kind == _ACCEPTED_TYPE:
                yield _decode_accepted(payload, sequence)
                sequence += 1
            else:
                yield _decode_event(EventType(kind), payload)
    except (ValueError, struct.error) as error:
        raise JournalCorrupt(
            f"journal segment {name} holds a frame with a correct checksum but invalid content: {error}"
        ) from None


@lru_cache
def _kind_name(encoded: bytes) -> str:
    """Decode the name of a kind of record. All records of a kind then share one string, which saves memory."""
    return encoded.decode()


def _decode_accepted(payload: bytes, sequence: int) -> Accepted:
    """A start spends most of its time here, so this does without `_split`."""
    received_at_ms, version, name_bytes, key_bytes, note_bytes = _ACCEPTED.unpack_from(payload)
    key_at = _ACCEPTED.size + name_bytes
    note_at = key_at + key_bytes
    data_at = note_at + note_bytes
    if data_at > len(payload):
        raise ValueError(f"an event has {len(payload)} bytes, but its fields need {data_at}")
    name = _kind_name(payload[_ACCEPTED.size : key_at])
    key = payload[key_at:note_at]
    return Accepted(sequence, name, version, key, received_at_ms, payload[data_at:], payload[note_at:data_at])


def _decode_event(kind: EventType, payload: bytes) -> Event:
    if kind is EventType.START:
        chain_id, genesis_hash, segment, first_sequence, salt, link = _START.unpack(payload)
        return Start(Domain(chain_id, genesis_hash), segment, first_sequence, salt, link)
    if kind is EventType.SETTLED:
        *location, length = _SETTLED.unpack_from(payload)
        outcome, positions = _split(payload, _SETTLED.size, length)
        return Settled(Location(*location), outcome.decode(), tuple(_POSITION.iter_unpack(positions)))
    sequence, length = _REJECTED.unpack_from(payload)
    name, words = _split(payload, _REJECTED.size, length)
    return Rejected(sequence, Refusal(name.decode(), words.decode()))


def _split(payload: bytes, offset: int, *lengths: int) -> Iterator[bytes]:
    """Yield the fields with these lengths from `offset` on, and then the rest. Raises ValueError."""
    if offset + sum(lengths) > len(payload):
        raise ValueError(f"an event has {len(payload)} bytes, but its fields need {offset + sum(lengths)}")
    for length in lengths:
        yield payload[offset : offset + length]
        offset += length
    yield payload[offset:]
