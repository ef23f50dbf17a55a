"""Makes records durable before they are acknowledged.

Records are written to the journal's folder in groups (group commit). If that fails, they go to the spool instead.
"""

import asyncio
import contextlib
import logging
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any

from chain.domain import Domain
from gateway.outbox.disk import Disk, FileLock, lock_folder
from gateway.outbox.entry import Entry, NotDurable
from gateway.outbox.format import (
    LET_IT_DRAIN,
    JournalCorrupt,
    Rejected,
    Settled,
    encode_accepted,
    encode_rejected,
    encode_settled,
)
from gateway.outbox.kind import Kind
from gateway.outbox.marks import LossMark
from gateway.outbox.replay import Replay, Replayed, Selection, segment_name
from gateway.outbox.segments import Segments
from light.following.loss_watch import ConfirmedBlocks
from serving.monitoring.warnings import DISK_STALLED, WriteTimer
from serving.process.batcher import Batcher, BatchFailed
from serving.process.tasks import call_later

log = logging.getLogger(__name__)

GROUP_BYTES_MAX = 8 << 20
RECOVER_INTERVAL_S = 5.0
RETRY_INTERVAL_S = 1.0
SETTLE_AFTER_S = 0.1
SEAL_AFTER_S = 1.0  # without a write

Entries = Sequence[Entry[Any]]


class Storage(Enum):
    """The place where new records become durable."""

    JOURNAL = "journal"
    SPOOL = "spool"
    NONE = "none"


@dataclass(slots=True)
class _Changes:
    """The changes of durable entries that wait for the next sync. Each list in `settled` has one location."""

    amended: list[Entry[Any]] = field(default_factory=list)
    settled: list[Entries] = field(default_factory=list)
    rejected: list[Entry[Any]] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.amended or self.settled or self.rejected)


