"""Calls in progress stay within one budget, as `tracemalloc` measures it, and readers do not hold up gateways."""

import asyncio
import os
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import aiohttp
import orjson
import pytest
import uvloop

from chain.hexes import data
from node.rpc.anonymous_budget import UntrustedClients
from node.rpc.api import Api
from node.rpc.dispatch import LARGE_BYTES, Dispatcher
from node.rpc.jsonrpc import RpcError
from node.rpc.limits import Limits
from node.rpc.methods.common.params import LOG_FILTER
from node.rpc.working_memory import PASS_BYTES, Holder, Shed, WorkingMemory
from serving.admission.fairness import CLIENT
from serving.process.tasks import cancel_and_wait
from tests.support.gateway.network import until
from tests.support.node.lone_node import ALICE, BOB, GATEWAY_KEY, LoneNode
from tests.support.node.rpc_requests import call, poll, served

MIB = 1 << 20
LIMITS = Limits(working_bytes_max=8 * MIB, reading_share=1.0, call_timeout_s=300.0)


class Server:
    """A node's dispatcher, and a block of 256 kB."""

    def __init__(self, limits: Limits = LIMITS) -> None:
        self.node = LoneNode()
        self.node.mempool.set_members({GATEWAY_KEY.address})
        self.add_block()
        self.api = Api(self.node, limits, {})
        self.memory = self.api.blocks.memory
        untrusted = UntrustedClients(self.node.mempool, 1.0)
        self._dispatcher = Dispatcher(
            self.api.methods, limits, turns=self.api.blocks.turns, untrusted=untrusted, memory=self.memory
        )

    def add_block(self) -> None:
        self.node.include(*(self.node.sign(ALICE, BOB.address, bytes(64_000)) for _ in range(4)))

    async def ask(self, client: str, body: bytes) -> bytes:
        CLIENT.set(client)
        return await self._dispatcher.respond(body) or b""


def batch(count: int, method: str, *params: Any) -> bytes:
    return b"[%s]" % b",".join(call(method, *params, id_=number) for number in range(count))


@contextmanager
def tracing() -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize("clients", [1, 24])
@pytest.mark.parametrize(
    ("count", "read"),
    [
        (12, ("eth_getBlockByNumber", "0x1", True)),
        (12, ("poa_getBlocks", 1, 1)),
        (48, ("eth_getRawTransactionByBlockNumberAndIndex", "0x1", "0x0")),
    ],
)
async def test_a_crowd_stays_within_the_budget_and_each_call_is_answered(
    clients: int, count: int, read: tuple[Any, ...]
) -> None:
    """Together, the responses would have 140 MiB."""
    server = Server()

    async def count_results(number: int) -> int:
        response = await server.ask(str(number % clients), batch(count, *read))
        assert response.count(b'"result"') + response.count(b"ask for less") == count
        assert all(b'"id":%d,' % id_ in response for id_ in range(count))
        return response.count(b'"result"')

    with tracing():
        results = await asyncio.gather(*map(count_results, range(24)))
        assert tracemalloc.get_traced_memory()[1] < 32 * MIB
    assert sum(results) >= count
    assert server.memory.bytes_count == 0


async def test_a_lone_response_may_exceed_the_budget() -> None:
    response = await Server().ask("reader", batch(20, "eth_getBlockByNumber", "0x1", True))
    assert len(response) > LIMITS.working_bytes_max
    assert response.count(b'"result"') == 20


async def test_a_new_block_is_not_encoded_for_all_waiting_polls_at_once() -> None:
    server = Server()
    polls = [asyncio.create_task(server.ask("reader", call("poa_getBlocks", 2, 1, 30_000))) for _ in range(40)]
    await until(lambda: server.node.polls == 40, "all wait")
    server.add_block()
    while polls:
        await asyncio.sleep(0)
        responses = [task.result() for task in polls if task.done()]
        assert all(b'"header"' in response for response in responses)
        assert sum(map(len, responses)) < 2 * PASS_BYTES
        polls = [task for task in polls if not task.done()]


async def test_a_gateway_sends_and_follows_while_readers_have_every_turn() -> None:
    server = Server()
    small, large = (server.node.sign(GATEWAY_KEY, BOB.address, bytes(size)) for size in (0, LARGE_BYTES))
    await server.ask("gateway", call("eth_sendRawTransaction", data(small.raw)))
    server.add_block()
    turns = server.api.blocks.turns
    async with asyncio.timeout(20), turns.take(), turns._lock:
        assert b'"result"' in await server.ask("gateway", batch(1, "eth_sendRawTransaction", data(large.raw)))
        assert (await server.ask("gateway", call("poa_getBlocks", 0, 3))).count(b'"header"') == 3


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ("a read 30, b read 20, b read 25, c read 26", ["b read 25"]),
        ("gateway read 45, a read 30, b read 26", ["a read 30"]),
        ("gateway send 45, gateway read 20, a read 36", ["gateway read 20"]),
        ("a read 200, b read 25", []),
        ("a read 200, b read 26", ["a read 200"]),
    ],
)
async def test_who_is_shed_from_a_budget_of_100(messages: str, expected: list[str]) -> None:
    memory = WorkingMemory(Limits(working_bytes_max=100 * MIB))
    shed = []

    async def work(message: str) -> None:
        client, kind, size = message.split()
        CLIENT.set(client)
        try:
            with Holder(memory, is_trusted=client == "gateway", is_urgent=kind == "send") as holder:
                holder.resize(int(size) * MIB)
                await asyncio.Event().wait()
        except Shed:
            shed.append(message)

    tasks = [asyncio.create_task(work(message)) for message in messages.split(", ")]
    for _ in range(5):
        await asyncio.sleep(0)
    await cancel_and_wait(*tasks)
    assert shed == expected
    assert memory.bytes_count == 0


