"""Every route of a gateway passes admission control, and no caller can take all its slots, bytes or connections."""

import asyncio
import contextlib
import gzip
import re
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import httpx
import orjson
import pytest

from gateway import server, service
from gateway.api import common
from gateway.api.fast_records import SUBMIT
from gateway.api.operations import Admission, Operation
from gateway.config import LimitsConfig, ValidatorCallsConfig
from gateway.extensions.evidence import record_files
from gateway.service import Gateway
from light.following.pool import NoValidator
from portal.mount import PORTAL
from serving.admission import overload
from serving.admission.overload import BULK_READ_SLOTS, LOOKUP_SLOTS, SLICE_BYTES, SMALL_LOOKUP_SLOTS, WorkQueue
from serving.http.connections import ConnectionGuard
from serving.process.logs import REQUEST_ID
from tests.support.gateway.network import Caller, Network, key_for, until
from tests.support.gateway.raw_requests import ROUTED, open_connection, post, read_response, request

pytestmark = pytest.mark.slow

OPERATIONS = (*server.OPERATIONS, *PORTAL.operations)
LEAVES = "/log/1/leaves?from=0"
Send = Callable[[Caller, bytes], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


@pytest.fixture
async def send() -> AsyncIterator[Send]:
    """Sends bytes on a new connection, which stays open until the test ends."""
    with contextlib.ExitStack() as connections:

        async def send(api: Caller, data: bytes) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            reader, writer = await open_connection(api)
            connections.callback(writer.close)
            writer.write(data)
            return reader, writer

        yield send


def get(path: str, more: str = "", method: str = "GET") -> bytes:
    return f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{more}\r\n".encode()


def queued(*queues: WorkQueue) -> int:
    return sum(len(list(queue._new)) for queue in queues)


@contextlib.contextmanager
def unanswered(network: Network, method: str) -> Iterator[list[str]]:
    """The validators hold calls of this method until the block ends. Yields the request ids of those that they got."""
    released = asyncio.Event()
    calls = []
    respond = type(network.proxies[0])._respond

    async def respond_later(proxy: Any, call: Any) -> Any:
        if method.encode() in await call.read():
            calls.append(call.headers["X-Request-Id"])
            await released.wait()
        return await respond(proxy, call)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(network.proxies[0]), "_respond", respond_later)
        yield calls
        released.set()


NO_TIMEOUT = ValidatorCallsConfig(timeout_ms=60_000, probe_interval_ms=100)


