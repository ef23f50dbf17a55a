"""A vote gets the same decision alone, in a batch and in the fast lane."""

import asyncio
from pathlib import Path
from typing import Any

import orjson
import pytest

from gateway.api.fast_records import SUBMIT
from tests.support.gateway.meetings import change
from tests.support.gateway.raw_requests import ROUTED, open_connection, post, read_response
from tests.support.gateway.two_gateways import Site, two_sites
from tests.support.harness.fake_time import on_fake_time

pytestmark = pytest.mark.slow

BATCH = "/api/votes/batch"
WAYS = {"fast lane": SUBMIT, "single": ROUTED, "batch": BATCH}
# For each kind of vote: the voter, the transaction id and the choice. Before, "ann" has chosen 0 with the id "ann".
VOTES = {
    "retry": ("ann", "ann", 0),
    "same choice": ("ann", "again", 0),
    "other choice": ("ann", "other", 1),
    "taken id": ("bob", "ann", 0),
    "no such option": ("bob", "bob", 7),
    "retry while pending": ("cy", "cy", 0),
    "new": ("bob", "bob", 0),
}


async def decision(site: Site, way: str, voter: str, transaction_id: str, choice: int, wait_s: float = 0.01) -> str:
    """Send a vote, and return its status, or the code of its refusal. Each way has voters and ids of its own."""
    vote = {"election_id": 1, "voter_id": voter + way, "transaction_id": transaction_id + way, "choice": choice}
    body = {"votes": [vote]} if WAYS[way] == BATCH else vote
    reader, writer = await open_connection(site.api)
    writer.write(post(WAYS[way], orjson.dumps(body), f"Prefer: wait={wait_s}\r\n"))
    _, _, document = await read_response(reader)
    writer.close()
    await writer.wait_closed()
    outcome: dict[str, Any] = document["results"][0] if "results" in document else document
    return str(outcome.get("code") or outcome["status"])


@pytest.mark.parametrize("has_pending", [False, True])
@pytest.mark.parametrize("is_registrar", [False, True])
@pytest.mark.parametrize("state", ["usual", "catching up", "voted out", "shut out", "ended"])
@on_fake_time
async def test_single_batch_and_fast_lane_decide_alike(
    tmp_path: Path, fast_lane: list[str], state: str, is_registrar: bool, has_pending: bool
) -> None:
    async with two_sites(tmp_path, closed=state == "shut out") as (network, site, _):
        await site.start()
        election = {"election_id": 1, "title": "Board", "options": ["Ada", "Bo"]}
        registrars = {"registrars": [site.address]} if is_registrar else {}
        assert (await site.api.post("/api/elections", election | registrars, Prefer="wait=20")).status_code == 201
        for way in reversed(WAYS):
            assert await decision(site, way, "ann", "ann", 0, wait_s=5) == "confirmed"
        assert fast_lane == ["annfast lane"]

        if state == "ended":
            await change(site.api, "close")
        network.mining = False
        if has_pending:
            for way in WAYS:
                await decision(site, way, "cy", "cy", 0)
        if state == "catching up":
            site.gateway.catch_up.is_on = True
        elif state in ("voted out", "shut out"):
            network.vote_on_gateway(site.address, False)
            await asyncio.sleep(1)

        for kind, vote in VOTES.items():
            decisions = {way: await decision(site, way, *vote) for way in WAYS}
            assert len(set(decisions.values())) == 1, f"{kind}: {decisions}"
