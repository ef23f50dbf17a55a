"""The record of a run of `psephos chaos`: what every runner records, and what only a real network has."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, NamedTuple

from chain.finality import quorum
from cluster.program import program
from gateway.elections.nullifier import ElectionKey
from laboratory.chaos.attacks import verdict
from laboratory.chaos.attacks.retries import Retries
from laboratory.chaos.attacks.runner import AttackPhase
from laboratory.chaos.load import Load
from laboratory.chaos.sampler import SAMPLES_MAX, Usage
from laboratory.history import NO_DISK, BallotRequest, DiskContents, Violation, check
from laboratory.record import InjectedFault, Period, RunRecord
from laboratory.report import BOUND


@dataclass(slots=True, kw_only=True)
class ChaosRecord(RunRecord):
    """A `RunRecord` with the clients, each process's use of resources, and all that was read from the disks."""

    load: Load
    usages: list[Usage]
    contents: list[DiskContents] = field(default_factory=list)
    replayed: int = 0  # records that the gateways sent again, from old copies of their journals
    other_election: int | None = None  # one with too many ballots for a history, whose record ids are only counted
    other_ids: dict[str, Counter[bytes]] = field(default_factory=dict)  # by validator

    def conclude(self, deaths: Sequence[str]) -> None:
        """Judge all that was seen. `deaths` has a sentence for each process that ended by itself."""
        load = self.load
        found = check(self.requests, load.tallies, self.contents, load.anchors, load.sightings, revote=load.revote)
        self.violations += [Violation("no process ends by itself", death) for death in deaths]
        self.violations += [one for one in found if not (self.is_interrupted and one.detail == NO_DISK)]
        self.counted = sorted((tally.ended_s, sum(tally.counts)) for tally in load.tallies if not tally.stale)
        measure_quorum(self)
        if len(self.heights) >= SAMPLES_MAX:
            self.heights_until_s = self.heights[-1].at_s
            self.notes.append(
                f"Heights were sampled until second {self.heights_until_s:.0f}. The chart of heights, and the figures "
                "on blocks and consensus, say nothing about the time after that."
            )
        if len(load.gateway_urls) == 1:
            hint = f"see `{program()} up --gateways 2`"
            self.notes.append(f"With one gateway, no reads at another could be compared: {hint}.")
        ending = (
            "At the end all processes were killed at once, and every answer was compared with every validator's disk."
        )
        if self.is_interrupted:
            ending = "The run was interrupted before it had compared the answers with the disks."
        self.notes.append(
            f"Each of {load.clients} clients waits for its answer, so fewer ballots are sent while the chain stalls."
        )
        self.notes.append(ending)

    def judge_attacks(self, phases: Sequence[AttackPhase]) -> None:
        """Add a row for each phase, and a violation for each limit that an attack broke alone."""
        for phase in phases:
            row = verdict.judge(phase, self.requests, self.load.anchors, self.usages, self.contents)
            if self.is_interrupted and not row["breaches"]:
                row["verdict"] = "kept, but losses were not checked"
            self.attacks.append(row)
        self.violations += verdict.violations(self.attacks)

    def judge_retries(self, attack: Retries, key: ElectionKey) -> None:
        """Add the rows of an attack `retries` that has ended, and a violation for each of its goals that is missed."""
        control, phase = attack.phases
        self.judge_attacks([control])
        row = verdict.judge(phase, self.requests, self.load.anchors, self.usages, self.contents)
        goals = attack.goals(key, self.other_ids)
        missed = {words: found for words, found, is_met in goals if not is_met}
        own = {"goals": goals, "figures": attack.figures, "goal_p99_ms": None, "breaches": list(missed)}
        self.attacks.append(row | own | {"verdict": f"missed: {'; '.join(missed)}" if missed else "kept"})
        self.violations += [Violation(BOUND + words, f"{phase.name}: {found}") for words, found in missed.items()]
        self.violations += attack.violations(key, self.other_ids)  # its ballots are not among `requests`

    def own_figures(self) -> dict[str, Any]:
        return {
            "attacks": self.attacks,
            "election_id": self.load.key.election,
            "replayed": self.replayed,
            "anchors": len(self.load.anchors),
            "tallies_read": len(self.load.tallies),
            "tallies_stale": sum(tally.stale for tally in self.load.tallies),
            "sightings": len(self.load.sightings),
            "usage": self._usage(),
        }

    def _usage(self) -> dict[str, dict[str, Any]]:
        """The memory and the open files of each process: the last sample of its first life, and that of its last."""
        lives: dict[str, dict[int, Usage]] = defaultdict(dict)  # by name, and then by pid
        for usage in self.usages:
            lives[usage.name][usage.pid] = usage
        shown = {}
        for name, by_pid in lives.items():
            samples = list(by_pid.values())
            first = samples[0]
            last = samples[-1]
            shown[name] = {
                "lives": len(samples),
                "resident_mib": [round(sample.resident_bytes / 2**20, 1) for sample in (first, last)],
                "descriptors": [first.descriptors, last.descriptors],
            }
        return shown


