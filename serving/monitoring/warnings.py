"""When nodes and gateways call a link or a disk slow, and the words for its figures."""

import time
from collections.abc import Callable

SLOW_ROUND_TRIP_S = 0.5
SLOW_MBIT_S = 20
SLOW_WRITE_S = 1.0  # a round on quick links ends after this time
STALLED_WRITE_S = 20.0
DISK_STALLED = f"a write to disk has not returned for {STALLED_WRITE_S:.0f} s or more"
LATELY_S = 60  # for so long, a slow write or transfer is named


def link_figures(bytes_per_s: float, round_trip_s: float) -> str:
    """Those figures of a link that are slow, in words; empty if none is. `bytes_per_s` is 0 if no limit was met."""
    figures = []
    mbit_s = 8 * bytes_per_s / 1e6
    if 0 < mbit_s < SLOW_MBIT_S:
        figures.append(f"it carries about {mbit_s:.2g} Mbit/s")
    if round_trip_s >= SLOW_ROUND_TRIP_S:
        figures.append(f"a round trip takes {round_trip_s:.1f} s")
    return ", and ".join(figures)


def disk_figure(write_s: float) -> str:
    """The figure of a slow disk, in words."""
    return f"a synced write has taken {write_s:.1f} s"


class WriteTimer:
    """Times each write in the thread that makes it, so that a busy event loop is not taken for a slow disk."""

    def __init__(self) -> None:
        self._began_s: list[float] = []  # of the writes that are under way, on the monotonic clock
        self._slow = (0.0, 0.0)  # when the latest slow write ended, and how long it took

    def run(self, write: Callable[..., object], *arguments: object) -> None:
        """Call `write`, and raise what it raises. Several threads may do so at once."""
        began_s = time.monotonic()
        self._began_s.append(began_s)
        try:
            write(*arguments)
        finally:
            if (took_s := time.monotonic() - began_s) >= SLOW_WRITE_S:
                self._slow = began_s + took_s, took_s
            self._began_s.remove(began_s)

    def is_stalled(self) -> bool:
        """Whether a write has taken STALLED_WRITE_S seconds, and has still not returned."""
        return self._running_s() >= STALLED_WRITE_S

    def slow_s(self) -> float:
        """The seconds that a slow write has taken, if one is under way or has ended lately. Otherwise 0."""
        (ended_s, took_s) = self._slow
        longest_s = max(self._running_s(), took_s if time.monotonic() - ended_s < LATELY_S else 0)
        return longest_s if longest_s >= SLOW_WRITE_S else 0

    def _running_s(self) -> float:
        oldest = self._began_s[:1]  # a copy, since another thread may empty the list
        return time.monotonic() - oldest[0] if oldest else 0
