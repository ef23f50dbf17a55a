"""Generated schedules of two to ten rounds find no fork and no stall, but they find each bug that breaks the lock."""

import pytest

from tests.laboratory.sim.mutants import LOCK
from tests.search.scenario import FORK
from tests.search.schedules import ROUNDS_MAX, Schedule


def check(seeds: range) -> set[int]:
    """Returns the last rounds that an honest validator has really reached."""
    reached = set()
    for seed in seeds:
        schedule = Schedule(seed)
        assert not schedule.play(), f"seed {seed}"
        if any(each.round >= schedule.last_round for each in schedule.validators.values()):
            reached.add(schedule.last_round)
    return reached


def test_a_few_schedules_break_no_promise() -> None:
    assert check(range(8))


@pytest.mark.slow
def test_schedules_of_every_length_break_no_promise() -> None:
    assert check(range(8, 300)) == set(range(1, ROUNDS_MAX))


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_many_more_schedules() -> None:
    check(range(300, 4_000))


@pytest.mark.slow
@pytest.mark.parametrize("bug", LOCK)
def test_schedules_find_a_broken_lock(monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    for change in LOCK[bug]:
        change.apply_in(monkeypatch)
    assert FORK in (Schedule(seed).play() for seed in range(300))
