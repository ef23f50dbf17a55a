"""A gateway keeps the right time when its host sleeps or its clock is set, and names a deadline without new blocks."""

import asyncio
import re
import time
from pathlib import Path

import pytest

from gateway.config import ValidatorCallsConfig
from gateway.messages.timestamps import format_time
from tests.support.gateway.meetings import answer, change, create, results
from tests.support.gateway.network import until
from tests.support.gateway.two_gateways import Site, metrics, two_sites
from tests.support.harness.fake_time import on_fake_time, sleep_all_hosts

pytestmark = pytest.mark.slow

RPC = ValidatorCallsConfig(probe_interval_ms=4_000, poll_ms=10_000)
MOTION = [{"title": "Motion", "options": ["Yes", "No"]}]
YES = [[0]]
NO = [[1]]
GRACE_S = 600


async def open_election(first: Site, second: Site, **fields: object) -> None:
    await first.start(rpc=RPC)
    await second.start(rpc=RPC)
    await create(first.api, questions=MOTION, **fields)
    await second.catch_up()
    assert (await second.api.get("/api/elections/1")).status_code == 200


async def final_counts(first: Site, second: Site) -> list[int]:
    await first.catch_up()
    await second.catch_up()
    assert (await change(first.api, "close")).status_code == 200
    return [option["count"] for option in (await results(first.api, state="closed"))["results"]]


@on_fake_time
async def test_a_gateway_that_has_slept_past_the_end_refuses_votes_before_its_network_is_back(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, first, second):
        await open_election(first, second, closes_at=int(time.time()) + 9)
        first.reach(0)
        sleep_all_hosts(25)
        assert (await answer(first.api, "ann", YES, wait=0)).status_code != 202
        await first.catch_up()
        await results(first.api, state="closed", total=0)


@on_fake_time
async def test_the_newer_vote_wins_after_a_sleep(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, first, second):
        await open_election(first, second, closes_at=0, revote=True)
        first.reach(0)
        sleep_all_hosts(25)
        await asyncio.sleep(5)
        assert (await answer(second.api, "ann", YES, "older")).status_code == 200
        await asyncio.sleep(2)
        assert (await answer(first.api, "ann", NO, "newer", wait=0)).status_code == 202
        assert await final_counts(first, second) == [0, 1]


@pytest.mark.parametrize("ahead_s", [-3_600, -60, 60])
@on_fake_time
async def test_the_newer_vote_wins_after_a_gateways_clock_was_set_during_an_outage(
    tmp_path: Path, ahead_s: int
) -> None:
    async with two_sites(tmp_path) as (_, first, second):
        await open_election(first, second, closes_at=0, revote=True)
        await asyncio.sleep(20)  # the head is then too old to correct a clock
        await first.cut_off()
        first.clock.ahead_s = ahead_s
        for voter, older, newer in (("ann", second, first), ("bob", first, second)):
            assert (await answer(older.api, voter, YES, f"{voter}-older", wait=0)).status_code == 202
            await asyncio.sleep(2)
            assert (await answer(newer.api, voter, NO, f"{voter}-newer", wait=0)).status_code == 202
        assert await final_counts(first, second) == [0, 2]


async def time_left_s(site: Site, deadline: int) -> list[int]:
    """The words of the condition and of the metric on a gateway's own delivery. It must name the `deadline`."""
    conditions = (await site.api.get("/ready")).json()["conditions"]
    messages = " ".join(condition["message"] for condition in conditions if condition["code"] == "delivery-overdue")
    told = re.findall(rf"election 1 has ended.* within (\d+) s, by {re.escape(format_time(deadline))}", messages)
    gauge = rf'psephos_gateway_delivery_left_seconds{{gateway="{site.address}"}} (\d+)'
    return list(map(int, told + re.findall(gauge, await metrics(site))))


@pytest.mark.parametrize("running_count", [0, 1, 3])
@on_fake_time
async def test_each_gateway_counts_down_to_the_deadline_while_no_block_shows_the_end(
    tmp_path: Path, running_count: int
) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        end = int(time.time()) + 10
        deadline = end + GRACE_S
        await open_election(first, second, closes_at=end, delivery_grace_s=GRACE_S)
        await asyncio.sleep(3)
        network.lose_quorum(running_count)
        assert (await answer(first.api, "ann", YES, wait=0)).status_code == 202
        await asyncio.sleep(end + 20 - time.time())
        assert await time_left_s(first, deadline) == []
        for restarts in (False, True):
            if restarts:
                await first.kill()
                await first.start(rpc=RPC)
            await asyncio.sleep(15)
            for site in (first, second):  # the second holds no vote, but its silence would time the result out, too
                assert await time_left_s(site, deadline) == pytest.approx([deadline - time.time()] * 2, abs=2)
        network.regain_quorum()
        await results(first.api, state="closed", delivery="complete", total=1)
        await until(lambda: not any(site.gateway.concerns.overdue_gateways for site in (first, second)), "it is over")
