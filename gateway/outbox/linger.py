"""Decides how long records linger in their queue, so that many share a transaction."""

import math
import time
from collections.abc import Hashable, Mapping, Sequence, Sized
from typing import Any

from gateway.outbox.entry import Entry

DELAY_FACTOR = 5  # records linger this many times longer while a transaction of this gateway is in flight
# If no record arrives for IDLE_GAPS times the average gap between records, assume that all callers await responses.
IDLE_GAPS = 3
# Answered callers get as long to call again as their batch took, since both grow on a slow machine. This is the limit.
RETURN_S_MAX = 0.1


class Linger:
    """Decides when the waiting records of one kind are sent. `linger_s`: seconds that a record usually waits."""

    def __init__(self, linger_s: float) -> None:
        self._linger_s = linger_s
        self._last_had_several = False  # whether the last batch had several records
        self._expected = math.inf  # the next batch is sent as soon as it has this many records
        self._expected_until_s = 0.0  # until this time, the next batch waits for `_expected` records
        self._is_expecting = False  # whether such a wait has begun since the last batch was sent

    def sent(self, count: int) -> None:
        """Remember whether the batch that is being sent has several records."""
        self._last_had_several = count > 1
        self._is_expecting = False

    def due_s(self, since_s: float, waiting_count: int, in_flight: int) -> float:
        """Return the time at which to send the waiting records.

        `since_s` is the time at which they began to wait. `in_flight` is the number of transactions in flight.

        While a transaction is in flight, sending the next one early gains little, so the delay is longer. With none in
        flight, there is a delay only if the last batch had several records.
        """
        if not in_flight and waiting_count >= self._expected:
            return since_s
        if in_flight:
            linger_s = DELAY_FACTOR * self._linger_s
        else:
            linger_s = self._linger_s if self._last_had_several else 0.0
        return max(since_s + linger_s, self._expected_until_s)

    def answered(
        self, entries: Sequence[Entry[Any]], waiting: Mapping[Hashable, Sized], last_ms: int, now_s: float
    ) -> None:
        """After a batch becomes final, decide whether to delay the next batch until its callers have called again.

        Some callers send their next record only after they get a response. Without the delay, they would split into two
        alternating groups. Blocks would then be half as full, which costs more CPU time.

        The delay applies only if all callers seem to be waiting for responses (see IDLE_GAPS). It is skipped if another
        group has unsent records, since each group needs its own transaction anyway.

        `entries`: the batch that became final. `waiting`: the unsent records, by group. `last_ms`: the Unix time at
        which the newest record was received.
        """
        if not (self._last_had_several and waiting.keys() <= {entries[0].group}):
            return
        now_ms = time.time_ns() // 1_000_000
        is_expecting = self._is_expecting and now_s < self._expected_until_s  # the callers of the batch before, too
        if not is_expecting:
            self._expected = sum(map(len, waiting.values()))
        self._expected += len(entries)
        took_ms = now_ms - entries[0].received_at_ms
        # `_expected` records came within `took_ms`, which gives the average gap between two.
        is_idle = (now_ms - last_ms) * self._expected > IDLE_GAPS * took_ms
        if is_expecting or is_idle:
            return_s = min(took_ms / 1000, RETURN_S_MAX)
            self._is_expecting = True
            self._expected_until_s = now_s + max(DELAY_FACTOR * self._linger_s, return_s)
