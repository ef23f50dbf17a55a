"""`--attack retries`: too many honest clients, who give up after two seconds and send the same batch again."""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import orjson
from rich.console import Console

from gateway.elections.nullifier import ElectionKey
from laboratory.bench.impatient import ACCEPTED, OVERLOADED, Attempt
from laboratory.bench.overload import KINDS, Figures, Watched, goals, measure_capacity, record_name, watch
from laboratory.chaos.attacks.catalogue import RETRIES
from laboratory.chaos.attacks.runner import CONTROL_PHASE, SECONDS_MIN, AttackPhase
from laboratory.chaos.load import Load
from laboratory.history import REFUSED_ABSENT, STORED_ONCE, Violation

CLIENTS = 400
SECONDS = 20.0  # the default, and the least
CAPACITY_S = 3.0
KIND = "batches"
SIZE = KINDS[KIND][0]
EXACT = "each acknowledged ballot is stored once, and none that was only answered `overloaded`"
Goal = tuple[str, str, bool]


@dataclass(slots=True)
class Retries:
    """One run of the attack. Its ballots go to an election of their own, which `election` names once it exists."""

    gateway: Watched
    seconds: float
    print_progress: Callable[[str], None]
    election: int | None = None
    phases: list[AttackPhase] = field(default_factory=list)
    figures: Figures = field(default_factory=dict)
    acknowledged: dict[int, range | list[int]] = field(default_factory=dict)  # each batch's places
    only_refused: dict[int, bool] = field(default_factory=dict)  # by batch: whether each response was `overloaded`

    async def run(self, load: Load) -> None:
        """Measure the capacity, and play the attack. The honest clients of `load` send throughout."""
        await asyncio.sleep(SECONDS_MIN)
        self.phases.append(AttackPhase(CONTROL_PHASE, 0.0, load.now_s(), 0.0, {}))
        self.print_progress(f"{load.now_s():6.1f} s  measuring the capacity, for {CAPACITY_S:.1f} s")
        capacity = await measure_capacity(self.gateway, KIND, CAPACITY_S)
        self.election = await self.gateway.new_election()
        self.print_progress(f"{load.now_s():6.1f} s  {RETRIES}, for {self.seconds:.1f} s")
        began_s = load.now_s()
        crowd = self.gateway.caller()
        make = self.gateway.requests(KIND, self.election, RETRIES)
        insist = partial(crowd.insist, make, CLIENTS, self.seconds, self.note)
        self.figures = await watch(self.gateway, KIND, self.election, crowd, self.seconds, insist) | {
            "capacity": capacity
        }
        ended_s = began_s + self.figures["seconds"]
        recovery_s = self.figures["delivered_after_s"]
        self.phases.append(AttackPhase(RETRIES, began_s, ended_s, recovery_s, dict(crowd.outcomes)))

    def note(self, batch: int, attempt: Attempt) -> None:
        """Remember what an attempt says about a batch's ballots."""
        self.only_refused[batch] = self.only_refused.get(batch, True) and attempt.outcome == OVERLOADED
        if attempt.records == SIZE:
            self.acknowledged[batch] = range(SIZE)
        elif attempt.outcome == ACCEPTED:
            results = orjson.loads(attempt.body)["results"]
            self.acknowledged[batch] = [one["index"] for one in results if one["status"] in ("confirmed", "pending")]

    def violations(self, key: ElectionKey, disks: Mapping[str, Counter[bytes]]) -> list[Violation]:
        """Compare the responses with how often each validator's disk has each record id."""
        wanted = [
            key.record_id(record_name(RETRIES, n, place)) for n, all_ in self.acknowledged.items() for place in all_
        ]
        refused = [batch for batch, is_refused in self.only_refused.items() if is_refused]
        unwanted = [key.record_id(record_name(RETRIES, batch, place)) for batch in refused for place in range(SIZE)]
        found = []
        for name, stored in disks.items():
            if wrong := sum(stored[one] != 1 for one in wanted):
                found.append(Violation(STORED_ONCE, f"{name} lacks {wrong} acknowledged ballots, or has them twice"))
            if kept := sum(one in stored for one in unwanted):
                found.append(Violation(REFUSED_ABSENT, f"{name} has {kept} refused ballots"))
        return found

    def check(self, key: ElectionKey, disks: Mapping[str, Counter[bytes]]) -> Goal:
        """The goal that there are no `violations`, for the attack's row in the report."""
        errors = [violation.detail for violation in self.violations(key, disks)]
        acknowledged = sum(map(len, self.acknowledged.values()))
        refused = SIZE * sum(self.only_refused.values())
        found = f"{acknowledged:,} acknowledged and {refused:,} refused, on {len(disks)} disks"
        return EXACT, "; ".join(errors) or found, bool(disks) and not errors

    def goals(self, key: ElectionKey, disks: Mapping[str, Counter[bytes]]) -> list[Goal]:
        """Each goal, what was found, and whether that meets it."""
        return [*goals(self.figures, self.figures["capacity"]), self.check(key, disks)]


def show(console: Console, row: Mapping[str, Any]) -> None:
    """Print the attack's row of the report."""
    console.print(
        f"{RETRIES}: " + ", ".join(f"{count:,} {what}" for what, count in row["sent"].items()), soft_wrap=True
    )
    for words, found, is_met in row["goals"]:
        line = f"  {'✓' if is_met else '✗'} {words}: {found}"
        console.print(line, style=None if is_met else "red", soft_wrap=True, markup=False, highlight=False)
