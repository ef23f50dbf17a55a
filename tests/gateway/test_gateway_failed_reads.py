"""A read that fails must neither decide an accepted vote's fate, nor make a result wait."""

import asyncio
import time
from pathlib import Path

import pytest

from gateway.config import ValidatorCallsConfig
from light.following.pool import NoValidator
from tests.support.gateway.meetings import change, results
from tests.support.gateway.network import until
from tests.support.gateway.two_gateways import Site, two_sites
from tests.support.harness.fake_time import on_fake_time

pytestmark = pytest.mark.slow


async def start(*sites: Site) -> None:
    for site in sites:
        await site.start(rpc=ValidatorCallsConfig(probe_interval_ms=2_000))


async def create(site: Site, **fields: object) -> None:
    body = {"election_id": 1, "title": "Board", "options": ["Ada", "Bo"], **fields}
    assert (await site.api.post("/api/elections", body, Prefer="wait=20")).status_code == 201


async def anchor_becomes(site: Site, batch_id: object, status: str) -> None:
    async with asyncio.timeout(20):
        while (await site.api.get(f"/v1/anchor/{batch_id}")).json()["status"] != status:  # noqa: ASYNC110
            await asyncio.sleep(0.1)


async def no_agreement(*_: object) -> None:
    """`revert_data` at a gateway that reaches one of four validators. That is enough to send, and to follow blocks."""
    raise NoValidator("too few validators agree on why a call fails")


@on_fake_time
async def test_an_early_close_is_not_taken_for_an_extension_while_proofs_fail(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, other, site):
        await start(other, site)
        await create(other, closes_at=int(time.time()) + 86_400)
        await results(site.api, state="open")
        await until(lambda: 1 in site.gateway._state.ends, "it knows the planned end")
        for proxy in site.proxies:
            proxy.tamper = lambda method, told: None if method == "eth_getProof" else told
        assert (await change(other.api, "close")).status_code == 200
        await asyncio.sleep(5)
        for proxy in site.proxies:
            proxy.tamper = None
        await results(other.api, delivery="complete")


@pytest.mark.parametrize("revote", [False, True])
@pytest.mark.usefixtures("blind_acceptance")
@on_fake_time
async def test_a_new_vote_is_not_taken_for_a_retry_while_its_election_is_unread(tmp_path: Path, revote: bool) -> None:
    async with two_sites(tmp_path) as (_, other, site):
        await start(other, site)
        await site.cut_off()
        await create(other, revote=revote)
        assert (await site.api.vote("ann", 0, transaction_id="first", wait=0)).status_code == 202
        await asyncio.sleep(1)
        if revote:
            assert (await other.api.vote("ann", 1, transaction_id="second", wait=20)).status_code == 200
        await asyncio.sleep(1)
        assert (await site.api.vote("ann", 0, transaction_id="last", wait=0)).status_code == 503
        await site.catch_up()
        assert (await site.api.vote("ann", 0, transaction_id="last", wait=20)).status_code == 200
        assert [option["count"] for option in (await results(site.api))["results"]] == [1, 0]
        status = await site.api.get("/api/votes/transaction-status", election_id=1, transaction_id="last")
        assert status.json()["status"] == "confirmed"


@on_fake_time
async def test_a_removal_loses_no_record_although_no_validator_explains_their_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site)
        await create(site)
        monkeypatch.setattr(site.gateway.chain, "revert_data", no_agreement)
        await site.cut_off()
        assert (await site.api.vote("ann", wait=0)).status_code == 202
        anchor = {"batch_id": "00000000-0000-0000-0000-000000000007", "merkle_root": "ab" * 32, "product_count": 7}
        assert (await site.api.post("/v1/anchor", anchor)).status_code == 202
        await until(lambda: site.gateway.sender.in_flight_count == 2, "both are signed")
        network.vote_on_gateway(site.address, False)
        site.reach(3)
        await until(lambda: site.gateway.outbox.delivery.held_count == 1, "the vote is held", 20)
        await anchor_becomes(site, anchor["batch_id"], "failed")
        network.vote_on_gateway(site.address, True)
        await site.catch_up()
        await results(site.api, total=1)
        await anchor_becomes(site, anchor["batch_id"], "completed")


@on_fake_time
async def test_backdating_rejects_no_ballot_although_no_validator_explains_its_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site)
        await create(site, opens_at=int(time.time()) + 5)
        monkeypatch.setattr(site.gateway.chain, "revert_data", no_agreement)
        network.mining = False
        await asyncio.sleep(5)
        assert (await site.api.vote("ann", wait=0)).status_code == 202
        for _ in range(6):
            await until(lambda: len(network.node.mempool), "the ballot is sent again")
            network.node.mine(network.node.chain.head.timestamp)
        network.mining = True
        await results(site.api, total=1)


@on_fake_time
async def test_a_ballot_that_misses_the_end_is_counted_as_such_although_no_validator_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two_sites(tmp_path) as (_, other, site):
        await start(other, site)
        await create(other, delivery_grace_s=2)
        await site.catch_up()
        await results(site.api)
        await site.cut_off()
        monkeypatch.setattr(site.gateway.chain, "revert_data", no_agreement)
        assert (await site.api.vote("ann", wait=0)).status_code == 202
        await change(other.api, "close")
        await results(other.api, delivery="timed-out")
        await site.catch_up()
        assert +site.gateway.ballots.rejected == {"election-closed": 1}
