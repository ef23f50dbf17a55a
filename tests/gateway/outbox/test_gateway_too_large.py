"""Validators, or proxies before them, that refuse requests or responses as too large."""

import asyncio
import base64
import uuid
from pathlib import Path
from typing import Any

import pytest

from gateway.config import BatchConfig, ValidatorCallsConfig
from gateway.outbox.sender import SIZE_LIMIT_S
from node.mempool.pool import MempoolLimits
from node.rpc.dispatch import Dispatcher
from node.rpc.jsonrpc import RpcError
from node.rpc.limits import Limits
from tests.support.gateway.network import until
from tests.support.gateway.two_gateways import Site, two_sites
from tests.support.harness.fake_time import on_fake_time

pytestmark = pytest.mark.slow

SEALED = base64.b64encode(bytes(range(250)) * 8).decode()
LIMIT_BYTES = 100_000
SMALL_BATCHES = BatchConfig(ballots_max=10)


async def start(site: Site, batch: BatchConfig = SMALL_BATCHES) -> None:
    await site.start(batch=batch, rpc=ValidatorCallsConfig(probe_interval_ms=2_000))
    election = {"election_id": 1, "title": "Board", "options": ["Ada", "Bo"]}
    assert (await site.api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
    assert (await site.api.vote("first", wait=20)).status_code == 200


async def pile_up(site: Site, name: str, count: int = 100) -> None:
    """Let votes wait during an outage, and end the outage. Ten votes take 41 kB in JSON-RPC."""
    await site.cut_off()
    votes = [{"election_id": 1, "voter_id": f"{name}-{number}", "encrypted_vote": SEALED} for number in range(count)]
    response = await site.api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=0")
    assert response.json()["summary"]["pending"] == count
    await asyncio.sleep(1)
    site.reach(3)


async def limits_met(site: Site) -> str:
    conditions = (await site.api.get("/ready")).json()["conditions"]
    return " ".join(one["message"] for one in conditions if one["code"] == "validator-limit")


@pytest.mark.parametrize("limit", [{"batch_items_max": 100}, {"batch_items_max": 1}, {"json_values_max": 300}], ids=str)
@on_fake_time
async def test_a_backlog_of_anchors_passes_a_nodes_limit(tmp_path: Path, limit: dict[str, Any]) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await network.serve_with(Limits(**limit), site.proxies)
        await start(site)
        await site.cut_off()
        for number in range(1, 121):
            anchor = {"batch_id": str(uuid.UUID(int=number)), "merkle_root": "ab" * 32, "product_count": 1}
            (await site.api.post("/v1/anchor", anchor)).raise_for_status()
        await site.catch_up()
        assert (await site.api.get("/log/anchors/head")).json()["log"]["size"] == 120
        assert await site.gateway.chain.reported_elections_with(dict.fromkeys(range(120), bytes(32))) == []
        assert (await site.api.get(f"/v1/anchor/{uuid.UUID(int=121)}")).status_code == 404


@on_fake_time
async def test_blocks_and_leaves_are_read_in_smaller_pages(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, reader):
        await network.serve_with(Limits(response_bytes_max=LIMIT_BYTES), reader.proxies)
        await start(site)
        await reader.start()
        await reader.catch_up()
        await reader.cut_off()
        for name in "abcde":
            await pile_up(site, name, 10)
            await site.catch_up()
        await reader.catch_up()
        assert 1 < len((await reader.api.get("/log/1/leaves", **{"from": 0})).json()["leaves"]) < 51


@on_fake_time
async def test_a_block_that_is_too_large_alone_is_a_condition_that_names_the_setting(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await network.serve_with(Limits(response_bytes_max=LIMIT_BYTES), site.proxies)
        await start(site)
        await pile_up(site, "voter")
        await asyncio.sleep(15)
        assert "response_bytes_max" in await limits_met(site)
        assert "response_bytes_max" in caplog.text
        await network.serve_with(Limits(), site.proxies)
        await site.catch_up()
        assert not await limits_met(site)


@pytest.mark.parametrize("error", [(-32002, "request timed out"), (-32003, "response too large")], ids=str)
@on_fake_time
async def test_no_ballot_is_rejected_because_of_a_nodes_limit(tmp_path: Path, error: tuple[int, str]) -> None:
    async def refuse(*_: object) -> None:
        raise RpcError(*error)

    async with two_sites(tmp_path) as (network, site, _):
        await start(site)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Dispatcher, "_call_bulk", refuse)
            assert (await site.api.vote("second", wait=20)).json()["status"] == "pending"
        await site.catch_up()
        assert network.node.chain.ballots_count == 2


@on_fake_time
async def test_a_timeout_that_no_work_fits_into_is_raised(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    call = Dispatcher._call

    async def prove_slowly(dispatcher: Dispatcher, request: Any, deadline_s: float) -> object:
        if request.method == "eth_getProof":
            await asyncio.sleep(0.3)
        return await call(dispatcher, request, deadline_s)

    async with two_sites(tmp_path) as (_, site, _):
        await site.start(rpc=ValidatorCallsConfig(timeout_ms=50))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Dispatcher, "_call", prove_slowly)
            election = {"election_id": 1, "title": "Board", "options": ["Ada", "Bo"]}
            assert (await site.api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
            assert (await site.api.vote("first", wait=20)).status_code == 200
        assert "is unreachable" not in caplog.text
        assert "rpc.timeout_ms = 50 is too low" in caplog.text


@on_fake_time
async def test_requests_shrink_until_they_fit_and_grow_again(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site)
        for proxy in site.proxies:
            proxy.body_bytes_max = LIMIT_BYTES
        await pile_up(site, "early")
        await site.catch_up()
        assert network.node.chain.ballots_count == 101
        assert "or a proxy before it, refused a request of" in caplog.text
        assert "returned status 413" not in caplog.text, "no validator was taken for unhealthy"

        for proxy in site.proxies:
            proxy.body_bytes_max = 10 * LIMIT_BYTES
        await asyncio.sleep(SIZE_LIMIT_S)
        await pile_up(site, "late")
        await site.catch_up()
        assert max(proxy.largest_bytes for proxy in site.proxies) > LIMIT_BYTES


# aiohttp warns of each body over 1 MiB. Only pytest makes that an error, which would keep the request from being sent.
@pytest.mark.filterwarnings("ignore:Sending a large body:ResourceWarning")
@on_fake_time
async def test_the_default_batches_pass_a_limit_of_one_mebibyte(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site, BatchConfig())
        for proxy in site.proxies:
            proxy.body_bytes_max = 1 << 20
        await pile_up(site, "voter", 800)
        await site.catch_up()
        assert network.node.chain.ballots_count == 801
        assert "Smaller requests follow" in caplog.text


@on_fake_time
async def test_one_validators_limit_does_not_shrink_the_requests_to_others(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site)
        site.proxies[0].body_bytes_max = 20_000
        network.mining = False
        await pile_up(site, "voter")
        await until(lambda: all(proxy.largest_bytes > LIMIT_BYTES for proxy in site.proxies[1:]), "the others get all")
        await asyncio.sleep(10)
        assert (await site.api.get("/ready")).json()["cause"] != "too_large"
        network.mining = True
        await site.catch_up()
        assert network.node.chain.ballots_count == 101


@on_fake_time
async def test_a_transaction_that_is_too_large_alone_waits_and_is_named(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site)
        for proxy in site.proxies:
            proxy.body_bytes_max = 20_000
        await pile_up(site, "voter")
        await asyncio.sleep(15)
        ready = (await site.api.get("/ready")).json()
        assert (ready["level"], ready["cause"], ready["journal_depth"]) == (3, "too_large", 100)
        assert "It had one transaction" in caplog.text
        assert "body_bytes_max" in await limits_met(site)

        for proxy in site.proxies:
            proxy.body_bytes_max = LIMIT_BYTES
        await site.catch_up()
        assert network.node.chain.ballots_count == 101


@on_fake_time
async def test_a_backlog_passes_a_small_mempool_which_a_condition_names(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, _):
        await start(site, BatchConfig(ballots_max=1))
        network.node.mempool._limits = MempoolLimits(transactions_max=5)
        network.node.mempool.set_members({site.gateway.address})
        await site.cut_off()
        votes = [{"election_id": 1, "voter_id": f"voter-{number}", "choice": 0} for number in range(600)]
        (await site.api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=0")).raise_for_status()
        site.reach(3)
        await asyncio.sleep(10)
        assert "transactions_max in [mempool]" in await limits_met(site)
        await until(lambda: site.gateway.outbox.pending_count == 0, "all are delivered", 60)
        assert not await limits_met(site)
