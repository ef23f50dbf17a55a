"""The row in which outsiders fill everything that a validator holds for them, all at once (docs/adr/0016).

The attackers write prepared bytes to plain sockets. So they do not delay the probes, which share their event loop.
"""

import asyncio
import contextlib
import os
from collections.abc import Iterator
from typing import Any

import orjson
from httpx import URL

from bench.limits.trial import Row, Trial, session_from
from bench.limits.validator import DATA_BYTES, first_url, send_data
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from laboratory.bench.votes import OPTIONS, create_election
from light.following.rpc_client import rpc_call
from serving.process.tasks import cancel_and_wait

ATTACK_S = 25
RECONNECT_S = 8  # just below the time for which a node lets a client stall
MESSAGE_BYTES = 15 << 20
_POST = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
_UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


def _transfers(chain_id: int, count: int, **contents: Any) -> Iterator[dict[str, Any]]:
    """Calls that send transfers of a new account."""
    key = SigningKey(os.urandom(32))
    for nonce in range(count):
        signed = sign_transaction(key, chain_id=chain_id, nonce=nonce, to=key.address, gas_limit=2_000_000, **contents)
        yield rpc_call("eth_sendRawTransaction", "0x" + signed.raw.hex())


def _lasting_calls(trial: Trial, chain_id: int) -> Iterator[dict[str, Any]]:
    """Calls that fill the filters, and offer the mempool 144 MB of which a block takes only one transfer."""
    addresses = ["0x" + os.urandom(20).hex() for _ in range(1_000)]
    yield from [rpc_call("eth_newFilter", {"address": addresses})] * trial.scaled(100)
    for _ in range(8):
        yield from _transfers(chain_id, trial.scaled(150), data=bytes(120_000))


def _hostile_messages(chain_id: int, heights: range) -> list[bytes]:
    """Messages that take much memory or time to parse, to decode or to answer."""
    blocks = [rpc_call("eth_getBlockByNumber", hex(height), True) for height in heights]
    (call,) = _transfers(chain_id, 1, access_list=((b"\xaa" * 20, ()),) * 40_000)
    (raw,) = call["params"]  # signing is slow, and an altered copy is as good: it just has another sender
    documents = [
        *[blocks * 3] * 3,
        rpc_call("eth_chainId") | {"id": "a" * MESSAGE_BYTES},  # the response repeats the id
        rpc_call("web3_sha3", "0x" + "a" * MESSAGE_BYTES + "\N{BALLOT BOX WITH BALLOT}"),  # 4 bytes for each character
        rpc_call("web3_sha3", ":" + '"' * (MESSAGE_BYTES // 2)),
        rpc_call("poa_getBlocks", 1 << 40, 1, 30_000) | {"padding": [{"a": "b"}] * 90_000},
        [call | {"params": [raw.replace("aa" * 20, os.urandom(20).hex(), 1)]} for _ in range(8)],
    ]
    named_twice = b'{"id":1,"id":%s}' % orjson.dumps([":" * 75] * 190_000)
    return [*map(orjson.dumps, documents), named_twice]


async def _attack(url: URL, address: str, message: bytes, missing_bytes: int, *, is_websocket: bool) -> None:
    """Send a message but for its last `missing_bytes`, never read the response, and begin again."""
    length = len(message) + missing_bytes
    while True:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            reader, writer = await asyncio.open_connection(url.host, url.port, local_addr=(address, 0))
            try:
                if is_websocket:
                    writer.write(_UPGRADE)
                    await reader.readuntil(b"\r\n\r\n")
                    writer.write(b"\x81\xff" + length.to_bytes(8, "big") + bytes(4))  # text, with a mask of zeros
                else:
                    writer.write(_POST % length)
                writer.write(message)
                await asyncio.sleep(RECONNECT_S)
            finally:
                writer.transport.abort()


async def _all_at_once(trial: Trial) -> None:
    """With full caches, filters and mempool, a validator gets unfinished and hostile messages by HTTP and WebSocket."""
    url = first_url(trial)
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    chain_id = int(await trial.bed.call("eth_chainId"), 16)
    first = int(await trial.bed.call("eth_blockNumber"), 16) + 1
    await send_data(trial, trial.scaled(10_000_000 // DATA_BYTES))
    heights = range(first, int(await trial.bed.call("eth_blockNumber"), 16) + 1)
    loads = [(bytes(MESSAGE_BYTES // 4), 1)] * 6
    loads += [(message, 0) for message in await asyncio.to_thread(_hostile_messages, chain_id, heights)]
    refused = 0
    async with session_from("127.0.0.3", {"Content-Type": "application/json"}) as session:
        for call in _lasting_calls(trial, chain_id):
            async with session.post(url, data=orjson.dumps(call)) as response:
                refused += b"txpool is full" in await response.read()
    trial.figures.notes.append(f"the full mempool refused {refused} transfers")
    attacks: list[asyncio.Task[None]] = []
    try:
        async with trial.voting(election):
            for is_websocket in (False, True):
                for load in loads:
                    address = f"127.0.1.{len(attacks) + 1}"
                    attacks.append(asyncio.create_task(_attack(URL(url), address, *load, is_websocket=is_websocket)))
                    await asyncio.sleep(RECONNECT_S / 2 / len(loads))  # in one burst, they would evict each other
            await asyncio.sleep(trial.scaled(ATTACK_S - RECONNECT_S))
    finally:
        await cancel_and_wait(*attacks)


ROWS = {"all-at-once": Row(_all_at_once)}
