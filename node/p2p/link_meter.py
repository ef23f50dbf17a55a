"""Measures the link to one peer from the traffic of its session. It does no I/O.

A socket takes megabytes long before they arrive. But a PONG proves that all bytes before its PING have arrived, and
every release answers a PING. So PINGs serve as acknowledgements.
"""

from collections import deque
from typing import NamedTuple

from node.consensus.link_quality import LATELY_MS, Link
from serving.network.link_estimate import SAMPLE_BYTES_MIN, Rate, RoundTrips

LARGE_BYTES = SAMPLE_BYTES_MIN  # the transfer of a frame of this size is timed
# So many bytes may always be under way. They delay a PING by 0.5 s on the slowest supported link.
WINDOW_BYTES_MIN = 64 << 10
LONG_MS = 250  # a busy peer can take nearly this long to answer, so only a longer transfer shows a low-bandwidth link
# A frame that takes longer to arrive is measured in pieces, so that a low-bandwidth link is known early.
PIECE_MS = 1_000
PAUSE_MS = 2_500  # a living peer is never silent for so long: one of the two processes was paused, or the link was cut
ROUND_TRIPS_KEPT = 4  # the least of these is the link's; the others may have waited in a queue
PINGS_MAX = 4_096  # unanswered ones that are remembered


class _Direction:
    """The rate of one direction of a link."""

    def __init__(self) -> None:
        self.rate = Rate()
        self.is_used = False
        self.saturated_ms = 0
        self.saturated_at_ms = 0
        self.earlier_ms = 0  # as in `Link`
        self.earlier_at_ms = 0

    def note(self, bytes_count: int, took_ms: int, *, now_ms: int, was_alone: bool = True) -> None:
        """Take a transfer. If it was short, or has waited for others, it can only show that the link is faster."""
        self.is_used = True
        expected_ms = 1000 * self.rate.seconds_for(bytes_count)
        is_limited = was_alone and took_ms >= LONG_MS
        if is_limited or took_ms < expected_ms:
            self.rate.note(bytes_count, took_ms / 1000)
        if is_limited:
            if now_ms - took_ms - self.saturated_at_ms >= LATELY_MS:
                self.saturated_ms -= self.earlier_ms  # what lies two gaps back is forgotten
                self.earlier_ms = self.saturated_ms
                self.earlier_at_ms = self.saturated_at_ms
            self.saturated_ms += took_ms
            self.saturated_at_ms = now_ms
        elif took_ms < expected_ms / 2:
            self.saturated_ms = self.earlier_ms = 0


class _Moment(NamedTuple):
    """A session's counts of bytes at one time."""

    at_ms: int
    sent: int
    delivered: int
    received: int


class _Ping(NamedTuple):
    payload: bytes
    moment: _Moment
    transfer: _Moment | None  # when the large frame before it began


