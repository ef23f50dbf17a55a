"""Steps of short scenes with two gateways on fake time, about how an election's delivery ends."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from tests.support.gateway.histories.generator import RARE_PROBES
from tests.support.gateway.network import Network
from tests.support.gateway.two_gateways import WITHIN_S, Site, two_sites
from tests.support.harness.fake_time import run_on_fake_time

GRACE_S = 8
Scene = Callable[[Network, Site, Site], Awaitable[None]]


def play(folder: Path, scene: Scene, **settings: Any) -> None:
    """Run a scene on fake time. Election 1 is open, and the second gateway has delivered one vote."""

    async def run() -> None:
        async with two_sites(folder, **settings) as (network, first, second):
            await start(first)
            await start(second)
            await create(first, 1)
            await second.catch_up()
            assert (await second.api.vote("delivered")).status_code == 200
            await scene(network, first, second)

    run_on_fake_time(run())


def on_two_gateways(scene: Scene) -> Callable[[Path], None]:
    return lambda tmp_path: play(tmp_path, scene)


async def start(site: Site) -> None:
    await site.start(rpc=RARE_PROBES)


async def create(site: Site, id_: int, **fields: Any) -> None:
    election = {"election_id": id_, "title": "t", "options": ["a", "b"], "delivery_grace_s": GRACE_S}
    assert (await site.api.post("/api/elections", election | fields, Prefer="wait=30")).status_code == 201


async def close(site: Site, id_: int) -> None:
    assert (await site.api.post(f"/api/elections/{id_}/close", Prefer="wait=30")).status_code == 200


async def outcome(site: Site, id_: int) -> tuple[str, int]:
    """Wait until an election is closed. Returns its `delivery` and its total."""
    async with asyncio.timeout(WITHIN_S):
        while (results := (await site.api.get("/api/votes/results", election_id=id_)).json())["delivery"] is None:  # noqa: ASYNC110
            await asyncio.sleep(1)
    return results["delivery"], results["total"]


async def conditions(site: Site) -> list[str]:
    """The codes in `/ready`, once the gateway has had the time to look at the chain."""
    await asyncio.sleep(3)
    return [condition["code"] for condition in (await site.api.get("/ready")).json()["conditions"]]


async def stop_with_pending_votes(site: Site, count: int) -> None:
    site.reach(0)
    for voter in range(count):
        assert (await site.api.vote(voter, wait=0)).status_code == 202
    await site.stop()
    site.reach(3)
