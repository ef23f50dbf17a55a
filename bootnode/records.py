"""Signed peer records. Each node states where it can be reached, and the bootnode passes the record on unchanged."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from bootnode.endpoint import parse_endpoint
from chain import hexes
from chain.domain import Domain
from chain.errors import InvalidSignature, PeerError
from chain.signing import SIGNATURE_BYTES, SigningKey, recover
from merkle import rlp
from merkle.keccak import keccak256

RECORD_TAG = b"psephos:record:1"
RECORD_LIFE_S = 3_600  # of the records that our nodes sign
ENDPOINTS_MAX = 4
NAME_CHARACTERS_MAX = 64
URL_CHARACTERS_MAX = 256
U64_MAX = 2**64 - 1
RECORD_DOCUMENT_BYTES_MAX = 4096  # size limit for a record in JSON; valid records are much smaller
RECORD_VALUES_MAX = 64  # the same for its JSON values


class InvalidRecord(PeerError):
    """A peer record is malformed or out of bounds, or its owner did not sign it for this network."""


@dataclass(frozen=True, slots=True)
class PeerRecord:
    """A node's signed statement of where it can be reached. The record is valid on only one network."""

    address: bytes
    """The address of the key that signed (20 bytes)."""
    endpoints: tuple[str, ...]
    """One or more `host:port` endpoints, in order of preference."""
    sequence: int
    """If an address has several records, the highest sequence wins. Nodes use the Unix time in milliseconds."""
    expires_at_s: int
    """Expiry as Unix time. After it, the record serves only as a hint about where the node may be."""
    name: str
    """The name that the node chose; may be empty."""
    rpc_url: str
    """URL of the node's JSON-RPC server, as the node states it; may be empty."""
    signature: bytes
    """65 bytes: r ‖ s ‖ y parity, over `record_digest`."""


def record_digest(record: PeerRecord, domain: Domain) -> bytes:
    """keccak256(0x19 ‖ tag ‖ rlp([chain id, genesis hash, address, endpoints, sequence, expiry, name, rpc url]))."""
    body = rlp.encode(
        [
            rlp.encode_int(domain.chain_id),
            domain.genesis_hash,
            record.address,
            [endpoint.encode() for endpoint in record.endpoints],
            rlp.encode_int(record.sequence),
            rlp.encode_int(record.expires_at_s),
            record.name.encode(),
            record.rpc_url.encode(),
        ]
    )
    return keccak256(b"\x19" + RECORD_TAG + body)


def sign_record(
    key: SigningKey,
    domain: Domain,
    *,
    endpoints: tuple[str, ...],
    sequence: int,
    expires_at_s: int,
    name: str = "",
    rpc_url: str = "",
) -> PeerRecord:
    """Build and sign the peer record of the node that owns `key`. Raises InvalidRecord if a field is out of bounds."""
    unsigned = PeerRecord(key.address, endpoints, sequence, expires_at_s, name, rpc_url, bytes(SIGNATURE_BYTES))
    check_limits(unsigned)
    return replace(unsigned, signature=key.sign(record_digest(unsigned, domain)))


def verify_record(record: PeerRecord, domain: Domain) -> None:
    """Check the record's field limits and signature, but not its expiry. Raises InvalidRecord."""
    check_limits(record)
    try:
        signer = recover(record_digest(record, domain), record.signature)
    except InvalidSignature as error:
        raise InvalidRecord(f"signature: {error}") from None
    if signer != record.address:
        raise InvalidRecord(f"address: 0x{record.address.hex()} did not sign this record for this network")


def check_limits(record: PeerRecord) -> None:
    """Raise InvalidRecord, which names the field, if a field is out of bounds."""
    if len(record.address) != 20:
        raise InvalidRecord(f"address: expected 20 bytes, found {len(record.address)}")
    if not 1 <= len(record.endpoints) <= ENDPOINTS_MAX:
        raise InvalidRecord(f"endpoints: expected 1 to {ENDPOINTS_MAX}, found {len(record.endpoints)}")
    for endpoint in record.endpoints:
        try:
            parse_endpoint(endpoint)
        except PeerError as error:
            raise InvalidRecord(f"endpoints: {error}") from None
    for label, number in (("sequence", record.sequence), ("expiresAt", record.expires_at_s)):
        if not 0 <= number <= U64_MAX:
            raise InvalidRecord(f"{label}: expected an unsigned 64-bit integer, found {number}")
    for label, text, limit in (
        ("name", record.name, NAME_CHARACTERS_MAX),
        ("rpcUrl", record.rpc_url, URL_CHARACTERS_MAX),
    ):
        if len(text) > limit or not text.isprintable():
            raise InvalidRecord(f"{label}: expected printable text of at most {limit} characters")


def record_document(record: PeerRecord) -> dict[str, object]:
    """The record as a JSON object."""
    return {
        "address": hexes.data(record.address),
        "endpoints": list(record.endpoints),
        "sequence": record.sequence,
        "expiresAt": record.expires_at_s,
        "name": record.name,
        "rpcUrl": record.rpc_url,
        "signature": hexes.data(record.signature),
    }


_FIELDS = ("address", "endpoints", "sequence", "expiresAt", "name", "rpcUrl", "signature")


def parse_record(document: object, domain: Domain) -> PeerRecord:
    """Parse a record from a JSON object, and check its limits and signature. Raises InvalidRecord."""
    if not isinstance(document, Mapping) or set(document) != set(_FIELDS):
        raise InvalidRecord(f"expected a record: an object with exactly the fields {', '.join(_FIELDS)}")
    endpoints = document["endpoints"]
    if not isinstance(endpoints, list) or not all(isinstance(endpoint, str) for endpoint in endpoints):
        raise InvalidRecord("endpoints: expected a list of strings")
    record = PeerRecord(
        address=_bytes(document, "address", 20),
        endpoints=tuple(endpoints),
        sequence=_integer(document, "sequence"),
        expires_at_s=_integer(document, "expiresAt"),
        name=_text(document, "name"),
        rpc_url=_text(document, "rpcUrl"),
        signature=_bytes(document, "signature", SIGNATURE_BYTES),
    )
    verify_record(record, domain)
    return record


def _bytes(document: Mapping[str, object], label: str, length: int) -> bytes:
    try:
        return hexes.parse_data(document[label], length=length)
    except hexes.HexError:
        raise InvalidRecord(f"{label}: expected 0x and {2 * length} hexadecimal digits") from None


def _integer(document: Mapping[str, object], label: str) -> int:
    number = document[label]
    if type(number) is not int:
        raise InvalidRecord(f"{label}: expected an integer")
    return number


def _text(document: Mapping[str, object], label: str) -> str:
    text = document[label]
    if not isinstance(text, str):
        raise InvalidRecord(f"{label}: expected text")
    return text
