"""Creates and checks the TLS certificates with which nodes prove their addresses.

Each process has its own TLS key and leaf certificate. The node's secp256k1 key signs that TLS key, as in libp2p's TLS
specification. This signature is called the identity claim, and is stored in an extension of the certificate.

Each network also has a certificate authority (CA), but it grants no trust: anybody can derive its private key from the
genesis hash. The CA exists only so that OpenSSL requests a certificate and refuses certificates of other networks.
"""

import warnings
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from hashlib import sha256

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.utils import CryptographyDeprecationWarning

from chain.domain import Domain
from chain.errors import InvalidSignature, PeerError
from chain.signing import SIGNATURE_BYTES, SigningKey, recover
from merkle.keccak import keccak256

CLAIM_OID = x509.ObjectIdentifier("2.25.48745850663690962368468322684257820183")  # a random UUID (X.667)
CLAIM_VERSION = 1
CLAIM_TAG = b"psephos:tls:1"
AUTHORITY_TAG = b"psephos:authority:1"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_AUTHORITY_END = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)  # means "no expiry": RFC 5280 §4.1.2.5


class InvalidIdentity(PeerError):
    """A TLS certificate does not prove the peer's address: the peer's node key has not signed it for this network."""


@dataclass(frozen=True, slots=True)
class PeerIdentity:
    """The identity that a leaf certificate proves, once TLS has shown that the peer holds the leaf's key."""

    address: bytes
    """The address of the node key, 20 bytes."""
    process: bytes
    """SHA-256 of the TLS key: the same for all connections of one process, and new after a restart."""


@lru_cache(maxsize=16)
def authority_key(domain: Domain) -> Ed25519PrivateKey:
    """The private key of the network's certificate authority.

    The key is not secret: its seed is keccak256(tag ‖ genesis hash).
    """
    return Ed25519PrivateKey.from_private_bytes(keccak256(AUTHORITY_TAG + domain.genesis_hash))


@lru_cache(maxsize=16)
def authority_certificate(domain: Domain) -> bytes:
    """Return the authority's self-signed certificate (DER). Every node of the network creates the same bytes."""
    key = authority_key(domain)
    name = _authority_name(domain)
    builder = (
        x509.CertificateBuilder(issuer_name=name, subject_name=name, public_key=key.public_key(), serial_number=1)
        .not_valid_before(_EPOCH)
        .not_valid_after(_AUTHORITY_END)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return builder.sign(key, None).public_bytes(Encoding.DER)


def issue_leaf(
    node_key: SigningKey, session_key: Ed25519PublicKey, domain: Domain, *, not_before_s: int, not_after_s: int
) -> bytes:
    """Create a certificate (DER) for the TLS key `session_key`. It includes a signature by `node_key` over that key.

    `not_before_s` and `not_after_s` are Unix times. OpenSSL refuses the certificate outside that period.
    """
    process = process_id(session_key)
    issuer = authority_key(domain)
    claim = bytes((CLAIM_VERSION,)) + node_key.sign(claim_digest(domain, process, not_after_s))
    builder = (
        x509.CertificateBuilder(
            issuer_name=_authority_name(domain),
            subject_name=x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"0x{node_key.address.hex()}")]),
            public_key=session_key,
            serial_number=int.from_bytes(keccak256(claim)[:16], "big") + 1,
        )
        .not_valid_before(datetime.fromtimestamp(not_before_s, UTC))
        .not_valid_after(datetime.fromtimestamp(not_after_s, UTC))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.public_key()), critical=False)
        .add_extension(x509.UnrecognizedExtension(CLAIM_OID, claim), critical=False)
    )
    return builder.sign(issuer, None).public_bytes(Encoding.DER)


def read_leaf(certificate: bytes, domain: Domain) -> PeerIdentity:
    """Recover the peer's identity from the node key's signature in a certificate (DER). Raises InvalidIdentity.

    The other checks happen elsewhere. OpenSSL checks the issuer and the validity period, the handshake proves
    possession of the TLS key, and `PeerNetwork` checks membership.
    """
    try:
        with warnings.catch_warnings():  # anybody can send odd certificates, which must not fill our log
            warnings.simplefilter("ignore", CryptographyDeprecationWarning)
            leaf = x509.load_der_x509_certificate(certificate)
        key = leaf.public_key()
        claim = leaf.extensions.get_extension_for_oid(CLAIM_OID).value
        not_after_s = int(leaf.not_valid_after_utc.timestamp())
    except Exception as error:  # a parser of untrusted bytes may raise anything: its errors have no common base class
        raise InvalidIdentity(f"cannot read an identity claim from the certificate ({error})") from None
    if not isinstance(key, Ed25519PublicKey):
        raise InvalidIdentity(f"the certificate's key has type {type(key).__name__}, expected an Ed25519 key")
    if not isinstance(claim, x509.UnrecognizedExtension) or len(claim.value) != 1 + SIGNATURE_BYTES:
        raise InvalidIdentity(f"the identity claim must be {1 + SIGNATURE_BYTES} bytes: a version and a signature")
    if claim.value[0] != CLAIM_VERSION:
        raise InvalidIdentity(f"the identity claim has version {claim.value[0]}, expected {CLAIM_VERSION}")
    if not_after_s < 0:  # `claim_digest` cannot encode a negative time, and OpenSSL may not have checked the expiry
        raise InvalidIdentity(f"the certificate expired before 1970 (Unix time {not_after_s})")
    process = process_id(key)
    try:
        return PeerIdentity(recover(claim_digest(domain, process, not_after_s), claim.value[1:]), process)
    except InvalidSignature as error:
        raise InvalidIdentity(f"the identity claim has an invalid signature ({error})") from None


def claim_digest(domain: Domain, process: bytes, not_after_s: int) -> bytes:
    """The digest that the node key signs. The prefix (0x19 and the tag) prevents reuse of the signature elsewhere."""
    return keccak256(
        b"\x19"
        + CLAIM_TAG
        + domain.chain_id.to_bytes(8, "big")
        + domain.genesis_hash
        + process
        + not_after_s.to_bytes(8, "big")
    )


def process_id(key: Ed25519PublicKey) -> bytes:
    """SHA-256 of a TLS key's DER SubjectPublicKeyInfo. It identifies the process that uses the key."""
    return sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()


def _authority_name(domain: Domain) -> x509.Name:
    common_name = f"psephos {domain.genesis_hash[:16].hex()}"
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
