"""Splits long work, such as a read, into short time slices, so that they do not block consensus on the event loop."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import Executor
from contextlib import asynccontextmanager
from typing import TypeVar

from serving.admission.fairness import RESPONSE_STARTED, Budget

SLICE_S = 0.004
# The time slice of a long read. A message between validators can be delayed by one slice at each hop.
READ_SLICE_S = 0.002
_PAUSE_S = 0.000_05
_WORK_BETWEEN_PAUSES_S = 0.000_2
IMMEDIATE_SLICE_S = 0.0005  # how long a read may run before it must queue for a time slice (see `Turns`)

PAUSE_PASSES = 16  # a request or a step of consensus needs several passes, and must not wait for a slice in each

SMALL_BATCH_MAX = 16  # a batch up to this size is checked without queueing, because that takes only about 1 ms

T = TypeVar("T")
Item = TypeVar("Item")
OnTick = Callable[[], None]


class Pace:
    """Measures how long a task has run since it last yielded to the event loop."""

    __slots__ = ("_resume_s",)

    def __init__(self) -> None:
        self._resume_s = time.monotonic()

    async def yield_to_loop(self) -> None:
        """Yield to the event loop if this task has run for `SLICE_S`. Cheap enough to call in every iteration."""
        if time.monotonic() - self._resume_s >= SLICE_S:
            await asyncio.sleep(0)
            self._resume_s = time.monotonic()


def make_gil_yielder(deadline_s: float) -> OnTick:
    """Return a function that briefly releases the GIL to the event loop. Worker threads should call it often.

    The function raises TimeoutError once `time.monotonic()` has passed `deadline_s`.
    """
    pause_due_s = 0.0

    def on_tick() -> None:
        nonlocal pause_due_s
        now_s = time.monotonic()
        if now_s > deadline_s:
            raise TimeoutError
        if now_s >= pause_due_s:  # a pause takes longer than a small step, such as the replay of a transfer
            # Sleeping releases the GIL. Without it, the event loop would wait up to 5 ms each time it needs the GIL.
            time.sleep(_PAUSE_S)
            pause_due_s = time.monotonic() + _WORK_BETWEEN_PAUSES_S

    return on_tick


class ReadingBudget(Budget):
    """A Budget that lets the event loop make several passes between two slices, even while nothing competes.

    A transaction needs several passes from its socket to the mempool, and only then counts as urgent work.
    """

    async def _pause(self) -> None:
        if self._since_yield_s >= READ_SLICE_S and not self._is_contended():
            end_s = time.monotonic() + READ_SLICE_S
            for _ in range(PAUSE_PASSES):
                if time.monotonic() < end_s:
                    await asyncio.sleep(0)
            if self._is_contended():
                self.spend(min(self._since_yield_s, SLICE_S))  # the slice during which the urgent work has arrived
        await super()._pause()


class Turn:
    """One read's permission to run on the event loop for a time slice.

    If `is_held` is false, the read started without queueing. It may run for IMMEDIATE_SLICE_S before it has to queue.
    """

    __slots__ = ("_lock", "_resume_s", "_slice_s", "is_held")

    def __init__(self, lock: Budget, *, is_held: bool) -> None:
        self._lock = lock
        self._resume_s = time.monotonic()
        self._slice_s = READ_SLICE_S if is_held else IMMEDIATE_SLICE_S
        self.is_held = is_held

    @property
    def is_used_up(self) -> bool:
        """Whether the time slice is over, so that `yield_to_loop` would pause."""
        return time.monotonic() - self._resume_s >= self._slice_s

    async def yield_to_loop(self) -> None:
        """If this read has used up its time slice, yield to the event loop and queue for the next slice."""
        if not self.is_used_up:
            return
        self._lock.spend(time.monotonic() - self._resume_s)
        await asyncio.sleep(0)  # without this, all queued reads would run in one pass of the loop, before other tasks
        if self.is_held:
            self.is_held = False  # set first: a task cancelled below must not release a turn that it does not hold
            self._lock.release()
            RESPONSE_STARTED.set(True)
        await self._lock.acquire()  # queues behind the reads that are already waiting
        self.is_held = True
        self._slice_s = READ_SLICE_S
        self._resume_s = time.monotonic()

    async def run_in_thread(self, work: Callable[[], object], thread: Executor) -> None:
        """Run `work` in a thread, within the same budget. That uses up the time slice, so call `yield_to_loop` next."""
        self.end()
        self.is_held = False
        RESPONSE_STARTED.set(True)
        await self._lock.run(work, thread)
        self._slice_s = 0.0
        self._resume_s = time.monotonic()

    def end(self) -> None:
        """End the read, and release its turn."""
        if self.is_held:
            self._lock.spend(time.monotonic() - self._resume_s)
            self._lock.release()


class Turns:
    """Runs long reads one time slice at a time, so that they never delay other work by more than one slice.

    A turn is the permission to run one slice. Clients get turns round-robin, so a busy client cannot starve the others.

    Simply yielding to the event loop would not be enough: with N reads running, other work would wait for N slices.
    """

    def __init__(self, budget: Budget | None = None) -> None:
        """`budget` limits the total time spent on reads, except for reads started with `take(immediate=True)`.

        Without a budget, reads still run one time slice at a time, but their total time is unlimited.
        """
        self._lock = Budget(1.0)
        self._budget = budget or self._lock

    async def throttle(self) -> None:
        """Yield to the event loop, then queue for a time slice and release it immediately.

        Use this to throttle code that may itself call `take`. Such code would deadlock inside a `take` block.
        """
        await asyncio.sleep(0)
        async with self._budget:
            RESPONSE_STARTED.set(True)

    @asynccontextmanager
    async def take(self, *, immediate: bool = False) -> AsyncIterator[Turn]:
        """Queue for a time slice, then run the body of the `async with` block.

        If `immediate` is true, the body starts at once. It has to queue only after running for IMMEDIATE_SLICE_S.

        Do not nest these blocks: that could deadlock.
        """
        lock = self._lock if immediate else self._budget
        if not immediate:
            await lock.acquire()
        turn = Turn(lock, is_held=not immediate)
        try:
            yield turn
        finally:
            turn.end()

    async def map(self, read: Callable[[Item], T], items: Iterable[Item], *, immediate: bool = False) -> list[T]:
        """Return `read(item)` for each item, working one time slice at a time. For `immediate`, see `take`."""
        results = []
        async with self.take(immediate=immediate) as turn:
            for item in items:
                results.append(read(item))
                await turn.yield_to_loop()
        return results
