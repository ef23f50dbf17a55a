"""Shares limited resources among clients, so that one client cannot shut out the others.

**The problem.** A server has only so many WebSockets, so much memory and so much CPU time, and anybody may ask for
them. A limit protects the server, but it also tells an attacker how much to take in order to leave nothing.

**Why the obvious solutions fail.** `asyncio.Lock` and `asyncio.Semaphore` serve first come, first served. A client with
1,000 waiting requests then puts 1,000 requests in front of everybody else. A fixed quota for each client avoids that,
but wastes the server in the usual case, in which one backend is the only client.

**The solution** is fair queueing (Nagle, RFC 970): each client has a queue of its own, and the queues are served
round-robin. A lone client gets everything, and each of n busy clients gets every n-th turn. A server names the client
once for each request, in the context variable CLIENT, so that the code in between need not pass it on.

    class       shares                                     when it is used up
    FairQueue   the order of service                       (it has no limit; its user must have one)
    Allowance   a sum, usually of bytes                    the request waits in a FairQueue, or is refused
    FairLock    one lock                                   the request waits in a FairQueue
    Budget      one lock, and a fraction of a core         the same, and the next holder first pauses
    FairSlots   what a client may keep as long as it       nobody waits, since nothing may ever become free. Only
                likes, such as a WebSocket                 clients that already have an equal share are refused

**Invariants.**

1. With `FairQueue.take`, a client's first item waits for at most one item of each other client.
2. An Allowance never lends more than its total, and a lock has at most one holder. A cancelled waiter holds nothing.
3. FairSlots never refuses a client that has less than an equal share. The price is that its limit is soft.
4. Queues and slots keep no state for a client that neither waits nor holds anything.

All this is for one event loop, and is not thread-safe. An attacker with many addresses counts as many clients.

**Example.** A Budget has a share of 0.2 and no burst. While it is held, client A queues the requests a1, a2 and a3, and
then client B queues b1. They get the lock in the order a1, b1, a2, a3. Request a1 works for 10 ms, and reports that
with `spend`. So b1 gets the lock, but pauses for 10 / 0.2 = 50 ms before it begins. The event loop has those 50 ms for
urgent work, such as consensus.
"""

import asyncio
import math
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Executor
from contextlib import asynccontextmanager
from contextvars import ContextVar
from itertools import chain
from typing import Generic, TypeVar

from serving.process.tasks import mark_retrieved

Item = TypeVar("Item")
Result = TypeVar("Result")
SLICE_S = 0.002  # after this many seconds of work, a Budget yields to the event loop

CLIENT: ContextVar[str] = ContextVar("client", default="")
"""The client whose request is being served: an IP address, or an API key's name."""

RESPONSE_STARTED: ContextVar[bool] = ContextVar("response_started", default=False)
"""Whether the current request's response is partly built, and so already uses memory."""
# A request with a partly built response holds memory, so it skips ahead in its client's queue. At most this many
# requests stay in front of it.
AHEAD_MAX = 3


