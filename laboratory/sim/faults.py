"""Generates the plan of a random run from its seed. Removing one fault does not change the others."""

from collections.abc import Iterable
from dataclasses import replace
from random import Random
from typing import Any, Literal, NamedTuple

from chain.finality import quorum, tolerance
from laboratory.plan import KINDS, PLAIN_LIES, TIMER_LIES, Fault, Hardware, LinkQuality, Plan

NODES_WEIGHTS = {1: 1, 2: 1, 3: 4, 4: 5, 5: 2, 6: 2, 7: 2}
NODES_MAX = 7
SLOW_LINKS_SHARE = 0.02  # of all seeds. Such a run costs as much as several others
QUIET_SHARE = 0.02  # of all seeds, and as costly
CHANGES = ("set-change", "quorum-lost")
ISOLATED_PROPOSERS = "lonely-proposers"
SEVERAL_GUARDS = "lose-several-guards"
RESTORE = "restore"
RESTORES_SHARE = 0.2  # of all seeds
LOST_HISTORY = "lost-history"
# Faults that destroy data. At most (n - quorum) nodes may be recovering from such faults at the same time.
DATA_LOSS_FAULTS = ("wipe", "lose-guard", "stale-guard")

Whom = Literal["one", "two", "some", "all", "a gateway"]


class FaultGenerator(NamedTuple):
    """A fault that can be generated: its kind, the bounds of its duration, and whom it hits."""

    kind: str
    shortest_ms: int
    longest_ms: int
    whom: Whom


_GENERATORS = (
    FaultGenerator("blackout", 50, 3_000, "all"),
    FaultGenerator("kill", 0, 0, "a gateway"),
    FaultGenerator("clock-jump", 0, 0, "one"),
    _CRASH := FaultGenerator("crash-at-disk-operation", 1, 2_000, "one"),
    FaultGenerator("disk-full", 100, 4_000, "one"),
    FaultGenerator("failing-sync", 0, 0, "one"),
    _ISOLATE := FaultGenerator("partition", 3_000, 30_000, "one"),
    _KILL := FaultGenerator("kill", 1, 3_000, "one"),
    _LOSE_GUARD := FaultGenerator("lose-guard", 10, 1_000, "one"),
    FaultGenerator("one-way-cut", 100, 8_000, "two"),
    FaultGenerator("partition", 100, 12_000, "some"),
    _PAUSE := FaultGenerator("pause", 50, 9_000, "one"),
    FaultGenerator("power-loss", 50, 8_000, "one"),
    FaultGenerator("restart-storm", 20, 500, "some"),  # so long for each restart
    FaultGenerator("shatter", 100, 8_000, "all"),
    _SLOW := FaultGenerator("slow", 200, 6_000, "one"),
    FaultGenerator("stale-guard", 10, 1_000, "one"),
    FaultGenerator("wipe", 10, 1_000, "one"),
)


def generate_plan(seed: int, *, nodes: int | None = None, twins: bool = False) -> Plan:
    """The plan for a seed. `nodes` and `twins` override what the seed would choose."""
    if not twins and nodes != 1 and Random(f"slow links {seed}").random() < SLOW_LINKS_SHARE:
        return generate_slow_links(seed, nodes=nodes)
    if not twins and Random(f"quiet {seed}").random() < QUIET_SHARE:
        return generate_quiet(seed, nodes=nodes)
    random = Random(f"plan {seed}")
    changes = Random(f"changes {seed}")
    chosen = random.choices(list(NODES_WEIGHTS), list(NODES_WEIGHTS.values()))[0]
    loses_quorum = changes.random() < 0.15
    if loses_quorum and changes.random() < 0.5:
        # If three of seven validators fail, the quorum is lost. The other four form a new set that tolerates one
        # Byzantine validator.
        chosen = NODES_MAX
    restores = Random(f"restore {seed}")
    is_restored = not twins and restores.random() < RESTORES_SHARE
    if is_restored and restores.random() < 0.6:
        chosen = 4  # here one Byzantine validator and one validator that is led astray stop the chain
    count = nodes or (max(4, chosen) if twins else chosen)
    plan = Plan(count, seed, duration_s=random.choice((4, 8, 12, 20)), cold_start=True)
    validators = plan.nodes
    plan.links = _generate_link_quality(random, Random(f"steps {seed}"))
    plan.machines = _generate_machines(random, validators, skews_s=(3, 40))
    plan.erratic_ballots = random.choice((6, 12, 20))
    _generate_lies(random, plan, twins=twins)
    _generate_common_faults(random, plan)
    _generate_changes(changes, plan, loses_quorum=loses_quorum)
    _generate_rare_faults(plan)
    if is_restored:
        _generate_restores(restores, plan)
    plan.faults = [one for one in plan.faults if one.kind != "partition" or len(one.nodes) < len(plan.nodes)]
    plan.faults.sort(key=lambda fault: fault.at_s)
    return plan


