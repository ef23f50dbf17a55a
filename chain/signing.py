"""secp256k1 signatures (recoverable, low-s, deterministic by RFC 6979), and the addresses of their signers."""

from functools import lru_cache

from coincurve import GLOBAL_CONTEXT, PrivateKey, PublicKey
from coincurve._libsecp256k1 import ffi, lib  # type: ignore[import-not-found]

from chain.errors import InvalidSignature
from merkle.keccak import keccak256

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
HALF_ORDER = ORDER // 2
_HALF_ORDER_BYTES = HALF_ORDER.to_bytes(32, "big")
SIGNATURE_BYTES = 65  # r (32) ‖ s (32) ‖ y parity (1 byte, 0 or 1)
_CONTEXT = GLOBAL_CONTEXT.ctx
_PARSED_SIGNATURE = ffi.typeof("secp256k1_ecdsa_recoverable_signature *")
_PARSED_KEY = ffi.typeof("secp256k1_pubkey *")


class SigningKey:
    """A secp256k1 private key and its Ethereum address. Its `repr` never shows the secret."""

    __slots__ = ("_key", "address")

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError if `secret` is not a valid 32-byte private key."""
        if len(secret) != 32:
            raise ValueError(f"a private key must have 32 bytes, not {len(secret)}")
        self._key = PrivateKey(secret)
        self.address = _address(self._key.public_key)

    def sign(self, digest: bytes) -> bytes:
        """Sign a 32-byte digest deterministically. Returns 65 bytes: r ‖ s ‖ y parity, with a low s."""
        return self._key.sign_recoverable(digest, hasher=None)

    @property
    def public_key(self) -> bytes:
        """The public key, compressed: 33 bytes."""
        return self._key.public_key.format()

    @property
    def secret(self) -> bytes:
        """The private key, 32 bytes. Use it only to write a key file."""
        return self._key.secret

    def __repr__(self) -> str:
        return f"SigningKey(address=0x{self.address.hex()})"


def recover(digest: bytes, signature: bytes) -> bytes:
    """The 20-byte address whose key made `signature` over the 32-byte `digest`.

    Raises InvalidSignature if a length is wrong, the parity is not 0 or 1, r or s is out of range, or s is high
    (EIP-2).
    """
    if len(signature) != SIGNATURE_BYTES:
        raise InvalidSignature(f"a signature must have {SIGNATURE_BYTES} bytes, not {len(signature)}")
    if len(digest) != 32:
        raise InvalidSignature(f"a digest must have 32 bytes, not {len(digest)}")
    if signature[64] > 1:
        raise InvalidSignature(f"y parity must be 0 or 1, not {signature[64]}")
    if signature[32:64] > _HALF_ORDER_BYTES:
        raise InvalidSignature("s is in the upper half of its range, which EIP-2 forbids")
    # This calls libsecp256k1 directly, because coincurve's classes would make it 10 % slower.
    parsed, key = ffi.new(_PARSED_SIGNATURE), ffi.new(_PARSED_KEY)
    if not (
        lib.secp256k1_ecdsa_recoverable_signature_parse_compact(_CONTEXT, parsed, signature, signature[64])
        and lib.secp256k1_ecdsa_recover(_CONTEXT, key, parsed, digest)
    ):
        raise InvalidSignature("no public key matches this signature")
    return _cached_address(ffi.buffer(key)[:])


@lru_cache(maxsize=1024)
def _cached_address(key: bytes) -> bytes:
    """The address of a public key, given in libsecp256k1's internal format. Cached, since most signers sign often."""
    return _address(PublicKey(ffi.new(_PARSED_KEY, [key])))


def _address(key: PublicKey) -> bytes:
    return keccak256(key.format(compressed=False)[1:])[12:]
