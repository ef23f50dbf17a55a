"""Writes the plain ballots of a question that ranks or scores as CSV or BLT, so that other programs can count them.

Invalid and sealed ballots are left out. Both writers yield pieces of text, each of at most about `PIECE_CHARACTERS`.
"""

import csv
import io
from collections.abc import Iterator
from itertools import groupby

from chain.election.methods import preferences
from chain.election.question import Question
from chain.election.result import Rows
from serving.text.csv_escaping import inert
from serving.text.plural import counted

PIECE_CHARACTERS = 1 << 14


def as_csv(question: Question, rows: Rows, *, weighted: bool) -> Iterator[str]:
    """RFC 4180: a column for each option, and a line for each ballot, with 0 for an option that it leaves out.

    If `weighted`, equal ballots share a line, and a last column has their weight.
    """
    heading = io.StringIO()
    csv.writer(heading).writerow([*map(inert, question.names), *["weight"] * weighted])
    yield heading.getvalue()
    for row, weight in rows.weights.items():
        if question.allows(row):
            line = ",".join(map(str, [*row, *[weight] * weighted])) + "\r\n"
            lines = 1 if weighted else weight
            at_once = PIECE_CHARACTERS // len(line)
            yield from (line * min(at_once, lines - done) for done in range(0, lines, at_once))


def as_blt(question: Question, rows: Rows, sealed_count: int) -> Iterator[str]:
    """The format of Hill, Wichmann and Woodall (Algorithm 123, 1987), with "=" between options that tie.

    Blank ballots are left out. Scores become the order that they give, without the options that scored 0.
    The title says how many ballots are sealed, if any are.
    """
    yield f"{len(question.options)} {question.seats}\n"
    for row, weight in rows.weights.items():
        if any(row) and question.allows(row):
            groups = [
                "=".join(str(option + 1) for option in tied) for _, tied in groupby(preferences(row), row.__getitem__)
            ]
            yield f"{weight} {' '.join(reversed(groups) if question.type == 'score' else groups)} 0\n"
    yield "0\n"
    remark = f" (without {counted(sealed_count, 'sealed ballot')})" if sealed_count else ""
    for text in (*question.names, question.title + remark):  # the format cannot escape quotes or the ends of lines
        yield '"' + " ".join(text.replace('"', "'").split()) + '"\n'
