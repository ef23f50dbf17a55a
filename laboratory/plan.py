"""A plan says what shall break, when, and for how long. `psephos sim` and `psephos chaos` play the same plans."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal

from pydantic import Field

from chain.finality import tolerance
from serving.experiments.link_faults import DELAY_MS_MAX, MBIT_S_MAX, MBIT_S_MIN

Runner = Literal["sim", "chaos"]
VALIDATORS_MAX = 31
PLAIN_LIES = ("twin", "equivocate", "bad-justification", "replay", "foreign", "bad-blocks")
TIMER_LIES = ("early-prepare", "false-status", "hide-transactions", "only-round-changes")
LIES = (*PLAIN_LIES, "backdate", "lost-history", *TIMER_LIES)
SECONDS_MAX = 30 * 86_400


# What a plan file may hold in a field. `planfile.py` has pydantic check it, and quotes the description in a refusal.
def _whole(low: int, high: int) -> Any:
    return Field(strict=True, ge=low, le=high, description=f"a whole number from {low} to {high}")


def _number(low: float, high: float) -> Any:
    return Field(strict=True, ge=low, le=high, description=f"a number from {low} to {high}")


Switch = Annotated[bool, Field(strict=True, description="true or false")]
Share = Annotated[float, _number(0, 1)]
Seconds = Annotated[float, _number(0, SECONDS_MAX)]
Milliseconds = Annotated[int, _whole(0, DELAY_MS_MAX)]
Microseconds = Annotated[int, _whole(0, 1_000_000)]
NAMES_EXPECTED = 'a list of different names, like ["validator-1"]'
Names = Annotated[tuple[str, ...], Field(min_length=1, description=NAMES_EXPECTED)]


@dataclass(frozen=True, slots=True)
class FaultKind:
    """A kind of fault. It takes `fields` besides `kind` and `at_s`. If `only` is set, the other runner cannot play it.

    One that `stops` its processes is followed by the event `back`.
    """

    meaning: str
    only: Runner | None = None
    fields: tuple[str, ...] = ("nodes", "for_s")
    stops: bool = False


_TIMED = ("nodes", "for_s")
KINDS: Mapping[str, FaultKind] = {
    "kill": FaultKind("the processes end at once, and start again afterwards", stops=True),
    "pause": FaultKind("the processes freeze, and their connections stay open", stops=True),
    "partition": FaultKind(
        "these hear only each other; unless one of them is a gateway, all gateways still reach all nodes"
    ),
    "delay": FaultKind(
        "messages from and to these nodes take `ms` longer, each way; in `sim`, 5,000 ms or more cut their links",
        fields=(*_TIMED, "ms"),
    ),
    "throttle": FaultKind("each link of these nodes carries `mbit_s` at most, each way", fields=(*_TIMED, "mbit_s")),
    "blackout": FaultKind(
        "all validators end at once; in `sim` so do the observers, and all lose what is not synced",
        fields=("for_s", "staggered"),
        stops=True,
    ),
    "restart": FaultKind("the processes are asked to stop, and start again afterwards", "chaos", stops=True),
    "power-loss": FaultKind("the nodes fall silent, and lose what is not synced", "sim", stops=True),
    "crash-at-disk-operation": FaultKind(
        "each node ends after `amount` more disk operations, and stays away for `for_s` from then",
        "sim",
        (*_TIMED, "amount"),
        stops=True,
    ),
    "restart-storm": FaultKind(
        "each node is killed `amount` times within `for_s`, each time for up to 0.2 s",
        "sim",
        (*_TIMED, "amount"),
        stops=True,
    ),
    "shatter": FaultKind("no node hears any other", "sim", ("for_s",)),
    "one-way-cut": FaultKind(
        "the second of two nodes does not hear the first; after 5 s their connection ends, and neither hears the other",
        "sim",
    ),
    "lonely-proposers": FaultKind(
        "only a round's proposer gets its PREPAREs; its next ROUND-CHANGE and all COMMITs are lost", "sim", ("for_s",)
    ),
    "slow": FaultKind("the nodes take 8 ms for an event, about 120 ms for a sync, and 1.2 s to check a block", "sim"),
    "clock-jump": FaultKind(
        "wall clocks jump by `amount` seconds or ten times that, either way, and stay wrong until the end",
        "sim",
        ("nodes", "amount"),
    ),
    "disk-full": FaultKind(
        "every write fails; each time the node ends, and starts again within 0.5 s", "sim", stops=True
    ),
    "failing-sync": FaultKind(
        "each node's next sync fails; it ends, and starts again within 2 s", "sim", ("nodes",), stops=True
    ),
    "wipe": FaultKind("the nodes are killed, and lose their chains", "sim", stops=True),
    "lose-guard": FaultKind(
        "the nodes are killed, and lose their sign guards",
        "sim",
        (*_TIMED, "after_signing", "restart_others", "wipe"),
        stops=True,
    ),
    "lose-several-guards": FaultKind(
        "all nodes lose power for a quarter of `for_s`, and these lose their sign guards; after `for_s`, an operator "
        "stops these for 0.2 s, and resumes their guards; again with `--above`, "
        "if a Byzantine validator or a claim holds them up",
        "sim",
        (*_TIMED, "after_signing", "wipe", "staggered"),
    ),
    "restore": FaultKind(
        "all nodes stop, lose their sign guards, and get the newest chain with a recovery point at its head; after "
        "`for_s`, they start with guards that are resumed above it",
        "sim",
        ("for_s", "lose_blocks"),
        stops=True,
    ),
    "stale-guard": FaultKind(
        "the nodes are killed, and get old copies of their sign guards", "sim", (*_TIMED, "lag_ms"), stops=True
    ),
    "set-change": FaultKind("the validators vote one node in or out, or replace one", "sim", ("slow_one",)),
    "quorum-lost": FaultKind(
        "within 4 s, all Byzantine validators and too many others go for ever; "
        "the other nodes lose power for up to `for_s`, and "
        "an override names new validators among them",
        "sim",
        ("for_s", "liar"),
        stops=True,
    ),
}
ANY_PROCESS = ("kill", "pause", "restart")  # the others act on nodes, and some faults of links also on gateways


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault of the processes `nodes`. It is ordered at `at_s`, and lasts for `for_s`, or to the end of its plan.

    The fields after `mbit_s` pick a variant of the kinds that take them. docs/reference/plans.md explains each.
    """

    kind: str
    nodes: Names = ()
    at_s: Seconds = 0
    for_s: Seconds = math.inf
    ms: Milliseconds = 0
    amount: Annotated[int, _whole(1, 1_000)] = 1
    mbit_s: Annotated[float, _number(MBIT_S_MIN, MBIT_S_MAX)] = math.inf
    after_signing: Switch = False
    restart_others: Switch = False
    wipe: Switch = False
    staggered: Switch = False
    lag_ms: Milliseconds = 0
    slow_one: Switch = False
    liar: Switch = False
    lose_blocks: Switch = False

    @property
    def strength(self) -> str:
        """The figure of a delay or a throttle, with its unit. Empty for other kinds."""
        if self.mbit_s < math.inf:
            return f"{self.mbit_s:g} Mbit/s"
        return f"{self.ms:g} ms" if self.ms else ""

    def __str__(self) -> str:
        by = f" {'by' if self.ms else 'to'} {self.strength}" if self.strength else ""
        lasts = f"for {self.for_s:g} s" if self.for_s < math.inf else "until the end"
        named = f"{self.kind} {', '.join(self.nodes)}".rstrip() + by
        return f"{named}, {lasts}" if "for_s" in KINDS[self.kind].fields else named


