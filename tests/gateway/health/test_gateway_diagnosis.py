"""`/ready`, the log, the metrics and the network's state tell why records wait, and name what is slow."""

import asyncio
import logging
from typing import Any

import pytest

from tests.support.gateway.network import Caller, Network, until


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.outbox.sender.STALLED_S", 0.2)
    monkeypatch.setattr("gateway.outbox.sender.STALLED_ROUND_TRIPS", 0)
    monkeypatch.setattr("gateway.health.cause.LAG_S", 0.2)


def say(network: Network, numbers: range = range(3), **fields: object) -> None:
    """Make these validators put `fields` into their status."""
    for number in numbers:
        network.proxies[number].tamper = lambda method, result: result | fields if method == "poa_status" else result


async def told(api: Caller, cause: str | None) -> dict[str, Any]:
    """The response of `/ready`, once it and the network's page have this cause."""
    async with asyncio.timeout(60):
        while True:
            ready: dict[str, Any] = (await api.get("/ready")).json()
            if ready["cause"] == (await api.get("/api/network")).json()["cause"] == cause:
                return ready
            await asyncio.sleep(0.05)


async def test_level_3_tells_silent_validators_from_idle_and_from_stuck_ones(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (gateway, api):
        assert (await api.vote("first")).json()["status"] == "confirmed"
        network.mining = False
        say(network, range(1), overdueMs=hex(60_000))
        await until(lambda: gateway.pool.validators[0].delays.overdue_s, "one validator claims to be stuck")
        await api.vote("second", wait=0)
        ready = await told(api, "undelivered")
        assert ready["level"] == 3

        say(network, overdueMs=hex(60_000))
        ready = await told(api, "undecided")
        assert ready["meaning"] == "the validators answer, but decide nothing: records wait in the journal"
        assert "the validators' next block has been due for 60 s" in ready["concerns"]
        await until(lambda: f"level 3: {ready['meaning']}" in caplog.text, "the log has the cause")

        network.proxies[0].alive = network.proxies[1].alive = False
        ready = await told(api, "no_quorum")
        assert (ready["level"], ready["meaning"]) == (3, "no quorum of validators: records wait in the journal")


async def test_a_gateway_that_cannot_get_blocks_says_that_it_lags(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await told(api, None)
        await gateway.follower.stop()
        network.go_on(3)
        ready = await told(api, "lagging")
        assert any(f"this gateway lags: it has verified block {ready['height']}," in one for one in ready["concerns"])
        await gateway.follower.start()
        await told(api, None)


async def test_slow_links_and_disks_are_named_once_with_their_figures(
    network: Network, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, third = (proxy.address for proxy in network.proxies)
    peers = [
        {"address": first, "roundTripMs": hex(600), "thinBytesPerS": hex(500_000)},
        {"address": third, "roundTripMs": hex(2_000), "thinBytesPerS": hex(125_000)},
        {"address": second, "roundTripMs": None},
    ]
    link = (
        "validator-2 says that its link to validator-3 is slow: it carries about 1 Mbit/s, and a round trip takes 2.0 s"
    )
    disk = "validator-2 says that its disk is slow: a synced write has taken 11.5 s"
    async with network.gateway() as (gateway, api):
        say(network, range(1, 2), peers=peers, slowWriteMs=hex(11_500))
        await until(lambda: link in caplog.text, "the log names the link")
        monkeypatch.setattr("serving.monitoring.warnings.SLOW_WRITE_S", 1e-9)
        assert (await api.vote("first")).json()["status"] == "confirmed"
        assert gateway.journal.writes.slow_s()
        for sentences in (
            (await api.get("/ready")).json()["concerns"],
            (await api.get("/api/network")).json()["delays"],
        ):
            assert {link, disk} < set(sentences)
            assert any(each.startswith("this gateway's disk is slow: a synced write") for each in sentences)
        assert gateway.pool.block_s < 1, "one validator's word lengthens no wait"
        say(network, peers=peers)
        await until(lambda: gateway.pool.block_s > 3, "a block may take the transfer that all of them report")
    assert caplog.record_tuples.count(("serving.monitoring.conditions", logging.WARNING, disk)) == 1