def _generate_lies(random: Random, plan: Plan, *, twins: bool) -> None:
    """In half of the runs, make up to f validators Byzantine. With `twins`, always, and each of them runs twice."""
    tolerated = tolerance(plan.validators)
    if not tolerated or not (twins or random.random() < 0.5):
        return
    for name in random.sample(plan.nodes, random.randint(1, tolerated)):
        plan.liars[name] = "twin" if twins else random.choice(("twin", *PLAIN_LIES))
        newer = Random(f"backdate {plan.seed} {name}")  # a generator of its own, so that old seeds keep their faults
        if not twins and newer.random() < 0.1:
            plan.liars[name] = "backdate"


def _generate_common_faults(random: Random, plan: Plan) -> None:
    """Add up to 16 faults from `_GENERATORS`."""
    count = plan.validators
    generators = random.sample(_GENERATORS, random.randint(1, len(_GENERATORS)))  # each seed uses only some kinds
    for _ in range(random.choice((0, 2, 4, 8, 16))):
        generator = random.choice(generators)
        if (count == quorum(count) and generator.kind in DATA_LOSS_FAULTS) or (count == 1 and generator.whom == "two"):
            continue
        plan.faults.append(_generate_fault(random, generator, plan))
    if "stale-guard" in plan.kinds and plan.seed % 4:
        plan.links = replace(plan.links, loss=0.0, prepare_loss=0.0, commit_loss=0.0, in_order=True)


def _generate_rare_faults(plan: Plan) -> None:
    """Add the faults that few runs have. Each has its own generator, so that a new one changes no other."""
    seed = plan.seed
    count = plan.validators
    validators = plan.nodes[:count]
    if count >= 3 and (lonely := Random(f"lonely {seed}")).random() < 0.1:
        plan.faults.append(_fault(ISOLATED_PROPOSERS, (), _moment(lonely, plan, 0.5), lonely.randint(8_000, 16_000)))
    if not plan.liars and (guards := Random(f"guards {seed}")).random() < 0.2:
        victims = guards.sample(validators, guards.randint(count - quorum(count) + 1, count))
        at_ms = _moment(guards, plan)
        for_ms = guards.randint(50, 6_000)
        plan.faults.append(_fault(SEVERAL_GUARDS, victims, at_ms, for_ms))
    if count >= 2 and (far := Random(f"delay {seed}")).random() < 0.1:
        plan.faults.append(
            replace(_generate_fault(far, FaultGenerator("delay", 200, 8_000, "some"), plan), ms=far.randint(20, 800))
        )
    if count >= 2 and (throttling := Random(f"throttle {seed}")).random() < 0.1:
        throttle = _generate_fault(throttling, FaultGenerator("throttle", 200, 8_000, "some"), plan)
        plan.faults.append(replace(throttle, mbit_s=throttling.choice((0.1, 1, 10))))
        plan.filler_mbit_s = throttling.choice((0, 1))


