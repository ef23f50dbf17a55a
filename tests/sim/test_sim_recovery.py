"""Even after a very long outage, a block must become final within three base timeouts of all nodes reconnecting."""

from dataclasses import replace

import pytest

from cluster.sim.faults import SEVERAL_GUARDS, Fault, Plan
from cluster.sim.world import World

OUTAGE_MS = 200_000
BASE_TIMEOUTS_US = 3 * 1_000_000


def _plan(nodes: int, kind: str) -> Plan:
    side = tuple(range((nodes + 1) // 2)) if kind == "partition" else tuple(range(nodes))
    return Plan(
        seed=nodes,
        nodes=nodes,
        faulty_ms=OUTAGE_MS,
        faults=[Fault(kind, 1_500, side, 2 * OUTAGE_MS)],  # lasts until the simulator ends all faults
        skews_s=[0.0] * nodes,
        rates=[1.0] * nodes,
        sync_us=[1_000] * nodes,
        ballots_max=40,
    )


@pytest.mark.parametrize("nodes", range(2, 8))
@pytest.mark.parametrize("kind", ["shatter", "all lose power", "partition"])
def test_the_next_block_comes_soon_after_a_long_outage(nodes: int, kind: str) -> None:
    world = World(_plan(nodes, kind))
    world.run()
    assert world.reconnected_us is not None
    assert world.next_block_us is not None
    assert world.next_block_us - world.reconnected_us <= BASE_TIMEOUTS_US


@pytest.mark.parametrize(("nodes", "victims"), [(1, 1), (2, 1), (3, 2), (3, 3), (4, 2), (7, 3), (7, 7)])
@pytest.mark.parametrize("variant", [2, 3])  # 3: in the middle of a round, and with old copies of the chain
def test_the_chain_goes_on_after_several_lost_guards_are_resumed(nodes: int, victims: int, variant: int) -> None:
    fault = Fault(SEVERAL_GUARDS, 1_500, tuple(range(victims)), 3_000, variant)
    world = World(replace(_plan(nodes, "kill"), faulty_ms=8_000, faults=[fault]))
    world.run()
    assert world.injector.resumed_count == victims
