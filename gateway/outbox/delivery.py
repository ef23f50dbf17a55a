"""Carries durable records to the chain: gives each kind its turn, and takes the steps that the kinds return."""

import asyncio
import logging
import math
import time
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import Any, assert_never

from gateway.outbox.entry import Entry
from gateway.outbox.journal import Journal
from gateway.outbox.kind import Kind, Queue, TooMuchGas
from gateway.outbox.queries import ASK_AGAIN_S, Queries
from gateway.outbox.sender import Included, PendingTransaction, Sender
from gateway.outbox.steps import Amend, Enqueue, FindRefusal, Hold, Later, Reject, Resend, Settle, Split, Step
from light.checking.records import Location, Refusal
from light.following.pool import NoValidator
from light.reading.reads import ChainReader
from serving.monitoring.histogram import Histogram
from serving.process.tasks import BackgroundTasks, wait_at_most

log = logging.getLogger(__name__)

ATTEMPTS_MAX = 5
REPLAY_POLL_S = 0.005
WOKEN_AT_ONCE = 32
WORDS_CHARS_MAX = 500  # the words of a refusal are truncated to this length for the journal

# After a rewind, waits until the chain is ready for entries of one kind and group, or returns why it never will be.
Prepare = Callable[[Sequence[Entry[Any]]], Awaitable[Refusal | None]]


