"""The record of one history: all that the oracle may know.

It has what callers asked and were answered, the faults that were injected, and the public state of the chain. It has
nothing from inside a gateway. Gateways go by their names, and times are Unix seconds on the fake clock.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from chain.election.state import ElectionState

Json = dict[str, Any]

ROLL = tuple(f"voter-{number}" for number in range(60) if number % 7 != 3)


@dataclass(frozen=True)
class Election:
    """An election as its organiser has asked for it. One with a `roll` admits the voters in ROLL."""

    id: int
    kinds: str = field(repr=False)
    revote: bool = field(repr=False)
    roll: bool = field(repr=False)
    registrars: frozenset[str] = field(repr=False)  # empty: whoever is a member
    opens_at: int = field(repr=False)
    grace_s: int = field(repr=False)
    key_holder: str | None = field(repr=False)  # the gateway that has its random key; None if the key is shared


class Vote(NamedTuple):
    """One decision of a voter. A retry is the same Vote; to vote again takes a new `transaction_id`."""

    election: Election
    voter: str
    choice: int
    transaction_id: str

    @property
    def is_eligible(self) -> bool:
        return not self.election.roll or self.voter in ROLL

    def body(self) -> Json:
        """The body of `POST /api/votes/submit`."""
        ids = {"election_id": self.election.id, "voter_id": self.voter, "transaction_id": self.transaction_id}
        if self.election.kinds == "sealed":
            return {**ids, "encrypted_vote": f"sealed choice {self.choice}"}
        return {**ids, "choice": self.choice}


@dataclass
class Attempt:
    """A vote that reached a gateway, and the response. If it was accepted, then between `sent_s` and `answered_s`."""

    gateway: str
    vote: Vote
    sent_s: float
    answered_s: float
    response: Json
    last_status: Json = field(default_factory=dict)  # of an accepted vote, at the same gateway, after the history

    @property
    def is_accepted(self) -> bool:
        return self.response["status"] in ("pending", "confirmed", "repeated")


class ClientCall(NamedTuple):
    """A vote that was given to psephos-client. `outcome` is `confirmed`, `pending`, `rejected` or `unknown`."""

    vote: Vote
    wait: bool
    began_s: float
    ended_s: float
    sound_proxies: frozenset[str]  # the gateways whose responses reached the client during this call
    outcome: str


class CloseRequest(NamedTuple):
    """A `close` that a gateway has accepted. It is still rejected later if that gateway turns out to be voted out."""

    gateway: str
    election: Election
    sent_s: float


class JournalLoss(NamedTuple):
    """The journal of a stopped gateway was deleted, or was damaged and repaired."""

    gateway: str
    at_s: float


class Sighting(NamedTuple):
    """The results that a gateway has shown during the history."""

    gateway: str
    election: Election
    at_s: float
    results: Json


class Ending(NamedTuple):
    """An election as a gateway shows it after the history. `log` has the record ids of its ballots, in order."""

    results: Json
    log: list[str]


class Situation(NamedTuple):
    """The faults and the chain's state, from `since_s` until the next fault, repair or block."""

    since_s: float
    well: frozenset[str]  # the gateways that run, and reach a quorum which makes blocks
    members: frozenset[str]  # the gateways that are voted in
    is_network_closed: bool  # if so, validators take no transaction from a gateway that is voted out
    states: Mapping[Election, ElectionState]
    planned_ends: Mapping[Election, float]  # with extensions, but regardless of `close`; infinite if there is none
    is_halted: bool  # whether the validators make no blocks

    def registrars(self, election: Election) -> frozenset[str]:
        return election.registrars or self.members

    def can_deliver(self, gateway: str, election: Election) -> bool:
        may_send = gateway in self.members or not self.is_network_closed
        return may_send and gateway in self.well and gateway in self.registrars(election)

    def can_cast(self, gateway: str, election: Election) -> bool:
        return self.can_deliver(gateway, election) and election.key_holder in (None, gateway)

    def is_open(self, election: Election) -> bool:
        return self.states.get(election) is ElectionState.OPEN

    def is_delivering(self, election: Election) -> bool:
        return self.states.get(election) is ElectionState.DELIVERING

    def is_over(self, election: Election) -> bool:
        return self.states.get(election) in (ElectionState.CLOSED, ElectionState.CANCELLED)


Condition = Callable[[Situation], bool]


@dataclass
class History:
    """Each list is in the order of time."""

    names: Mapping[str, str]  # of the gateways, by address
    rules: int  # their version
    elections: list[Election] = field(default_factory=list)
    situations: list[Situation] = field(default_factory=list)
    attempts: list[Attempt] = field(default_factory=list)
    client_calls: list[ClientCall] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    close_requests: list[CloseRequest] = field(default_factory=list)
    has_wrong_clocks: bool = False  # whether a gateway's wall clock was ever set
    has_backdating: bool = False
    journal_losses: list[JournalLoss] = field(default_factory=list)
    endings: dict[Election, dict[str, Ending]] = field(default_factory=dict)  # at each gateway

    @property
    def now(self) -> Situation:
        return self.situations[-1]

    def first(self, condition: Condition) -> Situation:
        return next(filter(condition, self.situations))

    def periods(self, condition: Condition) -> Iterator[tuple[float, float]]:
        """The beginning and the end of each unbroken period in which a condition has held. The last may be endless."""
        began_s = None
        for situation in self.situations:
            if condition(situation):
                began_s = began_s or situation.since_s
            elif began_s is not None:
                yield began_s, situation.since_s
                began_s = None
        if began_s is not None:
            yield began_s, math.inf

    def held(self, condition: Condition, since_s: float, until_s: float) -> bool:
        """Whether a condition has held all the time between two moments."""
        return any(began_s <= since_s and until_s <= ended_s for began_s, ended_s in self.periods(condition))

    def longest_s(self, condition: Condition, since_s: float = 0, until_s: float = math.inf) -> float:
        """The longest unbroken time for which a condition has held between two moments."""
        lengths = (min(ended_s, until_s) - max(began_s, since_s) for began_s, ended_s in self.periods(condition))
        return max([0, *lengths])
