"""Load shedding: requests wait for the CPU in fair queues, and are refused if they wait too long.

**The problem.** If requests arrive faster than a gateway can serve them, they pile up in the kernel and in the event
loop, and are served oldest first. Soon each one is older than its caller's timeout. The gateway then works at full
speed for callers who have left, and who retry: it is busy, and answers nobody. This is called congestion collapse.

**Why the obvious solutions fail.** A limit on the rate, or on the length of a queue, would have to be tuned for each
machine and each mix of requests: a batch costs hundreds of times as much as a vote. It would also refuse a harmless
burst, and refuse a lone voter as readily as the backend that causes the overload.

**The solution** is to make the queue explicit, and to limit the *time* spent in it. A request queues after its body
has arrived and before it is parsed. Three standard techniques decide what happens then:

- *Deficit round robin* (Shreedhar and Varghese, 1995). Callers take turns, and each turn admits the same weight of
  work. So only the requests of a caller who sends more than its share grow old.
- *Controlled delay*, or CoDel (as adapted by Maurer, "Fail at Scale", ACM Queue 13(8), 2015). The queue timeout is
  generous at first, so that a burst passes. Once a caller has been refused, it is *being shed*: its timeout is short,
  until its queue has been empty for a while.
- *Adaptive LIFO* (same source). A caller who is being shed, or who has hung up on a queued request, gets its newest
  request served first, since that one can still be answered in time.

`WorkQueue` implements all three. `LoopQueue` is a WorkQueue for the event loop, and `ConcurrencyLimit` is one for work
that goes on elsewhere, such as in threads. `Overload` holds a process's queues, and runs the timer that measures their
waits. A `Ticket` stands for one request in all of them. Requests that bring no vote or anchor have separate queues
with a long timeout; `reads` explains those for costly reads.

**Invariants.**

1. Nothing of a refused request has been stored, so its caller may send it again, to any gateway.
2. Each wait ends exactly once, with a `WaitOutcome`. A queued request whose caller has hung up is never served.
3. A queue admits work only while the admitted weight is below its capacity. The last request may exceed that, so no
   request is too heavy ever to be served. A full `ConcurrencyLimit` also admits a second caller beside a lone one.
4. A wait alone does not start the shedding, since the process may just have been paused or starved of CPU time. A
   caller's first refusal also needs the process to have worked for others meanwhile.
5. A request that need not wait reads no clock here.

**Example.** A gateway can serve 50 batches a second. Backend A sends 200 a second, and backend B sends 10. They take
turns, so each of B's batches waits for about one of A's, and none is refused. A gets the other 40 turns a second, and
its queue grows. When its oldest batch has waited 1 s, that one is answered with 503. From then on, A's newest batches
are served, and the others are refused after 0.7 s. Each of A's requests is thus answered before A's timeout of 2 s.
When A has had nothing queued for 1 s, it is treated like any other caller again.

docs/adr/0015 gives the reasons for the constants.
"""

import asyncio
import enum
import math
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Container
from contextlib import asynccontextmanager
from contextvars import Context, ContextVar
from functools import partial
from typing import TYPE_CHECKING

from serving.admission.fairness import FairQueue
from serving.process.tasks import call_later
from serving.process.workers import THREADS

if TYPE_CHECKING:  # commands import this module, and need not load aiohttp's server
    from serving.http.connections import GuardedConnection

QUEUE_TIMEOUT_S = 1.0  # how long a request may queue, unless its caller asks for longer
SMALL_SHED_S = 0.25  # the queue timeout of a small request whose caller is being shed
LARGE_SHED_S = 0.7  # the same for a large request
FORGET_S = 1.0  # a caller is no longer shed after this long without queued work
GRACE_S = 0.5  # added to a queue timeout if another caller has over twice as much work queued, which is refused first
CPU_S_MIN = 0.2  # the CPU time that must have gone to others while a request waited, for a caller's first refusal
HANG_UP_S = 0.2  # a caller who leaves after queueing this long has given up
LASTS_S = 3.0  # an overload is over after this long without a refusal
RETRY_AFTER_S = 1

TICK_S = 0.1  # the interval of the timer that measures the waits
TICK_S_MAX = 0.25  # one late tick adds at most this to a wait; if ticks are late again and again, they count in full
PAUSE_S = 0.5  # a longer gap between ticks, with hardly any CPU time used, means that the process was paused
CATCH_UP_S_MAX = 10.0  # after a pause, shedding does not start for twice its length, but for at most this long