class Journal:
    """The only class that writes to the journal's folder (`main`) and to the spool. `stop` releases the `locks`."""

    def __init__(self, main: Segments, spool: Segments, locks: Sequence[FileLock] = ()) -> None:
        self._main = main
        self._spool = spool
        self._locks = locks
        self._on_durable: Callable[[Entries], None] = lambda entries: None
        self._on_lost: Callable[[Entries], None] = lambda entries: None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="journal")
        self._commits: Batcher[Entry[Any], str | None] = Batcher(self._commit)
        self._changes = _Changes()
        self._selection = Selection()  # from `load` until `recover`
        self._unsettled: dict[Entry[Any], None] = {}  # durable entries that are neither final nor refused, in order
        self._retry_at = 0.0
        self._retry_is_scheduled = False
        self._seal_at = 0.0  # in loop time
        self._seal_is_scheduled = False
        self._stopping = False
        self._has_started = False
        self._failure_logged = False  # whether the failure of both folders has been logged
        self.loss = main.loss
        self.writes = WriteTimer()  # also times the gateway's other files
        self.storage = Storage.JOURNAL
        self.last_error: str | None = None
        self.accepted_count = 0  # records synced since this process started

    def oldest_received_at_ms(self, *, only_queued: bool = False) -> int | None:
        """When the oldest pending record arrived (Unix milliseconds); None if no record is pending.

        `only_queued` leaves out the records that have failed or are held, and so delay no others.
        """
        oldest = next((entry for entry in self._unsettled if entry.queued or not only_queued), None)
        return None if oldest is None else oldest.received_at_ms

    def may_write(self, entry: Entry[Any]) -> bool:
        """Whether a durable entry's record may be written again, because its outcome is not durable yet."""
        return entry in self._unsettled

    def load(self) -> None:
        """Read both folders, and change neither. Call this first. It blocks. Raises JournalCorrupt, OSError."""
        for segments in (self._main, self._spool):
            self._selection.add_folder(segments.events())
        for segments in (self._main, self._spool):  # one selection for both, since a record may be in both
            segments.load(self._selection)
            if torn_bytes := segments.replay.torn_bytes:
                log.warning(
                    "the last %d bytes in %s are no intact frame, and are ignored. That is normal after a crash or a "
                    "failed write; otherwise check the disk",
                    *(torn_bytes, segments.folder),
                )
        mark = self.loss.load()
        if not self._main.replay.sizes and not self._main.is_unused():
            # The mark of an earlier loss does not list the elections that began later.
            self.loss.mark = LossMark("new") if mark is None else LossMark(mark.cause, elections=mark.elections)

    async def refresh_loss(self) -> bool:
        """Bring `loss.mark` and its file into line: see `LossFile.refresh`. Returns False on a disk error."""
        return await self._try(self.loss.refresh)

    async def note_first(self) -> None:
        """Remember that the account has had no other journal, also if the disk is too full for a first segment."""
        await self._try(self._main.note_unused)

    def confirmed_histories(self) -> list[ConfirmedBlocks]:
        """The blocks in which the records of both folders were settled. Call this before `recover`."""
        return self._main.replay.confirmed_histories() + self._spool.replay.confirmed_histories()

    def delete_only_if(self, may_delete: Callable[[], bool]) -> None:
        """Keep all settled records while this is false: their blocks may be lost. It runs in the journal's thread."""
        self._main.may_delete = self._spool.may_delete = may_delete

    def recover(self, kinds: Mapping[str, Kind[Any]]) -> list[Entry[Any]]:
        """Return the pending and the recent entries of both folders, in order. Call once, before `start`. It blocks.

        `kinds` are keyed by name. Raises JournalCorrupt if none of them can read a record.
        """
        merged = self._main.replay.records
        spooled = bool(self._spool.replay.records)
        merged |= newer_in_spool(self._main.replay, self._spool.replay)
        self._main.replay = Replay()
        self._spool.replay = Replay()
        entries = []
        while merged:  # an entry copies its record's bytes, so each record is freed at once
            key, replayed = merged.popitem()
            if key in self._selection.records:
                entries.append(_entry_of(replayed, kinds))
        entries.reverse()
        self._selection = Selection()
        self._unsettled = {entry: None for entry in entries if entry.pending}
        is_synced = all([self._main.sync_replayed(), self._spool.sync_replayed()])
        if spooled or not is_synced:
            self.storage = Storage.NONE  # the first commit chooses a storage, and rewrites the pending records there
        return entries

    def start(self, on_durable: Callable[[Entries], None], on_lost: Callable[[Entries], None]) -> None:
        """After each commit, its new entries are passed in order to `on_durable`, or to `on_lost` if it failed."""
        self._on_durable = on_durable
        self._on_lost = on_lost
        self._has_started = True
        self._commits.add()  # after a crash, this seals what was replayed

    async def stop(self) -> None:
        """Sync everything that waits, and stop."""
        self._stopping = True
        with contextlib.suppress(BatchFailed):  # `spawn` has reported the error
            await self._commits.add().result()
            self._seal_at = 0.0
            await self._commits.add().result()  # the seal
        if self.storage is Storage.JOURNAL:
            await self._try(self._main.note_end)  # if the disk has refused that with the seal
        self._thread.shutdown()
        self._main.close()
        self._spool.close()
        for lock in self._locks:
            lock.release()

    def accept(self, entry: Entry[Any]) -> None:
        """Put a new entry into the next group commit. Raises NotDurable if the journal is stopping."""
        if self._stopping:
            raise NotDurable("the gateway is stopping")
        entry.commit = self._commits.add(entry)

    def release_stalled_callers(self) -> None:
        """If a write is stalled, let `Entry.durable` raise NotDurable. The entries stay pending, and may yet count."""
        if self.writes.is_stalled() and not self._stopping:  # `stop` must wait for the disk
            self._commits.answer_early(DISK_STALLED)

    def amend(self, entry: Entry[Any]) -> None:
        """Write a pending entry again, because its record or note has changed. Like `settle`, this does not wait."""
        self._changed().amended.append(entry)

    def settle(self, entries: Entries) -> None:
        """Mark entries with the same location and outcome as final. Does not wait for the write.

        The mark is written with the next group, or after SETTLE_AFTER_S. Losing it in a crash is harmless, since the
        outcome can be read from the chain again.
        """
        self._changed().settled.append(entries)

    def reject(self, entry: Entry[Any]) -> None:
        """Mark an entry as rejected, with its `refusal`. The write starts at once."""
        self._changes.rejected.append(entry)
        self._flush()

    def _changed(self) -> _Changes:
        if not self._changes:
            call_later(SETTLE_AFTER_S, self._flush)
        return self._changes

    def _flush(self) -> None:
        """Start a commit if there are changes to write, or if the journal's folder is not in use."""
        if not self._stopping and (self._changes or self.storage is not Storage.JOURNAL):
            self._commits.add()

    def _retry(self) -> None:
        self._retry_is_scheduled = False
        self._flush()

    @property
    def _in_use(self) -> Segments:
        return self._main if self.storage is Storage.JOURNAL else self._spool

    @property
    def _needs_seal(self) -> bool:
        """A start that has refused the journal changes no file."""
        return self._has_started and self.storage is not Storage.NONE and not self._in_use.is_sealed

    def _schedule_seal(self) -> None:
        """Start a commit when the seal is due. If more is written until then, that commit schedules it anew."""
        due_at = self._seal_at

        def commit() -> None:
            self._seal_is_scheduled = False
            if self._seal_at == due_at:  # do not ask the clock: a timer may fire a moment early
                self._seal_at = 0.0
            if not self._stopping:
                self._commits.add()

        self._seal_is_scheduled = True
        call_later(self._seal_at - asyncio.get_running_loop().time(), commit)

    def _seal(self) -> None:
        if not self._in_use.is_sealed:
            self._in_use.seal()

    async def _commit(self, accepted: Entries) -> str | None:
        """Write new entries together with the waiting changes, and sync. Returns the reason if that is impossible."""
        loop = asyncio.get_running_loop()
        if self.storage is not Storage.JOURNAL and (loop.time() >= self._retry_at or self._stopping):
            await self._find_storage()
        changes, self._changes = self._changes, _Changes()
        if (accepted or changes) and self.storage is not Storage.NONE:
            await self._write_somewhere(self._write, accepted, changes)
            self._seal_at = loop.time() + SEAL_AFTER_S
        elif self._needs_seal and loop.time() >= self._seal_at:
            await self._write_somewhere(self._seal)
        if self._needs_seal and not self._seal_is_scheduled:
            self._schedule_seal()
        if self.storage is not Storage.JOURNAL and not self._retry_is_scheduled:
            self._retry_is_scheduled = True
            call_later(RECOVER_INTERVAL_S if self.storage is Storage.SPOOL else RETRY_INTERVAL_S, self._retry)
        if self.storage is Storage.NONE:
            return self._fail(accepted, changes)
        for entry in accepted:
            entry.commit = None
            self._unsettled[entry] = None
        for entries in (*changes.settled, changes.rejected):
            for entry in entries:
                self._unsettled.pop(entry, None)
        if accepted:
            self.accepted_count += len(accepted)
            self._on_durable(accepted)
        return None

    async def _write_somewhere(self, write: Callable[..., None], *arguments: object) -> None:
        """Write to the storage in use, or else to the other one. If both fail, `storage` becomes NONE."""
        if await self._try(write, *arguments):
            return
        # After a failed sync, the file's contents are unknown, so rewrite all pending records. Try the spool first if
        # the journal failed, and vice versa.
        failed, self.storage = self.storage, Storage.NONE
        log.error("the %s failed (%s); saving the pending records to another file", failed.value, self.last_error)
        await self._find_storage(spool_first=failed is Storage.JOURNAL)
        if self.storage is not Storage.NONE and not await self._try(write, *arguments):
            self.storage = Storage.NONE

    def _fail(self, accepted: Entries, changes: _Changes) -> str:
        if not self._failure_logged:  # log this only once: the log may be on the full disk
            self._failure_logged = True
            log.error("cannot write to the journal or the spool (%s); refusing new records", self.last_error)
        # The changes that could not be written are tried again with the next group, before newer ones.
        self._changes.amended[:0] = changes.amended
        self._changes.settled[:0] = changes.settled
        self._changes.rejected[:0] = changes.rejected
        self._on_lost(accepted)
        return f"neither the journal nor the spool can be written: {self.last_error}"

    async def _find_storage(self, *, spool_first: bool = False) -> None:
        """Rewrite all pending records to a working storage (journal or spool), and use that storage for new records."""
        self._retry_at = asyncio.get_running_loop().time() + RETRY_INTERVAL_S
        before = self.storage
        for segments in [self._spool, self._main] if spool_first else [self._main, self._spool]:
            if before is Storage.SPOOL and segments is self._spool:
                return  # the spool still works, and already has all records
            if await self._try(self._rewrite_pending, segments):
                break
        else:
            return
        self.storage = Storage.JOURNAL if segments is self._main else Storage.SPOOL
        self._failure_logged = False
        log.warning("new records are now written to the %s (before: %s)", self.storage.value, before.value)
        if self.storage is Storage.JOURNAL:
            await self._try(self._empty_spool)

    async def _try(self, function: Callable[..., None], *arguments: object) -> bool:
        """Run blocking file work in the journal's thread. Returns False on a disk error."""
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, self.writes.run, function, *arguments)
        except OSError as error:
            self.last_error = error.strerror or str(error)
            return False
        return True

    def _rewrite_pending(self, segments: Segments) -> None:
        first = segments.next_sequence
        entries = list(self._unsettled)
        for chunk, events in _chunks(entries):
            segments.write(events, accepted=len(chunk), settled=())
        segments.seal()  # with nothing pending, only this write shows whether the disk works
        # Renumber only now. If a write fails, the spool may stay in use, and there a new number names another record.
        for sequence, entry in enumerate(entries, first):
            entry.sequence = sequence
        # Release the old segments last: until the rewrite is complete, they may hold the only copy of a record.
        segments.forget_unsettled(before=first)

    def _empty_spool(self) -> None:
        """Delete the spool, whose pending records are in the journal by now. Its settled ones may be needed again."""
        self._spool.close()
        waiting = {(entry.kind.name, entry.key) for entry in self._unsettled}
        self._main.copy_settled(self._spool, skip=waiting)
        self._spool.clear()

    def _write(self, accepted: Entries, changes: _Changes) -> None:
        segments = self._in_use
        for entries, events in _chunks(changes.amended):
            _write_accepted(segments, entries, events, (), [entry.sequence for entry in entries])
        last: tuple[Entries, Sequence[bytes]] = ((), ())
        for chunk in _chunks(accepted):  # encoding the whole group at once would double its memory use
            if last[0]:
                _write_accepted(segments, *last)
            last = chunk
        ends: list[bytes] = []
        done: list[int] = []
        size = 0
        for end, sequences in _encode_outcomes(changes):
            ends.append(end)
            done += sequences
            size += len(end)
            if size >= GROUP_BYTES_MAX:
                segments.write(ends, accepted=0, settled=done)
                ends = []
                done = []
                size = 0
        if last[0] or ends:
            # Write the last records together with the outcomes, so that a small group needs only one disk sync.
            _write_accepted(segments, *last, ends, done)


