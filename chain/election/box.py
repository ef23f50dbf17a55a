"""Finds the ballot of each voter that counts, for everybody who counts an election's log again.

The contract has its own code for this rule (`chain.contracts.elections.ballots`), and must not use this one: a recount
could not find a fault that it shares.
"""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from chain.election.definition import Definition
from chain.election.question import marks_count
from chain.election.result import Sums, rows_of


class NotCounted(ValueError):
    """A ballot must not be in the log. The message continues a sentence that begins with the ballot's name."""


class Counted(NamedTuple):
    """A ballot: the bytes that it adds to the sums (none if it is sealed), and its time in Unix ms, if known."""

    marks: bytes
    cast_at: int | None = None
    tracker: str = ""


class LastBallots(dict[bytes, Counted]):
    """The ballot that counts, by its voter's key."""

    def put(self, voter: bytes, ballot: Counted, *, revote: bool) -> Counted | None:
        """Take the log's next ballot, and return the one that it replaces. Raises NotCounted, and changes nothing."""
        before = self.get(voter)
        if before is not None:
            if not revote:
                raise NotCounted("is its voter's second one, but nobody may vote again")
            if ballot.cast_at is not None and before.cast_at is not None and ballot.cast_at <= before.cast_at:
                raise NotCounted("replaces a ballot that is not older")
        self[voter] = ballot
        return before

    def sums(self, definition: Definition, weight_of: Callable[[bytes], int]) -> Sums:
        """The sums of these ballots. They have no marks if the election is secret."""
        if definition.is_secret:
            return Sums(None, len(self), sum(map(weight_of, self)))
        sealed_voters = 0
        weights = Counter[bytes]()
        for voter, ballot in self.items():
            sealed_voters += not ballot.marks
            weights[ballot.marks] += weight_of(voter)
        places = range(marks_count(definition.questions))
        added = tuple(sum(marks[at] * weight for marks, weight in weights.items() if marks) for at in places)
        return Sums(
            added, len(self), weights.total(), sealed_voters, weights[b""], rows_of(definition.questions, weights)
        )
