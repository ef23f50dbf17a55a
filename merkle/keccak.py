"""Keccak-256, the hash of every Ethereum format.

This module calls safe-pysha3's C implementation directly. Libraries that choose a backend themselves
may silently fall back to one that is seven times slower.
"""

import sha3

_keccak_256 = sha3.keccak_256
# Check that `sha3` is the right module: it could come from an unrelated package, or be slow pure-Python code.
if getattr(_keccak_256, "__module__", "") != "_pysha3":
    raise ImportError(
        "keccak-256 needs the C module of safe-pysha3, but a different module named 'sha3' was imported; "
        "reinstall the locked requirements"
    )


def keccak256(data: bytes) -> bytes:
    """Return the 32-byte Keccak-256 digest of `data` (Ethereum yellow paper, appendix B)."""
    digest: bytes = _keccak_256(data).digest()
    return digest
