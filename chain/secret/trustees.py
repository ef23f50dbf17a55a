"""Verifies the trustees' common key, and implements threshold decryption with their key shares.

An election's key is the sum of several keys. Each belongs either to a single trustee or to a group of trustees.
Decryption needs all the single trustees, and `threshold` members of each group (Pedersen 1991).

Each member of a group picks a random polynomial, and gives every member a share of it. The sum of these polynomials
determines the group's key. The documents use Belenios' formats ("Trustees", "Threshold decryption support").
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import reduce
from itertools import chain
from math import isqrt
from typing import Any, NamedTuple

from chain.errors import PeerError
from chain.secret.ballot import BallotForm, Ciphertext, ciphertext_rows
from chain.secret.group import (
    GENERATOR,
    IDENTITY,
    ORDER,
    Draw,
    Proof,
    add,
    compact_json,
    holds,
    is_in_group,
    is_valid_point,
    multiply,
    multiply_base,
    point_text,
    proof_document,
    prove_knowledge,
    read_point,
    read_proof,
    subtract,
)
from chain.secret.packed import split, split_integers

TRUSTEES_MAX = 100
_TABLE_MAX = 1 << 19  # points in the table of `counts_of`, which then takes about 70 MiB


class InvalidTrustees(PeerError):
    """The trustees' document has invalid proofs, or its key differs from the election's key."""


class InvalidDecryption(PeerError):
    """The decryption factors are malformed, or their proofs are invalid."""


class TrusteeGroup(NamedTuple):
    """A group of trustees. Any `threshold` members together can decrypt.

    `key` is the group's public key. `shares` holds each member's public key. A single trustee is a group of one.
    """

    threshold: int
    key: bytes
    shares: tuple[bytes, ...]


class Decryption(NamedTuple):
    """One trustee's partial decryption of the sums: a factor for each ciphertext, and a proof for each factor."""

    factors: tuple[bytes, ...]
    proofs: tuple[Proof, ...]


@contextmanager
def reraise_as(refusal: type[PeerError], what: str) -> Iterator[None]:
    """Re-raise errors from malformed JSON or invalid points as `refusal`. `what` names the input in the message."""
    try:
        yield
    except refusal:
        raise
    except (ValueError, KeyError, TypeError, IndexError, RuntimeError, RecursionError) as error:
        raise refusal(f"this is not a valid {what}: {type(error).__name__}: {error}") from None


# --- keys --------------------------------------------------------------------------------------------------------


def read_trustees(text: str) -> tuple[TrusteeGroup, ...]:
    """Parse an election's published list of trustees, and check every proof. Raises InvalidTrustees.

    The trustees of all groups are numbered consecutively, from 1.
    """
    try:
        with reraise_as(InvalidTrustees, "document of trustees"):
            document = json.loads(text)
            if not isinstance(document, list) or not document or compact_json(document) != text:
                raise ValueError("expected a list of trustees in compact JSON")
            groups = tuple(_READERS[kind](content) for kind, content in document)
    except InvalidTrustees as error:  # shortened only here, since the contract stores the texts of the same checks
        raise InvalidTrustees(f"{error!s:.300}") from None
    if sum(len(group.shares) for group in groups) > TRUSTEES_MAX:
        raise InvalidTrustees(f"there are more than {TRUSTEES_MAX} trustees")
    return groups


def common_key(groups: Sequence[TrusteeGroup]) -> bytes:
    """The public key to which ballots are encrypted in an election with these trustees."""
    return reduce(add, (group.key for group in groups))


def _read_single(document: Any) -> TrusteeGroup:
    key = read_point(document["public_key"])
    _check_key(key, document["pok"], "the trustee's key")
    return TrusteeGroup(1, key, (key,))


def _read_threshold(document: Any) -> TrusteeGroup:
    """Check a Pedersen key: all parts must be signed, and the trustees' keys must match the polynomials."""
    threshold, certificates = document["threshold"], document["certs"]
    count = len(certificates)
    if type(threshold) is not int or not 1 <= threshold <= count <= TRUSTEES_MAX:
        raise InvalidTrustees(f"threshold {threshold!r:.60} of {count} trustees, expected 1 to {count}")
    signers = [read_certificate(one, i, count, threshold) for i, one in enumerate(certificates, 1)]
    polynomials = []
    for number, (signer, signed) in enumerate(zip(signers, document["coefexps"], strict=True), 1):
        points = read_polynomial(signed, signer, number, threshold)
        check_consent(document["signatures"][number - 1], signer, certificates, points, number)
        polynomials.append(points)
    common = add_polynomials(polynomials)
    shares = zip(signers, document["verification_keys"], strict=True)
    keys = tuple(read_share_key(share, signer, common, number) for number, (signer, share) in enumerate(shares, 1))
    return TrusteeGroup(threshold, common[0], keys)


