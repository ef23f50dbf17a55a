"""The ceremony in which trustees make a common key: the messages of its three rounds, and their checks.

The ceremony follows Pedersen (1991). It uses Belenios' document formats, so that `read_trustees` can check the result:

1. Every trustee publishes a certificate with fresh keys, and the hash of its polynomial's points. This commitment stops
   a trustee from biasing the key by choosing its polynomial after seeing the other polynomials.
2. Every trustee publishes the points, and sends each trustee a share, encrypted to the key in its certificate.
3. Every trustee checks its shares against the points and adds them up. To confirm, it publishes the sum's public key.

All secrets are fresh for each ceremony. Once the key is confirmed, a trustee erases every secret except its share.
"""

import hashlib
import json
from collections.abc import Sequence
from typing import Any, NamedTuple

import nacl.bindings as sodium
from nacl.exceptions import CryptoError

from chain.errors import PeerError
from chain.secret import trustees
from chain.secret.group import (
    ORDER,
    Draw,
    compact_json,
    is_valid_point,
    multiply,
    multiply_base,
    point_text,
    proof_document,
    prove_knowledge,
    read_point,
)
from chain.secret.trustees import TRUSTEES_MAX, InvalidTrustees, reraise_as

SHARE_BYTES = 32 + 32 + sodium.crypto_secretbox_MACBYTES  # ephemeral point, encrypted scalar, tag


class BadShare(PeerError):
    """A received share cannot be decrypted, or does not match its dealer's points. The ceremony must restart."""

    def __init__(self, dealer: int) -> None:
        super().__init__(f"the share from trustee {dealer} does not match that trustee's points")
        self.dealer = dealer


class Secrets(NamedTuple):
    """The secret scalars of one trustee during a ceremony, which nobody else ever sees."""

    number: int  # the trustee's number, from 1
    size: int  # how many trustees there are
    signer: int
    decrypter: int
    polynomial: tuple[int, ...]  # the coefficients; their number equals the threshold


class Dealing(NamedTuple):
    """A trustee's message of the second round: its polynomial's signed points, and a share for each trustee."""

    points: str
    shares: tuple[bytes, ...]


def new_secrets(number: int, count: int, threshold: int, draw: Draw) -> Secrets:
    """Generate fresh secrets for trustee `number`. There are `count` trustees, and `threshold` are needed to decrypt.

    Raises ValueError if `number`, `count` or `threshold` is out of range.
    """
    if not 1 <= number <= count <= TRUSTEES_MAX or not 1 <= threshold <= count:
        raise ValueError(f"trustee {number} of {count} with threshold {threshold} is impossible")
    return Secrets(number, count, draw(), draw(), tuple(draw() for _ in range(threshold)))


def certificate(secrets: Secrets, draw: Draw) -> str:
    """First round: build a certificate with this trustee's public signing key and public encryption key."""
    keys = point_text(multiply_base(secrets.signer)), point_text(multiply_base(secrets.decrypter))
    return _signed(secrets, _keys_message(secrets.number, secrets.size, len(secrets.polynomial), *keys), draw)


def commitment(secrets: Secrets) -> bytes:
    """First round: the hash that commits this trustee to its polynomial before any points are published."""
    return commitment_of(list(map(multiply_base, secrets.polynomial)))


def commitment_of(points: Sequence[bytes]) -> bytes:
    """The commitment to a polynomial's points, which are published in the second round."""
    return hashlib.sha256(b"psephos polynomial" + b"".join(points)).digest()


def deal(secrets: Secrets, certificates: Sequence[str], draw: Draw) -> Dealing:
    """Second round: publish the polynomial's points, and encrypt a share for each trustee.

    The share for trustee n is the value of the polynomial at n.

    Raises InvalidTrustees if a certificate is invalid.
    """
    points = list(map(multiply_base, secrets.polynomial))
    shares = tuple(
        _encrypt(_evaluate_polynomial(secrets.polynomial, number), key, _place(secrets.number, number), draw())
        for number, key in enumerate(_encryption_keys(certificates, len(secrets.polynomial)), 1)
    )
    return Dealing(_signed(secrets, _points_message(points), draw), shares)


