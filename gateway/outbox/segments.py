"""Manages the journal's files (segments): replays them at startup, appends and syncs events, and deletes old files."""

import re
import secrets
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from chain.domain import Domain
from gateway.outbox.disk import Disk
from gateway.outbox.format import (
    FIRST_LINK,
    Accepted,
    JournalCorrupt,
    Rejected,
    Scan,
    Settled,
    Start,
    decode_body,
    encode_accepted,
    encode_rejected,
    encode_settled,
    encode_start,
    frame,
    scan,
)
from light.checking.records import Location, Refusal
from light.following.follower import JUMP_HEIGHTS
from light.following.loss_watch import BlockId, ConfirmedBlocks

SEGMENT_BYTES = 32 << 20
SEGMENTS_KEPT = 2
SMALL_SEGMENTS_KEPT = 16  # each start begins a segment, and a few restarts must not delete what a rewind needs
COPY_BYTES_MAX = 8 << 20

_NAME = re.compile(r"^(\d{12})\.journal$")


@dataclass(slots=True)
class Replayed:
    """One record found in the journal, with the number of its segment and its outcome, if any.

    `settling` is the position of its SETTLED event in `Replay.settlings`. `earlier` is the settled record with the same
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
    """All records of the kept segments, by kind and key, in the order in which they were accepted.

    `settlings` has the segment and the block of each SETTLED event. `orphans` are the positions of those among them
    that name a record of a deleted segment. `first` is the oldest ACCEPTED event that is kept. `sizes` has the
    bytes of each segment's events.
    """

    records: dict[tuple[str, bytes], Replayed] = field(default_factory=dict)
    next_segment: int = 0
    next_sequence: int = 0
    link: bytes = FIRST_LINK
    settlings: list[tuple[int, BlockId]] = field(default_factory=list)
    orphans: set[int] = field(default_factory=set)
    first: Accepted | None = None
    sizes: dict[int, int] = field(default_factory=dict)

    def confirmed_histories(self, settlings: set[int] | None = None) -> list[ConfirmedBlocks]:
        """The blocks of these SETTLED events; by default, those from which the gateway would answer.

        Release 1.0.0 may have changed to another history at each start and each jump. So a new list of confirmed blocks
        begins there.
        """
        if settlings is None:
            newest = (record if record.location else record.earlier for record in self.records.values())
            settlings = {record.settling for record in newest if record is not None}
        histories: defaultdict[int, set[BlockId]] = defaultdict(set)
        begin = 0
        last_segment = -1
        top = 0
        for position, (segment, block) in enumerate(self.settlings):
            if segment != last_segment or block[0] > top + JUMP_HEIGHTS:
                begin = position
                last_segment = segment
                top = 0
            top = max(top, block[0])
            if position in settlings:
                histories[begin].add(block)
        return [sorted(blocks) for blocks in histories.values()]


class Segments:
    """Writes groups of events and syncs them to disk. All methods are blocking, and none is thread-safe.

    A new segment file is created after each restart, and whenever the current file is full. Bytes that have been
    written never change.
    """

    def __init__(
        self,
        folder: Path,
        domain: Domain,
        *,
        disk: Disk,
        segment_bytes: int = SEGMENT_BYTES,
        segments_kept: int = SEGMENTS_KEPT,
        salt: Callable[[], int] = lambda: secrets.randbits(32),
    ) -> None:
        """Replay the segments in `folder` without changing them. Raises JournalCorrupt, OSError."""
        self.folder = folder
        self._domain = domain
        self._disk = disk
        self._segment_bytes = segment_bytes
        self._segments_kept = segments_kept
        self._salt = salt
        self.may_delete: Callable[[], bool] = lambda: True
        self.replay = replay_folder(folder, domain, disk)
        self._segment = self.replay.next_segment  # the number of the next file to be made
        self._link = self.replay.link
        self.next_sequence = self.replay.next_sequence
        self._descriptor: int | None = None
        self._salted = 0  # the open file's salt
        self._written = 0
        self._sizes = dict(self.replay.sizes)  # about the bytes of each closed segment
        # Maps each kept segment, oldest first, to its number of pending records.
        self._unsettled = dict.fromkeys(segment_numbers(folder, disk), 0)
        self._segment_of: dict[int, int] = {}  # pending records: sequence number → segment
        for replayed in self.replay.records.values():
            if replayed.pending:
                self._note_accepted((replayed.accepted.sequence,), replayed.segment)

    def read(self) -> Replay:
        """Replay the folder as it is now. Raises OSError, also if it is damaged."""
        try:
            return replay_folder(self.folder, self._domain, self._disk)
        except JournalCorrupt as error:
            raise OSError(str(error)) from None

    def write_settled(self, records: Sequence[Replayed]) -> None:
        """Append copies of another folder's settled records. Raises OSError."""
        for events, count in copy_events(sorted(records, key=lambda record: record.settling), self.next_sequence):
            self.write(events, accepted=count, settled=range(self.next_sequence, self.next_sequence + count))

    def sync_replayed(self) -> bool:
        """Make the replayed segments durable. Returns False if that fails.

        A process that was killed before a sync leaves bytes that are only in the system's cache. Their records are now
        acknowledged to a caller who retries, and the next segment links to them.
        """
        try:
            for number in self._unsettled:
                self._disk.sync_path(self.folder / segment_name(number))
            if self._unsettled:
                self._disk.sync_folder(self.folder)
        except OSError:
            return False
        return True

    def _note_accepted(self, sequences: Sequence[int], segment: int) -> None:
        self._segment_of.update(dict.fromkeys(sequences, segment))
        self._unsettled[segment] += len(sequences)

    def write(self, events: Sequence[bytes], *, accepted: int, settled: Sequence[int]) -> None:
        """Append one group of events, and sync it.

        `accepted`: how many of the events are new records, which get the next sequence numbers.
        `settled`: the sequence numbers of records that are now on the chain or refused.

        Raises OSError if the group is not durable. The file's contents are then unknown, so it is abandoned.
        The next write begins a new file, which follows the last synced group.
        """
        if self._descriptor is not None and self._written >= self._segment_bytes:
            self.close()
        try:
            self._append(events)
        except OSError:
            self.close()
            raise
        self._note_accepted(range(self.next_sequence, self.next_sequence + accepted), self._segment - 1)
        self.next_sequence += accepted
        for sequence in settled:
            owner = self._segment_of.pop(sequence, None)
            if owner is not None:
                self._unsettled[owner] -= 1
        self._delete_settled()

    def _append(self, events: Sequence[bytes]) -> None:
        if self._descriptor is None:
            self._begin_segment()
        if self._descriptor is None:
            raise RuntimeError("no journal segment is open")
        data, link = frame(events, self._link, self._salted)
        self._disk.write(self._descriptor, data)
        self._disk.sync(self._descriptor)
        self._written += len(data)
        self._link = link

    def _begin_segment(self) -> None:
        """Create the next segment file. Its START event is synced before any other event is written."""
        number = self._segment
        salt = self._salt()
        # Increment before the sync: if the sync fails, the file still exists, and its number cannot be reused.
        self._segment += 1
        self._descriptor = self._disk.create(self.folder / segment_name(number))
        self._unsettled[number] = 0
        start = Start(self._domain, number, self.next_sequence, salt, self._link)
        data, link = frame([encode_start(start)], self._link, 0)
        self._disk.write(self._descriptor, data)
        self._disk.sync(self._descriptor)
        self._disk.sync_folder(self.folder)
        self._written = len(data)
        self._link = link
        self._salted = salt

    def close(self) -> None:
        """Close the current segment. A later write begins a new one."""
        if self._descriptor is not None:
            descriptor, self._descriptor = self._descriptor, None
            self._sizes[self._segment - 1] = self._written
            self._disk.close(descriptor)

    def _delete_settled(self) -> None:
        """Delete surplus segments, oldest first. Stop at the first segment that has a pending record."""
        while len(self._unsettled) > self._segments_kept + 1 and self.may_delete():
            oldest = next(iter(self._unsettled))
            has_room = sum(self._sizes.values()) < self._segments_kept * self._segment_bytes
            if self._unsettled[oldest] or (has_room and len(self._unsettled) <= SMALL_SEGMENTS_KEPT):
                break
            try:
                self._delete(oldest)
            except OSError:
                break  # the file may stay for now: the next write tries to delete it again

    def _delete(self, number: int) -> None:
        """Delete the oldest segment.

        Earlier deletions are synced first. Otherwise a crash could leave a gap in the segment numbers, which would look
        like damage.
        """
        self._disk.sync_folder(self.folder)
        self._disk.unlink(self.folder / segment_name(number))
        self._unsettled.pop(number, None)
        self._sizes.pop(number, None)

    def forget_unsettled(self, *, before: int) -> None:
        """Stop counting records as pending if their sequence number is below `before`.

        This allows their segments to be deleted, so the records must already be synced elsewhere.
        """
        for sequence in [sequence for sequence in self._segment_of if sequence < before]:
            self._unsettled[self._segment_of.pop(sequence)] -= 1

    def clear(self) -> None:
        """Delete every segment, oldest first. Their records must be durable elsewhere."""
        self.close()
        # Forget the pending records first. Then, if a deletion below fails, a later write can delete the
        # remaining segments.
        self.forget_unsettled(before=self.next_sequence)
        for number in segment_numbers(self.folder, self._disk):
            self._delete(number)
        self._disk.sync_folder(self.folder)