_READERS = {"Single": _read_single, "Pedersen": _read_threshold}


def add_polynomials(polynomials: Sequence[Sequence[bytes]]) -> list[bytes]:
    """Add up polynomials. The first coefficient of the sum is the trustees' common key.

    Each coefficient c is given as the point c × generator.
    """
    return [reduce(add, points) for points in zip(*polynomials, strict=True)]


def share_key(polynomial: Sequence[bytes], number: int) -> bytes:
    """The public key of trustee `number`'s share of a polynomial. Each coefficient c is given as c × generator."""
    value = IDENTITY
    for point in reversed(polynomial):  # Horner's rule
        value = add(multiply(number, value), point)
    return value


def read_share_key(document: Any, signer: bytes, common: Sequence[bytes], number: int) -> bytes:
    """Parse and check the public key of trustee `number`'s share. Raises InvalidTrustees.

    The key must equal the one computed from `common`, which is the sum of all polynomials.
    """
    key, name = read_point(document["public_key"]), f"trustee {number}'s key"
    if unknown := set(document) - {"pok", "public_key", "name", "signature"}:
        raise InvalidTrustees(f"{name} has an unknown field {min(unknown)!r:.80}")
    if key != share_key(common, number):
        raise InvalidTrustees(f"{name} differs from the key computed from the polynomials")
    _check_key(key, document["pok"], name)
    if "signature" in document:  # this field is absent in versions of Belenios before 3.0
        check_signed(signer, document["public_key"], document["signature"], name)
    return key


def read_polynomial(document: Any, signer: bytes, number: int, threshold: int) -> list[bytes]:
    """Parse trustee `number`'s polynomial, and check that `signer` has signed it. Raises InvalidTrustees.

    Each coefficient c is returned as the point c × generator.
    """
    check_signed(signer, document["message"], document["signature"], f"trustee {number}'s polynomial")
    points = [read_point(point) for point in json.loads(document["message"])["coefexps"]]
    if len(points) != threshold or not all(map(is_valid_point, points)):
        raise InvalidTrustees(f"trustee {number}'s polynomial must have {threshold} points of the group")
    return points


def read_certificate(document: Any, number: int, count: int, threshold: int) -> bytes:
    """The key with which trustee `number` of `count` signs its messages. Raises InvalidTrustees."""
    message = json.loads(document["message"])
    context = {"group": "Ed25519", "size": count, "threshold": threshold, "index": number}
    if message["context"] != context:
        raise InvalidTrustees(f"trustee {number}'s certificate is for {message['context']}, expected {context}")
    signer = read_point(message["verification"])
    if not is_valid_point(signer) or not is_valid_point(read_point(message["encryption"])):
        raise InvalidTrustees(f"trustee {number}'s certificate has a key outside the group")
    check_signed(signer, document["message"], document["signature"], f"trustee {number}'s certificate")
    return signer


def check_consent(signature: Any, signer: bytes, certificates: Any, points: Sequence[bytes], number: int) -> None:
    """Check that trustee `number` has signed all certificates and its own polynomial. Raises InvalidTrustees."""
    agreed = compact_json({"certs": certificates, "coefexps": list(map(point_text, points))})
    check_signed(signer, f"certs_sig|{agreed}", signature, f"trustee {number}'s consent")


def check_signed(signer: bytes, message: str, signature: Any, name: str) -> None:
    """Check a trustee's signature on `message`. Raises InvalidTrustees, with `name` in the error text."""
    if not holds(f"sigmsg|{message}|", read_proof(signature), [signer]):
        raise InvalidTrustees(f"the signature of {name} is invalid")


