"""A greedy client cannot take other clients' share of the node's connections or processing time."""

import asyncio
import threading
import time
from collections import Counter
from typing import Any

import aiohttp
import httpx
import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.calls import call
from node.rpc.limits import Limits
from node.rpc.methods import eth_state
from serving.admission.fairness import AHEAD_MAX, CLIENT, FairLock, FairSlots
from serving.admission.pacing import READ_SLICE_S, Turns
from tests.support.harness.system import needs_loopback_addresses
from tests.support.node.lone_node import ABIS, ADDRESSES, ANCHOR_CALL, GATEWAY_KEY, Caller, LoneNode, RpcFailure

NON_MEMBER = "127.0.0.2"


@given(st.integers(1, 40), st.lists(st.integers(0, 6), max_size=200))
def test_client_below_its_fair_share_is_admitted(size: int, wishes: list[int]) -> None:
    slots, held = FairSlots(size), Counter[int]()
    for client in wishes:
        clients = len({*held, client})
        if slots.take(str(client)):
            held[client] += 1
        else:
            assert held.total() >= size
            assert held[client] >= size // clients
    assert held.total() <= size * sum(1 / number for number in range(1, 8))
    for client in held.elements():
        slots.give_back(str(client))
    assert all(slots.take("0") for _ in range(size))


async def test_fair_lock_serves_clients_round_robin() -> None:
    lock, order = FairLock(), list[str]()

    async def use(client: str) -> None:
        CLIENT.set(client)
        async with lock:
            order.append(client)
            await asyncio.sleep(0)

    tasks = [asyncio.create_task(use(client)) for client in "aaaaaabc"]
    await asyncio.sleep(0)
    tasks[3].cancel()  # this task is still waiting for the lock
    await asyncio.gather(*tasks, return_exceptions=True)
    assert "".join(order) == "aabcaaa"
    assert not lock.locked()


async def test_few_long_responses_per_client_are_built_at_a_time() -> None:
    """Only a few responses per client are built at a time, because hundreds could fill the node's memory."""
    turns, begun, counts = Turns(), set[int](), list[int]()

    async def read(number: int) -> None:
        async with turns.take(immediate=True) as turn:
            for _ in range(4):
                until_s = time.monotonic() + READ_SLICE_S
                while time.monotonic() < until_s:
                    pass
                await turn.yield_to_loop()
                begun.add(number)
                counts.append(len(begun))
        begun.remove(number)

    await asyncio.gather(*map(read, range(20)))
    # At most: the response being built, a response that was just requeued, and AHEAD_MAX responses queued before that
    # one.
    assert max(counts) <= AHEAD_MAX + 2


@pytest.mark.parametrize("passes", range(6))
async def test_cancelled_waiter_does_not_keep_the_lock(passes: int) -> None:
    lock = FairLock()

    async def use() -> None:
        async with lock:
            await asyncio.sleep(0)

    tasks = [asyncio.create_task(use()) for _ in range(4)]
    for _ in range(passes):
        await asyncio.sleep(0)
    tasks[1].cancel()
    async with asyncio.timeout(10):
        await asyncio.gather(*tasks, return_exceptions=True)
        await use()


async def begin_poll(caller: Caller, node: LoneNode) -> asyncio.Task[Any]:
    """Start a call that waits for the next block; return once it waits."""
    node.polled.clear()
    poll = asyncio.create_task(caller("poa_getBlocks", 1, 1, 20_000))
    async with asyncio.timeout(10):
        await node.polled.wait()
    return poll


