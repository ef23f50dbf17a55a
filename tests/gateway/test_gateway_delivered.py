"""A gateway declares once that it has no more ballots of a closed secret election, and again if that was too early."""

from types import SimpleNamespace
from typing import Any

import pytest

from chain.contracts.elections import ElectionState
from gateway.config import ElectionsConfig
from gateway.elections.registry import Elections
from gateway.journal.book import Book, Item
from light.records import CallRecord, Record

ELECTION = SimpleNamespace(id=7, secret=object(), state_at=lambda now_s: ElectionState.DELIVERING)


@pytest.mark.parametrize(
    ("reason", "times"),
    [
        ("NotRegistrar: the account 0x… may not cast in this election", 1),
        ("NotNow: election 7: it has not closed, or its time of delivery is over", 3),
        (None, 1),
    ],
)
async def test_who_may_not_cast_says_it_once(reason: str | None, times: int) -> None:
    said: list[Record] = []

    async def accept(call: CallRecord) -> Item:
        said.append(call)
        item = Item(call, 0)
        item.reason = reason
        return item

    state: Any = SimpleNamespace(elections={7: ELECTION})
    nothing: Any = None
    elections = Elections(nothing, state, nothing, Book(), accept, ElectionsConfig(), 1)
    for now_s in range(3):
        await elections.report_delivered(now_s)
    assert len(said) == times
