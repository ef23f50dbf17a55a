"""Fingerprints of the secrets that all gateways must share, so that operators can compare them in public."""

import hmac
from collections.abc import Mapping

# No other message under these secrets begins like this: an election's key begins with a length, and a callback's
# signature with a digit. So a fingerprint is no part of a key or of a signature.
_LABEL = b"psephos:secret-fingerprint:1"
_BYTES = 8


def fingerprints(secrets: Mapping[str, bytes], genesis_hash: bytes) -> dict[str, str]:
    """A truncated HMAC-SHA-256 (RFC 2104) in hex under each secret, by its name. An empty secret is left out.

    The genesis hash hides whether two networks have the same secret.
    """
    message = _LABEL + genesis_hash
    return {name: hmac.digest(secret, message, "sha256")[:_BYTES].hex() for name, secret in secrets.items() if secret}
