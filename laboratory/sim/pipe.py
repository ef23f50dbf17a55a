"""One direction of a simulated connection with a limited bandwidth: frames leave it one after the other."""

import math
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from laboratory.sim.scheduler import Scheduler, Timer

SOCKET_BYTES = 256 * 1024  # what the buffers of TLS and TCP take at once. Nothing overtakes these bytes.
OVERHEAD_BYTES = 27  # of each frame: its own header, and that of a TLS record


class _Frame(NamedTuple):
    size_bytes: int
    on_sent: Callable[[], None]


class Pipe:
    """Sends frames at `mbit_s`. As in a node's send queue, urgent frames overtake bulk frames that still wait."""

    def __init__(self, scheduler: Scheduler, mbit_s: float) -> None:
        self._scheduler = scheduler
        self._mbit_s = mbit_s  # which is also bits per µs
        self._urgent: deque[_Frame] = deque()
        self._bulk: deque[_Frame] = deque()
        self._socket: deque[_Frame] = deque()  # the first one is being sent
        self._socket_bytes = 0
        self._timer: Timer | None = None
        self._done_us = 0  # when the frame that is being sent will have left

    def send(self, payload_bytes: int, on_sent: Callable[[], None], *, urgent: bool) -> None:
        """Queue a frame. `on_sent` is called when its last byte has left: at once, if there is no limit."""
        if self._mbit_s == math.inf and not self._socket:
            on_sent()
        else:
            (self._urgent if urgent else self._bulk).append(_Frame(payload_bytes + OVERHEAD_BYTES, on_sent))
            self._go_on()

    def set_bandwidth(self, mbit_s: float) -> None:
        """Change the bandwidth, also for the rest of the frame that is being sent."""
        left_us, before = self._done_us - self._scheduler.now_us, self._mbit_s
        self._mbit_s = mbit_s
        if self._timer is not None and left_us > 0:
            self._timer.cancel()
            self._send_bits(left_us * before)

    def _go_on(self) -> None:
        while self._socket_bytes < SOCKET_BYTES and (lane := self._urgent or self._bulk):
            self._socket.append(frame := lane.popleft())
            self._socket_bytes += frame.size_bytes
        if self._timer is None and self._socket:
            self._send_bits(8 * self._socket[0].size_bytes)

    def _send_bits(self, bits: float) -> None:
        takes_us = round(bits / self._mbit_s)
        self._done_us = self._scheduler.now_us + takes_us
        self._timer = self._scheduler.after(takes_us, self._finish)

    def _finish(self) -> None:
        frame, self._timer = self._socket.popleft(), None
        self._socket_bytes -= frame.size_bytes
        frame.on_sent()
        self._go_on()
