"""A gateway's metrics, and the request id that it passes on to the validators."""

import asyncio
import logging
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from gateway.api.common import CALLS, GUARD
from gateway.api.metrics import METRICS, fill
from gateway.server import make_app, make_server
from gateway.service import Gateway
from node.rpc import fast_calls, listener
from serving.monitoring.metrics import Page
from serving.process.logs import REQUEST_ID, read_request_id
from tests.support.gateway.network import Caller, Network, until

UNREACHABLE = ("psephos_gateway_validator_status", ("unreachable", "validator-1"))


async def page_of(gateway: Gateway, app: Any) -> dict[tuple[str, tuple[str, ...]], float]:
    """The samples of the metrics page, by name and label values."""
    page = Page(METRICS)
    await fill(page, gateway, app[CALLS], app[GUARD])
    return {
        (sample.name, tuple(sorted(sample.labels.values()))): sample.value
        for family in text_string_to_metric_families(page.text().decode())
        for sample in family.samples
    }


async def test_records_are_counted_by_outcome(network: Network) -> None:
    async with network.gateway() as (gateway, caller):
        app = make_app(gateway)  # a second app for the same gateway; the test reads this app's metrics page
        server = make_server(app)
        _, port = await server.start("127.0.0.1", 0)
        caller = Caller(network.client, f"http://127.0.0.1:{port}")
        for voter in range(5):
            assert (await caller.vote(f"v{voter}", voter % 3)).json()["status"] == "confirmed"
        assert (await caller.vote("v0", 2)).status_code == 409
        assert (await caller.get("/nowhere")).status_code == 404
        await until(lambda: gateway.journal.oldest_received_at_ms() is None, "ends are written down")
        found = await page_of(gateway, app)
        assert found["psephos_gateway_records_total", ("accepted", "ballot")] == 5
        assert found["psephos_gateway_durable_total", ()] >= 5
        assert found["psephos_gateway_finality_seconds_count", ()] >= 5
        assert found["psephos_gateway_journal_depth", ()] == 0
        assert found["psephos_gateway_journal_age_seconds", ()] == 0
        assert found["psephos_gateway_level", ()] == 1
        assert found["psephos_gateway_http_seconds_count", ("POST /api/votes/submit",)] == 6
        assert found["psephos_gateway_http_seconds_count", ("unmatched",)] == 1
        assert not [labels for _, labels in found if any("v0" in label or "nowhere" in label for label in labels)]
        await server.stop()


async def test_metrics_show_pending_age_and_service_level_in_an_outage(network: Network) -> None:
    async with network.gateway() as (gateway, caller):
        app = make_app(gateway)
        assert (await caller.vote("first")).json()["status"] == "confirmed"
        network.kill_all()
        await until(lambda: gateway.health.level() == 3, "no validator is there")
        assert (await caller.vote("second", wait=0)).status_code == 202
        for _ in range(200):  # the level changes at once, but this metric changes only at the next probe
            found = await page_of(gateway, app)
            if found[UNREACHABLE] == 1:
                break
            await asyncio.sleep(0.05)
        assert found[UNREACHABLE] == 1
        assert found["psephos_gateway_level", ()] == 3
        assert [labels for (name, labels), value in found.items() if name == "psephos_gateway_waiting" and value] == [
            ("no_quorum",)
        ]
        assert found["psephos_gateway_journal_depth", ()] == 1
        age_s = found["psephos_gateway_journal_age_seconds", ()]
        assert 0 < age_s < 60
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "the journal is delivered")
        await until(lambda: gateway.journal.oldest_received_at_ms() is None, "the journal is settled")


async def test_request_id_is_forwarded_to_the_validators(
    network: Network, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    asked: list[str] = []
    real = read_request_id

    def noted(given: str | None) -> str:
        asked.append(given or "")
        return real(given)

    for module in (listener, fast_calls):
        monkeypatch.setattr(module, "read_request_id", noted)
    async with network.gateway() as (_, caller):
        await caller.vote("anybody")
        # Not the vote's election: the gateway reads that by itself, and a caller would share that reading.
        response = await caller.get("/api/votes/results", election_id=78, headers={"X-Request-Id": "mine-1"})
        assert response.headers["X-Request-Id"] == "mine-1"
        assert "mine-1" in asked, f"no validator was asked under the caller's id: {set(asked)}"
        response = await caller.get("/api/votes/results", election_id=79, headers={"X-Request-Id": "not allowed"})
        assert response.headers["X-Request-Id"] not in ("", "not allowed")
        assert "not allowed" not in asked
        own = [given for given in asked if given and given != "mine-1"]
        assert len(set(own)) > 3, "what nobody asked for has ids of its own"
    assert REQUEST_ID.get() == ""
    with caplog.at_level(logging.DEBUG):
        network.kill_all()
        async with network.gateway("other") as (_, caller):
            refused = await caller.get("/api/elections/77", headers={"X-Request-Id": "mine-2"})
            assert refused.status_code == 503
    assert any("mine-2" in record.getMessage() for record in caplog.records)
