"""Lets complete requests wait for the CPU where their wait can be seen, and refuses those that have waited too long.

The models are controlled delay and adaptive LIFO (Maurer, "Fail at Scale", ACM Queue 13(8), 2015), and deficit round
robin (Shreedhar and Varghese, 1995). docs/adr/0015 gives the reasons for the constants.
"""

import asyncio
import enum
import math
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from contextvars import Context, ContextVar
from functools import partial
from typing import TYPE_CHECKING

from serving.admission.fairness import FairQueue
from serving.tasks import call_later
from serving.workers import THREADS

if TYPE_CHECKING:  # BlockchainClient imports this module, and must not load aiohttp's server
    from serving.http.connections import GuardedConnection

QUEUE_TIMEOUT_S = 1.0  # how long a request may queue, unless its caller asks for longer
# the same for small and large requests, once their caller has been refused
SMALL_SHED_S = 0.25
LARGE_SHED_S = 0.7
FORGET_S = 1.0  # a caller starts afresh after this long without waiting work
GRACE_S = 0.5  # this much longer if another caller has over twice as much work waiting
# A process that the system starves is not overloaded, as long as its callers stay. So a caller's first refusal also
# needs this much of the process's CPU time to have gone to others.
CPU_S_MIN = 0.2
HANG_UP_S = 0.2  # a caller who leaves after queueing this long has given up
LASTS_S = 3.0  # an overload is over after this long without a refusal
RETRY_AFTER_S = 1

TICK_S = 0.1
TICK_S_MAX = 0.25  # a longer gap is a pause, or one long step, and adds only this to a wait, unless it recurs
PAUSE_S = 0.5
CATCH_UP_S_MAX = 10.0

# Work on the event loop is weighed in bytes of request bodies.
SLICE_BYTES = 64 << 10  # some 10 ms of work
SMALL_BYTES_MAX = 4 << 10
REQUEST_BYTES = 1_024  # what aiohttp's part of a request costs
# Between two slices, the loop makes so many passes for new connections, monitoring and the delivery, unless fewer
# have taken so much CPU time.
PASSES_BETWEEN = 8
BETWEEN_S = 0.01
# Work for the worker threads is weighed in places. Threads slow the event loop down, so they get little at once.
THREAD_PLACES = 400
THREAD_WEIGHT_MAX = THREAD_PLACES // 2  # so that one long request never makes another one wait
JOB_WEIGHT = max(
    1, THREAD_WEIGHT_MAX // (THREADS + 1)
)  # for a job of some milliseconds: enough of them fill all threads


class Overloaded(Exception):
    """A request has waited too long for its turn. Nothing of it was done."""


class WaitOutcome(enum.Enum):
    """How a wait ends."""

    SERVE = enum.auto()
    REFUSE = enum.auto()
    GONE = enum.auto()  # the caller has hung up


class Ticket:
    """One request's place in the queues. Its waits in all of them add up.

    Args:
        caller: whose work it is.
        queue_timeout_s: how long it may wait in all.
    """

    __slots__ = (
        "caller",
        "connection",
        "cpu_s",
        "loop_queue",
        "on_outcome",
        "owner",
        "queue_timeout_s",
        "waited_s",
        "weight",
    )

    on_outcome: Callable[[WaitOutcome], None] | None

    def __init__(
        self, caller: str, connection: "GuardedConnection | None", queue_timeout_s: float = QUEUE_TIMEOUT_S
    ) -> None:
        self.owner = caller
        # A caller's patient requests have a lane of their own, where its newer ones do not overtake them.
        self.caller = caller + " patient" if queue_timeout_s > QUEUE_TIMEOUT_S else caller
        self.connection = connection
        self.queue_timeout_s = max(queue_timeout_s, QUEUE_TIMEOUT_S)
        self.waited_s = self.cpu_s = 0.0
        self.weight = 0
        self.loop_queue: WorkQueue | None = None  # where it has had its first turn on the event loop
        self.on_outcome = None

    @property
    def is_gone(self) -> bool:
        """Whether nobody would get the answer."""
        return self.connection is None or self.connection.transport is None or self.connection.transport.is_closing()

    def end_wait(self, outcome: WaitOutcome) -> None:
        """Tell the request."""
        on_outcome, self.on_outcome = self.on_outcome, None  # breaks a reference cycle
        if self.connection is not None:
            self.connection.is_queued = False
        if on_outcome is not None:
            on_outcome(outcome)


TICKET: ContextVar[Ticket | None] = ContextVar("ticket", default=None)
"""The ticket of the request that is being served, if it may queue."""


