"""The fate of records and results when gateways are voted out and in, start far behind, or learn of a close."""

import asyncio
import time
import uuid
from pathlib import Path
from typing import Any

import pytest

from gateway.config import ValidatorCallsConfig
from gateway.health import catching_up
from tests.support.gateway.meetings import change, results
from tests.support.gateway.network import Network, until
from tests.support.gateway.two_gateways import KEYS, Site, three_sites, two_sites
from tests.support.harness.fake_time import on_fake_time

pytestmark = pytest.mark.slow
on_both_networks = pytest.mark.parametrize("closed", [False, True])

BATCH = str(uuid.UUID(int=7))
ANCHOR = {"batch_id": BATCH, "merkle_root": "ab" * 32, "product_count": 7}
ELECTION = {"election_id": 1, "title": "Board", "options": ["Ada", "Bo"]}


async def start(*sites: Site) -> None:
    for site in sites:
        await site.start(rpc=ValidatorCallsConfig(probe_interval_ms=2_000))


async def create(site: Site, **fields: object) -> None:
    assert (await site.api.post("/api/elections", ELECTION | fields, Prefer="wait=20")).status_code == 201


async def vote(site: Site, voter: str, election: int = 1, wait: float = 0) -> int:
    return (await site.api.vote(voter, election_id=election, transaction_id=voter, wait=wait)).status_code


async def status(site: Site, voter: str, election: int = 1) -> dict[str, Any]:
    return dict(
        (await site.api.get("/api/votes/transaction-status", election_id=election, transaction_id=voter)).json()
    )


@on_both_networks
@on_fake_time
async def test_a_removed_gateway_refuses_new_records_even_after_a_kill_in_an_outage(
    tmp_path: Path, closed: bool
) -> None:
    async with two_sites(tmp_path, closed=closed) as (network, site, _):
        await start(site)
        await create(site)
        await create(site, election_id=2, registrars=[site.address])
        assert await vote(site, "ann", wait=20) == 200
        network.vote_on_gateway(site.address, False)
        await asyncio.sleep(0.1)
        assert await vote(site, "bob", 2, wait=20) == (403 if closed else 200)
        for _ in range(2):
            assert await vote(site, "bob") == 403
            assert (await site.api.post("/v1/anchor", ANCHOR)).json()["code"] == "not-gateway"
            assert (await change(site.api, "close", wait=0)).json()["code"] == "not-registrar"
            created = await site.api.post("/api/elections", ELECTION | {"election_id": 3}, Prefer="wait=0")
            assert created.json()["code"] == "not-allowed-to-create"
            site.reach(0)
            await site.kill()
            await start(site)
        assert await vote(site, "bob", 9) == 503
        network.vote_on_gateway(site.address, True)
        await site.catch_up()
        assert await vote(site, "bob", wait=20) == 200


@on_both_networks
@pytest.mark.parametrize("where", ["journal", "flight", "mempool"])
@on_fake_time
async def test_accepted_records_wait_until_their_gateway_is_back(tmp_path: Path, closed: bool, where: str) -> None:
    async with two_sites(tmp_path, closed=closed) as (network, site, _):
        await start(site)
        await create(site)
        await create(site, election_id=2, registrars=[site.address])
        network.mining = False
        if where != "mempool":
            await site.cut_off()
        assert [await vote(site, voter) for voter in ("ann", "bob")] == [202, 202]
        assert (await site.api.post("/v1/anchor", ANCHOR)).status_code == 202
        assert (await change(site.api, "close", wait=0)).status_code == 202
        await asyncio.sleep(1)
        if where == "journal":
            await site.kill()
        network.vote_on_gateway(site.address, False)
        network.mining = True
        site.reach(3)
        if where == "journal":
            await start(site)
        await asyncio.sleep(10)
        sent = len(network.node.submissions)
        await asyncio.sleep(40)
        assert len(network.node.submissions) == sent, "nothing is sent again"
        ready = (await site.api.get("/ready")).json()
        assert (ready["level"], ready["cause"]) == (3, "undelivered")
        assert ready["journal_depth"] == 3, "only the close is rejected"
        assert (await site.api.get(f"/v1/anchor/{BATCH}")).json()["status"] == "failed"
        assert closed or await vote(site, "cy", 2, site.gateway.waits.default_s()) == 200, (
            "held records block no others"
        )
        network.vote_on_gateway(site.address, True)
        await site.catch_up()
        await results(site.api, total=2, state="open")
        assert (await site.api.get(f"/v1/anchor/{BATCH}")).json()["status"] == "completed"


@on_both_networks
@pytest.mark.parametrize("end", ["close", "cancel"])
@pytest.mark.usefixtures("blind_acceptance")
@on_fake_time
async def test_held_ballots_are_rejected_once_they_cannot_count(tmp_path: Path, closed: bool, end: str) -> None:
    async with two_sites(tmp_path, closed=closed) as (network, site, other):
        await start(site, other)
        await site.cut_off()
        await create(other)
        await create(other, election_id=2, registrars=[other.address])
        for voter, election in (("ann", 1), ("copied", 1), ("ann", 2), ("ann", 3)):
            assert await vote(site, voter, election) == 202
        assert await vote(other, "copied", wait=20) == 200
        network.vote_on_gateway(site.address, False)
        site.reach(3)
        await until(lambda: site.gateway.outbox.pending_count == 2, "two ballots can never count")
        assert [(await status(site, "ann", id_))["code"] for id_ in (2, 3)] == ["not-registrar", "unknown-election"]
        await change(other.api, end)
        await site.catch_up()
        assert (await status(site, "ann"))["code"] == "election-not-open"
        assert (await status(site, "copied"))["status"] == "confirmed"


