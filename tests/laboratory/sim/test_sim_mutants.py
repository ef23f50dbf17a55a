"""The mutation gate itself: every planted bug still matches the code that it changes, and the simulator catches it."""

import importlib
import inspect
from types import FunctionType

import pytest

from laboratory.sim.run import run_plan
from laboratory.workers import workers
from tests.laboratory.sim.mutants import MUTANTS, PLANS, hunt
from tests.laboratory.sim.mutation import Change, StaleMutant


@pytest.mark.parametrize("name", MUTANTS)
def test_every_mutant_applies(name: str) -> None:
    for change in MUTANTS[name]:
        module, holder, attribute = change.place()
        original = inspect.getattr_static(holder, attribute)
        assert _code(change.changed(module, original)) != _code(original)


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANS)
def test_a_plan_that_was_written_for_a_mutant_passes_without_it(name: str) -> None:
    assert not run_plan(PLANS[name]).invariant


def _code(function: FunctionType) -> tuple[object, ...]:
    return function.__code__.co_code, function.__code__.co_names, function.__code__.co_consts


def test_mutant_of_removed_code_raises_stale_mutant() -> None:
    with pytest.raises(StaleMutant, match="'no such line' 0 times"):
        Change("chain.finality:quorum", "no such line", "pass").apply()


@pytest.mark.slow
def test_mutation_reaches_every_module_that_imported_the_function() -> None:
    with workers(1) as pool:
        assert pool.apply(_quorum_after_change) == [99, 99, 99]


def _quorum_after_change() -> list[int]:
    change = Change("chain.finality:quorum", "return -(-2 * count // 3)", "return 99")
    known = [
        importlib.import_module(name)
        for name in ("chain.finality", "node.storage.ledger", "node.runtime.rules_upgrade")
    ]
    change.apply()
    return [module.quorum(4) for module in known]


@pytest.mark.slow
def test_a_planted_bug_is_caught() -> None:
    with workers(1) as pool:
        verdict = pool.apply(hunt, ("acknowledged at the mempool", 3))
    assert verdict.caught is not None
    assert verdict.caught.invariant == "acknowledged is on the chain"
