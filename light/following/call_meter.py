"""Measures the calls from a gateway or reader to one validator, and decides when a call has timed out.

The problem: one call may move a hundred bytes or 16 MB, over a LAN or at 1 Mbit/s. The validator may also be dead, or
Byzantine and slow on purpose. A limit on a call's total duration is either too short for the largest block, which is
then retried for ever, or so long that a dead validator holds its callers for minutes.

The solution is an *idle timeout* with a minimum data rate: a call lives while its response keeps up about 4 kB/s.
`Transfer` applies that to one call. `Link` collects the measurements of all calls to one validator, and derives the
timeout and the size of the next ones (`serving.network.link_estimate` has the arithmetic).

An upload shows no progress, because socket buffers and proxies swallow it at once. So the idle timer starts only after
the time that the request would need on a very slow link: 32 s for 1 MB. If a firewall or NAT has silently forgotten the
connection, all that time is wasted. The pool's probes reveal that case sooner: see `Link.note_recovery`.

Invariants:

- A response that keeps the minimum rate never times out, unless it is short by nature. So a Byzantine validator can
  drag a call out for hours. `light.following.hedging` defends against that, not this module.
- An upload that is aborted early is followed by one that gets its full time. So a wrong guess cannot stop progress.
- A pause of our own process is not blamed on the validator (once for each call).
- Nor is the time for which we leave a response unread, because there is no memory for it (`Transfer.paused`).

Example: the idle timeout is 2 s, and a long poll lets the validator wait 2 s for a block. If nothing comes, the call
fails after 4 s. If 5 MB arrive at 1 Mbit/s, it succeeds after 40 s. If that response stops halfway, it fails 2 s later.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

from serving.monitoring.warnings import LATELY_S
from serving.network.link_estimate import (
    SAMPLE_BYTES_MIN,
    SLOWEST_ROUND_TRIP_S,
    UPLOAD_BYTES_PER_S,
    Rate,
    RoundTrips,
    idle_since,
)

IDLE_TIMEOUT_S_MIN = 1.0
# Enough for TCP, TLS 1.2 and the call, also if the link was quick when it was last measured.
IDLE_TIMEOUT_S_MAX = 4 * SLOWEST_ROUND_TRIP_S + IDLE_TIMEOUT_S_MIN
CONNECTING_ROUND_TRIPS = 2  # any call may need a new connection: TCP and TLS 1.3
OWN_STALL_S = 0.1  # a timer that fires this late shows that our own process was paused
PORTION_S = 2.0  # how long the bytes of one call should take, if the round trip is short
SATURATED_S = 1.0  # a response that arrives for so long is held up by its link, not by a busy process
UPLOAD_BYTES_MIN = SAMPLE_BYTES_MIN  # a request of at least this size is called an upload


class Transfer:
    """The progress of one call. Times are those of `time.monotonic`."""

    def __init__(self, wait_s: float = 0.0, *, is_short: bool = False) -> None:
        """`wait_s` is how long a long poll lets the server wait, which does not count as idle time.

        If the response `is_short` by its nature, arriving bytes do not extend the timeout.
        """
        self.wait_s = wait_s
        self._is_short = is_short
        self._timeout: asyncio.Timeout | None = None  # set while the call is under way
        self._is_paused = False
        self.paused_s = 0.0  # the length of the last pause: see `paused`
        self.began_s = time.monotonic()
        self.answered_s: float | None = None  # when the response began
        self.ended_s: float | None = None
        self.sent_bytes = self.received_bytes = 0
        self.announced_bytes: int | None = None  # the response's length, as its server claims

    @contextlib.asynccontextmanager
    async def limit(self, sent_bytes: int, idle_timeout_s: float) -> AsyncIterator[None]:
        """Raise TimeoutError in the `with` block once the response has been idle or trickling for `idle_timeout_s`."""

        timer: asyncio.TimerHandle

        # Arriving bytes only move `_idle_since_s`, which is cheap. The timer looks at it when it fires.
        def check(due_s: float, may_excuse: bool) -> None:
            nonlocal timer
            now_s = time.monotonic()
            if self._is_paused:
                self._idle_since_s = now_s
            elif may_excuse and now_s - due_s > OWN_STALL_S:  # the response may have come while this process was paused
                self._idle_since_s = now_s
                may_excuse = False
            if (end_s := self._idle_since_s + idle_timeout_s) > now_s + 0.001:
                timer = loop.call_later(end_s - now_s, check, end_s, may_excuse)
            else:
                self.abort()

        loop = asyncio.get_running_loop()
        excused_s = self.wait_s + sent_bytes / UPLOAD_BYTES_PER_S
        self.sent_bytes = sent_bytes
        self.received_bytes = 0  # a call may be repeated after a pause
        self.paused_s = 0.0
        self._idle_since_s = time.monotonic() + excused_s
        async with asyncio.timeout(None) as self._timeout:
            timer = loop.call_later(excused_s + idle_timeout_s, check, self._idle_since_s + idle_timeout_s, True)
            try:
                yield
            finally:
                timer.cancel()
                self._timeout = None

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Stop the idle timer during a `with` block in which we do not read. A short response keeps its deadline."""
        began_s = time.monotonic()
        self._is_paused = not self._is_short
        try:
            yield
        finally:
            if self._is_paused:
                self._is_paused = False
                self._idle_since_s = time.monotonic()
                self.paused_s = self._idle_since_s - began_s

    def abort(self) -> None:
        """Let the call time out now, if it is still under way."""
        if self._timeout is not None and not self._timeout.expired():
            self._timeout.reschedule(asyncio.get_running_loop().time())

    def note_response(self, announced_bytes: int | None) -> None:
        """The response's headers have arrived."""
        self.answered_s = time.monotonic()
        self.announced_bytes = announced_bytes

    def note_bytes(self, count: int) -> None:
        """A part of the response's body has arrived."""
        self.received_bytes += count
        if not self._is_short:
            self._idle_since_s = idle_since(self._idle_since_s, count, time.monotonic())

    @property
    def took_s(self) -> float:
        """The call's duration so far."""
        return (self.ended_s or time.monotonic()) - self.began_s

    @property
    def receiving_s(self) -> float:
        """How long the response has been arriving."""
        return 0.0 if self.answered_s is None else (self.ended_s or time.monotonic()) - self.answered_s

    @property
    def left_s(self) -> float:
        """How long the rest of the response will take at its rate so far; infinite if that is not known."""
        if self.announced_bytes is None or not self.received_bytes or self.ended_s is not None:
            return math.inf
        return self.receiving_s * (self.announced_bytes / self.received_bytes - 1)


