"""Signatures, and the verdicts on hostile ones, are those of coincurve, with which release 1.0.0 was built."""

from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from itertools import product

import pytest

from chain.errors import InvalidSignature
from chain.signing import ORDER, SigningKey, recover
from merkle.keccak import keccak256

FIELD = 2**256 - 2**32 - 977
GENERATOR_X = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
# No point has x = 5. With r = GENERATOR_X and s = digest, the key is the point at infinity.
EDGES = [
    number.to_bytes(32)
    for middle in (1, 5, FIELD - ORDER, GENERATOR_X, ORDER // 2, ORDER, FIELD, 2**256 - 2)
    for number in (middle - 1, middle, middle + 1)
]
DIGESTS = [number.to_bytes(32) for number in (0, 1, ORDER - 1, ORDER, ORDER + 1, 2**256 - 1)]
SECRETS = [one for one in EDGES if 0 < int.from_bytes(one) < ORDER]


def hostile() -> Iterator[tuple[bytes, bytes]]:
    """Digests with signatures: all combinations of edges, and true signatures that were tampered with."""
    for digest, r, s, parity in product(DIGESTS, EDGES, EDGES, (0, 1, 2, 3, 27)):
        yield digest, r + s + bytes([parity])
    for secret, digest in product(SECRETS, DIGESTS):
        true = SigningKey(secret).sign(digest)
        mirrored = true[:32] + (ORDER - int.from_bytes(true[32:64])).to_bytes(32) + bytes([true[64] ^ 1])
        yield from ((digest, one) for one in (true, mirrored, true[:64], true + b"\0", b""))
        yield from ((one, true) for one in (digest[:31], digest + b"\0"))
    for bit in range(65 * 8):
        yield digest, (int.from_bytes(true) ^ 1 << bit).to_bytes(65)


def verdict(digest: bytes, signature: bytes) -> bytes | None:
    try:
        return recover(digest, signature)
    except InvalidSignature:
        return None


def test_the_verdicts_are_those_that_release_1_0_0_gave() -> None:
    """Its code made this digest. So the test also runs on a Python that has no coincurve."""
    found = [(case, verdict(*case)) for case in hostile()]
    assert sha256(repr(found).encode()).hexdigest()[:32] == "f0638b9bca6e1f18ccd425fe5148c353"


@pytest.mark.slow
def test_keys_signatures_and_verdicts_are_those_of_coincurve() -> None:
    coincurve = pytest.importorskip("coincurve", reason="coincurve has no wheel for Python 3.14")
    for secret, digest in product(SECRETS, DIGESTS):
        ours, theirs = SigningKey(secret), coincurve.PrivateKey(secret)
        assert ours.public_key == theirs.public_key.format()
        assert ours.sign(digest) == theirs.sign_recoverable(digest, hasher=None)
    for digest, signature in hostile():
        expected = None
        if signature[64:] in (b"\0", b"\1") and int.from_bytes(signature[32:64]) <= ORDER // 2:  # Ethereum's rules
            with suppress(ValueError):
                key = coincurve.PublicKey.from_signature_and_message(signature, digest, hasher=None)
                expected = keccak256(key.format(compressed=False)[1:])[12:]
        assert verdict(digest, signature) == expected, (digest.hex(), signature.hex())


def test_no_bad_key_or_digest_is_used_to_sign() -> None:
    for secret in {*EDGES, b"\1" * 31, b"\1" * 33} - {*SECRETS}:
        with pytest.raises(ValueError, match="a private key must"):
            SigningKey(secret)
    for length in (0, 31, 33):
        with pytest.raises(ValueError, match="a digest must have 32 bytes"):
            SigningKey(SECRETS[0]).sign(bytes(length))