@dataclass(frozen=True, slots=True)
class LinkQuality:
    """The table `[links]`: how simulated links treat each message. Shares are from 0 to 1."""

    loss: Share = 0.0
    duplication: Share = 0.0
    jitter_us: Microseconds = 300  # the mean of a random delay, which is added to 200 µs and to the plan's delays
    spike: Share = 0.0  # the share of messages with a hundredfold jitter
    prepare_loss: Share = 0.0  # extra loss of PREPAREs, so that some nodes prepare a block but none decides
    commit_loss: Share = 0.0
    in_order: Switch = True  # whether messages in one lane of a session stay in order

    @property
    def keeps_order(self) -> bool:
        """Whether sessions are as reliable as TCP: when a message arrives, all earlier ones have arrived."""
        return self.in_order and not (self.loss or self.prepare_loss or self.commit_loss)


@dataclass(frozen=True, slots=True)
class Hardware:
    """A table `[machines.NAME]`: the clocks and the disk of a simulated node."""

    skew_s: Annotated[float, _number(-50, 50)] = 0.0  # how far the wall clock is ahead; less than the time to recover
    clock_rate: Annotated[float, _number(0.5, 2)] = 1.0  # the speed of the monotonic clock
    sync_us: Microseconds = 1_000  # the mean duration of a sync


@dataclass(slots=True)
class Plan:
    """A whole run. Times count from the start of the load. Only `sim` plays the fields after `faults`."""

    validators: Annotated[int, _whole(1, VALIDATORS_MAX)] = 4
    seed: Annotated[int, _whole(-(2**63), 2**63 - 1)] = 0
    duration_s: Annotated[float, _number(1, SECONDS_MAX)] = 30
    delay_ms: Milliseconds = 0  # one way, on every link between validators
    rate: Annotated[float, _number(0.001, 100_000)] = 0  # new records a second; 0 leaves it to the runner
    filler_mbit_s: Annotated[float, _number(0, 100)] = 0  # a load without meaning, beside the records
    faults: list[Fault] = field(default_factory=list)
    liars: dict[str, str] = field(default_factory=dict)  # a validator's name → one of LIES
    links: LinkQuality = field(default_factory=LinkQuality)
    machines: dict[str, Hardware] = field(default_factory=dict)
    observers: Annotated[int, _whole(0, 8)] = 0  # nodes that may be voted in
    empty_observers: Switch = False  # they begin with an empty disk
    cold_start: Switch = False  # the plan's time begins before the nodes have started
    # Unless 0, the load of random runs replaces `rate`: two gateways cast so many ballots each, at any node and any
    # time, and somebody calls a contract.
    erratic_ballots: Annotated[int, _whole(0, 50)] = 0

    @property
    def nodes(self) -> list[str]:
        """The names of the simulated validators, and then of the observers."""
        counts = (("validator", self.validators), ("observer", self.observers))
        return [f"{role}-{number}" for role, count in counts for number in range(1, count + 1)]

    @property
    def gateways(self) -> Sequence[str]:
        """The names of the simulated gateways."""
        return ("gateway", "gateway-2") if self.erratic_ballots else ("gateway",)

    @property
    def kinds(self) -> set[str]:
        """The names of all faults and lies in the plan."""
        return {*self.liars.values(), *(fault.kind for fault in self.faults)}

    @property
    def is_beyond_tolerance(self) -> bool:
        """Whether more validators lie than QBFT tolerates. Crashes and cuts, however many, only make a chain wait."""
        return len(self.liars) > tolerance(self.validators)
