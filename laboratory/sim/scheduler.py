"""Simulated time, which only scheduled actions advance. Actions for the same time run in the order of scheduling."""

from collections.abc import Callable
from heapq import heappop, heappush


class Timer:
    """A scheduled action that can be cancelled."""

    __slots__ = ("action",)

    def __init__(self, action: Callable[[], None]) -> None:
        self.action: Callable[[], None] | None = action

    def cancel(self) -> None:
        """Cancel the action."""
        self.action = None


class Scheduler:
    """The only clock of a simulated world, in microseconds since its start."""

    def __init__(self) -> None:
        self.now_us = 0
        self._due: list[tuple[int, int, Timer]] = []
        self._count = 0

    def after(self, delay_us: int, action: Callable[[], None]) -> Timer:
        """Run `action` after `delay_us`."""
        timer = Timer(action)
        self._count += 1
        heappush(self._due, (self.now_us + max(0, delay_us), self._count, timer))
        return timer

    def run_next(self) -> bool:
        """Run the next action; return False if there is none."""
        while self._due:
            at_us, _, timer = heappop(self._due)
            if timer.action is not None:
                self.now_us = at_us
                timer.action()
                return True
        return False
