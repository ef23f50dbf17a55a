"""Belenios' archive of an election: an append-only file of events, each of which contains the previous one's hash.

The archive is a tar file with old-style headers (Belenios specification, "Archive"). The same events and timestamp
always give the same bytes. An event can have JSON documents ("texts"), which precede it in the file. The last of these
texts is the event's payload, and may refer to the earlier texts by hash.

Archives are written and read as streams, one event at a time.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from chain.election.question import rows
from chain.errors import PeerError
from chain.secret.ballot import BallotForm, Ciphertext, ciphertext_rows
from chain.secret.group import compact_json, point_text
from chain.secret.points import marks_in

BLOCK_BYTES = 512  # a tar file consists of blocks
FIRST_NAME = "BELENIOS"
TEXT_BYTES_MAX = 128 << 20  # a million credentials with weights take 78 MB
TEXTS_MAX = 4  # of one event
_OCTAL_MAX = 8**11 - 1
_BARE_NUMBER_MAX = (1 << 30) - 1

Read = Callable[[int], bytes]
"""Returns the next bytes of a file: as many as were asked for, or fewer at its end."""


class InvalidArchive(PeerError):
    """An archive or a record is malformed, or its election fails a check."""


class Event(NamedTuple):
    """One event of an archive. `texts` are the JSON documents that belong to it; the last one is its payload."""

    kind: str
    texts: tuple[str, ...] = ()


class Entry(NamedTuple):
    """The header of an entry in a tar file. `size` bytes follow it. `timestamp` is in Unix seconds."""

    name: str
    size: int
    timestamp: int

    @property
    def header(self) -> bytes:
        """The header's block. A size from 8 GiB on is written in base 256, as GNU tar does."""
        size = b"%011o\0" % self.size if self.size <= _OCTAL_MAX else b"\x80" + self.size.to_bytes(11, "big")
        numbers = b"0000644\0" + b"0000000\0" * 2 + size + b"%011o\0" % min(self.timestamp, _OCTAL_MAX)
        head = self.name.encode().ljust(100, b"\0") + numbers + b" " * 8 + b"0"
        return (head[:148] + b"%06o\0 " % sum(head) + head[156:]).ljust(BLOCK_BYTES, b"\0")

    @property
    def padding(self) -> bytes:
        """The zeros that fill the entry's last block."""
        return bytes(-self.size % BLOCK_BYTES)


def read_entry(block: bytes) -> Entry:
    """Parse a header. Raises InvalidArchive for anything that `Entry.header` would not write."""
    try:
        size = int.from_bytes(block[125:136], "big") if block[124:125] == b"\x80" else int(block[124:135], 8)
        entry = Entry(block[:100].rstrip(b"\0").decode(), size, int(block[136:147], 8))
    except ValueError:
        entry = None
    if entry is None or entry.size < 0 or entry.header != block:
        raise InvalidArchive("the file is damaged or cut short, or is neither an election's record nor its archive")
    return entry


def read_exactly(read: Read, size: int) -> bytes:
    """The next `size` bytes. Raises InvalidArchive if the file has fewer."""
    data = read(size)
    if len(data) != size:
        raise InvalidArchive("the file is cut short")
    return data


def read_content(read: Read, entry: Entry, bytes_max: int) -> bytes:
    """The content of the entry whose header was just read. Its padding is read, too. Raises InvalidArchive."""
    if entry.size > bytes_max:
        raise InvalidArchive(f"the entry {entry.name!r} has {entry.size} bytes, expected at most {bytes_max}")
    data = read_exactly(read, entry.size)
    read_padding(read, entry)
    return data


def read_padding(read: Read, entry: Entry) -> None:
    """Read the zeros after an entry's content. Raises InvalidArchive."""
    if read_exactly(read, len(entry.padding)) != entry.padding:
        raise InvalidArchive(f"the entry {entry.name!r} is followed by bytes that do not belong there")


def write_entry(name: str, data: bytes, timestamp: int) -> bytes:
    """A whole entry: header, content and padding."""
    entry = Entry(name, len(data), timestamp)
    return entry.header + data + entry.padding


# --- events ------------------------------------------------------------------------------------------------------


def text_hash(text: str) -> str:
    """The SHA-256 of a text, in hex. An archive uses it as the name of the text."""
    return hashlib.sha256(text.encode()).hexdigest()


def write_archive(timestamp: int, events: Iterable[Event]) -> Iterator[bytes]:
    """Yield the tar entries of an archive. `timestamp` is the archive's creation time, in Unix seconds."""
    yield write_entry(FIRST_NAME, _first_text(timestamp), timestamp)
    parent = None
    for height, event in enumerate(events):
        payload = None
        for text in event.texts:
            payload = text_hash(text)
            yield write_entry(f"{payload}.data.json", text.encode(), timestamp)
        text = _event_text(parent, height, event.kind, payload)
        parent = text_hash(text)
        yield write_entry(f"{parent}.event.json", text.encode(), timestamp)


