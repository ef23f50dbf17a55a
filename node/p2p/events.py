"""Events about peers, from the network to the runtime."""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple, TypeAlias

from node.p2p.kinds import FrameKind


@dataclass(frozen=True, slots=True)
class PeerInfo:
    """One peer with which a session is open."""

    address: bytes
    """20 bytes, proven by the peer's certificate."""
    name: str
    """The peer's own name for itself; proves nothing."""
    endpoint: str
    """`host:port` at which the peer says it can be dialled; empty when it cannot."""
    direction: Literal["in", "out"]
    """`out` if we dialled the peer, else `in`."""
    head_height: int
    """The peer's head when the session opened."""
    bytes_received: int
    bytes_sent: int
    round_trip_ms: int | None
    """The least round-trip time of the latest answered pings."""
    newest_rules: int
    """The newest version of the ledger's rules that the peer says it knows."""
    saturated_bytes_per_s: int = 0
    """The link's rate, if that has lately held up transfers. Otherwise 0."""


@dataclass(frozen=True, slots=True)
class Connected:
    """A session with a member is open: both sides have proven who they are and agreed on a version."""

    peer: bytes
    info: PeerInfo


@dataclass(frozen=True, slots=True)
class Disconnected:
    """The session is over, and messages queued for the peer are lost. The network dials again by itself."""

    peer: bytes
    reason: str


class Transit(NamedTuple):
    """When a message was under way, in this process's monotonic milliseconds."""

    sent_after_ms: int
    """The peer wrote it after this time. It cannot have made a small urgent message earlier, either."""
    began_ms: int
    """By this time, its beginning had arrived. That of a consensus message has the signed statement."""


@dataclass(frozen=True, slots=True)
class FrameReceived:
    """One message from a peer. If the handler raises a PeerError, the network disconnects the peer."""

    peer: bytes
    kind: FrameKind
    payload: bytes
    transit: Transit | None = field(default=None, compare=False)
    """None for a message that took no time."""


PeerEvent: TypeAlias = Connected | Disconnected | FrameReceived
