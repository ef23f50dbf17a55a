"""WebSocket on the same port as HTTP: calls, the order of notifications, and clients that read too slowly."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest

from node.monitoring.interfaces import Syncing
from node.monitoring.trace import RECENT_MAX
from node.rpc.limits import Limits
from node.rpc.server import RpcServer
from tests.support.node.lone_node import ADDRESSES, ALICE, BOB, GATEWAY_KEY, LoneNode
from tests.support.node.raw_websocket import HANDSHAKE

WITHIN_S = 30


class Client:
    """A WebSocket client that separates responses from notifications."""

    def __init__(self, socket_: aiohttp.ClientWebSocketResponse) -> None:
        self.socket = socket_
        self._notifications: list[dict[str, Any]] = []
        self._last_id = 0

    async def _receive(self) -> Any:
        async with asyncio.timeout(WITHIN_S):
            return json.loads(await self.socket.receive_str())

    async def call(self, method: str, *params: Any) -> Any:
        """Send a call; return the whole response."""
        self._last_id += 1
        await self.socket.send_str(
            json.dumps({"jsonrpc": "2.0", "id": self._last_id, "method": method, "params": params})
        )
        while "id" not in (message := await self._receive()):
            self._notifications.append(message)
        assert message["id"] == self._last_id
        return message

    async def subscribe(self, *params: Any) -> str:
        response = await self.call("eth_subscribe", *params)
        return str(response["result"])

    async def told(self, subscription: str) -> Any:
        """Return the result of the next notification, and check that it belongs to `subscription`."""
        message = self._notifications.pop(0) if self._notifications else await self._receive()
        assert message["method"] == "eth_subscription"
        assert message["params"]["subscription"] == subscription
        return message["params"]["result"]


@pytest.fixture
async def session() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession() as one:
        yield one


@pytest.fixture
async def client(server_url: str, session: aiohttp.ClientSession) -> AsyncIterator[Client]:
    async with session.ws_connect(server_url) as socket_:
        yield Client(socket_)


async def test_websocket_answers_calls_batches_and_invalid_requests(client: Client) -> None:
    assert (await client.call("eth_blockNumber"))["result"] == "0x0"
    assert (await client.call("eth_nothing"))["error"]["code"] == -32601
    assert (await client.call("eth_subscribe", "newWorlds"))["error"]["code"] == -32602
    assert (await client.call("eth_subscribe", "newHeads", True))["error"]["code"] == -32602
    assert (await client.call("eth_subscribe", "logs", {"blockHash": "0x" + "11" * 32}))["error"]["code"] == -32602
    assert (await client.call("eth_unsubscribe", "0x1"))["result"] is False
    await client.socket.send_bytes(b'[{"jsonrpc":"2.0","id":7,"method":"eth_chainId"},{"jsonrpc":"2.0","method":"x"}]')
    (response,) = await client._receive()
    assert response["id"] == 7
    await client.socket.send_str("{")
    assert (await client._receive())["error"]["code"] == -32700


async def test_heads_come_once_and_in_order(node: LoneNode, client: Client) -> None:
    node.include()
    subscription = await client.subscribe("newHeads")
    blocks = [node.include().block for _ in range(50)]
    for block in blocks:
        head = await client.told(subscription)
        assert (head["number"], head["hash"]) == (hex(block.number), "0x" + block.hash.hex())
    assert (await client.call("eth_unsubscribe", subscription))["result"] is True
    node.include()
    # The client has unsubscribed, so no notification of the new block may arrive before this call's response.
    assert (await client.call("eth_blockNumber"))["result"] == hex(52)
    assert client._notifications == []


async def test_gos_empty_query_subscribes_to_new_event_logs_only(node: LoneNode, client: Client) -> None:
    node.include(node.create_election(5))
    query = {"address": None, "fromBlock": "0x0", "toBlock": "latest", "topics": None}
    subscription = await client.subscribe("logs", query)
    node.include(node.create_election(6))
    assert (await client.told(subscription))["blockNumber"] == "0x2"
    assert (await client.call("eth_getLogs", query))["result"][0]["blockNumber"] == "0x1"


async def test_log_subscription_ends_at_a_block_that_the_database_has_lost(node: LoneNode, client: Client) -> None:
    for id_ in (5, 6):
        node.include(node.create_election(id_))
    node.lose_block(1)
    await client.subscribe("logs", {"fromBlock": "0x1"})
    message = await client.socket.receive(WITHIN_S)
    assert (message.type, message.data) == (aiohttp.WSMsgType.CLOSE, aiohttp.WSCloseCode.INTERNAL_ERROR)


async def test_log_subscription_sends_nothing_after_its_last_block(node: LoneNode, client: Client) -> None:
    for id_ in (5, 6):
        node.include(node.create_election(id_))
    subscription = await client.subscribe("logs", {"fromBlock": "0x1", "toBlock": "0x1"})
    assert (await client.told(subscription))["blockNumber"] == "0x1"
    heads = await client.subscribe("newHeads")
    for id_ in (7, 8):
        node.include(node.create_election(id_))
        await client.told(heads)  # fails on a notification of the other subscription
    reversed_ = await client.call("eth_subscribe", "logs", {"fromBlock": "0x2", "toBlock": "0x1"})
    assert "invalid block range" in reversed_["error"]["message"]


@pytest.mark.parametrize("first", ["earliest", "0x1"])
async def test_log_subscription_starts_now_or_at_a_past_block(node: LoneNode, client: Client, first: str) -> None:
    node.include(node.create_election(5))
    address = "0x" + ADDRESSES["Elections"].hex()
    past = await client.subscribe("logs", {"fromBlock": first, "address": address})
    created = await client.told(past)
    assert created["blockNumber"] == "0x1"
    await client.call("eth_unsubscribe", past)
    fresh = await client.subscribe("logs", {"address": address})
    elsewhere = await client.subscribe("logs", {"address": "0x" + BOB.address.hex()})
    cast = node.call_contract(GATEWAY_KEY, "Elections", "cast", 5, b"\1" * 32, b"\2" * 32, 0, b"\0\1")
    node.include(cast)
    log = await client.told(fresh)
    assert (log["blockNumber"], log["transactionHash"]) == ("0x2", "0x" + cast.hash.hex())
    assert elsewhere != fresh


async def test_pending_transactions_are_sent_as_hashes_or_in_full(node: LoneNode, client: Client) -> None:
    hashes = await client.subscribe("newPendingTransactions")
    first = node.sign(ALICE, BOB.address)
    await client.call("eth_sendRawTransaction", "0x" + first.raw.hex())
    assert await client.told(hashes) == "0x" + first.hash.hex()
    await client.call("eth_unsubscribe", hashes)
    whole = await client.subscribe("newPendingTransactions", True)
    second = node.sign(ALICE, BOB.address, value=3)
    await client.call("eth_sendRawTransaction", "0x" + second.raw.hex())
    assert (await client.told(whole))["value"] == "0x3"


async def test_syncing_subscription_reports_start_and_end(node: LoneNode, client: Client) -> None:
    subscription = await client.subscribe("syncing")
    node.progress = Syncing(0, 1, 9)
    node.include()
    told = await client.told(subscription)
    assert told["syncing"] is True
    assert told["status"]["highestBlock"] == "0x9"
    node.include()
    node.progress = None
    node.include()
    assert await client.told(subscription) is False


async def test_long_call_does_not_block_other_calls(node: LoneNode, client: Client) -> None:
    poll = {"jsonrpc": "2.0", "id": "poll", "method": "poa_getBlocks", "params": [1, 1, 20_000]}
    await client.socket.send_str(json.dumps(poll))
    await asyncio.wait_for(node.polled.wait(), WITHIN_S)
    assert (await client.call("eth_blockNumber"))["result"] == "0x0"
    node.include()
    assert (await client._receive())["id"] == "poll"


@pytest.mark.parametrize("limits", [Limits(subscriptions_max=2, websockets_max=1)])
async def test_limits_on_connections_and_subscriptions(
    client: Client, session: aiohttp.ClientSession, server_url: str
) -> None:
    await client.subscribe("newHeads")
    await client.subscribe("newHeads")
    assert (await client.call("eth_subscribe", "newHeads"))["error"]["code"] == -32005
    with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
        await session.ws_connect(server_url)
    assert refusal.value.status == 503


async def test_unlisted_origin_gets_403(node: LoneNode, session: aiohttp.ClientSession, server_url: str) -> None:
    with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
        await session.ws_connect(server_url, origin="https://elsewhere.example")
    assert refusal.value.status == 403
    server = RpcServer(node, ("127.0.0.1", 0), cors_origins=["https://explorer.example"])
    host, port = await server.start()
    async with session.ws_connect(f"http://{host}:{port}", origin="https://explorer.example") as socket_:
        assert (await Client(socket_).call("eth_blockNumber"))["result"] == "0x0"
    await server.stop()


async def test_subscribe_over_http_points_to_websocket(rpc: Any) -> None:
    with pytest.raises(Exception, match="WebSocket"):
        await rpc("eth_subscribe", "newHeads")


@pytest.mark.parametrize("limits", [Limits(subscription_lag_blocks_max=10)])
async def test_lagging_subscriber_is_disconnected_with_a_reason(node: LoneNode, client: Client) -> None:
    await client.subscribe("newHeads")
    for _ in range(12):  # all at once, so that no notification is sent in between
        node.include()
    message = await asyncio.wait_for(client.socket.receive(), WITHIN_S)
    assert message.type is aiohttp.WSMsgType.CLOSE
    assert message.data == aiohttp.WSCloseCode.POLICY_VIOLATION
    assert "too slow: 12 blocks behind the head, but the limit is 10" in str(message.extra)
    assert str(message.extra).endswith("(see subscription_lag_blocks_max in [rpc.limits])")


@pytest.mark.parametrize("limits", [Limits(subscription_waiting_max=3)])
async def test_subscriber_is_disconnected_when_its_transaction_queue_overflows(node: LoneNode, client: Client) -> None:
    await client.subscribe("newPendingTransactions")
    await node.submit([node.sign(ALICE, BOB.address).raw for _ in range(4)])
    message = await asyncio.wait_for(client.socket.receive(), WITHIN_S)
    assert message.data == aiohttp.WSCloseCode.POLICY_VIOLATION
    assert "more than 3 transactions are queued" in str(message.extra)


@pytest.mark.parametrize("limits", [Limits(send_timeout_s=0.3)])
async def test_client_that_does_not_read_is_disconnected(
    node: LoneNode, server_url: str, session: aiohttp.ClientSession
) -> None:
    big = node.sign(ALICE, BOB.address, bytes(100_000))
    node.include(big)
    port = int(server_url.rpartition(":")[2])
    deaf = socket.create_connection(("127.0.0.1", port))
    deaf.setblocking(False)
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(deaf, HANDSHAKE)
    assert b"101" in await loop.sock_recv(deaf, 1_000)
    # A mask of zeros leaves the payload unchanged. Each response is 200 kB, which overfills the sockets.
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_getRawTransactionByHash", "params": ["0x" + big.hash.hex()]}
    payload = json.dumps(call).encode()
    frame = b"\x81" + bytes([0x80 | len(payload)]) + bytes(4) + payload
    await loop.sock_sendall(deaf, frame * 64)
    async with asyncio.timeout(WITHIN_S):
        while node.watchers:  # noqa: ASYNC110 - the node tells nobody when it stops watching
            await asyncio.sleep(0.02)
    async with session.ws_connect(server_url) as other:
        assert (await Client(other).call("eth_blockNumber"))["result"] == "0x1"
    deaf.close()


async def test_shutdown_closes_websockets_with_going_away(node: LoneNode, session: aiohttp.ClientSession) -> None:
    server = RpcServer(node, ("127.0.0.1", 0))
    host, port = await server.start()
    async with session.ws_connect(f"http://{host}:{port}") as socket_:
        await Client(socket_).subscribe("newHeads")
        stopping = asyncio.create_task(server.stop())
        message = await asyncio.wait_for(socket_.receive(), WITHIN_S)
        assert message.data == aiohttp.WSCloseCode.GOING_AWAY
        await stopping
    assert not node.watchers


async def test_consensus_subscribers_get_the_trace_until_they_fall_behind(client: Client, node: LoneNode) -> None:
    node.mine()
    subscription = await client.subscribe("consensus")
    node.trace.timed_out(2, 0)
    for watcher in node.watchers:
        watcher.trace_grew()
    asked = ("pending", "0x2", "latest", "0x3", "earliest")
    pending, same, latest, *none = [(await client.call("poa_getTrace", block))["result"] for block in asked]
    assert (same, latest["height"], none) == (pending, "0x1", [None, None])
    assert await client.told(subscription) == {"height": "0x2", **pending["events"][0]}
    for round_ in range(1, RECENT_MAX + 2):
        node.trace.timed_out(2, round_)
    node.mine()
    assert "too slow" in str((await client.socket.receive(WITHIN_S)).extra)
