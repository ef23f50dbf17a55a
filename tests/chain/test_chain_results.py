"""Tests the one function that makes a result, against an oracle that tries every way to fill the seats."""

from fractions import Fraction
from itertools import combinations, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.domain import Domain
from chain.election.question import InvalidAnswer, Question, allows, answers_of, marks_of
from chain.election.result import QuestionResult, Sums, result_of
from tests.support.chain.elections import definition, question, questions

DOMAIN = Domain(1, bytes(32))


def answers(asked: Question) -> list[tuple[int, ...]]:
    """Every answer that a question allows."""
    sizes = {*range(asked.min, asked.max + 1), *[0] * asked.blank}
    return [chosen for size in sorted(sizes) for chosen in combinations(range(len(asked.options)), size)]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    st.lists(questions(options_max=5), min_size=1, max_size=3), st.sampled_from([None, "1/3", "1/2", "1/1"]), st.data()
)
def test_a_result_equals_that_of_a_slow_oracle(asked: list[Question], quorum: str | None, data: st.DataObject) -> None:
    weights = st.sampled_from([1, 1, 1, 2, 3, 10**9])
    ballots = data.draw(st.lists(st.tuples(weights, st.tuples(*map(st.sampled_from, map(answers, asked)))), max_size=6))
    sealed, absent = data.draw(st.lists(weights, max_size=2)), data.draw(st.integers(0, 6))
    rows = [[weight * mark for mark in marks_of(asked, chosen)] for weight, chosen in ballots]
    marks = tuple(sum(row[at] for row in rows) for at in range(sum(one.marks_count for one in asked)))
    voted = sum(weight for weight, _ in ballots) + sum(sealed)
    sums = Sums(marks, len(ballots) + len(sealed), voted, len(sealed), sum(sealed))
    result = result_of(definition(DOMAIN, 1, questions=tuple(asked), roll=True, quorum=quorum), sums, voted + absent)
    met = None if quorum is None else voted > 0 and Fraction(voted, voted + absent) >= Fraction(quorum)
    assert result[:3] == (len(ballots) + len(sealed), voted, met)
    for number, (one, shown) in enumerate(zip(asked, result.questions, strict=True)):
        _check_question(one, [(weight, chosen[number]) for weight, chosen in ballots], shown, met is not False)


def _check_question(
    asked: Question, votes: list[tuple[int, tuple[int, ...]]], shown: QuestionResult, met: bool
) -> None:
    counts = {name: sum(weight for weight, chosen in votes if int(name) in chosen) for name in asked.names}
    base = sum(weight for weight, chosen in votes if chosen or not asked.blank)
    assert shown.blank_count == sum(weight for weight, _ in votes) - base
    assert [(one.option, one.name, one.count) for one in shown.results] == [(int(n), n, counts[n]) for n in counts]
    shares = [100 * count / base if base else 0 for count in counts.values()]
    assert [one.percentage for one in shown.results] == pytest.approx(shares, abs=0.00501)
    if asked.majority is not None:
        share = Fraction(counts["0"], base or 1)
        enough = share > Fraction(1, 2) if asked.majority == "simple" else share >= Fraction(asked.majority)
        assert (shown.passed, shown.winners, shown.tied) == (met and enough, (), ())
        return
    supported = [name for name in counts if counts[name]]
    filled = min(asked.seats, len(supported))
    assert shown.unfilled == asked.seats - filled
    boards = {board: sum(counts[name] for name in board) for board in combinations(supported, filled)}
    best = [set(board) for board, total in boards.items() if total == max(boards.values())]
    certain = set.intersection(*best)
    assert (set(shown.winners), set(shown.tied), shown.passed) == (certain, set.union(*best) - certain, None)
    assert [counts[name] for name in shown.winners] == sorted(map(counts.__getitem__, certain), reverse=True)


@pytest.mark.parametrize(("yes", "passed"), [(6_666_666_666, True), (6_666_666_665, False)])
def test_no_verdict_depends_on_a_rounded_percentage(yes: int, passed: bool) -> None:
    motion, base = definition(DOMAIN, 1, questions=(question("yes", "no", majority="2/3"),)), 9_999_999_999
    (shown,) = result_of(motion, Sums((yes, base - yes), 2, base), 0).questions
    assert (shown.results[0].percentage, shown.passed) == (66.67, passed)


@pytest.mark.parametrize(
    ("majority", "yes", "no", "passed"),
    [("simple", 3, 3, False), ("simple", 4, 3, True), ("1/2", 3, 3, True), ("1/2", 0, 0, False)],
)
def test_half_is_no_simple_majority(majority: str, yes: int, no: int, passed: bool) -> None:
    motion = definition(DOMAIN, 1, questions=(question("yes", "no", majority=majority),))
    assert result_of(motion, Sums((yes, no), yes + no, yes + no), 0).questions[0].passed is passed


def test_an_election_that_is_not_counted_shows_only_its_turnout() -> None:
    motion = definition(DOMAIN, 1, questions=(question("yes", majority="simple"),), roll=True, quorum="1/2")
    assert result_of(motion, Sums(None, 2, 5), 10) == (
        2,
        5,
        True,
        (("Which?", ((0, "yes", None, None),), None, (), (), None, None, None, None),),
    )


@given(questions(options_max=4))
def test_a_question_allows_exactly_the_marks_of_its_answers(asked: Question) -> None:
    made = {marks_of([asked], [chosen]): list(chosen) for chosen in answers(asked)}
    assert all(answers_of([asked], marks) == [chosen] for marks, chosen in made.items())
    nothing = {bytes(asked.marks_count)} if asked.min == 0 else set()  # a secret ballot's proofs allow it beside blank
    rows = map(bytes, product(range(3), repeat=asked.marks_count))
    assert {marks for marks in rows if allows([asked], marks)} == made.keys() | nothing
    for chosen in ([0, 0], [-1], [len(asked.options)], range(asked.max + 1)):
        with pytest.raises(InvalidAnswer):
            asked.marks_of(chosen)
