"""The attack `retries` finds each ballot that was lost, doubled, or kept although it was refused."""

from collections import Counter
from unittest.mock import Mock

import pytest

from gateway.elections.nullifier import ElectionKey
from laboratory import report
from laboratory.bench.impatient import ACCEPTED, OVERLOADED, SILENT, Attempt
from laboratory.bench.overload import Watched, record_name
from laboratory.chaos.attacks.catalogue import RETRIES
from laboratory.chaos.attacks.retries import SIZE, Retries
from laboratory.chaos.attacks.runner import CONTROL_PHASE, AttackPhase
from laboratory.chaos.record import ChaosRecord
from laboratory.heights import TracedHeights
from laboratory.plan import Plan

KEY = ElectionKey(bytes(32), 1)
HALF_TAKEN = b'{"results":[{"index":0,"status":"pending"},{"index":1,"status":"not_taken"}]}'


def record_id(batch: int, place: int) -> bytes:
    return KEY.record_id(record_name(RETRIES, batch, place))


@pytest.mark.parametrize(
    ("batch", "place", "count", "error"),
    [
        (0, 7, 1, ""),
        (0, 7, 0, "lacks 1"),
        (0, 7, 2, "lacks 1"),
        (1, 7, 1, "has 1 refused"),
        (2, 7, 1, ""),  # an attempt without a response may have been stored
        (3, 0, 0, "lacks 1"),
    ],
)
def test_disks_are_compared_with_the_responses(batch: int, place: int, count: int, error: str) -> None:
    attack = Retries(Watched("", 0, "", None), 20, print)
    for number, outcomes in enumerate([(OVERLOADED, ACCEPTED), (OVERLOADED, OVERLOADED), (SILENT, OVERLOADED)]):
        for outcome in outcomes:
            attack.note(number, Attempt(outcome, SIZE * (outcome == ACCEPTED), 0))
    attack.note(3, Attempt(ACCEPTED, 1, 0, HALF_TAKEN))
    stored = Counter([*(record_id(0, one) for one in range(SIZE)), record_id(3, 0)])
    stored[record_id(batch, place)] = count
    _, found, is_met = attack.check(KEY, {"validator-1": stored})
    assert (is_met, error in found) == (not error, True)
    assert not attack.check(KEY, {})[2]


def test_a_lost_ballot_breaks_more_than_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("laboratory.chaos.attacks.retries.goals", lambda *_: [])  # those of times and shares
    phases = [AttackPhase(CONTROL_PHASE, 0, 1, 0, {}), AttackPhase(RETRIES, 1, 2, 0, {"accepted": SIZE})]
    attack = Retries(Watched("", 0, "", None), 20, print, phases=phases, figures={"capacity": 1})
    attack.note(0, Attempt(ACCEPTED, SIZE, 0))
    load = Mock(tallies=[], anchors=[], sightings=[])
    record = ChaosRecord("chaos", Plan(), Plan().nodes, TracedHeights(lambda _: {}), load=load, usages=[])
    record.other_ids = {"validator-1": Counter()}
    record.judge_retries(attack, KEY)
    assert report.make(record)["promises"]["No acknowledged record is lost"] == "broken"
