"""Gathers the votes of concurrent threads or tasks into groups, each of which is sent as one request.

`sharing` wants concurrent votes to share a request. But no caller knows whether other votes are about to come, and
waiting a fixed time for them would slow down every lone vote. So a group waits only for callers that are ready to run:

1. The first caller opens a group, and lets the other threads or tasks run. Those that vote join the group.
2. The group keeps letting them run until it is full, or until a turn brings no new vote.
3. The group asks for a connection. If all are in use, more votes may join while it waits.
4. The group closes and is sent. Each caller gets the result for its own vote.

For example, 250 tasks vote at the same moment, and a group has room for 100. They send three requests, with 100, 100
and 50 votes. A task that votes alone finds that nobody joins, and sends its vote without further delay.

While a connection is free, a group does not wait for the previous request to end. That request lasts until its votes
are final, so the waiting votes would miss a block that they could have been in.

`ThreadGroups` serves `Client`, and `TaskGroups` serves `AsyncClient`. Both carry out the step `pool.Share`.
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

# A thread sleeps this long to let others run. The value only has to be above 0: after `time.sleep(0)`, Python 3.10
# takes the GIL back before another thread has woken up. There, 512 threads sent 3,072 votes in 2,497 requests with a
# sleep of 0, and in 167 requests with this one.
YIELD_S = 1e-6
# The result for a caller whose deadline passes while it waits for its group. Its vote may have reached the gateway.
_TIMED_OUT = NoResponse("TimeoutError", was_sent=True)


@dataclass(eq=False)
class _Group(Generic[Done]):
    """The votes that share one request, and later their results."""

    first: Share  # the step of the caller that opened the group
    done: Done  # what the callers wait for: an event among threads, or the sending task
    thread: int = 0  # the id of the first caller's thread; only `ThreadGroups` uses it
    votes: list[bytes] = field(default_factory=list)
    results: Results = field(default_factory=list)
    is_sent: bool = False
    gone_count: int = 0  # how many callers have stopped waiting; only `TaskGroups` uses it

    @property
    def has_room(self) -> bool:
        return len(self.votes) < self.first.votes_max

    def join(self, step: Share) -> int:
        """Add a vote, and return its position."""
        self.votes.append(step.vote)
        return len(self.votes) - 1

    def while_growing(self) -> Iterator[None]:
        """Yield once for each turn that other callers get: until the group is full, or a turn has added no vote."""
        count = 0
        while count < len(self.votes) and self.has_room:
            count = len(self.votes)
            yield

    def send(self, close: Callable[[], None]) -> Steps[Results]:
        """The steps that close the group to further votes, and send its request.

        A generator runs nothing until it is started, and a client starts this one only after the wait for a connection.
        So votes can join during that wait.
        """
        close()
        self.is_sent = True
        return (yield from self.first.send(self.votes))

    def result(self, position: int) -> SharedResult:
        """The result for the vote at this position.

        There are no results if the sender was interrupted, for example by `gevent.Timeout`. Each of the other callers
        then sends its vote alone.
        """
        return self.results[position] if self.results else SendAlone(may_be_kept=self.is_sent)


class ThreadGroups:
    """The open groups of one process. The thread that opens a group also sends its request."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[Hashable, _Group[threading.Event]] = {}

    def share(self, step: Share, run: Callable[[Steps[Results]], Results]) -> SharedResult:
        """Put a vote into a group, and return the vote's result by the call's deadline.

        If this thread opens the group, it calls `run`, which waits for a connection and carries out the steps on it.
        """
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
        """Join the open group, or else open the caller's `own`. Returns the group, and the vote's position in it.

        A caller never joins a group that its own thread has opened. That case arises with greenlets, if gevent has not
        patched `threading`. Waiting would then block the whole thread, and with it the greenlet that has to send the
        request.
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
    """The open groups of all event loops in one process.

    Each group's request is sent by a task of its own. So any caller can be cancelled, even the first, without harm to
    the others. The request is cancelled only when no caller waits for it any more.
    """

    def __init__(self) -> None:
        self._open: dict[Hashable, _Group[asyncio.Task[None]]] = {}

    async def share(self, step: Share, run: Callable[[Steps[Results]], Awaitable[Results]]) -> SharedResult:
        """Put a vote into a group, and return the vote's result by the call's deadline.

        If this caller opens the group, the group's task calls `run`, which waits for a connection and carries out the
        steps.
        """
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
            group.gone_count += 1
            if group.gone_count == len(group.votes):
                self._close(key, group)
                group.done.cancel()

    def _start(
        self, key: Hashable, step: Share, run: Callable[[Steps[Results]], Awaitable[Results]]
    ) -> "_Group[asyncio.Task[None]]":
        async def send() -> None:
            await asyncio.sleep(0)  # with an eager task factory, this runs before `group` below is assigned
            for _ in group.while_growing():
                await asyncio.sleep(0)
            group.results = await run(group.send(partial(self._close, key, group)))

        group = _Group(step, asyncio.create_task(send()))
        return group

    def _close(self, key: Hashable, group: "_Group[asyncio.Task[None]]") -> None:
        if self._open.get(key) is group:
            del self._open[key]
