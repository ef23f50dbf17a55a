"""A gateway without its extensions takes votes and anchors, gives results, and survives failures."""

from pathlib import Path

import pytest

from gateway.server import EXTENSIONS, make_core_app
from tests.support.gateway.network import until
from tests.support.gateway.two_gateways import WITHIN_S, two_sites

pytestmark = pytest.mark.slow

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
ROOT = "aa" * 32
ELECTION = {"election_id": 1, "title": "Board", "options": ["Ada", "Grace"]}


async def test_votes_anchors_results_and_failover_need_no_extension(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        await first.start()  # with its extensions, only to create the election
        assert (await first.api.post("/api/elections", ELECTION, Prefer="wait=30")).status_code == 201
        await first.stop()
        for site in (first, second):
            await site.start(app_of=make_core_app)
            await site.catch_up()

        for operation in EXTENSIONS:
            url = first.api.url + operation.path.format(election_id=1, log="anchors", batch_id=BATCH)
            absent = await network.client.request(operation.method, url)
            assert (absent.status_code, absent.json()["code"]) == (404, "not-found"), operation.name

        assert (await first.api.get("/api/elections/1")).json()["title"] == "Board"
        assert (await first.api.vote("ada", 0, wait=30)).json()["status"] == "confirmed"

        # A validator fails: the gateway goes on with the other two.
        first.proxies[0].alive = False
        await until(lambda: first.gateway.health.level() == 2, "the validator is missed", WITHIN_S)
        cast = (await first.api.vote("bo", 1, wait=30, transaction_id="bo-1")).json()
        assert (cast["status"], cast["level"]) == ("confirmed", 2)
        anchor = {"batch_id": BATCH, "merkle_root": ROOT, "product_count": 3}
        assert (await first.api.post("/v1/anchor", anchor)).status_code == 202

        # The gateway fails with a pending vote: the backend sends that vote to the other gateway.
        await first.cut_off()
        assert (await first.api.vote("cy", 1, wait=0, transaction_id="cy-1")).json()["status"] == "pending"
        await first.kill()
        assert (await second.api.vote("cy", 1, wait=30, transaction_id="cy-1")).json()["status"] == "confirmed"

        await first.start(app_of=make_core_app)
        await first.catch_up()
        await second.catch_up()
        for site in (first, second):
            status = await site.api.get("/api/votes/transaction-status", election_id=1, transaction_id="cy-1")
            assert status.json()["status"] == "confirmed"
            results = (await site.api.get("/api/votes/results", election_id=1)).json()
            assert [option["count"] for option in results["results"]] == [1, 2]
            assert (await site.api.get(f"/v1/anchor/{BATCH}")).json()["status"] == "completed"
            assert (await site.api.get(f"/v1/verify/{BATCH}", merkle_root=ROOT)).json()["valid"] is True
