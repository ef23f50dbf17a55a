"""The warnings in a gateway's log: about the validators, and about a key that another process uses."""

import logging
from functools import partial

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from gateway.config import ValidatorConfig
from tests.support.gateway.network import Network, until
from tests.support.node.lone_node import GATEWAY_KEY


@pytest.mark.slow
async def test_an_outage_is_logged_without_voters_or_ballots(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)

    async def logged(*lines: str) -> None:
        await until(lambda: all(line in caplog.text for line in lines), f"the log has {lines}", 30)

    async with network.gateway() as (gateway, api):
        await logged("✓ validator-1 is healthy", "Validator health check: 3/3 healthy", "level 1: all validators")
        network.kill_all()
        await logged("✗ validator-3 is unreachable: ", "Validator health check: 0/3 healthy", "level 3: ")
        assert (await api.vote("a-recognisable-voter", None, encrypted_vote="§", wait=0)).status_code == 202
        network.revive_all()
        await until(lambda: not gateway.outbox.pending_count, "the vote is delivered", 30)
    assert "recognisable" not in caplog.text
    assert "§" not in caplog.text


async def test_a_validators_http_error_is_logged_with_its_status(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async def busy(_: web.Request) -> web.Response:
        return web.Response(status=503)

    app = web.Application()
    app.router.add_post("/", busy)
    async with TestServer(app) as server:
        validator = ValidatorConfig(name="validator-2", rpc_url=f"http://127.0.0.1:{server.port}")
        async with network.gateway(validators=(validator,)):
            await until(lambda: "⚠ validator-2 returned status 503" in caplog.text, "it is logged")


@pytest.mark.slow
async def test_two_processes_with_one_key_warn_and_a_restart_does_not(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (_, api):
        await api.vote("first", wait=30)
        network.mining = False
        for count in (1, 2):  # after the restart, one other transaction has both ballots
            await api.vote(f"waits-{count}", wait=0)
            await until(partial(lambda count: len(network.node.mempool) == count, count), "it is sent", 60)
    async with network.gateway() as (gateway, api):
        await until(lambda: gateway.sender.in_flight_count, "they are signed again", 60)
        network.mining = True
        assert (await api.vote("restarted", wait=30)).status_code == 200
        assert "another process signs" not in caplog.text
        async with network.gateway("twin") as (_, twin):
            await twin.vote("ann", wait=30)
            await api.vote("bob", wait=30)
            await twin.vote("cyd", wait=30)
    assert caplog.text.count(f"another process signs with the key of 0x{GATEWAY_KEY.address.hex()}") == 2