def read_archive(first: Entry, read: Read) -> Iterator[Event]:
    """Yield the events of an archive whose first header, `first`, was just read.

    Raises InvalidArchive unless `write_archive` would make exactly these bytes from the events and `first.timestamp`.
    """
    if first.name != FIRST_NAME:
        raise InvalidArchive(f"the file begins with the entry {first.name!r}, expected {FIRST_NAME!r}")
    try:
        timestamp = int(json.loads(head := read_content(read, first, BLOCK_BYTES))["timestamp"])
        if head != _first_text(timestamp) or first.timestamp != min(timestamp, _OCTAL_MAX):
            shown = head.decode(errors="replace")
            raise InvalidArchive(f"the archive begins with {shown!r:.80}, expected version 1 and its own timestamp")
        yield from _read_events(read, first.timestamp)
    except InvalidArchive:
        raise
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError) as error:
        raise InvalidArchive(f"this is not a Belenios archive: {type(error).__name__}: {error}") from None


def _read_events(read: Read, timestamp: int) -> Iterator[Event]:
    texts: list[str] = []
    height = 0
    parent = None
    payload = None
    while block := read(BLOCK_BYTES):
        entry = read_entry(block)
        data = read_content(read, entry, TEXT_BYTES_MAX)
        name, _, ending = entry.name.partition(".")
        if name != hashlib.sha256(data).hexdigest() or entry.timestamp != timestamp:
            raise InvalidArchive(f"the archive's hashes do not match in event {height}: a byte was changed")
        if ending == "data.json" and len(texts) < TEXTS_MAX:
            texts.append(data.decode())
            payload = name
            continue
        kind = str(json.loads(data)["type"]) if ending == "event.json" else None
        if kind is None or data.decode() != _event_text(parent, height, kind, payload):
            raise InvalidArchive(f"the archive's hashes do not match in event {height}: an entry is missing or extra")
        yield Event(kind, tuple(texts))
        texts = []
        height = height + 1
        parent = name
        payload = None
    if texts:
        raise InvalidArchive("the file is cut short")


def _first_text(timestamp: int) -> bytes:
    return compact_json({"version": 1, "timestamp": str(timestamp)}).encode()


def _event_text(parent: str | None, height: int, kind: str, payload: str | None) -> str:
    fields = {"parent": parent, "height": height, "type": kind, "payload": payload}
    return compact_json({name: value for name, value in fields.items() if value is not None})


def setup_event(election: str, trustees: str, weights: Mapping[bytes, int]) -> Event:
    """The first event: the election, the proof of the trustees' key, and the sorted credentials with their weights."""
    has_weights = any(weight != 1 for weight in weights.values())
    listed = (f"{point_text(key)},{weight}" if has_weights else point_text(key) for key, weight in weights.items())
    return setup_of(election, trustees, compact_json(sorted(listed)))


def setup_of(election: str, trustees: str, credentials: str) -> Event:
    """The first event, from its three texts."""
    texts = {"election": election, "trustees": trustees, "credentials": credentials}
    return Event("Setup", (*texts.values(), compact_json({name: text_hash(text) for name, text in texts.items()})))


def tally_event(election: BallotForm, sums: Sequence[Ciphertext], ballots: int, total_weight: int) -> Event:
    """The event with the ballots' encrypted tally (`ciphertext_rows`). `total_weight` is the sum of their weights."""
    written = [{"alpha": point_text(one.alpha), "beta": point_text(one.beta)} for one in sums]
    text = compact_json([row for _, row in ciphertext_rows(election.questions, written)])
    summary = {"num_tallied": ballots, "total_weight": _number(total_weight), "encrypted_tally": text_hash(text)}
    return Event("EncryptedTally", (text, compact_json(summary)))


def owned_event(kind: str, trustee: int, text: str) -> Event:
    """An event with a text by trustee number `trustee`: a "Shuffle" or a "PartialDecryption"."""
    return Event(kind, (text, compact_json({"owner": trustee, "payload": text_hash(text)})))


def result_event(election: BallotForm, counts: Sequence[int], opened: Sequence[bytes] = ()) -> Event:
    """The last event. `counts` has the weight of each mark.

    A question that ranks or scores gets each answer's marks instead, from the decrypted tally `opened`.
    """
    written: list[object] = []
    questions = election.questions
    for (question, row), (_, points) in zip(rows(questions, counts), ciphertext_rows(questions, opened), strict=True):
        if question.is_summed:
            written.append(list(map(_number, row)))
        else:
            written.append([list(marks_in(point, question.marks_count)[0]) for point in points])
    return Event("Result", (compact_json({"result": written}),))


def _number(weight: int) -> int | str:
    """A weight as Belenios writes it: from 2^30 on, as a string."""
    return weight if weight <= _BARE_NUMBER_MAX else str(weight)