class Delivery:
    """Delivers every durable record until its kind settles or rejects it. Kinds, and the groups of a kind, take turns.

    `on_ended` is called with the entries that are no longer pending. `tasks` runs the jobs of `Later`, too.
    """

    def __init__(
        self,
        sender: Sender,
        chain: ChainReader,
        journal: Journal,
        on_ended: Callable[[Sequence[Entry[Any]]], None],
    ) -> None:
        self._sender = sender
        self._chain = chain
        self._journal = journal
        self._on_ended = on_ended
        self._kinds: dict[str, Kind[Any]] = {}  # by name
        self._turns: list[Kind[Any]] = []  # the kinds in round-robin order
        self._again: deque[PendingTransaction] = deque()
        self._queries = Queries(chain)
        self._ended: deque[Entry[Any]] = deque()  # entries with an outcome, whose callers are still to be notified
        self._has_ended = asyncio.Event()
        self.newer: list[Entry[Any]] | None = None  # during `_replay`: the entries that wait for its end
        self.held_count = 0  # how many entries are in any `Hold`
        self._wake = asyncio.Event()  # set to have `Kind.due` asked again
        self.tasks = BackgroundTasks()
        self.ends: Counter[tuple[str, str]] = Counter()  # counts final and refused records by (kind, outcome)
        self.finality = Histogram()  # seconds from acceptance to verified finality

    def register(self, kind: Kind[Any]) -> None:
        kind.queries = self._queries
        self._kinds[kind.name] = kind
        self._turns.append(kind)

    def start(self) -> None:
        """Start to send, even if no validator answers."""
        self._sender.start(self)
        self.tasks.spawn(self._run(), forever=True)
        self.tasks.spawn(self._wake_callers(), forever=True)

    async def stop(self) -> None:
        await self.tasks.stop()
        await self._sender.stop()

    def _kind_of(self, entry: Entry[Any]) -> Kind[Any]:
        return self._kinds[entry.kind.name]

    def resume(self, waiting: Sequence[Entry[Any]], prepare: Prepare | None) -> None:
        """Deliver a journal's pending records in order, those of lost blocks first. Call this before `enqueue`."""
        rewound = [entry for entry in waiting if entry.is_rewound]
        others = [entry for entry in waiting if not entry.is_rewound]
        if rewound:
            self.newer = []
            self.tasks.spawn(self._replay(rewound, others, prepare))
        self.enqueue(others)

    async def _replay(
        self, rewound: Sequence[Entry[Any]], others: Sequence[Entry[Any]], prepare: Prepare | None
    ) -> None:
        """Queue one kind and group at a time. Nonces then keep the order, unless a transaction is sent again.

        `others` were still pending when the blocks were lost. They too were accepted for the lost history.
        """
        log.info("delivering %d records of lost blocks again, before all others", len(rewound))
        sent: deque[Entry[Any]] = deque()
        for _, run in groupby(rewound, self._run_key):
            entries = list(run)
            kind = self._kind_of(entries[0])
            follows_barrier = bool(sent) and self._kind_of(sent[-1]).is_barrier
            if kind.is_barrier or follows_barrier:
                await self._drain(sent)
            if not await self._prepare_or_reject(entries, prepare):
                continue
            self.enqueue(entries)
            kind.queues[entries[0].group].since_s = -math.inf  # no others will join them
            sent += entries
            while kind.queues:  # noqa: ASYNC110 - an event would cost every ordinary record something
                await asyncio.sleep(REPLAY_POLL_S)
        await self._drain(sent)
        final = sum(entry.location is not None for entry in rewound)
        refused = sum(entry.refusal is not None or entry.failed is not None for entry in rewound)
        log.info("of the records of lost blocks, %d are final again and %d are refused", final, refused)
        runs: defaultdict[object, list[Entry[Any]]] = defaultdict(list)
        for entry in others:
            runs[self._run_key(entry)].append(entry)
        for entries in runs.values():
            await self._prepare_or_reject(entries, prepare)
        newer = [entry for entry in self.newer or () if entry.pending]
        self.newer = None
        self.enqueue(newer)

    async def _prepare_or_reject(self, entries: Sequence[Entry[Any]], prepare: Prepare | None) -> bool:
        """Whether the chain is ready for these entries. If it never will be, reject them."""
        refusal = None if prepare is None else await self._queries.ask(partial(prepare, entries))
        if refusal is not None:
            self._take([Reject(entries, refusal)])
        return refusal is None

    async def _drain(self, entries: deque[Entry[Any]]) -> None:
        """Remove each entry once it is final, is refused, has failed, or is held."""
        while entries:
            entry = entries[0]
            if entry.pending and entry.failed is None and entry.group not in self._kind_of(entry).held:
                await entry.final(ASK_AGAIN_S)
            else:
                entries.popleft()

    def _run_key(self, entry: Entry[Any]) -> object:
        """Neighbours with equal keys are replayed together. A barrier has no equal."""
        kind = self._kind_of(entry)
        return entry if kind.is_barrier else (kind, entry.group)

    def _take(self, steps: Sequence[Step]) -> None:
        for step in steps:
            match step:
                case Settle(entries, location, outcome, first_index):
                    self.settle(entries, location, outcome, first_index)
                case Reject(rejected, refusal, outcome):
                    for entry in rejected:
                        self.reject(entry, refusal, outcome)
                case Amend(entry, record, note):
                    self._amend(entry, record, note)
                case Enqueue(waiting, pause_s):
                    if pause_s is None:
                        self.enqueue(waiting)
                    else:
                        self.tasks.spawn(self._enqueue_after(pause_s, waiting))
                case Hold():
                    self._hold(step)
                case Resend(pending, refusal):
                    self._resend(pending, refusal)
                case Split(pending, refusal):
                    self._split(pending, refusal)
                case FindRefusal(included):
                    self.tasks.spawn(self._find_refusal(included))
                case Later():
                    self.tasks.spawn(self._run_jobs(step))
                case _:
                    assert_never(step)

    async def _run_jobs(self, later: Later) -> None:
        for job in later.jobs:
            self._take(await job())
        self._wake.set()  # a queue may have waited for them

    def enqueue(self, entries: Sequence[Entry[Any]]) -> None:
        """Add durable entries to their queues, in order."""
        if self.newer is not None:
            self.newer += [entry for entry in entries if not entry.is_rewound]
            entries = [entry for entry in entries if entry.is_rewound]
        for entry in entries:
            entry.queued = True
            queues = self._kinds[entry.kind.name].queues
            queue = queues.get(entry.group)
            if queue is None:
                queue = queues[entry.group] = Queue(entry.group, asyncio.get_running_loop().time())
            queue.append(entry)
        self._wake.set()

    async def _enqueue_after(self, pause_s: float, entries: Sequence[Entry[Any]]) -> None:
        await asyncio.sleep(pause_s)
        self.enqueue(entries)

    def _hold(self, hold: Hold) -> None:
        held = self._kind_of(hold.entries[0]).held
        group = hold.entries[0].group

        async def release() -> None:
            await hold.until()
            self.held_count -= len(held[group])
            self.enqueue(held.pop(group))

        if group not in held:
            held[group] = []
            self.tasks.spawn(release())
        held[group] += hold.entries
        self.held_count += len(hold.entries)
        for entry in hold.entries:
            entry.queued = False

    def settle(
        self, entries: list[Entry[Any]], location: Location, outcome: str = "accepted", first_index: int | None = None
    ) -> None:
        """Record that entries of one transaction are on the chain: see `Settle`."""
        for entry in entries:
            entry.outcome = outcome
            entry.location = location
        if first_index is not None:
            for index, entry in enumerate(entries, first_index):
                entry.index = index
        self._journal.settle(entries)
        self._end(entries, outcome)
        first = entries[0]  # the metric uses the oldest entry's latency for the whole transaction
        self.finality.observe(max(0, first.updated_at_ms - first.received_at_ms) / 1000, len(entries))

    def reject(self, entry: Entry[Any], refusal: Refusal, outcome: str = "refused") -> None:
        """Record that an entry will never be on the chain: see `Reject`."""
        entry.refusal = replace(refusal, words=refusal.words[:WORDS_CHARS_MAX])
        self._journal.reject(entry)
        self._end([entry], outcome)

    def _amend(self, entry: Entry[Any], record: object, note: bytes) -> None:
        entry.note = note  # first, because the journal's thread may be reading: a new record needs its note
        entry.record = record
        self._journal.amend(entry)

    def _resend(self, pending: PendingTransaction, refusal: Refusal) -> None:
        pending.attempts += 1
        if pending.attempts >= ATTEMPTS_MAX:
            self._split(pending, refusal)
            return
        log.debug("sending a transaction again: %s", refusal)
        self._again.append(pending)
        self._wake.set()

    def _split(self, pending: PendingTransaction, refusal: Refusal, *, go_first: bool = False) -> None:
        """Send a transaction's records in two halves, or hand a single one back to its kind.

        With `go_first`, the halves go before all that waits. A transaction that was never sent so keeps its place.
        """
        entries = pending.entries
        kind = self._kind_of(pending.entries[0])
        if len(entries) == 1:
            self._take(kind.on_refused(entries[0], refusal))
            return
        middle = len(entries) // 2
        halves = kind.pack(entries[:middle]), kind.pack(entries[middle:])
        if go_first:
            self._again.extendleft(reversed(halves))
        else:
            self._again += halves
        self._wake.set()

    def on_included(self, included: Included) -> None:
        """Process the outcome of a transaction that is in a verified final block."""
        kind = self._kind_of(included.pending.entries[0])
        kind.on_returned(included.pending)
        self._wake.set()
        self._take(kind.settle(included))

    def on_refused(self, pending: PendingTransaction, refusal: Refusal) -> None:
        """Split a transaction that a quorum of validators will not take into a block."""
        self._kind_of(pending.entries[0]).on_returned(pending)
        self._wake.set()
        self._split(pending, refusal)

    def on_sender_refused(self, pending: PendingTransaction, refusal: Refusal) -> None:
        """Take back a transaction of an account that may send none. Its kind decides whether the records wait."""
        kind = self._kind_of(pending.entries[0])
        kind.on_returned(pending)
        self._take(kind.on_sender_refused(pending.entries, refusal))

    async def _run(self) -> None:
        sender = self._sender
        while True:
            if not sender.has_capacity:
                sender.capacity_freed.clear()
                await sender.capacity_freed.wait()
                continue
            self._wake.clear()
            due = self._next_transaction(sender.in_flight_count)
            if not isinstance(due, PendingTransaction):
                await wait_at_most(None if due == math.inf else due, self._wake.wait())
            elif due.gas_limit > sender.gas_max:  # validators may admit it, but it would block all later nonces
                self._split(due, TooMuchGas.of_limit(due.gas_limit, sender.gas_max), go_first=True)
            elif sender.exclusion is None:
                sender.submit(due)
                self._kind_of(due.entries[0]).on_sent(due)
            else:
                self._take(self._kind_of(due.entries[0]).on_sender_refused(due.entries, sender.exclusion))

    def _next_transaction(self, in_flight: int = 0) -> PendingTransaction | float:
        """Return a transaction that is ready to send, or else the seconds to wait."""
        if self._again:
            return self._again.popleft()
        wait_s = math.inf
        for kind in self._turns:
            due = self._due(kind, in_flight)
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

    def _due(self, kind: Kind[Any], in_flight: int) -> Queue[Any] | float:
        """Ask a kind for its next queue, and take the steps that it wants first."""
        while kind.queues:
            due = kind.due(in_flight)
            if not isinstance(due, list):
                return due
            self._take(due)
        return math.inf

    def _end(self, entries: list[Entry[Any]], outcome: str) -> None:
        now_ms = time.time_ns() // 1_000_000
        kind = self._kind_of(entries[0])
        for entry in entries:
            entry.failed = None
            entry.updated_at_ms = now_ms
        self._on_ended(entries)
        self.ends[kind.name, outcome] += len(entries)
        self._ended += entries
        self._has_ended.set()
        self._wake.set()  # other records may be due by now
        kind.on_ended(entries)

    async def _wake_callers(self) -> None:
        """Notify waiting callers in small groups, so that thousands of responses do not delay new requests.

        A caller counts once for all records of its batch, and a record without a caller not at all. Otherwise this
        would fall behind while the passes of the event loop are long.
        """
        while True:
            await self._has_ended.wait()
            self._has_ended.clear()
            while self._ended:
                woken = 0
                before = None
                while self._ended and woken < WOKEN_AT_ONCE:
                    entry = self._ended.popleft()
                    if entry.waiters:
                        woken += entry.waiters != before
                        before = entry.waiters
                        entry.wake()
                await asyncio.sleep(0)

    async def _find_refusal(self, included: Included) -> None:
        """Find out why a transaction failed in its block. Send it again if its records are not the reason."""
        pending = included.pending
        header = included.block.header
        if included.gas_used >= pending.gas_limit:
            pending.gas_limit *= 2
            self._resend(pending, Refusal.unnamed("the transaction ran out of gas"))
            return
        data: bytes | None = None
        for _ in range(ATTEMPTS_MAX):
            try:
                data = await self._chain.revert_data(self._sender.address, pending.to, pending.data, header.number)
                break
            except NoValidator as error:
                log.debug("asking again: %s", error)
            except Exception:
                log.exception("the validators could not say why a transaction failed")
            await asyncio.sleep(ASK_AGAIN_S)
        kind = self._kind_of(pending.entries[0])
        refusal = await kind.infer_refusal(pending, header) if data is None else Refusal.of_revert(data)
        if refusal is None:
            self._resend(
                pending, Refusal.unnamed("the transaction failed, but no validator could reproduce the failure")
            )
        else:
            self._take(await kind.on_reverted(pending, refusal, header))
