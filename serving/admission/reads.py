"""Keeps costly reads from crowding out votes, and each other.

**The problem.** A request of 50 bytes can make a gateway call validators dozens of times, and check megabytes of
proofs. A turn on the event loop does not limit that: the work comes later, when the validators answer. A rate limit
would have to know the cost in advance, which depends on the size of blocks and on the speed of links.

**The solution** is a limit on concurrency, also called a bulkhead. A read needs one of a few *slots* before it calls
validators, and keeps it until its response is built. That bounds the calls under way, their memory, and the length of
the event loop's passes. `overload.Overload` has the slots, gives them to callers in turns, and has fewer while votes
wait.

**Invariants.**

1. A read has at most one slot, and never waits for a slot while it has one. So reads cannot deadlock.
2. A read is cancelled when its caller hangs up. So the code in it must be safe to cancel, and must store no record.
3. A task that several readers share goes on if they leave, but it keeps the slot of the read that started it
   (`keep_slot_for`). Otherwise a caller could start any amount of work by asking and hanging up.
4. A read has no slot while it waits for something slow that has a limit of its own, such as a recount or a slow
   download (`leave_slot`, `without_slot`). Otherwise a few such reads would block all others.

The functions here find the read in a context variable, and do nothing outside one. So the code that calls them also
serves votes, background jobs and commands.

**Example.** A caller asks for the result of a ranked election. Its read takes a slot, and fetches the proven tally.
The ballots still have to be counted, which is a shared job. So the read waits for that job without its slot, and then
queues for a slot again. If the caller hangs up meanwhile, the read ends, and the job goes on for the next caller.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from serving.admission.overload import Overload, ReadQueue, Ticket


@dataclass(slots=True)
class _Slot:
    """A slot in a queue. It is free again when its read has left it, and that read's shared tasks have ended."""

    queue: ReadQueue
    ticket: Ticket
    users: int = 1

    def leave(self) -> None:
        self.users -= 1
        if not self.users:
            self.queue.release(self.ticket, 1)


@dataclass(slots=True)
class _Read:
    overload: Overload
    ticket: Ticket
    task: asyncio.Task[Any] | None
    began_s: float
    slot: _Slot | None = None

    async def enter(self, queue: ReadQueue) -> None:
        await queue.acquire(self.ticket, 1)
        self.slot = _Slot(queue, self.ticket)


_READ: ContextVar[_Read | None] = ContextVar("read", default=None)


def _own_read() -> _Read | None:
    """The current read, but None in a task that it has started: that task inherits the variable, and may outlast it."""
    read = _READ.get()
    return read if read is not None and read.task is asyncio.current_task() else None


def is_for_reader() -> bool:
    """Whether the current task is a read, or was started by one."""
    return _READ.get() is not None


def read_began_s() -> float:
    """The `time.monotonic` at which the current read began; outside a read, the time now."""
    return time.monotonic() if (read := _own_read()) is None else read.began_s


@asynccontextmanager
async def reading(overload: Overload, ticket: Ticket) -> AsyncIterator[None]:
    """Run the `async with` block as a read, which has no slot yet. Do not nest these blocks.

    If the caller hangs up, this cancels the block and raises ConnectionResetError.
    """
    connection = ticket.connection
    if connection is None or ticket.is_gone:
        raise ConnectionResetError
    token = _READ.set(_Read(overload, ticket, asyncio.current_task(), time.monotonic()))
    scope = asyncio.timeout(None)  # tells our cancellation from any other, such as that of a server that stops
    try:
        async with scope:
            connection.cancel_read = lambda: scope.reschedule(0)
            yield
    except TimeoutError:
        if scope.expired():
            raise ConnectionResetError from None
        raise
    finally:
        connection.cancel_read = None
        leave_slot()
        _READ.reset(token)


async def take_slot(*, is_bulk: bool = False) -> None:
    """Wait until the current read has a slot, unless it has one already. Raises Overloaded or ConnectionError.

    Set `is_bulk` for a read of many items, such as a page of a list. These have slots of their own, so that a lookup
    of one item never waits behind them. A small slot does not do for either, so it is left first.
    """
    if (read := _own_read()) is None:
        return
    if read.slot is not None and read.slot.queue is read.overload.small_lookups:
        leave_slot()
    if read.slot is None:
        await read.enter(read.overload.bulk_reads if is_bulk else read.overload.lookups)


async def take_small_slot() -> None:
    """As `take_slot`, for a lookup that has a short response, and keeps no block while it waits for something else.

    There are more of these slots, since such a lookup mostly waits: for a slow link, or for a validator that stalls.
    """
    if (read := _own_read()) is not None and read.slot is None:
        await read.enter(read.overload.small_lookups)


def leave_slot() -> None:
    """Let the current read go on without a slot."""
    if (read := _own_read()) is not None and (slot := read.slot) is not None:
        read.slot = None
        slot.leave()


@asynccontextmanager
async def without_slot() -> AsyncIterator[None]:
    """Leave the current read's slot during the `async with` block, and then queue again. Raises as `take_slot`."""
    read = _own_read()
    if read is None or read.slot is None:
        yield
        return
    queue = read.slot.queue
    leave_slot()
    yield
    await read.enter(queue)


def keep_slot_for(task: asyncio.Future[Any]) -> None:
    """Keep the current read's slot occupied until a shared task that it has started is done."""
    if (read := _READ.get()) is not None and (slot := read.slot) is not None:
        slot.users += 1
        task.add_done_callback(lambda _: slot.leave())