class FairSlots:
    """A pool of `size` slots that clients share. A slot may also stand for one byte.

    A client that holds less than an equal share gets a slot even if the pool is full, so no client can lock out
    another. The limit is therefore soft. In total, 4 clients can hold about 2 * `size` slots, and 256 clients can
    hold about 6 * `size` slots.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._taken = 0
        self._held: Counter[str] = Counter()

    def take(self, client: str, count: int = 1) -> bool:
        """Take `count` > 0 slots. Returns False if the pool is full and the client already has its share."""
        held = self._held[client]  # reading a Counter adds no entry
        if self._taken >= self._size and held >= self._size // (len(self._held) + (held == 0)):
            return False
        self._held[client] += count
        self._taken += count
        return True

    def left_if_alone(self, client: str) -> int:
        """The slots that would be free if no other client held any. It may be negative."""
        return self._size - self._held[client]

    def give_back(self, client: str, count: int = 1) -> None:
        """Free slots that the client holds."""
        self._taken -= count
        self._held[client] -= count
        if not self._held[client]:
            del self._held[client]


class FairQueue(Generic[Item]):
    """A queue that serves clients in turns (round-robin), and each client's items in the order of arrival.

    A request with a partly built response skips ahead in its client's queue (see AHEAD_MAX).
    """

    def __init__(self) -> None:
        self._by_client: dict[str, deque[Item]] = {}  # each client's items; the first client is served next

    def __bool__(self) -> bool:
        return bool(self._by_client)

    def __contains__(self, client: str) -> bool:
        return client in self._by_client

    def __iter__(self) -> Iterator[Item]:
        return chain.from_iterable(self._by_client.values())

    def put(self, item: Item, client: str | None = None) -> None:
        """Add an item of a client, by default of the current one."""
        client = CLIENT.get() if client is None else client
        if (items := self._by_client.get(client)) is None:
            items = self._by_client[client] = deque()
        items.insert(AHEAD_MAX if RESPONSE_STARTED.get() else len(items), item)

    def take(self) -> Item:
        """Remove and return the next item. Raises StopIteration if there is none."""
        client = self.next_client()
        item = self.take_in_turn()
        self.end_turn(client)
        return item

    def next_client(self) -> str:
        """The client whose turn it is. Raises StopIteration if there is none."""
        return next(iter(self._by_client))

    def take_in_turn(self, *, newest: bool = False) -> Item:
        """Remove and return the oldest or newest item of the next client, whose turn goes on if it has more."""
        client = next(iter(self._by_client))
        items = self._by_client[client]
        if len(items) == 1:
            del self._by_client[client]
        return items.pop() if newest else items.popleft()

    def end_turn(self, client: str) -> None:
        """Move a client to the back of the queue."""
        if (items := self._by_client.pop(client, None)) is not None:
            self._by_client[client] = items

    def remove(self, is_unwanted: Callable[[Item], bool]) -> list[Item]:
        """Remove and return the unwanted items. Clients keep their places."""
        removed: list[Item] = []
        for client, items in list(self._by_client.items()):
            kept: deque[Item] = deque()
            for item in items:
                (removed if is_unwanted(item) else kept).append(item)
            if kept:
                self._by_client[client] = kept
            else:
                del self._by_client[client]
        return removed


class Allowance:
    """A hard limit on a sum, usually of bytes, that requests borrow from: a weighted semaphore with a fair queue.

    Call `wait` or `borrow` only while holding nothing of it. Otherwise two requests that each hold half, and each wait
    for more, would deadlock. A holder who needs more calls `take`, and gives up if that fails.

    Waiting clients take turns. While the request whose turn it is does not fit, those behind it wait, too, so that a
    stream of small requests cannot starve a large one.

    Attributes:
        total: the limit.
        left: how much of it is not lent.
    """

    def __init__(self, total: int) -> None:
        self.total = total
        self.left = total
        self._waiting: FairQueue[tuple[int, asyncio.Future[None]]] = FairQueue()

    def take(self, amount: int) -> bool:
        """Borrow an amount at once, ahead of all who wait. Returns False, and takes nothing, if less is left."""
        if amount > self.left:
            return False
        self.left -= amount
        return True

    async def wait(self, amount: int) -> None:
        """Borrow an amount, in the current CLIENT's turn. If this is cancelled, nothing is borrowed.

        Raises ValueError if the amount exceeds `total`, since it would never fit.
        """
        if amount > self.total:
            raise ValueError(f"amount: expected at most {self.total}, not {amount}")
        if not self._waiting and self.take(amount):
            return
        granted = asyncio.get_running_loop().create_future()
        self._waiting.put((amount, granted))
        try:
            await granted
        except asyncio.CancelledError:
            # The amount may have been granted just before the cancellation. If not, the next request may fit now.
            self.give_back(0 if granted.cancelled() else amount)
            raise

    def give_back(self, amount: int) -> None:
        """Return what was borrowed, or a part of it, and lend to those who wait."""
        self.left += amount
        while self._waiting:
            wanted, granted = next(iter(self._waiting))
            if not granted.cancelled():
                if not self.take(wanted):
                    return
                granted.set_result(None)
            self._waiting.take()

    @asynccontextmanager
    async def borrow(self, amount: int, timeout_s: float | None) -> AsyncIterator[None]:
        """Hold an amount during an `async with` block. Raises TimeoutError after waiting `timeout_s`, or as `wait`."""
        async with asyncio.timeout(timeout_s):
            await self.wait(amount)
        try:
            yield
        finally:
            self.give_back(amount)


class FairLock:
    """A lock that is granted to clients in round-robin order: an `Allowance` of one."""

    def __init__(self) -> None:
        self._permit = Allowance(1)

    def locked(self) -> bool:
        """Whether the lock is held."""
        return not self._permit.left

    async def acquire(self) -> None:
        """Wait for the lock, in the current CLIENT's turn."""
        if not self._permit.take(1):  # a free lock has no waiters, so this overtakes nobody
            await self._permit.wait(1)

    def release(self) -> None:
        """Hand the lock over to the next waiter, if there is one."""
        self._permit.give_back(1)

    async def pass_through(self) -> None:
        """Hold the lock for one pass of the event loop. So one caller of this goes on in each pass, in turns."""
        async with self:
            await asyncio.sleep(0)

    async def __aenter__(self) -> None:
        await self.acquire()

    async def __aexit__(self, *_error: object) -> None:
        self.release()


