"""Manages the journal's files (segments): appends and syncs events, and deletes old files."""

import contextlib
import secrets
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Self

from chain.domain import Domain
from gateway.outbox.disk import Disk
from gateway.outbox.format import (
    SEAL,
    Accepted,
    JournalCorrupt,
    Rejected,
    Settled,
    Start,
    encode_accepted,
    encode_number,
    encode_rejected,
    encode_settled,
    encode_start,
    frame,
)
from gateway.outbox.marks import END, UNUSED, End, LossFile, write_end
from gateway.outbox.replay import (
    EventStream,
    RecordKey,
    Replay,
    Replayed,
    Selection,
    follow_records,
    replay_folder,
    segment_name,
    segment_numbers,
)

SEGMENT_BYTES = 32 << 20
SEGMENTS_KEPT = 2
SMALL_SEGMENTS_KEPT = 16  # each start begins a segment, and a few restarts must not delete what a rewind needs
COPY_BYTES_MAX = 8 << 20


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
        """Nothing is read yet: call `load` before any write."""
        self.folder = folder
        self._domain = domain
        self._disk = disk
        self._segment_bytes = segment_bytes
        self._segments_kept = segments_kept
        self._salt = salt
        self.may_delete: Callable[[], bool] = lambda: True
        self.loss = LossFile(folder, disk)
        self.is_sealed = False  # whether the last frame is a seal
        self._end: End | None = None  # as of this process's last write
        self._noted_end: End | None = None
        self.replay = Replay()
        self._segment = 0  # the number of the next file to be made
        self._link = self.replay.link
        self.next_sequence = 0
        self._descriptor: int | None = None
        self._salted = 0  # the open file's salt
        self._written = 0
        self._sizes: dict[int, int] = {}  # about the bytes of each closed segment
        self._unsettled: dict[int, int] = {}  # maps each kept segment, oldest first, to its number of pending records
        self._segment_of: dict[int, int] = {}  # pending records: sequence number → segment

    def events(self) -> EventStream:
        """The folder's events as they are now."""
        return EventStream(self.folder, self._domain, self._disk)

    def load(self, selection: Selection | None = None) -> Self:
        """Replay the selected records (by default, all) without changing a file. Raises JournalCorrupt, OSError."""
        self.replay = replay_folder(self.folder, self._domain, self._disk, selection)
        self._segment = self.replay.next_segment
        self._link = self.replay.link
        self.next_sequence = self.replay.next_sequence
        self._sizes = self.replay.sizes
        self.is_sealed = self.replay.is_sealed
        self._unsettled = dict.fromkeys(segment_numbers(self.folder, self._disk), 0)
        for replayed in self.replay.records.values():
            if replayed.pending:
                self._note_accepted((replayed.accepted.sequence,), replayed.segment)
        return self

    def copy_settled(self, source: "Segments", *, skip: Container[RecordKey]) -> None:
        """Append the settled records of `source`, in the order of settling. Raises OSError, also if it is damaged."""
        wanted = (
            event for event in source.events() if not (isinstance(event, Accepted) and (event.kind, event.key) in skip)
        )
        settled = (
            Replayed(record, 0, ending.location, ending.outcome, index)
            for record, ending, index in follow_records(wanted)
            if isinstance(ending, Settled)
        )
        try:
            for events, count in copy_events(settled, self.next_sequence):
                self.write(events, accepted=count, settled=range(self.next_sequence, self.next_sequence + count))
        except JournalCorrupt as error:
            raise OSError(str(error)) from None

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
        link = self._link
        try:
            self._append([encode_number(self.next_sequence), *events] if accepted else events)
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
        self._move_end(link)

    def _move_end(self, link: bytes) -> None:
        """Note a write that followed `link`. After a seal, or if segments have come or gone, `END` says so at once."""
        newest = self._segment - 1
        oldest = next((number for number, size in self._sizes.items() if size), newest)  # an empty one has no START
        has_same_segments = self._end is not None and (self._end.oldest, self._end.newest) == (oldest, newest)
        self._end = End(oldest, newest, link.hex())
        if self.is_sealed or not has_same_segments:
            with contextlib.suppress(OSError):  # the group is durable, and an outdated `END` raises no alarm
                self.note_end()

    def seal(self) -> None:
        """Append a seal, so that damage to the frame before it cannot pass for a torn write. Raises like `write`."""
        self.write([SEAL], accepted=0, settled=())

    def note_end(self) -> None:
        """Record where the folder ends, if this process has changed that. Raises OSError."""
        if self._end is not None and self._end != self._noted_end:
            write_end(self.folder, self._disk, self._end)
            self._noted_end = self._end

    def is_unused(self) -> bool:
        """Whether the folder has the mark `UNUSED`, and so has lost no segment. Raises OSError."""
        return UNUSED in self._disk.names(self.folder)

    def note_unused(self) -> None:
        """Leave the mark `UNUSED`, unless the folder has had a segment. Raises OSError."""
        if not self._unsettled and not self.is_unused():
            self._disk.close(self._disk.create(self.folder / UNUSED))
            self._disk.sync_folder(self.folder)

    def _append(self, events: Sequence[bytes]) -> None:
        self.is_sealed = False
        if self._descriptor is None:
            self._begin_segment()
        if self._descriptor is None:
            raise RuntimeError("no journal segment is open")
        data, link = frame(events, self._link, self._salted)
        self._disk.write(self._descriptor, data)
        self._disk.sync(self._descriptor)
        self.is_sealed = events[0] is SEAL
        self._written += len(data)
        self._link = link

    def _begin_segment(self) -> None:
        """Create the next segment file. Its START event is synced before any other event is written."""
        self.loss.save()  # first, since segments without a mark say that nothing is lost
        number = self._segment
        path = self.folder / segment_name(number)
        salt = self._salt()
        # Increment before the sync: if the sync fails, the file still exists, and its number cannot be reused.
        self._segment += 1
        self._descriptor = self._disk.create(path)
        self._unsettled[number] = 0
        self._written = 0
        start = Start(self._domain, number, self.next_sequence, salt, self._link)
        data, link = frame([encode_start(start)], self._link, 0)
        try:
            self._disk.write(self._descriptor, data)
            self._disk.sync(self._descriptor)
        except OSError:
            with contextlib.suppress(OSError):  # a full disk is tried every second, and must not fill with empty files
                self._disk.unlink(path)
                del self._unsettled[number]
            raise
        if self.is_unused():
            self._disk.unlink(self.folder / UNUSED)
        self._disk.sync_folder(self.folder)
        self._written = len(data)
        self._link = link
        self._salted = salt

    def close(self) -> None:
        """Close the current segment. A later write begins a new one."""
        if self._descriptor is not None:
            descriptor, self._descriptor = self._descriptor, None
            if self._segment - 1 in self._unsettled:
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
        like damage. So would an `END` that still names the segment.
        """
        if END in self._disk.names(self.folder):
            self._disk.unlink(self.folder / END)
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


def copy_events(records: Iterable[Replayed], first: int) -> Iterator[tuple[list[bytes], int]]:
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
        if size >= COPY_BYTES_MAX:
            yield events, count
            events = []
            count = 0
            size = 0
    if events:
        yield events, count
