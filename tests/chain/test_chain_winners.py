"""The winners under version 2 of the rules, and what an election of version 1 keeps."""

import random
from collections import Counter
from itertools import permutations
from typing import Any

import pytest

from chain.election import methods
from chain.election.box import Counted, LastBallots
from chain.election.definition import Definition, InvalidDefinition, write_definition
from chain.election.question import Option, Question
from chain.election.result import QuestionResult, Sums, result_of
from chain.election.verdicts import shown_result

SCHULZE = {"type": "rank", "method": "schulze", "unranked": "last"}
STV, STAR = {"type": "rank", "method": "stv"}, {"type": "score", "method": "star"}
DEBIAN = {**SCHULZE, "none_of_the_above": 3, "ratio": "3/1"}


def asking(version: int = 2, ratio: str | None = None, **rule: Any) -> Definition:
    """An election among A, B, C and D. The ratio is A's."""
    options = Option("A", ratio=ratio), *map(Option, "BCD")
    return Definition("uuid", "Title", (Question("Who?", options, **rule),), version=version)


def counted(election: Definition, votes: dict[str, int]) -> QuestionResult:
    """`votes` has the weight that chooses, or ranks in this order, the options of a word."""
    (asked,), box = election.questions, LastBallots()
    for word in votes:
        answer = list(map("ABCD".index, word)) if asked.is_summed else {name: word.index(name) + 1 for name in word}
        box[word.encode()] = Counted(asked.marks_of(answer))
    return result_of(election, box.sums(election, lambda word: votes[word.decode()]), 0).questions[0]


@pytest.mark.parametrize(
    ("rule", "votes", "expected"),
    [
        ({"blank": True, "seats": 4}, {"": 7}, ("", "", 4)),
        *(({**rule, "seats": 3}, {"B": 2}, ("B", "", 2)) for rule in ({}, SCHULZE, STV, STAR)),
        ({**STV, "seats": 3}, {"BC": 2}, ("BC", "", 1)),
        ({**SCHULZE, "unranked": "ignored"}, {"AB": 2}, ("A", "", 0)),
        ({**SCHULZE, "seats": 2}, {"ABCD": 1, "DABC": 1}, ("A", "BD", 0)),
        ({"majority_to_win": "simple"}, {"A": 4, "B": 3, "C": 1}, ("", "", 1)),
        ({"majority_to_win": "simple", "blank": True}, {"A": 4, "B": 3, "": 9}, ("A", "", 0)),
        ({"majority_to_win": "1/2"}, {"A": 4, "B": 4}, ("", "AB", 0)),
        ({"none_of_the_above": 0, "seats": 2}, {"A": 3, "B": 3, "C": 4}, ("C", "", 1)),
        (DEBIAN, {"ABD": 3, "BDA": 1}, ("A", "", 0)),
        (DEBIAN, {"ABD": 5, "BDA": 2}, ("B", "", 0)),
        (DEBIAN, {"B": 1, "D": 1}, ("", "", 1)),
    ],
)
def test_winners_ties_and_unfilled_seats(rule: dict[str, Any], votes: dict[str, int], expected: object) -> None:
    shown = counted(asking(**rule), votes)
    assert (("".join(shown.winners), "".join(shown.tied), shown.unfilled), shown.note) == (expected, None)


@pytest.mark.parametrize(
    ("rule", "votes", "winners", "today"),
    [
        ({"blank": True, "seats": 4}, {"": 7}, "ABCD", "nobody."),
        ({**STV, "seats": 4}, {"B": 2}, "BACD", "B."),
        ({**SCHULZE, "seats": 2}, {"ABCD": 1, "DABC": 1}, "AD", "A, with a tie of B, D."),
        (SCHULZE, {"B": 2}, "B", None),
    ],
)
def test_version_1_keeps_its_winners(rule: dict[str, Any], votes: dict[str, int], winners: str, today: object) -> None:
    shown = counted(asking(1, **rule), votes)
    assert ("".join(shown.winners), shown.note and shown.note.partition("would elect ")[2]) == (winners, today)


def test_schulze_seats_those_who_win_however_the_ties_are_broken() -> None:
    chance = random.Random(1)
    for _ in range(100):
        ballots, seats = Counter(chance.randbytes(5) for _ in range(chance.choice((2, 4)))), chance.randint(1, 5)
        found = methods.schulze(methods.pairs_of_ranks(ballots, 5, ignores_unranked=False))
        orders = (one for one in permutations(range(5)) if all(one.index(a) < one.index(b) for a, b in found.beats))
        boards, (sure, tied) = [set(one[:seats]) for one in orders], found.seated(seats)
        assert ({*sure}, {*sure, *tied}) == (set.intersection(*boards), set.union(*boards))


@pytest.mark.parametrize(
    ("field", "value", "rule"),
    [
        *(("majority_to_win", value, {}) for value in ("3/2", "", ["1/2"])),
        *(("majority_to_win", "simple", rule) for rule in (SCHULZE, {"majority": "2/3"})),
        *(("none_of_the_above", value, {}) for value in (4, -1, True, "D")),
        *(("none_of_the_above", 0, rule) for rule in (STV, STAR, {"majority": "2/3"})),
        *(("ratio", value, DEBIAN) for value in ("1/3", "3/0", 3)),
        *(("ratio", "3/1", rule) for rule in (SCHULZE, {"none_of_the_above": 3}, DEBIAN | {"none_of_the_above": 0})),
    ],
)
def test_a_hurdle_without_a_meaning_is_refused(field: str, value: object, rule: dict[str, Any]) -> None:
    fields: dict[str, Any] = rule | {field: value}
    with pytest.raises(InvalidDefinition, match=rf"\.{field}: "):
        write_definition(asking(**fields))


def test_the_note_on_version_2_names_no_winner_while_ballots_are_sealed() -> None:
    (shown,) = shown_result(asking(1, seats=4), Sums((1, 0, 0, 0), 2, 2, 1, 1), 0).questions
    assert shown.winners == tuple("ABCD")
    assert str(shown.note).endswith("Whom version 2 would elect depends on the sealed ballots.")
