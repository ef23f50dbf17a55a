"""The answers that are arriving from one server are limited in sum, and not only one by one."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from light.following import rpc_client
from light.following.rpc_client import RpcClient, TooManyBytes
from tests.support.gateway_network import until


async def test_unfinished_answers_use_up_only_their_own_servers_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def answer(request: web.Request) -> web.StreamResponse:
        method = (await request.json())["method"]
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'{"result": 1}'.ljust(600))
        if method == "stall":
            await released.wait()
        return response

    monkeypatch.setattr(rpc_client, "ANSWER_BYTES_MAX", 1_000)
    released = asyncio.Event()
    app = web.Application()
    app.router.add_post("/{name}", answer)
    client = RpcClient(connections_max=9)
    async with TestServer(app) as server:
        byzantine, honest = (str(server.make_url(path)) for path in ("/byzantine", "/honest"))
        stalled = asyncio.create_task(client.call(byzantine, "stall", (), 60))
        await until(lambda: client._arriving[byzantine, False].left < 1_000, "its bytes have arrived")
        with pytest.raises(TooManyBytes):
            await client.call(byzantine, "more", (), 60)
        assert await client.call(honest, "more", (), 60) == 1
        released.set()
        assert await stalled == await client.call(byzantine, "more", (), 60) == 1
        await client.close()
