"""Makes requests of many votes, and chooses how many of `submit_votes` go into each. `pace` has the reason.

Each election has a limit of its own, since quick votes in one say nothing about another. So has the whole request.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Any

from psephos_client import shapes
from psephos_client.delivery import Delivery
from psephos_client.pace import Pace
from psephos_client.pool import GatewayResponse, Request

FIRST_VOTES = 50
BATCH_VOTES_MAX = 1_000
BATCH_BYTES_MAX = 130_000  # every gateway takes this much, and it passes 1 Mbit/s in a second
BATCH_S = (
    8.0  # the time to aim at. It is well above a slow round trip and the wait for finality, or no batch would grow
)
_ALL = None  # in the place of an election's id: the whole request


class BatchSizes:
    """The limits of one call: how many votes are expected to take at most BATCH_S."""

    def __init__(self) -> None:
        self._paces = defaultdict[str | None, Pace](lambda: Pace(FIRST_VOTES, BATCH_S))

    def take(self, votes: Sequence[Delivery], left_s: float) -> list[Delivery]:
        """The votes for the next request: at least one, and the earliest first."""
        share = min(left_s / 4 / BATCH_S, 1)  # an attempt may get only half of the call's remaining time
        counts = Counter[str | None]()
        batch: list[Delivery] = []
        size = 0

        def is_full(key: str | None) -> bool:
            limit = self._paces[key].votes
            return counts[key] >= max(share * limit, min(limit, FIRST_VOTES))

        for vote in votes:
            if batch and (vote.half != batch[0].half or is_full(vote.election_id)):
                continue
            size += len(vote.request.body) + 1
            if batch and (size > BATCH_BYTES_MAX or len(batch) == BATCH_VOTES_MAX or is_full(_ALL)):
                break
            batch.append(vote)
            counts[vote.election_id] += 1
            counts[_ALL] += 1
        return batch

    def expected_s(self, batch: Sequence[Delivery]) -> float:
        """How long a gateway may work on this batch, going by the last one."""
        return self._paces[_ALL].expected_s(len(batch))

    def note_response(self, taken: Sequence[Delivery], took_s: float) -> None:
        """Learn from the votes that a gateway has `taken`."""
        for key, count in _counts(taken).items():
            self._paces[key].note_response(count, took_s)

    def note_no_response(self, batch: Sequence[Delivery]) -> None:
        """Halve the limits, in case this batch was too much work."""
        for key, count in _counts(batch).items():
            self._paces[key].note_no_response(count)


def _counts(votes: Sequence[Delivery]) -> Counter[str | None]:
    return Counter(key for vote in votes for key in (vote.election_id, _ALL))


def batch_request(votes: Sequence[bytes], wait_s: int, work_s: float) -> Request:
    """The request for these votes, each of which is the JSON of a vote's body."""
    body = b'{"votes":[%b]}' % b",".join(votes)
    return Request("POST", "/api/votes/batch", partial(shapes.batch, len(votes)), body, wait_s, work_s)


def as_response(outcome: dict[str, Any]) -> GatewayResponse:
    """A vote's outcome in a batch, as a success or a problem."""
    status = {"rejected": 409, "not_taken": 503}.get(outcome["status"])
    if status is None:
        return GatewayResponse(200, outcome)
    return GatewayResponse(status, {**outcome, "detail": outcome["reason"]})


def bisect(batch: Sequence[Delivery]) -> None:
    """Send the two halves of a batch apart from now on, to find the vote that makes the whole request unreadable."""
    for position, vote in enumerate(batch):
        vote.half = (batch[0], len(batch), 2 * position < len(batch))
