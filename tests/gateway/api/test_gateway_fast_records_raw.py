"""The fast lane and the router give a vote the same response, even if the request is malformed or split up."""

import asyncio
import contextlib
import gzip
import re
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus
from typing import Any

import orjson
import pytest

from gateway.api.fast_records import SUBMIT, FastRecordHandler
from gateway.config import LimitsConfig
from gateway.server import make_app, make_server
from gateway.service import Gateway
from tests.support.gateway.network import Caller, Network, until
from tests.support.gateway.raw_requests import ROUTED, exchange, open_connection, read_response, request
from tests.support.gateway.records import FragileDisk

BODY_BYTES_MAX = 1 << 17
CLOSING_REQUEST = b"GET /nowhere HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
# Matches the parts to ignore when comparing two responses: times, ids, the ballot's position on the chain, and the
# suffix of the voter's name, which is -x for the fast lane and -y for the router.
VARYING_PARTS = re.compile(
    rb"Date: [^\r]+|Content-Length: \d+|X-Request-Id: [0-9a-f]{32}|\"request_id\":\"[0-9a-f]{32}\"|0x[0-9a-f]+"
    rb"|\"(?:block_number|ballot_index)\":\d+|\"(?:validator|tracker)\":\"[^\"]+\"|-[xy]\b"
)

Form = Callable[[str, str], tuple[bytes, ...]]  # (path, voter) → the request's bytes, in pieces


