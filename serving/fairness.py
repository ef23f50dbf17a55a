"""Shares limited resources fairly, so that no client can take all the capacity or monopolise a lock."""

import asyncio
import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextvars import ContextVar
from itertools import chain
from typing import Generic, TypeVar

Item = TypeVar("Item")
Result = TypeVar("Result")
SLICE_S = 0.002  # after this many seconds of work, a Budget yields to the event loop

CLIENT: ContextVar[str] = ContextVar("client", default="")
"""The client whose request is being served: an IP address, or an API key's name."""

ANSWER_STARTED: ContextVar[bool] = ContextVar("answer_started", default=False)
"""Whether the current request's answer is partly built, and so already uses memory."""
# A request with a partly built answer holds memory, so it skips ahead in its client's queue. At most this many requests
# stay in front of it.
AHEAD_MAX = 3


class FairSlots:
    """A pool of `places` slots that clients share.

    A client that holds less than an equal share gets a slot even if the pool is full, so no client can lock out
    another. The limit is therefore soft. In total, 4 clients can hold about 2 * `places` slots, and 256 clients can
    hold about 6 * `places` slots.
    """

    def __init__(self, places: int) -> None:
        self._places = places
        self._taken = 0
        self._held: Counter[str] = Counter()

    def take(self, client: str) -> bool:
        """Take a slot for the client. Returns False if the pool is full and the client already has its share."""
        held = self._held[client]  # reading a Counter adds no entry
        if self._taken >= self._places and held >= self._places // (len(self._held) + (held == 0)):
            return False
        self._held[client] += 1
        self._taken += 1
        return True

    def give_back(self, client: str) -> None:
        """Free a slot that the client holds."""
        self._taken -= 1
        self._held[client] -= 1
        if not self._held[client]:
            del self._held[client]


class Allowance:
    """An amount, such as of memory, that requests borrow from while they are being answered."""

    def __init__(self, amount: int) -> None:
        self._left = amount

    def take(self, amount: int) -> bool:
        """Borrow an amount. Returns False, and takes nothing, if less than that is left."""
        if amount > self._left:
            return False
        self._left -= amount
        return True

    def give_back(self, amount: int) -> None:
        """Return what `take` has lent."""
        self._left += amount


class FairQueue(Generic[Item]):
    """A queue that serves clients in turns (round-robin), and each client's items in the order of arrival.

    A request with a partly built answer skips ahead in its client's queue (see AHEAD_MAX).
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
        items.insert(AHEAD_MAX if ANSWER_STARTED.get() else len(items), item)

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


class FairLock:
    """A lock that is granted to clients in round-robin order."""

    def __init__(self) -> None:
        self._is_held = False
        self._waiting: FairQueue[asyncio.Future[None]] = FairQueue()

    def locked(self) -> bool:
        """Whether the lock is held."""
        return self._is_held

    async def acquire(self) -> None:
        """Wait for the lock."""
        if not self._is_held:
            self._is_held = True
            return
        future = asyncio.get_running_loop().create_future()
        self._waiting.put(future)
        try:
            await future
        except asyncio.CancelledError:
            if future.done() and not future.cancelled():  # this task got the lock just before it was cancelled
                self.release()
            raise

    def release(self) -> None:
        """Hand the lock over to the next waiter, if there is one."""
        while self._waiting:
            future = self._waiting.take()
            if not future.done():
                future.set_result(None)
                return
        self._is_held = False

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
        """`is_contended` returns whether urgent work is waiting. The budget is charged only if it returns True.

        Work that would make the next holder pause for longer than `pause_s_max` is not charged.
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
        rest_s = self._full_at_s - self._burst_s / self._share - time.monotonic()
        if rest_s > 0 or self._since_yield_s >= SLICE_S:
            self._since_yield_s = 0.0
            try:
                await asyncio.sleep(max(rest_s, 0))
            except asyncio.CancelledError:
                self.release()
                raise

    def spend(self, seconds: float) -> None:
        """Record how long the holder has worked."""
        if self._is_contended():
            now_s = time.monotonic()
            latest_s = now_s + self._burst_s / self._share + self._pause_s_max
            self._full_at_s = min(max(self._full_at_s, now_s) + seconds / self._share, latest_s)
        self._since_yield_s += seconds

    async def run(self, work: Callable[[], Result], thread: Executor | None = None) -> Result:
        """Run `work` in a thread, under the lock, and return its result."""

        def timed() -> Result:
            began_s = time.monotonic()
            try:
                return work()
            finally:
                self.spend(time.monotonic() - began_s)

        async with self:
            return await asyncio.get_running_loop().run_in_executor(thread, timed)
