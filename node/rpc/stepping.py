"""Runs a coroutine step by step within the caller's task, to see whether it waits and how long it computes."""

import asyncio
import time
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class Started(Generic[T]):
    """Runs `work` at once, until it ends or first suspends. Unless it `is_done`, await this object for the rest.

    `spend` is told the seconds that each step has taken.
    """

    __slots__ = ("_awaited", "_spend", "_work", "is_done", "result")
    result: T

    def __init__(self, work: Coroutine[Any, Any, T], spend: Callable[[float], object] | None = None) -> None:
        self._work = work
        self._spend = spend
        self.is_done = False
        self._step(None)

    def _step(self, thrown: BaseException | None) -> None:
        began_s = time.monotonic()
        try:
            self._awaited = self._work.send(None) if thrown is None else self._work.throw(thrown)
        except StopIteration as end:
            self.is_done = True
            self.result = end.value
        finally:
            del thrown  # its traceback has this frame: the cycle would keep all that cancelled work has built
            if self._spend is not None:
                self._spend(time.monotonic() - began_s)

    def __await__(self) -> Generator[Any, None, T]:
        while not self.is_done:
            try:
                yield self._awaited
            except BaseException as error:  # for example a cancellation, which `work` must handle
                self._step(error)
            else:
                self._step(None)
        return self.result


async def run_until(deadline_s: float, work: Coroutine[Any, Any, T]) -> T:
    """Run `work` and return its result. Raises TimeoutError if it is still suspended at `deadline_s` (loop time).

    `work` runs within the caller's task. Setting a timer costs 3 µs and most calls never suspend, so the timer is set
    only when `work` first suspends.
    """
    started = Started(work)
    if started.is_done:
        return started.result
    async with asyncio.timeout_at(deadline_s):
        return await started
