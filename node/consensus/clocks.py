"""Estimates the error of this node's wall clock from the times in other validators' STATUS."""

from collections.abc import Sequence

TRACKED_MAX = 1024  # once this many validators' clocks are tracked, the table is cleared


class Clocks:
    """Tracks each validator's wall clock as an offset from this process's monotonic clock, which never jumps."""

    def __init__(self, own: bytes, tolerance_s: int) -> None:
        """`own` is this node's address. Clock errors of up to `tolerance_s` seconds are ignored."""
        self._own = own
        self._tolerance_s = tolerance_s
        self._ahead_s: dict[bytes, int] = {}
        self._is_wrong = False

    def observe(self, validator: bytes, time_s: int, wall_s: int, *, sent_after_ms: int, now_ms: int) -> None:
        """Record that a validator's clock showed the Unix time `time_s` at some moment between two monotonic times.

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
