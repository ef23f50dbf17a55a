"""The search finds the two forks of release 1.0.0 and other planted bugs, and reports only what it can replay."""

import pytest

from tests.laboratory.sim.mutants import MUTANTS
from tests.laboratory.sim.mutation import Change
from tests.search.explorer import Explorer
from tests.search.progress import STALL
from tests.search.run import SHORT
from tests.search.scenario import FORK, REVIVED, UNSEALED, Scenario

BUGS = MUTANTS | {
    "every peer at height 0 is new": (Change("node.consensus.peers:PeerTable.note_status", "status.is_new", "True"),),
    "no lock": (Change("node.consensus.agreement:Agreement._is_locked_against", "not self._has_locks", "True"),),
    "no wait for locks": (
        Change("node.consensus.agreement:Agreement._may_miss_a_lock", "not self._has_locks", "True"),
    ),
    "a lock is never released": (
        Change("node.consensus.agreement:Agreement._is_locked_against", "self._now.prepared_round is None", "True"),
    ),
    "a lost block may be proposed": (
        Change("node.consensus.justification:check_block", "committee.domain.lost_by(", "(lambda *_: None)("),
    ),
}


def plant(monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    for change in BUGS[bug]:
        change.apply_in(monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "scenario", "broken"),
    [
        ("a resumed guard goes on without an absent validator", "a resumed guard", FORK),
        ("every peer at height 0 is new", "a lost guard at block 1", FORK),
        ("a guard that is lost signs on without a floor", "a lost guard", FORK),
        ("the prepared lock is forgotten at a restart", "a restart", FORK),
        ("a COMMIT is counted from anyone, twice", "a restart", UNSEALED),
        ("no lock", "a Byzantine validator quotes a lost history, and proposes second", FORK),
        ("a lost block may be proposed", "a Byzantine validator quotes a lost history, and proposes second", REVIVED),
        ("no wait for locks", "a Byzantine validator quotes a lost history, and proposes second", STALL),
        ("a lock is never released", "a Byzantine validator quotes a lost history, and proposes second", STALL),
    ],
)
def test_the_search_finds_a_planted_bug(monkeypatch: pytest.MonkeyPatch, bug: str, scenario: str, broken: str) -> None:
    plant(monkeypatch, bug)
    assert Explorer(SHORT[scenario]).run().broken == broken


def test_one_byzantine_node_forks_three_validators() -> None:
    assert Explorer(Scenario(validators=3, last_round=0, byzantine=1)).run().broken == FORK


def test_a_small_search_reaches_decisions_and_finds_nothing() -> None:
    outcome = Explorer(Scenario(last_round=0, restarts=1)).run()
    assert outcome.decided
    assert not outcome.broken


def test_a_trace_that_plain_engines_do_not_follow_is_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "a COMMIT is counted from anyone, twice")
    explorer = Explorer(Scenario(last_round=0))
    assert explorer.run().trace
    monkeypatch.undo()  # now only the explorer's caches have the bug
    with pytest.raises(AssertionError, match="no replay"):
        explorer.run()
