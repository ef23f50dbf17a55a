"""Starts and stops background tasks, and waits with a time limit."""

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any


async def cancel_and_wait(*tasks: asyncio.Task[Any] | None) -> None:
    """Cancel the tasks, and wait until they have ended. Skips None, and ignores the tasks' errors."""
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)


async def wait_at_most(timeout_s: float | None, work: Awaitable[object]) -> bool:
    """Await `work`, but cancel it after `timeout_s` seconds (None means no limit). Returns whether it ended in time.

    Use this instead of `asyncio.wait_for`, which can swallow a cancellation in Python 3.11.
    """
    try:
        async with asyncio.timeout(timeout_s):
            await work
    except TimeoutError:
        return False
    return True


class BackgroundTasks:
    """Keeps a reference to each running task, which the event loop does not, and stops them all together."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        return len(self._running)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)

    async def stop(self) -> None:
        await cancel_and_wait(*self._running)
