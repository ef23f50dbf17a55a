"""The result of a run of `psephos chaos`, and the record that its report is made from."""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from cluster.network import NetworkLayout
from laboratory.chaos.attacks import verdict
from laboratory.chaos.attacks.runner import AttackPhase
from laboratory.chaos.load import Load
from laboratory.chaos.sampler import Usage
from laboratory.heights import TracedHeights
from laboratory.history import DiskContents, Violation
from laboratory.plan import Plan
from laboratory.record import HeightSample, InjectedFault, Record


@dataclass(slots=True)
class RunResult:
    """Everything recorded in a run. Times are in seconds since the load began."""

    load: Load
    traces: TracedHeights
    settled_s: float | None = None  # seconds that the network took to recover after the load; None if it did not
    ended_s: float = 0.0
    replayed: int = 0  # records that the gateways sent again, from old copies of their journals
    injected: list[InjectedFault] = field(default_factory=list)
    phases: list[AttackPhase] = field(default_factory=list)
    heights: list[HeightSample] = field(default_factory=list)
    usages: list[Usage] = field(default_factory=list)
    disks: list[DiskContents] = field(default_factory=list)
    violations: list[Violation] = field(default_factory=list)


def record_of(result: RunResult, network: NetworkLayout, plan: Plan) -> Record:
    """The record of a run of this plan. Its attacks are judged here."""
    load = result.load
    attacks = [verdict.judge(one, load.requests, load.anchors, result.usages, result.disks) for one in result.phases]
    return Record(
        "chaos",
        plan,
        [process.name for process in network.of_kind("validator")],
        result.traces,
        requests=load.requests,
        injected=result.injected,
        heights=result.heights,
        counted=sorted((tally.ended_s, sum(tally.counts)) for tally in load.tallies),
        violations=[*result.violations, *verdict.violations(attacks)],
        disks={disk.name: (len(disk.hashes) - 1, len(disk.ballots)) for disk in result.disks},
        notes=[
            f"Each of {load.clients} clients waits for its answer, so fewer ballots are sent while the chain stands. "
            "At the end all processes were killed at once, and every answer was compared with every validator's disk."
        ],
        ended_s=result.ended_s,
        settled_s=result.settled_s,
        further={
            "seed": load.seed,
            "attacks": attacks,
            "election_id": load.key.election,
            "replayed": result.replayed,
            "anchors": len(load.anchors),
            "tallies_read": len(load.tallies),
            "usage": _usage(result, network),
        },
    )


def _usage(result: RunResult, network: NetworkLayout) -> dict[str, dict[str, Any]]:
    """Return the memory use and the number of open file descriptors of each process.

    Each figure has two values: the last sample before the process's first restart, and the last sample of the run.
    """
    by_name: dict[str, dict[int, Any]] = defaultdict(dict)
    for usage in result.usages:
        by_name[usage.name][usage.pid] = usage
    shown = {}
    for process in network:
        lives = list(by_name[process.name].values())
        if lives:
            shown[process.name] = {
                "lives": len(lives),
                "resident_mib": [round(life.resident_bytes / 2**20, 1) for life in (lives[0], lives[-1])],
                "descriptors": [life.descriptors for life in (lives[0], lives[-1])],
            }
    return shown
