"""Makes an election's result from its definition and its sums. Everything that shows a result calls this."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from fractions import Fraction
from typing import Any, NamedTuple

from chain.election import methods
from chain.election.definition import Definition
from chain.election.question import Question, marks_count, rows


class Rows(NamedTuple):
    """The plain answers to a question that ranks or scores: the weight of each row of marks, blank or invalid or not.

    `undecoded` is the number of secret answers that are no row of marks at all. They are invalid.
    """

    weights: Mapping[bytes, int]
    undecoded: int = 0


class Sums(NamedTuple):
    """The sums of the ballots that count: one ballot for each voter.

    `marks` has the weight of each mark; it is None until a secret election is counted. `voters` have voted, with this
    `weight` in all. Of them, `sealed_voters` with `sealed_weight` cast sealed ballots, which have no marks.

    `rows` has an item for each question that ranks or scores, in their order; the result ignores their part of `marks`.
    The chain's state has no rows. They come from the ballots, and without them those questions are not counted.
    """

    marks: tuple[int, ...] | None
    voters: int
    weight: int
    sealed_voters: int = 0
    sealed_weight: int = 0
    rows: tuple[Rows, ...] = ()


class OptionResult(NamedTuple):
    """The weight that chose an option, also in percent of the weight that is not blank. None until it is counted.

    Of ranks, it is the valid weight that ranks the option best. Of scores, it is the total, in percent of the greatest.
    """

    option: int
    name: str
    count: int | None  # type: ignore[assignment]  # hides tuple.count
    percentage: float | None


class QuestionResult(NamedTuple):
    """The result of one question. `blank_count` is a weight.

    `winners` are certain, and the best comes first. `tied` are the options that tie for the remaining seats. A motion
    has neither, but says whether it `passed`. Until the election is counted, there are no counts and no verdicts.
    `unfilled` is the number of seats for which nobody is elected or tied; None without verdicts. `note` tells people
    what today's count would give, if an election of version 1 keeps other winners.

    `working` shows how a question that ranks or scores was counted, as JSON: `method`, `seats`, `invalid_count`, `lot`,
    and with the verdicts the method's own fields (docs/reference/counting-methods.md).
    """

    title: str
    results: tuple[OptionResult, ...]
    blank_count: int | None = None
    winners: tuple[str, ...] = ()
    tied: tuple[str, ...] = ()
    passed: bool | None = None
    working: Mapping[str, Any] | None = None
    unfilled: int | None = None
    note: str | None = None

    def without_winners(self) -> "QuestionResult":
        """The result without anything that names a winner."""
        kept = ("method", "seats", "invalid_count")
        working = self.working and {name: self.working[name] for name in kept} | {"lot": False}
        return self._replace(winners=(), tied=(), working=working, unfilled=None, note=None)

    def document(self) -> dict[str, Any]:
        """The result as JSON, with the fields of `working` beside the others."""
        lists = {"results": [one._asdict() for one in self.results], "winners": [*self.winners], "tied": [*self.tied]}
        document = self._asdict() | lists
        working = document.pop("working")
        return {**document, **(working or {})}


class Result(NamedTuple):
    """`total` voters with `total_weight` have voted. `quorum_met` is None if the election has no quorum."""

    total: int
    total_weight: int
    quorum_met: bool | None
    questions: tuple[QuestionResult, ...]


def result_of(definition: Definition, sums: Sums, roll_weight: int, *, cancelled: bool = False) -> Result:
    """The result of an election. `roll_weight` is the weight of its roll without revoked entries; 0 without a roll.

    A cancelled election has its counts, but no verdicts. Neither has a sealed one, in which nothing is counted.
    With `sums.rows`, the time grows with the number of different rows: do not call this on an event loop then.
    """
    met = None if definition.quorum is None else _reaches(sums.weight, definition.quorum, roll_weight)
    if sums.marks is None:
        return Result(sums.voters, sums.weight, met, tuple(map(_uncounted, definition.questions)))
    decides, plain, questions = not cancelled and definition.kinds != "sealed", iter(sums.rows), []
    strictly = definition.rules.elects_strictly
    for question, row in rows(definition.questions, sums.marks):
        if question.is_summed:
            one = _counted(
                question, row, sums.weight - sums.sealed_weight, has_quorum=met is not False, strictly=strictly
            )
            questions.append(one if decides else QuestionResult(one.title, one.results, one.blank_count))
        elif sums.rows:
            questions.append(_by_method(question, next(plain), decides=decides, strictly=strictly))
        else:
            questions.append(_uncounted(question))
    return Result(sums.voters, sums.weight, met, tuple(questions))


def percentage(count: int, base: int) -> float:
    """`count` in percent of `base`, with two decimals. No verdict depends on this rounded number."""
    return round(100 * count / base, 2) if base else 0.0


def _uncounted(question: Question) -> QuestionResult:
    options = (OptionResult(number, name, None, None) for number, name in enumerate(question.names))
    working = {"method": question.method, "seats": question.seats, "invalid_count": None, "lot": False}
    return QuestionResult(question.title, tuple(options), working=None if question.is_summed else working)


def _options(question: Question, counts: Sequence[int], base: int) -> tuple[OptionResult, ...]:
    named = enumerate(zip(question.names, counts, strict=True))
    return tuple(OptionResult(number, name, count, percentage(count, base)) for number, (name, count) in named)


def _counted(
    question: Question, row: Sequence[int], weight: int, *, has_quorum: bool, strictly: bool
) -> QuestionResult:
    blank, counts = row[0] if question.blank else 0, row[question.blank :]
    base = weight - blank
    result = QuestionResult(question.title, _options(question, counts, base), blank)
    if question.majority is not None:
        return result._replace(passed=has_quorum and _reaches(counts[0], question.majority, base), unfilled=0)
    needed, options = question.majority_to_win, list(range(len(counts)))
    to_beat = 0 if question.none_of_the_above is None else counts[question.none_of_the_above]
    among = [one for one in options if counts[one] > to_beat and (not needed or _reaches(counts[one], needed, base))]
    today = _seated(question, result, *methods.best_of(among, counts, question.seats))
    if strictly:
        return today
    return _noted(_seated(question, result, *methods.best_of(options, counts, question.seats)), today)


def _seated(question: Question, result: QuestionResult, winners: list[int], tied: list[int]) -> QuestionResult:
    unfilled = max(0, question.seats - len(winners) - len(tied))
    return result._replace(winners=_named(question, winners), tied=_named(question, tied), unfilled=unfilled)


def _noted(kept: QuestionResult, today: QuestionResult) -> QuestionResult:
    """A result of version 1, with a note if today's count differs."""
    if (set(kept.winners), set(kept.tied)) == (set(today.winners), set(today.tied)):
        return kept
    tie = f", with a tie of {', '.join(today.tied)}" if today.tied else ""
    other = f"Version 2 would elect {', '.join(today.winners) or 'nobody'}{tie}."
    return kept._replace(note=f"This election keeps the count of version 1 of the rules. {other}")


