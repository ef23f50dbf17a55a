"""The mirror handles an election's rows a slice at a time: its memory stays small, and its tables stay the same."""

import asyncio
import json
import random
import tracemalloc
from pathlib import Path
from unittest.mock import Mock

import asyncpg
import pytest
from asyncpg.types import ServerVersion

from chain.contracts.elections.records import Outcome, Record
from chain.election.content import KIND_OPEN, KIND_SEALED
from chain.election.question import Option, Question
from connectors.mirror import counting
from connectors.mirror.mirror import Mirror
from psephos.commands.mirror import open_store
from tests.support.chain.meeting import Meeting
from tests.support.node.lone_node import LoneNode
from tests.support.readers.databases import Database
from tests.support.readers.held_meeting import served

pytestmark = pytest.mark.slow

CONTENTS = (
    'SELECT "index", block_number, nullifier, choice, sealed, answers, weight, cast_at FROM ballots ORDER BY 1',
    'SELECT "index", nullifier, sealed, answers, weight, replaced_by FROM replaced_ballots ORDER BY 1',
    "SELECT voters, weight, sums FROM elections",
    "SELECT blank_votes, working, note FROM questions ORDER BY question",
    "SELECT votes, percentage, winner, tied FROM options ORDER BY question, option",
)


async def mirror(node: LoneNode, database: Database) -> None:
    async with served(node) as source:
        await Mirror(source, open_store(database.url), until=node.chain.head.number).run()


def ranked(names: list[str]) -> Question:
    return Question("Who?", tuple(map(Option, names)), type="rank", method="schulze", unranked="last")


@pytest.mark.parametrize("slice_rows", [1, 2, 7])
async def test_the_size_of_a_slice_changes_no_row(
    database: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, slice_rows: int
) -> None:
    """Voters have weights, and vote again within a slice, in a later slice and after a restart. Many vote alike."""
    chance = random.Random(slice_rows)
    weights = [chance.randint(1, 9) for _ in range(20)]
    questions = (ranked(["Ada", "Bo", "Çy"]), Question("Lunch?", (Option("Yes"), Option("No")), min=0, blank=True))
    node = LoneNode()
    meeting = Meeting(node).create("both", weights, questions=questions, credentials="derived", revote=True)
    with monkeypatch.context() as sliced:
        sliced.setattr(counting, "_slice_rows", lambda _definition: slice_rows)
        for _ in range(3):
            ballots = []
            for voter in chance.choices(range(len(weights)), k=25):
                ranks = chance.choice([b"\1\2\3", b"\2\1\0", b"\0\0\0"])
                chosen = chance.choice([b"\0\1\0", b"\1\0\0", b"\0\0\0"])
                kind = KIND_SEALED if chance.random() < 0.2 else KIND_OPEN
                ballots.append(meeting.anew(Record(meeting.key_of(voter), b"", 0, kind, ranks + chosen)))
            assert set(meeting.cast(*ballots)) == {Outcome.ACCEPTED}
            await mirror(node, database)

    whole = Database(f"sqlite:///{tmp_path / 'whole.db'}")
    await mirror(node, whole)
    for query in CONTENTS:
        assert await database.rows(query) == await whole.rows(query), query
    rows = await database.rows("SELECT answers, weight FROM ballots WHERE answers IS NOT NULL")
    for_ada = sum(weight for answers, weight in rows if json.loads(answers)[0].get("Ada") == 1)
    assert await database.rows("SELECT votes FROM results WHERE name = 'Ada'") == [(for_ada,)]


