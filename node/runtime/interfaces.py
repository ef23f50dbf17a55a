"""The runtime's interfaces to its disk and its peers. The simulator replaces both."""

from typing import Protocol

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
