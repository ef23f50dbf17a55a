"""Live updates for open pages, and the pages themselves, over real HTTP."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import aiohttp
import orjson
import pytest

from gateway.api.operations import adapter_of
from gateway.config import PagesConfig
from portal.explorer import dashboard, live
from portal.explorer.responses import LiveMessage
from serving.admission.fairness import FairSlots
from serving.process.tasks import cancel_and_wait
from tests.support.gateway.network import Caller, Network, until


@contextlib.asynccontextmanager
async def viewer(api: Caller, query: str = "", **headers: str) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    url = f"{api.url}/api/live{query}"
    async with aiohttp.ClientSession() as session, session.ws_connect(url, headers=headers) as socket:
        yield socket


async def next_message(socket: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
    """The next message, after a check against its schema."""
    text = await socket.receive_str(timeout=20)
    adapter_of(LiveMessage).validate_json(text, extra="forbid")
    message: dict[str, Any] = orjson.loads(text)
    return message


async def heights(socket: aiohttp.ClientWebSocketResponse, last: int) -> list[int]:
    """Return the heights of the blocks that the gateway announces on `socket`, up to the height `last`."""
    found: list[int] = []
    while last not in found:
        found += [one["height"] for one in (await next_message(socket)).get("blocks", [])]
    return found


async def test_each_viewer_receives_every_block_once(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("ann", wait=30)
        async with viewer(api) as early:
            first = await next_message(early)
            developers = {"rpc_url": gateway.config.validators[0].rpc_url, "kill_command": None}
            only_by_http = {"may_organise": True, "pages_url": None, "demo": True, "developers": developers}
            assert first["network"] | only_by_http == (await api.get("/api/network")).json()
            known = [one["height"] for one in first["blocks"]]
            await asyncio.gather(*(api.vote(f"voter-{number}") for number in range(20)))
            await api.vote("bob", wait=30)
            last = gateway.follower.head.header.number
            assert known + await heights(early, last) == list(range(known[0], last + 1))
            async with viewer(api) as late:
                assert await heights(late, last) == list(range(known[0], last + 1))


async def test_live_block_names_the_scheduled_proposer_and_the_sealers(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("ann", wait=30)
        async with viewer(api) as socket:
            block = (await next_message(socket))["blocks"][-1]
        header = gateway.follower.head.header
        assert (block["height"], block["hash"], block["empty"]) == (header.number, "0x" + header.hash.hex(), False)
        validators = ["0x" + one.hex() for one in gateway.follower.head.validators]
        assert block["turn"] == validators[header.number % len(validators)]
        assert set(block["sealed"]) <= set(validators)
        assert len(block["sealed"]) >= 2


@pytest.fixture
def quick_samples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dashboard, "SAMPLE_INTERVAL_S", 0.01)
    monkeypatch.setattr(live, "BEAT_S", 0.01)


@pytest.mark.usefixtures("quick_samples")
async def test_viewers_of_a_quiet_chain_get_empty_messages(network: Network) -> None:
    async with network.gateway() as (_, api), viewer(api) as socket:
        while message := await next_message(socket):
            assert "dashboard" not in message
        assert (await api.get("/api/live", dashboard="perhaps")).status_code == 422


@pytest.mark.usefixtures("quick_samples")
async def test_dashboard_tells_of_waiting_and_final_records_and_of_absent_validators(network: Network) -> None:
    async with network.gateway() as (gateway, api), viewer(api, "?dashboard=true") as socket:

        async def update_with(is_wanted: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
            """The next update that has such a sample."""
            async with asyncio.timeout(20):
                while True:
                    update: dict[str, Any] = (await next_message(socket)).get("dashboard", {"samples": []})
                    if any(map(is_wanted, update["samples"])):
                        return update

        names = [one.node.node_id for one in gateway.pool.validators]
        await until(lambda: gateway.health.level() == 1, "all validators answer")
        network.kill_all()
        await api.vote("ann", wait=0)
        update = await update_with(lambda sample: sample["away"] == names and sample["waiting"])
        assert all(one["peers"] is None and one["heard_at"] for one in update["validators"])
        network.revive_all()
        await update_with(lambda sample: sample["final_per_s"] and sample["until_final_ms"])
        update = await update_with(lambda sample: not (sample["away"] or sample["waiting"] or sample["final_per_s"]))
        assert update["samples"][-1]["until_final_ms"] is None
        assert [one["peers"] for one in update["validators"]] == [len(names) - 1] * len(names)


async def test_a_new_viewer_takes_no_news_from_the_others(network: Network) -> None:
    async with network.gateway() as (gateway, _api):
        await until(lambda: all(one.probed for one in gateway.pool.validators), "the network's state is settled")
        history = dashboard.Dashboard(gateway)
        feed = live.Live(gateway, history)
        old: asyncio.Queue[bytes] = asyncio.Queue()
        new: asyncio.Queue[bytes] = asyncio.Queue()
        viewers = [asyncio.create_task(feed.follow(old.put, with_dashboard=False))]
        try:
            async with asyncio.timeout(20):
                for _ in range(4):
                    await old.get()
                    history.take_sample()
                    viewers.append(asyncio.create_task(feed.follow(new.put, with_dashboard=False)))
        finally:
            await cancel_and_wait(*viewers)


async def test_dashboard_keeps_a_bounded_history_and_sends_each_sample_once(network: Network) -> None:
    async with network.gateway() as (gateway, _api):
        history = dashboard.Dashboard(gateway)
        for _ in range(dashboard.SAMPLES_KEPT + 50):
            history.take_sample()
        for sent_count, expected in ((0, dashboard.SAMPLES_KEPT), (history.sample_count - 2, 2)):
            assert len(orjson.loads(history.message(sent_count))["dashboard"]["samples"]) == expected


async def test_live_feed_refuses_foreign_origins_except_the_public_address(network: Network) -> None:
    async with network.gateway(pages=PagesConfig(url="https://vote.example/")) as (_, api):
        for origin in (api.url, "https://vote.example"):
            async with viewer(api, Origin=origin) as socket:
                assert "network" in await next_message(socket)
        for origin in ("https://evil.example", "null", "https://vote.example.evil.example"):
            with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
                async with viewer(api, Origin=origin):
                    pass
            assert refused.value.status == 403
        assert (await api.get("/api/live")).status_code == 426


async def test_viewers_are_limited_and_release_their_slots(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live, "FairSlots", lambda _: FairSlots(2))
    async with network.gateway() as (_, api):
        for _ in range(2):
            async with viewer(api) as one, viewer(api) as two:
                await next_message(one)
                await next_message(two)
                with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
                    async with viewer(api):
                        pass
                assert refused.value.status == 503


async def test_pages_have_a_strict_content_security_policy(network: Network) -> None:
    async with network.gateway() as (_, api):
        page = await api.get("/")
        assert page.headers["content-type"] == "text/html; charset=utf-8"
        policy = page.headers["content-security-policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy
        again = await api.get("/", headers={"If-None-Match": page.headers["etag"]})
        assert (again.status_code, again.content) == (304, b"")
        plain = await api.get("/web/lib/base.css", headers={"Accept-Encoding": "identity"})
        assert plain.text == (await api.get("/web/lib/base.css")).text
        assert (await api.get("/?from=a-mail")).status_code == 200
