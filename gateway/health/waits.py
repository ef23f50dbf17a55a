"""Decides how long a caller waits for its record to become final, if the request does not say."""

import time

from gateway.config import LimitsConfig
from gateway.health.level import Health
from gateway.outbox.entry import end_short_waits
from gateway.outbox.journal import Journal
from gateway.outbox.outbox import Outbox
from light.following.pool import Pool
from serving.admission.overload import Overload

# The delivery is behind if so many records are pending, and the oldest has been for this share of the usual wait.
BACKLOG_MIN = 200
BEHIND_SHARE = 0.7


class Waits:
    """The default wait, which is cut short while records cannot become final in time."""

    def __init__(
        self, limits: LimitsConfig, pool: Pool, journal: Journal, outbox: Outbox, overload: Overload, health: Health
    ) -> None:
        self._limits = limits
        self._pool = pool
        self._journal = journal
        self._outbox = outbox
        self._overload = overload
        self._health = health
        self.is_hurried = False  # whether callers without `Prefer: wait` get their response once a record is durable

    def default_s(self) -> float:
        """How long a request without `Prefer: wait` waits for its record to become final.

        This is 0 at degradation level 3 and above (no quorum, or a failing disk), and while the gateway `is_hurried`.
        """
        return 0.0 if self.is_hurried or self._health.level_for_new_records() > 2 else self._usual_s()

    def decide_on_hurry(self) -> None:
        """Hurry under overload, and while a backlog would keep a new record from becoming final within the usual wait.

        A caller whose timeout is the usual wait would otherwise get no response at all, and send the record again.
        """
        oldest_ms = None
        if self._outbox.pending_count - self._outbox.delivery.held_count >= BACKLOG_MIN:
            oldest_ms = self._journal.oldest_received_at_ms(only_queued=True)
        is_behind = oldest_ms is not None and time.time() - oldest_ms / 1000 > BEHIND_SHARE * self._usual_s()
        was_hurried, self.is_hurried = self.is_hurried, self._overload.is_on or is_behind
        if self.is_hurried and not was_hurried:
            end_short_waits(self._usual_s())

    def _usual_s(self) -> float:
        limits = self._limits
        if not limits.wait_s:
            return 0.0
        # With a fixed block time, a record may just miss a block, or need one in which its election is created first.
        return max(limits.wait_s, min(limits.wait_s + 2 * self._pool.block_time_s, limits.wait_s_max))
