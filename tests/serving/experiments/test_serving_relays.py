"""A gateway's calls are slowed by the faults that name it, and cut by partitions that name any gateway."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import BaseTestServer, RawTestServer

from light.following.rpc_client import IdleTimeout, RpcClient, RpcFailure, gather_responses
from serving.experiments.link_faults import LinkFault, encode_faults
from serving.experiments.relays import Relays
from serving.experiments.switch import Switch
from tests.support.harness.fake_time import on_fake_time

ADDRESSES = {"gateway": "0x01", "validator-1": "0x02", "gateway-2": "0x03"}


def relays_under(folder: Path, *faults: LinkFault) -> Relays:
    (folder / "links.json").write_text(encode_faults(faults, ADDRESSES))
    return Relays(
        Switch(folder / "links.json", b"\1"), "gateway", {"http://one": "validator-1", "http://two": "validator-2"}
    )


@contextlib.asynccontextmanager
async def echo(relays: Relays) -> AsyncIterator[tuple[RpcClient, BaseTestServer]]:
    async def respond(request: web.BaseRequest) -> web.Response:
        response = web.json_response({"result": (await request.json())["params"]})
        response.force_close()  # while the relay still holds the response
        return response

    client = RpcClient(connections_max=4, relays=relays)
    async with RawTestServer(respond) as server:
        try:
            yield client, server
        finally:
            await client.close()


async def test_faults_of_validators_leave_the_gateway_alone(tmp_path: Path) -> None:
    one = ("validator-1",)
    faults = LinkFault("partition", one), LinkFault("delay", one, 50), LinkFault("throttle", one, mbit_s=1)
    assert await relays_under(tmp_path, *faults).route("http://validator-1") == "http://validator-1"


async def test_calls_share_a_throttled_link_and_are_delayed_each_way(tmp_path: Path) -> None:
    faults = LinkFault("throttle", ("gateway",), mbit_s=8), LinkFault("delay", ("gateway",), 100)
    async with echo(relays_under(tmp_path, *faults)) as (client, server):
        url, sent, began_s = str(server.make_url("/")), [[letter * 50_000] for letter in "abcd"], time.monotonic()
        assert await asyncio.gather(*(client.call(url, "echo", one, 30) for one in sent)) == sent
        assert time.monotonic() - began_s > 0.44, "two delays, all four calls, and at least one answer"
        await server.close()
        with pytest.raises(RpcFailure):
            await client.call(url, "echo", [], 30)


@pytest.mark.parametrize(
    ("side", "reached"),
    [
        (("validator-1",), ["http://one", "http://two"]),
        (("validator-1", "gateway"), ["http://one"]),
        (("validator-1", "gateway-2"), ["http://two"]),
        (("gateway",), []),
    ],
)
@on_fake_time
async def test_a_partition_of_gateways_holds_back_calls_and_responses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, side: tuple[str, ...], reached: list[str]
) -> None:
    arrived = []

    async def exchange(_client: RpcClient, url: str, *_: object) -> object:
        arrived.append(url)
        await asyncio.sleep(0.1)
        relays_under(tmp_path, LinkFault("partition", side))  # the first calls are under way
        return {"result": url}

    monkeypatch.setattr(RpcClient, "_exchange", exchange)
    client = RpcClient(connections_max=4, relays=relays_under(tmp_path))
    for _ in range(2):
        responses = await gather_responses(client.call(url, "m", [], 1) for url in ("http://one", "http://two"))
        assert [response for response in responses if not isinstance(response, IdleTimeout)] == reached
    assert arrived[2:] == reached
