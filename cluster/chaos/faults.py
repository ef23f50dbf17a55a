"""Plans which processes of a network are disturbed, when, and for how long. The same seed gives the same plan."""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Literal

from chain.errors import CommandError
from cluster.network import Network

Action = Literal["kill", "stop", "pause"]  # these send SIGKILL, SIGTERM and SIGSTOP; each is undone later


@dataclass(frozen=True, slots=True)
class FaultKind:
    """One kind of fault: the action, the kind of process it affects, and the bounds of its duration in seconds."""

    action: Action
    of: Literal["validator", "gateway", "bootnode"]
    everyone: bool  # whether it affects all processes of that kind at once
    lasts_s: tuple[float, float]
    weight: float
    colour: str  # marks these faults in the chart


KINDS: Mapping[str, FaultKind] = MappingProxyType(
    {
        "kill": FaultKind("kill", "validator", False, (0.0, 8.0), 4, "#d62728"),
        "pause": FaultKind("pause", "validator", False, (0.3, 9.0), 3, "#ff7f0e"),  # sometimes until its peers time out
        "restart": FaultKind("stop", "validator", False, (0.0, 2.0), 1, "#e3be1e"),
        "blackout": FaultKind("kill", "validator", True, (0.0, 3.0), 1, "#000000"),
        "gateway": FaultKind("kill", "gateway", False, (0.0, 3.0), 2, "#9467bd"),
        "gateway-pause": FaultKind("pause", "gateway", False, (0.3, 4.0), 1, "#c5b0d5"),
        "bootnode": FaultKind("kill", "bootnode", False, (0.0, 15.0), 1, "#7f7f7f"),
    }
)


@dataclass(frozen=True, slots=True)
class Fault:
    """A planned fault: `action` is applied to the `targets` at time `at_s`, and undone `lasts_s` seconds later."""

    kind: str
    action: Action
    targets: tuple[str, ...]
    at_s: float
    lasts_s: float

    @property
    def ends_s(self) -> float:
        """The time at which the action is undone."""
        return self.at_s + self.lasts_s


def parse_kinds(text: str) -> tuple[str, ...]:
    """Parse a list of fault kinds such as `kill,pause`. Raises CommandError for an unknown kind."""
    kinds = tuple(dict.fromkeys(part.strip() for part in text.split(",") if part.strip()))
    if not kinds or not set(kinds) <= set(KINDS):
        raise CommandError(f"--faults {text}: expected a comma-separated list of {', '.join(KINDS)}")
    return kinds


def draw_plan(seed: int, duration_s: float, kinds: Sequence[str], network: Network, *, every_s: float) -> list[Fault]:
    """Plan random faults for `duration_s` seconds, with one fault every `every_s` seconds on average.

    A process never has two faults at once, but several validators may be down at the same time. The network may then
    stall because it has no quorum, but it must lose nothing.
    """
    dice = random.Random(f"faults {seed}")  # nosec B311 # the plan must be reproducible, not secret
    weights = [KINDS[kind].weight for kind in kinds]
    free_at: dict[str, float] = {process.name: 0.0 for process in network}
    plan: list[Fault] = []
    at_s = 0.0

    def add(name: str, targets: Sequence[str], begins_s: float, lasts_s: float) -> bool:
        fits = bool(targets) and begins_s + lasts_s <= duration_s
        if not fits or any(free_at[target] > begins_s for target in targets):
            return False
        plan.append(Fault(name, KINDS[name].action, tuple(targets), round(begins_s, 3), round(lasts_s, 3)))
        for target in targets:
            # Give a restarted process some time before its next fault.
            free_at[target] = begins_s + lasts_s + 0.5
        return True

    while (at_s := at_s + dice.expovariate(1 / every_s)) <= duration_s:
        (name,) = dice.choices(kinds, weights)
        candidates = [process.name for process in network.of_kind(KINDS[name].of)]
        targets = candidates if KINDS[name].everyone or not candidates else [dice.choice(candidates)]
        added = add(name, targets, at_s, dice.uniform(*KINDS[name].lasts_s))
        if added and name == "blackout" and "gateway" in kinds:
            # Also kill the gateway: ballots that it accepts while all validators are down exist only in its journal.
            gateways = [process.name for process in network.of_kind("gateway")]
            add("gateway", gateways, at_s + dice.uniform(0.5, 2.0), dice.uniform(*KINDS["gateway"].lasts_s))
    return sorted(plan, key=lambda fault: fault.at_s)
