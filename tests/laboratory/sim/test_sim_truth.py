"""Looks for a false line: a run's history must say what its machines and links underwent, no more and no less.

The witness asks neither the injector nor the recorder. It looks at the machines and links after every step.
"""

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, fields, replace
from itertools import pairwise, permutations
from typing import Any, NamedTuple

import pytest

from chain.finality import quorum
from laboratory import folder, report
from laboratory.plan import KINDS, Fault, Plan
from laboratory.record import LIE, RunRecord
from laboratory.sim import run
from laboratory.sim.faults import generate_plan
from laboratory.sim.network import DEAD_PEER_US
from laboratory.sim.node import Machine
from laboratory.sim.world import World
from tests.laboratory.sim.mutation import Change

PLAYED = [name for name, kind in KINDS.items() if kind.only != "chaos"]
SWITCHES = ("after_signing", "restart_others", "wipe", "staggered", "slow_one", "liar", "lose_blocks")
VARIANTS: dict[str, Any] = {**dict.fromkeys(SWITCHES, True), "lag_ms": 400}
Fact = tuple[str, Any]  # what holds or happens, and of which process or link
Line = dict[str, Any]


class Meaning(NamedTuple):
    """The claim that a line of the history makes of each node that it names."""

    lasts: str = ""  # from `begin` to `end`
    happens: tuple[str, ...] = ()  # at `begin`


MEANINGS = {
    **dict.fromkeys(("kill", "power-loss", "blackout"), Meaning("down")),
    **dict.fromkeys(("crash-at-disk-operation", "failing-sync", "restart-storm"), Meaning("down", ("ends",))),
    **dict.fromkeys(("partition", "shatter", "one-way-cut", "delay"), Meaning()),  # see `_claims_of_links`
    "throttle": Meaning("throttled"),
    "pause": Meaning("paused"),
    "lonely-proposers": Meaning("loses votes"),
    "slow": Meaning("slow"),
    "clock-jump": Meaning(happens=("clock jumps",)),
    "disk-full": Meaning("full"),
    "wipe": Meaning("down", ("loses chain",)),
    "lose-guard": Meaning("down", ("loses guard",)),
    "lose-several-guards": Meaning(happens=("loses guard",)),
    "restore": Meaning("down", ("loses chain", "loses guard")),
    "stale-guard": Meaning("down", ("gets old guard",)),
    "set-change": Meaning(happens=("joins or leaves",)),
    "quorum-lost": Meaning("down", ("goes for ever",)),
    LIE: Meaning(happens=("turns Byzantine",)),
}
# What else a fault may do, as docs/reference/plans.md has it:
# (its kind, the other kind) → the field that asks for it, if any.
PARTS = {
    ("lose-guard", "wipe"): "wipe",
    ("lose-guard", "kill"): "restart_others",
    ("lose-several-guards", "power-loss"): "",
    ("lose-several-guards", "kill"): "",
    ("lose-several-guards", "wipe"): "wipe",
    ("stale-guard", "delay"): "lag_ms",
    ("set-change", "slow"): "slow_one",
    ("quorum-lost", "power-loss"): "",
    ("quorum-lost", LIE): "liar",
}


@dataclass
class Moment:
    """The facts after the last step of one instant, and all that happened in its steps."""

    holds: set[Fact]
    happened: set[Fact]
    has_enough_up: bool


class MachineLook(NamedTuple):
    process: object
    database: object
    guard_files: int
    skew_s: float
    honest: bool
    is_gone: bool
    rest: object


class Look(NamedTuple):
    """All that a fault can change. Of a `rest`, we only need to know that it has changed."""

    machines: list[MachineLook]
    validators: tuple[bytes, ...]
    rest: object


def _look_at(one: Machine) -> MachineLook:
    storage = one.storage
    rest = one.is_up, one.cost_us, storage.is_full
    return MachineLook(
        one.process, storage.database, storage.guard_files, one.clock.skew_s, one.honest, one.is_gone, rest
    )


