"""Reads a journal's segments as a stream of events, and rebuilds the state of its records.

A journal can be far larger than memory: one record that stays pending keeps every later segment. A running gateway
holds only the pending records and the most recent others, so a start must not hold more.

Forgetting old records in a single pass would be wrong. What an event means depends on the earlier events with the same
key, however old they are: a record is known to be rewound only because it repeats one that was settled. But no event
depends on those of another key. So a start makes two passes, each with one segment in memory at a time:

1. `Selection.add_folder` finds the keys that the gateway will need.
2. `replay_folder` replays all events of these keys, and skips the others.

For each selected key, the result is the same as that of a full replay, which `psephos rewind` uses.
"""

import re
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from chain.domain import Domain
from gateway.outbox.disk import Disk
from gateway.outbox.format import (
    FIRST_LINK,
    FRAME_OVERHEAD_BYTES,
    HEAD_BYTES,
    SEAL,
    Accepted,
    Event,
    JournalCorrupt,
    JournalDamaged,
    Rejected,
    Settled,
    Start,
    decode_body,
    scan,
)
from gateway.outbox.marks import End, read_end
from light.checking.records import Location, Refusal
from light.following.follower import JUMP_HEIGHTS
from light.following.loss_watch import BlockId, ConfirmedBlocks

RECENT_MAX = 50_000  # a gateway remembers this many records that are final or refused
RECENT_BYTES_MAX = 128 << 20  # of those that a start reads back: more than a journal keeps if nothing is pending

REPAIRED = "repaired"  # the subfolder of a repair that is not finished: see `gateway.outbox.repair`

RecordKey = tuple[str, bytes]  # the name of a record's kind, and its key

_NAME = re.compile(r"^(\d{12})\.journal$")


@dataclass(slots=True)
class Replayed:
    """One record found in the journal, with the number of its segment and its outcome, if any.

    `settling` is the number of its SETTLED event in `Replay.settlings`. `earlier` is the settled record with the same
    key that it has replaced, such as the first of two equal calls. For `is_rewound`, see `gateway.outbox.rewinding`.
    """

    accepted: Accepted
    segment: int
    location: Location | None = None
    outcome: str = ""
    index: int = 0
    refusal: Refusal | None = None
    settling: int = -1
    earlier: "Replayed | None" = None
    is_rewound: bool = False

    def follow(self, before: "Replayed") -> None:
        """Take the place of the last record with this key. That was another record only if it was received earlier."""
        received_at_ms = self.accepted.received_at_ms
        self.earlier = before
        while (earlier := self.earlier) and (
            earlier.location is None or earlier.accepted.received_at_ms >= received_at_ms
        ):
            if earlier.accepted.received_at_ms == received_at_ms:
                self.is_rewound = earlier.is_rewound or earlier.location is not None
            self.earlier = earlier.earlier

    def settled(self) -> Iterator[tuple["Replayed", BlockId]]:
        """This record if it is settled, and then the earlier ones, each with its block."""
        record: Replayed | None = self
        while record is not None:
            if record.location is not None:
                yield record, record.location[:2]
            record = record.earlier

    @property
    def pending(self) -> bool:
        return self.location is None and self.refusal is None


@dataclass(slots=True)
class Replay:
    """The records of the kept segments, in the order in which they were accepted.

    `settlings` has the history (see `EventStream`) and the block of each SETTLED event, by its number. `orphans` are
    the numbers of those that name a record of a deleted segment. `first` is the oldest ACCEPTED event that is kept.
    `sizes` has the bytes of each segment's events. `is_sealed`: whether the last frame is a seal that `END` knows of.
    `torn_bytes` follow that frame, and are no intact frame.

    The replay of a `Selection` has only the selected records and their SETTLED events, and no orphans.
    """

    records: dict[RecordKey, Replayed] = field(default_factory=dict)
    next_segment: int = 0
    next_sequence: int = 0
    link: bytes = FIRST_LINK
    settlings: dict[int, tuple[int, BlockId]] = field(default_factory=dict)
    orphans: set[int] = field(default_factory=set)
    first: Accepted | None = None
    sizes: dict[int, int] = field(default_factory=dict)
    is_sealed: bool = False
    torn_bytes: int = 0

    def confirmed_histories(self, settlings: Iterable[int] | None = None) -> list[ConfirmedBlocks]:
        """The blocks of these SETTLED events, by history; by default, those from which the gateway would answer."""
        if settlings is None:
            newest = (record if record.location else record.earlier for record in self.records.values())
            settlings = {record.settling for record in newest if record is not None}
        histories: defaultdict[int, set[BlockId]] = defaultdict(set)
        for number in sorted(settlings):
            history, block = self.settlings[number]
            histories[history].add(block)
        return [sorted(blocks) for blocks in histories.values()]


