"""Elections open and close beside a Byzantine proposer, whose blocks repeat the timestamp of their parent.

That is the most that the rules allow, since timestamps never go back. The chain is idle before each attack, so the
parent is older than the 15 s that version 2 of the rules makes up for.
"""

import asyncio
import itertools
import time
from pathlib import Path
from typing import Any

import pytest

from gateway.config import ValidatorCallsConfig
from tests.support.gateway.two_gateways import Site, two_sites
from tests.support.harness.fake_time import on_fake_time

IDLE_S = 40
TURNS = {"every other block": (True, False), "two blocks of three": (True, True, False)}

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("rules", [1, 2]),
    pytest.mark.parametrize("revote", [False, True]),
]


async def start(*sites: Site) -> None:
    for site in sites:
        await site.start(rpc=ValidatorCallsConfig(probe_interval_ms=4_000))  # probes are most of the CPU time


async def create_election(first: Site, second: Site, **fields: Any) -> None:
    body = {"election_id": 1, "title": "t", "options": ["a", "b"], **fields}
    assert (await first.api.post("/api/elections", body, Prefer="wait=30")).status_code == 201
    await second.catch_up()
    assert (await second.api.get("/api/elections/1")).status_code == 200


async def accept_votes(site: Site, count: int) -> None:
    for number in range(count):
        voter = f"{site.name}-{number}"
        response = await site.api.vote(voter, transaction_id=voter, wait=0)
        assert response.status_code == 202, response.text


async def close(site: Site, wait_s: int) -> int:
    return (await site.api.post("/api/elections/1/close", Prefer=f"wait={wait_s}")).status_code


async def final_total(site: Site) -> int:
    response = await site.api.get("/api/votes/results", election_id=1, final="true", headers={"Prefer": "wait=30"})
    assert response.json()["state"] == "closed"
    return int(response.json()["total"])


@pytest.mark.parametrize("turns", TURNS)
@on_fake_time
async def test_backdated_blocks_drop_no_ballot_at_the_opening_or_at_the_close(
    tmp_path: Path, rules: int, revote: bool, turns: str
) -> None:
    async with two_sites(tmp_path, rules=rules) as (network, first, second):
        await start(first, second)
        await create_election(first, second, revote=revote, opens_at=int(time.time()) + IDLE_S)
        network.mining = False  # the proposer holds back the block that is due at the opening, until it has ballots
        await asyncio.sleep(IDLE_S)
        await accept_votes(first, 3)
        await asyncio.sleep(0.5)
        network.backdating = itertools.cycle(TURNS[turns])
        network.mining = True

        await asyncio.sleep(IDLE_S)
        await second.cut_off()
        await accept_votes(second, 5)
        network.backdating = itertools.cycle(TURNS[turns])
        assert await close(first, wait_s=30) == 200
        await second.catch_up()

        assert [await final_total(first), await final_total(second)] == [8, 8]


@on_fake_time
async def test_a_close_from_the_journal_of_a_killed_gateway_drops_no_ballot(
    tmp_path: Path, rules: int, revote: bool
) -> None:
    async with two_sites(tmp_path, rules=rules) as (network, first, second):
        await start(first, second)
        await create_election(first, second, revote=revote)
        await first.cut_off()
        await second.cut_off()
        await asyncio.sleep(IDLE_S)
        await accept_votes(first, 3)
        await accept_votes(second, 5)
        assert await close(first, wait_s=0) == 202
        await first.kill()

        network.backdating = itertools.cycle(TURNS["two blocks of three"])
        await start(first)
        await first.catch_up()
        await second.catch_up()

        assert [await final_total(first), await final_total(second)] == [8, 8]
