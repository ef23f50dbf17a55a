"""One TLS connection to a peer. It checks the peer's identity, and then receives and sends the session's frames."""

import asyncio
import ssl
import time
from collections.abc import Mapping
from typing import Protocol, cast

from chain.domain import Domain
from chain.errors import PeerError, describe
from node.consensus.link_quality import Link
from node.p2p.events import FrameReceived, PeerInfo
from node.p2p.identity import InvalidIdentity, PeerIdentity
from node.p2p.kinds import FrameKind
from node.p2p.policy import NetworkPolicy
from node.p2p.session import Hello, Session
from node.p2p.tls import identify


class Host(Protocol):
    """The part of the network that a connection uses."""

    domain: Domain
    policy: NetworkPolicy
    caps: Mapping[FrameKind, int]

    def hello(self) -> Hello:
        """Our hello, with the current head."""

    def admit(self, connection: "PeerConnection", identity: PeerIdentity) -> None:
        """Raise a PeerError if this identity may not connect."""

    def opened(self, connection: "PeerConnection") -> None:
        """Called when the peer's hello has arrived. This method may reject the peer by ending the connection."""

    def received(self, event: FrameReceived) -> None:
        """Handle a message of an open session."""

    def ended(self, connection: "PeerConnection", reason: str) -> None:
        """The connection has ended. Called exactly once and without delay, even if no session opened."""

    def released(self, connection: "PeerConnection") -> None:
        """Called when the socket has closed. No further callbacks follow for this connection."""


def monotonic_ms() -> int:
    """Milliseconds of a clock that never goes back."""
    return time.monotonic_ns() // 1_000_000