class WorkQueue:
    """Admits work until its weight has reached `places`. More work waits, and callers take turns of equal weight.

    `shed_timeout_s` replaces QUEUE_TIMEOUT_S for a caller who has been refused, until FORGET_S without waiting work.
    """

    def __init__(self, places: int, shed_timeout_s: float) -> None:
        self._places = places
        self._used = 0
        self._shed_timeout_s = shed_timeout_s
        self._begun: FairQueue[Ticket] = FairQueue()  # those that come back for their next step go first
        self._new: FairQueue[Ticket] = FairQueue()
        # A turn weighs as much as the heaviest request that has queued, up to `places`. A heavier one costs several.
        self._turn_weight = 0
        self._served: Counter[str] = Counter()  # for each caller who has work: the weight that no turn has paid for
        self._shed: dict[str, float] = {}  # the patience of each caller who was refused or gave up
        self._idle_s: dict[str, float] = {}  # for how long each of these has had no work waiting

    def take(self, weight: int) -> bool:
        """Admit work at once, if there is room and nobody waits."""
        if self._used >= self._places or self._new or self._begun:
            return False
        self._used += weight
        return True

    def overdraw(self, weight: int) -> None:
        """Admit work at once, even without room."""
        self._used += weight

    def put(
        self, ticket: Ticket, weight: int, on_outcome: Callable[[WaitOutcome], None], *, is_begun: bool = False
    ) -> None:
        """Queue work that `take` has not admitted. `on_outcome` is called once, and must not raise."""
        ticket.weight = weight
        ticket.on_outcome = on_outcome
        if ticket.connection is not None:
            ticket.connection.is_queued = True
        self._turn_weight = max(self._turn_weight, min(weight, self._places), 1)
        (self._begun if is_begun else self._new).put(ticket, ticket.caller)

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
        """Free the places of work that is done, and admit waiting work."""
        self._used = max(0, self._used - weight)
        while self._used < self._places and (self._begun or self._new):
            ticket = self._begun.take() if self._begun else self._next_new()
            if ticket.is_gone:
                self._drop(ticket)
            else:
                self._used += ticket.weight
                ticket.end_wait(WaitOutcome.SERVE)

    def _next_new(self) -> Ticket:
        """A caller that is being shed gets its newest request served: the oldest would be answered too late."""
        while self._served[caller := self._new.next_client()] >= self._turn_weight:
            self._served[caller] -= self._turn_weight
            self._new.end_turn(caller)
        ticket = self._new.take_in_turn(newest=caller in self._shed)
        self._served[caller] += ticket.weight
        if caller not in self._new:
            del self._served[caller]
        return ticket

    def _drop(self, ticket: Ticket) -> None:
        if ticket.waited_s >= HANG_UP_S:
            self._shed.setdefault(ticket.caller, QUEUE_TIMEOUT_S)
        ticket.end_wait(WaitOutcome.GONE)

    def age(self, step_s: float, cpu_s: float, *, is_catching_up: bool) -> int:
        """Add time to each wait, and end those that are too long, or for nobody. Returns the number of refusals."""
        weights: Counter[str] = Counter()
        for ticket in (*self._begun, *self._new):
            ticket.waited_s += step_s
            ticket.cpu_s += cpu_s
            weights[ticket.caller] += ticket.weight
        self._served = Counter({caller: weight for caller, weight in self._served.items() if caller in self._new})
        self._idle_s = {one: self._idle_s.get(one, 0) + step_s for one in self._shed if one not in weights}
        self._shed = {
            one: queue_timeout_s for one, queue_timeout_s in self._shed.items() if self._idle_s.get(one, 0) < FORGET_S
        }
        if not weights:
            self._turn_weight = 0
            return 0
        heaviest = max(weights.values())
        refused = 0

        def is_over(ticket: Ticket) -> bool:
            if ticket.is_gone:
                return True
            is_patient = ticket.queue_timeout_s > QUEUE_TIMEOUT_S
            queue_timeout_s = ticket.queue_timeout_s if is_patient else self._shed.get(ticket.caller, QUEUE_TIMEOUT_S)
            if ticket.waited_s < queue_timeout_s + GRACE_S * (2 * weights[ticket.caller] < heaviest):
                return False
            return ticket.caller in self._shed or (ticket.cpu_s >= CPU_S_MIN and not is_catching_up)

        for ticket in (*self._begun.remove(is_over), *self._new.remove(is_over)):
            if ticket.is_gone:
                self._drop(ticket)
            else:
                refused += 1
                self._shed[ticket.caller] = self._shed_timeout_s
                ticket.end_wait(WaitOutcome.REFUSE)
        return refused