def receive(secrets: Secrets, dealings: Sequence[Dealing]) -> int:
    """Third round: decrypt, check and add up the shares dealt to this trustee. Raises BadShare, naming the dealer."""
    total = 0
    for dealer, dealing in enumerate(dealings, 1):
        points = _points(dealing.points)
        share = _decrypt(dealing.shares[secrets.number - 1], secrets.decrypter, _place(dealer, secrets.number))
        if share is None or multiply_base(share) != trustees.share_key(points, secrets.number):
            raise BadShare(dealer)
        total += share
    return total % ORDER


def confirm(secrets: Secrets, share: int, certificates: Sequence[str], draw: Draw) -> str:
    """Third round: sign all certificates, publish the public key of `share`, and prove knowledge of `share`."""
    points = [point_text(multiply_base(coefficient)) for coefficient in secrets.polynomial]
    agreed = compact_json({"certs": list(map(json.loads, certificates)), "coefexps": points})
    key = point_text(multiply_base(share))
    consent = prove_knowledge(f"sigmsg|certs_sig|{agreed}|", secrets.signer, draw)
    known = {
        "pok": proof_document(prove_knowledge(f"pok|Ed25519|{key}|", share, draw)),
        "public_key": key,
        "signature": proof_document(prove_knowledge(f"sigmsg|{key}|", secrets.signer, draw)),
    }
    return compact_json({"consent": proof_document(consent), "key": known})


def check_certificate(text: str, number: int, count: int, threshold: int) -> None:
    """Check what trustee `number` sent in the first round. Raises InvalidTrustees."""
    with reraise_as(InvalidTrustees, "certificate"):
        document = _read(text)
        trustees.read_certificate(document, number, count, threshold)
        keys = json.loads(document["message"])
        _check_form(document, _keys_message(number, count, threshold, keys["verification"], keys["encryption"]))


def check_dealing(dealing: Dealing, certificate_: str, number: int, committed: bytes) -> None:
    """Check the second-round message of trustee `number`. Only the recipients can verify the encrypted shares.

    Raises InvalidTrustees if the signature or a point is invalid, or the points do not match the commitment.
    """
    with reraise_as(InvalidTrustees, "polynomial"):
        signer, context = _signer(certificate_)
        document = _read(dealing.points)
        points = trustees.read_polynomial(document, signer, number, context["threshold"])
        _check_form(document, _points_message(points))
    if commitment_of(points) != committed:
        raise InvalidTrustees(f"trustee {number}'s polynomial is not the one that it committed to")
    if len(dealing.shares) != context["size"] or any(len(share) != SHARE_BYTES for share in dealing.shares):
        raise InvalidTrustees(f"trustee {number} must deal {context['size']} shares of {SHARE_BYTES} bytes")


def check_confirmation(text: str, number: int, certificates: Sequence[str], points: Sequence[str]) -> bytes:
    """Check what trustee `number` sent in the third round. Returns the public key of its share.

    `certificates` and `points` have one entry per trustee, and must have been checked in the earlier rounds.
    Raises InvalidTrustees.
    """
    with reraise_as(InvalidTrustees, "confirmation"):
        document, signer = _read(text), _signer(certificates[number - 1])[0]
        polynomials = list(map(_points, points))
        if list(document) != ["consent", "key"] or list(document["key"]) != ["pok", "public_key", "signature"]:
            raise ValueError("expected 'consent' and 'key', the latter with 'pok', 'public_key' and 'signature'")
        agreed = list(map(_read, certificates))
        trustees.check_consent(document["consent"], signer, agreed, polynomials[number - 1], number)
        return trustees.read_share_key(document["key"], signer, trustees.add_polynomials(polynomials), number)


def common_key_of(points: Sequence[str]) -> bytes:
    """Compute the trustees' common public key. `points` holds each trustee's already verified polynomial points."""
    return trustees.add_polynomials(list(map(_points, points)))[0]


