"""Fairness on the event loop: long reads give way often, so that consensus never waits for a reader."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import TypeVar

import orjson

from serving.shares import BEGUN, Budget

SLICE_S = 0.004
# The time slice of a long read. A message between validators can be delayed by one slice at each hop.
READ_SLICE_S = 0.002
_PAUSE_S = 0.000_05
AT_ONCE_S = 0.0005  # how long a short read may run before it needs a turn

SMALL_BATCH_MAX = 16  # this many transactions take a millisecond to check, so they need not wait for a turn

T = TypeVar("T")


class Pace:
    """Counts how long one caller has held the event loop since it last gave way."""

    __slots__ = ("_resume_s",)

    def __init__(self) -> None:
        self._resume_s = time.monotonic()

    async def yield_to_loop(self) -> None:
        """Let others run if this caller has held the loop for `SLICE_S`; cheap enough to call for each item."""
        if time.monotonic() - self._resume_s >= SLICE_S:
            await asyncio.sleep(0)
            self._resume_s = time.monotonic()


class SingleThread:
    """A thread for blocking work. It runs one job at a time within a time budget, and serves clients round-robin.

    More threads would only compete with the event loop for the interpreter lock (GIL).
    """

    def __init__(self, name: str, budget: Budget) -> None:
        self._budget = budget
        self._executor = ThreadPoolExecutor(1, thread_name_prefix=name)

    async def run(self, work: Callable[[], T]) -> T:
        """Run `work`. Returns its result, or raises its exception."""
        return await self._budget.run(work, self._executor)

    def close(self) -> None:
        """Wait for the work that still runs."""
        self._executor.shutdown()


def give_way_until(deadline_s: float) -> Callable[[], None]:
    """Return a function that briefly releases the GIL to the event loop. Worker threads should call it often.

    The function raises TimeoutError after `deadline_s`, a time of `time.monotonic`.
    """

    def on_tick() -> None:
        if time.monotonic() > deadline_s:
            raise TimeoutError
        time.sleep(_PAUSE_S)  # else the event loop would wait up to 5 ms for the interpreter lock, each time

    return on_tick


class Turn:
    """A read's turn on the event loop.

    If `is_held` is false, the read starts without a turn, and queues for one after running for AT_ONCE_S.
    """

    __slots__ = ("_lock", "_resume_s", "_slice_s", "is_held")

    def __init__(self, lock: Budget, *, is_held: bool) -> None:
        self._lock = lock
        self._resume_s = time.monotonic()
        self._slice_s = READ_SLICE_S if is_held else AT_ONCE_S
        self.is_held = is_held

    async def yield_to_loop(self) -> None:
        """Once this read has used up its slice, let others run, and wait for the next turn."""
        if time.monotonic() - self._resume_s < self._slice_s:
            return
        self._lock.spend(time.monotonic() - self._resume_s)
        await asyncio.sleep(0)  # lets other tasks run first: else all reads would run in one pass of the loop
        if self.is_held:
            self.is_held = False  # set first: a task cancelled below must not release a turn that it does not hold
            self._lock.release()
            BEGUN.set(True)
        await self._lock.acquire()  # queues behind those that wait already
        self.is_held, self._slice_s = True, READ_SLICE_S
        self._resume_s = time.monotonic()

    def end(self) -> None:
        """End the read, and release its turn."""
        if self.is_held:
            self._lock.spend(time.monotonic() - self._resume_s)
            self._lock.release()


class Turns:
    """Runs long reads one time slice at a time, so that they never delay other work by more than one slice.

    Turns rotate between clients, so that one client's many reads do not hold up another's.

    It is not enough that each read yields to the loop: the loop would then run a slice of every read between two steps
    of any other work.
    """

    def __init__(self, budget: Budget | None = None) -> None:
        """`budget` limits the time spent on reads. Reads started with `taken(at_once=True)` are exempt.

        Without a budget, reads still take turns, but their total time is not limited.
        """
        self._lock = Budget(1.0)
        self._budget = budget or self._lock

    async def pass_by(self) -> None:
        """Yield to the event loop, and wait until a turn is free, but do not keep the turn.

        Use this before work that calls `taken` itself.
        """
        await asyncio.sleep(0)
        async with self._budget:
            BEGUN.set(True)

    @asynccontextmanager
    async def taken(self, *, at_once: bool = False) -> AsyncIterator[Turn]:
        """Wait for a turn, and hold it for the duration of the `async with` block.

        With `at_once`, the read starts immediately, and queues for a turn only if it runs longer than AT_ONCE_S.

        A caller that holds a turn must not take another one: it could wait for itself forever.
        """
        lock = self._lock if at_once else self._budget
        if not at_once:
            await lock.acquire()
        turn = Turn(lock, is_held=not at_once)
        try:
            yield turn
        finally:
            turn.end()


def encoded(view: object) -> orjson.Fragment:
    """Encode a part of a long answer as JSON. Encoding all of it at the end would block the loop for too long."""
    return orjson.Fragment(orjson.dumps(view))
