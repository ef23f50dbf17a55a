"""Connection limits must hold even when new connections arrive faster than aborted ones are cleaned up."""

import asyncio
import contextlib
import gc
import socket
import tracemalloc

import pytest
from aiohttp import ClientSession, web

from serving.http.accepting import stop_listening
from serving.http.bodies import BodyRefused, read_body
from serving.http.connections import SLICE_BYTES, ConnectionGuard, GuardedConnection, fit_connections
from serving.http.server import HttpServer
from tests.support.gateway.network import until


class FakeTransport(asyncio.Transport):
    """A fake connection from `address`. `abort` only counts its calls; the test itself calls `connection_lost`."""

    def __init__(self, address: str) -> None:
        super().__init__({"peername": (address, 1)})
        self.aborted = 0

    def abort(self) -> None:
        self.aborted += 1


@pytest.mark.parametrize(("connections_max", "per_address_max", "addresses"), [(3, 3, 10), (8, 3, 1)])
def test_burst_of_connections_stays_within_the_limits(
    connections_max: int, per_address_max: int, addresses: int
) -> None:
    guard = ConnectionGuard(connections_max=connections_max, per_address_max=per_address_max, sender_s=9, idle_s=9)
    make = guard.factory(asyncio.Protocol)
    opened: list[tuple[GuardedConnection, FakeTransport]] = []
    for number in range(10):
        opened.append((make(), FakeTransport(f"10.0.0.{number % addresses}")))
        opened[-1][0].connection_made(opened[-1][1])
    for one, wire in opened:
        if wire.aborted:
            one.connection_lost(None)
    assert len(guard) == 3
    assert [wire.aborted for _, wire in opened] == [1] * 7 + [0] * 3


def test_address_with_most_connections_is_evicted_first() -> None:
    """A flood of connections from another address does not evict a gateway's idle connection."""
    guard = ConnectionGuard(connections_max=5, sender_s=9, idle_s=9)
    make = guard.factory(asyncio.Protocol)
    opened = [(make(), FakeTransport(address)) for address in ("gateway", *["flood"] * 8, "friend")]
    for one, wire in opened:
        one.connection_made(wire)
        for ended, its in opened:
            if its.aborted and guard.is_admitted(ended):
                ended.connection_lost(None)
    assert [wire.aborted for _, wire in opened] == [0, *[1] * 5, *[0] * 3, 0]


def test_largest_sender_is_disconnected_when_memory_is_full() -> None:
    """If unfinished requests together exceed the memory limit, the connection that has sent the most is closed."""
    guard = ConnectionGuard(connections_max=9, sender_s=9, idle_s=9, bytes_max=100)
    make = guard.factory(DiscardingProtocol)
    opened = [(make(), FakeTransport(f"10.0.0.{number}")) for number in range(4)]
    for (one, wire), size in zip(opened, (40, 50, 10, 5), strict=True):
        one.connection_made(wire)
        one.data_received(bytes(size))
    assert [wire.aborted for _, wire in opened] == [0, 1, 0, 0]
    assert guard.received_bytes == 55
    guard.end_request(opened[0][0])  # the first request has been answered
    assert guard.received_bytes == 15
    opened[2][0].data_received(bytes(84))
    opened[3][0].data_received(b" ")
    assert [wire.aborted for _, wire in opened] == [0, 1, 0, 0]
    opened[3][0].data_received(b" ")
    assert [wire.aborted for _, wire in opened] == [0, 1, 1, 0]
    for one, _ in opened:
        one.connection_lost(None)
    assert (guard.received_bytes, len(guard)) == (0, 0)


