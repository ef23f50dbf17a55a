"""Keeps the kernel's queue of new connections empty, and sets up a few of them in each pass of the event loop.

uvloop accepts one connection for each pass. While passes are long, the others would wait in the kernel, where no limit
sees them, and then be served oldest first: after their clients have given up.
"""

import asyncio
import socket
import time
from collections.abc import Callable

from serving.admission.fairness import FairQueue
from serving.process.tasks import call_later

ACCEPTS_MAX = 1_024  # in one pass; each takes some microseconds
SET_UPS_MAX = 48  # in one pass; each costs about as much as a vote
# A connection takes a file before the guard can refuse it, or evict another. So only this many exceed its limit.
BEYOND_LIMIT_MAX = 64
STANDING_S = 0.5  # connections that have waited longer come faster than they can be set up, so the newest go first


class Acceptor:
    """The listening sockets of one server. The event loop accepts a lone connection, and this class all behind it.

    Args:
        factory: makes the protocol of each connection.
        room: returns how many more connections the server's limit allows.
    """

    def __init__(self, factory: Callable[[], asyncio.Protocol], room: Callable[[], int]) -> None:
        self._factory = factory
        self._room = room
        self._server: asyncio.Server | None = None
        self.sockets: list[socket.socket] = []  # duplicates of the event loop's
        self._held: FairQueue[tuple[socket.socket, float]] = FairQueue()  # by address, with the time of acceptance
        self._held_count = 0
        self._setting_up: set[asyncio.Task[None]] = set()
        self._is_due = False

    async def listen(self, host: str, port: int, backlog: int) -> None:
        """Listen on each address of `host`. Raises OSError if the port is taken."""
        self._server = await asyncio.get_running_loop().create_server(self._on_connection, host, port, backlog=backlog)
        self.sockets = [socket.fromfd(one.fileno(), one.family, one.type) for one in self._server.sockets]
        for listening in self.sockets:
            listening.setblocking(False)

    def _on_connection(self) -> asyncio.Protocol:
        if not self._is_due:
            self._accept_waiting()
            self._go_on()
        return self._factory()

    def _go_on(self) -> None:
        self._is_due = bool(self._held)
        if self._is_due:
            call_later(0, self._set_up_some)

    def _accept_waiting(self) -> None:
        for listening in self.sockets:
            for _ in range(ACCEPTS_MAX):
                is_full = self._held_count + len(self._setting_up) >= self._room() + BEYOND_LIMIT_MAX
                if is_full and not self._is_standing():
                    return
                try:
                    accepted, peer = listening.accept()
                except OSError:  # none waits. The event loop meets and handles any other error, too
                    break
                if is_full:  # its client has probably left
                    self._take(newest=False).close()
                address = peer[0] if peer else ""  # macOS may give none for a connection that was reset
                self._held.put((accepted, time.monotonic()), address)
                self._held_count += 1

    def _is_standing(self) -> bool:
        """Whether the address whose turn it is has a connection that has waited too long."""
        return bool(self._held) and time.monotonic() - next(iter(self._held))[1] > STANDING_S

    def _take(self, *, newest: bool) -> socket.socket:
        self._held_count -= 1
        return self._held.take_in_turn(newest=newest)[0]

    def _set_up_some(self) -> None:
        self._accept_waiting()
        for _ in range(min(SET_UPS_MAX, self._held_count)):
            address = self._held.next_client()
            task = asyncio.create_task(self._set_up(self._take(newest=self._is_standing())))
            self._held.end_turn(address)
            self._setting_up.add(task)
            task.add_done_callback(self._setting_up.discard)
        self._go_on()

    async def _set_up(self, accepted: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(self._factory, accepted)
        except OSError:  # the client has left already
            accepted.close()

    async def close(self) -> None:
        """Stop listening, and wait until the connections that were accepted have reached their protocol."""
        while self.sockets:
            self.sockets.pop().close()
        if self._server is not None:
            await stop_listening(self._server)
        while self._held or self._setting_up:  # noqa: ASYNC110 - this takes only a few passes
            await asyncio.sleep(0)


async def stop_listening(server: asyncio.Server) -> None:
    """Close a listening socket, but first let asyncio finish setting up the connections that it has just accepted.

    Otherwise asyncio leaks the sockets of those connections (python/cpython, gh-109564).
    """
    loop = asyncio.get_running_loop()
    for listening in server.sockets:
        loop.remove_reader(listening.fileno())  # stops accepting; has no effect on uvloop
    await asyncio.sleep(0)
    server.close()
