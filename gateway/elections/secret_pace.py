"""Lets secret ballots gather, and limits those in flight, so that they do not hold up later transactions for long.

A validator needs a few milliseconds to check each ballot, and a gateway's transactions become final in the order in
which it sends them. The limit adapts to how long recent transactions took to become final.
"""

import math

from chain.election.content import KIND_SECRET
from gateway.outbox.sender import PendingTransaction
from light.checking.records import Ballot

# The limit on secret-ballot transactions in flight. With a limit of 2, validators can check one transaction while
# they finalise the other.
IN_FLIGHT_MAX = 2
# The target time for a secret-ballot transaction to become final. A non-secret ballot waits behind at most
# IN_FLIGHT_MAX such transactions.
FINAL_S = 0.7
# The target grows by this many round trips between validators. Three are the messages of two blocks, which no smaller
# batch shortens. The rest lets validators spend about as long on checking ballots as they wait for messages.
ROUND_TRIPS = 5
GATHER_S = 0.15  # under load, ballots wait this long for others: validators check a large batch much more cheaply
BATCH_SIZE_INITIAL = 32  # the initial limit on ballots per transaction
BATCH_SIZE_MIN = 8  # the lowest limit: if even 8 ballots are slow, the batch size is not the cause
BATCH_SIZE_MAX = 160  # the highest limit: larger batches save almost no time per ballot


class SecretPace:
    """Adapts the number of secret ballots in a transaction to the speed of the validators."""

    def __init__(self) -> None:
        self.ballots_max = BATCH_SIZE_INITIAL  # the most secret ballots that the next transaction may have
        self._sent: dict[int, float] = {}  # maps `id(pending)` to the send time of each transaction in flight
        self._last_had_several = False

    def due_s(self, since_s: float, count: int) -> float:
        """When to send `count` secret ballots that have waited since `since_s`. A lone voter never waits."""
        if len(self._sent) >= IN_FLIGHT_MAX:
            return math.inf
        is_busy = bool(self._sent) or self._last_had_several
        if is_busy and count < self.ballots_max:
            return since_s + GATHER_S
        return since_s

    def sent(self, pending: PendingTransaction, now_s: float) -> None:
        """Record when a transaction was sent, if it carries secret ballots."""
        if _is_secret(pending.entries[0].record):
            self._sent[id(pending)] = now_s
            self._last_had_several = len(pending.entries) > 1

    def ended(self, pending: PendingTransaction, now_s: float, round_trip_s: float = 0.0) -> None:
        """Record that a transaction is final or refused. Adapt `ballots_max` to the time that it took.

        `round_trip_s` is the distance between the validators.
        """
        sent_s = self._sent.pop(id(pending), None)
        if sent_s is None:
            return
        work_s = now_s - sent_s - ROUND_TRIPS * round_trip_s
        if work_s > FINAL_S:
            # The transaction was too slow, so halve the limit. Skip this if the transaction has more ballots than the
            # current limit, because then the limit has already been lowered.
            if len(pending.entries) <= self.ballots_max:
                self.ballots_max = max(self.ballots_max // 2, BATCH_SIZE_MIN)
        elif work_s < 0.7 * FINAL_S and len(pending.entries) >= self.ballots_max:
            self.ballots_max = min(self.ballots_max * 2, BATCH_SIZE_MAX)


def _is_secret(record: Ballot) -> bool:
    return record.kind == KIND_SECRET
