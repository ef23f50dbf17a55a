"""Reads password-protected private keys in the V3 keystore format (Web3 Secret Storage) of geth and eth-account."""

import json
import re
from typing import Any

from chain.signing import SigningKey

KEYSTORE_BYTES_MAX = 1 << 16
SCRYPT_BYTES_MAX = 1 << 30  # scrypt's memory limit (128 · n · r); geth's and eth-account's keystores need 256 MiB
PBKDF2_ROUNDS_MAX = 10_000_000
DERIVED_BYTES_MAX = 64  # `dklen`. The format allows more than 32 bytes, but uses only those
PASSWORD_BYTES_MAX = 1024


class KeystoreError(ValueError):
    """The file is not a valid keystore, or the password is wrong. The message shows neither content nor password."""


def looks_like_secret(name: str) -> bool:
    """Whether a file name is 32 bytes of hex. Such a name is probably a secret, and must not appear in messages."""
    return re.fullmatch(r"(0x)?[0-9a-fA-F]{64}", name) is not None


def looks_like_keystore(content: bytes) -> bool:
    """Whether a key file's content is a keystore rather than a line of hex."""
    return content.lstrip()[:1] == b"{"


def parse_keystore(content: bytes) -> dict[str, Any]:
    """Parse a keystore, and check its version and the cost of its key derivation. Raises KeystoreError."""
    try:
        document = json.loads(content) if len(content) <= KEYSTORE_BYTES_MAX else None
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict):
        raise KeystoreError(f"the file is not a JSON object of at most {KEYSTORE_BYTES_MAX} bytes")
    document = {str(name).lower(): value for name, value in document.items()}  # old programs write "Crypto"
    if document.get("version") != 3:
        raise KeystoreError(f"the file has version {document.get('version')!r:.60}, expected version 3")
    try:
        crypto = document["crypto"]
        kdf = crypto["kdf"]
        parameters = crypto["kdfparams"]
        cost = {"scrypt": ("n", "r", "p", "dklen"), "pbkdf2": ("c", "dklen")}[kdf]
        values = [parameters[name] for name in cost]
        if crypto["cipher"] != "aes-128-ctr":
            raise KeyError("cipher")
    except (KeyError, TypeError):
        raise KeystoreError("expected aes-128-ctr, and scrypt or pbkdf2 with their parameters") from None
    if not all(type(value) is int and value > 0 for value in values):
        raise KeystoreError(f"kdfparams {', '.join(cost)}: expected positive integers")
    if not 32 <= values[-1] <= DERIVED_BYTES_MAX:
        raise KeystoreError(f"kdfparams dklen {values[-1]}: expected 32 to {DERIVED_BYTES_MAX}")
    if kdf == "scrypt" and (128 * values[0] * values[1] > SCRYPT_BYTES_MAX or values[2] > 16):
        raise KeystoreError(f"its scrypt parameters need more than {SCRYPT_BYTES_MAX >> 20} MiB, or have p above 16")
    if kdf == "pbkdf2" and values[0] > PBKDF2_ROUNDS_MAX:
        raise KeystoreError(f"kdfparams c {values[0]}: at most {PBKDF2_ROUNDS_MAX}")
    return document


def open_keystore(content: bytes, password: bytes) -> SigningKey:
    """Decrypt a keystore's key. By design, this takes about a second and 256 MiB of memory. Raises KeystoreError."""
    from eth_keyfile.keyfile import decode_keyfile_json  # imported here, since the import takes half a second

    document = parse_keystore(content)
    try:
        secret = decode_keyfile_json(document, password)
        key = SigningKey(secret.rjust(32, b"\0"))  # early versions of geth left out leading zeros
    except (ValueError, TypeError, KeyError, AssertionError) as error:
        if "MAC mismatch" in str(error):
            raise KeystoreError("the password is wrong, or the keystore is damaged") from None
        raise KeystoreError("the file is damaged: it does not contain a valid private key") from None
    named = str(document.get("address") or key.address.hex()).lower().removeprefix("0x")
    if named != key.address.hex():
        raise KeystoreError(f"the file's address is 0x{named[:40]}, but its key belongs to 0x{key.address.hex()}")
    return key


def parse_password(content: bytes) -> bytes:
    """Return the first line of a password file, as geth does. Raises KeystoreError if the line is too long."""
    password = content.split(b"\n", 1)[0].rstrip(b"\r")
    if len(password) > PASSWORD_BYTES_MAX:
        raise KeystoreError(f"expected a password of at most {PASSWORD_BYTES_MAX} bytes on the first line")
    return password
