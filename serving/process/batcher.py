"""Collects the items of many callers for one call, such as one disk sync or one request to a validator."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from typing import Generic, TypeVar

from serving.process.logs import REQUEST_ID
from serving.process.tasks import cancel_and_wait, spawn

T = TypeVar("T")
R = TypeVar("R")

UNLIMITED = 1 << 62


class BatchFailed(RuntimeError):
    """A batch has no result, because its call was cancelled or raised an exception."""


class Batch(Generic[T, R]):
    """The items of one call, and the call's result. All callers whose items are in the batch share this object."""

    __slots__ = ("_ended", "_result", "has_started", "items", "task")

    task: asyncio.Task[None]  # makes the call

    def __init__(self) -> None:
        self.items: list[T] = []
        self.has_started = False  # until then, a caller may take its items out again
        self._ended = asyncio.Event()
        self._result: tuple[R] | None = None

    async def result(self) -> R:
        """Wait for the call's result. Raises BatchFailed. Cancelling one caller does not affect the others."""
        if not self._ended.is_set():
            await self._ended.wait()
        if self._result is None:
            raise BatchFailed("the call for this batch was cancelled, or has failed")
        return self._result[0]


class Batcher(Generic[T, R]):
    """Passes items to `call` in batches, in the order of arrival.

    A batch starts in the event loop's next pass if fewer than `calls_max` calls are running. Until it starts, it takes
    more items, up to `size_max`. So a lone caller never waits, and batches grow with the load. `pause_s(count)` gives
    the seconds to wait after a call with `count` items, so that more items can join the next call.

    `call` runs in a background task (see `spawn`), so it must return the errors that it expects, not raise them.
    """

    def __init__(
        self,
        call: Callable[[list[T]], Awaitable[R]],
        *,
        size_max: int = UNLIMITED,
        calls_max: int = 1,
        pause_s: Callable[[int], float] | None = None,
    ) -> None:
        self._call = call
        self._size_max = size_max
        self._pause_s = pause_s
        self._turn = asyncio.Semaphore(calls_max)
        self._open: dict[Hashable, Batch[T, R]] = {}  # the batch that takes new items, by key
        self._unfinished: set[Batch[T, R]] = set()

    def add(self, *items: T, key: Hashable = None) -> Batch[T, R]:
        """Put the items into one batch, and return it. Items with different keys never share a batch.

        Without items, this makes sure that one more call starts.
        """
        batch = self._open.get(key)
        if batch is None or len(batch.items) + len(items) > self._size_max:
            batch = self._open[key] = Batch()
            batch.task = spawn(self._run(batch, key))
            batch.task.add_done_callback(partial(self._on_end, batch, key))
            self._unfinished.add(batch)
        batch.items += items
        return batch

    def answer_early(self, result: R) -> None:
        """Give all batches that have no result yet this one. Their calls are still made, and then replace it."""
        self._open.clear()  # later items wait for a result of their own
        for batch in self._unfinished:
            batch._result = batch._result or (result,)
            batch._ended.set()

    async def stop(self) -> None:
        """Cancel all batches that have not ended."""
        await cancel_and_wait(*(batch.task for batch in self._unfinished))

    async def _run(self, batch: Batch[T, R], key: Hashable) -> None:
        async with self._turn:
            self._close(batch, key)
            if len(batch.items) != 1:
                REQUEST_ID.set("")  # the first caller's id must not label the work of others
            batch._result = (await self._call(batch.items),)
            batch._ended.set()
            if self._pause_s is not None:
                await asyncio.sleep(self._pause_s(len(batch.items)))

    def _close(self, batch: Batch[T, R], key: Hashable) -> None:
        batch.has_started = True
        if self._open.get(key) is batch:
            del self._open[key]

    def _on_end(self, batch: Batch[T, R], key: Hashable, _: asyncio.Task[None]) -> None:
        self._unfinished.discard(batch)
        self._close(batch, key)
        batch._ended.set()
