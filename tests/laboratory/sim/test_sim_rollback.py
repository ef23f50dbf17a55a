"""After a recovery that gives up blocks, every node names the fork, or the invariant checker notices."""

import pytest

from laboratory.sim.run import run_plan
from tests.laboratory.sim.mutants import ROLLBACK
from tests.laboratory.sim.rollback import Rollback, generate_rollback

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(8))
def test_a_recovery_with_lost_blocks_holds_every_invariant(seed: int) -> None:
    result = run_plan(generate_rollback(seed), Rollback)
    assert not result.invariant, result.detail


@pytest.mark.parametrize(
    ("bug", "invariant"),
    [
        ("a resumed guard goes on without an absent validator", "guard: nothing where promises are forgotten"),
        ("a fork is not named", "a fork is named"),
        ("a fork is named with a block that nobody sealed", "no fork is named without cause"),
    ],
)
def test_the_invariant_checker_catches_a_planted_bug(monkeypatch: pytest.MonkeyPatch, bug: str, invariant: str) -> None:
    for change in ROLLBACK[bug]:
        change.apply_in(monkeypatch)
    assert run_plan(generate_rollback(0), Rollback).invariant == invariant
