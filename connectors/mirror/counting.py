"""The statements that write some blocks to the database, and bring each election's sums and result up to date.

A ballot's row depends on earlier blocks: on the definition, the roll and the voter's previous ballot. These are read in
the transaction that writes it, so the mirror keeps nothing in memory. The SQL here fits SQLite and PostgreSQL.

The column `answers` repeats the name of each option that is ranked or scored, so a ballot of 300 bytes can have a row
of 368 kB. Rows are therefore written and read a slice at a time, and only their marks are kept beyond a slice.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Generator, Sequence
from decimal import Decimal
from functools import cache, lru_cache, partial
from typing import Any, NamedTuple

from chain.contracts.elections.storage import parse_paper
from chain.election.content import open_marks
from chain.election.definition import Definition
from chain.election.question import MARK_MAX, marks_count, single_choice
from chain.election.question import rows as rows_by_question
from chain.election.result import Sums, rows_of
from chain.election.verdicts import shown_result
from connectors.mirror.rows import News, Row, Rows, storable
from light.checking.records import Ballot

SLICE_BYTES = 8 << 20  # the most that the `answers` of one slice of rows take
_KEYS_AT_ONCE = 500
_BALLOT = 'FROM ballots WHERE election = $1 AND "index" = $2'


class Insert(NamedTuple):
    """Add rows to a table, with the values of `COLUMNS`."""

    table: str
    rows: Sequence[Row]


class Execute(NamedTuple):
    """Run a statement once for each row of parameters: $1, $2 and so on."""

    sql: str
    rows: Sequence[Row]


class Select(NamedTuple):
    """Run a query, and send its rows back."""

    sql: str
    parameters: Row


Statement = Insert | Execute | Select


def statements(rows: Rows) -> Generator[Statement, Any, None]:
    """Yield what a store must run in one transaction. The store sends each statement's result back."""
    for table, new in rows.tables.items():
        yield Insert(table, new)
    for id_, news in rows.news.items():
        yield from _election(Decimal(id_), news)
    if rows.is_first:
        yield from _review_sealed()


def _review_sealed() -> Generator[Statement, Any, None]:
    """Make the results anew that have sealed ballots. Releases before 2.0 stored verdicts that these could change."""
    for id_, sums in (yield Select("SELECT id, sums FROM elections WHERE kinds = 3 AND sums IS NOT NULL", ())):
        if Sums(*json.loads(sums)).sealed_weight:
            yield from _election(Decimal(id_), News())


def _election(id_: Decimal, news: News) -> Generator[Statement, Any, None]:
    query = "SELECT definition, sums, roll_weight, cancelled_at, rules_version FROM elections WHERE id = $1"
    ((document, stored, roll_weight, cancelled_at, version),) = yield Select(query, (id_,))
    definition = parse_paper(document.encode(), None, news.columns.get("rules_version", version)).definition
    zeros = None if definition.is_secret else (0,) * marks_count(definition.questions)
    sums = Sums(zeros, 0, 0) if stored is None else Sums(*json.loads(stored))
    if news.roll:
        add = "INSERT INTO roll (election, voter, weight, block_number) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING"
        yield Execute(add, [(id_, *entry) for entry in news.roll if entry[1]])
        revoke = "UPDATE roll SET revoked_in = $3 WHERE election = $1 AND voter = $2 AND revoked_in IS NULL"
        yield Execute(revoke, [(id_, voter, block) for voter, weight, block in news.roll if not weight])
        query = "SELECT coalesce(sum(weight), 0) FROM roll WHERE election = $1 AND revoked_in IS NULL"
        ((roll_weight,),) = yield Select(query, (id_,))
    slice_rows = _slice_rows(definition)
    for begin in range(0, len(news.ballots), slice_rows):
        terms = yield from _ballots(id_, definition, news.ballots[begin : begin + slice_rows])
        sums = _added(sums, terms)
    columns = dict(news.columns)
    if news.counts is not None:
        sums = sums._replace(marks=news.counts)
        columns["counts"] = news.counts
    with_rows = sums
    if not definition.is_summed and not definition.is_secret:
        weights = yield from _weights_by_marks(id_, definition, slice_rows)
        with_rows = sums._replace(rows=rows_of(definition.questions, weights))
    is_cancelled = bool(columns.get("cancelled_at", cancelled_at))
    result = shown_result(definition, with_rows, int(roll_weight), cancelled=is_cancelled)
    columns |= {"sums": json.dumps(sums), "roll_weight": int(roll_weight), "quorum_met": result.quorum_met}
    columns |= {"voters": result.total, "weight": result.total_weight}
    changes = ", ".join(f"{name} = ${at}" for at, name in enumerate(columns, 2))
    yield Execute(f"UPDATE elections SET {changes} WHERE id = $1", [(id_, *columns.values())])  # nosec B608 # our names
    verdicts = [
        (
            one.blank_count,
            one.passed,
            one.working and json.dumps(one.working),
            one.unfilled,
            one.note and storable(one.note),
        )
        for one in result.questions
    ]
    yield Execute(
        "UPDATE questions SET blank_votes = $3, passed = $4, working = $5, unfilled = $6, note = $7 "
        "WHERE election = $1 AND question = $2",
        [(id_, at, *verdict) for at, verdict in enumerate(verdicts)],
    )
    yield Execute(
        "UPDATE options SET votes = $4, percentage = $5, winner = $6, tied = $7 "
        "WHERE election = $1 AND question = $2 AND option = $3",
        [
            (id_, at, option, count, percentage, name in one.winners, name in one.tied)
            for at, one in enumerate(result.questions)
            for option, name, count, percentage in one.results
        ],
    )


