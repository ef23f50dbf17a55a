"""The pages' ballots, recount, result and table, run by Node.js and compared with what the chain's own code makes."""

import base64
import csv
import io
import random
from collections import Counter
from dataclasses import replace
from hashlib import sha256
from typing import Any

import pytest

from chain.contracts.elections.records import pack_record
from chain.election.content import KIND_OPEN, KIND_SEALED, KIND_SECRET, KIND_SIGNED, paper_of, tracker
from chain.election.definition import Definition, write_definition
from chain.election.question import Answer, Option, Question, marks_count, marks_of, rows
from chain.election.result import Result, Rows, Sums, percentage
from chain.election.signed import sign_ballot
from chain.election.verdicts import shown_result
from chain.secret.ballot import derive_credential
from chain.secret.group import ORDER, multiply_base, point_text
from chain.secret.packed import encrypt_and_pack
from serving.text import csv_escaping
from tests.support.pages.scripts import run

CODE = "ABCDE-FGHJKL-MNPQR-STUVWX"
ODD_TEXT = 'é "x" \\ \n\t\x01\x7f\u2028 😀 %s'
LEAF_PREFIX = bytes(74)


def some_method_question(chance: random.Random, count: int) -> Question:
    """Some of the names are special as the keys of an object in JavaScript."""
    names = ["7", "__proto__", "constructor", "1", *(f"{number} {ODD_TEXT}" for number in range(count))][:count]
    question = Question(ODD_TEXT, tuple(map(Option, names)), seats=chance.randint(1, count), type="rank", method="stv")
    return chance.choice(
        [
            question,
            question._replace(method="schulze", unranked=chance.choice(["last", "ignored"])),
            question._replace(type="score", method="star", max=chance.choice([1, 2, 5, 255])),
        ]
    )


def some_question(chance: random.Random) -> Question:
    count = chance.randint(1, 5)
    if chance.random() < 0.4:
        return some_method_question(chance, chance.choice([count, count, count, 30]))
    most, majority = chance.randint(1, count), chance.choice([None, None, "simple", "2/3", "1/2"])
    options = tuple(Option(f"{number} {ODD_TEXT}") for number in range(count))
    seats = 1 if majority else chance.randint(1, count)
    return Question(ODD_TEXT, options, chance.randint(0, most), most, chance.random() < 0.5, seats, majority)


def some_answer(chance: random.Random, question: Question) -> Answer:
    count = len(question.options)
    if question.is_summed:
        return chance.sample(
            range(count), chance.choice([*range(question.min, question.max + 1), *[0] * question.blank])
        )
    names, most = chance.sample(question.names, chance.randint(0, count)), question.max
    if question.type == "score":
        return {name: chance.choice([most, chance.randint(0, most)]) for name in names}
    return {
        name: at if question.method == "stv" else chance.choice([1, 2, at, 255]) for at, name in enumerate(names, 1)
    }


def some_answers(chance: random.Random, questions: tuple[Question, ...]) -> list[Answer]:
    return [some_answer(chance, question) for question in questions]


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
def test_a_page_makes_the_same_ballot_and_tracker_from_a_definition(kinds: str) -> None:
    chance, jobs, expected = random.Random(kinds), [], []
    key = multiply_base(77) if kinds == "secret" else None
    for version in (1, 2) * 5:
        questions = tuple(some_question(chance) for _ in range(chance.randint(1, 4)))
        rules: dict[str, Any] = {"credentials": "codes", "roll": True, "closes_at": 9, "ballots_min": int(bool(key))}
        definition = Definition("uuid", ODD_TEXT, questions, ODD_TEXT, kinds, version=version, **rules)
        written, answers = write_definition(definition), some_answers(chance, questions)
        paper, numbers = (
            paper_of(definition, sha256(written).digest(), key),
            [chance.randrange(ORDER) for _ in range(300)],
        )
        made = (derive_credential("uuid", CODE), marks_of(questions, answers), iter(numbers).__next__)
        ballot = encrypt_and_pack(paper.form, *made) if paper.form else sign_ballot(paper.hash, *made)
        assert not list(paper.faults([ballot]))
        tracked = tracker(paper.form, b"", b"", KIND_SECRET if key else KIND_SIGNED, ballot)
        expected.append({"made": [paper.fingerprint, base64.b64encode(ballot).decode(), tracked]})
        job = {"job": "paper", "definition": written.decode(), "key": key and point_text(key), "code": CODE}
        given = [a if q.is_summed else list(q.marks_of(a)) for q, a in zip(questions, answers, strict=True)]
        jobs.append(job | {"version": version, "answers": given, "randomness": list(map(str, numbers))})
    assert run(*jobs) == expected


