"""A `close` waits until a final block has reached the second of its request, and no block sets a gateway's clock."""

import asyncio
import itertools
import time
from pathlib import Path
from typing import Any

import pytest

from chain.contracts.elections import storage
from gateway.config import ValidatorCallsConfig
from light.checking.records import election_call, placeholder_call
from psephos.helpers.rewinding import rewind_gateway
from tests.support.gateway.meetings import answer, change, create, results
from tests.support.gateway.network import Network, ValidatorProxy, gateway_files, until
from tests.support.gateway.two_gateways import Site, three_sites, two_sites
from tests.support.harness.fake_time import on_fake_time, set_all_clocks
from tests.support.node.lone_node import ALICE

pytestmark = pytest.mark.slow

RPC = ValidatorCallsConfig(probe_interval_ms=2_000)
ADA = [[0], []]
IDLE_S = 20  # more than `closeAt` makes up for
RELEASED_WITHIN_S = 30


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


@pytest.mark.parametrize("rules", [1, 2])
@on_fake_time
async def test_a_close_by_a_clock_that_is_far_ahead_is_not_held_for_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rules: int
) -> None:
    async with two_sites(tmp_path, rules=rules) as (_, site, _):
        await site.start(rpc=RPC)
        await create(site.api, closes_at=0, revote=True)
        monkeypatch.setattr(site.gateway.follower, "now_s", lambda: time.time() + 86_400)
        assert (await change(site.api, "close", wait=RELEASED_WITHIN_S)).status_code == 200


@on_fake_time
async def test_a_close_that_is_far_ahead_is_released_although_each_block_takes_longer_than_a_reading_of_the_clocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await site.start(rpc=RPC)
        await create(site.api, closes_at=0)
        network.mining = False
        monkeypatch.setattr(site.gateway.follower, "now_s", lambda: time.time() + 86_400)
        assert (await change(site.api, "close", wait=0)).status_code == 202
        for _ in range(4):
            proposed_at = int(time.time())
            await asyncio.sleep(15)
            network.node.mine(proposed_at)
        assert closes_at(network)


@pytest.mark.parametrize(("rules", "back_s", "restarts"), [(1, 60, False), (2, 3_600, False), (2, 3_600, True)])
@on_fake_time
async def test_a_close_is_sent_soon_after_all_clocks_were_set_back(
    tmp_path: Path, rules: int, back_s: int, restarts: bool
) -> None:
    async with two_sites(tmp_path, rules=rules) as (network, site, other):
        await site.start(rpc=RPC)
        await other.start(rpc=RPC)
        await create(site.api, closes_at=0, revote=rules > 1)
        assert (await answer(site.api, "ann", ADA, "t1")).status_code == 200
        set_all_clocks(-back_s)
        await asyncio.sleep(5)
        assert (await answer(other.api, "bob", ADA, "t2")).status_code == 200
        assert (await change(site.api, "close", wait=0)).status_code == 202
        assert (await change(site.api, "cancel", wait=0)).status_code == 202
        if restarts:
            await site.kill()
            await site.start(rpc=RPC)
        await until(lambda: closes_at(network), "the close is final", RELEASED_WITHIN_S)
        await results(site.api, state="closed", delivery="complete", total=2)
        assert site.gateway.outbox.pending_count == 0
        assert (await answer(other.api, "cy", ADA, "t3")).status_code == 409


