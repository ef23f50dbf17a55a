"""JSON-RPC calls in the fast lane: the order of responses, timeouts, disconnects, shutdown and limits."""

import asyncio
import contextlib
import gc
import logging
import socket
import time
from http import HTTPStatus
from typing import Any

import orjson
import pytest

from node.rpc.limits import Limits
from node.rpc.server import Operators
from serving.monitoring.histogram import Calls
from serving.process.logs import REQUEST_ID
from tests.support.gateway.network import until
from tests.support.node.lone_node import SECRET, LoneNode, make_token
from tests.support.node.rpc_requests import BODY_BYTES_MAX, NOTICE, SENT, call, open_connection, poll, post, served

WITHIN_S = 20

Response = tuple[str, dict[str, str], Any]


async def read_response(reader: asyncio.StreamReader) -> Response:
    """Status line, headers and document of the next response."""
    async with asyncio.timeout(WITHIN_S):
        status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:-2]
        fields = dict(line.split(": ", 1) for line in lines)
        return status, fields, orjson.loads(await reader.readexactly(int(fields["Content-Length"])))


# -- order of responses --------------------------------------------------------------------------------------------


async def test_many_calls_pipelined_behind_a_pending_call_are_answered_in_order(fast_lane: list[bytes]) -> None:
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post(poll(300, "first")))
        await until(lambda: fast_lane, "it is taken")
        writer.write(b"".join(post(call(id_=number)) for number in range(70)))
        assert [(await read_response(reader))[2]["id"] for _ in range(71)] == ["first", *range(70)]
        assert len(fast_lane) == 1, "aiohttp handles the calls that arrived while the first was waiting"
        for number in range(40):  # each call must free its slot in the HTTP parser's queue
            writer.write(post(call(id_=number)))
            assert (await read_response(reader))[2]["id"] == number
        assert len(fast_lane) == 41
        writer.close()


async def test_malformed_http_gets_400_after_the_pending_call_is_answered(fast_lane: list[bytes]) -> None:
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post(poll(200)))
        await until(lambda: fast_lane, "it is taken")
        writer.write(b"no http\r\n\r\n")
        assert (await read_response(reader))[2]["result"] == []
        assert (await reader.read()).startswith(b"HTTP/1.0 400 Bad Request\r\n")
        writer.close()


