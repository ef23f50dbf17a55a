"""A caller can wait for an election's results, instead of asking again and again."""

import asyncio
from typing import Any, cast

import pytest

from gateway.messages.responses import Results
from gateway.votes.results import is_settled
from tests.support.gateway.network import Caller, Network
from tests.support.gateway.scenes import on_two_gateways
from tests.support.gateway.two_gateways import Site

FOR_EVER_S = 300  # longer than the tests' HTTP client waits


async def final(api: Caller, wait_s: float = FOR_EVER_S, election: int = 1) -> Any:
    headers = {"Prefer": f"wait={wait_s}"}
    return (await api.get("/api/votes/results", election_id=election, final="true", headers=headers)).json()


@pytest.mark.slow
@pytest.mark.parametrize(("end", "state"), [("close", "closed"), ("cancel", "cancelled")])
async def test_the_response_comes_when_the_election_has_ended(network: Network, end: str, state: str) -> None:
    async with network.gateway(limits={"wait_s_max": FOR_EVER_S}) as (_, api):
        assert (await final(api, election=2))["code"] == "unknown-election"
        assert (await api.get("/api/votes/results", election_id=1, final="soon")).status_code == 422
        await api.vote("ann", wait=30)
        waiting = asyncio.gather(final(api), final(api))
        assert (await final(api, 0.1))["preliminary"], "who leaves early gets what stands, and the others stay"
        await api.vote("bob", wait=30)
        await api.post(f"/api/elections/1/{end}")
        for results in (*await waiting, await final(api)):
            assert (results["state"], results["preliminary"], results["total"]) == (state, False, 2)


@on_two_gateways
async def test_nobody_waits_for_an_unknown_election_without_a_quorum(
    network: Network, first: Site, second: Site
) -> None:
    first.reach(1)
    async with asyncio.timeout(10):
        assert (await final(first.api, election=2))["code"] == "no-validator"


async def test_one_caller_too_many_is_answered_at_once_and_the_others_at_a_stop(network: Network) -> None:
    async with network.gateway(limits={"wait_s_max": FOR_EVER_S, "connections_max": 16}) as (_, api):
        await api.vote("ann", wait=30)
        calls = [asyncio.create_task(final(api)) for _ in range(3)]
        _, waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        assert len(waiting) == 2
    assert [results["state"] for results in await asyncio.gather(*calls)] == ["open"] * 3


@pytest.mark.parametrize(
    ("fields", "settled"),
    [
        ({"verified": True}, True),
        ({"verified": True, "preliminary": True}, False),
        ({"counted": True}, False),
        ({"reason": "Fewer than 5 ballots were cast."}, True),
        ({"disputed": True}, True),
        ({"state": "cancelled", "preliminary": True}, True),
    ],
)
def test_which_results_can_no_longer_change(fields: dict[str, object], settled: bool) -> None:
    assert is_settled(cast("Results", {"state": "closed", "preliminary": False, "verified": False} | fields)) is settled
