"""Schulze, STV and STAR against other programs, a slow recount, real elections, and cases worked out by hand."""

import random
from collections import Counter
from decimal import ROUND_DOWN, Decimal
from hashlib import sha256
from itertools import combinations, product
from typing import Any

import pytest
import starvote
from votelib.convert import RankedToCondorcetVotes
from votelib.evaluate.condorcet import Schulze

from chain.election import methods
from chain.election.definition import Definition
from chain.election.question import InvalidAnswer, Question
from chain.election.result import Rows, Sums, result_of
from tests.support.chain.elections import question
from tests.support.chain.ranked import SCHULZE, STAR, STV, kubernetes, needs_real_ballots


def counted(asked: Question, weights: dict[bytes, int], undecoded: int = 0) -> dict[str, Any]:
    voted = sum(weights.values()) + undecoded
    sums = Sums((0,) * asked.marks_count, voted, voted, rows=(Rows(weights, undecoded),))
    return result_of(Definition("uuid", "Title", (asked,)), sums, 0).questions[0].document()


def ranked(options: str, **orders: int) -> dict[bytes, int]:
    """The rows of ballots like `bca=3`: three that prefer b to c, and c to a."""
    return {bytes(order.find(option) + 1 for option in options): weight for order, weight in orders.items()}


def stv(options: str, seats: int, **orders: int) -> dict[str, Any]:
    return counted(question(*options, type="rank", method="stv", seats=seats), ranked(options, **orders))


# --- answers -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("asked", "allowed"), [(SCHULZE, 7**3), (STV, 1 + 3 + 6 + 6), (STAR, 6**3)])
def test_a_question_allows_exactly_the_marks_of_its_answers(asked: Question, allowed: int) -> None:
    rows = list(map(bytes, product((0, 1, 2, 3, 5, 4, 255), repeat=3)))
    assert sum(map(asked.allows, rows)) == allowed
    for row in rows:
        if asked.allows(row):
            assert asked.marks_of(asked.answer_in(row)) == row
        else:
            with pytest.raises(InvalidAnswer):
                asked.marks_of(asked.answer_in(row))


@pytest.mark.parametrize("asked", [STV, STAR])
def test_blank_and_invalid_ballots_change_nothing_but_their_counts(asked: Question) -> None:
    valid = {b"\1\2\0": 4, b"\0\1\2": 3, b"\0\0\1": 2}
    shown, alone = counted(asked, valid | {b"\0\0\0": 20, b"\6\1\0": 30}, undecoded=5), counted(asked, valid)
    assert shown == alone | {"blank_count": 20, "invalid_count": 35}


@pytest.mark.parametrize("asked", [SCHULZE, STV, STAR])
def test_without_a_valid_ballot_nobody_is_elected(asked: Question) -> None:
    shown = counted(asked, {b"\0\0\0": 2})
    assert (shown["winners"], shown["tied"], shown["lot"]) == ([], [], False)


# --- Schulze -------------------------------------------------------------------------------------------------------


def test_schulze_equals_votelib() -> None:
    chance, compared = random.Random(1), 0
    for _ in range(400):
        options, ignores = range(chance.randint(2, 7)), chance.random() < 0.5
        ballots = {
            bytes(chance.choice((0, 1, 2, 3, 9, 255)) for _ in options): chance.randint(1, 10**8) for _ in range(15)
        }
        ballots[bytes(range(1, len(options) + 1))] = 1  # votelib knows only the options that somebody ranks
        votes: Counter[tuple[frozenset[int], ...]] = Counter()
        for row, weight in ballots.items():
            votes[tuple(frozenset(n for n in options if row[n] == rank) for rank in sorted(set(row) - {0}))] += weight
        pairs = RankedToCondorcetVotes(unranked_at_bottom=not ignores).convert(votes)
        table = methods.pairs_of_ranks(ballots, len(options), ignores_unranked=ignores)
        found = methods.schulze(table)
        assert table == [[pairs.get((a, b), 0) for b in options] for a in options]
        if len(found.order) == len(options):
            assert [one for (one,) in found.order] == Schulze().evaluate(pairs, len(options))
            compared += 1
    assert compared > 300


