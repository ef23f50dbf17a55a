"""A read decodes only what it shows, within the readers' time and memory. Only a busy chain holds readers back."""

import asyncio
import threading
import time
import tracemalloc
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any
from unittest.mock import Mock

import orjson
import pytest

from chain import stored
from chain.hexes import data
from chain.transaction import Transaction
from node.monitoring.interfaces import Syncing
from node.rpc.api import Api
from node.rpc.dispatch import Dispatcher
from node.rpc.limits import Limits
from node.rpc.methods.common import loaded_block
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.loaded_block import LoadedBlock
from node.rpc.working_memory import Holder
from serving.admission import pacing
from serving.process.tasks import cancel_and_wait
from tests.support.gateway.network import until
from tests.support.harness.fake_time import on_fake_time
from tests.support.node.lone_node import ALICE, BOB, GATEWAY_KEY, LoneNode

COUNT = 120  # so many anchors, and their receipts too, are more than INLINE_BYTES_MAX


@pytest.fixture
def api(node: LoneNode) -> Iterator[Api]:
    made = Api(node, Limits(), {})
    yield made
    made.blocks.close()


async def call(api: Api, method: str, *params: object) -> Any:
    body = orjson.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
    return orjson.loads(await Dispatcher(api.methods, Limits()).respond(body) or b"")["result"]


def include_anchors(node: LoneNode, count: int = COUNT) -> list[str]:
    """Make a block in which each transaction has one event log. Returns their hashes."""
    ids = [bytes([node.chain.head.number, number]) * 16 for number in range(count)]
    block = node.include(*(node.call_contract(GATEWAY_KEY, "Anchors", "anchor", id_, id_, 1, "") for id_ in ids)).block
    return [data(transaction.hash) for transaction in block.transactions]


def huge_transaction(node: LoneNode) -> Transaction:
    return node.sign(ALICE, BOB.address, access_list=[(BOB.address, [bytes(32)] * 600)], gas_limit=2_000_000)