def _check_key(key: bytes, proof: Any, name: str) -> None:
    if not is_valid_point(key) or not holds(f"pok|Ed25519|{point_text(key)}|", read_proof(proof), [key]):
        raise InvalidTrustees(f"{name} has no valid proof of knowledge of its secret key")


# --- decryption --------------------------------------------------------------------------------------------------


def decrypt(election: BallotForm, share: int, public: bytes, sums: Sequence[Ciphertext], draw: Draw) -> Decryption:
    """Compute a trustee's partial decryption of `sums` with its secret `share`. `public` is the share's public key."""
    prefix = decryption_prefix(election, public)
    factors = tuple(multiply(share, one.alpha) for one in sums)
    return Decryption(factors, tuple(prove_knowledge(prefix, share, draw, [GENERATOR, one.alpha]) for one in sums))


def check_decryption(election: BallotForm, public: bytes, sums: Sequence[Ciphertext], decryption: Decryption) -> None:
    """Check the proofs of one trustee's factors. Raises InvalidDecryption.

    These proofs hash neither the ciphertexts nor the factors, so a trustee can make a valid proof for a false factor.
    This check alone is therefore not enough: the announced counts must also be compared with the decrypted sums.
    """
    if not len(decryption.factors) == len(decryption.proofs) == len(sums):
        raise InvalidDecryption(f"expected {len(sums)} factors and proofs, one for each sum")
    prefix = decryption_prefix(election, public)
    for number, (one, factor, proof) in enumerate(zip(sums, decryption.factors, decryption.proofs, strict=True)):
        if not is_in_group(factor):
            raise InvalidDecryption(f"factor {number} is outside the group")
        if not holds(prefix, proof, [public, factor], [GENERATOR, one.alpha]):
            raise InvalidDecryption(f"the proof of factor {number} is invalid")


def prove_factors(
    election: BallotForm, share: int, public: bytes, sums: Sequence[Ciphertext], factors: Sequence[bytes], draw: Draw
) -> Proof:
    """Prove that all decryption `factors` were computed from `sums` with the secret `share`.

    This extra proof is needed because Belenios' own proofs can be forged: see `check_decryption`.
    """
    bases = [GENERATOR, *(one.alpha for one in sums)]
    return prove_knowledge(_factors_prefix(election, public, bases, factors), share, draw, bases)


def check_factors(
    election: BallotForm, public: bytes, sums: Sequence[Ciphertext], factors: Sequence[bytes], proof: Proof
) -> None:
    """Check the proof that `prove_factors` made. Raises InvalidDecryption."""
    bases = [GENERATOR, *(one.alpha for one in sums)]
    prefix = _factors_prefix(election, public, bases, factors)
    if len(factors) != len(sums) or not holds(prefix, proof, [public, *factors], bases):
        raise InvalidDecryption("the decryption factors do not match the trustee's key and the encrypted sums")


def _factors_prefix(election: BallotForm, public: bytes, bases: Sequence[bytes], factors: Sequence[bytes]) -> str:
    return f"factors|{election.fingerprint}|{','.join(map(point_text, [public, *bases, *factors]))}|"


def decryption_prefix(election: BallotForm, public: bytes) -> str:
    """The beginning of the text that Belenios' proof of a factor hashes. `public` is the key of the trustee's share."""
    return f"decrypt|{election.fingerprint}|{point_text(public)}|"


def decryption_text(election: BallotForm, decryption: Decryption) -> str:
    """A partial decryption in the JSON format of Belenios' archives, which has a list for each question."""
    factors = [list(map(point_text, row)) for _, row in ciphertext_rows(election.questions, decryption.factors)]
    proofs = [list(map(proof_document, row)) for _, row in ciphertext_rows(election.questions, decryption.proofs)]
    return compact_json({"decryption_factors": factors, "decryption_proofs": proofs})


def parse_decryption(election: BallotForm, text: str, voters: int = 0) -> Decryption:
    """Parse a `decryption_text` of so many `voters`. Does not check the proofs. Raises InvalidDecryption."""
    with reraise_as(InvalidDecryption, "decryption"):
        document = json.loads(text)
        factors, proofs = document["decryption_factors"], document["decryption_proofs"]
        expected = [question.marks_count if question.is_summed else voters for question in election.questions]
        if not list(map(len, factors)) == list(map(len, proofs)) == expected:
            raise InvalidDecryption(f"expected factors and proofs for each sum, in lists of {expected}")
        return Decryption(tuple(map(read_point, chain(*factors))), tuple(map(read_proof, chain(*proofs))))


