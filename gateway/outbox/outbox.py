"""The outbox's entrance. It holds all pending entries in memory, and a limited number that are final or refused."""

import asyncio
import logging
import time
from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Any, TypeVar

from gateway.access import CALLER
from gateway.config import LimitsConfig
from gateway.messages.problems import Unavailable
from gateway.outbox.delivery import Delivery, Prepare
from gateway.outbox.entry import Entry, require_responsive_disk
from gateway.outbox.journal import Journal
from gateway.outbox.kind import ENTRY_BYTES, Kind
from gateway.outbox.replay import RECENT_MAX
from gateway.outbox.sender import Sender
from light.reading.reads import ChainReader
from serving.process.tasks import in_thread

log = logging.getLogger(__name__)

R = TypeVar("R")
K = TypeVar("K", bound=Kind[Any])

# Of the records that have ended, only the latest large ones stay whole. Older ones are shrunk: see `Kind.shrink`.
LARGE_BYTES = ENTRY_BYTES + 256
WHOLE_BYTES_MAX = 16 << 20
INSERTED_AT_ONCE = 100  # at a start, between two passes of the event loop
# A group (such as an election's ballots) exceeds its quota once it takes more than GROUP_SHARE times the capacity that
# is still free. So a single group can fill about 4/5 of the total capacity, and the rest remains for other groups.
GROUP_SHARE = 4
CALLER_SHARE = 9  # the same kind of quota for callers: a single caller can fill about 9/10 of the capacity


