"""Transactions from simultaneous requests are submitted as a group, and each caller gets its own response."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Any

import orjson

from chain.errors import InvalidTransaction
from chain.hexes import data
from chain.signing import SigningKey
from node.rpc.fast_calls import GROUPED_BYTES_MAX
from node.rpc.limits import Limits
from node.rpc.server import RpcServer
from serving.admission.fairness import CLIENT
from serving.admission.pacing import SMALL_BATCH_MAX
from serving.monitoring.histogram import Calls
from tests.support.harness.system import needs_loopback_addresses
from tests.support.node.lone_node import BOB, LoneNode
from tests.support.node.rpc_requests import SENT, call, post, served

SEND = "eth_sendRawTransaction"
ONE, OTHER = "127.0.0.1", "127.0.0.2"
TRANSFER = call(SEND, data(SENT.raw))


class RecordingNode(LoneNode):
    """Records the client and the size of each submission. Submissions of the client `stalled` never end."""

    def __init__(self, stalled: str = "") -> None:
        super().__init__()
        self.stalled = stalled
        self.groups: list[tuple[str, int]] = []

    async def submit(self, transactions: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        self.groups.append((CLIENT.get(), len(transactions)))
        if CLIENT.get() == self.stalled:
            await asyncio.Event().wait()
        return await super().submit(transactions)


async def read_response(reader: asyncio.StreamReader) -> Any:
    """The next response's JSON document; None if it has no body."""
    length = (await reader.readuntil(b"\r\n\r\n")).partition(b"Content-Length: ")[2].partition(b"\r")[0]
    return orjson.loads(await reader.readexactly(int(length))) if length else None


async def send_together(server: RpcServer, requests: Sequence[tuple[str, bytes]]) -> list[Any]:
    """Send each (client, request) on its own connection, all in one pass of the event loop. Returns the responses."""
    assert server.address is not None
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(20):
        streams = []
        for client, _ in requests:
            reader, writer = await asyncio.open_connection(*server.address, local_addr=(client, 0))
            stack.callback(writer.close)
            writer.write(post())
            await read_response(reader)  # now the server is ready for this connection's next request
            streams.append((reader, writer))
        for (_, writer), (_, request) in zip(streams, requests, strict=True):
            writer.write(request)
        return [await read_response(reader) for reader, _ in streams]


@needs_loopback_addresses
async def test_groups_are_limited_in_size_and_never_mix_clients() -> None:
    node = RecordingNode()
    clients = [ONE, OTHER] * 3 + [ONE] * (SMALL_BATCH_MAX - 1)
    sent = [node.sign(SigningKey(bytes([100 + at] * 32)), BOB.address) for at in range(len(clients))]
    requests = [post(call(SEND, data(transaction.raw))) for transaction in sent]
    async with served(node=node) as server:
        responses = await send_together(server, list(zip(clients, requests, strict=True)))
    assert [response["result"] for response in responses] == [data(transaction.hash) for transaction in sent]
    assert sorted(node.groups) == [(ONE, 2), (ONE, SMALL_BATCH_MAX), (OTHER, 3)]


async def test_responses_and_metrics_are_the_same_with_and_without_a_group() -> None:
    notification = orjson.dumps({"jsonrpc": "2.0", "method": SEND, "params": ["0x02"]})
    bodies = [call(SEND, "no hex", id_="a"), notification, TRANSFER, call(SEND), call(SEND, "0x00", id_=None)]
    bodies += [call(id_=SEND), b"[%s]" % call(SEND, "0x"), TRANSFER[:-1]]
    results = []
    for header, largest_group in (("", 3), ("X-Request-Id: alone\r\n", 1)):
        node, calls = RecordingNode(), Calls()
        async with served(node=node, calls=calls) as server:
            responses = await send_together(server, [(ONE, post(body, header)) for body in bodies])
        assert max(size for _, size in node.groups) == largest_group
        results.append((responses, calls.failed, {name: times.count for name, times in calls.seconds}))
    assert results[0] == results[1]


async def test_a_large_call_joins_no_group() -> None:
    node = RecordingNode()
    async with served(node=node) as server:
        await send_together(server, [(ONE, post(TRANSFER)), (ONE, post(TRANSFER.ljust(GROUPED_BYTES_MAX + 1)))])
    assert node.groups == [(ONE, 1), (ONE, 1)]


@needs_loopback_addresses
async def test_a_timeout_reaches_all_calls_of_a_group_and_no_other_client() -> None:
    async with served(Limits(call_timeout_s=0.5), RecordingNode(stalled=ONE)) as server:
        *late, other = await send_together(server, [(client, post(TRANSFER)) for client in (ONE, ONE, OTHER)])
    assert [response["error"]["message"] for response in late] == [
        "request timed out (see call_timeout_s in [rpc.limits])"
    ] * 2
    assert other["result"] == data(SENT.hash)
