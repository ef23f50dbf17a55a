"""Settings of the peer-to-peer connections: deadlines, limits and waiting times."""

from dataclasses import dataclass, field

from bootnode.records import RECORD_LIFE_S
from node.p2p.dialplan import DialPolicy
from node.p2p.session import SessionLimits


@dataclass(frozen=True, slots=True)
class NetworkPolicy:
    """Timeouts and limits for connections to peers. The defaults suit a small network; tests use shorter times."""

    session: SessionLimits = field(default_factory=SessionLimits)
    dial: DialPolicy = field(default_factory=DialPolicy)
    tick_ms: int = 250
    """How often to check deadlines, and to dial the peers whose next attempt is due."""
    handshake_ms_max: int = 5_000
    """Time limit for the TLS handshake, which takes one round trip. Who dials allows as much again for TCP's."""
    handshakes_max: int = 128
    """Maximum number of incoming TLS handshakes in progress. Further connections are closed immediately."""
    unopened_per_peer_max: int = 4
    """Maximum number of connections per member on which no hello has arrived yet."""
    write_bytes_max: int = 64 * 1024
    """Maximum size of one socket write. Larger writes would make urgent messages wait behind bulk data."""
    write_buffer_bytes_max: int = 128 * 1024
    """Bytes that the transport may hold before we stop writing."""
    announce_first_ms: int = 500
    """Initial interval for polling bootnodes. It doubles up to `announce_cap_ms`, and resets when a peer is lost."""
    announce_cap_ms: int = 30_000
    bootnode_ms_max: int = 10_000
    """Time limit for the connection to a bootnode, which takes up to three round trips, and its idle timeout."""
    record_life_s: int = RECORD_LIFE_S