class Outbox:
    """Keeps each record durable until it is final.

    `limits` bounds the number and the total size of pending entries.
    """

    def __init__(self, journal: Journal, sender: Sender, chain: ChainReader, limits: LimitsConfig) -> None:
        self._journal = journal
        self.delivery = Delivery(sender, chain, journal, self._on_ended)
        self._count_max = limits.pending_max
        self._bytes_max = limits.pending_bytes_max
        self._charge_min = self._bytes_max // self._count_max  # for quotas, a smaller entry is charged this much
        self._kinds: dict[type, Kind[Any]] = {}
        self._by_caller: defaultdict[str, int] = defaultdict(int)  # charged bytes
        self._recent: deque[Entry[Any]] = deque()  # final or refused entries, oldest first; some may be dropped already
        self._whole: deque[Entry[Any]] = deque()  # the large ones that are not shrunk yet, oldest first
        self._whole_bytes = 0
        self.charged_bytes = 0
        self.pending_bytes = 0
        self.pending_count = 0

    def register(self, kind: K) -> K:
        """Accept records of this kind from now on, and return it. Call this before `recover`."""
        if any(kind.name == other.name or kind.record_type is other.record_type for other in self._kinds.values()):
            raise ValueError(f"the kind {kind.name!r} has the name or the record type of another kind")
        self._kinds[kind.record_type] = kind
        self.delivery.register(kind)
        return kind

    def kind(self, record_type: type[R]) -> Kind[R]:
        """The kind that holds the records of this type."""
        return self._kinds[record_type]

    async def recover(self, prepare: Prepare | None = None) -> None:
        """Take over the records that the journal has loaded. Call this once, before `add`. Raises JournalCorrupt.

        `prepare` is asked before records of lost blocks, and those that were pending beside them, are sent.
        """
        entries = await in_thread(self._journal.recover, {kind.name: kind for kind in self._kinds.values()})
        for count, entry in enumerate(entries, 1):
            self._insert(entry)
            if count % INSERTED_AT_ONCE == 0:
                await asyncio.sleep(0)
        if waiting := [entry for entry in entries if entry.pending]:
            log.info("the journal holds %d records that are not final yet", len(waiting))
            self.delivery.resume(waiting, prepare)
        self._journal.start(self._on_durable, self._on_lost)

    def add(self, record: R, note: bytes = b"", *, is_limited: bool = True) -> Entry[R]:
        """Start to store and deliver a record. Await the entry's `durable` or `final` before acknowledging it.

        If a record with the same key is pending, this returns that record's entry instead. An entry that is final or
        refused is replaced. Raises Unavailable if too many are pending, the disk stalls, or the gateway is stopping.
        The `note` is journaled with the record. Unless it `is_limited`, a record is taken however many are pending.
        """
        kind = self._kinds[type(record)]
        entry = Entry(kind, record, time.time_ns() // 1_000_000, CALLER.get())
        entry.note = note
        known = kind.entries.get(entry.key)
        if known is not None:
            if known.pending:
                return known
            # After a crash, the journal tells the two apart by their times, so these must rise even if the clock falls.
            entry.received_at_ms = entry.updated_at_ms = max(entry.received_at_ms, known.received_at_ms + 1)
        require_responsive_disk(self._journal.writes)
        if is_limited and (self.pending_count >= self._count_max or self.pending_bytes >= self._bytes_max):
            limit = "pending_max" if self.pending_count >= self._count_max else "pending_bytes_max"
            raise Unavailable(
                "journal-full", f"Too many records are pending (setting `limits.{limit}`); try again later."
            )
        if is_limited and self._exceeds_quota(entry):
            raise Unavailable(
                "journal-full",
                "This election or caller has too many pending records (its share of the settings `limits.pending_max` "
                "and `limits.pending_bytes_max`); try again later.",
            )
        self._journal.accept(entry)  # the journal passes the entry to the delivery once it is synced
        self._insert(entry)
        return entry

    def find(self, record: R) -> Entry[R] | None:
        """The entry with the same key as this record, if it is still in memory."""
        kind = self._kinds[type(record)]
        return kind.entries.get(kind.describe(record)[0])

    def _exceeds_quota(self, entry: Entry[Any]) -> bool:
        """Whether the entry's caller or group is over its quota."""
        free = self._bytes_max - self.charged_bytes
        if self.charged_bytes <= free:  # the usual case: no share can be exceeded yet
            return False
        if entry.caller and self._by_caller.get(entry.caller, 0) > CALLER_SHARE * free:
            return True
        return self._kinds[type(entry.record)].charged_bytes.get(entry.group, 0) > GROUP_SHARE * free

    def _insert(self, entry: Entry[Any]) -> None:
        kind = self._kinds[type(entry.record)]
        replaced = kind.entries.get(entry.key)
        if replaced is not None:
            self._drop(replaced)
        kind.entries[entry.key] = entry
        kind.on_added(entry)
        if entry.pending:
            self._count(entry, 1)
        else:
            self._remember((entry,))

    def _on_durable(self, entries: Sequence[Entry[Any]]) -> None:
        self.delivery.enqueue(entries)
        self._shrink_oldest()

    def _on_lost(self, entries: Sequence[Entry[Any]]) -> None:
        """Forget entries that never became durable, and tell their callers."""
        for entry in entries:
            self._count(entry, -1)
            self._drop(entry)
            entry.wake()

    def _on_ended(self, entries: Sequence[Entry[Any]]) -> None:
        """Stop counting these entries as pending: they are now final or refused."""
        for entry in entries:
            self._count(entry, -1)
        self._remember(entries)

    def _count(self, entry: Entry[Any], by: int) -> None:
        """Add an entry to the pending totals (`by` is 1), or take it off them (-1). Totals of zero are deleted."""
        kind = self._kinds[type(entry.record)]
        group = entry.group
        size = entry.size
        caller = entry.caller
        charge = by * (size if size > self._charge_min else self._charge_min)
        self.pending_count += by
        self.pending_bytes += by * size
        self.charged_bytes += charge
        kind.pending_counts[group] += by
        kind.charged_bytes[group] += charge
        self._by_caller[caller] += charge
        if not kind.pending_counts[group]:
            del kind.pending_counts[group], kind.charged_bytes[group]
        if not self._by_caller[caller]:
            del self._by_caller[caller]

    def _remember(self, entries: Sequence[Entry[Any]]) -> None:
        first = entries[0]  # entries that end together have the same kind and outcome
        if first.is_rewound and first.refusal is not None and self._kinds[type(first.record)].is_barrier:
            # Keep it whole: `Prepare` judges the rewound records that depend on it by its content, however many
            # others end in between. Only an operator's rewind makes such entries, so callers cannot pile them up.
            return
        self._recent.extend(entries)
        while len(self._recent) > RECENT_MAX:
            self._drop(self._recent.popleft())
        for entry in entries:
            if entry.size > LARGE_BYTES:
                self._whole.append(entry)
                self._whole_bytes += entry.size
        self._shrink_oldest()

    def _shrink_oldest(self) -> None:
        """Shrink ended records until the whole ones fit into WHOLE_BYTES_MAX.

        The journal must never get a shrunk record, since a rewind would send it to the chain. So a record stays whole
        until its outcome is durable, which the next commit brings about.
        """
        while self._whole_bytes > WHOLE_BYTES_MAX:
            if self._journal.may_write(self._whole[0]):
                return
            entry = self._whole.popleft()
            self._whole_bytes -= entry.size
            entry.record = self._kinds[type(entry.record)].shrink(entry.record)

    def _drop(self, entry: Entry[Any]) -> None:
        kind = self._kinds[type(entry.record)]
        if kind.entries.get(entry.key) is entry:
            del kind.entries[entry.key]
        kind.on_dropped(entry)
