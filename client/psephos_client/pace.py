"""Learns how many votes a gateway can take in one request without a timeout.

A gateway stores an open vote in microseconds, but needs 50 ms or more to encrypt a secret one, and says nothing until
the whole batch is done. A full batch of those would time out, and the next gateway would do all the work again. The
client does not know which kind it sends. So, like TCP's slow start, it begins small and grows by the measured time.
"""

from dataclasses import dataclass


@dataclass
class Pace:
    """A request with this many `votes` is expected to take at most `aim_s` longer than `least_s`."""

    votes: float
    aim_s: float
    vote_s: float = 0.0  # the time for each vote of the last request
    least_s: float = 0.0  # what even the smallest request takes, such as the wait for the next block

    def expected_s(self, count: int) -> float:
        """How long a gateway may work on this many votes, going by the last request."""
        return min(self.vote_s * count, self.aim_s)

    def note_response(self, taken: int, took_s: float) -> None:
        """Learn from the votes that a gateway has `taken`. Those that it has refused may have cost it no time."""
        if taken:
            allowed_s = self.least_s + self.aim_s
            fitting = taken * allowed_s / max(took_s, 0.001)
            self.votes = fitting if took_s > allowed_s else max(fitting, self.votes)
            self.vote_s = took_s / taken

    def note_no_response(self, count: int) -> None:
        """Halve the limit, in case this many votes were too much work."""
        self.votes = count / 2
