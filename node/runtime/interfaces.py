"""The runtime's interfaces to its disk, its peers and its listener. The simulator replaces all three."""

from typing import Protocol

from chain.finality import Certificate
from chain.fork import Fork
from chain.outcome import Executed
from chain.transaction import Transaction
from node.consensus.evidence import Evidence
from node.consensus.link_quality import Link
from node.p2p.kinds import FrameKind


class DurableDisk(Protocol):
    """Durable storage: when an awaited write returns, its data is on disk.

    A failed write is fatal, because the disk's content is then unknown.
    """

    async def append_guard(self, record: bytes) -> None: ...

    async def commit(self, writes: dict[bytes, bytes]) -> None: ...


class Peers(Protocol):
    """The connected peers."""

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool: ...

    def broadcast(self, kind: FrameKind, payload: bytes) -> None: ...

    def link(self, peer: bytes) -> Link: ...

    def drop(self, peer: bytes, reason: str) -> None: ...


class RuntimeListener(Protocol):
    """Is told what happens in the runtime. The runtime waits for each call, so a call must be quick."""

    def on_final(self, executed: Executed, certificate: Certificate) -> None:
        """Called with every block once it is durable, in order."""

    def on_added(self, transactions: list[Transaction], from_client: bool) -> None:
        """Called with every batch that entered the mempool, and whether a client (not a peer) sent it."""

    def on_evidence(self, evidence: Evidence) -> None:
        """Called when a validator has signed two different messages at one step."""

    def on_fork(self, fork: Fork) -> None:
        """Called with each fork that a peer has proven, once for each connection."""

    def on_progress(self, height: int, round_: int, step: str) -> None:
        """Called with each height, round and step (`EngineStatus.step`) that consensus reaches."""
