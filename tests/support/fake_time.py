"""An event loop that never waits: when nothing is ready, its clock jumps to the next timer."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

import pytest

from serving.tasks import supervise

T = TypeVar("T")

EPOCH_S = 1_750_000_000  # the Unix time at which each run begins


class _JumpingSelector(selectors.SelectSelector):
    now_s = 1_000.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "every task waits, and no timer is set"
        self.now_s += timeout
        return []


class _FakeTimeLoop(asyncio.SelectorEventLoop):
    """It has no sockets, and does the work of threads at once."""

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
        patch.setattr("time.time", lambda: clock() + offset_s)
        patch.setattr("time.time_ns", lambda: int((clock() + offset_s) * 1e9))
        return runner.run(supervise(main))
