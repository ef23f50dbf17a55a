"""Tells in lines of text how a question was counted."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from chain.election.result import METHODS

_BY_LOT = ", by lot"


def working_lines(question: Mapping[str, Any]) -> Iterator[str]:
    """The lines below the options' counts. `question` is an item of a result's `questions`, as JSON."""
    if question.get("invalid_count") is None:
        return
    counts = "total scores" if question["method"] == "star" else "first preferences"
    yield f"These are the {counts}. Counted by {METHODS[question['method']].title}; seats: {question['seats']}"
    if question["invalid_count"]:
        yield f"Invalid ballots, which count for no option: {question['invalid_count']:,}"
    if "order" in question:
        yield from _schulze(question)
    if question.get("rounds"):
        yield from _stv(question)
    for seat, runoff in enumerate(question.get("runoffs", ()), 1):
        met = " against ".join(f"{name} {weight:,}" for name, weight in runoff["preferred"].items())
        outcome = f"{runoff['winner']} wins{' (a lot was drawn)' * runoff['lot']}"
        yield f"Run-off {seat}: {met}, {runoff['no_preference']:,} without a preference. {outcome}"


def seat_lines(question: Mapping[str, Any]) -> Iterator[str]:
    """The seats that stay empty, and the note on an older count. A gateway of 1.0.0 tells neither."""
    if question.get("unfilled"):
        yield f"Seats that stay unfilled, since no further option has the support that it needs: {question['unfilled']}"
    if question.get("note"):
        yield question["note"]


def _schulze(question: Mapping[str, Any]) -> Iterator[str]:
    names, pairs = [name for group in question["order"] for name in group], question["pairs"]
    if names:
        yield f"Order: {' > '.join(map(' = '.join, question['order']))}"
    if left_out := [name for name in pairs if name not in names]:
        yield f"Left out before the count: {', '.join(left_out)}"
    yield "The weight that prefers the line's option to the column's:"
    names += left_out
    lines = [[f"{at} {a}", *("-" if a == b else f"{pairs[a][b]:,}" for b in names)] for at, a in enumerate(names, 1)]
    yield from _table([["", *map(str, range(1, len(names) + 1))], *lines])


def _stv(question: Mapping[str, Any]) -> Iterator[str]:
    yield f"Quota: {question['quota']:,}"
    for number, one in enumerate(question["rounds"], 1):
        what = "first preferences"
        if one["surplus_of"] is not None:
            what = f"the surplus of {one['surplus_of']} is transferred"
        elif one["excluded"] is not None:
            what = f"{one['excluded']} is excluded"
        elected = f". Elected: {', '.join(one['elected'])}" * bool(one["elected"])
        yield f"Round {number}: {what}{_BY_LOT * one['lot']}{elected}"
    lines = [[name, *(one["totals"][name] for one in question["rounds"])] for name in question["rounds"][0]["totals"]]
    lines.append(["(exhausted)", *(one["exhausted"] for one in question["rounds"])])
    heading = ["Round", *map(str, range(1, len(question["rounds"]) + 1))]
    yield from _table([heading, *([name, *(f"{votes:,.5f}" for votes in totals)] for name, *totals in lines)])


def _table(lines: Sequence[Sequence[str]]) -> Iterable[str]:
    first, *widths = (max(map(len, column)) for column in zip(*lines, strict=True))
    return ("  ".join(["", name.ljust(first), *map(str.rjust, cells, widths)]) for name, *cells in lines)
