"""Hands a stopping observer's transactions on to its peers.

A client that got a transaction's hash from an observer expects a receipt. But the mempool is only in memory, and
gossip takes a moment; a transaction that waits for an earlier nonce is not gossiped at all. An autoscaler stops
observers as a matter of routine, so without this step it would lose such transactions.

The observer announces all its hashes to each peer, and goes on running, so that peers can fetch what they lack.
No message acknowledges a transaction. So the observer waits until they are all final, or until a deadline.
"""

import asyncio
import logging
import time

from node.mempool.pool import Mempool
from node.p2p import payloads
from node.p2p.network import PeerNetwork
from serving.text.plural import counted

log = logging.getLogger(__name__)

HANDOVER_S = 5.0  # `psephos down` and Docker kill a process 10 s after SIGTERM, and `drain_s` takes 3 of them
_CHECK_EVERY_S = 0.05


async def hand_over(mempool: Mempool, network: PeerNetwork) -> None:
    """Offer the mempool's transactions for at most HANDOVER_S. Call it once clients can no longer add any."""
    deadline_s = time.monotonic() + HANDOVER_S
    hashes = [transaction.hash for transaction in mempool]
    told: set[bytes] = set()
    while hashes and time.monotonic() < deadline_s:
        connected = {peer.address for peer in network.peers()}
        for peer in connected - told:
            for kind, payload in payloads.announcement(hashes):
                network.send(peer, kind, payload)
        told = connected  # a peer that reconnects is told again
        await asyncio.sleep(_CHECK_EVERY_S)
        hashes = [digest for digest in hashes if digest in mempool]
    if hashes:
        log.warning(
            "stopping with %s not final, offered to %s; if one gets no receipt, its sender must send it again",
            counted(len(hashes), "transaction that is", "transactions that are"),
            counted(len(told), "peer"),
        )