async def test_many_short_lines_are_parsed_later_in_slices_and_hold_up_nobody() -> None:
    parsed: list[bytes] = []

    class Parser(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            parsed.append(data)

    guard = ConnectionGuard(connections_max=9, sender_s=9, idle_s=9)
    flood, honest = guard.factory(Parser)(), guard.factory(Parser)()
    flood.connection_made(FakeTransport("flood"))
    honest.connection_made(FakeTransport("honest"))
    chunks, large = b"1\r\n \r\n" * 5_000, b"x" * 100_000
    flood.data_received(chunks)
    flood.data_received(b"the end")  # must not overtake
    honest.data_received(large)
    assert parsed == [large]
    guard.reset_received(flood)
    assert flood.received_bytes == len(chunks) + 7  # waiting bytes still count towards the memory limit
    await until(lambda: not flood.unparsed, "all is parsed")
    assert b"".join(parsed[1:]) == chunks + b"the end"
    assert max(map(len, parsed[1:])) == SLICE_BYTES
    flood.data_received(chunks)
    flood.connection_lost(None)
    honest.connection_lost(None)
    await asyncio.sleep(0)
    assert (guard.received_bytes, b"".join(parsed[1:])) == (0, chunks + b"the end")


async def test_largest_unread_responses_are_dropped_when_memory_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unread responses need a memory limit: each can be megabytes long, and a caller can request hundreds."""
    monkeypatch.setattr("serving.http.connections.SWEEP_S", 600)  # it must not wait for the regular sweep
    answered = list[asyncio.WriteTransport]()

    class Talker(DiscardingProtocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            assert isinstance(transport, asyncio.WriteTransport)
            transport.write(bytes((24 - 4 * len(answered)) << 20))  # more than the system's buffers hold
            answered.append(transport)

    guard = ConnectionGuard(connections_max=9, sender_s=99, idle_s=99, bytes_max=2 << 20)
    await guard.start()
    server = await asyncio.get_running_loop().create_server(guard.factory(Talker), "127.0.0.1", 0)
    with contextlib.ExitStack() as callers:
        for _ in range(3):
            last = callers.enter_context(socket.create_connection(server.sockets[0].getsockname()))
        await until(lambda: len(answered) == 3 and len(guard) == 1, "two are ended")
        assert len(await asyncio.to_thread(last.recv, 16 << 20, socket.MSG_WAITALL)) == 16 << 20
        await stop_listening(server)
        await guard.stop()


async def test_stop_at_any_turn_of_the_loop_leaves_no_connection_open() -> None:
    """Accepted connections are closed, and so are those that arrive while the listening socket is being closed."""
    for turns in range(12):
        guard = ConnectionGuard(connections_max=9, sender_s=9, idle_s=9)
        await guard.start()
        server = await asyncio.get_running_loop().create_server(guard.factory(DiscardingProtocol), "127.0.0.1", 0)
        with socket.create_connection(server.sockets[0].getsockname()) as caller:
            for _ in range(turns):
                await asyncio.sleep(0)
            await stop_listening(server)
            await guard.stop()
            assert len(guard) == 0
            caller.settimeout(10)
            with contextlib.suppress(ConnectionResetError):
                assert await asyncio.to_thread(caller.recv, 1) == b""
    gc.collect()  # an open transport would cause a warning, which fails the test


class DiscardingProtocol(asyncio.Protocol):
    """Accepts all data, and ignores it."""

    def data_received(self, data: bytes) -> None:
        pass


@pytest.mark.parametrize(
    ("files", "wanted", "expected"), [(9000, 4096, 4096), (1024, 4096, 768), (300, 4096, 256), (300, 100, 100)]
)
def test_few_files_lower_the_connection_limit_but_never_raise_it(
    files: int, wanted: int, expected: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("serving.http.connections.raise_file_limit", lambda: files)
    assert fit_connections(wanted, files_spare=256, floor=256) == expected


@pytest.mark.parametrize("lines", [200, 300_000])
async def test_only_the_lines_outside_a_body_of_declared_length_wait(lines: int) -> None:
    async def measure(request: web.Request) -> web.Response:
        return web.Response(text=f"{len(await request.read())} bytes")

    app, guard = web.Application(), ConnectionGuard(connections_max=9, sender_s=60, idle_s=60)
    app.router.add_post("/", measure)
    server = HttpServer(app, guard, backlog=9, shutdown_s=1)
    reader, writer = await asyncio.open_connection(*await server.start("127.0.0.1", 0))
    start = b"POST / HTTP/1.1\r\nHost: x\r\n"
    declared = start + b"Content-Length: %d\r\n\r\n" % (3 * lines) + b" \r\n" * lines
    chunked = start + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\n \r\n" * 777 + b"0\r\n\r\n"
    try:
        async with asyncio.timeout(30):
            async with guard.slices:  # as if a flood had used up the budget
                for sent in (declared, declared + chunked):
                    writer.write(sent)
                    await reader.readuntil(b"%d bytes" % (3 * lines))
                await until(lambda: any(one.unparsed for one in guard._connections), "the chunks wait")
            await reader.readuntil(b"777 bytes")
    finally:
        writer.close()
        await server.stop()


async def test_unfinished_headers_of_the_largest_size_stay_within_the_bound() -> None:
    guard = ConnectionGuard(connections_max=9, sender_s=60, idle_s=60, bytes_max=1 << 20)
    server = HttpServer(web.Application(), guard, backlog=9, shutdown_s=1)
    address = await server.start("127.0.0.1", 0)
    unfinished = b"GET / HTTP/1.1\r\n" + b"Cookie: %s\r\n" % (b"x" * 32_000) * 20
    writers = [(await asyncio.open_connection(*address))[1] for _ in range(2)]
    try:
        writers[0].write(unfinished)
        await until(lambda: guard.received_bytes == len(unfinished), "the headers count")
        writers[1].write(unfinished)
        await until(lambda: len(guard._connections) == 1, "one connection is closed to make room")
        assert guard.received_bytes <= len(unfinished)
    finally:
        for writer in writers:
            writer.transport.abort()
        await server.stop()


async def test_an_aborted_connections_headers_are_freed_at_once() -> None:
    """In the next pass of the event loop would be too late: one pass can read megabytes from each connection."""
    guard = ConnectionGuard(connections_max=9, sender_s=60, idle_s=60)
    server = HttpServer(web.Application(), guard, backlog=9, shutdown_s=1)
    _, writer = await asyncio.open_connection(*await server.start("127.0.0.1", 0))
    unfinished = b"GET / HTTP/1.1\r\n" + b"Cookie: %s\r\n" % (b"x" * 32_000) * 20
    tracemalloc.start()
    try:
        writer.write(unfinished)
        await until(lambda: guard.received_bytes == len(unfinished), "the headers count")
        held_bytes, _ = tracemalloc.get_traced_memory()
        guard.abort(next(iter(guard._connections)))
        assert held_bytes - tracemalloc.get_traced_memory()[0] > len(unfinished)
    finally:
        tracemalloc.stop()
        writer.transport.abort()
        await server.stop()


async def test_an_upload_that_is_aborted_just_after_a_read_is_cut_off() -> None:
    """The handler is awake then, and reads on before aiohttp hears of the abort. Any other error would be logged."""

    async def upload(request: web.Request) -> web.Response:
        try:
            await read_body(request, guard)
        except Exception as error:
            errors.append(error)
        return web.Response()

    errors: list[Exception] = []
    guard = ConnectionGuard(connections_max=9, sender_s=60, idle_s=60)
    app = web.Application()
    app.router.add_post("/", upload)
    server = HttpServer(app, guard, backlog=9, shutdown_s=1)
    _, writer = await asyncio.open_connection(*await server.start("127.0.0.1", 0))
    try:
        writer.write(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n")
        await until(lambda: any(one.is_uploading for one in guard._connections), "the handler waits for the body")
        (connection,) = guard._connections
        connection.data_received(b"a part")
        guard.abort(connection)
        await until(lambda: errors, "the handler has ended")
        assert isinstance(errors[0], BodyRefused)
        assert errors[0].code == "cut-off"
    finally:
        writer.transport.abort()
        await server.stop()


def connect(guard: ConnectionGuard, address: str) -> GuardedConnection:
    connection = guard.factory(DiscardingProtocol)()
    connection.connection_made(FakeTransport(address))
    return connection


def test_many_small_requests_do_not_get_the_large_one_of_another_address_closed() -> None:
    guard = ConnectionGuard(connections_max=99, sender_s=9, idle_s=9, bytes_max=100)
    backend = connect(guard, "backend")
    backend.data_received(bytes(40))
    for _ in range(50):
        connect(guard, "flood").data_received(bytes(5))
        assert guard.received_bytes <= 100
    assert not backend.is_aborted


def test_an_upload_is_not_evicted_for_an_address_with_more_connections() -> None:
    guard = ConnectionGuard(connections_max=3, sender_s=9, idle_s=9)
    voter, *flood = (connect(guard, address) for address in ("voter", "flood", "flood"))
    for connection in (voter, *flood):
        guard.begin_request(connection.transport)
    voter.is_uploading = True
    assert not guard.is_admitted(connect(guard, "flood"))
    flood[1].is_uploading = True
    assert guard.is_admitted(connect(guard, "friend"))
    assert [connection.is_aborted for connection in (voter, *flood)] == [False, False, True]


def test_a_response_counts_in_full_until_its_last_byte_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    connection = connect(ConnectionGuard(connections_max=3, sender_s=9, idle_s=9), "reader")
    for unread, counted in ((1_000, 1_000), (1, 1_000), (0, 0), (5, 5)):
        monkeypatch.setattr(GuardedConnection, "unread_bytes", unread)
        assert connection.measure_responses() == counted


async def test_an_idle_connection_keeps_no_body_and_no_large_headers() -> None:
    served = []

    async def ignore_the_body(request: web.Request) -> web.Response:
        await request.content.wait_eof()
        served.append((request, web.Response(body=b"the answer")))
        return served[-1][1]

    app = web.Application()
    app.router.add_post("/", ignore_the_body)
    server = HttpServer(app, ConnectionGuard(connections_max=3, sender_s=9, idle_s=9), backlog=1, shutdown_s=1)
    host, port = await server.start("127.0.0.1", 0)
    async with ClientSession(f"http://{host}:{port}") as client:
        for padding, closes in (("x", None), ("x" * 5_000, "close")):
            async with client.post("/", data=b"the request", headers={"A": padding, "B": padding}) as received:
                assert (await received.read(), received.headers.get("Connection")) == (b"the answer", closes)
    await server.stop()
    assert [(request.content.at_eof(), response.body) for request, response in served] == [(True, None)] * 2
