"""A gateway sends only as many secret ballots at a time as the validators can check without delay."""

import math
from functools import partial
from typing import Any

from chain.election.content import KIND_OPEN, KIND_SECRET
from gateway.elections.secret_pace import (
    BATCH_SIZE_INITIAL,
    BATCH_SIZE_MAX,
    BATCH_SIZE_MIN,
    FINAL_S,
    GATHER_S,
    IN_FLIGHT_MAX,
    SecretPace,
)
from gateway.outbox.sender import PendingTransaction
from light.checking.records import Ballot
from tests.support.gateway.network import Network, until
from tests.support.gateway.records import ballot_entry

SECRET, OPEN = (Ballot(1, bytes(32), bytes(32), kind, b"\0") for kind in (KIND_SECRET, KIND_OPEN))


def batch(count: int, record: Any = SECRET) -> PendingTransaction:
    return PendingTransaction(b"", b"", 0, [ballot_entry(record, 0) for _ in range(count)])


def final_after(pace: SecretPace, seconds: float) -> int:
    """Report that a full transaction took `seconds` to become final. Return the new limit of ballots."""
    one = batch(pace.ballots_max)
    pace.sent(one, 0.0)
    pace.ended(one, seconds)
    return pace.ballots_max


def test_secret_ballots_wait_only_for_earlier_secret_transactions() -> None:
    pace = SecretPace()
    sent = [batch(1) for _ in range(IN_FLIGHT_MAX)]
    for one in sent:
        assert pace.due_s(0.0, 1) < math.inf
        pace.sent(one, 0.0)
        pace.sent(batch(1, OPEN), 0.0)
    assert pace.due_s(0.0, BATCH_SIZE_MAX) == math.inf
    pace.ended(sent[0], 1.0)
    assert pace.due_s(0.0, 1) < math.inf


def test_ballots_gather_under_load_until_a_batch_is_full_but_a_lone_voter_never_waits() -> None:
    pace, lone, several = SecretPace(), batch(1), batch(2)
    pace.sent(lone, 0.0)
    assert (pace.due_s(5.0, 1), pace.due_s(5.0, pace.ballots_max)) == (5.0 + GATHER_S, 5.0)
    pace.ended(lone, 0.1)
    assert pace.due_s(5.0, 1) == 5.0
    pace.sent(several, 0.0)
    pace.ended(several, 0.1)
    assert pace.due_s(5.0, 1) == 5.0 + GATHER_S


def test_transactions_grow_with_quick_validators_and_shrink_with_slow_ones() -> None:
    pace = SecretPace()
    assert pace.ballots_max == BATCH_SIZE_INITIAL
    assert [final_after(pace, FINAL_S / 4) for _ in range(4)][-1] == BATCH_SIZE_MAX
    assert final_after(pace, FINAL_S) == BATCH_SIZE_MAX
    assert [final_after(pace, 2 * FINAL_S) for _ in range(9)][-1] == BATCH_SIZE_MIN


def test_transactions_that_are_late_together_shrink_the_size_only_once() -> None:
    pace = SecretPace()
    in_flight = [batch(BATCH_SIZE_INITIAL) for _ in range(IN_FLIGHT_MAX)]
    for one in in_flight:
        pace.sent(one, 0.0)
    for one in in_flight:
        pace.ended(one, 2 * FINAL_S)
    assert pace.ballots_max == BATCH_SIZE_INITIAL // 2


def settled_pace(round_trip_s: float, ballot_s: float) -> tuple[float, float]:
    """Ballots a second, and the seconds that another vote waits, if a block takes three messages and its checks."""
    pace, sizes, times_s = SecretPace(), [], []
    for _ in range(40):
        sizes.append(pace.ballots_max)
        times_s.append(IN_FLIGHT_MAX * (1.5 * round_trip_s + sizes[-1] * ballot_s))
        pace.sent(one := batch(sizes[-1]), 0.0)
        pace.ended(one, times_s[-1], round_trip_s)
    return IN_FLIGHT_MAX * sum(sizes[10:]) / sum(times_s[10:]), max(times_s[10:])


def test_distance_is_not_taken_for_load_and_does_not_hide_it() -> None:
    assert settled_pace(0.2, 0.003)[0] > settled_pace(0.0, 0.003)[0] / 2
    assert settled_pace(0.2, 0.03)[1] < 2


async def test_the_distance_is_what_most_validators_report(network: Network) -> None:
    def report(trip_ms: int, method: str, result: Any) -> Any:
        for peer in result["peers"] if method == "poa_status" else ():
            peer["roundTripMs"] = hex(trip_ms)
        return result

    for proxy, trip_ms in zip(network.proxies, (190, 10**9, 200), strict=True):
        proxy.tamper = partial(report, trip_ms)
    async with network.gateway() as (gateway, _):
        await until(lambda: gateway.chain.round_trip_s == 0.2, "the median counts")