def _named(question: Question, options: Iterable[int]) -> tuple[str, ...]:
    return tuple(question.options[option].name for option in options)


def _reaches(part: int, needed: str, whole: int) -> bool:
    """Whether `part` is more than half ("simple"), or at least this fraction, of `whole`. Never if `whole` is 0."""
    return whole > 0 and (2 * part > whole if needed == "simple" else part >= Fraction(needed) * whole)


# --- questions that rank or score --------------------------------------------------------------------------------

_Verdict = tuple[list[int], list[int], dict[str, Any]]  # the winners, the tied, and the method's fields of `working`


def rows_of(questions: Sequence[Question], weights: Mapping[bytes, int]) -> tuple[Rows, ...]:
    """`Sums.rows` of an open election, from the weight of each ballot's marks. Sealed ballots have the marks b""."""
    found = []
    for question, places in rows(questions, range(marks_count(questions))):
        if not question.is_summed:
            part, counter = slice(places[0], places[-1] + 1), Counter[bytes]()
            for marks, weight in weights.items():
                if marks and weight:
                    counter[marks[part]] += weight
            found.append(Rows(counter))
    return tuple(found)


def _by_method(question: Question, plain: Rows, *, decides: bool, strictly: bool) -> QuestionResult:
    ballots = {row: weight for row, weight in plain.weights.items() if question.allows(row)}
    blank = ballots.pop(bytes(question.marks_count), 0)
    weight, counts = sum(ballots.values()), [0] * len(question.options)
    for row, times in ballots.items():
        best = min(row.replace(b"\0", b"")) if question.type == "rank" else None
        for option, mark in enumerate(row):
            if best is None or mark == best:
                counts[option] += times if best else times * mark
    invalid = sum(plain.weights.values()) + plain.undecoded - blank - weight
    working = {"method": question.method, "seats": question.seats, "invalid_count": invalid, "lot": False}
    result = QuestionResult(question.title, _options(question, counts, weight * question.max), blank, working=working)
    if not decides:
        return result
    options = list(range(len(counts)))
    supported = [one for one in options if counts[one] or any(row[one] for row in ballots)]

    def decided(among: list[int] | None) -> QuestionResult:
        winners, tied, shown = METHODS[question.method or ""].decide(question, ballots, among)
        if among is None and not ballots:  # nobody is elected by the lot alone
            winners, tied = methods.best_of(options, counts, question.seats)
        return _seated(question, result._replace(working=working | shown), winners, tied)

    if strictly:
        return decided(supported)
    kept = decided(None)
    has_ties = any(len(group) > 1 for group in (kept.working or {}).get("order", ()))
    return _noted(kept, decided(supported)) if has_ties or supported != options else kept


