"""While a member's transaction waits, untrusted clients share one budget, from which the member's calls are exempt."""

import asyncio

import pytest

from node.rpc.anonymous_budget import SUBMISSIONS_MAX, UntrustedClients
from node.rpc.api import Api
from node.rpc.dispatch import DENSE_BYTES, Dispatcher
from node.rpc.limits import Limits
from serving.admission.fairness import CLIENT
from tests.support.node.lone_node import ALICE, BOB, GATEWAY_KEY, LoneNode
from tests.support.node.rpc_requests import call


async def test_only_untrusted_clients_wait_and_only_while_a_member_does(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.rpc.anonymous_budget.BURST_S", 0.0)
    monkeypatch.setattr("node.rpc.anonymous_budget.PAUSE_S_MAX", 3_600.0)
    node = LoneNode()
    node.mempool.set_members({GATEWAY_KEY.address})
    untrusted = UntrustedClients(node.mempool, share=1e-9)  # the shortest call overdraws it for hours
    dispatcher = Dispatcher(Api(node, Limits(), {}).methods, Limits(), untrusted=untrusted)

    async def is_answered(client: str) -> bool:
        CLIENT.set(client)
        answering = asyncio.create_task(dispatcher.respond(call()))
        for _ in range(10):
            await asyncio.sleep(0)
        return not answering.cancel()

    CLIENT.set("stranger")
    await dispatcher.respond(call("eth_sendRawTransaction", "0x" + node.sign(ALICE, BOB.address).raw.hex()))
    assert [await is_answered("stranger") for _ in range(3)] == [True] * 3
    CLIENT.set("gateway")
    await dispatcher.respond(call("eth_sendRawTransaction", "0x" + node.sign(GATEWAY_KEY, BOB.address).raw.hex()))
    answered = [await is_answered(client) for client in ("stranger", "another", "gateway", "gateway")]
    assert answered == [False, False, True, True]  # the gateway's first call, still untrusted, used up the budget
    node.mine()
    assert await is_answered("stranger")


async def test_a_crowds_large_messages_begin_one_by_one_and_not_for_callers_who_left() -> None:
    node = LoneNode()
    untrusted = UntrustedClients(node.mempool, share=1)
    dispatcher = Dispatcher(Api(node, Limits(), {}).methods, Limits(), untrusted=untrusted)
    CLIENT.set("crowd")
    reads = [asyncio.create_task(dispatcher.respond(call().ljust(DENSE_BYTES + 1))) for _ in range(50)]
    await reads[0]
    assert sum(one.done() for one in reads) < 5
    assert all(await asyncio.gather(*reads))

    sending = call("eth_sendRawTransaction", "0x" + node.sign(ALICE, BOB.address).raw.hex()).ljust(DENSE_BYTES + 1)
    slots, is_connected = untrusted.submissions(), True
    for _ in range(SUBMISSIONS_MAX):
        await slots.acquire()
    waiting = asyncio.create_task(dispatcher.respond(sending, lambda: is_connected))
    CLIENT.set("another")
    assert await dispatcher.respond(call("eth_sendRawTransaction", "0x00").ljust(DENSE_BYTES + 1))
    is_connected = False
    slots.release()
    assert (await waiting, len(node.mempool)) == (None, 0)


async def test_one_untrusted_clients_long_read_does_not_lock_the_others_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.rpc.anonymous_budget.BURST_S", 0.0)
    node = LoneNode()
    node.mempool.set_members({GATEWAY_KEY.address})
    untrusted = UntrustedClients(node.mempool, share=1e-9)
    dispatcher = Dispatcher(Api(node, Limits(), {}).methods, Limits(), untrusted=untrusted)
    await dispatcher.respond(call("eth_sendRawTransaction", "0x" + node.sign(GATEWAY_KEY, BOB.address).raw.hex()))
    assert node.mempool.has_member_transactions  # and the call has cost hours of this budget
    await asyncio.wait_for(untrusted.wait(), 10)


async def test_charged_work_can_be_cancelled_and_can_fail() -> None:
    untrusted, ended = UntrustedClients(LoneNode().mempool, share=1.0), []

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            ended.append(True)

    async def charged() -> None:
        await untrusted.charge(work())

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(charged(), 0.01)
    assert ended
