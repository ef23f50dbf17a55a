"""Identifies a network. Signatures and log leaves include the domain, so they are invalid on other networks."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Domain:
    """Chain id (EIP-155) and the hash of block 0, 32 bytes."""

    chain_id: int
    genesis_hash: bytes