class Link:
    """The estimates for the link to one validator.

    `down` is the rate of its responses. `up` is that of requests, and includes the validator's work on them.
    """

    def __init__(self) -> None:
        self.round_trip_s: float | None = None  # None until a probe is answered
        self.down = Rate()
        self.up = Rate()
        self.block_bytes = 1  # the mean size of a block in its last response with blocks
        self.slow_at_s = -math.inf  # when it last kept a reader waiting
        self.watched: dict[asyncio.Task[Any] | None, list[Transfer]] = {}  # the calls of each hedged attempt
        self._under_way: set[Transfer] = set()
        self._may_abort_uploads = True  # False from an abort until an upload is answered
        self._large: Transfer | None = None  # the latest response that was large enough to show the rate
        self._round_trips = RoundTrips(floor_s=IDLE_TIMEOUT_S_MIN, ceiling_s=IDLE_TIMEOUT_S_MAX)

    @property
    def assumed_round_trip_s(self) -> float:
        """The round trip; that of the slowest supported link until it is measured."""
        return SLOWEST_ROUND_TRIP_S if self.round_trip_s is None else self.round_trip_s

    @property
    def idle_timeout_s(self) -> float:
        """How long to wait for a response that takes the validator no work."""
        return self._round_trips.limit_s + CONNECTING_ROUND_TRIPS * self.assumed_round_trip_s

    @property
    def reconnect_s(self) -> float:
        """How long a short call on a new connection may take, if the link is as it was last measured."""
        return IDLE_TIMEOUT_S_MIN + (CONNECTING_ROUND_TRIPS + 1) * (self.round_trip_s or 0.0)

    @property
    def portion_s(self) -> float:
        """How long the bytes of one call should take. Long enough that the round trip does not idle the link."""
        return PORTION_S + 2 * min(self.assumed_round_trip_s, SLOWEST_ROUND_TRIP_S)

    @property
    def saturated_bytes_per_s(self) -> float:
        """For diagnoses: the rate of a current or recent response that the link has held up; 0 if there is none."""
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

    def note_recovery(self, took_s: float) -> None:
        """Take the time of the first probe that is answered after a failed call, and abort uploads that look dead.

        After a failure, `RpcClient` uses only new connections. If one of those answers as fast as ever, the link is not
        congested and the validator is up. Most likely the old connections were lost, and an upload that still waits on
        one will never be answered. This is only a guess, so it is not made again until some upload has been answered.
        """
        if self._may_abort_uploads and took_s <= self.reconnect_s:
            for transfer in self._under_way:
                if transfer.sent_bytes >= UPLOAD_BYTES_MIN and transfer.answered_s is None:
                    transfer.abort()
                    self._may_abort_uploads = False

    def begin(self, transfer: Transfer) -> None:
        """Register a call. If the current task is an attempt of a hedged request, that sees the call's progress."""
        self._under_way.add(transfer)
        if (transfers := self.watched.get(asyncio.current_task())) is not None:
            transfers.append(transfer)

    def end(self, transfer: Transfer) -> None:
        """Learn from a call, also if it has failed or was dropped."""
        transfer.ended_s = time.monotonic()
        self._under_way.discard(transfer)
        if transfer.received_bytes >= 4 * SAMPLE_BYTES_MIN:
            self._large = transfer
        if transfer.answered_s is not None:
            self.down.note(transfer.received_bytes, transfer.receiving_s)
            self.up.note(transfer.sent_bytes, transfer.answered_s - transfer.began_s - (self.round_trip_s or 0.0))
            if transfer.sent_bytes >= UPLOAD_BYTES_MIN:
                self._may_abort_uploads = True