def segment_name(number: int) -> str:
    return f"{number:012d}.journal"


def segment_numbers(folder: Path, disk: Disk) -> list[int]:
    """The numbers of a folder's segments, in ascending order."""
    return sorted(int(match[1]) for name in disk.names(folder) if (match := _NAME.match(name)))


class EventStream:
    """Iterates once over a folder's events. Raises OSError, and JournalCorrupt on damage, gaps or another network.

    `segment` is that of the latest event. `settling` is the number of the latest SETTLED event, and `history` numbers
    the stretch of SETTLED events that it belongs to. The blocks of one stretch are on one chain. Release 1.0.0 may have
    changed to another chain at each start and each jump, so a new stretch begins there.

    At the end, `replay` says where the journal continues. Its records are left to the caller.
    """

    def __init__(self, folder: Path, domain: Domain, disk: Disk) -> None:
        self._folder = folder
        self._domain = domain
        self._disk = disk
        self.replay = Replay()
        self.segment = -1
        self.settling = -1
        self.history = -1

    def __iter__(self) -> Iterator[Event]:
        end = read_end(self._folder, self._disk)  # first, since a running gateway may add a segment meanwhile
        numbers = segment_numbers(self._folder, self._disk)
        self.replay.next_segment = max(numbers, default=-1) + 1
        if REPAIRED in self._disk.names(self._folder):
            raise JournalDamaged(f"a repair of {self._folder} was interrupted")
        starts = [start for start in map(self._read_start, numbers) if start is not None]
        if end is not None:
            self._check_segments(end, starts)
        for position, start in enumerate(starts, 1):
            yield from self._read_segment(start, starts[position].link if position < len(starts) else None, end)

    def _check_segments(self, end: End, starts: list[Start]) -> None:
        """Raise JournalDamaged if the first or last segment that `END` names is gone. Links show other gaps."""
        kept = [start.segment for start in starts]
        has_grown = bool(kept) and kept[-1] > end.newest  # old segments may then have been deleted
        if not has_grown and (end.newest not in kept or kept[0] > end.oldest):
            raise JournalDamaged(
                f"{self._folder} had the segments {end.oldest} to {end.newest}, and one is missing or empty now"
            )

    def _read_start(self, number: int) -> Start | None:
        """A segment's START event. None if that is incomplete: then no record was ever synced to the file."""
        path = self._folder / segment_name(number)
        found = scan(self._disk.read(path, HEAD_BYTES), path.name)
        if found is None:
            return None
        start = found.start
        if start.domain != self._domain:
            raise JournalCorrupt(f"journal segment {path} belongs to another network: chain {start.domain.chain_id}")
        if start.segment != number:
            raise JournalDamaged(f"journal segment {path} says that it is number {start.segment}")
        return start

    def _read_segment(self, start: Start, last_link: bytes | None, end: End | None) -> Iterator[Event]:
        """Yield one segment's events.

        `last_link` is the hash of this segment's last committed frame, as recorded at the start of the next segment.
        Later frames were never acknowledged, and are ignored. For the last segment, it is None.
        """
        name = segment_name(start.segment)
        data = self._disk.read(self._folder / name)
        found = scan(data, name)
        frames = () if found is None else found.frames
        links = [start.link, *(link for _, link in frames)]
        if end is not None and end.newest == start.segment and bytes.fromhex(end.link) not in links:
            raise JournalDamaged(f"journal segment {name} is damaged: it lacks frames that it once had")
        if last_link is not None:
            if last_link not in links:
                raise JournalDamaged(f"journal segment {name} lacks the frame that the next segment links to")
            frames = frames[: links.index(last_link)]
        self.segment = start.segment
        replay = self.replay
        replay.next_sequence = start.first_sequence
        replay.link = frames[-1][1] if frames else start.link
        replay.sizes[start.segment] = sum(len(body) for body, _ in frames)
        has_seal = bool(frames) and frames[-1][0] == SEAL
        replay.is_sealed = has_seal and end is not None and end.link == links[-2].hex()
        replay.torn_bytes = len(data) - replay.sizes[start.segment] - len(frames) * FRAME_OVERHEAD_BYTES
        highest: int | None = None
        for body, _ in frames:
            for event in decode_body(bytes(body), replay.next_sequence, name):
                if isinstance(event, Accepted):
                    replay.next_sequence += 1
                elif isinstance(event, Settled):
                    height = event.location.block_number
                    self.settling += 1
                    if highest is None or height > highest + JUMP_HEIGHTS:
                        self.history += 1
                    highest = max(highest or 0, height)
                yield event


