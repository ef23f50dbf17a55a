"""Clients that create subscriptions and filters at validators, but never read the results."""

import asyncio
import os
from itertools import count

import aiohttp
import orjson

from laboratory.chaos.attacks.target import RETRY_S, AttackTarget
from laboratory.chaos.attacks.transactions import send_from_new_accounts
from light.following.rpc_client import rpc_call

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
                        call = rpc_call("eth_subscribe", *_KINDS[number % 3], number=number)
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
    calls = [
        rpc_call("eth_newFilter", query),
        rpc_call("eth_newBlockFilter"),
        rpc_call("eth_newPendingTransactionFilter"),
    ]
    body = orjson.dumps([calls[number % 3] | {"id": number} for number in range(BATCH)])

    def make() -> bytes:
        target.sent["filters"] += BATCH
        return body

    await target.post_to_nodes((make() for _ in count()), lanes=LANES)