class LinkMeter:
    """Counts what one session has sent and what has arrived, and times both. Times are monotonic milliseconds.

    `sent_bytes` and `delivered_bytes` count messages. Whatever arrives now was written after `answered_ms`.
    """

    def __init__(self, *, ping_every_ms: int, idle_timeout_ms_min: int, now_ms: int) -> None:
        self._ping_every_ms = ping_every_ms
        self._idle_timeout = RoundTrips(floor_s=idle_timeout_ms_min / 1000, ceiling_s=4 * idle_timeout_ms_min / 1000)
        self._idle_timeout.note(0)  # the floor alone covers the round trip of the slowest supported link
        self._round_trips_ms: deque[int] = deque(maxlen=ROUND_TRIPS_KEPT)
        self._out = _Direction()
        self._in = _Direction()
        self.sent_bytes = self.delivered_bytes = self._received_bytes = 0
        self.answered_ms = self._heard_ms = self._steady_since_ms = now_ms
        self._pings: deque[_Ping] = deque(maxlen=PINGS_MAX)
        self._pings_count = 0
        self._pinged = _Moment(now_ms - ping_every_ms, 0, 0, 0)
        self._transfer: _Moment | None = None
        self._busy_ms: int | None = None
        self._piece: tuple[int, int] | None = None  # how much of the arriving frame has been measured, and when

    @property
    def round_trip_ms(self) -> int | None:
        """The round trip without queues; None until it is measured."""
        return min(self._round_trips_ms, default=None)

    @property
    def idle_timeout_ms(self) -> int:
        """The idle time after which the peer counts as dead."""
        return round(1000 * self._idle_timeout.limit_s)

    @property
    def has_room(self) -> bool:
        """Whether the link could run dry before the next PONG. More bytes would only wait in buffers."""
        under_way = self.sent_bytes - self.delivered_bytes
        if under_way < WINDOW_BYTES_MIN:
            return True
        return 1000 * self._out.rate.seconds_for(under_way) < LONG_MS + 2 * (self.round_trip_ms or 0)

    def link(self, *, now_ms: int) -> Link:
        """The figures so far."""
        used = [direction for direction in (self._out, self._in) if direction.is_used] or [self._out]
        saturated = sorted((direction for direction in used if direction.saturated_ms), key=_rate_of)
        faster = self._figures(saturated[1], None, now_ms) if len(saturated) > 1 else None
        return self._figures(saturated[0] if saturated else max(used, key=_rate_of), faster, now_ms)

    def _figures(self, direction: _Direction, faster: Link | None, now_ms: int) -> Link:
        busy_ms = now_ms if self.sent_bytes - self.delivered_bytes >= LARGE_BYTES else self._busy_ms
        quiet_ms = None if busy_ms is None else now_ms - busy_ms
        return Link(
            self.round_trip_ms or 0,
            _rate_of(direction),
            direction.saturated_ms,
            quiet_ms,
            saturated_ago_ms=now_ms - direction.saturated_at_ms,
            earlier_ms=direction.earlier_ms,
            earlier_ago_ms=now_ms - direction.earlier_at_ms,
            faster_direction=faster,
        )

    def unanswered(self, *, now_ms: int) -> tuple[int, int]:
        """How long the oldest unanswered PING has waited, and the bytes that may have held up it or its PONG."""
        if not self._pings:
            return 0, 0
        moment = self._pings[0].moment
        return now_ms - moment.at_ms, self._bytes_ahead(moment)

    def note_sent(self, bytes_count: int, *, now_ms: int) -> None:
        """Take a frame whose first byte is written now."""
        if bytes_count >= LARGE_BYTES:
            self._transfer = self._moment(now_ms)
        self.sent_bytes += bytes_count

    def take_ping(self, *, now_ms: int) -> bytes | None:
        """The payload of a PING, if one is due. It must be written next. None is due before the hello."""
        is_due = now_ms - self._pinged.at_ms >= self._ping_every_ms
        if not self.sent_bytes or not (is_due or self.sent_bytes - self._pinged.sent >= LARGE_BYTES):
            return None
        self._pinged = self._moment(now_ms)
        self._pings_count = self._pings_count + 1
        self._pings.append(_Ping(self._pings_count.to_bytes(8, "big"), self._pinged, self._transfer))
        self._transfer = None
        return self._pings[-1].payload

    def note_received(self, bytes_count: int, *, is_in_frame: bool, now_ms: int) -> None:
        """Take bytes from the socket. `is_in_frame` says that they go on with an unfinished frame."""
        if now_ms - self._heard_ms > PAUSE_MS:
            self._steady_since_ms = now_ms
        if is_in_frame:
            self._busy_ms = now_ms
        self._heard_ms = now_ms
        self._received_bytes += bytes_count

    def note_arrival(self, bytes_count: int, *, is_whole: bool, began_ms: int, now_ms: int) -> None:
        """Take a frame, of which so many bytes have arrived since `began_ms`."""
        measured_bytes, since_ms = self._piece or (0, began_ms)
        if bytes_count - measured_bytes >= LARGE_BYTES and (is_whole or now_ms - since_ms >= PIECE_MS):
            self._piece = bytes_count, now_ms
            is_short_tail = measured_bytes and now_ms - since_ms < LONG_MS
            if since_ms >= self._steady_since_ms and not is_short_tail:
                self._in.note(bytes_count - measured_bytes, now_ms - since_ms, now_ms=now_ms)
        if is_whole:
            self._piece = None

    def note_pong(self, payload: bytes, *, now_ms: int) -> None:
        """Take a PONG. PINGs are answered in order, so any other one is ignored."""
        if not self._pings or self._pings[0].payload != payload:
            return
        _, moment, transfer = self._pings.popleft()
        self.delivered_bytes = moment.sent
        self.answered_ms = moment.at_ms
        if transfer is not None:
            self._busy_ms = now_ms
        if (transfer or moment).at_ms < self._steady_since_ms:
            return
        took_ms = now_ms - moment.at_ms
        round_trip_ms = self.round_trip_ms or 0
        if transfer is not None:
            size = moment.sent - transfer.sent
            was_alone = self._bytes_ahead(transfer) < size / 2 and bool(self._round_trips_ms)
            self._out.note(size, now_ms - transfer.at_ms - round_trip_ms, now_ms=now_ms, was_alone=was_alone)
        if took_ms < round_trip_ms or self._bytes_ahead(moment) < WINDOW_BYTES_MIN:
            self._round_trips_ms.append(took_ms)
            self._idle_timeout.note(took_ms / 1000)

    def _moment(self, now_ms: int) -> _Moment:
        return _Moment(now_ms, self.sent_bytes, self.delivered_bytes, self._received_bytes)

    def _bytes_ahead(self, moment: _Moment) -> int:
        """The bytes that were under way to the peer at that moment, and those that have come from it since."""
        return moment.sent - moment.delivered + self._received_bytes - moment.received


def _rate_of(direction: _Direction) -> float:
    return direction.rate.bytes_per_s
