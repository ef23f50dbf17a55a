"""Tests the words in which the explorer describes the calls of an election with a roll."""

from types import SimpleNamespace
from typing import Any, cast

from portal.explorer.blocks import Titles, _describe
from tests.support.chain.meeting import Meeting
from tests.support.node.lone_node import LoneNode


async def test_changes_of_roll_and_end_and_deferred_ballots_are_described() -> None:
    meeting = Meeting(node := LoneNode()).create("open", roll=True, revote=True)
    meeting.change_roll([(1, 3), (2, 5)])
    meeting.change_roll([(1, 3), (2, 5)])
    meeting.change_roll([(2, 0)], freeze=True)
    end = meeting.stored.closes_at
    meeting.do("extend", end + 1)
    ballots = [meeting.ballot(voter) for voter in (1, 2, 1)]
    meeting.cast(*ballots[:2], ballots[2]._replace(cast_at=1000 * end))

    async def get(_: int) -> SimpleNamespace:
        return SimpleNamespace(definition=meeting.paper.definition)

    titles, said = Titles(cast(Any, SimpleNamespace(elections=SimpleNamespace(get=get)))), []
    for height in range(1, node.chain.head.number + 1):
        block, receipts = node.chain.block(height), node.chain.receipts(height)
        assert block is not None
        assert receipts is not None
        said.append(await _describe(block.transactions[0], receipts[0], titles))
    assert said == [
        "“General meeting” was created",
        "The roll of “General meeting” had 2 changes",
        "A change to a roll was repeated, without effect",
        "The roll of “General meeting” had 1 change, and was frozen",
        "The end of “General meeting” was moved later",
        "1 ballot in “General meeting”; 1 more was refused; 1 more was deferred",
    ]
