"""Bounds a client's connections: how many are open, how many stay idle, and for how long.

Nothing here does I/O. A client waits for its attempt's turn, opens a connection if none is idle, and closes those that
are handed back to it.
"""

import threading
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from typing import Generic, Protocol, TypeVar

from psephos_client.pool import Gateway

Connection = TypeVar("Connection")

CONNECTIONS_MAX = 128  # to all gateways together: half of the files that a process on macOS may open
IDLE_MAX = 4  # to a gateway with which no attempt is under way
IDLE_S_MAX = 30  # a gateway closes an idle connection after 75 s


class Turn(Protocol):
    """An attempt's claim on a slot: an `Event` of `threading` or of `asyncio`, which is set once it has the slot."""

    def set(self) -> None: ...


class _OfGateway(Generic[Connection]):
    """The attempts and the idle connections of one gateway."""

    def __init__(self) -> None:
        # These three have the id of each attempt's thread.
        self.waiting = OrderedDict[Turn, int]()
        self.waiting_polls = OrderedDict[Turn, int]()
        self.active: dict[Turn, int] = {}
        self.active_polls = set[Turn]()  # a subset of `active`
        self.idle = deque[tuple[float, Connection]]()  # each with the time at which it expires, oldest first

    def forget(self, turn: Turn) -> None:
        self.waiting.pop(turn, None)
        self.waiting_polls.pop(turn, None)
        self.active.pop(turn, None)
        self.active_polls.discard(turn)


class Connections(Generic[Connection]):
    """The connections of one process, or of one event loop. `clock` gives monotonic seconds.

    Each gateway has an equal share of the slots, so one that hangs cannot take those of the others. Attempts get slots
    in the order of their arrival. With a `threading.Semaphore`, a busy thread could keep the waiting ones out for ever.

    Long polls have a queue of their own, and get at most half of the slots. Otherwise many calls that wait for a result
    would hold up all votes, and also the call that closes their election.
    """

    def __init__(self, gateways: Sequence[Gateway], clock: Callable[[], float]) -> None:
        self._of = {gateway: _OfGateway[Connection]() for gateway in gateways}
        self._slots = max(CONNECTIONS_MAX // len(gateways), 1)
        self._clock = clock
        self._lock = threading.RLock()  # a signal's handler may close the client while its thread holds this

    def enter(self, gateway: Gateway, turn: Turn, *, is_long_poll: bool = False) -> None:
        """Ask for a slot. `turn` is set at once if one is free, and otherwise later."""
        with self._lock:
            own = self._of[gateway]
            queue = own.waiting_polls if is_long_poll else own.waiting
            queue[turn] = threading.get_ident()
            self._admit(own)

    def serves_this_thread(self, gateway: Gateway) -> bool:
        """Whether an attempt of the calling thread has a slot.

        Greenlets have the same thread if gevent has not patched `threading`. Then one that waits would stop the others.
        """
        with self._lock:
            return threading.get_ident() in self._of[gateway].active.values()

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
        while len(own.active) < self._slots:
            if own.waiting_polls and len(own.active_polls) < self._slots / 2:
                turn, thread = own.waiting_polls.popitem(last=False)
                own.active_polls.add(turn)
            elif own.waiting:
                turn, thread = own.waiting.popitem(last=False)
            else:
                return
            own.active[turn] = thread
            turn.set()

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
