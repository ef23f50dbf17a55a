"""Sends generated hostile bodies to every route of every listener, and holds CPU time and memory to a budget per byte.

Routes, fields and methods are read from the servers, so new ones are tried too. The budget is a multiple of what an
honest request costs in the same run. The servers run in this process, and only its CPU time counts, not the clock.
"""

import asyncio
import contextlib
import gc
import json
import re
import time
import tracemalloc
from collections.abc import AsyncIterator, Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

import httpx
import orjson
import pytest
from aiohttp import web

from bootnode.config import BootnodeConfig
from bootnode.server import Bootnode
from chain.genesis import genesis_document
from gateway.config import ValidatorCallsConfig
from gateway.server import make_app
from laboratory.chaos.attacks.hostile import (
    UPGRADE,
    Hostile,
    compressed,
    frame,
    many_values,
    tiny_chunks,
    tiny_frames,
)
from node.rpc.limits import Limits
from node.rpc.server import Operators, RpcServer
from portal.mount import PORTAL
from serving.admission.fairness import Budget
from serving.http.bodies import ANY_RATIO_BYTES
from serving.http.server import HttpServer
from serving.monitoring.metrics import COMMON, MetricsServer, Page
from tests.support.gateway.network import OPERATIONS, Network
from tests.support.node.lone_node import SECRET, LoneNode, make_token
from tests.support.node.rpc_requests import call, served

CPU_FACTOR, MEMORY_FACTOR = 15, 5  # how many times more than an honest byte a hostile byte may cost
TRIES = 4  # a busy machine can only add CPU time, so the cheapest try counts
TRIFLE = 0.3  # so small a share of the honest CPU time cannot fill the memory, and measuring memory is slow
SIZE = 1 << 20
HONEST = b"[" + b",".join(call(id_=number) for number in range(2_000)) + b"]"  # smaller requests have this one's budget
UNPACED = Limits(reading_share=1.0, strangers_share=1.0)  # pauses cost no CPU time, and would only make this slow