def watch(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> list[threading.Thread]:
    """A list that gets the thread of each call of a function."""
    threads = []
    function = getattr(owner, name)

    def watched(*arguments: object) -> Any:
        threads.append(threading.current_thread())
        return function(*arguments)

    monkeypatch.setattr(owner, name, watched)
    return threads


async def test_only_the_items_that_are_shown_are_decoded_and_only_once(
    node: LoneNode, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    hashes = include_anchors(node)
    blocks = watch(monkeypatch, stored, "unpack_stored")
    transactions = watch(monkeypatch, loaded_block, "decode_transaction")
    logs = watch(monkeypatch, stored, "read_event_logs")
    receipts = await asyncio.gather(*(call(api, "eth_getTransactionReceipt", hashes[70]) for _ in range(16)))
    assert receipts[0]["logs"][0]["logIndex"] == hex(70)
    assert await call(api, "eth_getBlockTransactionCountByNumber", "0x1") == hex(COUNT)
    assert (await call(api, "eth_getBlockByNumber", "0x1", False))["transactions"] == hashes
    assert (await call(api, "eth_getTransactionByBlockNumberAndIndex", "0x1", "0x5"))["hash"] == hashes[5]
    assert await call(api, "eth_getTransactionByBlockNumberAndIndex", "0x1", hex(COUNT)) is None
    assert (len(blocks), len(transactions), len(logs)) == (1, 2, 1)
    assert (await call(api, "eth_getLogs", {}))[70] == receipts[0]["logs"][0]
    assert (len(blocks), len(transactions), len(logs)) == (1, 2, COUNT)


async def test_a_cold_read_of_a_large_block_waits_for_the_budget(node: LoneNode, api: Api) -> None:
    (small,) = include_anchors(node, 1)
    large = include_anchors(node)
    async with asyncio.timeout(60):
        async with api.blocks.budget:
            cold = asyncio.create_task(call(api, "eth_getTransactionByHash", large[0]))
            assert await asyncio.create_task(call(api, "eth_getTransactionReceipt", small))
            assert not cold.done()
        assert await cold
        async with api.blocks.budget:
            assert await call(api, "eth_getTransactionByHash", large[1]), "the block is cached now"


async def test_a_cold_read_pays_in_its_own_turn_and_only_for_its_work(
    node: LoneNode, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    hashes = include_anchors(node)
    spent_s: list[float] = []
    monkeypatch.setattr(api.blocks.budget, "spend", spent_s.append)
    fetches = watch(monkeypatch, node.chain, "packed_block")
    async with api.blocks.budget:
        reads = asyncio.gather(*(call(api, "eth_getTransactionByHash", one) for one in hashes[:2]))
        await until(lambda: len(fetches) == 2, "both reads have queued")
        assert not spent_s
    await reads
    assert spent_s
    assert pacing.READ_SLICE_S not in spent_s


@pytest.mark.parametrize("work", ["hashing", "counting"])
async def test_hashing_a_block_and_counting_its_logs_pause(
    node: LoneNode, api: Api, monkeypatch: pytest.MonkeyPatch, work: str
) -> None:
    hashes = include_anchors(node)
    await api.blocks.load(1)
    monkeypatch.setattr(pacing, "READ_SLICE_S", 0.0)
    if work == "hashing":
        steps = watch(monkeypatch, loaded_block, "keccak256")
        reading = asyncio.create_task(call(api, "eth_getBlockByNumber", "0x1", False))
    else:
        steps = watch(monkeypatch, stored, "count_event_logs")
        reading = asyncio.create_task(call(api, "eth_getTransactionReceipt", hashes[-1]))
    seen = set()
    while not reading.done():
        seen.add(len(steps))
        await asyncio.sleep(0)
    assert await reading
    assert seen == set(range(COUNT + 1))


async def test_a_huge_item_is_decoded_in_the_thread_and_its_memory_is_counted(
    node: LoneNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.include(node.sign(ALICE, BOB.address), huge_transaction(node))
    threads = watch(monkeypatch, loaded_block, "decode_transaction")
    blocks = Blocks(node.chain, Limits(cached_bytes_max=50_000))
    genesis = await blocks.load(0)
    await blocks.load(1)
    assert await blocks.load(0) is genesis
    with Holder(blocks.memory) as holder:
        monkeypatch.setattr(holder, "resize", resize := Mock(wraps=holder.resize))
        loaded = await blocks.load(1, LoadedBlock.needs_of_transactions)
    blocks.close()
    assert [thread is threading.main_thread() for thread in threads] == [True, False]
    assert max(one.args[0] for one in resize.call_args_list) > loaded.memory_bytes
    assert await blocks.load(0) is not genesis, "the decoded item has taken its room"


@pytest.mark.parametrize(
    "include",
    [
        include_anchors,
        lambda node: node.include(*(node.sign(ALICE, BOB.address) for _ in range(COUNT))),
        lambda node: node.include(huge_transaction(node)),
    ],
    ids=["anchors", "transfers", "an access list"],
)
def test_a_blocks_memory_is_estimated_well(node: LoneNode, include: Callable[[LoneNode], object]) -> None:
    include(node)
    tracemalloc.start()
    try:
        loaded = LoadedBlock(*node.chain.packed_block(1))
        for column, indexes in (*loaded.needs_of_receipts(), *loaded.needs_of_hashes()):
            for index in indexes:
                column.at(index)
        allocated, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert allocated <= loaded.memory_bytes < 3 * allocated


async def test_a_search_without_an_address_skips_empty_blocks(
    node: LoneNode, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    hashes = []
    for _ in range(3):
        hashes += include_anchors(node, 1)
        node.include()
        node.include()
    headers = watch(monkeypatch, api.blocks, "header")
    assert [log["transactionHash"] for log in await call(api, "eth_getLogs", {"fromBlock": "0x0"})] == hashes
    assert len(headers) == 3


@pytest.mark.parametrize("rival", ["a transaction", "a change of state", "catching up"])
@on_fake_time
async def test_idle_reading_uses_up_the_burst_but_runs_up_no_debt(monkeypatch: pytest.MonkeyPatch, rival: str) -> None:
    async def pause_after(work_s: float) -> float:
        began_s = time.monotonic()
        budget.spend(work_s)
        async with budget:
            return round(time.monotonic() - began_s, 1)

    node = LoneNode()
    node.include()
    budget = Api(node, Limits(), {}).blocks.budget
    assert await pause_after(100) == 0
    if rival == "a transaction":
        await node.submit([node.sign(ALICE, BOB.address).raw])
    elif rival == "a change of state":
        node.include(node.sign(ALICE, BOB.address))
    else:
        monkeypatch.setattr(node, "syncing", lambda: Syncing(0, 1, 9))
    assert await pause_after(0.2) == 1


async def test_subscribers_take_turns_and_share_the_decoded_logs(
    node: LoneNode, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pacing, "READ_SLICE_S", 0.0)
    monkeypatch.setattr("node.rpc.methods.eth_subscribe.PAGE_BYTES", 1)
    decoded = watch(monkeypatch, stored, "read_event_logs")
    connections = [api.subscriptions() for _ in range(12)]
    told = Counter({connection.subscribe("logs", None): 0 for connection in connections})
    leads = []

    async def notify(identifier: str, _result: object) -> int:
        told[identifier] += 1
        leads.append(told[identifier] - min(told.values()))
        return 0

    for _ in range(10):
        include_anchors(node, 1)
    for connection in connections:
        connection.start()
    tellers = [asyncio.create_task(connection.run(notify)) for connection in connections]
    await until(lambda: told.total() == 12 * 10, "all have caught up")
    await cancel_and_wait(*tellers)
    assert max(leads) <= 2
    assert len(decoded) == 10