def trustees_text(certificates: Sequence[str], points: Sequence[str], confirmations: Sequence[str]) -> str:
    """Build the document that proves how the trustees' common key was made. Elections publish this document.

    Raises InvalidTrustees if a part is invalid.
    """
    confirmed = list(map(_read, confirmations))
    parts = list(map(_read, certificates))
    context = json.loads(parts[0]["message"])["context"]
    document = {
        "threshold": context["threshold"],
        "certs": parts,
        "coefexps": list(map(_read, points)),
        "signatures": [one["consent"] for one in confirmed],
        "verification_keys": [one["key"] for one in confirmed],
    }
    text = compact_json([["Pedersen", document]])
    trustees.read_trustees(text)
    return text


# --- parts -------------------------------------------------------------------------------------------------------


def _signed(secrets: Secrets, message: str, draw: Draw) -> str:
    signature = proof_document(prove_knowledge(f"sigmsg|{message}|", secrets.signer, draw))
    return compact_json({"message": message, "signature": signature})


def _keys_message(number: int, count: int, threshold: int, verification: str, encryption: str) -> str:
    context = {"group": "Ed25519", "size": count, "threshold": threshold, "index": number}
    return compact_json({"context": context, "verification": verification, "encryption": encryption})


def _points_message(points: Sequence[bytes]) -> str:
    return compact_json({"coefexps": list(map(point_text, points))})


def _check_form(document: dict[str, Any], message: str) -> None:
    """Reject documents with extra fields.

    Belenios re-encodes a document before checking it, so an extra field would make the archive invalid.
    """
    if list(document) != ["message", "signature"] or document["message"] != message:
        raise ValueError("the document must have exactly the fields that Belenios writes, in the same order")


def _read(text: str) -> dict[str, Any]:
    try:
        document = json.loads(text)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict) or compact_json(document) != text:
        raise InvalidTrustees(f"{text!r:.60} is not an object in compact JSON")
    return document


def _signer(certificate_: str) -> tuple[bytes, dict[str, int]]:
    """Read the verification key and the ceremony's parameters (`context`) from an already checked certificate."""
    message = json.loads(_read(certificate_)["message"])
    return read_point(message["verification"]), message["context"]


def _points(text: str) -> list[bytes]:
    """Read a polynomial's points from a signed message that has already been verified."""
    return [read_point(point) for point in json.loads(_read(text)["message"])["coefexps"]]


def _encryption_keys(certificates: Sequence[str], threshold: int) -> list[bytes]:
    documents = list(map(_read, certificates))
    for number, document in enumerate(documents, 1):
        trustees.read_certificate(document, number, len(documents), threshold)
    return [read_point(json.loads(document["message"])["encryption"]) for document in documents]


def _evaluate_polynomial(polynomial: Sequence[int], number: int) -> int:
    value = 0
    for coefficient in reversed(polynomial):  # Horner's rule
        value = (value * number + coefficient) % ORDER
    return value


def _place(dealer: int, receiver: int) -> bytes:
    return bytes((dealer, receiver))


def _encrypt(share: int, key: bytes, place: bytes, random: int) -> bytes:
    """Encrypt a share to the receiver's `key` with ECIES. Returns the ephemeral point followed by the ciphertext."""
    box = sodium.crypto_secretbox(share.to_bytes(32, "little"), _NONCE, _box_key(multiply(random, key), place))
    return multiply_base(random) + box


def _decrypt(data: bytes, decrypter: int, place: bytes) -> int | None:
    if len(data) != SHARE_BYTES or not is_valid_point(data[:32]):
        return None
    try:
        opened = sodium.crypto_secretbox_open(data[32:], _NONCE, _box_key(multiply(decrypter, data[:32]), place))
    except CryptoError:
        return None
    return int.from_bytes(opened, "little")


_NONCE = bytes(sodium.crypto_secretbox_NONCEBYTES)  # zeros are safe, since each key encrypts only one share


def _box_key(common: bytes, place: bytes) -> bytes:
    return hashlib.sha256(b"psephos share" + place + common).digest()