def test_schulze_shows_a_tie_and_draws_no_lot() -> None:
    asked = question(*"abcd", type="rank", method="schulze", unranked="last", seats=2)
    shown = counted(asked, ranked("abcd", dabc=1, dbca=1, dcab=1))
    assert (shown["order"], shown["winners"], shown["tied"]) == ([["d"], ["a", "b", "c"]], ["d"], ["a", "b", "c"])
    assert not shown["lot"]


@needs_real_ballots
@pytest.mark.parametrize(("year", "unranked"), [(2022, "ignored"), (2024, "ignored"), (2022, "last")])
def test_the_elections_of_kubernetes_give_the_official_order(year: int, unranked: str) -> None:
    real = kubernetes(year)
    asked = question(*real.names, type="rank", method="schulze", unranked=unranked, seats=real.seats)
    order = counted(asked, Counter(map(asked.marks_of, real.answers)))["order"]
    assert (order == [[name] for name in real.order]) == (unranked == "ignored")


# --- STV -----------------------------------------------------------------------------------------------------------


def slow_stv(papers: list[list[int]], options: int, seats: int, lot: list[int]) -> tuple[list[list[Decimal]], set[int]]:
    """Each stage's totals and the elected, paper by paper, from the words of the rules 45 to 52."""
    quota = len(papers) // (seats + 1) + 1
    holder: list[int | None] = [paper[0] for paper in papers]
    value, continuing, elected = [Decimal(1)] * len(papers), set(range(options)), set[int]()
    stages: list[list[Decimal]] = []
    kept = [0] * options
    while True:
        votes = [
            sum((v for v, h in zip(value, holder, strict=True) if h == n), Decimal(kept[n])) for n in range(options)
        ]
        stages.append(votes)
        elected |= {one for one in continuing if votes[one] >= quota}
        continuing -= elected
        if len(elected) == seats:
            return stages, elected
        if len(continuing) == seats - len(elected):
            return stages, elected | continuing
        merit = [([stage[one] for stage in reversed(stages)], -lot.index(one)) for one in range(options)]
        above = [one for one in elected if votes[one] > quota]
        source = max(above, key=merit.__getitem__) if above else min(continuing, key=merit.__getitem__)
        continuing.discard(source)
        kept[source] = quota if above else 0
        for number, paper in enumerate(papers):
            if holder[number] == source:
                holder[number] = next((one for one in paper if one in continuing), None)
                if above:
                    exact = (votes[source] - quota) * value[number] / votes[source]
                    value[number] = exact.quantize(Decimal("0.00001"), ROUND_DOWN)


def test_stv_equals_a_slow_recount_from_its_rules() -> None:
    chance, lots = random.Random(2), 0
    for _ in range(600):
        options = chance.randint(1, 8)
        orders = [chance.sample(range(options), chance.randint(1, options)) for _ in range(chance.randint(1, 20))]
        papers, seats = chance.choices(orders, k=chance.randint(1, 80)), chance.randint(1, options)
        ballots = Counter(bytes(paper.index(n) + 1 if n in paper else 0 for n in range(options)) for paper in papers)
        totals, elected = slow_stv(papers, options, seats, methods.lot_order(ballots, options))
        stages = methods.stv(ballots, options, seats).stages
        assert [[Decimal(total) / methods.VOTE for total in stage.totals] for stage in stages] == totals
        assert sorted(one for stage in stages for one in stage.elected) == sorted(elected)
        lots += any(stage.lot for stage in stages)
    assert lots > 20


