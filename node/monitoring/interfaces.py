"""The running node as metrics and JSON-RPC see it: its ledger, mempool, peers and consensus."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from chain.contracts import anchors
from chain.contracts.addresses import ANCHORS
from chain.errors import InvalidTransaction
from chain.transaction import Transaction
from node.consensus.events import EngineStatus
from node.mempool.dropped import DroppedTransactions
from node.mempool.pool import Mempool
from node.monitoring.trace import Trace
from node.p2p.events import PeerInfo
from node.storage.ledger import Ledger
from serving.monitoring.conditions import Condition


@dataclass(frozen=True, slots=True)
class Syncing:
    """The progress of syncing: this node's starting and current heights, and the highest height reported by a peer."""

    starting: int
    current: int
    highest: int


class Watcher(Protocol):
    """Receives the node's events as they happen. Its methods must be quick, and must not raise."""

    def head_advanced(self) -> None:
        """A block has become final, and callers can read it."""

    def transactions_added(self, transactions: Sequence[Transaction]) -> None:
        """Transactions have entered the mempool."""

    def trace_grew(self) -> None:
        """The trace of consensus has new events."""


class NodePort(Protocol):
    """The part of the running node that metrics and the JSON-RPC methods may use."""

    name: str
    address: bytes
    client_version: str
    chain: Ledger
    mempool: Mempool
    dropped: DroppedTransactions
    trace: Trace
    watchers: set[Watcher]  # the node notifies each watcher for as long as it is in this set

    async def submit(self, transactions: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        """Add raw signed transactions to the mempool and gossip them. For each, returns its hash or an error."""

    def peers(self) -> list[PeerInfo]: ...

    def bootnodes(self) -> dict[str, bool]:
        """Whether each bootnode responds, by its URL."""

    def syncing(self) -> Syncing | None:
        """The progress of syncing; None when no peer is known to be more than one block ahead."""

    def has_work(self) -> bool:
        """Whether the next block is needed now, usually because an executable transaction waits."""

    def consensus(self) -> EngineStatus: ...

    def commit_height(self) -> int | None:
        """A height above which this node has signed no COMMIT; None without a sign guard that can tell."""

    async def wait_for_height(self, height: int, timeout_s: float) -> bool:
        """Wait until this node has the final block at `height`. Returns False on timeout."""

    def slow_write_s(self) -> float:
        """The seconds that a slow write to the disk has lately taken; 0 if none was slow."""

    def conditions(self) -> list[Condition]:
        """Problems that the operator should look into now. The node still serves despite them."""

    def ready(self) -> tuple[bool, str]:
        """Whether this node can serve, and one sentence that says why or why not."""


def count_reachable(node: NodePort) -> int:
    """Count the next height's validators that are connected to `node`. The node itself counts as connected."""
    within_reach = {peer.address for peer in node.peers()} | {node.address}
    return len(within_reach.intersection(node.chain.next_validators))


def count_anchors(chain: Ledger) -> int:
    """The number of anchors at the head."""
    return chain.state().storage(ANCHORS, anchors.SIZE_SLOT)