async def test_the_mirrors_memory_does_not_grow_with_the_length_of_names(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All ballots differ, and each voter votes again. The rows that count have 27 MB; a slice has 1 MB here."""
    monkeypatch.setattr(counting, "SLICE_BYTES", 1 << 20)
    chance = random.Random(0)
    voters = 600
    names = [f"{number:02}".ljust(256, "\x7f") for number in range(30)]
    node = LoneNode()
    meeting = Meeting(node).create("open", questions=(ranked(names),), revote=True)
    for _ in range(2):
        ballots = [
            meeting.anew(Record(voter.to_bytes(32, "big"), b"", 0, KIND_OPEN, bytes(chance.sample(range(1, 31), 30))))
            for voter in range(1, voters + 1)
        ]
        assert set(meeting.cast(*ballots)) == {Outcome.ACCEPTED}
        tracemalloc.start()
        try:
            await mirror(node, database)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        ((stored_bytes,),) = await database.rows("SELECT sum(length(answers)) FROM ballots")
        assert peak_bytes < stored_bytes / 2
    assert await database.rows("SELECT count(*) FROM replaced_ballots") == [(voters,)]


@pytest.mark.parametrize("database", ["postgresql"], indirect=True)
async def test_a_count_reads_each_row_once_even_if_the_statistics_lack_its_election(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PostgreSQL then expects one row, and may choose a plan that reads the whole election for each slice."""
    voters = 2000
    node = LoneNode()
    node.mine()
    await mirror(node, database)
    await database.rows("ALTER TABLE ballots SET (autovacuum_enabled = false)")
    await database.rows(
        "INSERT INTO ballots SELECT 7 + n % 2, n, 1, 0, '', '', 0, NULL, '[[0]]', 1, 0, false "
        "FROM generate_series(1, 100000) AS n"
    )
    await database.rows("ANALYZE ballots")  # the statistics know only these two earlier elections

    meeting = Meeting(node).create("open", questions=(ranked(["Ada", "Bo"]),))
    keys = [voter.to_bytes(32, "big") for voter in range(1, voters + 1)]
    ballots = [meeting.anew(Record(key, b"", 0, KIND_OPEN, b"\1\0")) for key in keys]
    assert set(meeting.cast(*ballots)) == {Outcome.ACCEPTED}
    monkeypatch.setattr(counting, "_slice_rows", lambda _definition: 20)
    await mirror(node, database)

    query = "SELECT idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'ballots' AND idx_tup_fetch >= {}"
    fetched: list[tuple[int]] = []
    async with asyncio.timeout(60):
        while not fetched:  # the server reports with a delay
            await asyncio.sleep(0.05)
            fetched = await database.rows(query.format(voters))
    assert fetched[0][0] < 2 * voters


async def test_a_count_parses_equal_answers_once_even_if_they_are_in_different_slices(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    rankings = [b"\1\2\3", b"\1\3\2", b"\2\1\3", b"\2\3\1", b"\3\1\2"]
    node = LoneNode()
    meeting = Meeting(node).create("open", questions=(ranked(["Άννα", "Βασίλης", "Γιώργος"]),))
    ballots = [
        meeting.anew(Record(voter.to_bytes(32, "big"), b"", 0, KIND_OPEN, ranks))
        for voter, ranks in enumerate(rankings * 4, 1)
    ]
    assert set(meeting.cast(*ballots)) == {Outcome.ACCEPTED}
    parse = Mock(wraps=counting._marks)
    monkeypatch.setattr(counting, "_marks", parse)
    monkeypatch.setattr(counting, "_slice_rows", lambda _definition: 2)
    await mirror(node, database)
    assert parse.call_count == len(rankings)


@pytest.mark.parametrize("database", ["postgresql"], indirect=True)
@pytest.mark.parametrize(("major", "jit"), [(10, "on"), (11, "off")])
async def test_a_users_trigger_runs_without_jit_and_an_old_server_is_not_given_that_setting(
    database: Database, monkeypatch: pytest.MonkeyPatch, major: int, jit: str
) -> None:
    """The setting that keeps a count from sorting would start the JIT. The server here only claims to be old."""
    monkeypatch.setattr(asyncpg.Connection, "get_server_version", lambda _: ServerVersion(major, 0, 0, "final", 0))
    node = LoneNode()
    node.mine()
    await mirror(node, database)
    ((name,),) = await database.rows("SELECT current_database()")
    await database.rows(f"ALTER DATABASE {name} SET jit = on")
    await database.rows("CREATE TABLE seen (jit text)")
    await database.rows(
        "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS "
        "$$ BEGIN INSERT INTO seen VALUES (current_setting('jit')); RETURN NEW; END $$"
    )
    await database.rows("CREATE TRIGGER note AFTER INSERT ON ballots FOR EACH ROW EXECUTE FUNCTION note()")

    meeting = Meeting(node).create("open", questions=(ranked(["Ada", "Bo"]),))
    assert meeting.cast(meeting.anew(Record(b"\1" * 32, b"", 0, KIND_OPEN, b"\1\0"))) == [Outcome.ACCEPTED]
    await mirror(node, database)
    assert await database.rows("SELECT jit FROM seen") == [(jit,)]