class WitnessedWorld(World):
    """A world that keeps a `Moment` for each instant at which something changed."""

    def run(self) -> None:
        self.moments: dict[float, Moment] = {}
        step, before = self.scheduler.run_next, self._look()
        self._keep(before, before)

        def run_next() -> bool:
            nonlocal before
            went_on, now = step(), self._look()
            if now != before:
                self._keep(before, now)
                before = now
            return went_on

        self.scheduler.run_next = run_next  # type: ignore[method-assign]
        super().run()

    def _look(self) -> Look:
        network = self.network
        rest = (
            dict(network._cuts),
            list(network.delays),
            list(network.throttles),
            network.is_lost,
            [(one.is_dead, one.is_frozen) for one in self.clients],
        )
        return Look([_look_at(machine) for machine in self.machines], self.checker.validators, rest)

    def _keep(self, before: Look, now: Look) -> None:
        at_s = (self.scheduler.now_us - self.recorder.origin_us) / 1e6
        happened = self.moments[at_s].happened if at_s in self.moments else set()
        is_overridden = self.checker.height + 1 in self.checker.set_model.overridden
        changed = set() if is_overridden else {*before.validators} ^ {*now.validators}
        for machine, old, new in zip(self.machines, before.machines, now.machines, strict=True):
            has_other_guard = new.guard_files != old.guard_files
            changes = {
                "ends": old.process is not None and new.process is not old.process,
                "loses chain": new.database is not old.database,
                "loses guard": has_other_guard and machine.storage.guard is None,
                "gets old guard": has_other_guard and machine.storage.guard is machine.old_guard is not None,
                "clock jumps": new.skew_s != old.skew_s and not self.faults_ended,
                "turns Byzantine": new.honest != old.honest,
                "goes for ever": new.is_gone != old.is_gone,
                "joins or leaves": machine.key.address in changed,
            }
            happened |= {(what, machine.name) for what, has_changed in changes.items() if has_changed}
        up = {one.key.address for one in self.machines if one.is_up} & {*now.validators}
        self.moments[at_s] = Moment(set(self._holds()), happened, len(up) >= quorum(len(now.validators)))

    def _holds(self) -> Iterator[Fact]:
        names = [machine.name for machine in self.machines]
        for machine in self.machines:
            states = {
                "down": machine.process is None,
                "paused": machine.process is not None and machine.process.is_paused,
                "slow": machine.cost_us > 1_000,
                "throttled": any(machine.index in indexes for indexes, _ in self.network.throttles),
                "full": machine.storage.is_full,
                "loses votes": self.network.is_lost is not None,
            }
            yield from ((state, machine.name) for state, holds in states.items() if holds)
        for name, client in zip(self.plan.gateways, self.clients, strict=True):
            yield from [("down", name)] * client.is_dead + [("paused", name)] * client.is_frozen
        yield from (("cut", (names[a], names[b])) for (a, b), count in self.network._cuts.items() if count)
        yield from (("delayed", names[index]) for indexes, _ in self.network.delays for index in indexes)


def _claims_of_links(line: Line, names: list[str], is_long: bool) -> set[Fact]:
    nodes, links = line["nodes"], list(permutations(names, 2))
    match line["fault"]:
        case "partition":
            return {("cut", (a, b)) for a, b in links if (a in nodes) != (b in nodes)}
        case "shatter":
            return {("cut", link) for link in permutations(nodes, 2)}
        case "one-way-cut":
            return {("cut", tuple(nodes))}
        case "delay" if is_long:
            return {("cut", link) for link in links if {*link} & {*nodes}}
        case "delay":
            return {("delayed", name) for name in nodes}
    return set()


def _cause(line: Line, plan: Plan) -> Fault:
    kind = line.get("part_of", line["fault"])
    causes = [one for one in plan.faults if one.kind == kind and abs(one.at_s - line["asked_at_s"]) < 1e-5]
    assert causes, f"no fault of the plan explains {line}"
    return next((one for one in causes if {*line["nodes"]} <= {*one.nodes}), causes[0])


def check_against_the_plan(lines: list[Line], record: RunRecord) -> None:
    """Each line is within what its fault may do, and each fault has a line. Only those that began are counted."""
    plan, told, began = record.plan, set(), set()
    for line in lines:
        cause = _cause(line, plan)
        told.add(cause)
        assert line["asked_at_s"] <= line["at_s"]
        if line["event"] == "skipped":
            assert line["reason"]
            continue
        began.add(cause)
        if "part_of" in line:
            field = PARTS[cause.kind, line["fault"]]
            assert not field or getattr(cause, field), f"the plan did not ask for {line}"
        elif cause.nodes:
            assert {*line["nodes"]} <= {*cause.nodes}, f"the plan did not name all of {line}"
    assert told == set(plan.faults)
    assert report.make(record)["faults"] == Counter(one.kind for one in began)


