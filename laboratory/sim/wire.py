"""A simulated TCP connection with a bandwidth and a delay, and the nodes' real sessions at its ends.

So the send queues, measurements and time limits of `node.p2p` are part of the run.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from chain.rules import NEWEST
from laboratory.sim.scheduler import Scheduler
from node.consensus.link_quality import Link
from node.p2p.events import Transit
from node.p2p.kinds import BLOCK_BYTES_MAX_DEFAULT, FrameKind, payload_bytes_max
from node.p2p.policy import NetworkPolicy
from node.p2p.session import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello, PeerTimeout, Session, message_frame

SOCKET_BYTES = 4 << 20  # Linux lets a socket's send buffer grow to this size
SLICE_US = 50_000  # bytes arrive in pieces that take this long. A new bandwidth holds from the next piece on
_POLICY = NetworkPolicy()
_CAPS = payload_bytes_max(BLOCK_BYTES_MAX_DEFAULT)
_HELLO = Hello(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, 0, "", "", NEWEST)


class Line(NamedTuple):
    """The part that both ends of a connection share. `on_timeout` gets the reason for which a session gives up."""

    scheduler: Scheduler
    mbit_s: Callable[[], float]
    delay_us: Callable[[], int]
    is_over: Callable[[], bool]
    on_sent: Callable[[int], None]
    on_timeout: Callable[[str], None]


class WireEnd:
    """One process's session and socket. `now_ms` is that process's clock, and `hear` gets the messages for it."""

    def __init__(
        self, line: Line, now_ms: Callable[[], int], hear: Callable[[FrameKind, bytes, Transit], None]
    ) -> None:
        self._line = line
        self._now_ms = now_ms
        self._hear = hear
        self._session = Session(_HELLO, _CAPS, _POLICY.session, now_ms=now_ms())
        self._socket = bytearray()
        self._is_sending = False
        self._arrival_us = 0  # of the latest piece: a shorter delay must not reorder the stream

    def connect(self, other: "WireEnd") -> None:
        """Begin to send to the other end."""
        self._other = other
        self._tick()

    def send(self, kind: FrameKind, payload: bytes) -> bool:
        """Queue a message. Returns False if its lane is full."""
        is_queued = self._session.send(message_frame(kind, payload, _CAPS), kind, now_ms=self._now_ms())
        self._write()
        return is_queued

    def link(self) -> Link:
        """The figures that the session has measured."""
        return self._session.link(now_ms=self._now_ms())

    def _tick(self) -> None:
        if self._line.is_over():
            return
        self._line.scheduler.after(1000 * _POLICY.tick_ms, self._tick)
        try:
            self._session.tick(now_ms=self._now_ms())
        except PeerTimeout as error:
            self._line.on_timeout(str(error))
        self._write()

    def _write(self) -> None:
        self._socket += self._session.take(SOCKET_BYTES - len(self._socket), now_ms=self._now_ms())
        if self._is_sending or not self._socket or self._line.is_over():
            return
        bytes_per_us = self._line.mbit_s() / 8
        piece = bytes(self._socket[: int(min(bytes_per_us * SLICE_US, SOCKET_BYTES))])
        del self._socket[: len(piece)]
        self._is_sending = True
        self._line.scheduler.after(round(len(piece) / bytes_per_us), partial(self._sent, piece))

    def _sent(self, piece: bytes) -> None:
        line = self._line
        self._is_sending = False
        line.on_sent(len(piece))
        self._arrival_us = max(self._arrival_us, line.scheduler.now_us + line.delay_us())
        line.scheduler.after(self._arrival_us - line.scheduler.now_us, partial(self._other._receive, piece))
        self._write()

    def _receive(self, piece: bytes) -> None:
        for message in self._session.receive(piece, now_ms=self._now_ms()).messages:
            self._hear(*message)
        self._write()