async def test_connection_can_upgrade_to_websocket_after_calls(fast_lane: list[bytes]) -> None:
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post())
        assert (await read_response(reader))[2]["result"] == "0x1e5a"
        writer.write(
            b"GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        )
        async with asyncio.timeout(WITHIN_S):
            assert b" 101 " in await reader.readuntil(b"\r\n\r\n")
            writer.write(bytes((0x81, 0x80 | len(call()))) + bytes(4) + call())
            head = await reader.readexactly(2)
            assert orjson.loads(await reader.readexactly(head[1]))["result"] == "0x1e5a"
        assert len(fast_lane) == 1
        writer.close()


# -- timeouts and idle connections -------------------------------------------------------------------------------


async def test_pending_call_times_out_at_its_deadline(fast_lane: list[bytes]) -> None:
    """The rest of a batch times out too, even if the timer fires early: uvloop rounds this one down to 20 ms."""
    async with served(Limits(call_timeout_s=0.020_4)) as server:
        reader, writer = await open_connection(server)
        with contextlib.closing(writer):
            writer.write(post(poll(20_000)))
            assert (await read_response(reader))[2]["error"]["code"] == -32002
            for _ in range(10):
                writer.write(post(b"[" + poll(20_000) + b"," + call(id_=2) + b"]"))
                responses = (await read_response(reader))[2]
                assert [one.get("error", {}).get("code") for one in responses] == [-32002] * 2
        assert len(fast_lane) == 11


@pytest.mark.slow
async def test_connection_with_a_pending_call_is_neither_timed_out_nor_evicted(fast_lane: list[bytes]) -> None:
    limits = Limits(idle_timeout_s=0.8, sender_timeout_s=0.8, connections_max=2, connections_per_address_max=1)
    async with served(limits) as server:
        reader, writer = await open_connection(server)
        writer.write(post(poll(3_000)))
        await until(lambda: fast_lane, "it is taken")
        await asyncio.sleep(1)
        refused, other = await open_connection(server)  # the limit for this address is reached
        with contextlib.suppress(ConnectionError):
            assert await refused.read() == b""
        assert (await read_response(reader))[2]["result"] == []
        writer.write(post())
        assert (await read_response(reader))[2]["result"] == "0x1e5a"
        assert await asyncio.wait_for(reader.read(), WITHIN_S) == b"", "it is idle now, and so ended"
        for one in (writer, other):
            one.close()


async def test_idle_connection_is_evicted_for_a_new_one(fast_lane: list[bytes]) -> None:
    async with served(Limits(connections_per_address_max=1)) as server:
        reader, writer = await open_connection(server)
        writer.write(post(NOTICE))
        async with asyncio.timeout(WITHIN_S):
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 204 ")
        newer, other = await open_connection(server)
        with contextlib.suppress(ConnectionError):
            assert await asyncio.wait_for(reader.read(), WITHIN_S) == b""
        other.write(post())
        assert (await read_response(newer))[2]["result"] == "0x1e5a"
        assert len(fast_lane) == 2
        for one in (writer, other):
            one.close()


@pytest.mark.slow
@pytest.mark.parametrize("is_read", [True, False])
async def test_pipelined_calls_wait_until_the_client_reads_its_response(fast_lane: list[bytes], is_read: bool) -> None:
    calls = Calls()
    async with served(Limits(sender_timeout_s=9.0 if is_read else 1.0), calls=calls) as server:
        reader, writer = await open_connection(server)
        await until(lambda: len(server._public._guard), "it is there")
        much = post(b"[" + b",".join([call("rpc.discover")] * 100) + b"]")
        writer.write(much)
        await until(lambda: fast_lane, "the first is taken")
        writer.write(much * 2)
        await until(lambda: any(seconds.count >= 100 for _, seconds in calls.seconds), "the first is answered")
        await asyncio.sleep(0.1)
        writer.write(much)
        await asyncio.sleep(0.1)
        assert [seconds.count for _, seconds in calls.seconds] == [100], "of four batches one"
        if is_read:
            assert [len((await read_response(reader))[2]) for _ in range(4)] == [100] * 4
        else:
            await until(lambda: not len(server._public._guard), "it is ended")
        assert len(fast_lane) == 1
        writer.close()


@pytest.mark.slow
async def test_a_connection_that_is_used_is_not_idle(fast_lane: list[bytes]) -> None:
    async with served(Limits(idle_timeout_s=2.0)) as server:
        reader, writer = await open_connection(server)
        for number in range(6):
            writer.write(post(call(id_=number)))
            assert (await read_response(reader))[2]["id"] == number
            await asyncio.sleep(0.5)
        assert len(fast_lane) == 6
        writer.close()


# -- disconnects, shutdown and errors ----------------------------------------------------------------------------


async def test_call_completes_after_its_caller_disconnects(
    fast_lane: list[bytes], caplog: pytest.LogCaptureFixture
) -> None:
    gc.collect()  # failed tasks of earlier tests log an error when collected, so collect them first
    caplog.clear()
    calls, node = Calls(), LoneNode()
    async with served(node=node, calls=calls) as server:
        _, writer = await open_connection(server)
        writer.write(post(poll(300)))
        await node.polled.wait()
        writer.transport.abort()
        await until(lambda: not len(server._public._guard), "the connection is forgotten")
        await until(lambda: [seconds.count for _, seconds in calls.seconds] == [1], "it has come to its end")
        assert server._public._guard.received_bytes == 0
        assert fast_lane == [poll(300)]
    gc.collect()  # a failed task logs an error when it is collected
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.slow
@pytest.mark.parametrize(("shutdown_s", "wait_ms"), [(10.0, 300), (1.5, 2_200)])
async def test_pending_call_is_answered_during_shutdown(
    fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch, shutdown_s: float, wait_ms: int
) -> None:
    """Like aiohttp, a stopping node waits up to SHUTDOWN_S for responses, then up to SHUTDOWN_S for connections."""
    monkeypatch.setattr("node.rpc.listener.SHUTDOWN_S", shutdown_s)
    node = LoneNode()
    async with served(node=node) as server:
        reader, writer = await open_connection(server)
        idle, other = await open_connection(server)
        other.write(post())
        await read_response(idle)
        writer.write(post(poll(wait_ms)))
        await node.polled.wait()
        began_s = time.monotonic()
        stopping = asyncio.create_task(server.stop())
        assert (await read_response(reader))[2]["result"] == []
        assert await reader.read() == await idle.read() == b""
        await stopping
        assert time.monotonic() - began_s < 6
        assert len(fast_lane) == 2
        for one in (writer, other):
            one.close()


@pytest.mark.slow
@pytest.mark.parametrize("wait_ms", [0, 300])
async def test_large_response_is_sent_completely_during_shutdown(
    fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch, wait_ms: int
) -> None:
    monkeypatch.setattr("node.rpc.listener.SHUTDOWN_S", 10.0)
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post(b"[" + b",".join([poll(wait_ms)] + [call("rpc.discover")] * 100) + b"]"))
        await until(lambda: fast_lane, "it is taken")
        if not wait_ms:
            guard = server._public._guard
            await until(lambda: [one for one in guard._connections if one.paused_at], "its answer waits to be read")
        stopping = asyncio.create_task(server.stop())
        await asyncio.sleep(1)
        began_s = time.monotonic()
        assert len((await read_response(reader))[2]) == 101
        assert await reader.read() == b""
        await stopping
        assert time.monotonic() - began_s < 6
        assert len(fast_lane) == 1
        writer.close()


async def test_idle_connection_does_not_delay_shutdown(fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.rpc.listener.SHUTDOWN_S", 10.0)
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post())
        await read_response(reader)
        began_s = time.monotonic()
        await server.stop()
        assert time.monotonic() - began_s < 6
        assert len(fast_lane) == 1
        writer.close()