def check_against_the_witness(lines: list[Line], world: WitnessedWorld) -> None:
    """At each instant, the history claims what the witness saw, and the witness saw nothing else."""
    moment, active = Moment(set(), set(), True), list[Line]()
    starting = {machine.name for machine in world.machines}  # these may be down without a line that says so
    for at_s in sorted({*world.moments, *(line["at_s"] for line in lines)}):
        moment = world.moments.get(at_s, replace(moment, happened=set()))
        now = [line for line in lines if line["at_s"] == at_s]
        begun = [line for line in now if line["event"] == "begin"]
        active += begun
        may_end = {name for line in active if line["fault"] == "disk-full" for name in line["nodes"]}
        if at_s >= world.plan.duration_s:
            may_end |= {machine.name for machine in world.machines if not machine.honest}
        starting = {name for name in starting | may_end if ("down", name) in moment.holds}
        for line in now:
            if line["event"] == "end":
                active.remove(next(one for one in active if one | {"event": "end", "at_s": at_s} == line))
            if line["event"] == "back":
                assert any({("down", one), ("paused", one)}.isdisjoint(moment.holds) for one in line["nodes"]), line
        assert _claims(active, starting, world) == moment.holds, f"second {at_s}"

        claimed = {(what, name) for line in begun for name in line["nodes"] for what in MEANINGS[line["fault"]].happens}
        may_end |= {name for line in begun if MEANINGS[line["fault"]].lasts == "down" for name in line["nodes"]}
        assert claimed <= moment.happened <= claimed | {("ends", name) for name in may_end}, f"second {at_s}"


def _claims(active: list[Line], starting: set[str], world: World) -> set[Fact]:
    """The facts that hold if these lines have begun and not ended."""
    names = [machine.name for machine in world.machines]
    claims: set[Fact] = {("down", name) for name in starting}
    for line in active:
        cause = _cause(line, world.plan)
        claims |= _claims_of_links(line, names, 1000 * max(cause.ms, cause.lag_ms) >= DEAD_PEER_US)
        if state := MEANINGS[line["fault"]].lasts:
            claims |= {(state, name) for name in line["nodes"]}
    return claims - {("paused", name) for name in names if ("down", name) in claims}


def check_the_quorum(record: RunRecord, world: WitnessedWorld) -> None:
    """No new ballot is sent and confirmed without a quorum, and too few running validators are never a quorum."""
    periods, repeats = record.without_quorum, record.repeats()
    for one in record.requests:
        if one.outcome == "ok" and one not in repeats:
            assert not any(from_s < one.started_s and one.ended_s < to_s for from_s, to_s in periods), one
    times = [*sorted(world.moments), record.ended_s]
    for at_s, next_s in pairwise(times):
        late_s = max(0, at_s) + run.MEASURE_US / 1e6 + 1e-5
        if not world.moments[at_s].has_enough_up and late_s < next_s:
            assert any(from_s <= late_s and next_s <= to_s for from_s, to_s in periods), f"second {at_s}"


def play(plan: Plan) -> RunRecord:
    """Run a plan before the witness, and check all that its history says of faults."""
    world = WitnessedWorld(plan)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run, "World", lambda _: world)
        result, record = run.record_plan(plan)
    assert not result.invariant, result.detail
    lines = [line for line in folder._history(record) if "fault" in line]
    check_against_the_plan(lines, record)
    check_against_the_witness(lines, world)
    check_the_quorum(record, world)
    return record


def plan_of(kind: str, **variant: Any) -> Plan:
    taken = KINDS[kind].fields
    nodes = ("validator-1", "validator-2") if kind in ("one-way-cut", "lose-several-guards") else ("validator-1",)
    values: dict[str, Any] = {"nodes": nodes, "for_s": 1, "ms": 50, "amount": 3, "mbit_s": 1}
    fault = Fault(kind, at_s=1, **{name: values[name] for name in values if name in taken} | variant)
    if kind == "quorum-lost":
        return Plan(7, duration_s=6, rate=2, faults=[fault])
    return Plan(seed=1, duration_s=3, rate=3, observers=int(kind == "set-change"), faults=[fault])


