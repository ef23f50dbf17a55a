"""Gateway, mirror, checker and page give one result, for random questions and any marks that the chain accepts."""

import json
import random
from itertools import product
from pathlib import Path
from typing import Any

import httpx
import pytest

from chain.contracts.elections.records import Outcome, Record, pack_record
from chain.election.content import KIND_OPEN, KIND_SEALED, KIND_SIGNED
from chain.election.definition import write_definition
from chain.election.question import QUESTIONS_MAX, Option, Question
from chain.election.result import result_of
from chain.election.signed import sign_ballot
from chain.secret.group import point_text
from connectors.mirror.mirror import Mirror
from psephos.commands.mirror import open_store
from tests.support.chain.meeting import Meeting, verify
from tests.support.gateway.meetings import results
from tests.support.gateway.network import Network
from tests.support.node.lone_node import LoneNode
from tests.support.pages.scripts import run
from tests.support.readers.databases import Database
from tests.support.readers.held_meeting import served

pytestmark = pytest.mark.slow


def any_question(chance: random.Random, version: int) -> Question:
    count, pick = chance.randint(1, 4), chance.choice
    one = Question("Which?", tuple(map(Option, "ABCD"[:count])), seats=chance.randint(1, count))
    chooses = one._replace(min=pick([0, 0, 1]), max=chance.randint(1, count), blank=pick([True, True, False]))
    motion = chooses._replace(seats=1, majority=pick(["simple", "2/3"]))
    ranks = one._replace(type="rank", method="schulze", unranked=pick(["last", "ignored"]))
    kinds = [
        motion,
        chooses,
        ranks,
        one._replace(type="rank", method="stv"),
        one._replace(type="score", method="star", max=2),
    ]
    if version > 1:
        nobody = chance.randrange(count)
        ratios = (None if at == nobody else pick([None, "3/2", "3/1"]) for at in range(count))
        kinds += [
            chooses._replace(majority_to_win=pick([None, "simple", "1/3"]), none_of_the_above=pick([None, nobody])),
            ranks._replace(options=tuple(map(Option, one.names, one.names, ratios)), none_of_the_above=nobody),
        ]
    return pick(kinds)


def any_ballots(chance: random.Random, meeting: Meeting, voters: int) -> list[Record]:
    """Ballots from rows that the rule allows, even if no page makes them. Few rows leave options without support."""
    paper, pools, ballots = meeting.paper, [], []
    for one in paper.definition.questions:
        allowed = list(filter(one.allows, map(bytes, product(range(5), repeat=one.marks_count))))
        pools.append([allowed[0], *chance.choices(allowed, k=chance.randint(1, 4))])
    for voter in [*range(voters)] * 2:
        kind, content = KIND_OPEN, b"".join(map(chance.choice, pools))
        if paper.definition.has_codes:
            kind, content = KIND_SIGNED, sign_ballot(paper.hash, meeting.secret_of(voter), content, meeting.draw)
        elif chance.random() < 0.2:
            kind = KIND_SEALED
        ballots.append(meeting.anew(Record(meeting.key_of(voter), b"", 0, kind, content)))
    return ballots


async def check_mirror(database: Database, questions: list[dict[str, Any]]) -> None:
    rows = await database.rows("SELECT blank_votes, passed, unfilled, note, working FROM questions ORDER BY question")
    for one, (*verdict, working) in zip(questions, rows, strict=True):
        assert verdict == [one[name] for name in ("blank_count", "passed", "unfilled", "note")]
        assert one | json.loads(working or "{}") == one
    assert await database.rows("SELECT votes, percentage, winner, tied FROM options ORDER BY question, option") == [
        (option["count"], option["percentage"], option["name"] in one["winners"], option["name"] in one["tied"])
        for one in questions
        for option in one["results"]
    ]


async def test_a_mirror_takes_back_the_verdict_that_an_older_release_has_stored(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def winners_after_mirroring() -> list[tuple[Any, ...]]:
        async with served(node) as source:
            await Mirror(source, open_store(database.url), until=node.chain.head.number).run()
        return await database.rows("SELECT option FROM options WHERE winner")

    node = LoneNode()
    asked = (Question("Who?", tuple(map(Option, "AB"))),)
    meeting = Meeting(node).create("both", (1, 9), questions=asked, credentials="derived")
    kinds = (KIND_OPEN, KIND_SEALED)
    meeting.cast(*(meeting.anew(Record(meeting.key_of(at), b"", 0, kind, b"\1\0")) for at, kind in enumerate(kinds)))
    meeting.do("close")
    with monkeypatch.context() as older:
        older.setattr("connectors.mirror.counting.shown_result", result_of)
        assert await winners_after_mirroring() == [(0,)]
    node.mine(node.chain.head.timestamp)
    assert await winners_after_mirroring() == []


@pytest.mark.parametrize(
    ("version", "credentials", "end"), [*product((1, 2), ("codes", "derived"), ["close"]), (2, "codes", "cancel")]
)
async def test_everybody_counts_alike(
    version: int, credentials: str, end: str, database: Database, tmp_path: Path
) -> None:
    chance = random.Random(f"{version} {credentials} {database.url[:6]}")
    asked, weights = tuple(any_question(chance, version) for _ in range(QUESTIONS_MAX)), chance.choices((1, 1, 2), k=5)
    async with httpx.AsyncClient(trust_env=False, timeout=60) as client:
        network = Network(tmp_path, client, rules=version)
        meeting = Meeting(network.node).create("both", weights, questions=asked, credentials=credentials, revote=True)
        ballots = any_ballots(chance, meeting, len(weights))
        assert set(meeting.cast(*ballots)) == {Outcome.ACCEPTED}
        meeting.do(end)
        checked = verify(tmp_path, await meeting.record())["questions"]
        async with served(network.node) as source:
            await Mirror(source, open_store(database.url), until=network.node.chain.head.number).run()
        await check_mirror(database, checked)
        await network.start()
        try:
            async with network.gateway() as (_, api):
                assert (await results(api, total=len(weights)))["questions"] == checked
        finally:
            await network.stop()
    job = {
        "job": "recount",
        "definition": write_definition(meeting.paper.definition).decode(),
        "version": version,
        "cancelled": end == "cancel",
        "leaves": [(bytes(74) + pack_record(*ballot)).hex() for ballot in ballots],
        "entries": [{"credential": point_text(meeting.key_of(at)), "weight": one} for at, one in enumerate(weights)],
    }
    assert run(job)[0]["made"]["questions"] == checked
    has_winners = any(one["winners"] for one in checked)
    is_withheld = any((one["note"] or "").startswith("No verdict: sealed") for one in checked)
    assert (has_winners or is_withheld) == (end == "close")
    assert credentials == "derived" or not is_withheld  # with codes, no ballot is sealed
