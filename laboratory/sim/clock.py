"""The clocks of a machine: a monotonic clock that may run fast or slow, and a wall clock that may be wrong and jump."""

from laboratory.sim.scheduler import Scheduler

WALL_START_S = 1_800_000_000


class Clock:
    """A machine's clocks. `rate` is the monotonic clock's speed (1.0 is exact); `skew_s` is the wall clock's offset."""

    def __init__(self, scheduler: Scheduler, *, rate: float, skew_s: float) -> None:
        self._scheduler = scheduler
        self._rate = rate
        self.skew_s = skew_s

    def now_ms(self) -> int:
        """The monotonic time in milliseconds."""
        return int(self._scheduler.now_us * self._rate) // 1000

    def wall_s(self) -> int:
        """Unix time in whole seconds."""
        return int(WALL_START_S + self._scheduler.now_us / 1e6 + self.skew_s)

    def until_us(self, deadline_ms: int) -> int:
        """Return how many microseconds of scheduler time remain until `now_ms` reaches `deadline_ms`."""
        return int((deadline_ms * 1000 - self._scheduler.now_us * self._rate) / self._rate) + 2
