"""Derives on-chain pseudonyms from voter ids and transaction ids. Linking a pseudonym to its id requires the key."""

import hmac
import unicodedata
import uuid

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.hmac import HMAC

from chain.domain import Domain
from chain.secret.codes import CODES, write_code
from gateway.messages.problems import ID_BYTES_MAX, InvalidId

MASTER_SECRET_BYTES = 32

_KEY_TAG = b"psephos:election-key:1"
_CHECK_TAG = b"psephos:key-check:1"
_NULLIFIER_TAG = b"psephos:nullifier:1"
_RECORD_TAG = b"psephos:record-id:1"
_MADE_TAG = b"psephos:transaction-id:1"
_CODE_TAG = b"psephos:voter-code:1"


def _prefixed(*parts: bytes) -> bytes:
    """Join the parts, each prefixed with its length (u32, big-endian), so that the result is unambiguous."""
    return b"".join(len(part).to_bytes(4, "big") + part for part in parts)


def election_key(master_secret: bytes, domain: Domain, election: int) -> bytes:
    """Derive an election's 32-byte key from the master secret, which the network's gateways share.

    The key also depends on the network, so a voter's ballots stay unlinkable even if two networks use the same secret.
    """
    if len(master_secret) != MASTER_SECRET_BYTES:
        raise ValueError(f"a master secret must have {MASTER_SECRET_BYTES} bytes, not {len(master_secret)}")
    chain_id = domain.chain_id.to_bytes(8, "big")
    message = _prefixed(_KEY_TAG, chain_id, domain.genesis_hash, election.to_bytes(32, "big"))
    return hmac.digest(master_secret, message, "sha256")


def _start_mac(key: bytes, *parts: bytes) -> HMAC:
    """Start an HMAC-SHA-256 over the first parts of a message. `_finish_mac` adds the last part."""
    mac = HMAC(key, SHA256())
    mac.update(_prefixed(*parts))
    return mac


def _finish_mac(begun: HMAC, part: bytes) -> bytes:
    """Add the last part to a copy of `begun`, and return the digest. `begun` stays reusable."""
    mac = begun.copy()
    mac.update(len(part).to_bytes(4, "big") + part)
    return mac.finalize()


class ElectionKey:
    """Derives one election's nullifiers, record ids and codes by HMAC. Printing this object never shows the key."""

    __slots__ = ("_code", "_made", "_nullifier", "_record", "check", "election")

    def __init__(self, key: bytes, election: int) -> None:
        """`key` has 32 bytes. It is either derived by `election_key` or generated at random."""
        number = election.to_bytes(32, "big")
        self.election = election
        # Hash the common prefix (tag and election id) only once. For each ballot, `_finish_mac` copies the HMAC state
        # and adds the ballot's own data. This takes 0.6 µs, compared with 3 µs for hmac.digest.
        self._nullifier = _start_mac(key, _NULLIFIER_TAG, number)
        self._record = _start_mac(key, _RECORD_TAG, number)
        self._made = _start_mac(key, _MADE_TAG, number)
        self._code = _start_mac(key, _CODE_TAG, number)
        self.check = hmac.digest(key, _prefixed(_CHECK_TAG, number), "sha256")

    def nullifier(self, voter_id: str) -> bytes:
        """The voter's pseudonym on the chain, 32 bytes. Raises InvalidId."""
        # Normalise the id, so that different Unicode forms of a letter such as "é" give the same nullifier.
        return _finish_mac(self._nullifier, id_bytes(unicodedata.normalize("NFC", voter_id), "voter_id"))

    def voter_code(self, voter_id: str) -> str:
        """Derive the voter's code for a secret election. The code determines the credential. Raises InvalidId."""
        digest = _finish_mac(self._code, id_bytes(unicodedata.normalize("NFC", voter_id), "voter_id"))
        return write_code(int.from_bytes(digest, "big") % CODES)

    def record_id(self, transaction_id: str) -> bytes:
        """The 32-byte on-chain pseudonym of a caller's transaction id. Raises InvalidId."""
        return _finish_mac(self._record, id_bytes(transaction_id, "transaction_id"))

    def made_transaction_id(self, vote: bytes) -> str:
        """Derive a default transaction id from the bytes that tell one vote from another, such as its nullifier.

        Every gateway derives the same id, so a retried vote is recognised.
        """
        return str(uuid.UUID(bytes=_finish_mac(self._made, vote)[:16], version=4))

    def __repr__(self) -> str:
        return f"ElectionKey(election={self.election})"


def id_bytes(text: str, name: str) -> bytes:
    """Encode an id as 1 to 256 bytes of UTF-8, or raise InvalidId. The error shows `name`, but never the id."""
    try:
        data = text.encode()
    except UnicodeEncodeError:
        raise InvalidId(f"{name} holds a lone surrogate, which is not valid Unicode") from None
    if not 1 <= len(data) <= ID_BYTES_MAX:
        raise InvalidId(f"{name} has {len(data)} bytes in UTF-8, expected 1 to {ID_BYTES_MAX}")
    return data
