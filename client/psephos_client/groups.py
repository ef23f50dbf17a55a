"""Carries out the step `Share`: gathers the votes of concurrent threads or tasks, and hands each its result.

The first caller opens a group, and yields to those that are ready to run, for as long as more of them join. The group
then stays open until it has a connection. While a connection is free, there is no timer, and no waiting for a request
in flight: that lasts until finality, so blocks would be half as full.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Hashable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Generic, TypeVar

from psephos_client.pool import NoResponse, SendAlone, Share, SharedResult, Steps

Done = TypeVar("Done")
Results = list[SharedResult]

YIELD_S = 1e-6  # after `time.sleep(0)`, Python 3.10 takes the GIL back before another thread has woken up
_TIMED_OUT = NoResponse("TimeoutError", was_sent=True)


@dataclass(eq=False)
class _Group(Generic[Done]):
    """The votes of one request. Their callers wait for `done`."""

    first: Share
    done: Done
    thread: int = 0  # that of the first caller, among threads
    votes: list[bytes] = field(default_factory=list)
    results: Results = field(default_factory=list)
    is_sent: bool = False
    left_count: int = 0  # of the tasks that wait no longer

    @property
    def has_room(self) -> bool:
        return len(self.votes) < self.first.votes_max

    def join(self, step: Share) -> int:
        """Add a vote, and return its position."""
        self.votes.append(step.vote)
        return len(self.votes) - 1

    def while_growing(self) -> Iterator[None]:
        """Repeat until the group is full, or nobody has joined since the last time."""
        count = 0
        while count < len(self.votes) and self.has_room:
            count = len(self.votes)
            yield

    def send(self, close: Callable[[], None]) -> Steps[Results]:
        """The steps of the request. A client begins them once it has a connection, so only then is `close` called."""
        close()
        self.is_sent = True
        return (yield from self.first.send(self.votes))

    def result(self, position: int) -> SharedResult:
        """If the sender was interrupted, as by `gevent.Timeout`, there are no results, and the others go on alone."""
        return self.results[position] if self.results else SendAlone(may_be_kept=self.is_sent)


class ThreadGroups:
    """The open groups of one process. A group's first thread sends its request."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[Hashable, _Group[threading.Event]] = {}

    def share(self, step: Share, run: Callable[[Steps[Results]], Results]) -> SharedResult:
        """Return this vote's result, by its deadline. `run` waits for a connection, and carries out steps on it."""
        own = _Group(step, threading.Event(), threading.get_ident())
        try:
            group, position = self._join(step, own)
            if group is own:
                for _ in group.while_growing():
                    time.sleep(YIELD_S)
                group.results = run(group.send(partial(self._close, group)))
            elif not group.done.wait(step.left_s):
                return _TIMED_OUT
            return group.result(position)
        finally:
            self._close(own)
            own.done.set()

    def _join(self, step: Share, own: _Group[threading.Event]) -> tuple[_Group[threading.Event], int]:
        """Join the open group, or else open the caller's `own`.

        Greenlets have the same thread if gevent has not patched `threading`. Then one that waits would stop the sender.
        """
        with self._lock:
            group = self._open.get(step.key)
            if group is None or not group.has_room or group.thread == own.thread:
                group = self._open[step.key] = own
            return group, group.join(step)

    def _close(self, group: _Group[threading.Event]) -> None:
        with self._lock:
            if self._open.get(group.first.key) is group:
                del self._open[group.first.key]


class TaskGroups:
    """The open groups of all event loops. A task sends each request, so that any caller may be cancelled."""

    def __init__(self) -> None:
        self._open: dict[Hashable, _Group[asyncio.Task[None]]] = {}

    async def share(self, step: Share, run: Callable[[Steps[Results]], Awaitable[Results]]) -> SharedResult:
        """Return this vote's result, by its deadline. `run` waits for a connection, and carries out steps on it."""
        key = asyncio.get_running_loop(), step.key
        group = self._open.get(key)
        if group is None or not group.has_room:
            group = self._open[key] = self._start(key, step, run)
        position = group.join(step)
        try:
            await asyncio.wait([group.done], timeout=step.left_s)
            if not group.done.done():
                return _TIMED_OUT
            if not group.done.cancelled():
                group.done.result()  # raises what the sender has raised
            return group.result(position)
        finally:
            group.left_count += 1
            if group.left_count == len(group.votes):
                self._close(key, group)
                group.done.cancel()

    def _start(
        self, key: Hashable, step: Share, run: Callable[[Steps[Results]], Awaitable[Results]]
    ) -> "_Group[asyncio.Task[None]]":
        async def send() -> None:
            await asyncio.sleep(0)  # an eager task starts before `group` is set
            for _ in group.while_growing():
                await asyncio.sleep(0)
            group.results = await run(group.send(partial(self._close, key, group)))

        group = _Group(step, asyncio.create_task(send()))
        return group

    def _close(self, key: Hashable, group: "_Group[asyncio.Task[None]]") -> None:
        if self._open.get(key) is group:
            del self._open[key]
