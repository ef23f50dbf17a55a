"""Under constant load, a slow validator still gets to propose, and a paused validator delays the chain only briefly."""

from itertools import pairwise

import pytest

from laboratory.plan import Fault, Hardware, LinkQuality, Plan
from laboratory.sim.world import World
from node.consensus.events import Policy

BUSY_MS = 4_000  # duration of the load; the nodes connect in its first second
SHARE = 0.5  # a slow validator must produce a block in at least this fraction of its turns
LOOK_US = 5_000


def _busy_world(nodes: int, *faults: Fault, first_sync_us: int = 1_000) -> World:
    """A network in which two gateways always have ballots to cast."""
    plan = Plan(
        nodes,
        nodes,
        BUSY_MS / 1000,
        faults=[*faults],
        links=LinkQuality(jitter_us=100),
        erratic_ballots=400,
        cold_start=True,
    )
    plan.machines["validator-1"] = Hardware(sync_us=first_sync_us)
    world = World(plan)
    for machine in world.machines:
        machine.cost_us = 500
    for client in world.clients:
        client._interval_us = 8_000
        client._processes = lambda: [each for each in world.honest_processes() if not each.is_paused]  # type: ignore[method-assign]
    return world


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "cost_us", "sync_us"), [(3, 1_000, 2_000), (4, 500, 20_000)], ids=["half speed", "slow disk"]
)
def test_a_slow_validator_takes_its_turns(nodes: int, cost_us: int, sync_us: int) -> None:
    world = _busy_world(nodes, first_sync_us=sync_us)
    slow = world.machines[0]
    slow.cost_us = cost_us
    world.run()
    miners = [block.header.miner for block in world.checker.blocks[len(world.foundation.blocks) :]]
    assert len(miners) > BUSY_MS / 100, "blocks come sooner than full ones would"
    assert miners.count(slow.key.address) >= SHARE * len(miners) / nodes


@pytest.mark.slow
@pytest.mark.parametrize("check_ms", [1_500, 5_000])
def test_blocks_become_final_although_every_check_outlasts_the_first_round(check_ms: int) -> None:
    plan = Plan(3, 3, 30, links=LinkQuality(jitter_us=100), erratic_ballots=12, cold_start=True)
    world, final = World(plan), list[bool]()
    for machine in world.machines:
        machine.check_us = check_ms * 1_000
    blocks, first = world.checker.blocks, len(world.foundation.blocks)
    world.scheduler.after(29_000_000, lambda: final.extend(bool(block.transactions) for block in blocks[first:]))
    world.run()
    assert 1 <= sum(final) <= 29_000 // check_ms


@pytest.mark.slow
def test_paused_validator_delays_blocks_by_less_than_a_round() -> None:
    world = _busy_world(3, Fault("pause", ("validator-1",), 2.5))
    seen = {world.checker.height: 0}

    def look() -> None:
        seen.setdefault(world.checker.height, world.scheduler.now_us)
        if not world.faults_ended:
            world.scheduler.after(LOOK_US, look)

    look()
    world.run()
    hung = [at_us for at_us in seen.values() if 2_000_000 <= at_us < BUSY_MS * 1_000]
    assert len(hung) > 20
    assert max(after - before for before, after in pairwise(hung)) < 750 * Policy().round_timeout_ms
