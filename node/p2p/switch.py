"""Plays the faults of `serving.links` at a development node, by holding back what arrives. Both ends of a link do so.

As with TCP across a pulled cable, a cut is silence: even the news that the peer has closed the connection is held back.
If the cut ends before the session gives up, everything arrives late and in order. A connection that is dialled during
a cut completes its TLS handshake, which tells who the peer is, and then waits in vain for the peer's hello.
"""

import asyncio
import logging
import os
import time
from collections import deque
from pathlib import Path

from node.p2p.connection import Host, PeerConnection, monotonic_ms
from serving.links import READ_EVERY_MS, LinkFault, decode_faults, delay_ms

CHUNKS_MAX = 65_536  # held for one connection; `lane_bytes_max` limits their bytes
_log = logging.getLogger(__name__)


class Switch:
    """The faults in force on the links of the node with `address`. It reads their file only when it is asked."""

    def __init__(self, path: Path, address: bytes) -> None:
        self._path = path
        self._address = "0x" + address.hex()
        self._faults: list[LinkFault] = []
        self._text = b"[]"
        self._read_due_ms = 0

    def delay_ms(self, peer: bytes) -> int | None:
        """How long to hold what `peer` sends; None while the link is cut."""
        if (now_ms := monotonic_ms()) >= self._read_due_ms:
            self._read_due_ms = now_ms + READ_EVERY_MS
            self._read()
        return delay_ms(self._faults, self._address, "0x" + peer.hex()) if self._faults else 0

    def _read(self) -> None:
        try:
            text = self._path.read_bytes() if os.access(self._path, os.R_OK) else b"[]"
        except OSError:
            return
        if text == self._text:
            return
        self._text = text
        try:
            self._faults = decode_faults(text, by_address=True)
        except ValueError as error:
            _log.warning("%s is damaged, so the links stay as they are: %s", self._path, error)
        else:
            _log.info("%s: %s", self._path, "; ".join(map(str, decode_faults(text))) or "all links are healed")


class SwitchedConnection(PeerConnection):
    """A connection that receives only when the switch allows it."""

    def __init__(self, host: Host, switch: Switch, *, dialled: bytes | None) -> None:
        super().__init__(host, dialled=dialled)
        self._switch = switch
        # The monotonic time (s) of each arrival, and its bytes. In the last place may be why the socket has closed.
        self._held: deque[tuple[float, bytes | Exception | None]] = deque()
        self._held_bytes = 0

    def data_received(self, data: bytes) -> None:
        if self._is_clear():
            super().data_received(data)
            return
        self._held_bytes += len(data)
        self._hold(data)
        if self._held_bytes > self._host.policy.lane_bytes_max or len(self._held) > CHUNKS_MAX:
            self.end(f"{self._held_bytes} bytes wait on a link that is cut or delayed")

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None  # what the session still sends goes nowhere
        if self._is_clear():
            super().connection_lost(exc)
        else:
            self._hold(exc)

    def end(self, reason: str) -> None:
        """Abort the connection, and forget what was held back."""
        is_closed = bool(self._held) and self._transport is None
        self._held.clear()
        super().end(reason)
        if is_closed:
            self._host.released(self)

    def _delay_ms(self) -> int | None:
        return 0 if self.identity is None or self.is_over() else self._switch.delay_ms(self.identity.address)

    def _is_clear(self) -> bool:
        return not self._held and self._delay_ms() == 0

    def _hold(self, arrival: bytes | Exception | None) -> None:
        self._held.append((time.monotonic(), arrival))
        if len(self._held) == 1:  # else a timer is set already
            self._release()

    def _release(self) -> None:
        """Pass on what is due, and set a timer for the rest."""
        while self._held:
            arrived_s, arrival = self._held[0]
            wait_s = READ_EVERY_MS / 1000
            if (held_ms := self._delay_ms()) is not None:
                wait_s = min(wait_s, arrived_s + held_ms / 1000 - time.monotonic())
            if wait_s > 0.000_5:  # uvloop rounds its timers to milliseconds
                asyncio.get_running_loop().call_later(wait_s, self._release)
                return
            self._held.popleft()
            if isinstance(arrival, bytes):
                self._held_bytes -= len(arrival)
                super().data_received(arrival)
            else:
                super().connection_lost(arrival)