def _cases() -> Iterator[tuple[str, dict[str, Any]]]:
    for kind in PLAYED:
        yield kind, {}
        yield from ((kind, {name: value}) for name, value in VARIANTS.items() if name in KINDS[kind].fields)
    yield "delay", {"ms": 5_000}
    yield "lose-several-guards", {"for_s": math.inf}


def test_no_kind_and_no_variant_is_left_out() -> None:
    assert MEANINGS.keys() == {*PLAYED, LIE}
    assert {one.name for one in fields(Fault)} == {
        "kind",
        "nodes",
        "at_s",
        "for_s",
        "ms",
        "amount",
        "mbit_s",
        *VARIANTS,
    }


def test_generated_plans_reach_every_kind_with_and_without_each_variant() -> None:
    faults = [fault for seed in range(200) for fault in generate_plan(seed).faults]
    for kind in PLAYED:
        drawn = [fault for fault in faults if fault.kind == kind]
        assert drawn, kind
        for name in VARIANTS.keys() & KINDS[kind].fields:
            assert {bool(getattr(fault, name)) for fault in drawn} == {False, True}, (kind, name)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "variant"), list(_cases()), ids=str)
def test_each_kind_does_what_its_history_says(kind: str, variant: dict[str, Any]) -> None:
    plan = plan_of(kind, **variant)
    # A lost quorum leaves a random number of validators, which often is too few for a liar.
    seeds = range(plan.seed, plan.seed + (30 if kind == "quorum-lost" else 1))
    for seed in seeds:
        record = play(replace(plan, seed=seed))
        if not record.skipped:
            break
    assert record.skipped == []
    parts = {part for (cause, part), field in PARTS.items() if cause == kind and (not field or field in variant)}
    assert {one.fault.kind for one in record.injected} == {kind, *parts}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(12), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(12, 100))])
def test_a_generated_plan_does_what_its_history_says(seed: int) -> None:
    play(generate_plan(seed))


@pytest.mark.slow
def test_a_fault_that_is_spared_beside_a_byzantine_node_is_only_skipped() -> None:
    record = play(replace(plan_of("lose-guard"), liars={"validator-4": "replay"}))
    assert (record.injected, len(record.skipped)) == ([], 1)


@pytest.mark.slow
def test_the_history_tells_of_an_operator_who_goes_on_without_a_byzantine_node() -> None:
    record = play(replace(plan_of("lose-several-guards", for_s=math.inf), liars={"validator-4": "lost-history"}))
    assert [one.began_s for one in record.injected if one.fault.kind == "kill"] == [3, 15]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["wipe", "lose-guard", "stale-guard"])
def test_of_two_nodes_among_four_one_is_spared_its_loss(kind: str) -> None:
    record = play(plan_of(kind, nodes=("validator-1", "validator-2")))
    assert [one.fault.nodes for one in record.injected] == [("validator-1",)]
    assert [one.fault.nodes for one in record.skipped] == [("validator-2",)]


@pytest.mark.slow
def test_lost_guards_take_the_quorum_until_they_are_resumed() -> None:
    record = play(replace(plan_of("lose-several-guards", for_s=8), duration_s=12))
    assert 8 < report.make(record)["without_quorum_s"] < 10


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "method", "old", "new"),
    [
        ("lose-guard", "_lose_guards_now", "victims and fault.restart_others", "victims"),
        ("lose-guard", "_lose_guards_now", "replace_guard(None)", "replace_guard(None); self._hold(machines[0], 2)"),
        ("wipe", "_wipe", "machine.storage.database = SimDatabase()", "pass"),
        ("kill", "_kill", "for machine in machines:", "for machine in self._remaining():"),
        ("partition", "_partition", "(a in inside) != (b in inside)", "a in inside"),
        ("restart-storm", "_storm", "restart = partial(", "self._note(order, [machine.name], 1); restart = partial("),
    ],
)
def test_a_planted_lie_is_found(kind: str, method: str, old: str, new: str, monkeypatch: pytest.MonkeyPatch) -> None:
    Change(f"laboratory.sim.injector:SimInjector.{method}", old, new).apply_in(monkeypatch)
    with pytest.raises(AssertionError, match=r"second \d|did not ask"):
        play(plan_of(kind))
