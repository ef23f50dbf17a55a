"""The table of states of the verdict that decides whether a process may say "confirmed"."""

from itertools import product
from typing import Any, NamedTuple

import pytest

from chain.domain import RecoveryPoint
from chain.fork import Fork
from light.following import verdict as verdicts
from light.following.verdict import AHEAD_AFTER_S, ALL_BLOCKS, NO_BLOCK, Evidence, FinalityVerdict, PointsClaim, judge

NEWEST, SHARED = 9, 5
FORK = Fork(SHARED + 1, b"o" * 32, b"t" * 32)
MEMBERS = (b"a", b"b", b"c", b"d")
SHOWN = {"H": (False, NEWEST, None), "L": (True, SHARED, None), "F": (True, NO_BLOCK, FORK)}


def evidence(shown: str, addresses: str = "abcd", **more: Any) -> Evidence:
    """A letter for each node: it Has the blocks, Lacks some, shows a Fork, is down (-), or was not probed yet (?)."""
    testimonies = [
        verdicts.Testimony(address.encode(), *SHOWN[letter])
        for letter, address in zip(shown, addresses, strict=False)
        if letter in SHOWN
    ]
    return Evidence(testimonies, MEMBERS, len(shown), "?" not in shown, NEWEST)._replace(**more)


def after(story: str, **more: Any) -> FinalityVerdict:
    """The verdict after each word of `story`, which is what the nodes show, or "wait" for AHEAD_AFTER_S of the same."""
    verdict, now_s, shown = FinalityVerdict(), 0.0, ""
    for word in story.split():
        if word == "wait":
            now_s += AHEAD_AFTER_S
        else:
            shown = word
        verdict = judge(verdict, now_s, evidence(shown, **more))
    return verdict


class Row(NamedTuple):
    story: str
    status: str
    held_height: float
    is_backed: bool = False
    more: dict[str, Any] | None = None


TABLE = {
    "a quorum has the blocks": Row("HHH-", "", ALL_BLOCKS, is_backed=True),
    "fewer have them": Row("HH--", "", ALL_BLOCKS),
    "the chain has grown on them": Row("H---", "", ALL_BLOCKS, is_backed=True, more={"has_grown": True}),
    "it has grown, but one lacks them": Row("HL--", "", ALL_BLOCKS, more={"has_grown": True}),
    "an outage": Row("HHHH ----", "", ALL_BLOCKS, more={"has_grown": True}),
    "the first probes are under way": Row("---?", "", NO_BLOCK),
    "nothing is remembered yet": Row("????", "", ALL_BLOCKS, more={"newest": 0}),
    "the first answer has them": Row("H???", "", ALL_BLOCKS),
    "all that answer lack them": Row("L--- wait", "", SHARED),
    "a quorum has only begun to lack them": Row("LLLH", "", ALL_BLOCKS),
    "a quorum goes on lacking them": Row("LLLH wait", "ahead", SHARED),
    "the wait begins anew": Row("LLL- LL-- wait LLL-", "", SHARED),
    "silence does not end ahead": Row("LLLL wait ----", "ahead", SHARED),
    "ahead ends by itself": Row("LLLL wait HLL-", "", ALL_BLOCKS),
    "one fork stops nobody": Row("FHHH", "", ALL_BLOCKS, is_backed=True),
    "the rest are no quorum": Row("FFHH", "forked", NO_BLOCK),
    "silence does not end forked": Row("FF-- ----", "forked", NO_BLOCK),
    "less than a quorum does not end it": Row("FF-- --HH", "forked", NO_BLOCK),
    "a quorum ends it": Row("FF-- FHHH", "", ALL_BLOCKS, is_backed=True),
    "a claimed quorum does not overrule it": Row("FFHHH", "forked", NO_BLOCK, more={"addresses": "abacd"}),
    "one address counts once": Row("FFHH", "", ALL_BLOCKS, more={"addresses": "aacd"}),
    "observers do not count": Row("FFHH", "", ALL_BLOCKS, more={"addresses": "xycd"}),
    "the only node decides": Row("F", "forked", NO_BLOCK, more={"addresses": "x"}),
    "the operator's files outweigh all": Row("HHHH", "forked", NO_BLOCK, more={"ruled_out": "an override"}),
}


@pytest.mark.parametrize("row", TABLE.values(), ids=TABLE)
def test_table_of_states(row: Row) -> None:
    verdict = after(row.story, **row.more or {})
    assert (verdict.status, verdict.held_height, verdict.is_backed) == (row.status, row.held_height, row.is_backed)
    assert verdict.may_confirm(SHARED) == (row.held_height >= SHARED)
    assert verdict.may_confirm(SHARED + 1) == verdict.may_confirm() == (row.held_height == ALL_BLOCKS)


@pytest.mark.parametrize("past", ["HHHH", "LLLL wait", "FFFF"])
def test_every_verdict_gives_its_reason_and_is_stable(past: str) -> None:
    before = after(past)
    for letters in product("HLF-?", repeat=4):
        shown = evidence("".join(letters))
        verdict = judge(before, AHEAD_AFTER_S, shown)
        assert verdict.may_confirm() == (not verdict.doubt)
        assert verdict.may_confirm() or not verdict.is_backed
        assert not (verdict.status and verdict.may_confirm())
        assert judge(verdict, AHEAD_AFTER_S, shown) == verdict


@pytest.mark.parametrize(
    ("naming", "others", "stops"),
    [
        ("a", "bcd", False),
        ("ab", "cd", True),
        ("aa", "cd", False),
        ("xy", "abcd", False),  # observers
        ("ab", "abcd", False),  # impostors
        ("abc", "a", True),  # a Byzantine validator claims an honest validator's address
        ("x", "", True),
    ],
)
def test_a_missing_point_stops_if_the_rest_are_no_quorum(naming: str, others: str, stops: bool) -> None:
    point = RecoveryPoint(SHARED, 1_000)
    claims = [PointsClaim(address.encode(), [point]) for address in naming]
    claims += [PointsClaim(address.encode(), []) for address in others]
    silent = evidence("-" * len(claims), claims=claims)
    verdict = judge(FinalityVerdict(), 0, silent)
    assert (verdict.is_forked, verdict.may_confirm(0), verdict.lost_fork) == (stops, not stops, None)
    assert judge(verdict, 0, silent._replace(claims=())).may_confirm(), "it ends when the point is taken back"
