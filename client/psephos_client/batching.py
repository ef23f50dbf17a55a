"""Splits the votes of one `submit_votes` call into batches, each of which is one request.

A caller may pass any number of votes, but a gateway takes at most 1,000 in a request. Even those can be too many:
encrypting 1,000 secret votes may take so long that the request times out. So the first batch is small, and `pace`
computes the size of the later ones from the measured time.

For example, a call has 5,000 votes of 100 bytes each. Its first batch has 50 of them. If they are open votes and take
0.1 s, the next batches have the full 1,000. If they are secret votes and take 2.5 s, the next batch has 160, which
should take 8 s.

A list may mix elections, and quick votes in one election say nothing about those in another. So each election has a
limit of its own. One more limit applies to the whole request. Without it, a batch could hold 8 s of work for each of
ten elections, and take 80 s.

A single malformed vote can make a gateway refuse a whole request as unreadable. `bisect` then finds that vote, so that
the other votes still count.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Any

from psephos_client import shapes
from psephos_client.delivery import Delivery, Half
from psephos_client.pace import Pace
from psephos_client.pool import GatewayResponse, Request

# The size of a call's first batch. At 50 ms for a secret vote, it takes 2.5 s, which fits into the shortest idle
# timeout (`pool.IDLE_TIMEOUT_S_MIN`). The exact value is a guess.
FIRST_VOTES = 50
# A gateway refuses a batch with more votes.
BATCH_VOTES_MAX = 1_000
# Every gateway takes a body of this size, since its setting `limits.body_bytes_max` is at least 131,072. On the slowest
# link that we support, 1 Mbit/s, the upload takes about a second.
BATCH_BYTES_MAX = 130_000
# How long a batch should take. Even a tiny batch may need 2 s for a slow round trip, and 2 s for the gateway's wait for
# finality. The aim must be well above their sum, or no batch would grow. The exact value is a guess.
BATCH_S = 8.0
# The limits are stored by election id. This key stands for the limit on all votes of a request together.
_WHOLE_REQUEST = None


class BatchSizes:
    """The limits on one call's batches: a `Pace` for each election, and one for the whole request."""

    def __init__(self) -> None:
        self._paces = defaultdict[str | None, Pace](lambda: Pace(FIRST_VOTES, BATCH_S))

    def take(self, votes: Sequence[Delivery], left_s: float) -> list[Delivery]:
        """Choose the votes of the next batch, in their given order. The first of `votes` is always among them.

        `left_s` is the time until the call's deadline. An attempt may get only half of that time, so a batch is sized
        for at most a quarter. With 16 s left, for example, it should take 4 s instead of 8 s, and a limit of 160 votes
        counts as 80. A lack of time alone never brings a limit below FIRST_VOTES.
        """
        fraction = min(left_s / 4 / BATCH_S, 1)
        counts = Counter[str | None]()
        batch: list[Delivery] = []
        size = 0

        def is_full(key: str | None) -> bool:
            limit = self._paces[key].votes
            return counts[key] >= max(fraction * limit, min(limit, FIRST_VOTES))

        for vote in votes:
            if batch and (vote.half != batch[0].half or is_full(vote.election_id)):
                continue
            size += len(vote.request.body) + 1  # with the comma between two votes
            if batch and (size > BATCH_BYTES_MAX or len(batch) == BATCH_VOTES_MAX or is_full(_WHOLE_REQUEST)):
                break
            batch.append(vote)
            counts[vote.election_id] += 1
            counts[_WHOLE_REQUEST] += 1
        return batch

    def expected_s(self, batch: Sequence[Delivery]) -> float:
        """The seconds that a gateway may need for this batch, judged by the last batch."""
        return self._paces[_WHOLE_REQUEST].expected_s(len(batch))

    def note_response(self, taken: Sequence[Delivery], took_s: float) -> None:
        """Adjust the limits after a gateway has accepted the votes `taken` in `took_s` seconds."""
        for key, count in _counts(taken).items():
            self._paces[key].note_response(count, took_s)

    def note_no_response(self, batch: Sequence[Delivery]) -> None:
        """Set the limits to half of what this batch held, in case the batch was too much work."""
        for key, count in _counts(batch).items():
            self._paces[key].note_no_response(count)


def _counts(votes: Sequence[Delivery]) -> Counter[str | None]:
    """The number of votes in each election, and their total under the key _WHOLE_REQUEST."""
    return Counter(key for vote in votes for key in (vote.election_id, _WHOLE_REQUEST))


def batch_request(votes: Sequence[bytes], wait_s: int, work_s: float) -> Request:
    """Build a batch from the JSON bodies of single votes. `Request` explains `wait_s` and `work_s`."""
    body = b'{"votes":[%b]}' % b",".join(votes)
    return Request("POST", "/api/votes/batch", partial(shapes.batch, len(votes)), body, wait_s, work_s)


def as_response(outcome: dict[str, Any]) -> GatewayResponse:
    """Turn one item of a batch's `results` into a response with an HTTP status, which a `Delivery` can judge."""
    status = {"rejected": 409, "not_taken": 503}.get(outcome["status"])
    if status is None:
        return GatewayResponse(200, outcome)
    return GatewayResponse(status, {**outcome, "detail": outcome["reason"]})


def bisect(batch: Sequence[Delivery]) -> None:
    """Split a batch that a gateway could not read into two halves, which are sent in separate requests from now on.

    The half without the malformed vote succeeds, and the other half is split again. In a batch of 1,000, that vote is
    alone after at most ten splits, and only it is refused. This function sends nothing: it marks the votes, and
    `BatchSizes.take` keeps votes with different marks apart.
    """
    for position, vote in enumerate(batch):
        vote.half = Half(batch_start=batch[0], batch_size=len(batch), is_front=2 * position < len(batch))
