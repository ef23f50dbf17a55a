"""When a wait for a gateway counts as unusually long."""

from dataclasses import replace

import pytest

from chain.contracts.elections.storage import Countdown, Election, Flag
from gateway.elections.deadlines import NAMED_MAX, find_overdue, find_own_overdue
from gateway.elections.endings import Awaited

END = 1_000
OWN = bytes([255] * 20)


def waiting(id_: int, grace_s: int, gateways: list[bytes]) -> Awaited:
    return Awaited(Election(id_, id_, OWN, Flag(0), 0, END, grace_s, bytes(32), 0, b""), gateways, 1, Countdown())


@pytest.mark.parametrize(("grace_s", "expected"), [(100, range(30, 100)), (20, range(10, 20)), (0, range(0))])
def test_the_warning_spares_a_usual_wait_and_leaves_at_least_half_the_grace(grace_s: int, expected: range) -> None:
    awaited = {1: waiting(1, grace_s, [bytes(20)])}
    assert [after_s for after_s in range(200) if find_overdue(awaited, OWN, END + after_s, 30)] == list(expected)


def test_the_most_urgent_other_gateways_are_named_once_each() -> None:
    many = [bytes([number] * 20) for number in range(100)]
    awaited = {1: waiting(1, 900, many), 2: waiting(2, 100, [OWN, many[-1]]), 3: waiting(3, 500, many)}
    found = find_overdue(awaited, OWN, END + 60, 30)
    assert found[0] == (END + 100, 2, "0x" + many[-1].hex(), False, 0)
    assert [overdue.election for overdue in found[1:]] == [3] * (NAMED_MAX - 1)


def test_a_gateway_names_its_own_nearest_deadline_but_none_of_an_election_without_an_end() -> None:
    elections = [waiting(id_, grace_s, []).election for id_, grace_s in enumerate([900, 100, 50])]
    endless = replace(elections[0], closes_at=0, delivery_grace_s=END + 70)
    assert find_own_overdue([*elections, endless], {}, OWN, END + 60, 30) == [(END + 100, 1, "0x" + OWN.hex(), True, 0)]


@pytest.mark.parametrize(
    ("countdown", "deadline", "after_halt_s"),
    [(Countdown(), END + 100, 75), (Countdown(9_000, 1), 9_075, 50), (Countdown(9_000, 3), 9_025, 0)],
)
def test_the_deadline_counts_the_remaining_steps(countdown: Countdown, deadline: int, after_halt_s: int) -> None:
    election = replace(waiting(1, 100, []).election, flags=Flag.COUNTS_DOWN, version=3)
    awaited = {1: Awaited(election, [OWN, bytes(20)], 1, countdown)}
    found = find_overdue(awaited, OWN, 9_001, 30) + find_own_overdue([election], awaited, OWN, 9_001, 30)
    assert [(one.deadline, one.after_halt_s) for one in found] == [(deadline, after_halt_s)] * 2
