"""While the node builds a long response for one caller, other tasks on the event loop can still run."""

import asyncio
import time
from collections.abc import Callable

import orjson
import pytest

from node.rpc.dispatch import LARGE_BYTES, Dispatcher
from node.rpc.jsonrpc import Request
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.log_search import LogSearch
from node.rpc.methods.common.params import BlockRef, LogQuery
from node.rpc.methods.eth_subscribe import NOTIFICATIONS_PER_TURN, Subscriptions
from node.rpc.server import RpcServer
from serving.admission import pacing
from serving.admission.pacing import READ_SLICE_S, ReadingBudget
from tests.support.harness.fake_time import on_fake_time
from tests.support.node.lone_node import ALICE, BOB, LoneNode


async def turns_during(work: asyncio.Task[object]) -> int:
    """Count how many times another task gets to run before `work` is done."""
    turns = 0
    while not work.done():
        await asyncio.sleep(0)
        turns += 1
    work.result()
    return turns


async def test_log_search_yields_to_the_event_loop(node: LoneNode) -> None:
    for _ in range(60):
        node.include(node.sign(ALICE, BOB.address))
    search = LogSearch(Blocks(node.chain, Limits()), Limits())
    everything = LogQuery(BlockRef(height=0), BlockRef(tag="latest"), frozenset(), ())
    original, pacing.READ_SLICE_S = pacing.READ_SLICE_S, 0.0  # makes the search yield at every opportunity
    try:
        assert await turns_during(asyncio.create_task(search.all(everything))) >= 60
    finally:
        pacing.READ_SLICE_S = original


async def test_many_long_reads_take_turns_one_slice_each(monkeypatch: pytest.MonkeyPatch) -> None:
    """However many readers are busy, other tasks wait for at most one time slice. Every reader finishes."""
    monkeypatch.setattr(pacing, "READ_SLICE_S", 0.0)
    turns, told = pacing.Turns(), list[str]()

    async def read(name: str) -> None:
        async with turns.take() as turn:
            for _ in range(20):
                told.append(name)
                await turn.yield_to_loop()

    readers = [asyncio.create_task(read(name)) for name in "abcd"]
    while not all(reader.done() for reader in readers):
        told.append("|")
        await asyncio.sleep(0)
    slices = "".join(told).split("|")
    assert max(map(len, slices)) == 1
    worked = "".join(slices)
    assert {name: worked.count(name) for name in "abcd"} == dict.fromkeys("abcd", 20)
    assert {worked[start : start + 4] for start in range(4, 64, 4)} == {worked[4:8]}  # taking turns in a fixed order


async def test_notifications_per_pass_of_the_event_loop_are_limited(node: LoneNode) -> None:
    """However many connections follow the mempool, other tasks on the event loop get their turns in between."""
    blocks, transactions = Blocks(node.chain, Limits()), [node.sign(ALICE, BOB.address) for _ in range(50)]
    node.include(*transactions)
    told = 0

    async def notify(_identifier: str, _result: object) -> int:
        nonlocal told
        told += 1
        return 0

    connections = [Subscriptions(node, blocks, Limits()) for _ in range(10)]
    for connection in connections:
        for _ in range(8):
            connection.subscribe("newPendingTransactions", True)
        connection.start()
        connection.transactions_added(transactions)
    tellers = [asyncio.create_task(connection.run(notify)) for connection in connections]
    most = 0
    async with asyncio.timeout(60):
        while told < 10 * 8 * 50:
            before = told
            await asyncio.sleep(0)
            most = max(most, told - before)
    assert most <= 10 * NOTIFICATIONS_PER_TURN
    for teller in tellers:
        teller.cancel()


async def test_large_notifications_are_sent_one_at_a_time(node: LoneNode) -> None:
    blocks, told = Blocks(node.chain, Limits()), 0

    async def notify(_identifier: str, _result: object) -> int:
        nonlocal told
        told += 1
        return 1 << 20

    connection = Subscriptions(node, blocks, Limits())
    connection.subscribe("newPendingTransactions", True)
    connection.start()
    connection.transactions_added(node.include(*(node.sign(ALICE, BOB.address) for _ in range(5))).block.transactions)
    teller = asyncio.create_task(connection.run(notify))
    async with asyncio.timeout(60):
        while told < 5:
            before = told
            await asyncio.sleep(0)
            assert told - before <= 2, "the one that is paid for, and the next"
    teller.cancel()


async def test_large_message_waits_for_a_turn_before_parsing() -> None:
    turns = pacing.Turns()
    dispatcher = Dispatcher({}, Limits(), turns=turns)
    call = {"jsonrpc": "2.0", "id": 1, "method": "none", "params": []}
    async with asyncio.timeout(60), turns.take():
        assert await dispatcher.respond(orjson.dumps(call))
        large = asyncio.create_task(dispatcher.respond(orjson.dumps(call | {"params": ["x" * LARGE_BYTES]})))
        for _ in range(5):
            await asyncio.sleep(0)
        assert not large.done()
    assert b"does not exist" in (await large or b"")


