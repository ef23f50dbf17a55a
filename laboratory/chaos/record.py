"""The record of a run of `psephos chaos`: what every runner records, and what only a real network has."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from laboratory.chaos.attacks import verdict
from laboratory.chaos.attacks.runner import AttackPhase
from laboratory.chaos.load import Load
from laboratory.chaos.sampler import Usage
from laboratory.history import DiskContents
from laboratory.record import RunRecord


@dataclass(slots=True, kw_only=True)
class ChaosRecord(RunRecord):
    """A `RunRecord` with the clients, each process's use of resources, and all that was read from the disks."""

    load: Load
    usages: list[Usage]
    contents: list[DiskContents] = field(default_factory=list)
    replayed: int = 0  # records that the gateways sent again, from old copies of their journals

    def judge_attacks(self, phases: Sequence[AttackPhase]) -> None:
        """Add a row for each phase, and a violation for each limit that an attack broke alone."""
        for phase in phases:
            self.attacks.append(verdict.judge(phase, self.requests, self.load.anchors, self.usages, self.contents))
        self.violations += verdict.violations(self.attacks)

    def own_figures(self) -> dict[str, Any]:
        return {
            "attacks": self.attacks,
            "election_id": self.load.key.election,
            "replayed": self.replayed,
            "anchors": len(self.load.anchors),
            "tallies_read": len(self.load.tallies),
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
            first, last = samples[0], samples[-1]
            shown[name] = {
                "lives": len(samples),
                "resident_mib": [round(sample.resident_bytes / 2**20, 1) for sample in (first, last)],
                "descriptors": [first.descriptors, last.descriptors],
            }
        return shown