@pytest.mark.parametrize(("rules", "asked_after_s", "is_held"), [(2, 0, False), (2, 2, False), (1, 2, True)])
@on_fake_time
async def test_a_close_keeps_a_pending_ballot_that_is_dated_after_it_because_the_clocks_were_set_back(
    tmp_path: Path, rules: int, asked_after_s: int, is_held: bool
) -> None:
    """Version 1 of the rules cannot put the end after its block. There, the close waits for its second."""
    async with two_sites(tmp_path, rules=rules) as (network, site, slow):
        await site.start(rpc=RPC)
        await slow.start(rpc=RPC)
        await create(site.api, closes_at=0, revote=True)
        assert (await answer(slow.api, "ann", ADA, "t1")).status_code == 200
        set_all_clocks(-90)
        await asyncio.sleep(5)
        stands_at = network.node.chain.head.timestamp
        for proxy in slow.proxies:
            proxy.drops_transactions = True
        await until(lambda: slow.gateway.follower.now_s() > stands_at + 8, "its time has run ahead of the chain", 15)
        assert (await answer(slow.api, "bob", ADA, "t2", wait=0)).status_code == 202
        asked_at = stands_at + asked_after_s
        await until(lambda: int(site.gateway.follower.now_s()) == asked_at, "its time has fallen back", 15)
        assert (await change(site.api, "close", wait=RELEASED_WITHIN_S)).status_code == (202 if is_held else 200)
        for proxy in slow.proxies:
            proxy.drops_transactions = False
        await until(lambda: closes_at(network) and not slow.gateway.outbox.pending_count, "both are final", 90)
        assert not slow.gateway.ballots.rejected["too-late"]
        await results(site.api, state="closed", delivery="complete", total=2)


def tell_pending_timestamp(proxy: ValidatorProxy, timestamp: int) -> None:
    told = {"timestamp": hex(timestamp)}
    proxy.tamper = lambda method, block: block | told if method == "eth_getBlockByNumber" else block


@on_fake_time
async def test_one_validator_cannot_keep_a_close_held(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        tell_pending_timestamp(site.proxies[0], int(time.time()) + 86_400)
        await site.start(rpc=RPC)
        await create(site.api, closes_at=0)
        set_all_clocks(-3_600)
        await asyncio.sleep(5)
        assert (await change(site.api, "close", wait=RELEASED_WITHIN_S)).status_code == 200
        assert closes_at(network)


@pytest.mark.parametrize("running_count", [0, 1, 3])
@on_fake_time
async def test_neither_an_outage_nor_one_validator_releases_a_close(tmp_path: Path, running_count: int) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await open_election_on_a_backdating_chain(network, site)
        tell_pending_timestamp(site.proxies[0], network.node.chain.head.timestamp)
        network.lose_quorum(running_count)
        await asyncio.sleep(IDLE_S)  # so the last readings of those that are down are older than the request
        asked_at = int(time.time())
        assert (await change(site.api, "close", wait=0)).status_code == 202
        await asyncio.sleep(2 * RELEASED_WITHIN_S)
        network.regain_quorum()
        await asyncio.sleep(5)
        await assert_held_until(network, asked_at)


@on_fake_time
async def test_a_close_by_a_clock_within_the_tolerance_waits_for_its_own_second(tmp_path: Path) -> None:
    async with two_sites(tmp_path, rules=1) as (network, site, _):
        site.clock.ahead_s = 9
        await site.start(rpc=RPC)
        await create(site.api, closes_at=0)
        await asyncio.sleep(5)  # the validators' clocks are next read while the close is held
        asked_at = int(time.time()) + 9
        assert (await change(site.api, "close")).status_code == 200
        assert closes_at(network) >= asked_at


@on_fake_time
async def test_a_close_leaves_no_failed_transaction_and_the_explorer_explains_placeholders(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await site.start(rpc=RPC)
        created = (await create(site.api, closes_at=0))["block_number"]
        await asyncio.sleep(2)
        assert (await change(site.api, "close")).status_code == 200
        await site.catch_up()

        async def shown_after(height: int) -> list[dict[str, Any]]:
            heights = range(height + 1, network.node.chain.head.number + 1)
            blocks = [(await site.api.get(f"/api/blocks/{number}")).json() for number in heights]
            return [transaction for block in blocks for transaction in block["contents"]]

        shown = await shown_after(created)
        assert all(transaction["succeeded"] for transaction in shown)
        assert shown[0]["to"] == shown[0]["sender"] == site.address
        assert shown[0]["says"].startswith("An empty transfer")

        await asyncio.sleep(2)
        before = network.node.chain.head.number
        calls = placeholder_call(1), election_call("delivered", 1, 1)
        network.node.include(*(network.node.sign(ALICE, call.to, call.data) for call in calls))
        await site.catch_up()
        placeholder, other = await shown_after(before)
        assert not placeholder["succeeded"]
        assert placeholder["says"].startswith("A placeholder, which fails on purpose")
        assert other["says"] == "A call that was refused"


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
