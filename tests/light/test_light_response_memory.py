"""The responses that are arriving from one server are limited in sum, and not only one by one."""

import asyncio
import contextlib
import tracemalloc
from collections.abc import AsyncIterator
from typing import Any, cast
from unittest.mock import Mock

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from aiohttp.typedefs import Handler
from eth_abi.abi import encode

from light.following import rpc_client
from light.following.call_meter import Transfer
from light.following.pool import Pool, ValidatorNode
from light.following.rpc_client import IdleTimeout, RpcClient, RpcFailure, TooManyBytes
from light.reading.finding import Consistency
from light.reading.reads import ChainReader
from tests.support.gateway.network import until


async def test_unfinished_responses_use_up_only_their_own_servers_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def respond(request: web.Request) -> web.StreamResponse:
        method = (await request.json())["method"]
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'{"result": 1}'.ljust(600))
        if method == "stall":
            await released.wait()
        return response

    monkeypatch.setattr(rpc_client, "ARRIVING_BYTES", 1_000)
    released = asyncio.Event()
    app = web.Application()
    app.router.add_post("/{name}", respond)
    client = RpcClient(connections_max=9, response_bytes_max=1_000)
    async with TestServer(app) as server:
        byzantine, honest = (str(server.make_url(path)) for path in ("/byzantine", "/honest"))
        stalled = asyncio.create_task(client.call(byzantine, "stall", (), 60))
        await until(lambda: client._arriving_from(byzantine).left < 1_000, "its bytes have arrived")
        with pytest.raises(TooManyBytes):
            await client.call(byzantine, "more", (), 60)
        assert await client.call(honest, "more", (), 60) == 1
        released.set()
        assert await stalled == await client.call(byzantine, "more", (), 60) == 1
        await client.close()


@contextlib.asynccontextmanager
async def serving(respond: Handler, bytes_max: int) -> AsyncIterator[tuple[RpcClient, str]]:
    app = web.Application()
    app.router.add_post("/{name}", respond)
    async with TestServer(app) as server, contextlib.AsyncExitStack() as stack:
        client = RpcClient(connections_max=9, response_bytes_max=bytes_max)
        stack.push_async_callback(client.close)
        yield client, str(server.make_url("/"))


