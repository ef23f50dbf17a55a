"""Voting again and a changing roll, in seeded runs with every fault: each voter's last ballot counts."""

import pytest

from chain.contracts.elections.records import Outcome
from laboratory.sim.faults import generate_plan
from laboratory.sim.world import World
from tests.laboratory.sim.meeting import Meeting


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 8])
def test_the_last_ballot_counts_under_faults(first: int) -> None:
    seen: set[Outcome] = set()
    for seed in range(first, first + 8):
        world = World(generate_plan(seed), Meeting)
        world.run()
        assert world.has_recovered
        assert isinstance(world.guest, Meeting)
        seen |= world.guest.outcomes
    assert seen == {Outcome.ACCEPTED, Outcome.REPEATED, Outcome.SUPERSEDED, Outcome.DEFERRED, Outcome.NOT_ON_ROLL}
