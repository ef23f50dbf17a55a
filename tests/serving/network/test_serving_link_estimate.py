"""Limits and sizes follow a link, whatever it was before."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from serving.network.link_estimate import SLOWEST_BYTES_PER_S, SLOWEST_ROUND_TRIP_S, Rate, RoundTrips


def test_round_trips_follow_rfc_6298() -> None:
    trips = RoundTrips(floor_s=0.1, ceiling_s=60)
    assert trips.limit_s > 2 * SLOWEST_ROUND_TRIP_S  # a connection and a call
    trips.note(1.0)
    assert (trips.smoothed_s, trips.limit_s) == (1.0, 3.0)
    trips.note(2.0)
    assert (trips.smoothed_s, trips.limit_s) == (1.125, 1.125 + 4 * 0.625)
    with pytest.raises(ValueError, match="floor_s is 2"):
        RoundTrips(floor_s=2, ceiling_s=1)


@given(st.lists(st.floats(-1, 1e9)), st.floats(0, 10))
def test_the_limit_finds_any_new_round_trip_after_a_few_timeouts(before_s: list[float], now_s: float) -> None:
    trips, timeouts = RoundTrips(floor_s=1, ceiling_s=30), 0
    for sample_s in before_s:
        trips.note(sample_s)
        assert 1 <= trips.limit_s <= 30
    for _ in range(100):
        if trips.limit_s < now_s:
            timeouts += 1
            trips.back_off()
        else:
            trips.note(now_s)
    assert timeouts <= 5
    assert trips.limit_s == pytest.approx(now_s + 1, abs=0.01)


@given(st.lists(st.tuples(st.integers(0, 1 << 28), st.floats(0, 1e4))), st.integers(0, 20), st.floats(1e5, 1e9))
def test_sizes_find_any_new_rate(before: list[tuple[int, float]], failures: int, bytes_per_s: float) -> None:
    rate = Rate()
    for size, took_s in before:
        rate.note(size, took_s)
    for _ in range(failures):
        rate.back_off()
    for _ in range(8):
        size = rate.bytes_in(1.0, 1 << 30)
        rate.note(size, size / bytes_per_s)
    assert rate.is_measured
    assert rate.seconds_for(int(bytes_per_s)) == pytest.approx(1.0, rel=0.05)


def test_small_and_short_transfers_do_not_lower_the_rate_but_a_failure_does() -> None:
    rate = Rate(100 * SLOWEST_BYTES_PER_S)
    rate.note(500, 2.0)
    rate.note(20_000, 0.01)
    assert (rate.bytes_per_s, rate.is_measured) == (100 * SLOWEST_BYTES_PER_S, False)
    rate.back_off()
    assert rate.bytes_in(1.0, 1 << 30) == 50 * SLOWEST_BYTES_PER_S
