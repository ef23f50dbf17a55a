"""Estimates a link's round-trip time and bandwidth, from which timeouts and request sizes follow.

The problem: the same program, with no tuning, must notice a dead peer within about a second on a LAN, and must also
work on the slowest supported link, which has 1 Mbit/s and a round trip of 2 s (docs/adr/0014-slow-links.md).

A constant timeout cannot do both. A short one aborts a large transfer on a slow link; the retry has the same size and
the same timeout, so it never succeeds. A long one makes every crash expensive. So we use three standard techniques:

- `RoundTrips` is TCP's adaptive retransmission timeout, with its exponential back-off (RFC 6298).
- `Rate` is a delivery-rate estimate. Callers use it to size their next request.
- `idle_since` turns an idle timeout into a minimum data rate, the usual defence against a slowloris attack.

Invariants:

- A timeout stays between its floor and its ceiling, whatever the samples are. The peer can delay its own responses, so
  it controls the samples.
- A rate is never below LEAST_BYTES_PER_S, so every time that is derived from it is finite.
- A failure makes the next attempt easier: `back_off` doubles a timeout, and halves a rate.
- This module is pure. Callers measure, and pass in the times.

Example: with a floor of 1 s and steady round trips of 20 ms, the timeout is 1.02 s. Then the round trip jumps to
1.5 s. The next call times out, and the timeout doubles to 2.04 s. The call after that succeeds, and its sample brings
the timeout to about 1.7 s. If 250 kB then take 2 s to arrive, the rate is 125 kB/s, and a request that should take 4 s
may ask for 500 kB.
"""

# On links that are at least this good, everything is slower and nothing stops.
SLOWEST_ROUND_TRIP_S = 2.0
SLOWEST_BYTES_PER_S = 125_000  # 1 Mbit/s
LEAST_BYTES_PER_S = SLOWEST_BYTES_PER_S // 32  # a slower transfer may be given up; many of them can share one link
# We do not see a request's progress once buffers have taken it. So it gets the time that it needs on a shared link.
UPLOAD_BYTES_PER_S = SLOWEST_BYTES_PER_S / 4

SAMPLE_BYTES_MIN = 16 << 10  # less fits into TCP's first window, so its time says nothing about the rate
SAMPLE_S_MIN = 0.05  # a shorter transfer may have been a burst, or have gone into a buffer


def idle_since(since_s: float, moved_bytes: int, now_s: float) -> float:
    """Return the time from which a transfer counts as idle, after `moved_bytes` more. Before them, it was `since_s`.

    A plain idle timer restarts at every byte, so one byte a second would keep a transfer alive for ever. Here, bytes
    move the timer's start forward only by the time that they would take at LEAST_BYTES_PER_S. A slower transfer falls
    ever further behind, and times out. The start never moves beyond `now_s`, so a burst earns no credit for later.
    """
    return min(now_s, since_s + moved_bytes / LEAST_BYTES_PER_S)


class RoundTrips:
    """A link's smoothed round trip, and how long to wait for a sign of life on it (RFC 6298, sections 2 and 5.5).

    All times are seconds. `smoothed_s` is None until the first sample. `limit_s` stays between the floor and the
    ceiling. Before the first sample, it is what a first sample of SLOWEST_ROUND_TRIP_S would make it.
    """

    def __init__(self, *, floor_s: float, ceiling_s: float) -> None:
        """Raises ValueError unless 0 < `floor_s` <= `ceiling_s`."""
        if not 0 < floor_s <= ceiling_s:
            raise ValueError(f"floor_s is {floor_s}, expected more than 0 and at most ceiling_s ({ceiling_s})")
        self._floor_s = floor_s
        self._ceiling_s = ceiling_s
        self._variation_s = 0.0
        self.smoothed_s: float | None = None
        self.limit_s = self._bounded(3 * SLOWEST_ROUND_TRIP_S)

    def note(self, sample_s: float) -> None:
        """Take the time from a small request to its response. This ends a back-off."""
        sample_s = min(max(sample_s, 0.0), self._ceiling_s)
        if self.smoothed_s is None:
            self.smoothed_s = sample_s
            self._variation_s = sample_s / 2
        else:
            self._variation_s += (abs(self.smoothed_s - sample_s) - self._variation_s) / 4
            self.smoothed_s += (sample_s - self.smoothed_s) / 8
        # On a steady link the variation vanishes. So the floor is also the least margin, as in Linux's TCP.
        self.limit_s = self._bounded(self.smoothed_s + max(4 * self._variation_s, self._floor_s))

    def back_off(self) -> None:
        """Double the limit after it has run out. Otherwise a link that has become slow would never be measured."""
        self.limit_s = self._bounded(2 * self.limit_s)

    def _bounded(self, limit_s: float) -> float:
        return min(max(limit_s, self._floor_s), self._ceiling_s)


class Rate:
    """The bytes per second that transfers in one direction of a link have lately achieved.

    `bytes_per_s` is never below LEAST_BYTES_PER_S. `is_measured` says that the latest transfer which changed it was
    long enough to show the link's rate. Otherwise it is only an assumption or a lower bound.
    """

    def __init__(self, bytes_per_s: float = SLOWEST_BYTES_PER_S) -> None:
        """`bytes_per_s` is assumed until a transfer shows something else."""
        self.bytes_per_s = max(bytes_per_s, LEAST_BYTES_PER_S)
        self.is_measured = False

    def note(self, size_bytes: int, took_s: float) -> None:
        """Take a transfer, or the part of one that has arrived. `took_s` leaves out the round trip and any wait.

        A short transfer can only raise the estimate, like an application-limited sample in BBR (Cardwell et al., 2016).
        A long one lowers it at once, and raises it by half of the difference.
        """
        if size_bytes < SAMPLE_BYTES_MIN:
            return
        achieved = max(size_bytes / max(took_s, SAMPLE_S_MIN), LEAST_BYTES_PER_S)
        if took_s >= SAMPLE_S_MIN:
            self.bytes_per_s = min(achieved, (achieved + self.bytes_per_s) / 2) if self.is_measured else achieved
            self.is_measured = True
        elif achieved > self.bytes_per_s:
            self.bytes_per_s = achieved
            self.is_measured = False

    def back_off(self) -> None:
        """Halve the estimate after a transfer has failed, so that its repeat is smaller."""
        self.bytes_per_s = max(self.bytes_per_s / 2, LEAST_BYTES_PER_S)
        self.is_measured = False

    def bytes_in(self, duration_s: float, bytes_max: int) -> int:
        """The size of a transfer that should take `duration_s`: at most `bytes_max`, else enough to be measured."""
        return min(max(int(self.bytes_per_s * duration_s), 2 * SAMPLE_BYTES_MIN), bytes_max)

    def seconds_for(self, size_bytes: int) -> float:
        """How long a transfer of this size should take, without the round trip."""
        return size_bytes / self.bytes_per_s
