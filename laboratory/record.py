"""The record of a run, from which its report is made. Times are seconds since the load began."""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from laboratory.heights import TracedHeights
from laboratory.history import BallotRequest, Violation
from laboratory.plan import KINDS, Fault, Plan, Runner


@dataclass(slots=True, eq=False)
class InjectedFault:
    """A fault that was carried out: when it began, when it was undone, and when each process answered again."""

    fault: Fault
    began_s: float
    ended_s: float | None = None
    answered_s: dict[str, float] = field(default_factory=dict)

    @property
    def back_s(self) -> float | None:
        """When the last of its processes answered again; None if one has not, or if it stopped none."""
        return max(self.answered_s.values()) if len(self.answered_s) == len(self.fault.nodes) else None

    def over_s(self, name: str, end_s: float) -> float:
        """When its effect on one process was over, in a run that ended at `end_s`."""
        over_s = self.answered_s.get(name) if KINDS[self.fault.kind].stops else self.ended_s
        return end_s if over_s is None else over_s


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
    injected: list[InjectedFault] = field(default_factory=list)
    heights: list[HeightSample] = field(default_factory=list)
    counted: list[tuple[float, int]] = field(default_factory=list)
    evidence: list[Accusation] = field(default_factory=list)
    violations: list[Violation] = field(default_factory=list)
    disks: dict[str, tuple[int, int]] = field(default_factory=dict)  # a node's name → its height, and its ballots
    notes: list[str] = field(default_factory=list)  # sentences on how far the run can be believed
    ended_s: float = 0.0
    settled_s: float | None = None  # how long the network took to recover after the faults; None if it did not
    attacks: list[dict[str, Any]] = field(default_factory=list)  # a row for each phase of `chaos --attack`

    def own_figures(self) -> dict[str, Any]:
        """The fields of report.json that only this runner has."""
        return {}