@pytest.mark.slow
async def test_shutdown_cancels_a_call_that_outlasts_the_grace_period(
    fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    ended, wait = asyncio.Event(), LoneNode.wait_for_height

    async def wait_for_height(self: LoneNode, height: int, timeout_s: float) -> bool:
        try:
            return await wait(self, height, timeout_s)
        except asyncio.CancelledError:
            ended.set()
            raise

    monkeypatch.setattr(LoneNode, "wait_for_height", wait_for_height)
    node = LoneNode()
    async with served(node=node) as server:
        reader, writer = await open_connection(server)
        writer.write(post(poll(25_000)))
        await node.polled.wait()
        began_s = time.monotonic()
        await server.stop()
        assert time.monotonic() - began_s < 5
        async with asyncio.timeout(WITHIN_S):
            await ended.wait()
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
        assert fast_lane == [poll(25_000)]
        writer.close()


async def test_internal_error_closes_only_one_connection(
    fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with served() as server:
        with monkeypatch.context() as patched:
            patched.setattr("serving.http.fast_requests._final_headers", lambda _: 1 // 0)
            reader, writer = await open_connection(server)
            writer.write(post())
            assert await asyncio.wait_for(reader.read(), WITHIN_S) == b""
            writer.close()
        reader, writer = await open_connection(server)
        writer.write(post())
        assert (await read_response(reader))[2]["result"] == "0x1e5a"
        assert len(fast_lane) == 2
        writer.close()


async def test_connection_is_closed_when_its_call_is_cancelled(
    fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cancelled call will never be answered, so the node closes the connection, as aiohttp does."""

    async def given_up(self: LoneNode, transactions: Any) -> Any:
        raise asyncio.CancelledError  # as if the awaited task was cancelled

    monkeypatch.setattr(LoneNode, "submit", given_up)
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post(call("eth_sendRawTransaction", "0x" + SENT.raw.hex())))
        assert await asyncio.wait_for(reader.read(), WITHIN_S) == b""
        await until(lambda: not len(server._public._guard), "the connection is forgotten")
        assert len(fast_lane) == 1
        writer.close()


# -- limits, ids and tokens --------------------------------------------------------------------------------------


async def test_large_body_sent_in_one_write_is_answered() -> None:
    limits = Limits(body_bytes_max=BODY_BYTES_MAX)
    async with served(limits) as server:
        listening = server._public.server._server
        assert listening is not None
        listening.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        reader, writer = await open_connection(server)
        for size in (1_000, 60_000, 70_000, 130_000, 200_000, 600_000, BODY_BYTES_MAX):
            writer.write(post(call(id_=size).ljust(size)))
            assert (await read_response(reader))[2] == {"jsonrpc": "2.0", "id": size, "result": "0x1e5a"}
        writer.write(post(call().ljust(BODY_BYTES_MAX + 1)))
        assert (await read_response(reader))[0] == f"HTTP/1.1 413 {HTTPStatus(413).phrase}"
        writer.close()


@pytest.mark.parametrize("limits", [Limits(body_bytes_max=100)])
async def test_oversized_body_gets_413(limits: Limits, fast_lane: list[bytes]) -> None:
    async with served(limits) as server:
        reader, writer = await open_connection(server)
        for size, status in ((100, "HTTP/1.1 200 OK"), (101, f"HTTP/1.1 413 {HTTPStatus(413).phrase}")):
            writer.write(post(call().ljust(size)))
            assert (await read_response(reader))[0] == status
        assert list(map(len, fast_lane)) == [100]
        writer.close()


async def test_request_id_applies_to_one_request_only(fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    told: list[str] = []
    submit = LoneNode.submit

    async def noted(self: LoneNode, transactions: Any) -> Any:
        told.append(REQUEST_ID.get())
        return await submit(self, transactions)

    monkeypatch.setattr(LoneNode, "submit", noted)
    async with served() as server:
        reader, writer = await open_connection(server)
        for more in ("X-Request-Id: mine\r\n", "", "X-Request-Id: a b\r\n"):
            writer.write(post(call("eth_sendRawTransaction", "0x" + SENT.raw.hex()), more))
            await read_response(reader)
        assert told == ["mine", "", ""]
        assert len(fast_lane) == 3
        writer.close()


async def test_operator_listener_checks_the_token_of_every_request(fast_lane: list[bytes]) -> None:
    async with served(operators=Operators(("127.0.0.1", 0), SECRET)) as server:
        assert server.operators_address is not None
        reader, writer = await asyncio.open_connection(*server.operators_address)
        token = make_token(SECRET, now_s=time.time())
        writer.write(post(call("txpool_status"), f"Authorization: Bearer {token}\r\n"))
        assert (await read_response(reader))[2]["result"] == {"pending": "0x0", "queued": "0x0"}
        writer.write(post(call("txpool_status")))
        assert (await read_response(reader))[0] == "HTTP/1.1 401 Unauthorized"
        assert not fast_lane
        writer.close()
