"""Tells in lines of text how a question was counted.

`asked` is a question of an election's definition, and `question` an item of a result's `questions`; both as JSON.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from chain.election.result import METHODS

_BY_LOT = ", by lot"


def rows_beside_options(
    asked: Mapping[str, Any], question: Mapping[str, Any], total_weight: int, *, has_sealed: bool
) -> dict[str, int]:
    """The weight of the ballots that count for no option, by the label of its row.

    Where each voter ticks at most one option, these rows and the options' add up to `total_weight`.
    """
    blank = question["blank_count"]
    rows = {"(blank)": blank} if blank else {}
    if asked["type"] != "choose" or asked["max"] > 1 or blank is None:
        return rows
    if rest := total_weight - blank - sum(option["count"] for option in question["results"]):
        if not has_sealed:
            rows["(empty)"] = rest
        else:
            rows["(sealed)" if asked["min"] else "(empty or sealed)"] = rest
    return rows


def rule_lines(asked: Mapping[str, Any]) -> Iterator[str]:
    """The majority that a question needs, and of what; and a warning if its settings can elect the wrong option."""
    if needed := asked["majority"] or asked.get("majority_to_win"):
        who = asked["options"][0]["name"] if asked["majority"] else "A winner"
        share = "more than half" if needed == "simple" else f"at least {needed}"
        counts_empty_ones = asked["min"] == 0 and not asked["blank"]
        base = "all ballots, including the empty ones" if counts_empty_ones else "the votes that are not blank"
        yield f"{who} needs {share} of {base}."
    if asked.get("unranked") == "ignored" and "none_of_the_above" in asked:
        nobody = asked["options"][asked["none_of_the_above"]]["name"]
        yield (
            f"Warning: ballots that give '{nobody}' no rank do not count against it. So a few ballots can drop an "
            "option that most voters prefer. Check the pairs before you use this result."
        )


def working_lines(question: Mapping[str, Any], *, lacks_quorum: bool) -> Iterator[str]:
    """The lines below the options' counts. Without the quorum, options are only ahead."""
    if question.get("invalid_count") is None:
        return
    counts = "total scores" if question["method"] == "star" else "first preferences"
    yield f"These are the {counts}. Counted by {METHODS[question['method']].title}; seats: {question['seats']}"
    if question["invalid_count"]:
        yield f"Invalid ballots, which count for no option: {question['invalid_count']:,}"
    if "order" in question:
        yield from _schulze(question)
    if question.get("rounds"):
        yield from _stv(question, "Ahead" if lacks_quorum else "Elected")
    for seat, runoff in enumerate(question.get("runoffs", ()), 1):
        met = " against ".join(f"{name} {weight:,}" for name, weight in runoff["preferred"].items())
        outcome = f"{runoff['winner']} {'is ahead' if lacks_quorum else 'wins'}{' (a lot was drawn)' * runoff['lot']}"
        yield f"Run-off {seat}: {met}, {runoff['no_preference']:,} without a preference. {outcome}"


def seat_lines(question: Mapping[str, Any]) -> Iterator[str]:
    """The seats that stay empty, and the note: on an older count, or on why there is no verdict."""
    if question["unfilled"]:
        yield f"Seats that stay unfilled, since no further option has the support that it needs: {question['unfilled']}"
    if question["note"]:
        yield question["note"]


def _schulze(question: Mapping[str, Any]) -> Iterator[str]:
    names = [name for group in question["order"] for name in group]
    pairs = question["pairs"]
    if names:
        yield f"Order: {' > '.join(map(' = '.join, question['order']))}"
    if left_out := [name for name in pairs if name not in names]:
        yield f"Left out before the count: {', '.join(left_out)}"
    yield "The weight that prefers the line's option to the column's:"
    names += left_out
    lines = [[f"{at} {a}", *("-" if a == b else f"{pairs[a][b]:,}" for b in names)] for at, a in enumerate(names, 1)]
    yield from _table([["", *map(str, range(1, len(names) + 1))], *lines])


def _stv(question: Mapping[str, Any], verdict: str) -> Iterator[str]:
    yield f"Quota: {question['quota']:,}"
    for number, one in enumerate(question["rounds"], 1):
        what = "first preferences"
        if one["surplus_of"] is not None:
            what = f"the surplus of {one['surplus_of']} is transferred"
        elif one["excluded"] is not None:
            what = f"{one['excluded']} is excluded"
        elected = f". {verdict}: {', '.join(one['elected'])}" * bool(one["elected"])
        yield f"Round {number}: {what}{_BY_LOT * one['lot']}{elected}"
    lines = [[name, *(one["totals"][name] for one in question["rounds"])] for name in question["rounds"][0]["totals"]]
    lines.append(["(exhausted)", *(one["exhausted"] for one in question["rounds"])])
    heading = ["Round", *map(str, range(1, len(question["rounds"]) + 1))]
    yield from _table([heading, *([name, *(f"{votes:,.5f}" for votes in totals)] for name, *totals in lines)])


def _table(lines: Sequence[Sequence[str]]) -> Iterable[str]:
    first, *widths = (max(map(len, column)) for column in zip(*lines, strict=True))
    return ("  ".join(["", name.ljust(first), *map(str.rjust, cells, widths)]) for name, *cells in lines)
