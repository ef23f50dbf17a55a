"""A `Domain` identifies a network. Signatures and log leaves include it, so they are invalid on other networks."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Domain:
    """A network's identity: its chain id (EIP-155) and the 32-byte hash of its block 0."""

    chain_id: int
    genesis_hash: bytes