def _schulze(question: Question, ballots: methods.Ballots, among: list[int] | None) -> _Verdict:
    names, nobody = question.names, question.none_of_the_above
    pairs = methods.pairs_of_ranks(ballots, len(names), ignores_unranked=question.unranked == "ignored")
    if among is not None and nobody is not None:
        duels = ((one, pairs[one][nobody], pairs[nobody][one], question.options[one].ratio) for one in among)
        among = [one for one, won, lost, ratio in duels if won > lost and won >= Fraction(ratio or 1) * lost]
    found = methods.schulze(pairs, among)
    order = found.order
    if among is None:  # version 1 fills the seats group by group, which can break a tie
        merits = {option: len(order) - place for place, group in enumerate(order) for option in group}
        winners, tied = methods.best_of(list(merits), [merits[option] for option in sorted(merits)], question.seats)
    else:
        winners, tied = found.seated(question.seats)
    table = {name: dict(zip(names, line, strict=True)) for name, line in zip(names, pairs, strict=True)}
    return winners, tied, {"order": [list(_named(question, group)) for group in order], "pairs": table}


def _stv(question: Question, ballots: methods.Ballots, among: list[int] | None) -> _Verdict:
    """Votes are shown as numbers with five decimals. They have at most 15 digits, so a float shows them exactly."""
    names, votes = question.names, sum(ballots.values()) * methods.VOTE
    quota, stages = methods.stv(ballots, len(names), question.seats, among)
    stages, before, rounds = stages if ballots else [], stages[0].totals, []
    for stage in stages:
        changes = zip(names, stage.totals, before, strict=True)
        rounds.append(
            {
                "surplus_of": None if stage.surplus_of is None else names[stage.surplus_of],
                "excluded": None if stage.excluded is None else names[stage.excluded],
                "transfers": {name: (now - then) / methods.VOTE for name, now, then in changes if now != then},
                "totals": {name: total / methods.VOTE for name, total in zip(names, stage.totals, strict=True)},
                "exhausted": (votes - sum(stage.totals)) / methods.VOTE,
                "elected": list(_named(question, stage.elected)),
                "lot": stage.lot,
            }
        )
        before = stage.totals
    winners = [option for stage in stages for option in stage.elected]
    return winners, [], {"quota": quota, "rounds": rounds, "lot": any(stage.lot for stage in stages)}


def _star(question: Question, ballots: methods.Ballots, among: list[int] | None) -> _Verdict:
    names, weight = question.names, sum(ballots.values())
    scores, runoffs = methods.star(ballots, len(names), question.seats if ballots else 0, question.max, among)
    shown = [
        {
            "finalists": list(_named(question, one.finalists)),
            "preferred": dict(zip(_named(question, one.finalists), one.preferred, strict=True)),
            "no_preference": weight - sum(one.preferred),
            "winner": names[one.winner],
            "lot": one.lot,
        }
        for one in runoffs
    ]
    working = {"scores": dict(zip(names, scores, strict=True)), "runoffs": shown, "lot": any(r.lot for r in runoffs)}
    return [one.winner for one in runoffs], [], working


class Method(NamedTuple):
    """A counting method: its name for people, and how it finds the winners from the valid rows that are not blank.

    `decide` also gets the options that take part; or None under version 1 of the rules, where all do.
    """

    title: str
    decide: Callable[[Question, methods.Ballots, list[int] | None], _Verdict]


METHODS = {"schulze": Method("Schulze's method", _schulze), "stv": Method("STV", _stv), "star": Method("STAR", _star)}
"""The methods that this program can count. `Rules.methods` says which of them a network allows."""
