"""Fixtures: a node, its JSON-RPC listeners on free ports, and a client of each."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import httpx
import pytest
import uvloop

from node.rpc.fast_calls import FastCallHandler
from node.rpc.limits import Limits
from node.rpc.server import Operators, RpcServer
from tests.support.node.lone_node import SECRET, Caller, LoneNode, make_token


def pytest_asyncio_loop_factories(item: pytest.Item) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run the fast lane on uvloop, as a node does. In Python 3.13.0, asyncio never pauses after `writelines`."""
    if item.path.name == "test_rpc_fast_calls.py":
        return {"uvloop": uvloop.new_event_loop}
    return {"asyncio": asyncio.new_event_loop}


@pytest.fixture
def limits() -> Limits:
    return Limits()


@pytest.fixture
async def node() -> LoneNode:
    return LoneNode()


@pytest.fixture
async def server(node: LoneNode, limits: Limits) -> AsyncIterator[RpcServer]:
    started = RpcServer(
        node, ("127.0.0.1", 0), limits, dev_accounts=True, operators=Operators(("127.0.0.1", 0), SECRET)
    )
    await started.start()
    yield started
    await started.stop()


@pytest.fixture
def server_url(server: RpcServer) -> str:
    assert server.address is not None
    host, port = server.address
    return f"http://{host}:{port}"


@pytest.fixture
def operators_url(server: RpcServer) -> str:
    assert server.operators_address is not None
    host, port = server.operators_address
    return f"http://{host}:{port}"


@pytest.fixture
async def rpc(server_url: str) -> AsyncIterator[Caller]:
    async with httpx.AsyncClient(timeout=20) as client:
        yield Caller(client, server_url)


@pytest.fixture
async def operator(operators_url: str) -> AsyncIterator[Caller]:
    """A client of the operators' listener; its token stays valid for the whole test."""
    headers = {"Authorization": f"Bearer {make_token(SECRET, now_s=time.time() + 30)}"}
    async with httpx.AsyncClient(timeout=20, headers=headers) as client:
        yield Caller(client, operators_url)


@pytest.fixture
def fast_lane(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """A list that collects the body of each request that the fast lane handles instead of aiohttp."""
    bodies: list[bytes] = []
    begin = FastCallHandler.begin

    def noted(self: FastCallHandler, message: Any, body: bytes) -> Any:
        taken = begin(self, message, body)
        if taken is not None:
            bodies.append(body)
        return taken

    monkeypatch.setattr(FastCallHandler, "begin", noted)
    return bodies