class PeerConnection(asyncio.Protocol):
    """The asyncio protocol of one TLS connection. It is always closed by `end`, which aborts it immediately."""

    def __init__(self, host: Host, *, dialled: bytes | None) -> None:
        """`dialled` is the address of the peer that we are dialling, or None if the peer dialled us."""
        self._host = host
        self.dialled = dialled
        self.identity: PeerIdentity | None = None
        self.open_result: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        """True once the session has opened, False if the connection ended before that."""
        self.was_rejected = False
        """Whether the peer closed the connection between the TLS handshake and its hello, as it does to non-members."""
        self._is_over = False
        self.bytes_received = 0
        self.bytes_sent = 0
        self._transport: asyncio.Transport | None = None
        self._session: Session | None = None
        self._flush_is_due = False
        self._is_reading_paused = False
        self._is_blocked = False  # whether the write buffer is full

    # Methods that asyncio calls

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's transport is compatible, but not a subclass
        try:
            self.identity = self._identify(self._transport)
            self._host.admit(self, self.identity)
        except PeerError as error:
            self.end(str(error))
            return
        policy = self._host.policy
        self._session = Session(self._host.hello(), self._host.caps, policy.session, now_ms=monotonic_ms())
        self._transport.set_write_buffer_limits(high=policy.write_buffer_bytes_max)
        self._flush_soon()

    def _identify(self, transport: asyncio.Transport) -> PeerIdentity:
        channel = transport.get_extra_info("ssl_object")
        if not isinstance(channel, ssl.SSLObject):
            raise InvalidIdentity("the connection is not encrypted")
        identity = identify(channel, self._host.domain)
        if self.dialled is not None and identity.address != self.dialled:
            raise InvalidIdentity(f"dialled 0x{self.dialled.hex()} but reached 0x{identity.address.hex()}")
        return identity

    def data_received(self, data: bytes) -> None:
        # asyncio delivers bytes that came with the handshake even after connection_made has refused the peer.
        if self.is_over() or self._session is None or self.identity is None:
            return
        self.bytes_received += len(data)
        try:
            incoming = self._session.receive(data, now_ms=monotonic_ms())
            if incoming.opened:
                self._host.opened(self)
                if not self.open_result.done():
                    self.open_result.set_result(not self.is_over())
            if incoming.may_write:
                self._flush()  # at once: the work on these messages must not count as the link's time
            for message in incoming.messages:
                if self.is_over():
                    return
                self._host.received(FrameReceived(self.identity.address, *message))
        except PeerError as error:
            self.end(str(error))
            return
        if incoming.wait_ms:
            self._pause_reading(incoming.wait_ms)

    def connection_lost(self, exc: Exception | None) -> None:
        self.was_rejected = not self.is_over() and not self.bytes_received
        self.end(f"connection lost: {describe(exc)}" if exc else "closed by the peer")
        self._host.released(self)

    def pause_writing(self) -> None:
        self._is_blocked = True

    def resume_writing(self) -> None:
        self._is_blocked = False
        self._flush()

    # Methods that the network calls

    def is_over(self) -> bool:
        """Whether the connection has ended. Its socket may stay open until the event loop's next pass."""
        return self._is_over

    def is_silent(self) -> bool:
        """Whether the peer has been silent for so long that it may be dead."""
        return self._session is None or self._session.is_silent(now_ms=monotonic_ms())

    def end(self, reason: str) -> None:
        """Abort the connection. Queued frames are lost."""
        if self.is_over():
            return
        self._is_over = True
        if self._transport is not None:
            self._transport.abort()
        if not self.open_result.done():
            self.open_result.set_result(False)
        self._host.ended(self, reason)

    def send_frame(self, frame: bytes, kind: FrameKind) -> bool:
        """Queue a frame. Returns False if the queue is full. Failing to queue an urgent frame ends the connection."""
        if self.is_over() or self._session is None:
            return False
        self._flush_soon()
        try:
            return self._session.send(frame, kind, now_ms=monotonic_ms())
        except PeerError as error:
            self.end(str(error))
            return False

    def tick(self) -> None:
        """Check the deadlines, and send a ping if one is due."""
        if self.is_over() or self._session is None:
            return
        try:
            self._session.tick(now_ms=monotonic_ms())
        except PeerError as error:
            self.end(str(error))
        self._flush()

    def link(self) -> Link:
        """The figures that the session has measured."""
        return Link() if self._session is None else self._session.link(now_ms=monotonic_ms())

    def fetches_bytes(self) -> int:
        """See `Outbox.fetches_bytes`."""
        return 0 if self._session is None else self._session.fetches_bytes

    def awaits_hello_from(self, address: bytes) -> bool:
        """Whether the peer has proven this address, and the connection still waits for its hello."""
        return not self.open_result.done() and self.identity is not None and self.identity.address == address

    def info(self) -> PeerInfo:
        """Describe the open session."""
        session = self._session
        identity = self.identity
        if session is None or identity is None or session.peer_hello is None:
            raise RuntimeError("the session is not open")
        return PeerInfo(
            address=identity.address,
            name=session.peer_hello.name,
            endpoint=session.peer_hello.endpoint,
            direction="in" if self.dialled is None else "out",
            head_height=session.peer_hello.head_height,
            bytes_received=self.bytes_received,
            bytes_sent=self.bytes_sent,
            round_trip_ms=session.round_trip_ms,
            newest_rules=session.peer_hello.newest_rules,
            saturated_bytes_per_s=self.link().saturated_bytes_per_s,
        )

    # Writing

    def _flush_soon(self) -> None:
        if not self._flush_is_due and not self._is_blocked:
            self._flush_is_due = True  # all frames queued in this turn of the loop are sent in one write
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_is_due = False
        transport = self._transport
        if transport is None or self._session is None:
            return
        while not self.is_over() and not self._is_blocked:
            data = self._session.take(self._host.policy.write_bytes_max, now_ms=monotonic_ms())
            if not data:
                return
            self.bytes_sent += len(data)
            transport.write(data)

    def _pause_reading(self, wait_ms: int) -> None:
        """Stop reading for `wait_ms`, so that TCP back-pressure slows the peer down."""
        if self._transport is None or self.is_over() or self._is_reading_paused:
            return
        self._is_reading_paused = True
        self._transport.pause_reading()
        asyncio.get_running_loop().call_later(wait_ms / 1000, self._resume_reading)

    def _resume_reading(self) -> None:
        self._is_reading_paused = False
        if self._transport is not None and not self.is_over() and not self._transport.is_closing():
            self._transport.resume_reading()