def _columns(definition: Definition, marks: bytes) -> tuple[int | None, str]:
    """A ballot's `choice` and `answers`. A row that marks nothing, not even "blank" where it could, is null."""
    rows = rows_by_question(definition.questions, marks)
    answers = [None if one.blank and not any(row) else one.answer_in(bytes(row)) for one, row in rows]
    return single_choice(answers[0] or []), json.dumps(answers)


def _marks(definition: Definition, answers: str) -> bytes:
    """The marks from which `_columns` made these `answers`."""
    given = zip(definition.questions, json.loads(answers), strict=True)
    return b"".join(bytes(one.marks_count) if answer is None else one.marks_of(answer) for one, answer in given)


def _slice_rows(definition: Definition) -> int:
    """How many rows of this election fit into a slice, even if each gives every option the longest mark."""
    _, longest = _columns(definition, bytes([MARK_MAX]) * marks_count(definition.questions))
    return SLICE_BYTES // len(longest)


def _weights_by_marks(
    id_: Decimal, definition: Definition, slice_rows: int
) -> Generator[Statement, Any, Counter[bytes]]:
    """Read all open ballots of an election, and add up the weights of those that have equal marks."""
    query = (
        'SELECT answers, sum(weight), max("index") FROM (SELECT "index", answers, weight FROM ballots '
        'WHERE election = $1 AND "index" > $2 ORDER BY "index" LIMIT $3) AS slice GROUP BY answers'
    )
    marks_by_hash: dict[bytes, bytes] = {}  # equal answers recur in many slices, but may be too long to keep
    weights = Counter[bytes]()
    last_read = -1
    while groups := (yield Select(query, (id_, last_read, slice_rows))):
        for answers, weight, last_index in groups:
            last_read = max(last_read, last_index)
            if answers is None:
                continue
            answers_hash = hashlib.sha256(answers.encode()).digest()
            if answers_hash not in marks_by_hash:
                marks_by_hash[answers_hash] = _marks(definition, answers)
            weights[marks_by_hash[answers_hash]] += int(weight)
    return weights


_Terms = Counter[tuple[bytes | None, int]]  # how many more voters there are with these marks and this weight


def _ballots(
    id_: Decimal, definition: Definition, ballots: list[tuple[int, int, int, Ballot]]
) -> Generator[Statement, Any, _Terms]:
    """Write one slice of new ballots, and move those that they replace to `replaced_ballots`."""
    revote = definition.revote
    voters = list({ballot.nullifier for *_, ballot in ballots}) if definition.roll or revote else []
    weights = {}
    last = {}
    if definition.roll:
        weights = yield from _by_voter("SELECT voter, weight FROM roll WHERE election = $1 AND voter", id_, voters)
    if revote:
        query = 'SELECT nullifier, "index", answers FROM ballots WHERE replaceable AND election = $1 AND nullifier'
        marks_in = cache(partial(_marks, definition))
        for voter, (index, answers) in (yield from _by_voter(query, id_, voters)).items():
            last[voter] = index, None if answers is None else marks_in(answers)

    read = lru_cache(maxsize=4096)(partial(_columns, definition))
    rows = []
    replaced = []
    terms = _Terms()
    election = str(id_)  # for speed: SQLite takes longer to convert one Decimal than all the other columns of the row
    for index, block, position, (_, voter, record_id, kind, content, cast_at) in ballots:
        marks = open_marks(kind, content)
        weight = weights[voter][0] if weights else 1
        choice, answers = (None, None) if marks is None else read(marks)
        sealed = content if marks is None else None
        rows.append(
            (election, index, block, position, voter, record_id, choice, sealed, answers, weight, cast_at, revote)
        )
        terms[marks, weight] += 1
        if revote:
            if (before := last.get(voter)) is not None:
                replaced.append((id_, before[0], index))
                terms[before[1], weight] -= 1
            last[voter] = index, marks
    yield Insert("ballots", rows)
    yield Execute(f"INSERT INTO replaced_ballots SELECT *, CAST($3 AS bigint) {_BALLOT}", replaced)  # nosec B608
    yield Execute(f"DELETE {_BALLOT}", [one[:2] for one in replaced])
    return terms


def _by_voter(query: str, id_: Decimal, voters: list[bytes]) -> Generator[Statement, Any, dict[bytes, Row]]:
    """Run a query that ends with the column of the voters' keys, and that selects this column first."""
    found: dict[bytes, Row] = {}
    for begin in range(0, len(voters), _KEYS_AT_ONCE):
        keys = voters[begin : begin + _KEYS_AT_ONCE]
        places = ", ".join(f"${at}" for at in range(2, 2 + len(keys)))
        selected = yield Select(f"{query} IN ({places})", (id_, *keys))
        found |= {key: tuple(rest) for key, *rest in selected}
    return found


def _added(sums: Sums, terms: _Terms) -> Sums:
    marks, voters, total, sealed_voters, sealed_weight, _ = sums
    for (added, weight), people in terms.items():
        voters = voters + people
        total = total + people * weight
        if marks is None:  # secret
            continue
        if added is None:
            sealed_voters = sealed_voters + people
            sealed_weight = sealed_weight + people * weight
        else:
            marks = tuple(before + mark * people * weight for before, mark in zip(marks, added, strict=True))
    return Sums(marks, voters, total, sealed_voters, sealed_weight)