def follow_records(events: Iterable[Event]) -> Iterator[tuple[Accepted, Settled | Rejected | None, int]]:
    """Yield each record when it ends, with the event that ends it and its index in the log; at last the pending ones.

    This holds only the records that are pending at the current event, as the gateway did when it wrote that event.
    """
    pending: dict[int, Accepted] = {}  # by sequence number
    sequences: dict[RecordKey, int] = {}
    for event in events:
        if isinstance(event, Accepted):
            key = event.kind, event.key
            if key in sequences:  # it was written again
                del pending[sequences[key]]
            sequences[key] = event.sequence
            pending[event.sequence] = event
        elif not isinstance(event, Start):
            for sequence, index in event.records if isinstance(event, Settled) else ((event.sequence, 0),):
                if (record := pending.pop(sequence, None)) is not None:
                    del sequences[record.kind, record.key]
                    yield record, event, index
    for record in pending.values():
        yield record, None, 0


@dataclass(slots=True)
class Selection:
    """The keys that a start replays.

    `records` become entries: they are pending, or have ended recently. `markers` are needed only for their blocks. Each
    is in the highest block of one history, which is lost if any block of that history is. So the gateway also notices
    the loss of records that it does not remember, and keeps their segments for `psephos rewind`.
    """

    records: set[RecordKey] = field(default_factory=set)
    markers: set[RecordKey] = field(default_factory=set)

    def add_folder(self, events: EventStream) -> None:
        """Add the keys of a journal or a spool. Raises what `events` raises."""
        recent: deque[tuple[RecordKey, int]] = deque()  # each with its bytes
        recent_bytes = 0
        highest: dict[int, tuple[int, RecordKey]] = {}  # by history: a height, and a record in that block
        previous = None
        for record, ending, _ in follow_records(events):
            key = record.kind, record.key
            if ending is None:
                self.records.add(key)
                continue
            recent.append((key, len(record.data)))
            recent_bytes += len(record.data)
            while len(recent) > RECENT_MAX or recent_bytes > RECENT_BYTES_MAX:
                recent_bytes -= recent.popleft()[1]
            if ending is not previous and isinstance(ending, Settled):
                previous = ending
                marker = ending.location.block_number, key
                highest[events.history] = max(marker, highest.get(events.history, marker))
        self.records.update(key for key, _ in recent)
        self.markers.update(key for _, key in highest.values())


def replay_folder(folder: Path, domain: Domain, disk: Disk, selection: Selection | None = None) -> Replay:
    """Replay the selected records of a folder; by default, all. Raises what `EventStream` raises."""
    events = EventStream(folder, domain, disk)
    replay = events.replay
    by_sequence: dict[int, Replayed] = {}
    for event in events:
        if isinstance(event, Accepted):
            key = event.kind, event.key
            if selection is not None and key not in selection.records:
                if key not in selection.markers:
                    continue
                event.data = b""
            replayed = Replayed(event, events.segment)
            # A record is written again after a failed sync, or when it is amended. The last event wins.
            if (before := replay.records.pop(key, None)) is not None:
                replayed.follow(before)
                if selection is not None:  # only a rewind needs the content of a replaced record
                    before.accepted.data = b""
                    by_sequence.pop(before.accepted.sequence, None)
            replay.first = replay.first or event
            replay.records[key] = replayed
            by_sequence[event.sequence] = replayed
        elif isinstance(event, Settled):
            count = _settle(by_sequence, event, events.settling)
            if count or selection is None:
                replay.settlings[events.settling] = events.history, event.location[:2]
            if count < len(event.records) and selection is None:
                replay.orphans.add(events.settling)
        elif isinstance(event, Rejected) and (rejected := by_sequence.get(event.sequence)) is not None:
            rejected.refusal = event.refusal
    return replay


def _settle(by_sequence: dict[int, Replayed], event: Settled, settling: int) -> int:
    """Give an event's outcome to those of its records that are known. Returns their number."""
    count = 0
    for sequence, index in event.records:
        if (record := by_sequence.get(sequence)) is not None:
            record.location = event.location
            record.outcome = event.outcome
            record.index = index
            record.settling = settling
            count += 1
    return count
