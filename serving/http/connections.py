"""Limits a server's connections, and disconnects clients that send too slowly, stop reading or stay idle.

aiohttp's own timeouts start only once a request's headers have arrived. Without this guard, a client could stay
connected for ever by sending incomplete headers, or by never reading the response. Headers have a fixed time.
A body or a response may take as long as it moves at the least rate of `serving.network.link_estimate`.
"""

import asyncio
import contextlib
import fcntl
import heapq
import logging
import sys
import termios
import time
from collections import Counter
from collections.abc import Callable
from typing import cast

from aiohttp import web

from serving.admission.fairness import CLIENT, Allowance, Budget
from serving.http.websocket_frames import Frames
from serving.network.link_estimate import idle_since
from serving.process.stopping import StopSignal
from serving.process.tasks import cancel_and_wait, spawn, wait_at_most

log = logging.getLogger(__name__)

SWEEP_S = 0.5
LOOP_TURNS_TO_CLOSE = 4  # event loop iterations needed to refuse and close a new connection
SEARCHED_PER_EVICTION = 64  # one search of all connections chooses enough of them to cost only this much for each
BYTES_MAX = 256 << 20
# Each line of HTTP, such as a chunk's length, costs the parser microseconds, however short it is. A read with more
# lines than a request's headers have is parsed in slices, and all such reads together get only a share of a core.
# The lines in a body of declared length do not count, since the parser does not look at them.
LINES_AT_ONCE = 128
SLICE_BYTES = 2 << 10
SLICES_SHARE = 0.02
SLICES_BURST_S = 0.02
LARGE_READ_BYTES = 64 << 10  # after a read of this size, a WebSocket waits for the next pass of the event loop
LINE_S = 1e-6  # about what a line costs the parser and the reader of the body together

# Passes bytes to a protocol. If they begin a body of declared length, it returns how many of its bytes are to come.
Feed = Callable[[asyncio.Protocol, bytes], int]
# Frees what a protocol has parsed of an unfinished request, since its connection was aborted.
Drop = Callable[[asyncio.Protocol], None]


def _feed_plainly(protocol: asyncio.Protocol, data: bytes) -> int:
    protocol.data_received(data)
    return 0