def copy_events(records: Sequence[Replayed], first: int) -> Iterator[tuple[list[bytes], int]]:
    """Encode records with their outcomes, numbered from `first` on. Yields each frame's events and count of records."""
    events: list[bytes] = []
    count = size = 0
    for sequence, record in enumerate(records, first):
        was = record.accepted
        event = encode_accepted(was.kind, was.version, was.key, was.received_at_ms, was.data, was.note)
        if record.location is not None:
            event += encode_settled(Settled(record.location, record.outcome, ((sequence, record.index),)))
        elif record.refusal is not None:
            event += encode_rejected(Rejected(sequence, record.refusal))
        events.append(event)
        count = count + 1
        size = size + len(event)
        if size >= COPY_BYTES_MAX or record is records[-1]:
            yield events, count
            events = []
            count = 0
            size = 0


def segment_name(number: int) -> str:
    return f"{number:012d}.journal"


def segment_numbers(folder: Path, disk: Disk) -> list[int]:
    """The numbers of a folder's segments, in ascending order."""
    return sorted(int(match[1]) for name in disk.names(folder) if (match := _NAME.match(name)))


def replay_folder(folder: Path, domain: Domain, disk: Disk) -> Replay:
    """Read the segments of a folder. Raises JournalCorrupt on damage, gaps, or another network's journal."""
    replay = Replay()
    numbers = segment_numbers(folder, disk)
    if not numbers:
        return replay
    by_sequence: dict[int, Replayed] = {}
    replay.next_segment = numbers[-1] + 1
    scans = [(number, scan(disk.read(folder / segment_name(number)), segment_name(number))) for number in numbers]
    # Ignore files whose START event is incomplete: no record was ever synced to them.
    sound = [(number, found) for number, found in scans if found is not None]
    for position, (number, found) in enumerate(sound):
        name = segment_name(number)
        start = found.start
        if start.domain != domain:
            raise JournalCorrupt(
                f"journal segment {folder / name} belongs to another network: chain {start.domain.chain_id}"
            )
        if start.segment != number:
            raise JournalCorrupt(f"journal segment {folder / name} says that it is number {start.segment}")
        follower = sound[position + 1][1].start.link if position + 1 < len(sound) else None
        _replay_segment(replay, by_sequence, found, follower, name)
    return replay