@pytest.mark.parametrize("limits", [Limits(filters_max=6, websockets_max=4, polls_waiting_max=4)])
@needs_loopback_addresses
async def test_new_client_is_admitted_when_another_holds_all_slots(
    rpc: Caller, server_url: str, node: LoneNode
) -> None:
    for _ in range(6):
        await rpc("eth_newBlockFilter")
    with pytest.raises(RpcFailure, match="too many filters"):
        await rpc("eth_newBlockFilter")
    async with httpx.AsyncClient(transport=httpx.AsyncHTTPTransport(local_address=NON_MEMBER)) as client:
        assert await Caller(client, server_url)("eth_newBlockFilter")
        polls = [await begin_poll(rpc, node) for _ in range(4)]
        assert await rpc("poa_getBlocks", 1, 1, 20_000) == []  # returns at once: this client is at its limit of polls
        polls.append(await begin_poll(Caller(client, server_url), node))
        node.include()
        assert [len(blocks) for blocks in await asyncio.gather(*polls)] == [1] * 5
    here, there = aiohttp.TCPConnector(), aiohttp.TCPConnector(local_addr=(NON_MEMBER, 0))
    async with aiohttp.ClientSession(connector=here) as greedy, aiohttp.ClientSession(connector=there) as outsider:
        held = [await greedy.ws_connect(server_url) for _ in range(4)]
        with pytest.raises(aiohttp.WSServerHandshakeError):
            await greedy.ws_connect(server_url)
        await (await outsider.ws_connect(server_url)).close()
        for socket in held:
            await socket.close()


async def test_transaction_filters_share_one_watcher_until_the_last_is_removed(rpc: Caller, node: LoneNode) -> None:
    """All filters share one list of new transactions, which is no longer kept once the last filter is gone."""
    ids = [await rpc("eth_newPendingTransactionFilter") for _ in range(3)]
    assert len(node.watchers) == 1
    sent = [node.call_contract(GATEWAY_KEY, *ANCHOR_CALL) for _ in range(2)]
    await node.submit([transaction.raw for transaction in sent])
    for filter_id in ids:
        assert await rpc("eth_getFilterChanges", filter_id) == ["0x" + transaction.hash.hex() for transaction in sent]
        assert await rpc("eth_uninstallFilter", filter_id)
    assert not node.watchers


async def test_expensive_call_runs_in_a_thread_with_the_same_result(
    rpc: Caller, node: LoneNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(1, 100):
        node.include(node.call_contract(GATEWAY_KEY, "Anchors", "anchor", bytes([number] * 32), bytes(32), 4, "sha256"))
    threads = list[threading.Thread]()

    def noted(*arguments: object, **more: object) -> object:
        threads.append(threading.current_thread())
        return call(*arguments, **more)  # type: ignore[arg-type]

    monkeypatch.setattr("node.rpc.methods.eth_state.call", noted)
    page, refused, fresh, cheap = [
        {"from": "0x" + GATEWAY_KEY.address.hex(), "to": "0x" + ADDRESSES["Anchors"].hex(), "data": "0x" + data.hex()}
        for data in (
            ABIS["Anchors"].encode_call("anchors", 0, 1_000),
            ABIS["Anchors"].encode_call("anchor", bytes([1] * 32), bytes(32), 4, "sha256"),
            ABIS["Anchors"].encode_call("anchor", bytes(32), bytes(32), 4, "sha256"),
            ABIS["Anchors"].encode_call("log"),
        )
    ]
    response = await rpc("eth_call", page)
    assert threads.pop() is not threading.main_thread()
    assert len(response) > 99 * 6 * 64
    monkeypatch.setattr(eth_state, "INLINE_CALL_GAS_MAX", 10**9)
    assert await rpc("eth_call", page) == response
    assert await rpc("eth_call", cheap)
    assert threads.pop() is threading.main_thread()
    gas, outcomes = await rpc("eth_estimateGas", fresh), []
    for inline_gas in (0, 10**9):
        monkeypatch.setattr(eth_state, "INLINE_CALL_GAS_MAX", inline_gas)
        assert await rpc("eth_estimateGas", fresh) == gas
        with pytest.raises(RpcFailure, match="AnchorExists") as caught:
            await rpc("eth_call", refused)
        outcomes.append((caught.value.code, caught.value.message, caught.value.data))
        with pytest.raises(RpcFailure) as poor:
            await rpc("eth_call", page | {"gas": hex(100_000)})
        outcomes.append((poor.value.code, poor.value.message, poor.value.data))
    assert outcomes[:2] == outcomes[2:]