def long_values(size: int) -> dict[str, bytes]:
    """Texts by name, each of about `size` bytes. Most are one JSON value."""
    return {
        "digits": b"9" * size,
        "decimals": b"0." + b"1" * size,
        "digits as text": b'"' + b"9" * size + b'"',
        "hex": b'"0x' + b"c0" * (size // 2) + b'"',
        "escapes": b'"' + b'\\\\\\",' * (size // 5) + b'"',
        "combining marks": b'"a' + "\u0315\u0300".encode() * (size // 4) + b'"',  # Unicode's normalisation sorts them
        "a long name": b'{"' + b"a" * size + b'":0}',
        "brackets": b"[" * (size // 2) + b"]" * (size // 2),
    }


values_of, texts_of, bombs_of = cache(many_values), cache(long_values), cache(compressed)


@pytest.fixture(autouse=True)
def unpaced_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("serving.http.connections.SLICES_SHARE", 1.0)


class Sent(NamedTuple):
    """A request, and the bytes by which its budget is measured. `frames` follow once it has opened a WebSocket."""

    name: str
    data: bytes
    size: int
    frames: bytes = b""
    is_traced: bool = True  # whether its memory is measured, too


def request(route: str, name: str, body: Hostile | bytes, more: str = "") -> Sent:
    content, coding = body if isinstance(body, Hostile) else (body, "")
    more += f"Content-Encoding: {coding}\r\n" * bool(coding)
    if "chunked" not in more and "Upgrade" not in more:
        more += f"Content-Length: {len(content)}\r\n"
    head = f"{route} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nPrefer: wait=0\r\n{more}\r\n"
    return Sent(f"{route}: {name}", head.encode() + content, max(len(content), ANY_RATIO_BYTES // 4 * bool(coding)))


async def exchange(port: int, sent: Sent) -> tuple[int, bytes]:
    """Send a request. Returns the response's status and body, or 0 if the server ends the connection instead."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(120):
            writer.write(sent.data)
            head = await reader.readuntil(b"\r\n\r\n")
            if sent.frames:
                assert head.startswith(b"HTTP/1.1 101")
                assert b"deflate" not in head, "messages must not be compressed"
                writer.write(sent.frames)
                while (await read_frame(reader))[0] == 0xA:  # a pong
                    pass
            length = re.search(rb"Content-Length: (\d+)", head)
            return int(head[9:12]), await reader.readexactly(int(length[1]) if length else 0)
    except (ConnectionError, asyncio.IncompleteReadError):
        return 0, b""
    finally:
        writer.transport.abort()
        for _ in range(4):  # lets the server notice
            await asyncio.sleep(0)


async def read_frame(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    first, length = await reader.readexactly(2)
    if length >= 126:
        length = int.from_bytes(await reader.readexactly(2 if length == 126 else 8))
    return first & 15, await reader.readexactly(length)


async def cpu_s(port: int, sent: Sent) -> float:
    gc.disable()  # a collection takes as long as the objects of earlier tests make it
    try:
        began_s = time.process_time()
        status, body = await exchange(port, sent)
        took_s = time.process_time() - began_s
    finally:
        gc.enable()
    assert status < 500 or sent.name.startswith("GET"), (sent.name, body[:300])
    assert b'"code":-32603' not in body, sent.name
    return took_s


async def peak_bytes(port: int, sent: Sent) -> float:
    tracemalloc.start()
    try:
        await exchange(port, sent)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


async def hold_to_budget(port: int, requests: Iterator[Sent]) -> None:
    """Fail if any request costs more for each byte than the honest one allows."""
    honest, errors = request("POST /", "honest", HONEST), []
    async with served(UNPACED) as server:
        assert server.address is not None
        yardstick = server.address[1]
        assert (await exchange(yardstick, honest))[1].count(b'"result"') == 2_000
        measures = ((cpu_s, CPU_FACTOR), (peak_bytes, MEMORY_FACTOR))
        usual = {measure: min([await measure(yardstick, honest) for _ in range(TRIES)]) for measure, _ in measures}
        for sent in requests:
            scale = max(1, sent.size / honest.size)
            for measure, factor in measures:
                times = await measure(port, sent) / usual[measure] / scale
                for _ in range(TRIES):  # the machine may be slower now, so measure both again
                    if times > factor:
                        times = min(times, await measure(port, sent) / await measure(yardstick, honest) / scale)
                if times > factor:
                    errors.append(f"{sent.name}: {measure.__name__} is {times:.0f} times that of an honest request")
                if times < TRIFLE or not sent.is_traced:
                    break
    assert not errors, "\n".join(errors)


def routes_of(app: web.Application) -> list[str]:
    """Every route, such as "POST /api/elections/1/ballot"."""
    found = {f"{one.method} {one.resource.canonical}" for one in app.router.routes() if one.resource is not None}
    return sorted(re.sub(r"\{\w+\}", "1", route) for route in found if not route.startswith("HEAD"))


def for_any_route(route: str, more: str = "") -> Iterator[Sent]:
    """Bodies that need no knowledge of a route. A route that reads no body gets only a few of them."""
    chunked = more + "Transfer-Encoding: chunked\r\n"
    yield request(route, "empty deflate streams", bombs_of(SIZE)["empty deflate streams"], more)
    if route.startswith("GET"):
        return
    yield request(route, "tiny chunks", tiny_chunks(SIZE // 4), chunked)._replace(is_traced=route == "POST /")
    for name, body in (bombs_of(SIZE) | values_of(SIZE // 2) | texts_of(SIZE)).items():
        yield request(route, name, body, more)
    for name, body in (bombs_of(SIZE // 128) | values_of(SIZE // 1024)).items():
        yield request(route, f"a few {name}", body, more)


def within(bytes_max: int, values_max: int) -> dict[str, bytes]:
    """Hostile values that are just within a route's limits, and so reach the code behind them."""
    return values_of(min(values_max, SIZE // 64)) | texts_of(min(bytes_max * 7 // 8, SIZE // 8))


@pytest.mark.slow
async def test_gateway(tmp_path: Path) -> None:
    def requests() -> Iterator[Sent]:
        for route in routes_of(make_app(gateway, PORTAL)):
            yield from for_any_route(route)
        for route, one in with_body.items():
            assert one.body is not None
            for name, value in within(one.body.bytes_max, one.body.values_max).items():
                yield request(route, name, value)
                for field in one.body.model_fields:
                    body = {**(one.body_example or {}), field: orjson.Fragment(value)}
                    yield request(route, f"{name} in {field}", orjson.dumps(body))

    with_body = {re.sub(r"\{\w+\}", "1", f"{one.method} {one.path}"): one for one in OPERATIONS if one.body}
    async with httpx.AsyncClient(trust_env=False, timeout=60) as client, contextlib.AsyncExitStack() as stack:
        network = Network(tmp_path, client)
        await network.start()
        stack.push_async_callback(network.stop)
        quiet = ValidatorCallsConfig(probe_interval_ms=60_000, poll_ms=30_000, timeout_ms=30_000)
        gateway, api = await stack.enter_async_context(network.gateway(rpc=quiet))
        gateway.long_work = Budget(1.0)  # unpaced, too
        await api.vote("creates the election")
        port = int(api.url.rpartition(":")[2])
        for route, one in with_body.items():
            example = orjson.dumps(dict(one.body_example or {}))
            status, response = await exchange(port, request(route, "twice", example[:-1] + b"," + example[1:]))
            assert (status, b"same name twice" in response) == (422, True), (
                f"{route} does not read its body: {response!r}"
            )
        await hold_to_budget(port, requests())


def for_websocket(more: str) -> Iterator[Sent]:
    floods = {
        "empty fragments": tiny_frames(SIZE),
        "pings": frame(0x89, b"") * (SIZE // 6) + frame(0x81, b""),
        "a compressed message": frame(0xC1, bombs_of(SIZE)["a bomb of lists"].content[10:-8]),
    }
    messages = {name: frame(0x81, value) for name, value in (values_of(SIZE // 2) | texts_of(SIZE)).items()}
    for name, frames in (floods | messages).items():
        yield request("GET /", f"WebSocket: {name}", b"", more + UPGRADE)._replace(size=len(frames), frames=frames)


@pytest.fixture
async def node() -> AsyncIterator[RpcServer]:
    operators = Operators(("127.0.0.1", 0), SECRET)
    async with served(UNPACED, LoneNode(), dev_accounts=True, operators=operators) as server:
        yield server


@pytest.mark.slow
@pytest.mark.parametrize("is_public", [True, False], ids=["public", "operators"])
async def test_node(node: RpcServer, is_public: bool) -> None:
    listener, address = (node._public, node.address) if is_public else (node._private, node.operators_address)
    assert listener is not None
    assert address is not None

    def token() -> str:
        return "" if is_public else f"Authorization: Bearer {make_token(SECRET, now_s=time.time() + 30)}\r\n"

    def requests() -> Iterator[Sent]:
        for route in routes_of(listener.app):
            yield from for_any_route(route, token())
        yield from for_websocket(token())
        values = within(SIZE, UNPACED.json_values_max)
        for name, value in values.items():
            for field in ("id", "method", "params"):
                body = orjson.dumps(orjson.loads(call()) | {field: orjson.Fragment(value)})
                yield request("POST /", f"{name} in {field}", body, token())
        for method in listener._methods.keys() - (() if is_public else node._public._methods.keys()):
            for name in ("unknown fields", "short strings", "digits as text", "hex"):
                yield request("POST /", f"{name} for {method}", call(method, orjson.Fragment(values[name])), token())

    await hold_to_budget(address[1], requests())


@pytest.mark.slow
async def test_bootnode(tmp_path: Path) -> None:
    (tmp_path / "genesis.json").write_text(json.dumps(genesis_document(LoneNode().chain.genesis)))
    bootnode = Bootnode(BootnodeConfig(data=tmp_path / "records.json", genesis=tmp_path / "genesis.json"))
    app = bootnode.application()
    server = HttpServer(app, bootnode._guard, backlog=8, shutdown_s=1)
    _, port = await server.start("127.0.0.1", 0)
    try:
        status, response = await exchange(port, request("POST /records", "twice", b'{"name":"a","name":"b"}'))
        assert (status, b"same name twice" in response) == (400, True)
        await hold_to_budget(port, (sent for route in routes_of(app) for sent in for_any_route(route)))
    finally:
        await server.stop()


@pytest.mark.slow
async def test_metrics() -> None:
    async def fill(_: Page) -> None:
        """Leave the page empty."""

    server = MetricsServer(COMMON, fill)
    async with server.running("127.0.0.1:0"):
        port = httpx.URL(str(server.url)).port
        assert port is not None
        await hold_to_budget(port, (sent for way in ("GET", "POST") for sent in for_any_route(f"{way} /metrics")))