def generate_quiet(seed: int, *, nodes: int | None = None) -> Plan:
    """A long plan in which minutes can pass between ballots, while f validators attack the timers or backdate.

    Half of these plans begin with a disturbance, which ends so early that the timers must return to normal.
    """
    random = Random(f"quiet plan {seed}")
    plan = Plan(nodes or random.choice((4, 4, 4, 5, 7)), seed, duration_s=240, rate=random.choice((0.01, 0.03)))
    for name in random.sample(plan.nodes, tolerance(plan.validators)):
        plan.liars[name] = random.choice((*TIMER_LIES, "backdate"))
    if random.random() < 0.5:
        slow = FaultGenerator("slow", 10_000, 60_000, "all")
        outage = FaultGenerator(random.choice(("kill", "pause")), 10_000, 60_000, "one")
        plan.faults.append(replace(_generate_fault(random, random.choice((slow, outage)), plan), at_s=5))
    return plan


def generate_slow_links(seed: int, *, nodes: int | None = None) -> Plan:
    """A long plan with large transactions, whose links change at any moment, within the supported range."""
    random = Random(f"slow plan {seed}")
    plan = Plan(nodes or random.choice((2, 3, 3, 4, 4, 5, 7)), seed, duration_s=150, rate=0.3)
    plan.filler_mbit_s = random.choice((0.2, 0.7, 1.5))
    plan.observers = random.choice((0, 0, 1))
    throttled: tuple[Whom, ...] = ("all", "some", "one")
    for whom in throttled[random.randrange(2) :]:
        throttle = _generate_fault(random, FaultGenerator("throttle", 40_000, 300_000, whom), plan)
        plan.faults.append(replace(throttle, at_s=round(throttle.at_s / 3, 3), mbit_s=random.choice((1, 1, 2, 10))))
    for ms in random.choice(((), (50,), (150, 850), (1_000,))):  # delays add up
        delay = _generate_fault(random, FaultGenerator("delay", 20_000, 300_000, "some"), plan)
        plan.faults.append(replace(delay, at_s=round(delay.at_s / 2, 3), ms=ms))
    plan.faults += [
        _generate_fault(random, FaultGenerator("kill", 100, 60_000, "one"), plan) for _ in range(random.randrange(3))
    ]
    plan.faults.sort(key=lambda fault: fault.at_s)
    return plan


def _generate_restores(random: Random, plan: Plan) -> None:
    """Let the whole network be restored, mostly beside a Byzantine validator that keeps the lost history.

    A quarter of these plans have no other fault, and last so long that the chain must go on while the Byzantine
    validator is there.
    """
    count = plan.validators
    validators = plan.nodes[: plan.validators]
    if tolerance(count) and random.random() < 0.8:
        plan.liars = dict.fromkeys(random.sample(validators, tolerance(count)), LOST_HISTORY)
    plan.faults = [one for one in plan.faults if one.kind not in (*CHANGES, SEVERAL_GUARDS, "stale-guard")]
    at_ms = 2_000 + _moment(random, plan, 0.5)
    plan.duration_s += 8
    if is_calm := random.random() < 1 / 4:
        plan.faults = []
        plan.links = LinkQuality()
        plan.machines = {}
        plan.duration_s = 90
        plan.erratic_ballots = 0
        plan.rate = 0.3
        plan.filler_mbit_s = 0
    for_ms = random.randint(50, 3_000)
    if random.random() < 1 / 3:
        victims = random.sample(validators, random.randint(count - quorum(count) + 1, count))
        plan.faults.append(_fault(SEVERAL_GUARDS, victims, at_ms, for_ms))
        return
    plan.faults.append(_fault(RESTORE, (), at_ms, for_ms))
    if not is_calm and random.random() < 0.2:
        plan.faults.append(_fault(RESTORE, (), at_ms + random.randint(1, 6_000), for_ms))