@pytest.mark.parametrize("version", [1, 0, None])
def test_a_page_refuses_another_motion_that_poses_as_an_old_election(version: int | None) -> None:
    """Under version 1, the false definition has the fingerprint of the true one, so its ballots would count there."""
    key = multiply_base(77)
    motion = Question("Motion 1", (Option("Yes"), Option("No")), description="Sell the clubhouse.")
    rules: dict[str, Any] = {"credentials": "codes", "roll": True, "closes_at": 9, "ballots_min": 1}
    true = Definition("uuid", "Meeting", (motion,), "", "secret", version=3, **rules)
    true_hash = sha256(write_definition(true)).digest()
    other_motion = motion._replace(description="Keep the clubhouse.")
    false = replace(true, version=1, description=f"\n\nDefinition: 0x{true_hash.hex()}", questions=(other_motion,))
    assert paper_of(false, bytes(32), key).fingerprint == paper_of(true, true_hash, key).fingerprint
    job = {"job": "paper", "definition": write_definition(false).decode(), "key": point_text(key), "version": version}
    (outcome,) = run(job | {"code": CODE, "answers": [[0]], "randomness": ["1"] * 50})
    assert "poses as" in outcome.get("refused", "")


def leaf(voter: bytes, cast_at: int, kind: int, marks: bytes) -> str:
    content = b"\x01" * 64 + marks + b"\x01" * 80 if kind == KIND_SIGNED else marks
    return (LEAF_PREFIX + pack_record(voter, bytes(32), cast_at, kind, content)).hex()


def plain(result: Result) -> dict[str, Any]:
    """A result as the JSON that the pages make."""
    return result._asdict() | {"questions": [one.document() for one in result.questions]}


def rows_of(questions: tuple[Question, ...], ballots: list[tuple[bytes, int]]) -> tuple[Rows, ...]:
    """The rows of the questions that rank or score, from each ballot's marks and weight."""
    found: list[Counter[bytes]] = [Counter() for _ in questions]
    for marks, weight in ballots:
        for counter, (_, row) in zip(found, rows(questions, marks), strict=True):
            counter[bytes(row)] += weight
    return tuple(Rows(counter) for counter, one in zip(found, questions, strict=True) if not one.is_summed)


@pytest.mark.slow
def test_the_recount_of_a_page_gives_the_result_of_the_chain() -> None:
    chance, jobs, expected = random.Random(1), [], []
    for _ in range(300):
        questions, has_roll = tuple(some_question(chance) for _ in range(chance.randint(1, 3))), chance.random() < 0.7
        quorum = chance.choice([None, "1/2", "2/3"]) if has_roll else None
        definition = Definition("uuid", "T", questions, roll=has_roll, revote=True, quorum=quorum)
        heaviest = chance.choice([1, 3, 10**9]) if has_roll else 1
        weights = {chance.randbytes(32): chance.randint(1, heaviest) for _ in range(6)}
        leaves, last = [], {}
        for cast_at in range(chance.randint(0, 10)):
            voter, kind = chance.choice(list(weights)), chance.choice([KIND_OPEN, KIND_SIGNED] * 3 + [KIND_SEALED])
            marks = marks_of(questions, some_answers(chance, questions))
            leaves.append(leaf(voter, cast_at, kind, marks))
            last[voter] = b"" if kind == KIND_SEALED else marks
        places, sealed = range(marks_count(questions)), [weights[voter] for voter, one in last.items() if not one]
        added = tuple(sum(weights[voter] * one[at] for voter, one in last.items() if one) for at in places)
        whole = rows_of(questions, [(one, weights[voter]) for voter, one in last.items() if one])
        sums = Sums(added, len(last), sum(weights[voter] for voter in last), len(sealed), sum(sealed), whole)
        expected.append({"made": plain(shown_result(definition, sums, sum(weights.values())))})
        listed = [*weights.items(), (bytes(32), 5), (bytes(32), 0)] if has_roll else []
        entries = [{"credential": point_text(voter), "weight": weight} for voter, weight in listed]
        written = write_definition(definition).decode()
        jobs.append({"job": "recount", "definition": written, "leaves": leaves, "entries": entries})
    assert run(*jobs) == expected


