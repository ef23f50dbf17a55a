"""An event loop in a thread of its own, for work that has to outlive the event loops of its callers."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

from chain.errors import describe
from serving.process.tasks import supervise

T = TypeVar("T")


class LoopEnded(RuntimeError):
    """The event loop ended before a caller's coroutine had finished."""


class LoopThread:
    """Runs coroutines for callers in any event loop and any thread, until `stop`, or until a background task fails.

    When `asyncio.run` returns, its loop's tasks, locks and connections become unusable. This thread's loop keeps
    running. `clean_up` is the last thing that it runs. `failure` says why the loop ended by itself, if it did.
    """

    def __init__(self, name: str, clean_up: Callable[[], Awaitable[None]]) -> None:
        self.failure: str | None = None
        self._clean_up = clean_up
        self._loop = asyncio.new_event_loop()
        self._stopped = asyncio.Event()
        self._accepting = True
        self._is_cleaning_up = False
        self._changing = threading.Lock()  # guards `_accepting`: a loop that has ended would never answer a caller
        self._ended: Future[None] = Future()
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread is running. False once it has ended, and in a forked child, which inherits no threads."""
        return self._thread.is_alive()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this loop."""
        return asyncio.get_running_loop() is self._loop

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in this loop, and return its result. Cancelling the caller cancels the coroutine.

        Raises LoopEnded if the loop ends first.
        """
        if self.is_current:
            return await work
        with self._changing:
            if not self._accepting:
                work.close()
                raise LoopEnded("the event loop has ended")
            result = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return await asyncio.wrap_future(result)
        except asyncio.CancelledError:
            caller = asyncio.current_task()
            if caller is not None and caller.cancelling():
                raise
            if self._is_cleaning_up:  # `failure` is known only afterwards
                await asyncio.shield(asyncio.wrap_future(self._ended))
            raise LoopEnded("the event loop was stopped in the middle of this call") from None

    async def stop(self) -> None:
        """Clean up, cancel all running coroutines, and end the thread."""
        with self._changing:
            if self._accepting:
                self._loop.call_soon_threadsafe(self._stopped.set)
        await asyncio.shield(asyncio.wrap_future(self._ended))

    def _work(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                try:
                    runner.run(supervise(self._serve()))
                except BaseException as error:
                    self.failure = describe(error)
                with self._changing:
                    self._accepting = False
                runner.run(asyncio.sleep(0))  # start the last callers' coroutines, so that the runner cancels them
        finally:
            self._ended.set_result(None)

    async def _serve(self) -> None:
        try:
            await self._stopped.wait()
        finally:
            self._is_cleaning_up = True
            await self._clean_up()