def _generate_changes(random: Random, plan: Plan, *, loses_quorum: bool) -> None:
    """In half of the runs, add validator set changes. If `loses_quorum` is set, add a permanent loss of the quorum."""
    if random.random() < 0.5:
        plan.observers = random.randint(0, min(2, max(0, NODES_MAX - plan.validators)))
        plan.empty_observers = random.random() < 0.5
        for _ in range(random.choice((1, 2, 4, 8))):
            plan.faults.append(_fault("set-change", (), _moment(random, plan), 0))
        for _ in range(random.choice((0, 0, 1, 2)) if plan.observers else 0):
            fault = _generate_fault(random, random.choice((_KILL, _ISOLATE, _PAUSE, _CRASH, _SLOW, _LOSE_GUARD)), plan)
            plan.faults.append(replace(fault, nodes=(random.choice(plan.nodes[plan.validators :]),)))
    if loses_quorum and plan.validators >= 2:
        plan.faults.append(_fault("quorum-lost", (), _moment(random, plan, 0.75), 50 + random.randint(0, 3_000)))
    plan.machines |= _generate_machines(random, plan.nodes[plan.validators :], skews_s=(3,))


def _generate_machines(random: Random, names: list[str], skews_s: tuple[int, ...]) -> dict[str, Hardware]:
    skews = [random.choice((0.0, *(random.uniform(-most, most) for most in skews_s))) for _ in names]
    rates = [random.choice((1.0, random.uniform(0.9, 1.1))) for _ in names]
    syncs = [random.choice((500, 2_000, 20_000)) for _ in names]
    return dict(zip(names, map(Hardware, skews, rates, syncs), strict=True))


def _generate_link_quality(random: Random, by_step: Random) -> LinkQuality:
    return LinkQuality(
        loss=random.choice((0.0, 0.0, 0.01, 0.1, 0.3)),
        duplication=random.choice((0.0, 0.05, 0.3)),
        jitter_us=random.choice((300, 1_000, 5_000, 40_000)),
        spike=random.choice((0.0, 0.0, 0.01)),
        in_order=random.random() < 0.5,
        prepare_loss=by_step.choice((0.0, 0.0, 0.0, 0.0, 0.3)),
        commit_loss=by_step.choice((0.0, 0.0, 0.0, 0.0, 0.5, 0.9)),
    )


def _moment(random: Random, plan: Plan, share: float = 1) -> int:
    """A time in milliseconds, within the first `share` of the plan."""
    return random.randint(0, int(1000 * plan.duration_s * share))


def _generate_fault(random: Random, generator: FaultGenerator, plan: Plan) -> Fault:
    at_ms = _moment(random, plan)
    kind, low_ms, high_ms, whom = generator
    for_ms = int(low_ms * (high_ms / low_ms) ** random.random()) if low_ms else 0
    everyone = plan.nodes[: plan.validators]
    random.shuffle(everyone)
    count = {"one": 1, "two": 2, "some": random.randint(1, plan.validators)}.get(whom)
    amount = random.randint(1, 12)
    nodes = [plan.gateways[amount % 2]] if whom == "a gateway" else everyone[:count]
    return _fault(kind, nodes, at_ms, for_ms * amount if kind == "restart-storm" else for_ms, amount)


def _fault(kind: str, nodes: Iterable[str], at_ms: int, for_ms: int, amount: int = 1) -> Fault:
    """A fault with those of these values that its kind takes, and with a variant that they decide."""
    dice = Random(f"variant {kind} {at_ms} {for_ms}")
    after_signing = dice.random() < 0.5
    values: dict[str, Any] = {
        "nodes": tuple(nodes),
        "for_s": for_ms / 1000,
        "amount": amount,
        "after_signing": after_signing,
        "restart_others": dice.random() < (0.9 if after_signing else 0.1),  # so that all forget that signature
        "wipe": dice.random() < 1 / 3,
        "staggered": dice.random() < 0.8,
        "lag_ms": dice.choice((0, 400, 800, 1_200)),
        "slow_one": dice.random() < 1 / 3,
        "liar": dice.random() < 0.8,
        "lose_blocks": dice.random() < 0.7,
    }
    return Fault(kind, at_s=at_ms / 1000, **{name: values[name] for name in values if name in KINDS[kind].fields})