class GuardedConnection(asyncio.Protocol):
    """Wraps the HTTP protocol of one connection, and records when the connection last made progress."""

    __slots__ = (
        "_body_bytes_left", "_drop", "_feed", "_guard", "_inner", "_parsing", "_unread_peak_bytes", "_unsent_bytes",
        "address", "cancel_read", "carried_bytes", "frames", "heard_at", "is_aborted", "is_queued", "is_uploading",
        "paused_at", "pipelined_bytes", "received_bytes", "requests", "since", "started", "transport", "unpacked_bytes",
        "unparsed", "yields_to_loop",
    )  # fmt: skip

    def __init__(self, guard: "ConnectionGuard", inner: asyncio.Protocol, feed: Feed, drop: Drop) -> None:
        self._guard = guard
        self._inner = inner
        self._feed = feed
        self._drop = drop
        self._body_bytes_left = 0  # of a body of declared length
        self.transport: asyncio.Transport | None = None
        self.requests = 0  # the number of requests in progress
        self.since = time.monotonic()  # when the last request ended, or from when the next one counts as silent
        self.started = True  # True while a request is arriving, and while a new connection awaits its first request
        self.received_bytes = 0  # the bytes of requests that are arriving or being answered
        self.carried_bytes = 0  # those of them that were left when the last request ended
        self.pipelined_bytes = 0  # see `ConnectionGuard.count_pipelined`
        self.unparsed = bytearray()  # received bytes that wait to be parsed in slices
        self._parsing: asyncio.Task[None] | None = None
        self.unpacked_bytes = 0  # the size of the current request's body after decompression, if it is compressed
        self.paused_at: float | None = None  # while responses wait for the client: from when it counts as not reading
        self._unsent_bytes = 0  # at the last `note_reading`
        self._unread_peak_bytes = 0  # see `measure_responses`
        self.address = ""  # the peer's IP address
        self.is_aborted = False  # the connection was aborted, and is not closed yet
        self.is_queued = (
            False  # its request waits for the CPU, and nothing of it is done: see `serving.admission.overload`
        )
        self.is_uploading = False  # its request waits for the rest of its body
        self.cancel_read: Callable[[], None] | None = None  # set while it is served a read: `serving.admission.reads`
        # Set only for a WebSocket. Slow readers of a WebSocket are disconnected by its handler, not by this guard.
        self.frames: Frames | None = None
        self.yields_to_loop = False  # see `_yield_to_loop`
        self.heard_at = self.since  # when a WebSocket's client last sent anything, or had read all that waited here

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's class is compatible, but not a subclass
        peer = transport.get_extra_info("peername")
        self.address = str(peer[0]) if isinstance(peer, tuple) and peer else ""
        if not self._guard.admit(self):
            self.transport.abort()
            return
        self._inner.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        self._guard.count_received(self, len(data))
        if self._parsing is None:
            data = self._parse_cheap_part(data)
        if data and not self.is_aborted:
            self.unparsed += data
            self._parsing = self._parsing or asyncio.create_task(self._parse_in_slices())

    def _yield_to_loop(self) -> None:
        """Stop reading until the next pass of the event loop.

        libuv reads up to 8 MB from each socket in one pass. aiohttp interrupts that for an HTTP body, but not within a
        WebSocket's message. A few fast senders could thus make every pass last for tenths of a second.
        """
        if self.transport is not None and not self.transport.is_closing() and self.transport.is_reading():
            self.transport.pause_reading()
            self.yields_to_loop = True
            asyncio.get_running_loop().call_soon(self.end_yield)

    def end_yield(self) -> None:
        """Read again after `_yield_to_loop`. Call this before you pause the transport, or that pause would end too."""
        if self.yields_to_loop and self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()
        self.yields_to_loop = False

    def _parse_cheap_part(self, data: bytes) -> bytes:
        """Parse a read of few lines, or else one request's headers and its body of declared length. Return the rest."""
        if self.frames is not None or _count_lines(data[self._body_bytes_left :]) <= LINES_AT_ONCE:
            self._parse(data)
            return b""
        if not self._body_bytes_left:
            headers, blank, rest = data.partition(b"\r\n\r\n")
            if blank and _count_lines(headers) <= LINES_AT_ONCE:
                self._parse(headers + blank)
                data = rest
        body = data[: self._body_bytes_left]
        rest = data[self._body_bytes_left :]
        if body:
            self._parse(body)
        return rest

    def _parse_waiting(self, count: int) -> bytes:
        piece = bytes(self.unparsed[:count])
        del self.unparsed[:count]
        self._parse(piece)
        return piece

    async def _parse_in_slices(self) -> None:
        CLIENT.set(self.address)
        try:
            while self.unparsed:
                async with self._guard.slices:
                    self._guard.slices.spend(LINE_S * _count_lines(self._parse_waiting(SLICE_BYTES)))
                if self._body_bytes_left and self.unparsed:
                    self._parse_waiting(self._body_bytes_left)
        except Exception:  # as the event loop does if `data_received` fails
            log.exception("a request could not be parsed, so its connection is closed")
            self._guard.abort(self)
        finally:
            self._parsing = None

    def _parse(self, data: bytes) -> None:
        if self.requests:  # a body, or a WebSocket's message
            self.since = idle_since(self.since, len(data), time.monotonic())
        if self.frames is not None:
            self._track_frames(self.frames, data)
        elif not self.requests and not self.started:
            self.started = True
            self.since = time.monotonic()
        if self._guard.is_admitted(self) and not self.is_aborted:
            self._body_bytes_left = max(self._feed(self._inner, data), self._body_bytes_left - len(data))
            if self.frames is not None and len(data) >= LARGE_READ_BYTES:
                self._yield_to_loop()

    def upgrade(self, early: bytes) -> None:
        """Treat the connection as a WebSocket from now on. `early` is the data that followed the upgrade request."""
        self.frames = Frames()
        self._track_frames(self.frames, early)

    def _track_frames(self, frames: Frames, data: bytes) -> None:
        """Track a WebSocket's message boundaries, and record when the current message began to arrive."""
        messages = frames.messages
        self.heard_at = time.monotonic()
        if not frames.feed(data):
            self._guard.abort(self)
            return
        if frames.messages != messages or not frames.is_mid_message:
            self._guard.reset_received(self)
            self.started = False
        if frames.is_mid_message and not self.started:
            self.started = True
            self.since = time.monotonic()

    def drop_parser(self) -> None:
        """Free what the parser of an aborted connection holds."""
        self._drop(self._inner)

    def eof_received(self) -> bool | None:
        return self._inner.eof_received() if self._guard.is_admitted(self) else None

    def connection_lost(self, error: Exception | None) -> None:
        self.unparsed.clear()
        if self._parsing is not None:
            self._parsing.cancel()
        if self.cancel_read is not None:
            self.cancel_read()
        if self._guard.release(self):
            self._inner.connection_lost(error)

    def pause_writing(self) -> None:
        self.paused_at = time.monotonic()
        self._unsent_bytes = 0
        self._guard.count_unread(self.unread_bytes)
        self.measure_responses()
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self.measure_responses()
        self.paused_at = None
        self.heard_at = time.monotonic()
        if not self.started:
            self.since = time.monotonic()  # it was not idle while it read
        self._inner.resume_writing()

    @property
    def waits_for_client(self) -> bool:
        """Whether the connection is idle, or its request has not arrived in full."""
        return not self.requests or self.is_uploading

    @property
    def unread_bytes(self) -> int:
        """Bytes of responses that wait here until the client reads them."""
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    def measure_responses(self) -> int:
        """The memory that unread responses take: the most `unread_bytes` seen since there were none.

        A response is freed only when its last byte is sent, so reading most of it must not lower the count.
        """
        unread = self.unread_bytes
        self._unread_peak_bytes = max(self._unread_peak_bytes, unread) if unread else 0
        return self._unread_peak_bytes

    def note_reading(self, now: float) -> None:
        """Credit the client with what it has read since the last call."""
        if self.paused_at is not None and self.transport is not None:
            before, self._unsent_bytes = self._unsent_bytes, self.unread_bytes + _queued_in_kernel(self.transport)
            self.paused_at = idle_since(self.paused_at, max(0, before - self._unsent_bytes), now)

    def is_timed_out(self, now: float, sender_s: float, idle_s: float) -> bool:
        """Whether the connection has exceeded a time limit, and must end."""
        if self.frames is not None:
            if self.transport is not None and not self.transport.is_reading():
                self.since = now  # restart the timeout: the server is not reading while it answers earlier calls
            return self.started and now - self.since > sender_s
        if self.paused_at is not None:
            return now - self.paused_at > sender_s  # the client does not read its response
        if self.requests:
            return False
        return now - self.since > (sender_s if self.started else idle_s)


