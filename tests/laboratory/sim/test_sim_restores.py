"""Generated plans often restore a network beside a Byzantine validator. The invariant checker notices any harm."""

from collections import Counter
from dataclasses import replace
from itertools import count, islice

import pytest

from laboratory.plan import Fault, Plan
from laboratory.sim.faults import LOST_HISTORY, RESTORE, SEVERAL_GUARDS, generate_plan
from laboratory.sim.run import run_plan
from laboratory.sim.world import World
from tests.laboratory.sim.mutants import RESTORED
from tests.laboratory.sim.mutation import Change

LOSS = Fault(RESTORE, at_s=2, for_s=0.5, lose_blocks=True)
GUARDS = Fault(SEVERAL_GUARDS, ("validator-1", "validator-2", "validator-3"), at_s=2, for_s=1)
BUGS = RESTORED | {"a lost block is final": (Change("chain.domain:Domain.lost_by", "in self.recoveries", "in ()"),)}


def beside_a_byzantine(fault: Fault, seed: int, duration_s: int = 8) -> Plan:
    return Plan(4, seed, duration_s, rate=1.5, faults=[fault], liars={"validator-4": LOST_HISTORY})


def test_generated_plans_often_have_each_kind_of_restore_beside_one_byzantine_node_among_four() -> None:
    plans = [plan for plan in map(generate_plan, range(500)) if plan.validators == 4 and LOST_HISTORY in plan.kinds]
    drawn = Counter((fault.kind, fault.lose_blocks) for plan in plans for fault in plan.faults)
    assert min(drawn[RESTORE, True], drawn[RESTORE, False], drawn[SEVERAL_GUARDS, False]) >= 8


@pytest.mark.slow
@pytest.mark.parametrize("lose_blocks", [False, True])
def test_a_restore_declares_a_point_and_keeps_every_ballot(lose_blocks: bool) -> None:
    world = World(beside_a_byzantine(replace(LOSS, lose_blocks=lose_blocks), 0))
    world.run()
    assert bool(world.restore.lost_blocks_count) == bool(world.restore.lost.blocks) == lose_blocks
    assert {len(process.ledger.domain.recoveries) for process in world.honest_processes()} == {1}
    assert world.injector.resumed_count == 4


@pytest.mark.slow
def test_generated_restores_really_happen() -> None:
    plans = (plan for plan in map(generate_plan, count()) if plan.validators == 4 and LOST_HISTORY in plan.kinds)
    worlds = [World(plan) for plan in islice(plans, 6)]
    for world in worlds:
        world.run()
    assert sum(bool(world.injector.resumed_count) for world in worlds) >= 4
    assert any(world.restore.lost_blocks_count for world in worlds)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "fault", "invariant"),
    [
        ("one STATUS sets the round of a resumed guard", GUARDS, "recovery"),
        ("quoted ROUND-CHANGEs of a lost history set the round", LOSS, "recovery"),
        ("a lost block is final", LOSS, "agreement"),
    ],
)
def test_the_byzantine_node_uses_a_planted_bug(
    monkeypatch: pytest.MonkeyPatch, bug: str, fault: Fault, invariant: str
) -> None:
    for change in BUGS[bug]:
        change.apply_in(monkeypatch)
    assert invariant in (run_plan(beside_a_byzantine(fault, seed)).invariant for seed in range(20))


@pytest.mark.slow
def test_a_stalled_chain_is_noticed_while_the_byzantine_node_is_still_there(monkeypatch: pytest.MonkeyPatch) -> None:
    for change in BUGS["one STATUS sets the round of a resumed guard"]:
        change.apply_in(monkeypatch)
    results = (run_plan(replace(beside_a_byzantine(GUARDS, seed, 70), rate=0.2)) for seed in range(30))
    assert any("after a restore" in result.detail for result in results)