def open_journal(folder: Path, spool: Path, domain: Domain, disk: Disk | None = None) -> Journal:
    """Lock the journal's folder and the spool, which `Journal.load` then reads. Raises InUse, OSError."""
    with contextlib.ExitStack() as undo:
        locks = []
        for path in (folder, spool):
            locks.append(lock_folder(path))
            undo.callback(locks[-1].release)
        disk = disk or Disk()
        journal = Journal(Segments(folder, domain, disk=disk), Segments(spool, domain, disk=disk), locks)
        undo.pop_all()
    return journal


def newer_in_spool(main: Replay, spool: Replay) -> dict[tuple[str, bytes], Replayed]:
    """The spool's records that count instead of the journal's copy, or that the journal lacks."""
    newer = {}
    for key, copy in spool.records.items():
        if (own := main.records.get(key)) is None or _rank(copy) >= _rank(own):
            newer[key] = copy
            copy.is_rewound = own is not None and own.is_rewound
    return newer


def _rank(replayed: Replayed) -> tuple[bool, int, bool]:
    """If journal and spool disagree about a key, the higher rank wins.

    A refused record ranks lowest. Otherwise the later record wins, and of two copies of one record, the final one.
    """
    return replayed.refusal is None, replayed.accepted.received_at_ms, replayed.location is not None


