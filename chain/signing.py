"""secp256k1 signatures (recoverable, low-s, deterministic by RFC 6979), and the addresses of their signers.

Only this file calls libsecp256k1, which releases the GIL. It calls the C functions directly (ADR 11), so it must check
the length of each argument itself.
"""

from contextlib import suppress
from functools import lru_cache

from btclib_secp256k1 import ffi, lib

from chain.errors import InvalidSignature, UnfitLibrary
from merkle.keccak import keccak256

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
HALF_ORDER = ORDER // 2
_HALF_ORDER_BYTES = HALF_ORDER.to_bytes(32, "big")
SIGNATURE_BYTES = 65  # r (32) ‖ s (32) ‖ y parity (1 byte, 0 or 1)

_CONTEXT_NONE, _COMPRESSED, _UNCOMPRESSED = 1, 258, 2  # flags of secp256k1.h
_CONTEXT = lib.secp256k1_context_create(_CONTEXT_NONE)  # for work without secrets; threads may share a context
_SIGNATURE_TYPE = ffi.typeof("secp256k1_ecdsa_recoverable_signature *")
_KEY_TYPE = ffi.typeof("secp256k1_pubkey *")
_BYTES_TYPE = ffi.typeof("unsigned char[65]")


class SigningKey:
    """A secp256k1 private key and its Ethereum address. Its `repr` never shows the secret."""

    __slots__ = ("_context", "_public", "_secret", "address")

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError if `secret` is not a valid 32-byte private key."""
        if len(secret) != 32:
            raise ValueError(f"a private key must have 32 bytes, not {len(secret)}")
        self._secret = secret
        self._context = ffi.gc(lib.secp256k1_context_create(_CONTEXT_NONE), lib.secp256k1_context_destroy)
        # Blinding against side channels needs a seed that nobody else knows. Pure code has no other than the key.
        lib.secp256k1_context_randomize(self._context, keccak256(b"psephos blinding" + secret))
        public = ffi.new(_KEY_TYPE)
        if not lib.secp256k1_ec_pubkey_create(self._context, public, secret):
            raise ValueError("a private key must be greater than 0 and less than the order of secp256k1")
        self._public = bytes(ffi.buffer(public))
        self.address = _address(self._public)

    def sign(self, digest: bytes) -> bytes:
        """Sign a 32-byte digest deterministically. Returns 65 bytes: r ‖ s ‖ y parity, with a low s."""
        if len(digest) != 32:
            raise ValueError(f"a digest must have 32 bytes, not {len(digest)}")
        made, encoded, parity = ffi.new(_SIGNATURE_TYPE), ffi.new(_BYTES_TYPE), ffi.new("int *")
        # This fails only for an invalid key, which the constructor refuses.
        lib.secp256k1_ecdsa_sign_recoverable(self._context, made, digest, self._secret, ffi.NULL, ffi.NULL)
        lib.secp256k1_ecdsa_recoverable_signature_serialize_compact(_CONTEXT, encoded, parity, made)
        encoded[64] = parity[0]
        return bytes(ffi.buffer(encoded))

    @property
    def public_key(self) -> bytes:
        """The public key, compressed: 33 bytes."""
        return _encode(self._public, _COMPRESSED)

    @property
    def secret(self) -> bytes:
        """The private key, 32 bytes. Use it only to write a key file."""
        return self._secret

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
    parsed, key = ffi.new(_SIGNATURE_TYPE), ffi.new(_KEY_TYPE)
    if not (
        lib.secp256k1_ecdsa_recoverable_signature_parse_compact(_CONTEXT, parsed, signature, signature[64])
        and lib.secp256k1_ecdsa_recover(_CONTEXT, key, parsed, digest)
    ):
        raise InvalidSignature("no public key matches this signature")
    return _address(ffi.buffer(key)[:])


@lru_cache(maxsize=1024)  # most signers sign often
def _address(key: bytes) -> bytes:
    """The address of a public key, given in libsecp256k1's internal format."""
    return keccak256(_encode(key, _UNCOMPRESSED)[1:])[12:]


def _encode(key: bytes, form: int) -> bytes:
    """The encoding (SEC 1) of a public key, given in libsecp256k1's internal format."""
    encoded, length = ffi.new(_BYTES_TYPE), ffi.new("size_t *", 65)
    lib.secp256k1_ec_pubkey_serialize(_CONTEXT, encoded, length, ffi.new(_KEY_TYPE, [key]), form)
    return bytes(ffi.buffer(encoded)[: length[0]])


def _check_library() -> None:
    """Raise UnfitLibrary unless a signature of the private key 1 leads to that key's well-known address."""
    digest = bytes([2] * 32)
    with suppress(InvalidSignature):
        if (
            recover(digest, SigningKey((1).to_bytes(32)).sign(digest)).hex()
            == "7e5f4552091a69125d5dfcb7b8c2659029395bdf"
        ):
            return
    raise UnfitLibrary("btclib-secp256k1", "0.8.0.13", "does not recover a known signer")


_check_library()
