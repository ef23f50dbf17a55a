"""Limits a client's connections: how many are open, how many stay idle, and for how long.

Each connection needs a file descriptor. If 1,000 concurrent calls each opened a connection and kept it, the backend's
process might be unable to open any file afterwards. So an attempt first needs a *slot*, which is the right to use one
connection, and waits in a queue if none is free.

For example, a client with two gateways has 64 slots for each. Long polls may hold 32 of them. Long polls and votes
together may hold 60, so that 4 remain for other calls.

Nothing here does I/O. The client waits for its slot, opens a connection if none is idle, and closes the connections
that `leave` and `take_idle` return.
"""

import itertools
import threading
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Sequence
from typing import Generic, NamedTuple, Protocol, TypeVar

from psephos_client.pool import Gateway, Lane

Connection = TypeVar("Connection")

# The most connections to all gateways together: half of the 256 files that a process on macOS may open by default.
CONNECTIONS_MAX = 128
# How many of each gateway's slots votes and long polls must leave to other calls. The value is a guess.
SPARE_MAX = 4
# How many idle connections to a gateway are kept once no attempt to it is under way. The value is a guess.
IDLE_MAX = 4
# An idle connection is not used after this time. That is well before a gateway closes it, by default after 75 s.
IDLE_S_MAX = 30


class Turn(Protocol):
    """An attempt's claim on a slot: an `Event` of `threading` or of `asyncio`, which is set once it has the slot."""

    def set(self) -> None: ...


class _Attempt(NamedTuple):
    number: int  # in the order of arrival
    thread: int
    lane: Lane


class _OfGateway(Generic[Connection]):
    """The attempts and the idle connections of one gateway."""

    def __init__(self) -> None:
        self.waiting = {lane: OrderedDict[Turn, _Attempt]() for lane in Lane}
        self.active: dict[Turn, _Attempt] = {}
        self.active_counts = Counter[Lane]()
        self.idle = deque[tuple[float, Connection]]()  # each with the time at which it expires, oldest first

    def forget(self, turn: Turn) -> None:
        for queue in self.waiting.values():
            queue.pop(turn, None)
        if attempt := self.active.pop(turn, None):
            self.active_counts[attempt.lane] -= 1


class Connections(Generic[Connection]):
    """The connections of one process, or of one event loop. `clock` gives monotonic seconds.

    Each gateway has an equal share of the slots, so one that hangs cannot take those of the others. Attempts get slots
    in the order of their arrival. With a `threading.Semaphore`, a busy thread could keep the waiting ones out for ever.

    Long polls have a queue of their own, and get at most half of the slots. Otherwise many calls that wait for a result
    would hold up all votes, and also the call that closes their election. A vote holds its slot until the next block.
    So votes and long polls together leave a few slots free, and a read need not wait for that block.
    """

    def __init__(self, gateways: Sequence[Gateway], clock: Callable[[], float]) -> None:
        self._of = {gateway: _OfGateway[Connection]() for gateway in gateways}
        self._slots = max(CONNECTIONS_MAX // len(gateways), 1)
        self._spare = min(SPARE_MAX, self._slots // 4)
        self._numbers = itertools.count()
        self._clock = clock
        self._lock = threading.RLock()  # a signal's handler may close the client while its thread holds this

    def enter(self, gateway: Gateway, turn: Turn, lane: Lane = Lane.OTHER) -> None:
        """Ask for a slot. `turn` is set at once if one is free, and otherwise later."""
        with self._lock:
            own = self._of[gateway]
            own.waiting[lane][turn] = _Attempt(next(self._numbers), threading.get_ident(), lane)
            self._admit(own)

    def serves_this_thread(self, gateway: Gateway) -> bool:
        """Whether another attempt of the calling thread holds a slot of this gateway.

        That happens with greenlets, if gevent has not patched `threading`. The caller must then not wait for a slot: it
        would block the whole thread, and with it the greenlets that could free one.
        """
        with self._lock:
            return threading.get_ident() in [attempt.thread for attempt in self._of[gateway].active.values()]

    def leave(self, gateway: Gateway, turn: Turn) -> list[Connection]:
        """Free the slot, or stop waiting for one. Returns the connections to close: expired and surplus ones."""
        with self._lock:
            self._of[gateway].forget(turn)
            self._admit(self._of[gateway])
            now_s = self._clock()
            needless = []
            for own in self._of.values():
                idle_max = self._slots if own.active else IDLE_MAX
                while own.idle and (len(own.idle) > idle_max or own.idle[0][0] <= now_s):
                    needless.append(own.idle.popleft()[1])
            return needless

    def _admit(self, own: _OfGateway[Connection]) -> None:
        while len(own.active) < self._slots and (queue := self._next_queue(own)):
            turn, attempt = queue.popitem(last=False)
            own.active[turn] = attempt
            own.active_counts[attempt.lane] += 1
            turn.set()

    def _next_queue(self, own: _OfGateway[Connection]) -> OrderedDict[Turn, _Attempt] | None:
        """The queue whose first attempt gets a free slot. It is empty or None if no attempt may have that slot."""
        polls = own.active_counts[Lane.LONG_POLL]
        if polls + own.active_counts[Lane.VOTES] >= self._slots - self._spare:
            return own.waiting[Lane.OTHER]
        if own.waiting[Lane.LONG_POLL] and polls < self._slots / 2:
            return own.waiting[Lane.LONG_POLL]
        queues = filter(None, (own.waiting[Lane.VOTES], own.waiting[Lane.OTHER]))
        return min(queues, key=lambda queue: next(iter(queue.values())).number, default=None)

    def borrow(self, gateway: Gateway) -> Connection | None:
        """Take the idle connection that was used last, so that surplus ones expire. Returns None if none is idle."""
        with self._lock:
            idle = self._of[gateway].idle
            return idle.pop()[1] if idle else None

    def keep(self, gateway: Gateway, connection: Connection) -> None:
        """Keep a connection that has brought a whole response for a later attempt."""
        with self._lock:
            self._of[gateway].idle.append((self._clock() + IDLE_S_MAX, connection))

    def take_idle(self) -> list[Connection]:
        """Take all idle connections, to close them."""
        with self._lock:
            idle = [connection for own in self._of.values() for _, connection in own.idle]
            for own in self._of.values():
                own.idle.clear()
            return idle
