"""The attack `retries` finds each ballot that was lost, doubled, or kept although it was refused."""

from collections import Counter

import pytest

from gateway.elections.nullifier import ElectionKey
from laboratory.bench.impatient import ACCEPTED, OVERLOADED, SILENT, Attempt
from laboratory.bench.overload import Watched, record_name
from laboratory.chaos.attacks.catalogue import RETRIES
from laboratory.chaos.attacks.retries import SIZE, Retries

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