def pack_decryption(decryption: Decryption, second: Proof) -> bytes:
    """A partial decryption with its second proof (`prove_factors`), as the chain stores it.

    The factors come first. Then follow challenge and response of each factor's proof and of the second proof, as
    little-endian numbers of 32 bytes.
    """
    scalars = chain(*decryption.proofs, second)
    return b"".join([*decryption.factors, *(scalar.to_bytes(32, "little") for scalar in scalars)])


def unpack_decryption(packed: bytes, count: int) -> tuple[Decryption, Proof]:
    """The inverse of `pack_decryption`, for `count` sums. Does not check the proofs. Raises InvalidDecryption."""
    if len(packed) != 96 * count + 64:
        raise InvalidDecryption(f"the decryption has {len(packed)} bytes, expected {96 * count + 64}")
    scalars = split_integers(packed[32 * count :], 32)
    if max(scalars) >= ORDER:
        raise InvalidDecryption("the decryption has a scalar that is not below the group's order")
    *proofs, second = map(Proof, scalars[::2], scalars[1::2])
    return Decryption(split(packed[: 32 * count], 32), tuple(proofs)), second


def decrypt_sums(
    groups: Sequence[TrusteeGroup], decryptions: Mapping[int, Decryption], sums: Sequence[Ciphertext]
) -> list[bytes]:
    """Combine the partial decryptions of enough trustees. Returns each decrypted number n as n × generator.

    `decryptions` maps each trustee's 1-based number to its partial decryption.
    Raises InvalidDecryption if there are too few.
    """
    points = [one.beta for one in sums]
    first = 1
    for group in groups:
        numbers = range(first, first + len(group.shares))
        present = [number for number in numbers if number in decryptions][: group.threshold]
        if len(present) < group.threshold:
            raise InvalidDecryption(f"{len(present)} trustees have decrypted, but {group.threshold} are needed")
        for number in present:
            weight = _lagrange(number - first + 1, [other - first + 1 for other in present])
            factors = decryptions[number].factors
            points = [subtract(point, multiply(weight, factor)) for point, factor in zip(points, factors, strict=True)]
        first += len(group.shares)
    return points


def check_counts(
    election: BallotForm,
    groups: Sequence[TrusteeGroup],
    sums: Sequence[Ciphertext],
    decryptions: Mapping[int, Decryption],
    counts: Sequence[int],
) -> None:
    """Check every trustee's proofs. Then check that combining `decryptions` decrypts `sums` to `counts`.

    Raises InvalidDecryption.
    """
    shares = [share for group in groups for share in group.shares]
    for number, decryption in decryptions.items():
        check_decryption(election, shares[number - 1], sums, decryption)
    if decrypt_sums(groups, decryptions, sums) != list(map(multiply_base, counts)):
        raise InvalidDecryption(f"the partial decryptions do not give the counts {list(counts)}")


def _lagrange(number: int, numbers: Sequence[int]) -> int:
    """The Lagrange coefficient of trustee `number` when the trustees in `numbers` combine shares (Shamir 1979)."""
    above = below = 1
    for other in numbers:
        if other != number:
            above, below = above * other, below * (other - number)
    return above * pow(below, -1, ORDER) % ORDER


def counts_of(points: Sequence[bytes], most: int, total_most: int) -> list[int] | None:
    """For each point, find the n between 0 and `most` for which it is n × generator (the discrete logarithm).

    Uses the baby-step giant-step algorithm (Shanks 1971), with one table for all points. If the numbers add up to at
    most `total_most`, that takes about 2 × sqrt(total_most) additions: a second for 400 million.
    Returns None if a point has no such number, which means that a decryption factor was wrong.
    """
    size = min(isqrt(total_most) + 1, _TABLE_MAX)
    steps, step = {}, IDENTITY
    for number in range(size):
        steps[step] = number
        step = add(step, GENERATOR)
    counts = []
    for point in points:
        rest, passed = point, 0
        while rest not in steps and passed <= most:
            rest, passed = subtract(rest, step), passed + size
        if rest not in steps or passed + steps[rest] > most:
            return None
        counts.append(passed + steps[rest])
    return counts
