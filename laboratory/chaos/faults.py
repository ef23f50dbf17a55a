"""Generates random faults for a real network. The same seed gives the same faults."""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.network import NetworkLayout, ProcessKind
from laboratory.plan import Fault
from laboratory.planfile import PlanError

DELAYS_MS = (20, 400)


@dataclass(frozen=True, slots=True)
class FaultGenerator:
    """A choice of --faults: a kind of fault, whom it hits, the bounds of its duration, and how often it is chosen."""

    kind: str
    of: ProcessKind
    lasts_s: tuple[float, float]
    weight: float


GENERATORS: Mapping[str, FaultGenerator] = {
    "kill": FaultGenerator("kill", "validator", (0.0, 8.0), 4),
    "pause": FaultGenerator("pause", "validator", (0.3, 9.0), 3),  # sometimes until its peers time out
    "restart": FaultGenerator("restart", "validator", (0.0, 2.0), 1),
    "blackout": FaultGenerator("blackout", "validator", (0.0, 3.0), 1),
    "gateway": FaultGenerator("kill", "gateway", (0.0, 3.0), 2),
    "gateway-pause": FaultGenerator("pause", "gateway", (0.3, 4.0), 1),
    "bootnode": FaultGenerator("kill", "bootnode", (0.0, 15.0), 1),
    "partition": FaultGenerator("partition", "validator", (0.3, 9.0), 2),
    "delay": FaultGenerator("delay", "validator", (1.0, 9.0), 1),
}


def parse_kinds(text: str) -> tuple[str, ...]:
    """Parse a list of fault kinds such as `kill,pause`. Raises PlanError for an unknown kind."""
    kinds = tuple(dict.fromkeys(part.strip() for part in text.split(",") if part.strip()))
    if not kinds or not set(kinds) <= set(GENERATORS):
        raise PlanError(f"--faults {text}: expected a comma-separated list of {', '.join(GENERATORS)}")
    return kinds


def generate_faults(
    seed: int, duration_s: float, kinds: Sequence[str], network: NetworkLayout, *, every_s: float
) -> list[Fault]:
    """Plan random faults for `duration_s` seconds, with one fault every `every_s` seconds on average.

    A process never has two faults at once, but several validators may be down at the same time. The network may then
    stall because it has no quorum, but it must lose nothing.
    """
    dice = random.Random(f"faults {seed}")  # nosec B311 # the plan must be reproducible, not secret
    weights = [GENERATORS[kind].weight for kind in kinds]
    free_at: dict[str, float] = {process.name: 0.0 for process in network}
    plan: list[Fault] = []
    at_s = 0.0

    def add(name: str, targets: Sequence[str], begins_s: float, lasts_s: float) -> bool:
        fits = bool(targets) and begins_s + lasts_s <= duration_s
        if not fits or any(free_at[target] > begins_s for target in targets):
            return False
        nodes = () if name == "blackout" else tuple(targets)
        ms = dice.randint(*DELAYS_MS) if name == "delay" else 0
        plan.append(Fault(GENERATORS[name].kind, nodes, round(begins_s, 3), round(lasts_s, 3), ms))
        for target in targets:
            # Give a restarted process some time before its next fault.
            free_at[target] = begins_s + lasts_s + 0.5
        return True

    while (at_s := at_s + dice.expovariate(1 / every_s)) <= duration_s:
        (name,) = dice.choices(kinds, weights)
        candidates = [process.name for process in network.of_kind(GENERATORS[name].of)]
        targets = candidates if name == "blackout" or not candidates else [dice.choice(candidates)]
        if name == "partition":
            targets = sorted(dice.sample(candidates, dice.randint(1, len(candidates) - 1))) if candidates[1:] else []
        added = add(name, targets, at_s, dice.uniform(*GENERATORS[name].lasts_s))
        if added and name == "blackout" and "gateway" in kinds:
            # Also kill the gateway: ballots that it accepts while all validators are down exist only in its journal.
            gateways = [process.name for process in network.of_kind("gateway")]
            add("gateway", gateways, at_s + dice.uniform(0.5, 2.0), dice.uniform(*GENERATORS["gateway"].lasts_s))
    return sorted(plan, key=lambda fault: fault.at_s)