def measure_quorum(record: RunRecord) -> None:
    """Fill `without_quorum`: the periods in which stopped validators and cuts left no quorum together.

    We learn late that a fault is over: when the call that undoes it returns, or when its process answers. So once
    that call is under way, the first confirmation of a new ballot also ends the period, and the fault.
    """
    confirmed = _confirmed_new_ballots(record)
    spans = [_Span(one, name, one.over_s(name, record.ended_s)) for one in record.injected for name in one.fault.nodes]
    periods = record.without_quorum
    for from_s, to_s in pairwise(_moments_of_change(spans, record.ended_s)):
        active = [span for span in spans if span.cause.began_s <= from_s < span.over_s]
        if _has_quorum(record.validators, active):
            continue
        since_s = periods.pop().from_s if periods and periods[-1].to_s == from_s else from_s
        ending = [span for span in active if span.cause.end_asked_s is not None and span.cause.end_asked_s <= from_s]
        until_s = to_s
        if _has_quorum(record.validators, [span for span in active if span not in ending]):
            answers_s = (one.ended_s for one in confirmed if one.started_s >= since_s and one.ended_s >= from_s)
            until_s = min(to_s, min(answers_s, default=to_s))
        if until_s < to_s:
            spans = _ended_by(until_s, ending, spans)
        periods.append(Period(since_s, until_s))


class _Span(NamedTuple):
    """A fault at one of its processes, and when it was over there."""

    cause: InjectedFault
    name: str
    over_s: float


def _confirmed_new_ballots(record: RunRecord) -> list[BallotRequest]:
    """The requests that show a working quorum. A repeated ballot can be confirmed without one."""
    repeats = record.repeats()
    submitted = (request for request in record.requests if request.kind == "submit" and request not in repeats)
    return [request for request in submitted if request.outcome == "ok"]


def _moments_of_change(spans: Sequence[_Span], ended_s: float) -> list[float]:
    """The times, in order, at which a fault began, was asked to end, or was over. None is later than `ended_s`."""
    moments = {moment for span in spans for moment in (span.cause.began_s, span.cause.end_asked_s, span.over_s)}
    return sorted({min(moment, ended_s) for moment in moments if moment is not None})


def _ended_by(at_s: float, ending: Sequence[_Span], spans: Sequence[_Span]) -> list[_Span]:
    """Date the end of the `ending` faults no later than `at_s`, and return the other spans."""
    for span in ending:
        span.cause.ended_s = min(at_s, span.cause.ended_s or at_s)
    return [span for span in spans if span not in ending]


def _has_quorum(validators: Sequence[str], active: Sequence[_Span]) -> bool:
    away = {span.name for span in active if span.cause.kind.stops}
    cuts = [span.cause.fault.nodes for span in active if span.cause.fault.kind == "partition"]
    sides = Counter(tuple(name in cut for cut in cuts) for name in validators if name not in away)
    return max(sides.values(), default=0) >= quorum(len(validators))