# Work on the event loop is weighed in bytes of request bodies.
SLICE_BYTES = 64 << 10  # some 10 ms of work
SMALL_BYTES_MAX = 4 << 10
REQUEST_BYTES = 1_024  # what aiohttp's part of a request costs
# Between two slices, the loop makes so many passes for new connections, monitoring and the delivery, unless fewer
# have taken so much CPU time.
PASSES_BETWEEN = 8
BETWEEN_S = 0.01
# Work for the worker threads is weighed in places. Threads slow the event loop down, so they get little at once.
THREAD_SLOTS = 400
THREAD_WEIGHT_MAX = THREAD_SLOTS // 2  # so that one long request never makes another one wait
# The weight of a job of some milliseconds. One request may have enough of them to keep all threads busy.
JOB_WEIGHT = max(1, THREAD_WEIGHT_MAX // (THREADS + 1))

# Requests that bring no vote or anchor: see docs/adr/0015. Their callers may not expect to be shed, and a queued read
# costs little more than its connection, so their queue timeout is long.
LONG_QUEUE_TIMEOUT_S = 30.0
SMALL_LOOKUP_SLOTS = 64  # as many as a gateway has connections to each of four validators
LOOKUP_SLOTS = 16
BULK_READ_SLOTS = 4


class Overloaded(Exception):
    """A request has waited too long for its turn, or there is no memory for it. Nothing of it was stored."""


class WaitOutcome(enum.Enum):
    """How a wait ends."""

    SERVE = enum.auto()
    REFUSE = enum.auto()
    GONE = enum.auto()  # the caller has hung up


class Ticket:
    """One request's place in the queues. Its waits in all of them add up.

    Args:
        caller: whose work it is, such as an API key or an address.
        connection: where the response would go; None if that is closed already.
        queue_timeout_s: how long it may wait in all. A timeout above the default is not shortened by shedding.

    Attributes:
        flow: the name under which it takes turns. A caller's requests with a long timeout are a flow of their own, or
            adaptive LIFO would let its other requests overtake them for ever.
        waited_s: how long it has queued so far.
        cpu_s: how much CPU time the process has used meanwhile.
    """

    __slots__ = (
        "caller",
        "connection",
        "cpu_s",
        "flow",
        "loop_queue",
        "on_outcome",
        "queue_timeout_s",
        "waited_s",
        "weight",
    )

    on_outcome: Callable[[WaitOutcome], None] | None

    def __init__(
        self, caller: str, connection: "GuardedConnection | None", queue_timeout_s: float = QUEUE_TIMEOUT_S
    ) -> None:
        self.caller = caller
        self.flow = caller + " with a long timeout" if queue_timeout_s > QUEUE_TIMEOUT_S else caller
        self.connection = connection
        self.queue_timeout_s = max(queue_timeout_s, QUEUE_TIMEOUT_S)
        self.waited_s = self.cpu_s = 0.0
        self.weight = 0
        self.loop_queue: WorkQueue | None = None  # where it has had its first turn on the event loop
        self.on_outcome = None

    @property
    def is_gone(self) -> bool:
        """Whether nobody would get the response."""
        return self.connection is None or self.connection.transport is None or self.connection.transport.is_closing()

    def end_wait(self, outcome: WaitOutcome) -> None:
        """Tell the request how its wait has ended."""
        on_outcome, self.on_outcome = self.on_outcome, None  # breaks a reference cycle
        if self.connection is not None:
            self.connection.is_queued = False
        if on_outcome is not None:
            on_outcome(outcome)


TICKET: ContextVar[Ticket | None] = ContextVar("ticket", default=None)
"""The ticket of the request that is being served, if it may queue."""


class WorkQueue:
    """Admits work until its weight has reached `slots`. More work waits, and callers take turns of equal weight.

    `shed_timeout_s` replaces QUEUE_TIMEOUT_S for a caller who has been refused, until FORGET_S without waiting work.
    """

    def __init__(self, slots: int, shed_timeout_s: float) -> None:
        self._slots = slots
        self._used = 0
        self._shed_timeout_s = shed_timeout_s
        self._begun: FairQueue[Ticket] = FairQueue()  # requests that come back for their next step; they go first
        self._new: FairQueue[Ticket] = FairQueue()
        # The quantum of deficit round robin: the weight of the heaviest request that has queued, up to `slots`.
        self._turn_weight = 0
        self._served: Counter[str] = Counter()  # by flow: the admitted weight that no turn has paid for yet
        self._shed: dict[str, float] = {}  # the flows that are served newest first, each with its queue timeout
        self._idle_s: dict[str, float] = {}  # for how long each of these has had nothing queued

    @property
    def has_queued_work(self) -> bool:
        """Whether any request waits here."""
        return bool(self._new or self._begun)

    def take(self, weight: int) -> bool:
        """Admit work at once, if there is room and nobody waits."""
        if self._used >= self._slots or self._new or self._begun:
            return False
        self._used += weight
        return True

    def put(
        self, ticket: Ticket, weight: int, on_outcome: Callable[[WaitOutcome], None], *, is_begun: bool = False
    ) -> None:
        """Queue work that `take` has not admitted. `on_outcome` is called once, and must not raise."""
        ticket.weight = weight
        ticket.on_outcome = on_outcome
        if ticket.connection is not None:
            ticket.connection.is_queued = True
        self._turn_weight = max(self._turn_weight, min(weight, self._slots), 1)
        (self._begun if is_begun else self._new).put(ticket, ticket.flow)

    async def wait(self, ticket: Ticket, weight: int, *, is_begun: bool = False) -> None:
        """Wait until the work is admitted. Raises Overloaded, or ConnectionError if the caller has hung up."""
        if self.take(weight):
            return
        future: asyncio.Future[WaitOutcome] = asyncio.get_running_loop().create_future()

        def on_outcome(outcome: WaitOutcome) -> None:
            if not future.cancelled():
                future.set_result(outcome)
            elif outcome is WaitOutcome.SERVE:
                self._used -= weight

        self.put(ticket, weight, on_outcome, is_begun=is_begun)
        try:
            outcome = await future
        except asyncio.CancelledError:
            if not future.cancelled() and future.result() is WaitOutcome.SERVE:
                self.give_back(weight)
            raise
        if outcome is not WaitOutcome.SERVE:
            raise Overloaded if outcome is WaitOutcome.REFUSE else ConnectionResetError

    def give_back(self, weight: int) -> None:
        """Free the slots of work that is done, and admit waiting work."""
        self._used = max(0, self._used - weight)
        while self._used < self._slots and (self._begun or self._new):
            ticket = self._begun.take() if self._begun else self._next_new()
            if ticket.is_gone:
                self._drop(ticket)
            else:
                self._used += ticket.weight
                ticket.end_wait(WaitOutcome.SERVE)

    def _next_new(self) -> Ticket:
        """Choose the next request by deficit round robin.

        A flow is served until it has had one turn's weight, and then goes to the back. What it has had beyond that is
        carried over, so a flow whose request weighed three turns is passed over in the next two rounds.
        """
        while self._served[flow := self._new.next_client()] >= self._turn_weight:
            self._served[flow] -= self._turn_weight
            self._new.end_turn(flow)
        ticket = self._new.take_in_turn(newest=flow in self._shed)
        self._served[flow] += ticket.weight
        if flow not in self._new:
            del self._served[flow]
        return ticket

    def _drop(self, ticket: Ticket) -> None:
        """End the wait of a request whose caller has left. If it gave up, its timeout is shorter than ours."""
        if ticket.waited_s >= HANG_UP_S:
            self._shed.setdefault(ticket.flow, QUEUE_TIMEOUT_S)
        ticket.end_wait(WaitOutcome.GONE)

    def age(self, step_s: float, cpu_s: float, *, is_catching_up: bool) -> int:
        """Add one tick to each wait, and end those that have timed out or whose caller has left.

        `step_s` is the tick's length, and `cpu_s` the CPU time that the process used in it. While the process
        `is_catching_up`, no further caller begins to be shed. Returns the number of refusals.
        """
        weights: Counter[str] = Counter()
        for ticket in (*self._begun, *self._new):
            ticket.waited_s += step_s
            ticket.cpu_s += cpu_s
            weights[ticket.flow] += ticket.weight
        self._forget_idle_flows(weights, step_s)
        if not weights:
            self._turn_weight = 0
            return 0
        heaviest = max(weights.values())
        refused = 0

        def is_over(ticket: Ticket) -> bool:
            if ticket.is_gone:
                return True
            timeout_s = self._shed.get(ticket.flow, QUEUE_TIMEOUT_S)
            if ticket.queue_timeout_s > QUEUE_TIMEOUT_S:
                timeout_s = ticket.queue_timeout_s
            if 2 * weights[ticket.flow] < heaviest:
                timeout_s += GRACE_S
            if ticket.waited_s < timeout_s:
                return False
            return ticket.flow in self._shed or (ticket.cpu_s >= CPU_S_MIN and not is_catching_up)

        for ticket in (*self._begun.remove(is_over), *self._new.remove(is_over)):
            if ticket.is_gone:
                self._drop(ticket)
            else:
                refused += 1
                self._shed[ticket.flow] = self._shed_timeout_s
                ticket.end_wait(WaitOutcome.REFUSE)
        return refused

    def _forget_idle_flows(self, queued: Container[str], step_s: float) -> None:
        self._served = Counter({flow: weight for flow, weight in self._served.items() if flow in self._new})
        self._idle_s = {flow: self._idle_s.get(flow, 0) + step_s for flow in self._shed if flow not in queued}
        self._shed = {flow: timeout_s for flow, timeout_s in self._shed.items() if self._idle_s.get(flow, 0) < FORGET_S}


class ConcurrencyLimit(WorkQueue):
    """A queue for work that holds its slots until it is done.

    Taking turns is not enough here: one caller's long requests could hold all slots for seconds. So while only one
    caller has slots, a second one is admitted at once, even beyond the limit. That does not apply to a limit of one,
    where two callers could alternate in this way for ever, past all who queue.
    """

    def __init__(self, slots: int, shed_timeout_s: float) -> None:
        super().__init__(slots, shed_timeout_s)
        self._holders: list[str] = []  # the caller of each request that has slots

    async def acquire(self, ticket: Ticket, weight: int) -> None:
        """Wait for `weight` slots. Raises as `wait`."""
        if self._slots > 1 and ticket.caller not in self._holders and len(set(self._holders)) == 1:
            self._used += weight
        else:
            await self.wait(ticket, weight)
        self._holders.append(ticket.caller)

    def release(self, ticket: Ticket, weight: int) -> None:
        """Free the slots that `acquire` has given."""
        self._holders.remove(ticket.caller)
        self.give_back(weight)


class ReadQueue(ConcurrencyLimit):
    """The slots for costly reads of one kind. Each read takes one."""

    def __init__(self, slots: int) -> None:
        super().__init__(slots, LONG_QUEUE_TIMEOUT_S)
        self._slots_max = slots

    @property
    def is_full(self) -> bool:
        """Whether all slots are taken."""
        return self._used >= self._slots

    def set_yielding(self, is_yielding: bool) -> None:
        """While it yields, the queue has only one slot. Reads that are under way go on."""
        self._slots = 1 if is_yielding else self._slots_max
        self.give_back(0)


class LoopQueue(WorkQueue):
    """Admits one slice of work for the event loop, lets the loop make a few passes, and admits the next slice.

    A pass is one iteration of the event loop. Work that does not queue here, such as `/health` or the delivery of
    ballots, needs several passes for each step, and would crawl if each pass had a slice in it.

    Requests do not give their weight back. It adds up until the slice is full and a request has to queue. That starts
    a countdown of passes, at whose end the whole slice is free again. On an idle loop, this takes microseconds.
    """

    def __init__(self, shed_timeout_s: float) -> None:
        super().__init__(SLICE_BYTES, shed_timeout_s)
        self._is_due = False
        self._countdown_began_cpu_s = 0.0

    def put(
        self, ticket: Ticket, weight: int, on_outcome: Callable[[WaitOutcome], None], *, is_begun: bool = False
    ) -> None:
        super().put(ticket, weight, on_outcome, is_begun=is_begun)
        if not self._is_due:
            self._is_due = True
            # The context is empty, so that this request's id and caller do not label the work of others.
            Context().run(call_later, 0, partial(self._count_down, PASSES_BETWEEN))

    def age(self, step_s: float, cpu_s: float, *, is_catching_up: bool) -> int:
        """As `WorkQueue.age`. But if the next slice will take all queued work, no further caller begins to be shed.

        The delay then comes from work outside this queue, so refusing these requests would not help.
        """
        weights = [ticket.weight for ticket in (*self._begun, *self._new)]
        is_short = sum(weights) - min(weights, default=0) < self._slots  # the last one may exceed the slice
        return super().age(step_s, cpu_s, is_catching_up=is_catching_up or is_short)

    def _count_down(self, passes: int) -> None:
        if passes == PASSES_BETWEEN:
            self._countdown_began_cpu_s = time.process_time()
        elif not passes or time.process_time() - self._countdown_began_cpu_s > BETWEEN_S:
            passes = 0
            self.give_back(self._used)
        self._is_due = self.has_queued_work
        if self._is_due:
            call_later(0, partial(self._count_down, passes - 1 if passes else PASSES_BETWEEN))


class Overload:
    """The queues of one process. Small requests have their own, so that they never wait behind all large ones.

    Nothing is refused unless `run` is running. It calls `on_tick` every TICK_S, after it has updated `is_on`.
    """

    def __init__(self, on_tick: Callable[[], None]) -> None:
        self._small = LoopQueue(SMALL_SHED_S)
        self._large = LoopQueue(LARGE_SHED_S)
        self._threads = {  # by `is_batch`
            False: ConcurrencyLimit(THREAD_SLOTS, SMALL_SHED_S),
            True: ConcurrencyLimit(THREAD_SLOTS, LARGE_SHED_S),
        }
        self.other_requests = LoopQueue(LONG_QUEUE_TIMEOUT_S)  # all that bring no vote or anchor
        self.small_lookups = ReadQueue(SMALL_LOOKUP_SLOTS)
        self.lookups = ReadQueue(LOOKUP_SLOTS)
        self.bulk_reads = ReadQueue(BULK_READ_SLOTS)
        self._on_tick = on_tick
        self.is_on = False  # whether a vote or anchor was refused within LASTS_S
        self.refused_count = 0

    def on_loop(self, body_bytes: int) -> WorkQueue:
        """The queue in which votes or anchors with a body of this size wait for the event loop."""
        return self._small if body_bytes <= SMALL_BYTES_MAX else self._large

    async def wait_for_loop(self, body_bytes: int, *, is_begun: bool = False) -> None:
        """Wait for the current request's turn on the event loop, if it has a TICKET. Raises as `WorkQueue.wait`.

        A request passes `is_begun` for its later turns, which go ahead of new requests. It takes them all in the queue
        of its first turn. Otherwise, a flood admitted by one queue could shut out all new requests of the other.
        """
        if (ticket := TICKET.get()) is not None:
            ticket.loop_queue = ticket.loop_queue or self.on_loop(body_bytes)
            await ticket.loop_queue.wait(ticket, REQUEST_BYTES + body_bytes, is_begun=is_begun)

    @asynccontextmanager
    async def threads(self, weight: int, *, is_batch: bool) -> AsyncIterator[None]:
        """Hold slots in the worker threads, if the current request has a TICKET. Raises as `WorkQueue.wait`.

        The holder must not give the threads more than THREAD_WEIGHT_MAX of work at a time.
        """
        ticket = TICKET.get()
        queue = self._threads[is_batch]
        weight = min(weight, THREAD_WEIGHT_MAX)
        if ticket is None or not weight:
            yield
            return
        await queue.acquire(ticket, weight)
        try:
            yield
        finally:
            queue.release(ticket, weight)

    async def run(self) -> None:
        """Measure the waits, and refuse what has waited too long, until cancelled."""
        now_s = time.monotonic()
        cpu_s = time.process_time()
        refused_s = caught_up_s = -math.inf
        step_s_max = TICK_S_MAX
        while True:
            await asyncio.sleep(TICK_S)
            gap_s = time.monotonic() - now_s
            used_s = time.process_time() - cpu_s
            now_s += gap_s
            cpu_s += used_s
            if gap_s > PAUSE_S and used_s < gap_s / 10:  # all that was sent during a pause arrives at once
                caught_up_s = max(caught_up_s, now_s + min(2 * gap_s, CATCH_UP_S_MAX))
            step_s = min(gap_s, step_s_max)
            step_s_max = max(gap_s, TICK_S_MAX)
            used_s = min(used_s, step_s * THREADS)
            if self._age_queues(step_s, used_s, is_catching_up=now_s < caught_up_s):
                refused_s = now_s
            self.is_on = now_s - refused_s < LASTS_S
            self._on_tick()

    def _age_queues(self, step_s: float, cpu_s: float, *, is_catching_up: bool) -> bool:
        """Add one tick to all waits, and make reads yield until the next tick if a vote or anchor is queued.

        Returns whether a vote or anchor was refused. A refused read does not count, or a flood of reads could change
        how votes are answered.
        """
        for_records = (self._small, self._large, *self._threads.values())
        for_others = (self.other_requests, self.small_lookups, self.lookups, self.bulk_reads)
        records_wait = any(queue.has_queued_work for queue in for_records)
        self.small_lookups.set_yielding(records_wait)
        self.lookups.set_yielding(records_wait)
        self.bulk_reads.set_yielding(records_wait)
        refused_records = sum(queue.age(step_s, cpu_s, is_catching_up=is_catching_up) for queue in for_records)
        refused_others = sum(queue.age(step_s, cpu_s, is_catching_up=is_catching_up) for queue in for_others)
        self.refused_count += refused_records + refused_others
        return refused_records > 0
