"""A secret election's result that does not come names the trustees for whom it waits."""

from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest

from gateway.service import Gateway
from tests.support.chain.boards import Ranking
from tests.support.chain.meeting import NO, YES, Meeting
from tests.support.gateway.meetings import results
from tests.support.gateway.network import Caller, Network
from tests.support.node.lone_node import VALIDATOR_KEYS

pytestmark = pytest.mark.slow
NUMBERS = {"0x" + key.address.hex(): number for number, key in enumerate(VALIDATOR_KEYS, 1)}


def asker(gateway: Gateway, api: Caller, meeting: Meeting) -> Callable[[int], Awaitable[list[int]]]:
    """Returns a function that gives the awaited trustees' numbers so many seconds after the election's end."""

    async def awaited(after_s: int) -> list[int]:
        assert await gateway.follower.wait_for(meeting.node.chain.head.number, 60)
        with patch.object(gateway.follower, "now_s", lambda: meeting.stored.closes_at + after_s):
            shown = await results(api)
        assert (shown["reason"], shown["preliminary"]) == (None, not shown["counted"])
        return [NUMBERS[address] for address in shown["waiting_for"]]

    return awaited


async def test_a_sum_waits_for_those_who_have_not_decrypted_since_the_delivery_ended(network: Network) -> None:
    meeting = Meeting(network.node).create()
    meeting.vote(YES, YES, YES, NO, NO)
    meeting.close()
    assert meeting.decrypt(1)
    async with network.gateway() as (gateway, api):
        awaited = asker(gateway, api, meeting)
        assert [await awaited(29), await awaited(30)] == [[], [1, 3]]
        assert meeting.decrypt(0)
        assert [await awaited(31), await awaited(61)] == [[], [1, 2, 3]]
        meeting.do("count", meeting.true_counts())
        assert await awaited(999) == []


async def test_each_step_of_a_board_has_its_own_time_and_its_own_trustees(network: Network) -> None:
    ranking = Ranking(network.node)
    async with network.gateway() as (gateway, api):
        awaited = asker(gateway, api, ranking)
        assert await awaited(30) == [1, 2, 3]
        ranking.upload(2)
        assert [await awaited(59), await awaited(60)] == [[], [1, 3]]
        ranking.upload(3)
        ranking.upload(3)
        assert await awaited(90) == [1, 2]
        ranking.upload(1)
        ranking.do("attest", ranking.count.attested_hash(), key=VALIDATOR_KEYS[0])
        assert await awaited(120) == [2, 3]


async def test_an_election_that_is_never_counted_waits_for_nobody(network: Network) -> None:
    meeting = Meeting(network.node).create()
    meeting.vote(YES)
    meeting.close()
    async with network.gateway() as (gateway, api):
        with patch.object(gateway.follower, "now_s", lambda: meeting.stored.closes_at + 999):
            assert (await results(api, state="closed"))["waiting_for"] == []
