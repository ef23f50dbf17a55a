"""Learns how many votes a gateway can take in one request without a timeout.

A gateway stores an open vote in microseconds, but may need 50 ms or more to encrypt a secret one. It sends nothing
until the whole request is done. So a request with 1,000 secret votes could be silent for 50 s. The client would take
the gateway for dead, and the next gateway would do all the work again.

The client does not know which kind of vote it sends. So it begins with a small request, as TCP's slow start does, and
computes the size of the next request from the time that the last one took.

For example, suppose that a request should take 8 s, and that the limit begins at 50 votes:

- The 50 votes take 2.5 s, which is 50 ms for each. The limit rises to 8 s / 50 ms = 160 votes.
- The gateway gets busier, and the 160 votes take 16 s. The limit falls to 80.
- The 80 votes get no response at all. The limit is halved to 40.

`batching` and `sharing` both size their requests in this way, and each adds an upper bound of its own.
"""

from dataclasses import dataclass


@dataclass
class Pace:
    """An estimate of how many votes fit into a request that takes at most `least_s + aim_s` seconds.

    `least_s` keeps a wait from being mistaken for work. If a network makes a block every 4 s, a request may take 4 s
    however small it is. With an aim of 2.5 s alone, each response would then lower the limit, and no request would get
    quicker. Only `sharing` sets `least_s`.
    """

    votes: float  # the current limit
    aim_s: float  # how long a gateway should work on one request
    vote_s: float = 0.0  # the time of the last request, divided by the votes that the gateway took
    least_s: float = 0.0  # the time that even the smallest request takes, such as the wait for the next block

    def expected_s(self, count: int) -> float:
        """The seconds that a gateway may need for `count` votes, judged by the last request; at most `aim_s`."""
        return min(self.vote_s * count, self.aim_s)

    def note_response(self, taken: int, took_s: float) -> None:
        """Adjust the limit after a gateway has accepted `taken` votes in `took_s` seconds.

        Refused votes are not counted, because they may have cost the gateway no time. A request that was quick enough
        never lowers the limit: if 2 votes take 1 s, most of that second may have been the round trip.
        """
        if taken:
            allowed_s = self.least_s + self.aim_s
            fitting = taken * allowed_s / max(took_s, 0.001)
            self.votes = fitting if took_s > allowed_s else max(fitting, self.votes)
            self.vote_s = took_s / taken

    def note_no_response(self, count: int) -> None:
        """Set the limit to half of the `count` votes that got no response, in case they were too much work."""
        self.votes = count / 2