async def test_every_route_but_health_waits_for_its_turn(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (gateway, api):
        queues = [gateway.overload.other_requests, gateway.overload.on_loop(0), gateway.overload.on_loop(SLICE_BYTES)]
        monkeypatch.setattr(overload, "CPU_S_MIN", 1e9)  # nothing is shed
        for queue in queues:
            monkeypatch.setattr(queue, "_slots", 0)
        table = server.make_app(gateway, PORTAL).router.routes()
        routes = {(route.method, route.resource.canonical) for route in table if route.resource is not None}
        assert {("GET", "/v/{id}"), ("HEAD", "/web/lib/api.js"), ("POST", "/api/votes/submit")} < routes
        refused = {("GET", "/nowhere"), ("PUT", "/health"), ("OPTIONS", "/api/elections"), ("GET", "/docs?unknown=1")}
        answered = set()
        for method, route in sorted(routes | refused):
            path = re.sub(r"\{\w+\}", "1", route)
            reader, writer = await send(api, post(path, b"{}") if method == "POST" else get(path, method=method))
            response = asyncio.create_task(reader.read(1))
            await until(lambda: queued(*queues) or response.done(), f"{method} {path} has arrived")  # noqa: B023
            writer.close()
            if await response:
                answered.add((method, route))
            while queued(*queues):
                await asyncio.sleep(0)
                gateway.overload._age_queues(0, 0, is_catching_up=False)
        assert answered == {(method, path) for method in ("GET", "HEAD") for path in ("/health", "/ready")}


def example_request(operation: Operation, **values: object) -> bytes:
    """A request with the documented examples of its required parameters, or with these values."""
    given = [parameter for parameter in operation.parameters if parameter.required or parameter.name in values]
    filled = {parameter.name: values.get(parameter.name, parameter.example) for parameter in given}
    query = {parameter.name: filled[parameter.name] for parameter in given if parameter.where == "query"}
    path = operation.path.format(**filled) + "?" + urlencode(query)
    header = "X-Request-Id: reader\r\nPrefer: wait=0.1\r\n"
    if operation.method == "GET":
        return get(path, header)
    body = {name: values.get(name, value) for name, value in (operation.body_example or {}).items()}
    if operation.path == "/v1/verify/proof":
        body["batch_id"] = "7d0c4b1e-6d0f-4a36-9a53-0b6f9b1f2f11"
    return post(path, orjson.dumps(body), header)


@pytest.mark.parametrize("values", [{"election_id": 1}, {"election_id": 77, "final": "true", "empty": "skip"}])
async def test_no_read_calls_a_validator_without_a_slot(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch, values: dict[str, object]
) -> None:
    async def no_slot(*_: object) -> None:
        raise overload.Overloaded

    async def note_call(*_: object) -> None:
        unadmitted.add(operation.path)
        raise NoValidator

    unadmitted: set[str] = set()
    async with network.gateway() as (gateway, api):
        await api.vote("first")
        call = gateway._rpc._post
        monkeypatch.setattr(overload.ReadQueue, "acquire", no_slot)
        monkeypatch.setattr(gateway._rpc, "_post", lambda *a: (note_call if REQUEST_ID.get() == "reader" else call)(*a))
        shed = set()
        for operation in OPERATIONS:
            is_read = operation.method == "GET" or operation.need == "read"
            assert not is_read or operation.admission not in (Admission.CHANGE, Admission.RECORD)
            if is_read or (operation.need == "code" and values["election_id"] != 1):
                reader, _ = await send(api, example_request(operation, transaction_id="unknown", **values))
                if b" 503 " in await reader.readline():
                    shed.add(operation.path)
        assert not unadmitted
        assert {"/api/elections", "/api/votes/transaction-status", "/api/blocks", "/v1/verify/proof"} < shed


@pytest.mark.parametrize("by", ["key", "address"])
async def test_reads_take_turns_by_caller_and_end_when_it_leaves(network: Network, send: Send, by: str) -> None:
    keys = [key_for(scope) for scope in ("admin", "read", "organise")]
    flood, second, third = (
        f"X-API-Key: {key}\r\n" if by == "key" else f"X-Forwarded-For: 10.0.0.{number}\r\n"
        for number, (key, _) in enumerate(keys)
    )
    settings: Any = {"api_keys": [key for _, key in keys]} if by == "key" else {"trusted_proxies": ["127.0.0.1"]}
    async with network.gateway(rpc=NO_TIMEOUT, **settings) as (gateway, api):
        await read_response((await send(api, request("first", more=flood)))[0])
        slots = gateway.overload.bulk_reads
        with unanswered(network, "poa_getLogLeaves") as calls:
            writers = {str(n): (await send(api, get(LEAVES, f"{flood}X-Request-Id: {n}\r\n")))[1] for n in range(20)}
            await until(lambda: len(set(calls)) == BULK_READ_SLOTS == 20 - queued(slots), "the rest wait")
            running = set(calls)
            _, writers["second"] = await send(api, get(LEAVES, f"{second}X-Request-Id: second\r\n"))
            await until(lambda: "second" in calls, "a second caller does not wait")
            _, writers["third"] = await send(api, get(LEAVES, f"{third}X-Request-Id: third\r\n"))
            await until(lambda: queued(slots) == 21 - BULK_READ_SLOTS, "the third waits")
            for name in running:
                writers[name].close()
            await until(lambda: "third" in calls, "the third overtakes the flood")
            assert queued(slots) > 10
            for writer in writers.values():
                writer.close()
            await until(lambda: not slots._used and not queued(slots), "all reads have ended")
            await until(lambda: sum(validator.busy for validator in gateway.pool.validators) <= 3, "only polls go on")


async def fill_lookups(gateway: Gateway, api: Caller, send: Send) -> list[asyncio.StreamWriter]:
    """Ask for elections that do not exist. Each is a shared read, which ends with an `eth_call`."""
    writers = [(await send(api, get(f"/api/elections/{100 + n}")))[1] for n in range(LOOKUP_SLOTS + 5)]
    await until(lambda: queued(gateway.overload.lookups) == 5, "all slots are taken")
    return writers


async def test_a_shared_read_goes_on_and_keeps_its_slot(network: Network, send: Send) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        with unanswered(network, "eth_call"):
            for writer in await fill_lookups(gateway, api, send):
                writer.close()
            await until(lambda: not queued(gateway.overload.lookups), "the gateway has noticed")
            await api.get("/health")
            assert len(gateway.elections._reading) == gateway.overload.lookups._used == LOOKUP_SLOTS
        await until(lambda: not gateway.overload.lookups._used, "the slots are free")


async def test_a_voter_is_served_while_lookups_are_shed_and_hold_all_their_connections(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "CONNECTIONS_MAX", 12)
    monkeypatch.setattr("gateway.elections.registry.STALE_S", 600)
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        await api.vote("first")
        with unanswered(network, "eth_call") as calls:
            await fill_lookups(gateway, api, send)
            await until(lambda: len(calls) >= 12, "the readers' connections are used up")
            monkeypatch.setattr(common, "LONG_QUEUE_TIMEOUT_S", 1)
            monkeypatch.setattr(overload, "CPU_S_MIN", 0)
            shed = await api.get("/api/elections/2")
            assert (shed.json()["code"], shed.headers["Retry-After"]) == ("overloaded", "1")
            assert not gateway.overload.is_on
            for path in ("/v/1", "/web/pages/vote.js", "/api/network", "/api/elections/1"):
                assert (await api.get(path)).status_code == 200
            assert (await api.vote("second", wait=20, transaction_id="mine")).json()["status"] == "confirmed"
            status = await api.get("/api/votes/transaction-status", election_id=1, transaction_id="mine")
            assert status.json()["status"] == "confirmed"


async def test_an_election_that_was_read_at_the_head_needs_no_slot_however_old(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        await api.vote("first", wait=20)
        network.mining = False
        assert await gateway.follower.wait_for(await gateway.chain.reported_height(), 30)
        shown = (await api.get("/api/elections/1")).json()
        monkeypatch.setattr("gateway.elections.registry.STALE_S", 0)
        with unanswered(network, "eth_call"):
            await fill_lookups(gateway, api, send)
            assert (await api.get("/api/elections/1")).json() == shown


async def test_status_lookups_have_more_slots_and_do_not_wait_behind_others(network: Network, send: Send) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        await api.vote("first")
        path = "/api/votes/transaction-status?election_id=1&transaction_id="
        with unanswered(network, "eth_call") as calls:
            await fill_lookups(gateway, api, send)
            waiting = [await send(api, get(f"{path}{n}")) for n in range(SMALL_LOOKUP_SLOTS + 2)]
            await until(lambda: len(set(calls)) >= LOOKUP_SLOTS + SMALL_LOOKUP_SLOTS, "all ask at once")
            await until(lambda: queued(gateway.overload.small_lookups) == 2, "the rest wait")
        for reader, _ in waiting:
            assert (await read_response(reader))[0].endswith("200 OK")
        await until(lambda: not gateway.overload.small_lookups._used, "the slots are free")


async def test_readers_who_wait_for_the_same_tally_need_one_slot(network: Network, send: Send) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        await api.vote("first")
        with unanswered(network, "eth_getProof"):
            waiting = [await send(api, get("/api/votes/results?election_id=1")) for _ in range(2 * LOOKUP_SLOTS)]
            await api.get("/genesis.json")
            await until(lambda: gateway.overload.lookups._used <= 2, "at most the election and the tally are read")
        for reader, _ in waiting:
            assert (await read_response(reader))[0].endswith("200 OK")


async def test_reads_yield_while_a_vote_is_queued(network: Network, send: Send) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        await api.vote("first")
        slots = gateway.overload.bulk_reads
        with unanswered(network, "poa_getLogLeaves"):
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(gateway.overload.on_loop(0), "_slots", 0)
                await send(api, request("queued", wait=30))
                await until(lambda: any(ticket.waited_s for ticket in gateway.overload.on_loop(0)._new), "it waits")
                for _ in range(BULK_READ_SLOTS):
                    await send(api, get(LEAVES))
                await until(lambda: queued(slots) == BULK_READ_SLOTS - 1, "only one read runs")
            await until(lambda: slots._used == BULK_READ_SLOTS, "all run once the vote is through")


async def test_a_read_that_times_out_is_not_blamed_on_the_validators(network: Network) -> None:
    async with network.gateway(rpc=ValidatorCallsConfig(timeout_ms=1_500, probe_interval_ms=60_000)) as (gateway, api):
        await api.vote("first")
        with unanswered(network, "poa_getLogLeaves"):
            assert (await api.get("/log/1/leaves", **{"from": 0})).json()["code"] == "no-validator"
        assert gateway.health.level() == 1


@pytest.mark.parametrize(
    "stalling",
    [post("/api/elections/1/ballot", bytes(100))[:-99], get(LEAVES)],
    ids=["one byte of a body", "a slow read"],
)
async def test_stalled_requests_on_all_connections_shut_out_no_vote(
    network: Network, send: Send, stalling: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overload, "BULK_READ_SLOTS", 99)  # so that the reads run, and do not just queue
    async with network.gateway(rpc=NO_TIMEOUT, limits=LimitsConfig(connections_max=8, sender_s=60)) as (gateway, api):
        await api.vote("first")
        network.mining = False
        stored, _ = await send(api, request("stored", wait=30))
        await until(lambda: gateway.outbox.pending_count, "the ballot is stored")
        with unanswered(network, "poa_getLogLeaves"):
            for _ in range(20):
                await send(api, stalling)
                for _ in range(20):  # passes of the loop, until its handler runs
                    await asyncio.sleep(0)
            late, _ = await send(api, request("late", wait=30))
            network.mining = True
            for reader in (stored, late):
                assert (await read_response(reader))[2]["status"] == "confirmed"


@pytest.mark.parametrize("is_compressed", [False, True])
async def test_bodies_count_until_their_request_ends_and_only_against_their_caller(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch, is_compressed: bool
) -> None:
    def batch(voter: str, more: str = "") -> bytes:
        body = orjson.dumps({"votes": [{"voter_id": voter, "election_id": 1, "choice": 0}]}).ljust(1_040_000)
        if is_compressed:
            return post("/api/votes/batch", gzip.compress(body), more + "Content-Encoding: gzip\r\n")
        return post("/api/votes/batch", body, more)

    monkeypatch.setattr(server, "BODIES_BYTES", 2_000_000)
    async with network.gateway(trusted_proxies=["127.0.0.1"]) as (gateway, api):
        await api.vote("first")
        await until(lambda: not gateway.outbox.pending_count, "all is final")
        network.mining = False
        writers = [(await send(api, batch(voter, "Prefer: wait=30\r\n")))[1] for voter in "ab"]
        await until(lambda: gateway.outbox.pending_count == 2, "both wait for a block")
        for writer in writers:
            writer.close()
        reader, writer = await send(api, batch("c"))
        assert (await read_response(reader))[2]["code"] == "overloaded"
        other, _ = await send(api, batch("d", "Prefer: wait=0\r\nX-Forwarded-For: 10.0.0.1\r\n"))
        assert (await read_response(other))[2]["summary"]["pending"] == 1
        assert gateway.outbox.pending_count == 3
        network.mining = True
        await api.vote("last")
        writer.write(batch("c", "Prefer: wait=30\r\n"))
        assert (await read_response(reader))[2]["summary"]["confirmed"] == 1, "on the connection that was refused"


@pytest.mark.parametrize("row", [0, {"voter_id": "x", "election_id": 1, "choice": 99}], ids=["invalid", "refused"])
async def test_a_batch_does_not_wait_for_its_block_without_room_for_its_errors(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch, row: object
) -> None:
    def batch(voter: str) -> bytes:
        body = orjson.dumps({"votes": [{"voter_id": voter, "election_id": 1, "choice": 0}, *[row] * 50]})
        return post("/api/votes/batch", body, "Prefer: wait=30\r\n")

    monkeypatch.setattr(server, "BODIES_BYTES", 50_000)
    async with network.gateway() as (gateway, api):
        await api.vote("first")
        await until(lambda: not gateway.outbox.pending_count, "all is final")
        network.mining = False
        waiting, _ = await send(api, batch("a"))
        await until(lambda: gateway.outbox.pending_count, "it waits for a block")
        hurried, _ = await send(api, batch("b"))
        assert (await read_response(hurried))[2]["summary"]["pending"] == 1
        network.mining = True
        assert (await read_response(waiting))[2]["summary"]["confirmed"] == 1


async def test_unread_responses_count_against_their_caller(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch
) -> None:
    long_file = orjson.dumps("x" * server.RESPONSES_BYTES)  # more than the budget, or any buffer
    monkeypatch.setattr("gateway.extensions.evidence.genesis.genesis_file", lambda _: long_file)
    async with network.gateway(trusted_proxies=["127.0.0.1"]) as (_, api):
        slow, _ = await send(api, get("/genesis.json"))
        assert b"200 OK" in await slow.readuntil(b"\r\n\r\n")
        assert "ask for less" in (await api.get("/genesis.json")).json()["detail"]
        assert (await api.get("/docs", headers={"X-Forwarded-For": "10.0.0.1"})).status_code == 200
        await slow.readexactly(len(long_file))
        assert (await api.get("/docs")).status_code == 200


@pytest.fixture
def guards(monkeypatch: pytest.MonkeyPatch) -> list[ConnectionGuard]:
    """The guards of the gateways that the test starts."""
    made = []

    def make(**settings: Any) -> ConnectionGuard:
        made.append(ConnectionGuard(**settings))
        return made[-1]

    monkeypatch.setattr(server, "ConnectionGuard", make)
    return made


async def test_a_declared_length_counts_only_against_its_own_caller(
    network: Network, send: Send, monkeypatch: pytest.MonkeyPatch, guards: list[ConnectionGuard]
) -> None:
    def batch(voter: str, address: int) -> bytes:
        body = orjson.dumps({"votes": [{"voter_id": voter, "election_id": 1, "choice": 0}]}).ljust(100_000)
        return post("/api/votes/batch", body, f"Prefer: wait=30\r\nX-Forwarded-For: 10.0.0.{address}\r\n")

    monkeypatch.setattr(server, "BODIES_BYTES", 500_000)
    async with network.gateway(trusted_proxies=["127.0.0.1"], limits=LimitsConfig(sender_s=60)) as (gateway, api):
        await api.vote("first")
        await until(lambda: not gateway.outbox.pending_count, "all is final")
        network.mining = False
        for address in (1, 1, 1, 1, 1, 2, 3, 4, 5, 6):
            await send(api, batch("stalled", address)[:500])
        await until(lambda: sum(upload.is_uploading for upload in guards[0]._connections) == 10, "the uploads stall")
        refused, _ = await send(api, batch("one too many", 1))
        assert (await read_response(refused))[2]["code"] == "overloaded"
        for voter in "abc":
            await send(api, batch(voter, 99))
        await until(lambda: gateway.outbox.pending_count == 3, "the backend's batches are stored")
        network.mining = True


LONG_HEADER = f"Padding: {'x' * 8_000}\r\n"


@pytest.mark.parametrize("path", [SUBMIT, ROUTED], ids=["fast lane", "router"])
async def test_pipelined_requests_count_until_they_are_answered(
    network: Network, send: Send, guards: list[ConnectionGuard], path: str
) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (gateway, api):
        await api.vote("first")
        await until(lambda: not gateway.outbox.pending_count, "all is final")
        network.mining = False
        reader, writer = await send(api, request("second", path, wait=30))
        await until(lambda: gateway.outbox.pending_count, "the vote waits")
        with unanswered(network, "poa_getLogLeaves") as calls:
            writer.write(get("/health") + get(LEAVES) + get("/health", LONG_HEADER) * 10)
            writer.write(get("/health", LONG_HEADER)[:-2])
            await until(lambda: guards[0].received_bytes > 88_000, "all has arrived")
            network.mining = True
            await until(lambda: calls, "two requests are answered")
            assert guards[0].received_bytes > 80_000
        for _ in range(13):
            await read_response(reader)
        writer.write(b"\r\n")
        await read_response(reader)
        assert guards[0].received_bytes == 0
        writer.write(get("/health") + get("/health", 3 * LONG_HEADER)[:-2])
        await read_response(reader)
        await until(lambda: guards[0].received_bytes > 20_000, "unfinished headers count, too")


@pytest.mark.parametrize(
    ("before", "headers"),
    [
        (b"", "ab:cd\r\n" * 120),
        (b"", f"Wide: \N{BALLOT BOX WITH BALLOT}{'x' * 7_000}\r\n"),
        (get("/health", "Connection: upgrade\r\nUpgrade: websocket\r\n"), f"Wide: {'x' * 1_000}\r\n"),
    ],
    ids=["tiny", "wide", "after a refused upgrade"],
)
async def test_pipelined_requests_count_by_their_memory(
    network: Network, send: Send, guards: list[ConnectionGuard], before: bytes, headers: str
) -> None:
    async with network.gateway(rpc=NO_TIMEOUT) as (_, api):
        await api.vote("first")
        guard: Any = guards[0]
        with unanswered(network, "poa_getLogLeaves"):
            tracemalloc.start()
            try:
                reader, _writer = await send(api, before + get(LEAVES) + get("/health", headers) * 25)
                await until(lambda: any(len(held._inner._messages) == 25 for held in guard._connections), "parsed")
                traces = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*/web_protocol.py")])
            finally:
                tracemalloc.stop()
            taken = sum(trace.size for trace in traces.traces)
            await until(lambda: guard.received_bytes >= taken > 50_000, f"{taken} bytes are counted")
        for _response in range(26 + bool(before)):
            await read_response(reader)
        await until(lambda: not any(held.pipelined_bytes for held in guard._connections), "nothing is left")


async def test_pipelined_requests_are_dropped_when_their_client_hangs_up(
    network: Network, send: Send, guards: list[ConnectionGuard]
) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("first")
        await until(lambda: not gateway.outbox.pending_count, "all is final")
        network.mining = False
        _, writer = await send(api, request("second", wait=30) + get("/health") * 10)
        await until(lambda: gateway.outbox.pending_count, "the vote waits")
        handler: Any = next(connection._inner for connection in guards[0]._connections if connection.requests)
        assert handler._messages
        writer.close()
        await until(lambda: not handler._messages, "the queue is freed")
        network.mining = True


async def test_headers_are_limited_in_sum(network: Network, send: Send) -> None:
    async with network.gateway() as (_, api):
        await api.vote("first")
        cookie = f"Cookie: a={'x' * 32_000}\r\n"
        for headers, status in ((4 * LONG_HEADER, 200), (5 * LONG_HEADER, 431), (cookie, 200), (2 * cookie, 431)):
            for sent in (get("/health", headers), request("second", wait=30, more=headers)):
                assert f" {status} " in (await read_response((await send(api, sent))[0]))[0]


@pytest.mark.parametrize(
    ("content_type", "status"),
    [("Application/JSON ;" + "(" * 30_000, 200), ("a/b;" + "(" * 30_000, 415)],
    ids=["json", "other"],
)
async def test_the_parameters_of_a_content_type_are_not_parsed(
    network: Network, content_type: str, status: int
) -> None:
    """aiohttp's parser fails on these brackets, and needs many seconds for as many semicolons."""
    vote = {"voter_id": "ann", "election_id": 1, "choice": 0}
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}
    headers = {"Content-Type": content_type, "Prefer": "wait=30"}
    async with network.gateway() as (_, api), httpx.AsyncClient(trust_env=False, timeout=60) as client:
        for url, body in ((api.url + SUBMIT, vote), (network.rpc_url, call)):
            assert (await client.post(url, json=body, headers=headers)).status_code == status


async def test_a_download_holds_no_part_while_it_queues(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def take_slot() -> None:
        held.append(tracemalloc.get_traced_memory()[0])

    async def write(part: bytes) -> None:
        await asyncio.sleep(0.01)  # the thread that has read it lets go of it

    held: list[int] = []
    path = tmp_path / "record"
    size = path.write_bytes(bytes(9 * record_files.PART_BYTES))
    monkeypatch.setattr(record_files, "take_slot", take_slot)
    tracemalloc.start()
    try:
        await record_files.RecordFile(path, size, range(0), path.stat().st_mtime_ns).send(range(size), write)
    finally:
        tracemalloc.stop()
    assert min(held[1:]) < record_files.PART_BYTES
