"""Cheap histograms without locks. Recording a value costs only a binary search and two additions."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate

FAST_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper bounds of buckets, in seconds, for operations that should be quick."""


class Histogram:
    """A histogram that counts values in buckets, and keeps the sum of all values. It is not thread-safe."""

    __slots__ = ("_bounds", "_counts", "sum")

    def __init__(self, bounds: Sequence[float] = FAST_S) -> None:
        self._bounds = tuple(bounds)
        self._counts = [0] * (len(self._bounds) + 1)
        self.sum = 0.0

    def observe(self, value: float, times: int = 1) -> None:
        """Count a value `times` times."""
        self._counts[bisect_left(self._bounds, value)] += times
        self.sum += value * times

    @property
    def count(self) -> int:
        """How many values were recorded."""
        return sum(self._counts)

    def buckets(self) -> list[tuple[str, float]]:
        """Return cumulative buckets for Prometheus, as pairs of (upper bound, number of values up to that bound)."""
        names = [*(f"{bound:g}" for bound in self._bounds), "+Inf"]
        return [(name, float(count)) for name, count in zip(names, accumulate(self._counts), strict=True)]


class Histograms:
    """A `Histogram` for each value of one label, created on first use. Callers must use only a few label values."""

    def __init__(self, bounds: Sequence[float] = FAST_S) -> None:
        self._bounds = bounds
        self._by_label: dict[str, Histogram] = {}

    def observe(self, label: str, value: float, times: int = 1) -> None:
        """Record a value under a label."""
        one = self._by_label.get(label)
        if one is None:
            one = self._by_label[label] = Histogram(self._bounds)
        one.observe(value, times)

    def __iter__(self) -> Iterator[tuple[str, Histogram]]:
        return iter(sorted(self._by_label.items()))


class Calls:
    """Records the duration of calls and the number of failures, separately for each call name."""

    def __init__(self) -> None:
        self.seconds = Histograms()
        self.failed: Counter[str] = Counter()

    def note(self, name: str, seconds: float, *, failures: int = 0, times: int = 1) -> None:
        """Record `times` calls that each took `seconds`. The number of different names must stay small."""
        self.seconds.observe(name, seconds, times)
        if failures:
            self.failed[name] += failures