def _replay_segment(
    replay: Replay, by_sequence: dict[int, Replayed], found: Scan, follower: bytes | None, name: str
) -> None:
    """Replay one segment's frames.

    `follower` is the hash (link) of this segment's last committed frame, as recorded at the start of the next segment.
    Replay stops after that frame. For the last segment, `follower` is None.
    """
    start = found.start
    frames = found.frames
    if follower is not None:
        links = [start.link, *(link for _, link in frames)]
        if follower not in links:
            raise JournalCorrupt(f"journal segment {name} lacks the frame that the next segment links to")
        frames = frames[: links.index(follower)]
    replay.next_sequence = start.first_sequence
    replay.link = start.link
    replay.sizes[start.segment] = sum(len(body) for body, _ in frames)
    for body, link in frames:
        for event in decode_body(body, replay.next_sequence, name):
            if isinstance(event, Accepted):
                replayed = Replayed(event, start.segment)
                # A record is written again after a failed sync, or when it is amended. The last event wins.
                if (before := replay.records.pop((event.kind, event.key), None)) is not None:
                    replayed.follow(before)
                replay.first = replay.first or event
                replay.records[event.kind, event.key] = replayed
                by_sequence[event.sequence] = replayed
                replay.next_sequence = event.sequence + 1
            elif isinstance(event, Settled):
                for sequence, index in event.records:
                    if (settled := by_sequence.get(sequence)) is not None:
                        settled.location = event.location
                        settled.outcome = event.outcome
                        settled.index = index
                        settled.settling = len(replay.settlings)
                    else:
                        replay.orphans.add(len(replay.settlings))
                replay.settlings.append((start.segment, event.location[:2]))
            elif isinstance(event, Rejected) and (rejected := by_sequence.get(event.sequence)) is not None:
                rejected.refusal = event.refusal
        replay.link = link
