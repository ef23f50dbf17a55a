"""Plays `serving.experiments.link_faults` at a development node. Both ends of a link hold back what arrives.

As with TCP across a pulled cable, a cut is silence: even the news that the peer has closed the connection is held back.
If the cut ends before the session gives up, everything arrives late and in order. A connection that is dialled during
a cut completes its TLS handshake, which tells who the peer is, and then waits in vain for the peer's hello.
"""

from node.p2p.connection import Host, PeerConnection
from serving.experiments.switch import Arrival, DelayLine, OneWayLink, Switch

CHUNKS_MAX = 65_536  # held for one connection; `lane_bytes_max` limits their bytes


class SwitchedConnection(PeerConnection):
    """A connection that receives only when the switch allows it."""

    def __init__(self, host: Host, switch: Switch, *, dialled: bytes | None) -> None:
        super().__init__(host, dialled=dialled)
        self._line = DelayLine(OneWayLink(switch), self._deliver)

    def data_received(self, data: bytes) -> None:
        self._arrive(data)
        if self._line.held_bytes > self._host.policy.session.lane_bytes_max or len(self._line.held) > CHUNKS_MAX:
            self.end(f"{self._line.held_bytes} bytes wait on a link that is cut or slowed")

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None  # what the session still sends goes nowhere
        self._arrive(exc)

    def end(self, reason: str) -> None:
        """Abort the connection, and forget what was held back."""
        is_closed = bool(self._line.held) and self._transport is None
        self._line.clear()
        super().end(reason)
        if is_closed:
            self._host.released(self)

    def _arrive(self, arrival: Arrival) -> None:
        if self.identity is None or self.is_over():
            self._deliver(arrival)
        else:
            self._line.link.peer = "0x" + self.identity.address.hex()
            self._line.put(arrival)

    def _deliver(self, arrival: Arrival) -> None:
        if isinstance(arrival, bytes):
            super().data_received(arrival)
        else:
            super().connection_lost(arrival)
