"""Estimates the error of this node's wall clock from the times in other validators' STATUS."""

from collections.abc import Sequence

TRACKED_MAX = 1024  # once this many validators' clocks are tracked, the table is cleared
SLEEP_MS_MIN = 1_000  # clocks are compared in whole seconds, so a shorter sleep does not matter


class HostSleep:
    """Converts monotonic times, which stop while the host sleeps, to times since boot, which go on. All are in ms."""

    def __init__(self, since_boot_ms: int, *, now_ms: int) -> None:
        self._slept_ms = since_boot_ms - now_ms
        self._awake_from_ms = now_ms

    def note(self, since_boot_ms: int, *, now_ms: int) -> None:
        """Take a reading of both clocks. If they have moved apart, the host has slept since the last reading."""
        if since_boot_ms - now_ms >= self._slept_ms + SLEEP_MS_MIN:
            self._slept_ms = since_boot_ms - now_ms
            self._awake_from_ms = now_ms + 1

    def earliest_since_boot_ms(self, monotonic_ms: int) -> int:
        """The earliest time since boot for which a monotonic time can stand: 0 if it may be from before a sleep.

        For example, a STATUS may wait in a socket through 14 hours of sleep. If it were dated after the sleep, its
        sender's clock would seem to be 14 hours behind.
        """
        return monotonic_ms + self._slept_ms if monotonic_ms >= self._awake_from_ms else 0


class Clocks:
    """Tracks each validator's wall clock as an offset from this host's time since boot.

    Nobody sets the time since boot, and it counts the host's sleep. `now_ms` and `sent_after_ms` are times since boot.
    """

    def __init__(self, own: bytes, tolerance_s: int) -> None:
        """`own` is this node's address. Clock errors of up to `tolerance_s` seconds are ignored."""
        self._own = own
        self._tolerance_s = tolerance_s
        self._ahead_s: dict[bytes, int] = {}
        self._is_wrong = False

    def observe(self, validator: bytes, time_s: int, wall_s: int, *, sent_after_ms: int, now_ms: int) -> None:
        """Record that a validator's clock showed the Unix time `time_s` at some moment between two times since boot.

        Time in transit is not skew. So what was believed of that clock changes only as far as it must. At first, it is
        believed to agree with this node's, which shows `wall_s` now.
        """
        if len(self._ahead_s) >= TRACKED_MAX:
            self._ahead_s.clear()
        believed_s = self._ahead_s.get(validator, wall_s - now_ms // 1000)
        self._ahead_s[validator] = min(max(believed_s, time_s - now_ms // 1000), time_s - sent_after_ms // 1000)

    def error_s(self, validators: Sequence[bytes], wall_s: int, *, now_ms: int) -> int:
        """The error of this node's clock in seconds: positive if ahead, negative if behind, 0 if within tolerance.

        `wall_s` is the clock's current reading.

        An error of n seconds is reported only if the clocks of more than half of all validators differ by at least n
        seconds in the same direction. So a minority cannot make a correct clock look wrong. A validator that has not
        been observed counts as agreeing with this node.
        """
        own_s = wall_s - now_ms // 1000
        errors_s = sorted(
            own_s - self._ahead_s.get(validator, own_s) if validator != self._own else 0 for validator in validators
        )
        majority = len(errors_s) // 2 + 1
        error_s = max(errors_s[-majority], 0) or min(errors_s[majority - 1], 0)
        # Hysteresis prevents flapping: a reported error is cleared only when it has shrunk to half the tolerance.
        self._is_wrong = abs(error_s) > (self._tolerance_s // 2 if self._is_wrong else self._tolerance_s)
        return error_s if self._is_wrong else 0

    def reached_s(self, present: Sequence[bytes], count: int, own_s: int, *, now_ms: int) -> int:
        """The latest Unix time, up to this node's `own_s`, that the clocks of `count` of these validators have reached.

        If there are fewer, all of them count. One that has not been observed agrees with this node.
        """
        offset_s = own_s - now_ms // 1000
        lags_s = sorted(
            offset_s - self._ahead_s.get(validator, offset_s) if validator != self._own else 0 for validator in present
        )
        return own_s - max([0, *lags_s[:count]])
