"""An event loop in a thread of its own, for work that has to outlive the event loops of its callers."""

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")


class LoopEnded(RuntimeError):
    """The event loop was stopped before a caller's coroutine had finished."""


class LoopThread:
    """Runs coroutines for callers in any event loop and any thread, until `stop`.

    When `asyncio.run` returns, its loop's tasks, locks and connections become unusable. This thread's loop keeps
    running.
    """

    def __init__(self, name: str) -> None:
        self._loop = asyncio.new_event_loop()
        self._stopped = asyncio.Event()
        self._ended: Future[None] = Future()
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread is running. False after `stop`, and in a forked child, which inherits no threads."""
        return self._thread.is_alive()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this loop."""
        return asyncio.get_running_loop() is self._loop

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in this loop, and return its result. Cancelling the caller cancels the coroutine.

        Raises LoopEnded if the loop stops first.
        """
        if self.is_current:
            return await work
        result = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return await asyncio.wrap_future(result)
        except asyncio.CancelledError:
            caller = asyncio.current_task()
            if caller is not None and caller.cancelling():
                raise
            raise LoopEnded("the event loop was stopped in the middle of this call") from None

    async def stop(self) -> None:
        """Cancel all running coroutines and end the thread."""
        self._loop.call_soon_threadsafe(self._stopped.set)
        await asyncio.wrap_future(self._ended)

    def _work(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._stopped.wait())
        finally:
            self._ended.set_result(None)