class Budget(FairLock):
    """A lock that throttles expensive work to the fraction `share` of a core, by pausing between uses.

    Without this limit, one caller's long requests would delay the process's urgent work. After an idle period, up to
    `burst_s` seconds of work can run without a pause.

    The budget counts elapsed time, not CPU time. When the cores are busy, throttled work therefore gets less CPU time,
    and urgent work gets more.
    """

    def __init__(
        self,
        share: float,
        burst_s: float = 1.0,
        is_contended: Callable[[], bool] = lambda: True,
        pause_s_max: float = math.inf,
    ) -> None:
        """`is_contended` returns whether urgent work is waiting.

        While it is not, work uses up the burst, but runs up no debt. So a busy holder never pauses then, and is held to
        its share from the moment at which urgent work arrives.

        No holder pauses for longer than `pause_s_max` seconds: any debt beyond that is forgiven.
        """
        super().__init__()
        self._pause_s_max = pause_s_max
        self._share = share
        self._burst_s = burst_s
        self._is_contended = is_contended
        self._full_at_s = 0.0  # the monotonic time at which the budget will be fully replenished
        self._since_yield_s = 0.0  # seconds of work since the last yield to the event loop

    async def acquire(self) -> None:
        """Wait for the lock. If the budget is overdrawn, also wait until it has recovered."""
        await super().acquire()
        try:
            await self._pause()
        except asyncio.CancelledError:
            self.release()
            raise

    async def _pause(self) -> None:
        # This is a token bucket, stored as the time at which it will be full. Filling an empty bucket takes
        # burst_s / share seconds. If that time lies further ahead, the bucket is overdrawn by the difference.
        pause_s = self._full_at_s - self._burst_s / self._share - time.monotonic()
        if pause_s > 0 or self._since_yield_s >= SLICE_S:
            self._since_yield_s = 0.0
            await asyncio.sleep(max(pause_s, 0))

    def spend(self, seconds: float) -> None:
        """Record how long the holder has worked."""
        self._charge(seconds, may_owe=self._is_contended())

    def _charge(self, seconds: float, *, may_owe: bool) -> None:
        now_s = time.monotonic()
        full_at_s = max(self._full_at_s, now_s) + seconds / self._share
        latest_s = now_s + self._burst_s / self._share + (self._pause_s_max if may_owe else 0.0)
        self._full_at_s = max(self._full_at_s, min(full_at_s, latest_s))
        self._since_yield_s += seconds

    async def run(self, work: Callable[[], Result], thread: Executor | None = None) -> Result:
        """Run `work` in a thread, under the lock, and return its result.

        A thread cannot be stopped. So if this is cancelled, the lock stays held until `work` has ended. Nor
        can it give way when urgent work arrives, so work that outlasts SLICE_S runs up debt even if nothing competes.
        """

        took_s = 0.0

        def timed() -> Result:
            nonlocal took_s
            began_s = time.monotonic()
            try:
                return work()
            finally:
                took_s = time.monotonic() - began_s

        def end(done: asyncio.Future[Result]) -> None:
            self._charge(took_s, may_owe=took_s > SLICE_S or self._is_contended())
            self.release()
            mark_retrieved(done)

        await self.acquire()
        running = asyncio.get_running_loop().run_in_executor(thread, timed)
        running.add_done_callback(end)
        await asyncio.wait((running,))
        return running.result()
