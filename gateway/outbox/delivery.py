"""Carries durable records to the chain: gives each kind its turn, and records the outcomes that the kinds read."""

import asyncio
import logging
import math
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import Any, TypeVar

from gateway.outbox.entry import Entry
from gateway.outbox.journal import Journal
from gateway.outbox.kind import Kind, Queue
from gateway.outbox.sender import Included, PendingTransaction, Sender
from gateway.problems import Problem
from light.checking.records import Location, Refusal
from light.following.pool import NoValidator
from light.reading.reads import ChainReader
from serving.histogram import Histogram
from serving.tasks import BackgroundTasks, wait_at_most

T = TypeVar("T")

log = logging.getLogger(__name__)

ATTEMPTS_MAX = 5
ASK_AGAIN_S = 0.3
REPLAY_POLL_S = 0.005
WOKEN_AT_ONCE = 32
QUERIES_MAX = 16  # limit on concurrent queries to the validators
WORDS_CHARS_MAX = 500  # the words of a refusal are truncated to this length for the journal

# Waits until the chain is ready for rewound entries of one kind and group, or returns why it never will be.
Prepare = Callable[[Sequence[Entry[Any]]], Awaitable[Refusal | None]]


class Delivery:
    """Delivers every durable record until its kind settles or rejects it. Kinds, and the groups of a kind, take turns.

    `on_ended` is called with the entries that are no longer pending. `tasks` runs the kinds' background work, too.
    """

    def __init__(
        self,
        sender: Sender,
        chain: ChainReader,
        journal: Journal | None,
        on_ended: Callable[[Sequence[Entry[Any]]], None],
    ) -> None:
        self._sender, self._chain, self._journal, self._on_ended = sender, chain, journal, on_ended
        self._turns: list[Kind[Any]] = []  # the kinds in round-robin order
        self._again: deque[PendingTransaction] = deque()
        self._query_slots = asyncio.Semaphore(QUERIES_MAX)
        self._ended: deque[Entry[Any]] = deque()  # entries with an outcome, whose callers are still to be notified
        self._has_ended = asyncio.Event()
        self.newer: list[Entry[Any]] | None = None  # during `replay`: the entries that wait for its end
        self.wake = asyncio.Event()  # set this to have `Kind.due` asked again
        self.tasks = BackgroundTasks()
        self.ends: Counter[tuple[str, str]] = Counter()  # counts final and refused records by (kind, outcome)
        self.finality = Histogram()  # seconds from acceptance to verified finality

    def register(self, kind: Kind[Any]) -> None:
        kind.delivery = self
        self._turns.append(kind)

    def start(self) -> None:
        """Start to send, even if no validator answers."""
        self._sender.start(self)
        self.tasks.spawn(self._run(), forever=True)
        self.tasks.spawn(self._wake_callers(), forever=True)

    async def stop(self) -> None:
        await self.tasks.stop()
        await self._sender.stop()

    def holds(self, height: int) -> bool:
        """Whether what was settled in this block may still be called final."""
        return self._chain.holds(height)

    def replay(self, rewound: Sequence[Entry[Any]], prepare: Prepare | None) -> None:
        """Deliver the records of lost blocks in this order, and before all others. Call this before `enqueue`."""
        self.newer = []
        self.tasks.spawn(self._replay(rewound, prepare))

    async def _replay(self, rewound: Sequence[Entry[Any]], prepare: Prepare | None) -> None:
        """Queue one kind and group at a time. Nonces then keep the order, unless a transaction is sent again."""
        log.info("delivering %d records of lost blocks again, before all others", len(rewound))
        sent: deque[Entry[Any]] = deque()
        for (kind, _), run in groupby(rewound, lambda one: (one.kind, one if one.kind.is_barrier else one.group)):
            entries = list(run)
            if kind.is_barrier or (sent and sent[-1].kind.is_barrier):
                await _drain(sent)
            if prepare is not None and (refusal := await self.ask(partial(prepare, entries))) is not None:
                for entry in entries:
                    self.reject(entry, refusal)
                continue
            self.enqueue(entries)
            kind.queues[entries[0].group].since_s = -math.inf  # no others will join them
            sent += entries
            while kind.queues:  # noqa: ASYNC110 - an event would cost every ordinary record something
                await asyncio.sleep(REPLAY_POLL_S)
        await _drain(sent)
        refused = sum(entry.location is None for entry in rewound)
        log.info(
            "of the records of lost blocks, %d are final again and %d are refused", len(rewound) - refused, refused
        )
        newer, self.newer = self.newer or [], None
        self.enqueue(newer)

    def enqueue(self, entries: Sequence[Entry[Any]]) -> None:
        """Add durable entries to their queues, in order."""
        if self.newer is not None:
            self.newer += [entry for entry in entries if not entry.is_rewound]
            entries = [entry for entry in entries if entry.is_rewound]
        for entry in entries:
            entry.queued = True
            queue = entry.kind.queues.get(entry.group)
            if queue is None:
                queue = entry.kind.queues[entry.group] = Queue(entry.group, asyncio.get_running_loop().time())
            queue.append(entry)
        self.wake.set()

    def defer(self, entries: Sequence[Entry[Any]], pause_s: float) -> None:
        """Queue entries again after `pause_s` seconds. They stay pending meanwhile."""

        async def enqueue_later() -> None:
            await asyncio.sleep(pause_s)
            self.enqueue(entries)

        self.tasks.spawn(enqueue_later())

    def settle(
        self, entries: list[Entry[Any]], location: Location, outcome: str = "accepted", first_index: int | None = None
    ) -> None:
        """Record that entries of one transaction are on the chain.

        If they are in a log, they are at consecutive positions from `first_index` on.
        """
        for entry in entries:
            entry.outcome, entry.location = outcome, location
        if first_index is not None:
            for index, entry in enumerate(entries, first_index):
                entry.index = index
        if self._journal is not None:
            self._journal.settle(entries)
        self._end(entries, outcome)
        first = entries[0]  # the metric uses the oldest entry's latency for the whole transaction
        self.finality.observe(max(0, first.updated_at_ms - first.received_at_ms) / 1000, len(entries))

    def reject(self, entry: Entry[Any], refusal: Refusal, outcome: str = "refused") -> None:
        """Record that an entry will never be on the chain. `outcome` labels it in the metrics."""
        entry.refusal = replace(refusal, words=refusal.words[:WORDS_CHARS_MAX])
        if self._journal is not None:
            self._journal.reject(entry)
        self._end([entry], outcome)

    def amend(self, entry: Entry[T], record: T, note: bytes) -> None:
        """Give a pending entry another record with the same key, and a note. Both are journaled before its outcome."""
        entry.note = note  # first, because the journal's thread may be reading: a new record needs its note
        entry.record = record
        if self._journal is not None:
            self._journal.amend(entry)

    def resend(self, pending: PendingTransaction, refusal: Refusal) -> None:
        """Send a failed transaction again, before all others. After ATTEMPTS_MAX attempts, `split` it."""
        pending.attempts += 1
        if pending.attempts >= ATTEMPTS_MAX:
            self.split(pending, refusal)
            return
        log.debug("sending a transaction again: %s", refusal)
        self._again.append(pending)
        self.wake.set()

    def split(self, pending: PendingTransaction, refusal: Refusal) -> None:
        """Send a transaction again in two halves, so that one bad record does not fail the others.

        A lone entry is passed to its kind's `on_refused`.
        """
        entries, kind = pending.entries, pending.entries[0].kind
        if len(entries) == 1:
            kind.on_refused(entries[0], refusal)
            return
        middle = len(entries) // 2
        self._again += kind.pack(entries[:middle]), kind.pack(entries[middle:])
        self.wake.set()

    async def ask(self, query: Callable[[], Awaitable[T]]) -> T:
        """Repeat a query to the validators until it succeeds. Giving up would leave records pending forever."""
        while True:
            try:
                async with self._query_slots:
                    return await query()
            except (NoValidator, Problem) as fault:
                log.debug("asking again: %s", fault)
            except Exception:
                log.exception("a query to the validators failed and will be retried; records stay pending meanwhile")
            await asyncio.sleep(ASK_AGAIN_S)

    def on_included(self, included: Included) -> None:
        """Process the outcome of a transaction that is in a verified final block."""
        kind = included.pending.entries[0].kind
        kind.on_returned(included.pending)
        self.wake.set()
        if not kind.settle(included):
            self.tasks.spawn(self._find_refusal(included))

    def on_refused(self, pending: PendingTransaction, refusal: Refusal) -> None:
        """Split a transaction that a quorum of validators will not take into a block."""
        pending.entries[0].kind.on_returned(pending)
        self.wake.set()
        self.split(pending, refusal)

    async def _run(self) -> None:
        sender = self._sender
        while True:
            if not sender.has_capacity:
                sender.capacity_freed.clear()
                await sender.capacity_freed.wait()
                continue
            self.wake.clear()
            due = self._next_transaction(sender.in_flight_count)
            if isinstance(due, PendingTransaction):
                sender.submit(due)
                due.entries[0].kind.on_sent(due)
            else:
                await wait_at_most(None if due == math.inf else due, self.wake.wait())

    def _next_transaction(self, in_flight: int = 0) -> PendingTransaction | float:
        """Return a transaction that is ready to send, or else the seconds to wait."""
        if self._again:
            return self._again.popleft()
        wait_s = math.inf
        for kind in self._turns:
            due = kind.due(in_flight) if kind.queues else math.inf
            if not isinstance(due, Queue):
                wait_s = min(wait_s, due)
                continue
            entries = kind.take(due)
            del kind.queues[due.group]
            if due:  # the rest waits behind the other groups, but keeps its `since_s`
                kind.queues[due.group] = due
            self._turns.remove(kind)
            self._turns.append(kind)
            return kind.pack(entries)
        return wait_s

    def _end(self, entries: list[Entry[Any]], outcome: str) -> None:
        now_ms, kind = time.time_ns() // 1_000_000, entries[0].kind
        for entry in entries:
            entry.failed, entry.updated_at_ms = None, now_ms
        self._on_ended(entries)
        self.ends[kind.name, outcome] += len(entries)
        self._ended += entries
        self._has_ended.set()
        self.wake.set()  # other records may be due by now
        kind.on_ended(entries)

    async def _wake_callers(self) -> None:
        """Notify waiting callers in small groups, so that thousands of answers do not delay new requests."""
        while True:
            await self._has_ended.wait()
            self._has_ended.clear()
            while self._ended:
                for _ in range(min(WOKEN_AT_ONCE, len(self._ended))):
                    self._ended.popleft().wake()
                await asyncio.sleep(0)

    async def _find_refusal(self, included: Included) -> None:
        """Find out why a transaction failed in its block. Send it again if its records are not the reason."""
        pending, header = included.pending, included.block.header
        if included.gas_used >= pending.gas_limit:
            pending.gas_limit *= 2
            self.resend(pending, Refusal.unnamed("the transaction ran out of gas"))
            return
        data: bytes | None = None
        for _ in range(ATTEMPTS_MAX):
            try:
                data = await self._chain.revert_data(self._sender.address, pending.to, pending.data, header.number)
                break
            except NoValidator as fault:
                log.debug("asking again: %s", fault)
            except Exception:
                log.exception("the validators could not say why a transaction failed")
            await asyncio.sleep(ASK_AGAIN_S)
        if data is None:
            self.resend(
                pending, Refusal.unnamed("the transaction failed, but no validator could reproduce the failure")
            )
        else:
            await pending.entries[0].kind.on_reverted(pending, Refusal.of_revert(data), header)


async def _drain(entries: deque[Entry[Any]]) -> None:
    """Remove each entry once it is final, is refused, or has failed."""
    while entries:
        if entries[0].pending and entries[0].failed is None:
            await entries[0].final(ASK_AGAIN_S)
        else:
            entries.popleft()
