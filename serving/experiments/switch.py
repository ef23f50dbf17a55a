"""Plays `link_faults` inside a development process, by holding back the bytes of its connections."""

import asyncio
import logging
import math
import os
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from serving.experiments.link_faults import READ_EVERY_MS, LinkFault, cuts_gateway, decode_faults, delay_ms, mbit_s

READ_EVERY_S = READ_EVERY_MS / 1000
TIMER_S_MIN = 0.000_5  # uvloop rounds its timers to milliseconds
LATE_S_MAX = 0.1  # a throttled link makes up for a timer that is late by up to this
Arrival = bytes | Exception | None  # data, or why a socket has closed
_log = logging.getLogger(__name__)


class Switch:
    """The faults in force on the links of the process with `address`. It reads their file only when it is asked."""

    def __init__(self, path: Path, address: bytes) -> None:
        self._path = path
        self.address = "0x" + address.hex()
        self._faults: list[LinkFault] = []
        self._named: list[LinkFault] = []  # the same faults, with the names of their processes
        self._text = b"[]"
        self._read_due_s = 0.0

    def faults(self) -> list[LinkFault]:
        """All faults of the network, with the addresses of their processes."""
        if (now_s := time.monotonic()) >= self._read_due_s:
            self._read_due_s = now_s + READ_EVERY_S
            self._read()
        return self._faults

    def is_gateway_cut(self, gateway: str, node: str) -> bool:
        """Whether a partition parts these two. It takes names: a gateway may never have learnt the node's address."""
        self.faults()
        return any(cuts_gateway(fault.nodes, gateway, node) for fault in self._named if fault.kind == "partition")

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
            self._named = decode_faults(text)
            _log.info("%s: %s", self._path, "; ".join(map(str, self._named)) or "all links are healed")


@dataclass(slots=True)
class OneWayLink:
    """One direction of a link. Without the `peer`'s address (0x-hex), only our own delays and throttles count."""

    switch: Switch
    peer: str = ""
    free_at_s: float = 0.0  # until this monotonic time, its bandwidth is given away

    def delay_s(self) -> float:
        """Infinite while the link is cut."""
        faults = [fault for fault in self.switch.faults() if self.peer or fault.kind != "partition"]
        found_ms = delay_ms(faults, self.switch.address, self.peer)
        return math.inf if found_ms is None else found_ms / 1000

    def bytes_per_s(self) -> float:
        """Infinite without a throttle."""
        return 125_000 * mbit_s(self.switch.faults(), self.switch.address, self.peer)

    def is_clear(self) -> bool:
        """Whether no fault acts on the link."""
        return not self.switch.faults() or (self.delay_s() == 0 and self.bytes_per_s() == math.inf)


class DelayLine:
    """Hands what arrives on one connection to `deliver`, in order, and as late and as slowly as its link demands.

    Lines on the same link share its bandwidth. The sender feels no back-pressure, as behind a very large buffer.
    """

    def __init__(self, link: OneWayLink, deliver: Callable[[Arrival], None]) -> None:
        self.link = link
        self._deliver = deliver
        self.held: deque[tuple[float, Arrival]] = deque()  # each with the monotonic time (s) of its arrival
        self.held_bytes = 0
        self._crossed_at_s: float | None = None  # set once the first of `held` has been given bandwidth
        self._timer: asyncio.TimerHandle | None = None

    def put(self, arrival: Arrival) -> None:
        """Deliver this when it is due, which may be at once."""
        if not self.held and self.link.is_clear():
            self._deliver(arrival)
            return
        self.held.append((time.monotonic(), arrival))
        self.held_bytes += len(arrival) if isinstance(arrival, bytes) else 0
        if len(self.held) == 1:  # else a timer is set already
            self._release()

    def clear(self) -> None:
        """Forget what is held."""
        self.held.clear()
        self.held_bytes = 0
        self._crossed_at_s = None
        if self._timer is not None:
            self._timer.cancel()

    def _release(self) -> None:
        """Pass on what is due, and set a timer for the rest."""
        while self.held:
            now_s = time.monotonic()
            due_s = self.held[0][0] + self.link.delay_s()
            if due_s - now_s <= TIMER_S_MIN:
                due_s = self._crossed_at_s = self._crossed_at_s or self._take_bandwidth(max(due_s, now_s - LATE_S_MAX))
            if due_s - now_s > TIMER_S_MIN:
                self._timer = asyncio.get_running_loop().call_later(min(due_s - now_s, READ_EVERY_S), self._release)
                return
            _, arrival = self.held.popleft()
            self.held_bytes -= len(arrival) if isinstance(arrival, bytes) else 0
            self._crossed_at_s = None
            self._deliver(arrival)

    def _take_bandwidth(self, from_s: float) -> float:
        """Split a short piece off the first arrival, and return when the link will have carried it."""
        (arrived_s, arrival) = self.held[0]
        bytes_per_s = self.link.bytes_per_s()
        if not isinstance(arrival, bytes) or bytes_per_s == math.inf:
            return from_s
        size = min(len(arrival), math.ceil(bytes_per_s * READ_EVERY_S))
        if size < len(arrival):
            self.held[0] = arrived_s, arrival[size:]
            self.held.appendleft((arrived_s, arrival[:size]))
        self.link.free_at_s = max(self.link.free_at_s, from_s) + size / bytes_per_s
        return self.link.free_at_s
