"""Secret elections in seeded runs with every fault: each gets a key and ballots, and is counted correctly."""

import pytest

from laboratory.sim.faults import generate_plan
from laboratory.sim.run import run_plan
from tests.laboratory.sim.tellers import SecretElection


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_a_secret_election_is_counted_under_faults(seed: int) -> None:
    result = run_plan(generate_plan(seed), SecretElection)
    assert not result.invariant, result.detail
