"""Measures a reader's link to one validator, and each call on it. The reader's time limits and sizes follow."""

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator
from typing import Any

from serving.link_estimate import (
    SAMPLE_BYTES_MIN,
    SLOWEST_ROUND_TRIP_S,
    UPLOAD_BYTES_PER_S,
    Rate,
    RoundTrips,
    silent_since,
)
from serving.warnings import LATELY_S

IDLE_TIMEOUT_S_MIN = 1.0
# Enough for TCP, TLS 1.2 and the call, also if the link was quick when it was last measured.
IDLE_TIMEOUT_S_MAX = 4 * SLOWEST_ROUND_TRIP_S + IDLE_TIMEOUT_S_MIN
CONNECTING_ROUND_TRIPS = 2  # any call may need a new connection: TCP and TLS 1.3
OWN_STALL_S = 0.1  # a timer that is so late shows that this process has stalled
PORTION_S = 2.0  # how long the bytes of one call should take, if the round trip is short
SATURATED_S = 1.0  # an answer that arrives for so long is held up by its link, not by a busy process


class Transfer:
    """The progress of one call. Times are those of `time.monotonic`."""

    def __init__(self, wait_s: float = 0.0, *, is_short: bool = False) -> None:
        """`wait_s` is a poll's agreed wait. If the answer `is_short` by its nature, trickling it gains no time."""
        self.wait_s = wait_s
        self._is_short = is_short
        self.began_s = time.monotonic()
        self.answered_s: float | None = None  # when the answer began
        self.ended_s: float | None = None
        self.sent_bytes = self.received_bytes = 0
        self.announced_bytes: int | None = None  # the answer's length, as its server claims

    @contextlib.asynccontextmanager
    async def limit(self, sent_bytes: int, idle_timeout_s: float) -> AsyncIterator[None]:
        """Raise TimeoutError in the `with` block once the answer has been idle or trickling for `idle_timeout_s`."""

        timer: asyncio.TimerHandle

        def check(due_s: float, may_excuse: bool) -> None:
            nonlocal timer
            now_s = time.monotonic()
            if may_excuse and now_s - due_s > OWN_STALL_S:  # the answer may have come while this process stood still
                self._silent_since_s = now_s
                may_excuse = False
            if (end_s := self._silent_since_s + idle_timeout_s) > now_s + 0.001:
                timer = loop.call_later(end_s - now_s, check, end_s, may_excuse)
            else:
                timeout.reschedule(loop.time())

        loop = asyncio.get_running_loop()
        excused_s = self.wait_s + sent_bytes / UPLOAD_BYTES_PER_S
        self.sent_bytes = sent_bytes
        self._silent_since_s = time.monotonic() + excused_s
        async with asyncio.timeout(None) as timeout:
            timer = loop.call_later(excused_s + idle_timeout_s, check, self._silent_since_s + idle_timeout_s, True)
            try:
                yield
            finally:
                timer.cancel()

    def note_answer(self, announced_bytes: int | None) -> None:
        """The answer's headers have arrived."""
        self.answered_s = time.monotonic()
        self.announced_bytes = announced_bytes

    def note_bytes(self, count: int) -> None:
        """A part of the answer's body has arrived."""
        self.received_bytes += count
        if not self._is_short:
            self._silent_since_s = silent_since(self._silent_since_s, count, time.monotonic())

    @property
    def took_s(self) -> float:
        """The call's duration so far."""
        return (self.ended_s or time.monotonic()) - self.began_s

    @property
    def receiving_s(self) -> float:
        """How long the answer has been arriving."""
        return 0.0 if self.answered_s is None else (self.ended_s or time.monotonic()) - self.answered_s

    @property
    def left_s(self) -> float:
        """How long the rest of the answer will take at its rate so far; infinite if that is not known."""
        if self.announced_bytes is None or not self.received_bytes or self.ended_s is not None:
            return math.inf
        return self.receiving_s * (self.announced_bytes / self.received_bytes - 1)


class Link:
    """The estimates for the link to one validator.

    `down` is the rate of its answers. `up` is that of requests, and includes the validator's work on them.
    """

    def __init__(self) -> None:
        self.round_trip_s: float | None = None  # None until a probe is answered
        self.down = Rate()
        self.up = Rate()
        self.block_bytes = 1  # the mean size of a block in its last answer with blocks
        self.slow_at_s = -math.inf  # when it last kept a reader waiting
        self.watched: dict[asyncio.Task[Any] | None, list[Transfer]] = {}  # the calls of each task that is in a race
        self._large: Transfer | None = None  # the latest answer that was large enough to show the rate
        self._round_trips = RoundTrips(floor_s=IDLE_TIMEOUT_S_MIN, ceiling_s=IDLE_TIMEOUT_S_MAX)

    @property
    def assumed_round_trip_s(self) -> float:
        """The round trip; the promised one until it is measured."""
        return SLOWEST_ROUND_TRIP_S if self.round_trip_s is None else self.round_trip_s

    @property
    def idle_timeout_s(self) -> float:
        """How long to wait for an answer that takes the validator no work."""
        return self._round_trips.limit_s + CONNECTING_ROUND_TRIPS * self.assumed_round_trip_s

    @property
    def portion_s(self) -> float:
        """How long the bytes of one call should take. Long enough that the round trip does not idle the link."""
        return PORTION_S + 2 * min(self.assumed_round_trip_s, SLOWEST_ROUND_TRIP_S)

    @property
    def saturated_bytes_per_s(self) -> float:
        """The rate to tell people, if the link holds up an answer, or has lately held up the last large one. Else 0."""
        arriving = [transfer for calls in self.watched.values() for transfer in calls if transfer.ended_s is None]
        lately_s = time.monotonic() - LATELY_S
        for transfer in arriving + ([self._large] if self._large else []):
            is_long = transfer.receiving_s >= SATURATED_S and transfer.received_bytes >= SAMPLE_BYTES_MIN
            if is_long and (transfer.ended_s or math.inf) > lately_s:
                return transfer.received_bytes / transfer.receiving_s
        return 0

    def note_round_trip(self, took_s: float) -> None:
        """Take the time of a probe. `round_trip_s` rises smoothly, but falls at once, so that a stall is soon over."""
        self._round_trips.note(took_s)
        self.round_trip_s = min(self._round_trips.smoothed_s or 0.0, took_s)

    def back_off(self) -> None:
        """Lengthen `idle_timeout_s` after it has run out."""
        self._round_trips.back_off()

    def begin(self, transfer: Transfer) -> None:
        """Show a call to the race in which the current task takes part, if there is one."""
        if (transfers := self.watched.get(asyncio.current_task())) is not None:
            transfers.append(transfer)

    def end(self, transfer: Transfer) -> None:
        """Learn from a call, also if it has failed or was dropped."""
        transfer.ended_s = time.monotonic()
        if transfer.received_bytes >= 4 * SAMPLE_BYTES_MIN:
            self._large = transfer
        if transfer.answered_s is not None:
            self.down.note(transfer.received_bytes, transfer.receiving_s)
            self.up.note(transfer.sent_bytes, transfer.answered_s - transfer.began_s - (self.round_trip_s or 0.0))
