"""Warns if another process signs with this one's key. The two then take each other's nonces, and sign much again."""

import asyncio
import logging

from gateway.outbox.sender import Sender
from light.following.pool import NoValidator, Pool
from light.following.rpc_client import RpcFailure, hex_int

log = logging.getLogger(__name__)

ASK_AGAIN_S = 2.0


async def warn_of_shared_key(pool: Pool, sender: Sender) -> None:
    """Log once that a nonce which was free at this process's start has gone to a transaction that it did not sign."""
    account = "0x" + sender.address.hex()
    first_free = await _first_free_nonce(pool, account)
    while sender.foreign_nonce < first_free:
        sender.foreign_nonce_rose.clear()
        await sender.foreign_nonce_rose.wait()
    log.warning(
        "another process signs with the key of %s, so transactions must be signed again and are late. Give each "
        "gateway a key of its own; let workers call a gateway with psephos-client",
        account,
    )


async def _first_free_nonce(pool: Pool, account: str) -> int:
    """Mempools count, since they may hold transactions from before a restart.

    A Byzantine validator can only prevent the warning.
    """
    while True:
        try:
            return max(map(hex_int, await pool.ask_quorum("eth_getTransactionCount", (account, "pending"))))
        except (NoValidator, RpcFailure):
            await asyncio.sleep(ASK_AGAIN_S)
