"""Tests that the mirror and the publisher know weights, rolls, second ballots and the count of a secret election."""

import json
import time

import pytest

from connectors.mirror.mirror import Mirror
from connectors.publish.service import last_block
from light.checking.records import election_call
from psephos.commands.mirror import open_store
from tests.support.chain.boards import Ranking
from tests.support.chain.ranked import held_openly
from tests.support.node.lone_node import LoneNode
from tests.support.readers.databases import Database
from tests.support.readers.held_meeting import KINDS, Meeting, served

OPTIONS = "SELECT name, votes, percentage, winner, tied FROM options ORDER BY question, option"


async def mirror(node: LoneNode, database: Database, until: int) -> None:
    async with served(node) as source:
        await Mirror(source, open_store(database.url), until=until).run()


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
async def test_a_meeting_is_mirrored_across_a_restart(kind: str, database: Database) -> None:
    meeting = Meeting(node := LoneNode(), kind)
    meeting.hold()
    await mirror(node, database, node.chain.head.number - 2)  # before the roll changes, and voter 1 votes again
    meeting.send(election_call("extend", 1, meeting.stored.closes_at + 1))
    await mirror(node, database, node.chain.head.number)
    assert await database.rows('SELECT "index", weight FROM ballots ORDER BY 1') == [(1, 5), (3, 3), (4, 5)]
    assert await database.rows('SELECT "index", replaced_by FROM replaced_ballots ORDER BY 1') == [(0, 2), (2, 3)]
    assert await database.rows("SELECT voter FROM roll WHERE revoked_in IS NOT NULL") == [(meeting.key(4),)]
    ((*turnout, end),) = await database.rows("SELECT voters, weight, roll_weight, quorum_met, closes_at FROM elections")
    assert (turnout, str(end)[:4]) == ([3, 13, 20, True], str(time.gmtime(meeting.stored.closes_at).tm_year))
    answers = await database.rows('SELECT choice, answers FROM ballots ORDER BY "index"')
    if kind != "secret":
        assert answers == [(None, "[[0, 1], []]"), (0, "[[0], [0]]"), (None, "[[0, 2], [1]]")]
        assert await database.rows(OPTIONS) == [
            ("Ada", 13, 100, True, False),
            ("Bo", 5, 38.46, False, True),
            ("Çy", 5, 38.46, False, True),
            ("Yes", 3, 37.5, False, False),
            ("No", 5, 62.5, False, False),
        ]
    else:
        assert answers == [(None, None)] * 3
        assert await database.rows("SELECT votes FROM results") == [(None,)] * 3
        meeting.count(meeting.decrypt())
        await mirror(node, database, node.chain.head.number)
        assert await database.rows("SELECT roll_frozen, voters FROM elections") == [(True, 5)]
    assert await database.rows("SELECT option, votes FROM results ORDER BY 1") == [(0, 13), (1, 5), (2, 5)]
    assert await database.rows("SELECT blank_votes, passed FROM questions ORDER BY question") == [(0, None), (5, False)]


@pytest.mark.slow
async def test_a_shuffled_election_has_its_turnout_and_no_counts(database: Database) -> None:
    ranking = Ranking().shuffle_and_decrypt()
    ranking.attest()
    await mirror(ranking.node, database, ranking.node.chain.head.number)
    assert await database.rows("SELECT voters, counts IS NULL FROM elections") == [(5, True)]
    assert await database.rows("SELECT DISTINCT votes, winner FROM options") == [(None, False)]


async def test_the_count_of_a_secret_election_is_news() -> None:
    meeting = Meeting(node := LoneNode(), "secret")
    meeting.hold()
    counts = meeting.decrypt()
    async with served(node) as source, source.running():

        async def fingerprint() -> str:
            assert await source.follower.wait_for(node.mine().block.header.number, 30)
            return (await last_block(source)).fingerprint

        before = await fingerprint()
        assert await fingerprint() == before
        meeting.count(counts)
        assert await fingerprint() != before


@pytest.mark.slow
async def test_rankings_and_scores_are_counted_by_their_methods(database: Database) -> None:
    node = held_openly().node
    await mirror(node, database, node.chain.head.number - 1)  # before voter 0 votes again
    winners = "SELECT name FROM options WHERE winner ORDER BY question, option"
    assert await database.rows(winners) == [("Ada",), ("Ada",), ("Bo",), ("Ada",)]
    await mirror(node, database, node.chain.head.number)
    assert await database.rows(winners) == [("Cy",), ("Bo",), ("Cy",), ("Cy",)]
    ((type_, working),) = await database.rows("SELECT type, working FROM questions WHERE method = 'star'")
    assert (type_, json.loads(working)["scores"]) == ("score", {"Ada": 0, "Bo": 3, "Cy": 5})
