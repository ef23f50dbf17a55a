"""The record of a run, from which its report is made. Times are seconds since the load began."""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from laboratory.heights import TracedHeights
from laboratory.history import BallotRequest, Sighting, TallyRead, Violation
from laboratory.plan import KINDS, Fault, FaultKind, Plan, Runner

LIE = "lie"  # no plan has this kind, but `quorum-lost` may make a validator lie
NOT_REACHED = "the run ended before its time"


class Period(NamedTuple):
    """A part of a run."""

    from_s: float
    to_s: float


@dataclass(slots=True, eq=False)
class InjectedFault:
    """A fault as it really happened: from `began_s` to `ended_s`, all `fault.nodes` underwent `fault.kind`.

    A fault of the plan leaves several of these if it acts at several moments, or in several ways.
    """

    fault: Fault
    began_s: float
    ended_s: float | None = None  # None if it was never undone
    answered_s: dict[str, float] = field(default_factory=dict)  # when each stopped process answered again
    asked_at_s: float = 0.0  # when it was ordered
    end_asked_s: float | None = None  # when a real network was ordered to undo it
    number: int | None = None  # the place in the plan of the fault that caused it; None if none did
    part_of: str = ""  # its cause, unless that is a fault of its own kind

    @property
    def kind(self) -> FaultKind:
        """The meaning of its kind."""
        if self.fault.kind == LIE:
            return FaultKind("the validator claims that a block of the lost quorum was prepared")
        return KINDS[self.fault.kind]

    @property
    def back_s(self) -> float | None:
        """When the last of its processes answered again; None if one has not, or if it stopped none."""
        return max(self.answered_s.values()) if len(self.answered_s) == len(self.fault.nodes) else None

    def over_s(self, name: str, end_s: float) -> float:
        """When its effect on one process was over, in a run that ended at `end_s`."""
        over_s = self.answered_s.get(name) if self.kind.stops else self.ended_s
        return end_s if over_s is None else over_s


@dataclass(slots=True, eq=False)
class SkippedFault:
    """A fault, or a part of one, that did not happen to `fault.nodes`. That was certain at `at_s`."""

    fault: Fault
    reason: str
    at_s: float
    asked_at_s: float | None  # None if it was never ordered
    part_of: str = ""


class HeightSample(NamedTuple):
    """The final height that a validator reported, and when."""

    at_s: float
    name: str
    height: int


class Accusation(NamedTuple):
    """Evidence that `held_by` has: `validator` signed two different statements at one step."""

    validator: str
    height: int
    round: int
    step: str
    held_by: str


@dataclass(slots=True)
class RunRecord:
    """All that a runner saw. `validators` are names; `counted` has (time, ballots in the tally)."""

    runner: Runner
    plan: Plan
    validators: list[str]
    traces: TracedHeights
    requests: list[BallotRequest] = field(default_factory=list)
    tallies: list[TallyRead] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    injected: list[InjectedFault] = field(default_factory=list)
    skipped: list[SkippedFault] = field(default_factory=list)
    without_quorum: list[Period] = field(default_factory=list)
    heights: list[HeightSample] = field(default_factory=list)
    heights_until_s: float | None = None  # set if a very long run took no more samples of heights from then on
    counted: list[tuple[float, int]] = field(default_factory=list)
    evidence: list[Accusation] = field(default_factory=list)
    violations: list[Violation] = field(default_factory=list)
    disks: dict[str, tuple[int, int]] = field(default_factory=dict)  # a node's name → its height, and its ballots
    notes: list[str] = field(default_factory=list)  # sentences on how far the run can be believed
    ended_s: float = 0.0
    is_interrupted: bool = False  # it was stopped before its checks were complete
    settled_s: float | None = None  # how long the network took to recover after the faults; None if it did not
    attacks: list[dict[str, Any]] = field(default_factory=list)  # a row for each phase of `chaos --attack`

    @property
    def played_s(self) -> float:
        """How much of the plan's time was played."""
        return max(0.0, min(self.plan.duration_s, self.ended_s))

    def repeats(self) -> set[BallotRequest]:
        """The requests that sent a ballot which had been sent before."""
        sent: set[bytes] = set()
        repeats = set()
        for request in sorted(self.requests, key=lambda request: request.started_s):
            if request.kind == "submit":
                if request.record_id in sent:
                    repeats.add(request)
                sent.add(request.record_id)
        return repeats

    def own_figures(self) -> dict[str, Any]:
        """The fields of report.json that only this runner has."""
        return {}
