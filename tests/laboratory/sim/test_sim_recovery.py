"""Even after a very long outage, a block must become final within three base timeouts of all nodes reconnecting."""

from dataclasses import replace

import pytest

from laboratory.plan import Fault, LinkQuality, Plan
from laboratory.sim.faults import SEVERAL_GUARDS
from laboratory.sim.world import World

OUTAGE_S = 200
BASE_TIMEOUTS_US = 3 * 1_000_000


def _plan(nodes: int, kind: str) -> Plan:
    side = tuple(Plan((nodes + 1) // 2).nodes) if kind == "partition" else ()
    faults = [Fault(kind, side, 1.5, 2 * OUTAGE_S)]  # lasts until the simulator ends all faults
    return Plan(
        nodes, nodes, OUTAGE_S, faults=faults, links=LinkQuality(jitter_us=1_000), erratic_ballots=40, cold_start=True
    )


@pytest.mark.slow
@pytest.mark.parametrize("nodes", range(2, 8))
@pytest.mark.parametrize("kind", ["shatter", "blackout", "partition"])
def test_the_next_block_comes_soon_after_a_long_outage(nodes: int, kind: str) -> None:
    world = World(_plan(nodes, kind))
    world.run()
    assert world.reconnected_us is not None
    assert world.next_block_us is not None
    assert world.next_block_us - world.reconnected_us <= BASE_TIMEOUTS_US


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "victims"), [(1, 1), (2, 1), (3, 2), (3, 3), (4, 2), (7, 3), (7, 7)])
@pytest.mark.parametrize("is_worst", [False, True])  # True: in the middle of a round, and with old copies of the chain
def test_the_chain_goes_on_after_several_lost_guards_are_resumed(nodes: int, victims: int, is_worst: bool) -> None:
    fault = Fault(
        SEVERAL_GUARDS, tuple(Plan(victims).nodes), 1.5, 3, after_signing=is_worst, wipe=is_worst, staggered=True
    )
    world = World(replace(_plan(nodes, "kill"), duration_s=8, faults=[fault]))
    world.run()
    assert world.injector.resumed_count == victims
