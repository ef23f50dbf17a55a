"""Chooses how many votes go into one request.

A gateway stores an open vote in microseconds, but needs 50 ms or more to encrypt a secret one, and says nothing until
the whole batch is done. A full batch of those would time out, and the next gateway would do all the work again. The
client does not know which kind it sends. So, like TCP's slow start, it begins small and grows by the measured time.

Each election has a limit of its own, since quick votes in one say nothing about another. So has the whole request.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from psephos_client.delivery import Delivery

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
        self._limits = defaultdict[str | None, float](lambda: FIRST_VOTES)
        self._vote_s = 0.0

    def take(self, votes: Sequence[Delivery], left_s: float) -> list[Delivery]:
        """The votes for the next request: at least one. Those with the fewest attempts go first, so all get a turn."""
        share = min(left_s / 4 / BATCH_S, 1)  # an attempt may get only half of the call's remaining time
        counts = Counter[str | None]()
        batch: list[Delivery] = []
        size = 0

        def is_full(key: str | None) -> bool:
            limit = self._limits[key]
            return counts[key] >= max(share * limit, min(limit, FIRST_VOTES))

        for vote in sorted(votes, key=lambda vote: vote.attempts):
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
        return min(self._vote_s * len(batch), BATCH_S)

    def note_response(self, taken: Sequence[Delivery], took_s: float) -> None:
        """Learn from the votes that a gateway has `taken`. Those that it has refused may have cost it no time."""
        for key, count in _counts(taken).items():
            fitting = count * BATCH_S / max(took_s, 0.001)
            self._limits[key] = fitting if took_s > BATCH_S else max(fitting, self._limits[key])
        if taken:
            self._vote_s = took_s / len(taken)

    def note_no_response(self, batch: Sequence[Delivery]) -> None:
        """Halve the limits, in case this batch was too much work."""
        for key, count in _counts(batch).items():
            self._limits[key] = count / 2


def _counts(votes: Sequence[Delivery]) -> Counter[str | None]:
    return Counter(key for vote in votes for key in (vote.election_id, _ALL))


def bisect(batch: Sequence[Delivery]) -> None:
    """Send the two halves of a batch apart from now on, to find the vote that makes the whole request unreadable."""
    for position, vote in enumerate(batch):
        vote.half = (batch[0], len(batch), 2 * position < len(batch))
