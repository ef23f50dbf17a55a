"""A `Domain` identifies a network. Signatures and log leaves include it, so they are invalid on other networks."""

from dataclasses import dataclass, field
from typing import NamedTuple


class RecoveryPoint(NamedTuple):
    """Declares that a block above `height` whose timestamp is before `timestamp` (Unix seconds) is not final.

    The blocks that a recovery has lost are still validly sealed. But they were made before it, and their seals cover
    their timestamps.
    """

    height: int
    timestamp: int

    def __str__(self) -> str:
        return f"height {self.height}, timestamp {self.timestamp}"


@dataclass(frozen=True, slots=True)
class Domain:
    """A network's identity: its chain id (EIP-155) and the 32-byte hash of its block 0.

    `recoveries` are the recovery points that this verifier knows, sorted. They are no part of the identity: domains
    that differ only in them are equal, since journals and overrides outlive a recovery.
    """

    chain_id: int
    genesis_hash: bytes
    recoveries: tuple[RecoveryPoint, ...] = field(default=(), compare=False)

    def lost_by(self, height: int, timestamp: int) -> RecoveryPoint | None:
        """A recovery point that rules out a block with this height and timestamp (seconds). None if none does."""
        for point in self.recoveries:
            if height > point.height and timestamp < point.timestamp:
                return point
        return None

    def is_above_recovery(self, height: int) -> bool:
        """Whether a lost history may have reached this height, so that its signed statements may still be around."""
        return any(height > point.height for point in self.recoveries)
