"""Every HTTP route of a node, on both of its listeners, passes admission control, unless it is a health check."""

import aiohttp
import pytest
from aiohttp import web

from node.rpc.dispatch import Dispatcher
from node.rpc.server import Operators, RpcServer
from serving.admission.fairness import FairLock
from tests.support.node.lone_node import LoneNode


async def test_every_route_but_health_goes_through_the_dispatcher_or_takes_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(*_: object, **_named: object) -> None:
        raise web.HTTPTooManyRequests

    monkeypatch.setattr(Dispatcher, "respond", refuse)  # it applies the budgets of calls
    monkeypatch.setattr(FairLock, "pass_through", refuse)
    monkeypatch.setattr("node.rpc.listener.check_token", lambda *_, **_named: None)
    server = RpcServer(LoneNode(), ("127.0.0.1", 0), operators=Operators(("127.0.0.1", 0), bytes(32)))
    await server.start()
    unadmitted = set()
    for listener, address in ((server._public, server.address), (server._private, server.operators_address)):
        assert listener is not None
        assert address is not None
        # Without `Accept`, an empty GET of / is a health check. Without `Connection`, the fast lane skips the table.
        headers = {"Accept": "text/html", "Connection": "close"}
        async with aiohttp.ClientSession(f"http://127.0.0.1:{address[1]}", headers=headers) as client:
            for route in listener.app.router.routes():
                body = {"method": "eth_chainId"} if route.method == "POST" else None
                async with client.request(route.method, route.url_for().path, json=body) as response:
                    if response.status != 429:
                        unadmitted.add(route.url_for().path)
    await server.stop()
    assert unadmitted == {"/health", "/ready"}