def _queued_in_kernel(transport: asyncio.Transport) -> int:
    """The bytes that the peer has not acknowledged (SIOCOUTQ, tcp(7)); 0 on systems that do not tell.

    Linux takes more from us only when a third of its buffer is free, which may take over 10 s at 1 Mbit/s.
    """
    try:
        return int.from_bytes(
            fcntl.ioctl(transport.get_extra_info("socket"), termios.TIOCOUTQ, bytes(4)), sys.byteorder
        )
    except (OSError, TypeError, ValueError):  # the last two: its socket is closed
        return 0


def _count_lines(data: bytes) -> int:
    return data.count(b"\r\n", 0, data.rfind(b"\r") + 2)  # searching for one byte is much faster, and skips most bodies


class ConnectionGuard:
    """Limits the connections of one server: each gets a `GuardedConnection` protocol.

    Args:
        connections_max: the maximum number of open connections.
        per_address_max: the maximum number of connections from one address (default: `connections_max`).
        sender_s: how long a client may take to send a request's headers, or be silent amid a body or a response.
        idle_s: how long a connection is kept between two requests.
        bytes_max: the limit on the total size of all requests in progress. The same limit applies separately to
            unread responses. Above either limit, the address that holds the most bytes loses its largest connection.
            It also limits the total size of decompressed bodies.
        stop: after this signal, each connection closes after its next response, so that a load balancer moves the
            client to another process.
    """

    def __init__(
        self,
        *,
        connections_max: int,
        sender_s: float,
        idle_s: float,
        per_address_max: int | None = None,
        bytes_max: int = BYTES_MAX,
        stop: StopSignal | None = None,
    ) -> None:
        self._max = connections_max
        self._sender_s = sender_s
        self.idle_s = idle_s
        self._per_address_max = connections_max if per_address_max is None else per_address_max
        self._bytes_max = bytes_max
        self._stop = stop
        self.received_bytes = 0
        self._unpacked = Allowance(bytes_max)
        self.slices = Budget(SLICES_SHARE, SLICES_BURST_S)
        self._connections: dict[GuardedConnection, None] = {}
        self._counts: Counter[str] = Counter()  # by address
        self._by_transport: dict[asyncio.BaseTransport | None, GuardedConnection] = {}
        # The next to evict, last first, each with its `since`: by address, and for all. Each sweep forgets them.
        self._to_evict: dict[str | None, list[tuple[GuardedConnection, float]]] = {}
        self._task: asyncio.Task[None] | None = None
        self._is_stopped = False
        self._unread_since_sweep_bytes = 0
        self._sweep_due = asyncio.Event()

    def __len__(self) -> int:
        return len(self._connections)

    def room(self) -> int:
        """How many more connections the limit allows."""
        return max(0, self._max - len(self._connections))

    @property
    def is_stopping(self) -> bool:
        """Whether the server is shutting down, and so closes each connection after its next response."""
        return self._stop is not None and self._stop.requested

    def end_if_stopping(self, response: web.StreamResponse) -> web.StreamResponse:
        """If the server is stopping, make `response` close its connection. Returns `response`."""
        if self.is_stopping and not response.prepared:
            response.force_close()
        return response

    def factory(
        self, make: Callable[[], asyncio.Protocol], feed: Feed = _feed_plainly, drop: Drop = lambda _: None
    ) -> Callable[[], GuardedConnection]:
        """Wrap a factory of HTTP protocols, so that each connection is guarded."""
        return lambda: GuardedConnection(self, make(), feed, drop)

    async def start(self) -> None:
        self._task = spawn(self._sweep(), forever=True)

    async def stop(self) -> None:
        """End all remaining connections, and refuse any that were accepted while the listening socket was closing."""
        self._is_stopped = True
        await cancel_and_wait(self._task)
        for connection in list(self._connections):
            self.abort(connection)
        for _ in range(LOOP_TURNS_TO_CLOSE):
            await asyncio.sleep(0)

    def admit(self, connection: GuardedConnection) -> bool:
        """Admit a connection, evicting another if a limit is reached. Returns False if that is not possible."""
        if self._is_stopped:
            return False
        if self._counts[connection.address] >= self._per_address_max:
            if not self._evict_for(connection, connection.address):
                return False
        elif len(self._connections) >= self._max and not self._evict_for(connection, None):
            return False
        self._connections[connection] = None
        self._counts[connection.address] += 1
        self._by_transport[connection.transport] = connection
        return True

    def _evict_for(self, newcomer: GuardedConnection, address: str | None) -> bool:
        """Close one connection of an address, or of any, to make room. Returns False if none may be closed.

        Every state that a client can prolong must be open to eviction, or one client could keep all connections in it
        (the Slowloris attack). So only a request that may have stored something is safe.

        Picks the address with the most connections. Of these, the ones that wait for their client go first, starting
        with the one that has been silent longest. Then come queued requests and reads. Connections that are already
        closing are skipped, so that each new connection evicts a different one.
        """
        chosen = self._to_evict.setdefault(address, [])
        while chosen and not (chosen[-1][0].since == chosen[-1][1] and self._may_evict(chosen[-1][0])):
            chosen.pop()
        if not chosen:
            candidates = (
                connection
                for connection in self._connections
                if address in (None, connection.address) and self._may_evict(connection)
            )
            count = 1 + len(self._connections) // SEARCHED_PER_EVICTION
            first = heapq.nsmallest(count, candidates, key=self._eviction_order)
            chosen += ((connection, connection.since) for connection in reversed(first))
        if not chosen:
            return False
        victim, _ = chosen.pop()
        if victim.requests and self._counts[victim.address] < self._counts[newcomer.address]:
            return False  # an address never interrupts a request of one that has fewer connections
        self.abort(victim)
        return True

    def _eviction_order(self, connection: GuardedConnection) -> tuple[int, bool, float]:
        return -self._counts[connection.address], not connection.waits_for_client, connection.since

    def _may_evict(self, connection: GuardedConnection) -> bool:
        stores_nothing = connection.waits_for_client or connection.is_queued or connection.cancel_read is not None
        return stores_nothing and not connection.is_aborted and connection in self._connections

    def is_admitted(self, connection: GuardedConnection) -> bool:
        return connection in self._connections

    def release(self, connection: GuardedConnection) -> bool:
        """Forget a connection. Returns whether it had been admitted."""
        self._by_transport.pop(connection.transport, None)
        self.reset_received(connection)
        self._set_pipelined(connection, 0)
        if connection not in self._connections:
            return False
        del self._connections[connection]
        self._counts[connection.address] -= 1
        if not self._counts[connection.address]:
            del self._counts[connection.address]
        return True

    def begin_request(self, transport: asyncio.BaseTransport | None) -> GuardedConnection | None:
        """Record that a request's headers have arrived on this transport. Returns its connection."""
        connection = self._by_transport.get(transport)
        if connection is not None:
            connection.requests += 1
        return connection

    def connection_of(self, request: web.Request) -> GuardedConnection | None:
        """A request's connection; None if it is closed."""
        return self._by_transport.get(request.transport)

    def count_received(self, connection: GuardedConnection, count: int) -> None:
        """Count received bytes. If the total exceeds `bytes_max`, close connections until it does not."""
        connection.received_bytes += count
        self.received_bytes += count
        if self.received_bytes > self._bytes_max:
            holders = self._lightest_first(lambda holder: holder.received_bytes + holder.pipelined_bytes)
            # Free a little more than is needed, so that a flood cannot cause this search with each of its packets.
            while holders and self.received_bytes > self._bytes_max - self._bytes_max // SEARCHED_PER_EVICTION:
                self.abort(holders.pop())

    def count_pipelined(self, transport: asyncio.BaseTransport | None, count: int) -> None:
        """Set the memory that a connection's queued requests take beyond their length. It counts as received bytes."""
        connection = self._by_transport.get(transport)
        if connection is not None and not connection.is_aborted:
            self._set_pipelined(connection, count)
            self.count_received(connection, 0)

    def _set_pipelined(self, connection: GuardedConnection, count: int) -> None:
        self.received_bytes += count - connection.pipelined_bytes
        connection.pipelined_bytes = count

    def count_unread(self, count: int) -> None:
        """Note a response that its client does not take at once. Many bytes of these bring the next sweep forward."""
        self._unread_since_sweep_bytes += count
        if self._unread_since_sweep_bytes > self._bytes_max // 4:
            self._sweep_due.set()

    def _lightest_first(self, bytes_of: Callable[[GuardedConnection], int]) -> list[GuardedConnection]:
        """The connections that hold bytes, with those last that should be closed first.

        A connection counts with its own bytes and those of its address's smaller connections. So an attacker cannot
        get another's large request closed by spreading its own bytes over many small ones.
        """
        by_address: Counter[str] = Counter()
        counted = {}
        for connection in sorted(filter(bytes_of, reversed(self._connections)), key=bytes_of):  # of equals, oldest last
            by_address[connection.address] += bytes_of(connection)
            counted[connection] = by_address[connection.address]
        return sorted(counted, key=counted.__getitem__)

    def reset_received(self, connection: GuardedConnection, kept_bytes: int = 0) -> None:
        """Stop counting the bytes that this connection has received and parsed so far, except `kept_bytes`."""
        kept_bytes += len(connection.unparsed)
        self.received_bytes -= connection.received_bytes - kept_bytes
        connection.received_bytes = kept_bytes

    def hold_unpacked(self, request: web.Request, count: int) -> bool:
        """Set the bytes that a request's decompressed body takes. Returns False if there is no room for them.

        They count until the request ends, even if its client disconnects, since its handler still holds them.
        """
        connection = self._by_transport.get(request.transport)
        if connection is None or not self._unpacked.take(count - connection.unpacked_bytes):
            return False
        connection.unpacked_bytes = count
        return True

    def body_timeout_s(self, request: web.Request) -> float:
        """The seconds left for more of the request's body to arrive. The time of its headers counts as idle."""
        connection = self._by_transport.get(request.transport)
        return self._sender_s - (time.monotonic() - connection.since if connection is not None else 0)

    def not_reading_s(self, request: web.Request) -> float:
        """For how many seconds the request's client counts as not reading; 0 unless responses wait for it."""
        connection = self._by_transport.get(request.transport)
        return 0 if connection is None or connection.paused_at is None else time.monotonic() - connection.paused_at

    def quiet_s(self, request: web.Request) -> float:
        """For how many seconds a WebSocket's client has sent nothing; 0 while responses wait for it."""
        connection = self._by_transport.get(request.transport)
        return 0 if connection is None or connection.paused_at is not None else time.monotonic() - connection.heard_at

    def mark_websocket(self, request: web.Request, early: bytes) -> None:
        """Treat the connection as a WebSocket from now on. Each message has the same timeout as a request.

        `early` is the data that followed the upgrade request.
        """
        connection = self._by_transport.get(request.transport)
        if connection is not None:
            connection.upgrade(early)

    def end_request(self, connection: GuardedConnection | None, later_bytes: int = 0) -> None:
        """Record that a request has been answered. The `later_bytes` that were received after it still count."""
        if connection is not None:
            connection.requests -= 1
            self._unpacked.give_back(connection.unpacked_bytes)
            connection.unpacked_bytes = 0
            self.reset_received(connection, later_bytes)
            connection.carried_bytes = later_bytes
            connection.started = False
            connection.since = time.monotonic()

    def abort(self, connection: GuardedConnection) -> None:
        """End a connection at once."""
        connection.is_aborted = True
        connection.unparsed.clear()
        self.reset_received(connection)
        self._set_pipelined(connection, 0)
        if connection.transport is not None:
            connection.transport.abort()
        connection.drop_parser()

    async def _sweep(self) -> None:
        while True:
            await wait_at_most(SWEEP_S, self._sweep_due.wait())
            self._sweep_due.clear()
            self._unread_since_sweep_bytes = 0
            self._to_evict.clear()
            now = time.monotonic()
            for connection in list(self._connections):
                connection.note_reading(now)
                if connection.is_timed_out(now, self._sender_s, self.idle_s):
                    self.abort(connection)
            unread_bytes = 0
            for connection in self._lightest_first(GuardedConnection.measure_responses):
                if unread_bytes > self._bytes_max:  # the last response that is kept may exceed the limit
                    self.abort(connection)
                unread_bytes += connection.measure_responses()


def raise_file_limit() -> int:
    """Raise this process's limit of open files as far as the system allows. Returns the new limit."""
    import resource  # missing on some platforms, and only servers need it

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS calls its hard limit infinite, but may refuse more than OPEN_MAX (10,240). Its soft limit is only 256.
    for wanted in (hard, max(soft, 10_240)) if soft != hard else ():
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            break
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return limit if limit != resource.RLIM_INFINITY else 1 << 20


def fit_connections(wanted: int, *, files_spare: int, floor: int) -> int:
    """Lower a limit of connections so that `files_spare` files can still be opened, but not below `floor`."""
    files = raise_file_limit()
    allowed = max(files - files_spare, floor)
    if allowed < wanted:
        log.warning("only %d files may be open, so at most %d HTTP connections are accepted", files, allowed)
    return min(wanted, allowed)
