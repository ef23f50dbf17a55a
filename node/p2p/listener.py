"""Accepts TCP connections and performs their TLS handshakes. Limits the number of concurrent handshakes."""

import asyncio
import logging
import socket
from collections.abc import Callable

from chain.errors import describe
from node.p2p.connection import PeerConnection, monotonic_ms
from node.p2p.policy import NetworkPolicy
from node.p2p.tls import Credentials
from serving.process.tasks import BackgroundTasks

BACKLOG = 128
REPORT_EVERY_MS = 10_000
ACCEPT_RETRY_S = 0.1
_log = logging.getLogger(__name__)


class PeerListener:
    """Listens for peers. It replaces asyncio's server, which cannot count connections that are still in a handshake."""

    def __init__(
        self,
        bind: tuple[str, int],
        policy: NetworkPolicy,
        credentials: Callable[[], Credentials],
        make_connection: Callable[[], PeerConnection],
    ) -> None:
        self._bind = bind
        self._policy = policy
        self._credentials = credentials
        self._make_connection = make_connection
        self._socket: socket.socket | None = None
        self.port = bind[1]
        """The listening TCP port. If it is 0, `start` replaces it with the port that the system chose."""
        self._retry_timer: asyncio.TimerHandle | None = None  # set after a failed `accept`
        self._handshakes = BackgroundTasks()
        self._refusals = 0  # refused connections since the last log line
        self._reported_ms: int | None = None

    async def start(self) -> None:
        """Bind and listen. Raises OSError when the address cannot be bound."""
        host, port = self._bind
        loop = asyncio.get_running_loop()
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        family, _, _, _, address = found[0]
        self._socket = socket.create_server((str(address[0]), port), family=family, backlog=BACKLOG)
        self._socket.setblocking(False)
        self.port = int(self._socket.getsockname()[1])
        self._watch(self._socket)

    async def stop(self) -> None:
        """Stop listening, and end the handshakes that are under way."""
        if self._retry_timer is not None:
            self._retry_timer.cancel()
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
        # Let new tasks start first. A task that is cancelled before it starts would leak its socket.
        await asyncio.sleep(0)
        await self._handshakes.stop()

    def _watch(self, listening: socket.socket) -> None:
        asyncio.get_running_loop().add_reader(listening, self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        try:
            accepted, _ = listening.accept()
        except (BlockingIOError, InterruptedError):
            return
        except OSError as error:  # too many open files, or the client disconnected before `accept`
            self.refused(f"cannot accept a connection: {error}")
            loop = asyncio.get_running_loop()
            loop.remove_reader(listening)
            self._retry_timer = loop.call_later(ACCEPT_RETRY_S, self._watch, listening)
            return
        if len(self._handshakes) >= self._policy.handshakes_max:
            accepted.close()
            self.refused(f"too many handshakes in progress ({len(self._handshakes)})")
            return
        accepted.setblocking(False)
        self._handshakes.spawn(self._handshake(accepted))

    async def _handshake(self, accepted: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                self._make_connection,
                accepted,
                ssl=self._credentials().server,
                ssl_handshake_timeout=self._policy.handshake_ms_max / 1000,
            )
        except OSError as error:  # TLS errors and timeouts are of this type, too
            self.refused(f"no TLS session: {describe(error)}")
        except Exception:  # an untrusted client that triggers a bug must not end this process
            _log.exception("internal error while accepting a connection")

    def refused(self, reason: str) -> None:
        """Log a refused connection, at most once every ten seconds."""
        self._refusals += 1
        now_ms = monotonic_ms()
        if self._reported_ms is not None and now_ms - self._reported_ms < REPORT_EVERY_MS:
            return
        _log.warning("refused %d connection(s); latest reason: %s", self._refusals, reason)
        self._refusals = 0
        self._reported_ms = now_ms
