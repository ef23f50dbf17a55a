"""An event loop that never waits: when nothing is ready, its clock jumps to the next timer.

Servers and clients on this loop may talk over real loopback sockets. Computing takes no time on its clock, so a test
sees the same timeouts on a busy machine as on an idle one. It cannot wait for another thread or process.
"""

import asyncio
import selectors
import sys
from collections.abc import Callable, Coroutine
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

    def time(self) -> float:
        return self._jumping.now_s

    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        done: asyncio.Future[T] = self.create_future()
        try:
            done.set_result(func(*args))
        except Exception as error:
            done.set_exception(error)
        return done


def run_on_fake_time(main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine, while the module `time` shows the loop's clock. A failed background task ends it."""
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=_FakeTimeLoop) as runner:
        clock = runner.get_loop().time
        offset_s = EPOCH_S - clock()
        patch.setattr("time.monotonic", clock)
        patch.setattr("time.monotonic_ns", lambda: int(clock() * 1e9))
        patch.setattr("time.time", lambda: clock() + offset_s)
        patch.setattr("time.time_ns", lambda: int((clock() + offset_s) * 1e9))
        return runner.run(supervise(main))


def on_fake_time(test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Decorate an `async` test, so that it runs on fake time. It cannot use `async` fixtures."""

    @wraps(test)
    def run(*arguments: P.args, **named: P.kwargs) -> None:
        run_on_fake_time(test(*arguments, **named))

    return run
