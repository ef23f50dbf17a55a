"""Under seeded faults, a network of real nodes must not fork or lose an acknowledged ballot, and must recover."""

from dataclasses import replace

import pytest

from laboratory.planfile import dump_plan
from laboratory.sim.faults import CHANGES, generate_plan
from laboratory.sim.run import run_plan, run_seed, shrink
from laboratory.sim.world import World

SEEDS = 300
SEEDS_A_TEST = 10
REGRESSIONS = (
    18,  # the head had a timestamp from a fast clock, so no block could follow
    53,  # a torn write left a guard record of all zeros, which was parsed as an empty record
    74,  # a node wrote a block, and crashed before it could report the block as final
)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(1_000, 1_000 + SEEDS, SEEDS_A_TEST))
def test_seeds_hold_every_invariant(first: int) -> None:
    for seed in range(first, first + SEEDS_A_TEST):
        _check_seed(seed)


@pytest.mark.slow
def test_a_stale_guard_is_not_blamed_for_echoes_that_a_fault_has_dropped() -> None:
    """This seed's `lonely-proposers` drops each echo of a forgotten COMMIT, and delivers the STATUS behind it."""
    seed = 954_140_631
    assert {"stale-guard", "lonely-proposers"} <= generate_plan(seed).kinds
    _check_seed(seed)


@pytest.mark.parametrize("seed", REGRESSIONS)
def test_regression_seeds_hold_every_invariant(seed: int) -> None:
    """These seeds found bugs when the simulator did not yet change validators, so the test omits validator changes."""
    plan = generate_plan(seed)
    faults = [fault for fault in plan.faults if fault.kind not in CHANGES and "observer" not in str(fault)]
    result = run_plan(replace(plan, observers=0, faults=faults))
    assert not result.invariant, result.detail


def test_a_removed_validator_counts_as_faulty_while_its_guard_recovers() -> None:
    """In this seed, a wiped validator is voted out below its floor. Back in a set of two, it would halt the chain."""
    result = run_seed(1113)
    assert not result.invariant, result.detail


@pytest.mark.slow
def test_a_prepare_counts_if_it_is_only_sent_as_an_attachment() -> None:
    """In this seed, validator-2 dies before it sends its stored PREPARE. Its next ROUND-CHANGE carries the PREPARE."""
    result = run_seed(39)
    assert not result.invariant, result.detail


@pytest.mark.parametrize("nodes", [1, 2, 3, 4, *(pytest.param(size, marks=pytest.mark.slow) for size in (5, 6, 7))])
def test_invariants_hold_for_every_network_size(nodes: int) -> None:
    result = run_seed(nodes, nodes=nodes)
    assert not result.invariant, result.detail
    assert result.nodes == nodes


@pytest.mark.slow
@pytest.mark.parametrize("nodes", range(4, 8))
def test_invariants_hold_when_two_nodes_share_a_key(nodes: int) -> None:
    plan = generate_plan(nodes, nodes=nodes, twins=True)
    assert plan.liars
    result = run_plan(plan)
    assert not result.invariant, result.detail


@pytest.mark.slow
@pytest.mark.parametrize("kind", CHANGES)
def test_planned_set_changes_and_quorum_losses_really_happen(kind: str) -> None:
    """The planned changes must really happen. Otherwise the invariants about them would prove nothing."""
    plans = [plan for plan in map(generate_plan, range(200)) if any(fault.kind == kind for fault in plan.faults)]
    worlds = [World(plan) for plan in plans[:6]]
    for world in worlds:
        world.run()
    happened = [world.governor.changes_count or world.quorum_loss.happened for world in worlds]
    assert sum(map(bool, happened)) >= 3
    assert sum(world.contract_calls for world in worlds) > 10
    assert any(world.checker.set_model.at(0) != world.checker.validators for world in worlds)


def _check_seed(seed: int) -> None:
    result = run_seed(seed)
    if result.invariant:
        plan, smallest = shrink(generate_plan(seed), runs_max=60)
        pytest.fail(f"{smallest.detail}\n{dump_plan(plan)}")


def test_a_failure_is_shrunk_to_the_faults_that_it_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    from node.runtime.loop import Runtime

    plan = next(plan for plan in map(generate_plan, range(100)) if len(plan.faults) >= 8 and plan.validators >= 3)
    monkeypatch.setattr(Runtime, "_status", lambda self: _false_status(self))
    result = run_plan(plan)
    assert result.invariant == "durable before shown"
    smallest, failing = shrink(plan)
    assert failing.invariant == result.invariant
    assert smallest.faults == []
    assert replace(smallest, faults=[]).liars == {}


def _false_status(runtime: object) -> bytes:
    from node.p2p import payloads

    return payloads.pack_status(1_000_000, bytes(32))