def _entry_of(replayed: Replayed, kinds: Mapping[str, Kind[Any]]) -> Entry[Any]:
    """Build the entry of a record that was found in the journal. Raises JournalCorrupt."""
    accepted = replayed.accepted
    kind = kinds.get(accepted.kind)
    try:
        if kind is None or kind.version != accepted.version:
            raise ValueError("this gateway does not know that kind, or that version")
        entry = Entry(kind, kind.decode(accepted.data), accepted.received_at_ms)
    except (ValueError, struct.error) as error:
        raise JournalCorrupt(
            f"journal segment {segment_name(replayed.segment)} holds a record of the kind {accepted.kind!r}, version "
            f"{accepted.version}, that cannot be read: {error}. {LET_IT_DRAIN}"
        ) from None
    entry.sequence = accepted.sequence
    entry.note = accepted.note
    entry.location = replayed.location
    entry.outcome = replayed.outcome
    entry.index = replayed.index
    entry.refusal = replayed.refusal
    entry.is_rewound = replayed.is_rewound
    return entry


def _encode_outcomes(changes: _Changes) -> Iterator[tuple[bytes, list[int]]]:
    """The encoded outcomes of a group, each with the sequence numbers of its records."""
    for entries in changes.settled:
        first = entries[0]
        records = tuple([(entry.sequence, entry.index) for entry in entries])
        assert first.location is not None
        yield encode_settled(Settled(first.location, first.outcome, records)), [entry.sequence for entry in entries]
    for entry in changes.rejected:
        assert entry.refusal is not None
        yield encode_rejected(Rejected(entry.sequence, entry.refusal)), [entry.sequence]


def _chunks(entries: Entries) -> Iterator[tuple[Entries, Sequence[bytes]]]:
    """The entries and their ACCEPTED events, in chunks of GROUP_BYTES_MAX bytes or slightly more."""
    events: list[bytes] = []
    begin = size = 0
    for end, entry in enumerate(entries, 1):
        kind = entry.kind
        data = entry.kind.encode(entry.record)
        event = encode_accepted(kind.name, kind.version, entry.key, entry.received_at_ms, data, entry.note)
        events.append(event)
        size += len(event)
        if size >= GROUP_BYTES_MAX:
            yield entries[begin:end], events
            events = []
            begin = end
            size = 0
    if events:
        yield entries[begin:], events


def _write_accepted(
    segments: Segments,
    entries: Entries,
    events: Sequence[bytes],
    ends: Sequence[bytes] = (),
    settled: Sequence[int] = (),
) -> None:
    """Append the ACCEPTED `events` of the entries, followed by the encoded outcomes in `ends`.

    `settled` has the sequence numbers of earlier events that are no longer pending.
    """
    first = segments.next_sequence
    segments.write([*events, *ends], accepted=len(entries), settled=settled)
    for sequence, entry in enumerate(entries, first):
        entry.sequence = sequence