async def with_a_vote_that_waits(
    network: Network, api: Caller, fast_lane: list[str]
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a connection and vote as the voter "a". The vote is accepted but stays pending, since mining is off."""
    await api.vote("first")
    network.mining = False
    reader, writer = await open_connection(api)
    writer.write(request("a"))
    await until(lambda: "a" in fast_lane, "a is taken")
    return reader, writer


@pytest.mark.slow
async def test_pipelined_requests_beyond_the_queue_limit_are_answered_in_order(
    network: Network, fast_lane: list[str]
) -> None:
    async with network.gateway() as (_, api):
        reader, writer = await with_a_vote_that_waits(network, api, fast_lane)
        voters = [f"v{number}" for number in range(70)]
        writer.write(b"".join(request(voter) for voter in voters))
        await writer.drain()
        network.mining = True
        names = [(await read_response(reader))[2]["transaction_id"] for _ in range(71)]
        assert names == ["t-a", *(f"t-{voter}" for voter in voters)]
        writer.close()


@pytest.mark.parametrize("voters", ["a", "abc"])
@pytest.mark.parametrize("after", ["connection_made", "log_access"])  # aiohttp calls the second after each response
async def test_a_vote_that_arrives_before_aiohttp_waits_for_it_takes_the_lane(
    network: Network, fast_lane: list[str], monkeypatch: pytest.MonkeyPatch, after: str, voters: str
) -> None:
    """On a busy gateway, most votes arrive then. Those that are pipelined behind it keep their order."""
    async with network.gateway() as (_, api):
        await api.vote("first")
        original, early = getattr(FastRecordHandler, after), list(voters)

        def let_votes_arrive(handler: FastRecordHandler, *arguments: Any) -> None:
            while early:  # this runs before the step of aiohttp's task that is scheduled next
                asyncio.get_running_loop().call_soon(handler.data_received, request(early.pop(0)))
            original(handler, *arguments)

        monkeypatch.setattr(FastRecordHandler, after, let_votes_arrive)
        reader, writer = await open_connection(api)
        if after == "log_access":
            writer.write(request("routed", ROUTED))
            await read_response(reader)
        assert [(await read_response(reader))[2]["transaction_id"] for _ in voters] == [f"t-{one}" for one in voters]
        assert "a" in fast_lane or len(voters) > 1
        writer.close()


@contextlib.asynccontextmanager
async def single_write_poster(gateway: Gateway) -> AsyncIterator[Callable[[str, bytes], Awaitable[tuple[str, Any]]]]:
    """Yield a function that posts a body of any size in one write, and returns the status line and the JSON."""
    server = make_server(make_app(gateway))
    _, port = await server.start("127.0.0.1", 0)
    assert server._server is not None
    server._server.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)

    async def post(path: str, content: bytes) -> tuple[str, Any]:
        writer.write(body(content)(path, "")[0])
        status, _, document = await read_response(reader)
        return status, document

    try:
        yield post
    finally:
        writer.close()
        await server.stop()


async def test_large_body_sent_in_one_write_is_answered(network: Network) -> None:
    async with network.gateway() as (gateway, api), single_write_poster(gateway) as post:
        await api.vote("first")
        for content in (b"x" * 200_000, orjson.dumps({"voter_id": "v", "padding": "x" * 200_000})):
            status, document = await post(SUBMIT, content)
            assert document["code"] in ("not-json", "not-valid"), (status, document)


async def test_oversized_body_sent_in_one_write_is_refused(network: Network) -> None:
    limits = LimitsConfig(body_bytes_max=BODY_BYTES_MAX)
    async with network.gateway(limits=limits) as (gateway, api), single_write_poster(gateway) as post:
        await api.vote("first")
        content = request("v").partition(b"\r\n\r\n")[2]
        status, document = await post(SUBMIT, content.ljust(BODY_BYTES_MAX + 1))
        assert status == f"HTTP/1.1 413 {HTTPStatus(413).phrase}", document
        assert gateway.outbox.pending_count == 0


@pytest.mark.slow
async def test_waiting_caller_gets_its_refusal_during_shutdown(
    network: Network, fast_lane: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gateway.server.SHUTDOWN_S", 9.0)
    async with network.gateway("one") as (one, api), network.gateway("two") as (_, two):
        await api.vote("first")
        await two.vote("second")
        server = make_server(make_app(one))
        _, port = await server.start("127.0.0.1", 0)
        network.mining = False
        await two.vote("v", 1, wait=0, transaction_id="b")
        await until(lambda: len(network.node.mempool) == 1, "it is with the node, and so comes first")
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request("v", wait=8))
        await until(lambda: "v" in fast_lane, "the other one waits")
        stopping = asyncio.create_task(server.stop())
        aiohttps: Any = server._runner.server
        await until(lambda: next(iter(aiohttps.connections))._force_close, "it stops")
        network.mining = True
        status, _, document = await read_response(reader)
        assert (status, document["code"]) == ("HTTP/1.1 409 Conflict", "already-cast")
        assert await reader.read() == b""
        async with asyncio.timeout(2):
            await stopping
        writer.close()


async def test_vote_is_not_answered_before_it_is_durable(network: Network, fast_lane: list[str]) -> None:
    disk, may_sync = FragileDisk(), threading.Event()
    async with network.gateway(disk=disk) as (gateway, api):
        await api.vote("first")
        kept = gateway.journal.accepted_count
        disk.refuse = lambda operation, count, path: operation == "sync" and not may_sync.wait(10)
        reader, writer = await open_connection(api)
        writer.write(request("v", wait=0.1))
        said = asyncio.create_task(read_response(reader))
        await until(lambda: fast_lane == ["v"], "it is taken")
        await asyncio.sleep(0.4)
        try:
            assert not said.done()
            assert gateway.journal.accepted_count == kept
        finally:
            may_sync.set()
        status, _, document = await said
        assert (status, document["status"]) == ("HTTP/1.1 202 Accepted", "pending")
        assert gateway.journal.accepted_count == kept + 1
        writer.close()


async def test_invalid_http_after_a_waiting_vote_is_answered_in_order(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (_, api):
        reader, writer = await with_a_vote_that_waits(network, api, fast_lane)
        writer.write(b"no http\r\n\r\n")
        await asyncio.sleep(0.05)
        network.mining = True
        assert (await read_response(reader))[2]["transaction_id"] == "t-a"
        assert (await read_response(reader))[2]["code"] == "not-http"
        assert await reader.read() == b""
        writer.close()


def form(line: str = "POST {} HTTP/1.1", more: str = "", *, host: str = "localhost", **fields: Any) -> Form:
    """Build a vote request with a custom request line, headers or fields. An empty `host` omits the Host header."""

    def made(path: str, voter: str) -> tuple[bytes, ...]:
        whole = request(voter, path, more=more, **fields).partition(b"\r\n")[2]
        if host != "localhost":
            whole = whole.replace(b"Host: localhost\r\n", f"Host: {host}\r\n".encode() if host else b"")
        return (line.format(path).encode() + b"\r\n" + whole,)

    return made


def body(content: bytes | None, more: str = "", *, length: bool = True, kind: str = "application/json") -> Form:
    """A request with the body `content`, or with the vote's own body if it is None."""

    def made(path: str, voter: str) -> tuple[bytes, ...]:
        own = request(voter, path).partition(b"\r\n\r\n")[2] if content is None else content
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nPrefer: wait=5\r\n{more}"
        head += f"Content-Type: {kind}\r\n" if kind else ""
        head += f"Content-Length: {len(own)}\r\n" if length else ""
        return (head.encode() + b"\r\n" + own,)

    return made


def chunked(path: str, voter: str) -> tuple[bytes, ...]:
    content = request(voter, path).partition(b"\r\n\r\n")[2]
    head = body(b"", "Transfer-Encoding: chunked\r\n", length=False)(path, voter)[0]
    return (head + b"5\r\n" + content[:5] + b"\r\n%x\r\n" % len(content[5:]) + content[5:] + b"\r\n0\r\n\r\n",)


def zipped(path: str, voter: str) -> tuple[bytes, ...]:
    content = gzip.compress(request(voter, path).partition(b"\r\n\r\n")[2])
    return body(content, "Content-Encoding: gzip\r\n")(path, voter)


def cut(of: Form, at: int) -> Form:
    """The same request, cut into two pieces."""
    return lambda path, voter: (of(path, voter)[0][:at], of(path, voter)[0][at:])


FAST: dict[str, Form] = {
    "plain": form(),
    "kept": form(more="Connection: keep-alive\r\n"),
    "small letters": form(more="x-request-id: mine\r\n"),
    "named twice": form(more="X-Request-Id: mine\r\nX-Request-Id: other\r\n"),
    "strange id": form(more="X-Request-Id: a b<script>\r\n"),
    "long id": form(more=f"X-Request-Id: {'a' * 65}\r\n"),
    "chunked": chunked,
    "cut head": cut(form(), 40),
    "no upgrade": form(more="Upgrade: h2c\r\n"),
}
USUAL: dict[str, Form] = {
    "hostless": form(host=""),
    "cut body": cut(form(), -9),
    "late chunk": cut(chunked, -9),
    "zipped": zipped,
    "empty": body(b""),
    "nothing": body(b"", length=False),
    "not JSON": body(b'{"voter_id":'),
    "a mark": body(b"\xef\xbb\xbf{}"),
    "not UTF-8": body(b'{"voter_id":"\xff"}'),
    "a list": body(b"[]"),
    "deep": body(b"[" * 3000),
    "too much": body(b" " * (BODY_BYTES_MAX + 1)),
    "typeless": body(None, kind=""),
    "text": body(None, kind="text/plain"),
    "charset": body(None, kind="application/json; charset=utf-8"),
    "two lengths": form(more="Content-Length: 3\r\n"),
    "length and chunks": form(more="Transfer-Encoding: chunked\r\n"),
    "no such choice": form(choice=99),
    "no such election": form(election_id="x"),
    "closed": form(more="Connection: close\r\n"),
    "websocket": form(more="Connection: Upgrade\r\nUpgrade: websocket\r\n"),
    "old": form("POST {} HTTP/1.0"),
    "older, kept": form("POST {} HTTP/1.0", "Connection: keep-alive\r\n"),
    "absolute": form("POST http://localhost{} HTTP/1.1"),
    "query": form("POST {}?x=1 HTTP/1.1"),
    "GET": form("GET {} HTTP/1.1"),
    "HEAD": form("HEAD {} HTTP/1.1"),
    "PUT": form("PUT {} HTTP/1.1"),
    "OPTIONS": form("OPTIONS {} HTTP/1.1"),
    "stranger": form(host="evil.example"),
    "page": form(more="Origin: http://evil.example\r\n"),
    "own page": form(more="Sec-Fetch-Site: same-origin\r\n"),
    "unknown wish": form(more="Expect: miracles\r\n"),
    "a line inside": form(more="X-Request-Id: a\rSet-Cookie: b\r\n"),
}


@pytest.mark.slow
async def test_fast_lane_and_router_answer_every_request_form_alike(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway(limits=LimitsConfig(body_bytes_max=BODY_BYTES_MAX)) as (gateway, api):
        await api.vote("first")
        for name, made in (FAST | USUAL).items():
            here = await exchange(await open_connection(api), made(SUBMIT, f"{name}-x"), CLOSING_REQUEST)
            there = await exchange(await open_connection(api), made(ROUTED, f"{name}-y"), CLOSING_REQUEST)
            there = there.replace(ROUTED.encode(), SUBMIT.encode())
            assert VARYING_PARTS.sub(b"?", here) == VARYING_PARTS.sub(b"?", there), name
            assert here.count(b"HTTP/1.") <= 2, here
        assert fast_lane == [f"{name}-x" for name in FAST]
        assert gateway.outbox.pending_count == 0