async def test_large_messages_that_wait_on_a_websocket_are_counted() -> None:
    async with served(LIMITS) as server, aiohttp.ClientSession() as session:
        assert server.address is not None
        async with session.ws_connect(f"http://127.0.0.1:{server.address[1]}") as socket:
            for _ in range(3):
                await socket.send_bytes(poll(30_000).ljust(MIB))
            assert "ask for less" in (await socket.receive_json(timeout=20))["error"]["message"]


async def test_filters_and_subscriptions_share_a_limit_that_spares_small_ones() -> None:
    server = Server(Limits(filter_terms_max=100))
    large = {"address": [data(os.urandom(20)) for _ in range(108)]}
    subscriptions = server.api.subscriptions()
    subscriptions.subscribe("logs", LOG_FILTER.parse(large))
    assert b"ask for at most 8" in await server.ask("a", call("eth_newFilter", large))
    assert b'"result"' in await server.ask("a", call("eth_newFilter", {"address": large["address"][:8]}))
    subscriptions.close()
    installed = orjson.loads(await server.ask("a", call("eth_newFilter", large)))["result"]
    with pytest.raises(RpcError, match="filter_terms_max"):
        subscriptions.subscribe("logs", LOG_FILTER.parse(large))
    await server.ask("a", call("eth_uninstallFilter", installed))
    assert server.api.blocks.filter_terms.left == 100


async def test_a_backlog_of_event_logs_comes_in_pages_that_fit_a_response() -> None:
    server = Server(Limits(response_bytes_max=4_000))
    installed = orjson.loads(await server.ask("a", call("eth_newFilter", {})))["result"]
    for election in range(1, 11):
        server.node.include(server.node.create_election(election))
    heights = []
    while page := orjson.loads(await server.ask("a", call("eth_getFilterChanges", installed)))["result"]:
        heights += [int(log["blockNumber"], 16) for log in page]
    assert heights == list(range(2, 12))


async def test_access_lists_do_not_multiply_the_memory_of_the_mempool() -> None:
    node = LoneNode()
    access_list = tuple((os.urandom(20), ()) for _ in range(2_000))
    raws = [node.sign(ALICE, BOB.address, access_list=access_list).raw for _ in range(3)]
    with tracing():
        await node.submit(raws)
        assert tracemalloc.get_traced_memory()[0] < 2 * node.mempool.bytes_count
    node.mine()
    node.mine()
    assert node.mempool.bytes_count == 0


async def test_long_access_lists_are_decoded_in_separate_passes_of_the_event_loop() -> None:
    node = LoneNode()
    access_list = ((bytes(20), (bytes(32),) * 8_000),)
    raws = [node.sign(ALICE, BOB.address, access_list=access_list).raw for _ in range(2)]
    submission = asyncio.create_task(node.submit(raws))
    for _ in range(10):
        await asyncio.sleep(0)
    assert len(node._intake.known) == 1
    assert len(await submission) == 2


@pytest.mark.parametrize(
    ("ending", "expected"),
    [("\N{BALLOT BOX WITH BALLOT}", b"may have 4194304"), (r"\u20ac", b"may have 4194304"), ('","id":"', b"twice")],
)
async def test_long_hostile_text_is_refused_and_short_text_is_parsed(ending: str, expected: bytes) -> None:
    server = Server(Limits())
    template = b'{"jsonrpc":"2.0","method":"eth_chainId","id":"%s' + ending.encode() + b'"}'
    refusal = await server.ask("a", template % (b"a" * 4 * MIB))
    assert expected in refusal
    assert b"'id'" not in refusal  # finding the repeated name would take a second parse
    response = await server.ask("a", template % (b"a" * MIB))
    assert b'"result"' in response or b"twice: 'id'" in response


async def test_a_crowd_that_is_shed_is_not_parsed_all_at_once() -> None:
    server = Server(Limits(working_bytes_max=MIB))
    body = call().ljust(LARGE_BYTES)
    responses = await asyncio.gather(*(server.ask(str(number), body) for number in range(20)))
    shed = [orjson.loads(response) for response in responses if b"ask for less" in response]
    assert len(shed) >= 18  # at most one has begun, and one more fits
    assert sum(response["id"] is not None for response in shed) == 1


def test_a_large_websocket_message_is_read_over_many_passes_of_the_event_loop() -> None:
    async def most_bytes_in_a_pass() -> int:
        async with served() as server, aiohttp.ClientSession() as session:
            assert server.address is not None
            guard = server._public._guard
            async with session.ws_connect(f"http://127.0.0.1:{server.address[1]}") as socket:
                exchange = asyncio.gather(socket.send_bytes(call().ljust(8 * MIB)), socket.receive_json(timeout=60))
                most = 0
                while not exchange.done():
                    before = guard.received_bytes
                    await asyncio.sleep(0)
                    most = max(most, guard.received_bytes - before)
                assert "result" in exchange.result()[1]
                return most

    assert 0 < uvloop.run(most_bytes_in_a_pass()) < MIB // 2