def test_stv_truncates_each_paper_s_value_and_shows_its_rounds() -> None:
    shown = stv("abcd", 2, ab=6, a=1, b=1, c=3, dc=1)
    assert (shown["quota"], shown["winners"], shown["lot"]) == (5, ["a", "c"], False)
    assert shown["rounds"][1] == {
        "surplus_of": "a",
        "excluded": None,
        "transfers": {"a": -2, "b": 1.71426},  # 6 × 0.28571
        "totals": {"a": 5, "b": 2.71426, "c": 3, "d": 1},
        "exhausted": 0.28574,
        "elected": [],
        "lot": False,
    }
    assert [(one["excluded"], one["elected"]) for one in shown["rounds"][2:]] == [("d", []), ("b", ["c"])]


def test_stv_breaks_a_tie_by_the_latest_stage_that_differs() -> None:
    """b leads c at first, c leads after d's votes, and e's make them equal."""
    shown = stv("abcde", 1, a=20, b=10, c=9, dc=2, eb=1, e=2)
    assert ([one["excluded"] for one in shown["rounds"]], shown["lot"]) == ([None, "d", "e", "b", "c"], False)


def test_the_lot_follows_from_the_hash_of_the_sorted_ballots() -> None:
    winners = set()
    for weight in range(1, 9):
        seed = sha256(b"\0\1" + weight.to_bytes(8, "big") + b"\1\0" + weight.to_bytes(8, "big")).digest()
        favoured = "ab"[sha256(seed + b"\0").digest() > sha256(seed + b"\1").digest()]
        scored = counted(question(*"ab", type="score", method="star"), ranked("ab", a=weight, b=weight))
        for shown in (stv("ab", 1, a=weight, b=weight), stv("ab", 1, b=weight, a=weight), scored):
            assert (shown["winners"], shown["tied"], shown["lot"]) == ([favoured], [], True)
        winners.add(favoured)
    assert winners == {"a", "b"}


# --- STAR ----------------------------------------------------------------------------------------------------------


def test_star_equals_starvote() -> None:
    """Also with ties, unless three totals are equal: starvote then adds up preferences, and not match-ups."""
    chance, compared, tied = random.Random(3), 0, 0
    for _ in range(1_500):
        names, highest = "ABCDEF"[: chance.randint(2, 6)], chance.choice((2, 5, 10))
        rows = [bytes(chance.randint(0, highest) for _ in names) for _ in range(chance.randint(2, 8))]
        rows, seats = chance.choices(rows, k=10), chance.randint(1, len(names) - 1)
        scores, runoffs = methods.star(Counter(rows), len(names), seats, highest)
        if max(Counter(scores).values()) > 2:
            continue
        ballots = [dict(zip(names, row, strict=True)) for row in rows]
        method, rule = starvote.bloc if seats > 1 else starvote.star, {"maximum_score": highest, "tiebreaker": None}
        if any(one.lot for one in runoffs):
            with pytest.raises(starvote.UnbreakableTieError):
                starvote.election(method, ballots, seats=seats, **rule)
        else:
            assert [names[one.winner] for one in runoffs] == starvote.election(method, ballots, seats=seats, **rule)
            compared += 1
            tied += any(a == b for a, b in combinations(scores, 2))
    assert compared > 1_000
    assert tied > 100


@pytest.mark.parametrize(
    ("ballots", "finalists"),
    [
        # All totals are 9. Cy loses both match-ups, although only Cy has the highest score.
        ({b"\4\3\0": 1, b"\3\4\2": 1, b"\2\2\1": 1, b"\0\0\6": 1}, ["Ada", "Bo"]),
        # All totals are 9, and each loses one match-up. Ada alone never has the highest score.
        ({b"\5\3\0": 1, b"\1\6\3": 1, b"\3\0\6": 1}, ["Bo", "Cy"]),
    ],
)
def test_star_breaks_a_tie_of_three_by_its_protocol(ballots: dict[bytes, int], finalists: list[str]) -> None:
    shown = counted(STAR._replace(max=6, seats=3), ballots)
    assert (set(shown["scores"].values()), shown["runoffs"][0]["finalists"]) == ({9}, finalists)
    assert (sorted(shown["winners"]), len(shown["runoffs"][2]["finalists"])) == (["Ada", "Bo", "Cy"], 1)