@pytest.mark.parametrize("passes", range(8))
async def test_cancelled_reader_does_not_block_other_readers(monkeypatch: pytest.MonkeyPatch, passes: int) -> None:
    monkeypatch.setattr(pacing, "READ_SLICE_S", 0.0)
    turns = pacing.Turns()

    async def read(count: int) -> int:
        async with turns.take() as turn:
            for _ in range(count):
                await turn.yield_to_loop()
        return count

    doomed, others = asyncio.create_task(read(1_000_000)), [asyncio.create_task(read(50)) for _ in range(3)]
    for _ in range(passes):
        await asyncio.sleep(0)
    doomed.cancel()
    async with asyncio.timeout(30):
        assert await asyncio.gather(*others) == [50, 50, 50]
        assert await read(5) == 5
    assert doomed.cancelled()


async def test_the_cache_of_blocks_is_bounded_in_number_and_bytes(node: LoneNode) -> None:
    for _ in range(6):
        node.include(node.sign(ALICE, BOB.address, bytes(1_000)))
    size = (await Blocks(node.chain, Limits()).load(1)).memory_bytes
    blocks = Blocks(node.chain, Limits(cached_blocks_max=3, cached_bytes_max=10 * size))
    first = await blocks.load(1)
    assert await blocks.load(1) is first
    for height in (2, 3, 4):
        await blocks.load(height)
    assert await blocks.load(1) is not first
    small = Blocks(node.chain, Limits(cached_blocks_max=100, cached_bytes_max=2 * size + size // 2))
    kept = [await small.load(height) for height in (1, 2, 3)]
    pairs = ((3, kept[2]), (2, kept[1]), (1, kept[0]))
    assert [await small.load(height) is loaded for height, loaded in pairs] == [True, True, False]
    none = Blocks(node.chain, Limits(cached_bytes_max=first.stored_bytes - 1))
    assert await none.load(1) is not await none.load(1)


@pytest.mark.parametrize("kind", ["application/json", "application/json; charset=utf-8"])
async def test_a_batch_ends_when_its_caller_has_gone(
    server: RpcServer, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """A caller must not keep a node busy by sending a batch and disconnecting. Covers aiohttp and the fast lane."""
    calls, begun, over = list[object](), asyncio.Event(), asyncio.Event()
    called, respond = Dispatcher._call, Dispatcher.respond

    async def slow(self: Dispatcher, request: Request, deadline_s: float) -> object:
        calls.append(request)
        begun.set()
        await asyncio.sleep(0.005)
        return await called(self, request, deadline_s)

    async def noted(self: Dispatcher, body: bytes, is_connected: Callable[[], bool]) -> bytes | None:
        try:
            return await respond(self, body, is_connected)
        finally:
            over.set()

    monkeypatch.setattr(Dispatcher, "_call", slow)
    monkeypatch.setattr(Dispatcher, "respond", noted)
    assert server.address is not None
    _, writer = await asyncio.open_connection(*server.address)
    body = orjson.dumps([{"jsonrpc": "2.0", "id": number, "method": "eth_chainId"} for number in range(2_000)])
    head = f"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: {kind}\r\nContent-Length: {len(body)}\r\n\r\n"
    writer.write(head.encode() + body)
    async with asyncio.timeout(60):
        await begun.wait()
        writer.transport.abort()
        await over.wait()
    assert len(calls) < 2_000


@on_fake_time
async def test_a_request_of_several_passes_waits_for_one_slice_of_an_unthrottled_reader() -> None:
    budget = ReadingBudget(0.2, is_contended=lambda: False)
    slices = 0

    async def read() -> None:
        nonlocal slices
        for _ in range(10):
            async with budget:
                budget.spend(READ_SLICE_S)
                slices += 1

    reader = asyncio.create_task(read())
    for _ in range(8):  # as a transaction does on its way to the mempool
        await asyncio.sleep(0)
    assert slices == 1
    await reader


@on_fake_time
async def test_a_vote_that_arrives_during_a_pause_delays_the_next_slice() -> None:
    has_vote = asyncio.Event()
    budget = ReadingBudget(0.2, burst_s=0, is_contended=has_vote.is_set)
    async with budget:
        budget.spend(READ_SLICE_S)
    asyncio.get_running_loop().call_soon(has_vote.set)
    began_s = time.monotonic()
    async with budget:
        assert time.monotonic() - began_s > READ_SLICE_S


@on_fake_time
async def test_a_cold_read_pays_only_for_its_work(node: LoneNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.rpc.methods.common.blocks.INLINE_BYTES_MAX", 0)
    blocks = Blocks(node.chain, Limits(cached_bytes_max=1))
    began_s = time.monotonic()
    for _ in range(1000):  # a slice for each would be more than the budget's burst
        await blocks.load(0)
    assert time.monotonic() - began_s < READ_SLICE_S  # on fake time, work takes none
