"""A `close` waits until a final block has reached the second of its request, and no block sets a gateway's clock."""

import asyncio
import itertools
import time
from pathlib import Path

import pytest

from chain.contracts.elections import storage
from gateway.config import ValidatorCallsConfig
from light.following.follower import CLOCK_SKEW_S_MAX
from psephos.helpers.rewinding import rewind_gateway
from tests.support.fake_time import on_fake_time
from tests.support.gateway_meetings import answer, change, create, results
from tests.support.gateway_network import Network, gateway_files, until
from tests.support.two_gateways import Site, three_sites, two_sites

pytestmark = pytest.mark.slow

RPC = ValidatorCallsConfig(probe_interval_ms=2_000)
ADA = [[0], []]
IDLE_S = 20  # more than `closeAt` makes up for


def closes_at(network: Network) -> int:
    return storage.require_election(network.node.chain.state(), 1).closes_at


async def open_election_on_a_backdating_chain(network: Network, site: Site, **fields: object) -> None:
    await site.start(rpc=RPC)
    await create(site.api, closes_at=0, **fields)
    await asyncio.sleep(IDLE_S)
    network.backdating = itertools.repeat(True)


async def assert_held_until(network: Network, asked_at: int) -> None:
    network.node.mine(asked_at - 1)
    await asyncio.sleep(2)
    assert not closes_at(network)
    network.node.mine(asked_at)
    await until(lambda: closes_at(network), "the close is final")
    assert closes_at(network) == asked_at


@pytest.mark.parametrize("rules", [1, 2])
@on_fake_time
async def test_a_held_close_keeps_its_time_and_its_turn_and_delays_nothing_else(tmp_path: Path, rules: int) -> None:
    async with two_sites(tmp_path, rules=rules) as (network, site, _):
        await open_election_on_a_backdating_chain(network, site)
        asked_at = int(time.time())
        for _ in range(2):
            assert (await change(site.api, "close", wait=1.5)).status_code == 202
        assert (await change(site.api, "cancel", wait=1)).status_code == 202
        await site.kill()
        await site.start(rpc=RPC)
        assert (await change(site.api, "close", wait=1)).status_code == 202
        assert site.gateway.outbox.pending_count == 2
        assert (await answer(site.api, "ann", ADA, wait=0.2)).status_code == 200
        await create(site.api, election_id=2, closes_at=0)
        await assert_held_until(network, asked_at)
        await site.catch_up()
        await results(site.api, state="delivering", total=1)


@on_fake_time
async def test_a_rewound_close_is_held_again(tmp_path: Path) -> None:
    async with three_sites(tmp_path, members=1) as (network, _):
        async with network.gateway(rpc=RPC) as (_, api):
            shared = (await create(api, closes_at=0))["block_number"]
            await asyncio.sleep(IDLE_S)
            asked_at = int(time.time())
            assert (await change(api, "close")).status_code == 200
        await network.lose_blocks(shared)
        network.go_on(5)
        await asyncio.sleep(5)
        await rewind_gateway(network.config("gateway", **gateway_files(network)), apply=True)
        network.backdating = itertools.repeat(True)
        async with network.gateway(rpc=RPC):
            await assert_held_until(network, asked_at)


@on_fake_time
async def test_a_close_by_a_clock_that_is_far_ahead_is_not_held_for_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two_sites(tmp_path) as (_, site, _):
        await site.start(rpc=RPC)
        await create(site.api, closes_at=0)
        monkeypatch.setattr(site.gateway.follower, "now_s", lambda: time.time() + 86_400)
        assert (await change(site.api, "close", wait=CLOCK_SKEW_S_MAX + 5)).status_code == 200


@on_fake_time
async def test_backdated_blocks_do_not_set_a_gateways_clock(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, new):
        await open_election_on_a_backdating_chain(network, site)
        await new.start(rpc=RPC)
        for number in range(IDLE_S):  # also not by a second for each block
            assert (await answer(new.api, f"voter-{number}", ADA)).status_code == 200
            assert site.gateway.follower.now_s() == new.gateway.follower.now_s() == time.time()


@on_fake_time
async def test_a_gateway_follows_the_validators_when_their_clocks_are_corrected(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, site, _):
        wrong = {"timestamp": hex(int(time.time()) + 3_600)}
        for proxy in site.proxies:
            proxy.tamper = lambda method, told: told | wrong if method == "eth_getBlockByNumber" else told
        await site.start(rpc=RPC)
        assert site.gateway.follower.now_s() > time.time() + 3_000
        for proxy in site.proxies[1:]:
            proxy.tamper = None
        await until(lambda: site.gateway.follower.now_s() == time.time(), "the clocks are read again", 15)


@on_fake_time
async def test_a_backdated_block_does_not_delay_a_ballot_beyond_the_grace(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await open_election_on_a_backdating_chain(network, site, revote=True, delivery_grace_s=3)
        network.backdating = iter([True])
        assert (await answer(site.api, "ann", ADA, "t1", wait=0.1)).status_code == 202
        await change(site.api, "close")
        assert (await results(site.api, preliminary=False))["total"] == 1
