"""An allowlisted observer that connects as a peer and then sends every message that the protocol allows."""

import asyncio
import os
import time

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chain.signing import SigningKey
from laboratory.chaos.attacks.target import AttackTarget
from laboratory.chaos.attacks.transactions import from_new_account
from node.p2p.framing import encode_frame
from node.p2p.kinds import FrameKind
from node.p2p.payloads import (
    BLOCKS_MAX,
    GOSSIP_BATCH,
    HASHES_MAX,
    pack_get_blocks,
    pack_hashes,
    pack_status,
    pack_transactions,
)
from node.p2p.session import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello, encode_hello
from node.p2p.tls import make_credentials

AHEAD = 1_000_000  # the height that the observer claims to have


def _flood(target: AttackTarget) -> bytes:
    """Build one burst of messages: block requests, random transaction hashes, transactions, and a false height."""
    transactions = [from_new_account(target, nonce=1) for _ in range(GOSSIP_BATCH // 4)]
    hashes = pack_hashes([os.urandom(32) for _ in range(HASHES_MAX)])
    messages = [
        *[(FrameKind.GET_BLOCKS, pack_get_blocks(1, BLOCKS_MAX))] * 16,
        *[(FrameKind.TRANSACTION_HASHES, hashes), (FrameKind.GET_TRANSACTIONS, hashes)] * 4,
        (FrameKind.TRANSACTIONS, pack_transactions(transactions)),
        (FrameKind.STATUS, pack_status(AHEAD, os.urandom(32))),
    ]
    target.sent["messages"] += len(messages)
    return b"".join(encode_frame(kind, payload) for kind, payload in messages)


async def flood_as_observer(target: AttackTarget) -> None:
    """Send transactions, hashes and requests for blocks to each validator, as fast as it accepts them."""
    credentials = make_credentials(
        SigningKey(target.observer), Ed25519PrivateKey.generate(), target.domain, now_s=int(time.time())
    )
    hello = Hello(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, AHEAD, "flood", "127.0.0.1:1", 1)

    async def flood(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        reading = asyncio.create_task(_discard(reader))
        try:
            writer.write(encode_frame(FrameKind.HELLO, encode_hello(hello)))
            while not reading.done():
                writer.write(_flood(target))
                await writer.drain()
                await asyncio.sleep(0)  # let other tasks run: `drain` does not yield unless the buffer is full
        finally:
            reading.cancel()

    await asyncio.gather(*(target.keep_connected(address, flood, tls=credentials.client) for address in target.peers))


async def _discard(reader: asyncio.StreamReader) -> None:
    """Read and discard all incoming data. Otherwise, the validator would disconnect us after a few seconds."""
    while await reader.read(1 << 20):
        pass
