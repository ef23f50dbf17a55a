"""Clients that create subscriptions and filters at validators, but never read the results."""

import asyncio
import os

import aiohttp
import orjson

from cluster.chaos.attacks.target import RETRY_S, AttackTarget
from cluster.chaos.attacks.transactions import send_from_new_accounts

SOCKETS = 40  # WebSockets to each validator
SUBSCRIPTIONS = 60  # subscriptions on each WebSocket
UNREAD_S = 15.0  # how long notifications stay unread; longer than a validator's send timeout
LANES = 4
BATCH = 250
_KINDS: tuple[list[object], ...] = (["newPendingTransactions", True], ["newHeads"], ["logs", {}])


async def leave_subscriptions_unread(target: AttackTarget) -> None:
    """Open WebSockets with many subscriptions each. Send transactions to trigger notifications, but read none."""

    async def one(url: str) -> None:
        while True:
            try:
                async with target.session(1) as session, session.ws_connect(url, max_msg_size=0) as socket:
                    for number in range(SUBSCRIPTIONS):
                        call = {"jsonrpc": "2.0", "id": number, "method": "eth_subscribe", "params": _KINDS[number % 3]}
                        await socket.send_bytes(orjson.dumps(call))
                        target.sent["subscriptions"] += 1
                    transport = socket.get_extra_info("transport")
                    if transport is not None:
                        transport.pause_reading()
                    await asyncio.sleep(UNREAD_S)
            except (OSError, aiohttp.ClientError, TimeoutError):
                target.sent["refused"] += 1
            await asyncio.sleep(RETRY_S)

    sockets = (one(node.url) for node in target.nodes for _ in range(SOCKETS))
    await asyncio.gather(send_from_new_accounts(target), *sockets)


async def leave_filters_unpolled(target: AttackTarget) -> None:
    """Create filters of every kind, as many as a validator allows, and never poll them."""
    query = {"fromBlock": "earliest", "address": ["0x" + os.urandom(20).hex() for _ in range(100)]}
    makers: list[tuple[str, list[object]]] = [
        ("eth_newFilter", [query]),
        ("eth_newBlockFilter", []),
        ("eth_newPendingTransactionFilter", []),
    ]
    calls = [
        {"jsonrpc": "2.0", "id": number, "method": makers[number % 3][0], "params": makers[number % 3][1]}
        for number in range(BATCH)
    ]
    body = orjson.dumps(calls)

    def make() -> bytes:
        target.sent["filters"] += BATCH
        return body

    await target.post(tuple(node.url for node in target.nodes), make, lanes=LANES)
