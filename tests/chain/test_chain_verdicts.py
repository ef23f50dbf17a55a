"""No verdict is shown that sealed ballots could change, and every other one is."""

import random
import re
from itertools import combinations, combinations_with_replacement
from typing import Any

import pytest

from chain.election.box import Counted, LastBallots
from chain.election.definition import Definition
from chain.election.question import Option, Question
from chain.election.result import QuestionResult, Sums, result_of
from chain.election.verdicts import shown_result
from tests.support.cluster.processes import ROOT


def asking(version: int = 2, **rule: Any) -> Definition:
    question = Question("Who?", tuple(map(Option, ("Ada", "Bob", "Cy"))), **rule)
    return Definition("uuid", "Title", (question,), kinds="both", version=version)


def sums_of(election: Definition, ballots: list[bytes]) -> Sums:
    """`ballots` has the marks of each voter. Those of a sealed ballot are empty."""
    box = LastBallots({bytes([voter]): Counted(marks) for voter, marks in enumerate(ballots)})
    return box.sums(election, lambda _: 1)


def verdict(shown: QuestionResult) -> tuple[frozenset[str], frozenset[str], bool | None]:
    return frozenset(shown.winners), frozenset(shown.tied), shown.passed


def test_one_open_ballot_beside_nine_sealed_ones_elects_nobody() -> None:
    election = asking()
    (shown,) = shown_result(election, sums_of(election, [b"\1\0\0", *[b""] * 9]), 0).questions
    assert [option.count for option in shown.results] == [1, 0, 0]
    assert (shown.winners, shown.tied, shown.unfilled, shown.passed) == ((), (), None, None)
    assert shown.note == "No verdict: sealed ballots with a weight of 9 are not counted, and could change the outcome."


@pytest.mark.parametrize(
    "rule",
    [
        {},
        {"version": 1, "seats": 2},
        {"seats": 2, "max": 2, "blank": True},
        {"seats": 2, "min": 0, "max": 3, "majority_to_win": "simple"},
        {"majority_to_win": "2/3", "blank": True},
        {"seats": 2, "none_of_the_above": 2},
        {"majority": "simple"},
        {"majority": "2/3", "blank": True},
    ],
    ids=str,
)
def test_a_verdict_is_shown_exactly_if_no_content_of_the_sealed_ballots_changes_it(rule: dict[str, Any]) -> None:
    chance = random.Random(1)
    election = asking(**rule)
    (question,) = election.questions
    sizes = {*range(question.min, question.max + 1), *([0] if question.blank else [])}
    answers = [question.marks_of(chosen) for size in sorted(sizes) for chosen in combinations(range(3), size)]
    seen = set()
    for _ in range(40):
        readable = chance.choices(answers, [chance.random() ** 2 for _ in answers], k=chance.randint(0, 12))
        sealed_count = chance.randint(1, 2)
        possible = {
            verdict(result_of(election, sums_of(election, [*readable, *opened]), 0).questions[0])
            for valid_count in range(sealed_count + 1)
            for opened in combinations_with_replacement(answers, valid_count)
        }
        (shown,) = shown_result(election, sums_of(election, readable + [b""] * sealed_count), 0).questions
        is_shown = shown.unfilled is not None
        assert is_shown == (len(possible) == 1), readable
        assert verdict(shown) == (possible.pop() if is_shown else (set(), set(), None))
        seen.add(is_shown)
    assert seen == {False, True}


@pytest.mark.parametrize(
    "rule",
    [
        {"type": "rank", "method": "schulze", "unranked": "last"},
        {"type": "rank", "method": "stv"},
        {"type": "score", "method": "star", "max": 5},
    ],
    ids=str,
)
def test_one_sealed_ballot_withholds_the_verdict_of_ranks_and_scores(rule: dict[str, Any]) -> None:
    election = asking(**rule)
    ballots = [b"\1\0\0"] * 50
    (decided,) = shown_result(election, sums_of(election, ballots), 0).questions
    (shown,) = shown_result(election, sums_of(election, [*ballots, b""]), 0).questions
    assert decided.winners == ("Ada",)
    assert (shown.winners, shown.unfilled, shown.results) == ((), None, decided.results)
    assert not {"order", "rounds", "runoffs"} & set(shown.document())


def test_nothing_shows_a_result_without_this_rule() -> None:
    """`election verify` also counts the archives of secret elections, which have no sealed ballots."""
    packages = ("gateway", "light", "connectors", "portal", "psephos")
    files = (path for package in packages for path in (ROOT / package).rglob("*.py"))
    callers = [str(path.relative_to(ROOT)) for path in files if re.search(r"\bresult_of\b", path.read_text())]
    assert callers == ["psephos/commands/election/verify.py"]
