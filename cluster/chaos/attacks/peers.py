"""An allowlisted observer that connects as a peer and then sends every message that the protocol allows."""

import asyncio
import os
import time

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chain.signing import SigningKey
from chain.transaction import TRANSACTION_GAS, sign_transaction
from cluster.chaos.attacks.target import REQUESTS_MAX, RETRY_S, AttackTarget, ListenAddress
from node.p2p.framing import encode_frame
from node.p2p.kinds import FrameKind
from node.p2p.session import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello, encode_hello
from node.p2p.tls import make_credentials
from node.payloads import (
    BLOCKS_MAX,
    GOSSIP_BATCH,
    HASHES_MAX,
    pack_get_blocks,
    pack_hashes,
    pack_status,
    pack_transactions,
)

AHEAD = 1_000_000  # the height that the observer claims to have


def _flood(target: AttackTarget) -> bytes:
    """Build one burst of messages: block requests, random transaction hashes, transactions, and a false height."""
    transactions = []
    for _ in range(GOSSIP_BATCH // 4):
        key = SigningKey(os.urandom(32))
        signed = sign_transaction(
            key, chain_id=target.domain.chain_id, nonce=1, to=key.address, gas_limit=TRANSACTION_GAS
        )
        transactions.append(signed.raw)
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
    hello = Hello(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, AHEAD, "flood", "127.0.0.1:1", "attack")

    async def one(address: ListenAddress) -> None:
        for _ in range(REQUESTS_MAX):
            try:
                reader, writer = await target.open(address, tls=credentials.client)
            except OSError:
                target.sent["refused"] += 1
                await asyncio.sleep(1)
                continue
            reading = asyncio.create_task(_discard(reader))
            try:
                writer.write(encode_frame(FrameKind.HELLO, encode_hello(hello)))
                while not reading.done():
                    writer.write(_flood(target))
                    await writer.drain()
                    await asyncio.sleep(0)  # let other tasks run: `drain` does not yield unless the buffer is full
            except OSError:
                target.sent["closed by the network"] += 1
            finally:
                reading.cancel()
                writer.transport.abort()
            await asyncio.sleep(RETRY_S)

    await asyncio.gather(*(one(address) for address in target.peers))


async def _discard(reader: asyncio.StreamReader) -> None:
    """Read and discard all incoming data. Otherwise, the validator would disconnect us after a few seconds."""
    while await reader.read(1 << 20):
        pass
