"""Limits how often each client may do something, with token buckets."""

import time
from collections import OrderedDict
from collections.abc import Callable

BUCKETS_MAX = 100_000  # beyond this, the bucket that was used longest ago is forgotten


class RateLimiter:
    """A token bucket for each recent key, such as a client or a voter. Unlimited if `per_s` is 0."""

    def __init__(self, per_s: float, burst: int, now_s: Callable[[], float] = time.monotonic) -> None:
        self._per_s = per_s
        self._burst = burst
        self._now_s = now_s
        self._buckets: OrderedDict[object, tuple[float, float]] = OrderedDict()  # key → (tokens, time of last use)

    def __contains__(self, key: object) -> bool:
        """Whether a key was used recently."""
        return key in self._buckets

    def take(self, key: object, price: float = 1, *, may_overdraw: bool = False) -> float:
        """Take `price` tokens and return 0. If there are too few, take none and return the seconds to wait.

        With `may_overdraw`, the bucket may go into debt by up to one burst. Other requests then wait until the debt is
        paid. So they cannot shut out those that may overdraw, and the rate of all together stays the same.
        """
        if not self._per_s:
            return 0.0
        now = self._now_s()
        tokens, when = self._buckets.get(key, (float(self._burst), now))
        tokens = min(tokens + (now - when) * self._per_s, float(self._burst))
        usable = tokens + self._burst if may_overdraw else tokens
        wait_s = 0.0 if usable >= price else (price - usable) / self._per_s
        self._buckets[key] = (tokens if wait_s else tokens - price, now)
        self._buckets.move_to_end(key)
        while len(self._buckets) > BUCKETS_MAX:
            self._buckets.popitem(last=False)
        return wait_s