@pytest.mark.slow
def test_the_recount_of_a_page_breaks_ties_and_moves_surpluses_as_the_chain_does() -> None:
    chance, jobs, expected = random.Random(2), [], []
    for _ in range(1_200):
        questions, heaviest = (some_method_question(chance, chance.randint(2, 7)),), chance.choice([1, 1, 4 * 10**8])
        cast = [
            (marks_of(questions, some_answers(chance, questions)), chance.randint(1, heaviest))
            for _ in range(chance.choice([2, 4, 8, 25]))
        ]
        definition, weight = Definition("uuid", "T", questions, roll=True), sum(weight for _, weight in cast)
        sums = Sums((0,) * marks_count(questions), len(cast), weight, rows=rows_of(questions, cast))
        expected.append({"made": plain(shown_result(definition, sums, weight))})
        voters = {number.to_bytes(32): ballot for number, ballot in enumerate(cast)}
        leaves = [leaf(voter, 0, KIND_OPEN, marks) for voter, (marks, _) in voters.items()]
        entries = [{"credential": point_text(voter), "weight": weight} for voter, (_, weight) in voters.items()]
        written = write_definition(definition).decode()
        jobs.append({"job": "recount", "definition": written, "leaves": leaves, "entries": entries})
    assert sum(one["made"]["questions"][0]["lot"] for one in expected) > 100
    assert run(*jobs) == expected


def test_percentages_are_rounded_as_the_chain_rounds_them() -> None:
    pairs = [(count, base) for base in (0, 3, 32, 160, 800, 4_000) for count in range(base + 1)]
    assert run({"job": "percentages", "pairs": pairs}) == [{"made": [percentage(*pair) for pair in pairs]}]


@pytest.mark.parametrize(
    ("revote", "times", "weight", "error"),
    [(False, (1, 2), 1, "may not replace"), (True, (2, 2), 1, "may not replace"), (True, (1,), 0, "not on the roll")],
)
def test_the_recount_refuses_a_ballot_that_breaks_the_rules(
    revote: bool, times: tuple[int, ...], weight: int, error: str
) -> None:
    definition = Definition("uuid", "T", (Question("Q", (Option("A"),)),), roll=True, revote=revote)
    job = {"job": "recount", "definition": write_definition(definition).decode()}
    leaves = [leaf(bytes(32), cast_at, KIND_OPEN, b"\x01") for cast_at in times]
    assert error in run(job | {"leaves": leaves, "entries": [{"credential": "0" * 64, "weight": weight}]})[0]["refused"]


def test_each_difference_between_the_roll_and_the_table_is_named() -> None:
    table = "\ufeffnumber;name;weight;credential;revoked\n" + "".join(
        f"{number};Lee, Ann;2;{str(number) * 64};{'yes' * (number in (2, 3))}\n" for number in range(1, 7)
    )
    listed = [(1, 2), (2, 2), (2, 0), (3, 2), (4, 2), (4, 0), (5, 9), (7, 1), (8, 1), (8, 0)]
    entries = [{"credential": str(number) * 64, "weight": weight} for number, weight in listed]
    found, other = run(*({"job": "differences", "table": one, "entries": entries} for one in (table, "code,link\n1,2")))
    assert found["made"] == [
        f"Somebody else has added the voter {'7' * 64}, with the weight 1.",
        f"Somebody else has added the voter {'8' * 64}, who is void now.",
        "The void slip 3 (Lee, Ann) can still vote.",
        "Somebody else has voided slip 4 (Lee, Ann).",
        "The roll gives slip 5 (Lee, Ann) the weight 9, not 2.",
        "The roll lacks slip 6 (Lee, Ann).",
    ]
    assert "no column “credential”" in other["refused"]


def test_no_formula_begins_within_a_text() -> None:
    texts = ["Ada;=1+1", "a\t+1", "a\n@b;-c", 'a; "=1', "a;'=1", "\t=1", " =1", "Ann-Lee; 't Hart"]
    safe = ["Ada;'=1+1", "a\t'+1", "a\n'@b;'-c", "a;' \"=1", "a;''=1", "'\t'=1", "' =1", "Ann-Lee; 't Hart"]
    assert (list(map(csv_escaping.inert, texts)), list(map(csv_escaping.plain, safe))) == (safe, texts)
    rows = [["name", "x"], *([text, "x"] for text in texts)]
    written, read = run({"job": "csv", "rows": rows})[0]["made"]
    assert [row[0] for row in csv.reader(io.StringIO(written))][1:] == safe
    assert [row[0] for row in read[1:]] == [text.strip() for text in texts]


def test_a_spreadsheet_gets_no_formula_and_the_page_gets_its_text_back() -> None:
    rows = [["name", "x"], ["=1+1", 'a "b", c\nd'], ["'=x", ""], ["@a;b", "'t Hart"]]
    written, read = run({"job": "csv", "rows": rows})[0]["made"]
    assert read == rows
    assert [row[0] for row in csv.reader(io.StringIO(written))] == ["name", "'=1+1", "''=x", "'@a;b"]
