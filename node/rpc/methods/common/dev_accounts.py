"""Test accounts for development networks. A node uses their keys to sign on behalf of its callers.

The keys are derived from a well-known mnemonic, as in any wallet (BIP-39 and BIP-32, path m/44'/60'/0'/0/i). The
mnemonic is public, so these accounts are worthless outside development.
"""

import hashlib
import hmac
from collections.abc import Mapping

from chain.genesis import Genesis
from chain.signing import ORDER, SigningKey

MNEMONIC = "test test test test test test test test test test test junk"
COUNT = 64
_HARDENED = 1 << 31
_PATH = (44 + _HARDENED, 60 + _HARDENED, _HARDENED, 0)

DevAccounts = Mapping[bytes, SigningKey]  # each test account's key by its address, in derivation order


def dev_accounts(genesis: Genesis) -> DevAccounts:
    """The mnemonic's accounts that have a balance in `genesis`. Empty if the network funds none of them."""
    return {key.address: key for key in derive(MNEMONIC, COUNT) if genesis.alloc.get(key.address)}


def derive(mnemonic: str, count: int) -> list[SigningKey]:
    """The first `count` keys of a mnemonic without a passphrase (BIP-39, path m/44'/60'/0'/0/i)."""
    seed = hashlib.pbkdf2_hmac("sha512", mnemonic.encode(), b"mnemonic", 2_048)
    node = _split(hmac.digest(b"Bitcoin seed", seed, "sha512"))
    for index in _PATH:
        node = _child(*node, index)
    return [SigningKey(_child(*node, index)[0]) for index in range(count)]


def _child(secret: bytes, chain_code: bytes, index: int) -> tuple[bytes, bytes]:
    """Derive a BIP-32 child key and chain code. The chance of an invalid key (0) is negligible."""
    parent = b"\x00" + secret if index >= _HARDENED else SigningKey(secret).public_key
    left, right = _split(hmac.digest(chain_code, parent + index.to_bytes(4, "big"), "sha512"))
    child = (int.from_bytes(left, "big") + int.from_bytes(secret, "big")) % ORDER
    return child.to_bytes(32, "big"), right


def _split(digest: bytes) -> tuple[bytes, bytes]:
    return digest[:32], digest[32:]