class LoopQueue(WorkQueue):
    """Admits one slice of work for the event loop, lets the loop make a few passes, and admits the next slice."""

    def __init__(self, shed_timeout_s: float) -> None:
        super().__init__(SLICE_BYTES, shed_timeout_s)
        self._is_due = False
        self._rests_since_s = 0.0

    def put(
        self, ticket: Ticket, weight: int, on_outcome: Callable[[WaitOutcome], None], *, is_begun: bool = False
    ) -> None:
        super().put(ticket, weight, on_outcome, is_begun=is_begun)
        if not self._is_due:
            self._is_due = True
            # The context is empty, so that this request's id and caller do not label the work of others.
            Context().run(call_later, 0, partial(self._count_down, PASSES_BETWEEN))

    def age(self, step_s: float, cpu_s: float, *, is_catching_up: bool) -> int:
        """Work that the next slice takes whole causes no first refusal: it waits only for work that never queues."""
        weights = [ticket.weight for ticket in (*self._begun, *self._new)]
        is_short = sum(weights) - min(weights, default=0) < self._places  # the last one may exceed the slice
        return super().age(step_s, cpu_s, is_catching_up=is_catching_up or is_short)

    def _count_down(self, passes: int) -> None:
        if passes == PASSES_BETWEEN:
            self._rests_since_s = time.process_time()
        elif not passes or time.process_time() - self._rests_since_s > BETWEEN_S:
            passes = 0
            self.give_back(self._used)
        self._is_due = bool(self._new or self._begun)
        if self._is_due:
            call_later(0, partial(self._count_down, passes - 1 if passes else PASSES_BETWEEN))


class Overload:
    """The queues of one process. Small requests have their own, so that they never wait behind all large ones.

    Nothing is refused unless `run` is running. It calls `on_tick` every TICK_S, after it has updated `is_on`.
    """

    def __init__(self, on_tick: Callable[[], None]) -> None:
        self._small = LoopQueue(SMALL_SHED_S)
        self._large = LoopQueue(LARGE_SHED_S)
        self._threads = {
            False: WorkQueue(THREAD_PLACES, SMALL_SHED_S),
            True: WorkQueue(THREAD_PLACES, LARGE_SHED_S),
        }  # by `is_batch`
        self._holders: dict[bool, list[str]] = {False: [], True: []}  # the owner of each request that has places there
        self._on_tick = on_tick
        self.is_on = False  # whether a request was refused within LASTS_S
        self.refused_count = 0

    def on_loop(self, body_bytes: int) -> WorkQueue:
        """The queue in which a request with a body of this size waits for the event loop."""
        return self._small if body_bytes <= SMALL_BYTES_MAX else self._large

    async def wait_for_loop(self, body_bytes: int, *, is_begun: bool = False) -> None:
        """Wait for the current request's turn on the event loop, if it has a TICKET. Raises as `WorkQueue.wait`.

        All its turns are in one queue. Later turns go first, so those from another queue could shut out all new work.
        """
        if (ticket := TICKET.get()) is not None:
            ticket.loop_queue = ticket.loop_queue or self.on_loop(body_bytes)
            await ticket.loop_queue.wait(ticket, REQUEST_BYTES + body_bytes, is_begun=is_begun)

    @asynccontextmanager
    async def threads(self, weight: int, *, is_batch: bool) -> AsyncIterator[None]:
        """Hold places in the worker threads, if the current request has a TICKET. Raises as `WorkQueue.wait`.

        The holder must not give the threads more than THREAD_WEIGHT_MAX of work at a time.
        """
        ticket = TICKET.get()
        queue = self._threads[is_batch]
        weight = min(weight, THREAD_WEIGHT_MAX)
        if ticket is None or not weight:
            yield
            return
        holders = self._holders[is_batch]
        if holders and ticket.owner not in holders and len(set(holders)) == 1:
            queue.overdraw(weight)  # one caller's long requests must not keep out all others
        else:
            await queue.wait(ticket, weight)
        holders.append(ticket.owner)
        try:
            yield
        finally:
            holders.remove(ticket.owner)
            queue.give_back(weight)

    async def run(self) -> None:
        """Measure the waits, and refuse what has waited too long, until cancelled."""
        queues = (self._small, self._large, *self._threads.values())
        now_s = time.monotonic()
        cpu_s = time.process_time()
        refused_s = caught_up_s = -math.inf
        step_s_max = TICK_S_MAX
        while True:
            await asyncio.sleep(TICK_S)
            gap_s = time.monotonic() - now_s
            used_s = time.process_time() - cpu_s
            now_s = now_s + gap_s
            cpu_s = cpu_s + used_s
            if gap_s > PAUSE_S and used_s < gap_s / 10:  # all that was sent during a pause arrives at once
                caught_up_s = max(caught_up_s, now_s + min(2 * gap_s, CATCH_UP_S_MAX))
            step_s = min(gap_s, step_s_max)
            step_s_max = max(gap_s, TICK_S_MAX)
            used_s = min(used_s, step_s * THREADS)
            if refused := sum(one.age(step_s, used_s, is_catching_up=now_s < caught_up_s) for one in queues):
                self.refused_count += refused
                refused_s = now_s
            self.is_on = now_s - refused_s < LASTS_S
            self._on_tick()
