"""An event loop that never waits: when nothing is ready, its clock jumps to the next timer.

Servers and clients on this loop may talk over real loopback sockets. Computing takes no time on its clock, so a test
sees the same timeouts on a busy machine as on an idle one. It cannot wait for another thread or process.

Clocks can go wrong, too: see `set_all_clocks`, `sleep_all_hosts` and `WallClock`.
"""

import asyncio
import contextlib
import selectors
import sys
import time
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from functools import wraps
from typing import Any, ParamSpec, TypeVar

import pytest

from serving.process.tasks import supervise

P = ParamSpec("P")
T = TypeVar("T")

EPOCH_S = 1_750_000_000  # the Unix time at which each run begins
PASS_S = 0.000_01  # what a pass of the loop takes while sockets are open, so that no response comes in zero time
# Linux delivers a loopback packet during the call that sends it. Other systems need a moment of real time.
LOOPBACK_S = 0 if sys.platform == "linux" else 0.002
_COUNTS_SLEEP = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC_RAW)  # the second is that of macOS


class WallClock:
    """The wall clock of one host. On fake time, it is `ahead_s` seconds ahead of the others; a test may change that."""

    def __init__(self) -> None:
        self.ahead_s = 0.0

    @contextlib.contextmanager
    def in_use(self) -> Iterator[None]:
        """The tasks and servers that are started in this context read this clock for as long as they run."""
        token = _OWN_CLOCK.set(self)
        try:
            yield
        finally:
            _OWN_CLOCK.reset(token)


_OWN_CLOCK = ContextVar[WallClock | None]("own_clock", default=None)


class _JumpingSelector(selectors.DefaultSelector):
    now_s = 1_000.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if len(self.get_map()) > 1:  # the loop always has one socket of its own
            self.now_s += PASS_S
            if ready := super().select(0 if timeout == 0 else LOOPBACK_S):
                return ready
        assert timeout is not None, "every task waits, and no timer is set"
        self.now_s += timeout
        return []


class _FakeTimeLoop(asyncio.SelectorEventLoop):
    """It does the work of threads at once."""

    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)
        self.wall_offset_s = EPOCH_S - self.time()
        self.slept_s = 0.0

    def wall_time(self) -> float:
        own = _OWN_CLOCK.get()
        return self.time() + self.wall_offset_s + (0 if own is None else own.ahead_s)

    def time(self) -> float:
        return self._jumping.now_s

    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        done: asyncio.Future[T] = self.create_future()
        try:
            done.set_result(func(*args))
        except Exception as error:
            done.set_exception(error)
        return done


def _running_loop() -> _FakeTimeLoop:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, _FakeTimeLoop), "this needs fake time"
    return loop


def set_all_clocks(by_s: float) -> None:
    """Set all wall clocks forward, or back if `by_s` is negative, as on a host that runs a whole network."""
    _running_loop().wall_offset_s += by_s


def sleep_all_hosts(for_s: float) -> None:
    """Let time pass as in a host's sleep: no task runs, and `time.monotonic` and all timers stand still."""
    set_all_clocks(for_s)
    _running_loop().slept_s += for_s


def run_on_fake_time(main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine, while the module `time` shows the loop's clock. A failed background task ends it."""
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=_FakeTimeLoop) as runner:
        loop = runner.get_loop()
        assert isinstance(loop, _FakeTimeLoop)
        clock = loop.time
        patch.setattr("time.monotonic", clock)
        patch.setattr("time.monotonic_ns", lambda: int(clock() * 1e9))
        patch.setattr("time.time", loop.wall_time)
        patch.setattr("time.time_ns", lambda: int(loop.wall_time() * 1e9))
        patch.setattr("time.clock_gettime", lambda id_: clock() + loop.slept_s * (id_ == _COUNTS_SLEEP))
        return runner.run(supervise(main))


def on_fake_time(test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Decorate an `async` test, so that it runs on fake time. It cannot use `async` fixtures."""

    @wraps(test)
    def run(*arguments: P.args, **named: P.kwargs) -> None:
        run_on_fake_time(test(*arguments, **named))

    return run
