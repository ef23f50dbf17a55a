"""A write that does not return takes a gateway to level 5, and no caller hears that a record cannot count."""

import asyncio
import uuid
from typing import Any

import httpx
import pytest

from gateway.api.common import CALLS, GUARD
from gateway.api.metrics import METRICS, fill
from gateway.config import CallbacksConfig
from gateway.outbox.journal import Storage
from serving.monitoring.metrics import Page
from tests.support.gateway.network import Network, make_whole_app, until
from tests.support.harness.stalls import stalled

pytestmark = pytest.mark.slow

ANCHOR = {"batch_id": str(uuid.UUID(int=1)), "merkle_root": "ab" * 32, "product_count": 1}
RANDOM_KEY = {"election_id": 7, "title": "Chair", "options": ["Ada", "Bo"], "voter_key": "random"}


def assert_left_open(response: httpx.Response) -> None:
    assert response.status_code == 503, response.text
    assert response.json()["code"] == "not-durable"
    assert "may still count" in response.json()["detail"]
    assert "not accepted" not in response.text


async def test_a_stalled_journal_refuses_new_records_and_keeps_those_that_wait(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        assert (await api.vote("early", wait=20)).status_code == 200
        with stalled("gateway.outbox.disk.sync_file"):
            batch = {"votes": [{"election_id": 1, "voter_id": "bo", "choice": 1}]}
            for _ in ("first attempt", "retry"):
                for response in await asyncio.gather(
                    api.vote("ann", wait=0),
                    api.post("/api/votes/batch", batch, Prefer="wait=0"),
                    api.post("/v1/anchor", ANCHOR),
                ):
                    assert_left_open(response)
            assert_left_open(await api.vote("late", wait=0))
            assert gateway.outbox.pending_count == 3
            ready = await api.get("/ready")
            assert (ready.status_code, ready.json()["level"]) == (503, 5)
            assert "has not returned" in ready.json()["meaning"]
            assert (await api.get("/health")).status_code == 200
            assert gateway.journal.storage is Storage.JOURNAL
        await until(lambda: gateway.outbox.pending_count == 0, "the records that waited are final")
        assert (await api.get("/ready")).status_code == 200
        assert (await api.vote("ann", 1)).json()["code"] == "already-cast"
        assert (await api.vote("late", 1, wait=20)).status_code == 200


@pytest.mark.parametrize(
    ("write", "path", "body"),
    [
        ("gateway.elections.keys._write", "/api/elections", RANDOM_KEY),
        ("gateway.anchors.callback_files.write", "/v1/anchor", ANCHOR | {"callback_url": "http://127.0.0.1:1/"}),
        ("light.reading.state.VerifiedState._write", "/api/elections", RANDOM_KEY),
    ],
)
async def test_the_other_files_count_too(network: Network, write: str, path: str, body: dict[str, Any]) -> None:
    callbacks = CallbacksConfig(
        hosts=("127.0.0.1:1",), secret=network.folder / "callback.secret", folder=network.folder / "callbacks"
    )
    async with network.gateway(callbacks=callbacks) as (gateway, api):
        with stalled(write):
            first = asyncio.create_task(api.post(path, body))
            await until(lambda: gateway.health.level() == 5, "the stall is noticed")
            assert_left_open(await api.vote("ann"))
            assert_left_open(await api.post(path, body | {"election_id": 8} if body is RANDOM_KEY else body))
        assert (await first).is_success
        await until(lambda: gateway.health.level() <= 2, "the disk is back")


async def test_the_level_is_scraped_while_the_disk_does_not_tell_its_free_space(network: Network) -> None:
    async with network.gateway() as (gateway, _):
        app = make_whole_app(gateway)
        page = Page(METRICS)
        with stalled("shutil.disk_usage"):
            await fill(page, gateway, app[CALLS], app[GUARD])
        assert b"\npsephos_gateway_level " in page.text()
        assert b"psephos_disk_free_bytes{" not in page.text()
        await fill(page, gateway, app[CALLS], app[GUARD])
        assert b"psephos_disk_free_bytes{" in page.text()


async def test_results_are_served_while_the_verified_state_cannot_be_saved(network: Network) -> None:
    async with network.gateway() as (_, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        with stalled("light.reading.state.VerifiedState._write"):
            for _attempt in ("while the stall begins", "during it"):
                assert (await api.get("/api/votes/results", election_id=1)).json()["total"] == 1
