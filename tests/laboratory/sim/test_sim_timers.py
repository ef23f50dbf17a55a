"""Byzantine validators and clients can neither lengthen rounds nor backdate blocks. All times here are simulated."""

import pytest

from chain.signing import SigningKey
from chain.transaction import intrinsic_gas_of, sign_transaction
from laboratory.plan import TIMER_LIES, Fault, Plan
from laboratory.sim.faults import generate_quiet
from laboratory.sim.foundation import CHAIN_ID
from laboratory.sim.run import run_plan
from laboratory.sim.world import World
from tests.laboratory.sim.mutants import TIMERS
from tests.laboratory.sim.scripted import Network

pytestmark = pytest.mark.slow


def attack(lie: str, duration_s: int = 60) -> Plan:
    return Plan(4, 1, duration_s, rate=0.03, liars={"validator-2": lie})


def after_a_slow_spell(lie: str) -> Network:
    world = Network(4, lie=lie)
    world.network.throttles.append((world.everyone, 1))
    world.confirm([300_000] * 6, within_s=120)
    assert all(process.runtime.quorum_link.is_low_bandwidth for process in world.honest_processes())
    world.network.throttles.clear()
    return world


@pytest.mark.parametrize("lie", TIMER_LIES)
def test_the_bounds_hold_throughout_an_attack(lie: str) -> None:
    world = World(attack(lie))
    world.run()
    assert world.timer_watch.checks_count == 4 * 60


def test_a_vote_waits_a_second_after_ten_minutes_of_early_prepares() -> None:
    world = Network(4, 0, lie="early-prepare")
    world.wait(600)
    for _ in range(8):
        world.confirm([100], within_s=1.1)


@pytest.mark.parametrize(
    ("mutant", "lie", "invariant"),
    [
        ("every failed round doubles the timeout", "false-status", "timeouts are bounded"),
        ("every failed round doubles the timeout", "hide-transactions", "timeouts are bounded"),
        ("fast links get the allowance of slow ones", "backdate", "backdating is bounded"),
    ],
)
def test_the_checker_finds_the_faults_of_release_1_3_0(
    mutant: str, lie: str, invariant: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for change in TIMERS[mutant]:
        change.apply_in(monkeypatch)
    plan = attack(lie, 300)
    plan.rate = 0.001
    assert run_plan(plan).invariant == invariant


@pytest.mark.parametrize(("kind", "lie"), [("slow", "early-prepare"), ("kill", "only-round-changes")])
def test_the_bounds_hold_again_two_minutes_after_a_disturbance(kind: str, lie: str) -> None:
    plan = attack(lie, 200)
    plan.faults = [Fault(kind, ("validator-1",), 0, 60)]
    world = World(plan)
    world.run()
    assert world.timer_watch.checks_count == pytest.approx(4 * 20, abs=10)


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=pytest.mark.long if seed else ()) for seed in range(20)])
def test_generated_quiet_runs_keep_the_bounds(seed: int) -> None:
    world = World(generate_quiet(seed))
    world.run()
    assert world.timer_watch.checks_count


def test_the_allowance_of_fast_links_returns_after_a_slow_spell() -> None:
    world = after_a_slow_spell("backdate")
    world.wait(120)
    world.timer_watch.start()
    height = world.checker.height
    world.run_until(lambda: world.checker.height > height + 4, within_s=310)
    assert world.timer_watch.checks_count


@pytest.mark.parametrize("is_member", [False, True])
def test_transactions_behind_a_nonce_gap_lengthen_no_round(is_member: bool) -> None:
    world = after_a_slow_spell("only-round-changes")
    for _ in range(4):
        world.confirm([100], within_s=20)
    key = world.machines[0].key if is_member else SigningKey(bytes(31) + b"\x07")
    data = bytes(110_000)
    gas = intrinsic_gas_of(data)
    parked = [
        sign_transaction(key, chain_id=CHAIN_ID, nonce=nonce, to=key.address, gas_limit=gas, data=data).raw
        for nonce in range(10, 20)
    ]
    for process in world.honest_processes():
        process.submit(parked, lambda _outcomes: None, from_client=False)
    for _ in range(8):
        world.confirm([100], within_s=1.5)
    for process in world.honest_processes():
        assert process.runtime.mempool.bytes_count > 1_100_000
        assert process.runtime.quorum_link.is_low_bandwidth


@pytest.mark.parametrize("down_s", [60, 150, 300, 600])
@pytest.mark.parametrize("victim", [1, 2, 3])
def test_votes_go_on_soon_after_a_needed_validator_returns(victim: int, down_s: int) -> None:
    world = Network(4, 0, lie="only-round-changes")
    world.machines[victim].down_us = down_s * 1_000_000
    world.machines[victim].kill()
    world.wait(down_s)
    for _ in range(5):
        world.confirm([100], within_s=12)
