"""A validator detects that its clock is wrong if a majority disagrees with it. A minority cannot cause an alarm."""

from hypothesis import given
from hypothesis import strategies as st

from node.consensus.clocks import Clocks

TOLERANCE_S = 5
START_S = 1_700_000_000
ERRORS_S = st.one_of(st.integers(-TOLERANCE_S, TOLERANCE_S), st.integers(-(10**6), 10**6))


def clocks(errors_s: list[int], known: int) -> tuple[Clocks, tuple[bytes, ...]]:
    """Return validator 0's `Clocks`, which has observed validators 1 to `known`, and all validators' addresses.

    Validator i's clock is off by `errors_s[i]` seconds.
    """
    validators = tuple(bytes([number]) * 20 for number in range(len(errors_s)))
    found = Clocks(validators[0], TOLERANCE_S)
    for number in range(1, known + 1):
        at_s, at_ms = START_S + number, number * 1000
        found.observe(
            validators[number], at_s + errors_s[number], at_s + errors_s[0], sent_after_ms=at_ms, now_ms=at_ms
        )
    return found, validators


@given(st.lists(ERRORS_S, min_size=1, max_size=7), st.data())
def test_clock_error_is_measured_against_the_majority_of_validators(errors_s: list[int], data: st.DataObject) -> None:
    known = data.draw(st.integers(0, len(errors_s) - 1))
    found, validators = clocks(errors_s, known)
    error_s = found.error_s(validators, START_S + 60 + errors_s[0], now_ms=60_000)
    away_s = [errors_s[0] - each for each in errors_s[1 : known + 1]]
    for side in (1, -1):
        agreeing = [side * away for away in away_s if side * away > TOLERANCE_S]
        if 2 * len(agreeing) > len(errors_s):
            assert side * error_s == sorted(agreeing, reverse=True)[len(errors_s) // 2]
            return
    assert error_s == 0


def test_a_clock_at_the_edge_of_the_tolerance_does_not_change_sides() -> None:
    found, validators = clocks([TOLERANCE_S + 1, 0, 0], 2)
    errors_s = [found.error_s(validators, START_S + 60 + ahead_s, now_ms=60_000) for ahead_s in (5, 6, 5, 3, 2, 5)]
    assert errors_s == [0, 6, 5, 3, 0, 0]


@given(st.sampled_from([0, -60, 60]), st.lists(st.integers(0, 100), min_size=1, max_size=5))
def test_time_in_transit_neither_makes_nor_moves_an_error(error_s: int, transits_s: list[int]) -> None:
    found, validators = clocks([error_s, 0, 0], 2 if error_s else 0)
    now_s = 10
    for transit_s in transits_s:
        sent_s, now_s = now_s, now_s + transit_s
        wall_s = START_S + now_s + error_s
        for peer in validators[1:]:
            found.observe(peer, START_S + sent_s, wall_s, sent_after_ms=1000 * (sent_s - 1), now_ms=1000 * now_s)
        assert found.error_s(validators, wall_s, now_ms=1000 * now_s) == error_s


def test_corrected_clock_has_no_error_at_once() -> None:
    found, validators = clocks([3600, 0, 0], 2)
    assert found.error_s(validators, START_S + 60 + 3600, now_ms=60_000) == 3600
    assert found.error_s(validators, START_S + 61, now_ms=61_000) == 0