async def test_a_length_may_have_thousands_of_leading_zeros() -> None:
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"}")
        writer.write(b'HTTP/1.1 200 OK\r\nContent-Length: %05000d\r\n\r\n{"result":1}' % 12)
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server, contextlib.AsyncExitStack() as stack:
        client = RpcClient(connections_max=9, response_bytes_max=1_000)
        stack.push_async_callback(client.close)
        assert await client.call(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", "any", (), 60) == 1


async def test_long_responses_wait_for_room_and_short_ones_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    async def respond(request: web.Request) -> web.StreamResponse:
        if (await request.json())["method"] == "short":
            return web.json_response({"result": 1})
        response = web.StreamResponse(headers={"Content-Length": "100000"})
        await response.prepare(request)
        await response.write(b'{"result": 1}'.ljust(99_999))
        await released.wait()
        await response.write(b" ")
        return response

    monkeypatch.setattr(rpc_client, "ARRIVING_BYTES", 200_000)
    released = asyncio.Event()
    async with serving(respond, 100_000) as (client, root):
        room = client._arriving_from(url := root + "honest")
        calls = [asyncio.create_task(client.call(url, "long", (), 60)) for _ in range(5)]
        await until(lambda: len(list(room._waiting)) == 3, "three wait")
        assert await client.call(url, "short", (), 60) == 1
        calls.pop().cancel()
        released.set()
        assert await asyncio.gather(*calls) == [1] * 4
        assert room.left == room.total


@pytest.mark.slow
@pytest.mark.parametrize("hangs_up", [False, True])
async def test_a_long_wait_for_room_fails_only_a_call_whose_response_should_be_short(hangs_up: bool) -> None:
    async def respond(request: web.Request) -> web.StreamResponse:
        asked.append(method := (await request.json())["method"])
        response = web.StreamResponse(headers={"Content-Length": "100000"})
        await response.prepare(request)
        await response.write(b'{"result": 1}'.ljust(99_999))
        if method == "broken" or (hangs_up and len(asked) == 1):
            response.force_close()
        else:
            await response.write(b" ")
        return response

    asked: list[str] = []
    async with serving(respond, 100_000) as (client, root):
        room = client._arriving_from(url := root + "honest")
        async with room.borrow(room.total, None):
            block = asyncio.create_task(client.call(url, "block", (), 1.5, Transfer()))
            await until(lambda: room._waiting, "it waits")
            broken = asyncio.create_task(client.call(url, "broken", (), 1.5, Transfer()))
            with pytest.raises(IdleTimeout):
                await client.call(url, "status", (), 3.5, Transfer(is_short=True))
        assert await block == 1
        assert asked.count("block") == 1 + hangs_up
        with pytest.raises(RpcFailure):
            await broken
        assert room.left == room.total


async def test_the_event_loop_runs_between_the_long_responses_of_readers(monkeypatch: pytest.MonkeyPatch) -> None:
    async def respond(_: web.Request) -> web.Response:
        await all_asked.wait()
        return web.Response(body=b'{"result": 1}'.ljust(70_000))

    async def read() -> None:
        await client.call(root + "honest", "block", (), 60, Transfer())
        events.append("parsed")
        asyncio.get_running_loop().call_soon(events.append, "next pass")

    monkeypatch.setattr(rpc_client, "is_for_reader", lambda: True)
    all_asked = asyncio.Barrier(8)
    events: list[str] = []
    async with serving(respond, 100_000) as (client, root):
        await asyncio.gather(*(read() for _ in range(8)))
    assert events == ["parsed", "next pass"] * 8


@pytest.mark.parametrize("odd", ["\N{BALLOT BOX WITH BALLOT}", r"\ud83d\uddf3", "\x7f"])
async def test_text_that_grows_in_memory_has_a_quarter_of_the_limit(odd: str) -> None:
    async def respond(request: web.Request) -> web.Response:
        return web.Response(text=f'{{"result": "{odd}{"x" * int(request.match_info["name"])}"}}')

    async with serving(respond, 4_000) as (client, root):
        assert await client.call(root + "900", "any", (), 60)
        with pytest.raises(RpcFailure, match="not plain ASCII"):
            await client.call(root + "1000", "any", (), 60)


@pytest.mark.parametrize("lookup", ["ballot", "transaction", "transaction, not answered as a batch"])
@pytest.mark.parametrize("form", ["ballot", "receipt", "refusal", "not JSON"])
async def test_a_padded_response_is_not_kept_while_a_lookup_waits(lookup: str, form: str) -> None:
    async def respond(request: web.Request) -> web.StreamResponse:
        if request.match_info["name"] == "slow":
            await released.wait()
        response = web.StreamResponse()
        await response.prepare(request)
        for at in range(0, len(body), 1 << 16):
            await response.write(body[at : at + (1 << 16)])
        sent.set()
        return response

    stored = (0, bytes(32), bytes(32), 0, 0, bytes(2 << 20), 1)
    padded = encode(["bool", "(uint256,bytes32,bytes32,uint64,uint8,bytes,uint64)"], [True, stored]).hex().encode()
    body = {
        "ballot": b'{"result": "0x%s"}',
        "receipt": b'{"result": {"blockNumber": "0x1", "logs": "%s"}}',
        "refusal": b'{"error": {"code": 1, "data": "%s"}}',
        "not JSON": b'"%s',
    }[form] % padded
    if lookup in ("ballot", "transaction"):  # it is asked for together with the height
        body = b'[{"id": 0, "result": "0x1"}, {"id": 1, %s]' % body[1:]
    sent = asyncio.Event()
    released = asyncio.Event()
    async with serving(respond, 8 << 20) as (client, root):
        nodes = [ValidatorNode(name, root + name, "") for name in ("byzantine", "slow")]
        pool = Pool(nodes, client, cast(Any, None), timeout_s=600, probe_interval_s=1)
        chain: Any = ChainReader(pool, Mock())
        chain.block = lambda _: released.wait()
        tracemalloc.start()
        task = asyncio.create_task(
            chain.find_ballot(1, bytes(32), Consistency.BEST_EFFORT)
            if lookup == "ballot"
            else chain.find_transaction(bytes(32))
        )
        try:
            await until(lambda: sent.is_set() and not pool.validators[0].busy, "the padded answer has arrived")
            await until(lambda: tracemalloc.get_traced_memory()[0] < 1 << 20, "it is freed")
            assert not task.done()
        finally:
            tracemalloc.stop()
            task.cancel()
            released.set()