@pytest.mark.parametrize("how", ["voted out", "marked as a client", "while stopped", "before the upgrade"])
@on_fake_time
async def test_a_result_that_waits_for_nobody_ends(tmp_path: Path, how: str) -> None:
    async with two_sites(tmp_path) as (network, site, dead):
        await start(site)
        await create(site)
        await change(site.api, "close")
        await results(site.api, waiting_for_gateways=[dead.address])
        await asyncio.sleep(3)
        if how == "before the upgrade":
            del site.gateway._state.ends[1]
        if how in ("while stopped", "before the upgrade"):
            await site.stop()
        if how == "marked as a client":
            network.node.include(network.node.call_contract(KEYS[1], "Elections", "markClient", True))
        else:
            network.vote_on_gateway(dead.address, False)
        if not site.is_up:
            await start(site)
        height = network.node.chain.head.number
        if how != "before the upgrade":
            await until(lambda: network.node.chain.head.number > height, "it acts although nobody asks for results")
        await results(site.api, state="closed", delivery="complete")
        await until(lambda: not site.gateway.endings.awaited and not site.gateway._state.ends, "the watch ends")


@on_both_networks
@on_fake_time
async def test_a_gateway_that_is_voted_in_during_the_grace_reports_too(tmp_path: Path, closed: bool) -> None:
    async with three_sites(tmp_path, members=2, closed=closed) as (network, (site, late, new)):
        await start(site, new)
        await create(site)
        await change(site.api, "close")
        await asyncio.sleep(5)
        network.vote_on_gateway(new.address, True)
        await start(late)
        await results(site.api, delivery="complete")


def serve_blocks_up_to(site: Site, network: Network, height: int) -> None:
    served = {"0x" + block.header.encoded.hex() for block in map(network.node.chain.block, range(height + 1)) if block}

    def tamper(method: str, told: Any) -> Any:
        return [block for block in told if block["header"] in served] if method == "poa_getBlocks" else told

    for proxy in site.proxies:
        proxy.tamper = tamper


@pytest.mark.parametrize("end", ["caught up", "timeout", "no quorum"])
@pytest.mark.usefixtures("blind_acceptance")
@on_fake_time
async def test_a_gateway_that_starts_far_behind_is_not_ready(tmp_path: Path, end: str) -> None:
    async with two_sites(tmp_path) as (network, other, site):
        await start(other)
        await create(other)
        serve_blocks_up_to(site, network, network.node.chain.head.number)
        await change(other.api, "close")
        await other.stop()
        network.go_on(2 * catching_up.FAR_HEIGHTS)
        site.reach(0)
        await start(site)
        assert await vote(site, "earlier") == 202
        await site.stop()
        site.reach(3)
        await start(site)
        ready = await site.api.get("/ready")
        assert ready.status_code == 503
        assert "starting" in [condition["code"] for condition in ready.json()["conditions"]], "`psephos start` waits"
        shown = await results(site.api)
        assert (shown["state"], shown["stale"]) == ("open", True)
        assert [await vote(site, "ann"), await vote(site, "ann", 2), await vote(site, "earlier")] == [503, 503, 202]
        if end == "caught up":
            for proxy in site.proxies:
                proxy.tamper = None
        elif end == "no quorum":
            site.reach(1)
        await until(lambda: not site.gateway.catch_up.is_on, end, catching_up.CATCH_UP_S if end == "timeout" else 5)
        assert await vote(site, "ann") == (409 if end == "caught up" else 202)
        assert (await site.api.get("/ready")).status_code == 200


@on_fake_time
async def test_one_validators_height_does_not_make_a_gateway_unready(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, site, _):
        site.proxies[0].tamper = lambda method, told: told | {"height": hex(999)} if method == "poa_status" else told
        await start(site)
        assert (await site.api.get("/ready")).status_code == 200


@pytest.mark.parametrize("end", ["close", "cancel"])
@on_fake_time
async def test_other_gateways_refuse_votes_as_soon_as_they_have_the_closing_block(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    monkeypatch.setattr("gateway.elections.endings.INTERVAL_S", 60)  # no periodic read comes to the rescue
    async with two_sites(tmp_path) as (_, other, site):
        await start(other, site)
        await create(other)
        assert await vote(site, "ann", wait=20) == 200
        assert (await change(other.api, end)).status_code == 200
        await asyncio.sleep(0.02)
        assert await vote(site, "bob") == 409


@on_fake_time
async def test_the_last_proven_state_serves_without_delay_while_a_refresh_fails(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, other, site):
        await start(other, site)
        await create(other)
        assert await vote(site, "ann", wait=20) == 200
        for proxy in site.proxies:
            proxy.tamper = lambda method, told: None if method == "eth_getProof" else told
        await change(other.api, "close")
        network.vote_on_gateway(other.address, False)
        assert await site.gateway.follower.wait_for(network.node.chain.head.number, 1)
        began_s = time.monotonic()
        assert await vote(site, "bob") == 202
        assert (await site.api.vote("cy", 7, wait=0)).status_code == 422, "the election is still known"
        assert time.monotonic() - began_s < 0.05, "on fake time"
