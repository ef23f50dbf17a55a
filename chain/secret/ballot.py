"""Belenios' encrypted ballots: how to encrypt and check them, and what they prove.

A ballot has one ElGamal ciphertext per option, which encrypts 1 if the voter chose the option and 0 otherwise. The
ballot also carries zero-knowledge proofs. Each proof lists several claims of the form "this ciphertext encrypts this
value", and shows that one of them is true without revealing which (Cramer, Damgård, Schoenmakers 1994). Every proof is
bound to the voter's public credential, so no other voter can use a copied ballot.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from functools import lru_cache, reduce
from itertools import chain
from typing import Any, NamedTuple

from chain.errors import PeerError
from chain.secret.group import (
    GENERATOR,
    ORDER,
    Draw,
    Proof,
    add,
    compact_json,
    fingerprint,
    hash_to_scalar,
    holds,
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

# A special ciphertext index in a proof's branches. It stands for the sum of all ciphertexts except the "blank" one.
SUM = -1
OPTIONS_MAX = 64


class InvalidBallot(PeerError):
    """The ballot is malformed, or its signature or one of its proofs is invalid for this election."""


class Ciphertext(NamedTuple):
    """An ElGamal ciphertext: alpha = r·G and beta = r·Y + value·G.

    G is the group's generator, Y is the election's public key, and r is a random scalar.
    """

    alpha: bytes
    beta: bytes


class Question(NamedTuple):
    """An election's question. A voter chooses `min` to `max` options. If `blank` is set, a ballot may also be blank."""

    text: str
    options: tuple[str, ...]
    min: int
    max: int
    blank: bool = False

    @property
    def ciphertext_count(self) -> int:
        """How many ciphertexts a ballot has: one for "blank" if that is allowed, then one for each option."""
        return len(self.options) + self.blank


class BallotForm(NamedTuple):
    """The election data needed to encrypt and check ballots. `fingerprint` is the hash of the election's exact text."""

    uuid: str
    fingerprint: str
    key: bytes
    question: Question


class ProvenClaim(NamedTuple):
    """A claim that one of `branches` is true. The branch (n, value) says that ciphertext n encrypts `value`.

    `prefix` is the beginning of the text that the proof hashes.
    """

    prefix: str
    branches: tuple[tuple[int, int], ...]


class EncryptedBallot(NamedTuple):
    """The parts of an encrypted ballot.

    `credential` is the voter's public credential. `proofs` has one tuple for each claim that `statements` returns.
    """

    credential: bytes
    ciphertexts: tuple[Ciphertext, ...]
    proofs: tuple[tuple[Proof, ...], ...]
    signature: Proof


def read_election(text: str) -> BallotForm:
    """Parse an election. `text` must be the exact published text, since every proof contains its hash.

    Raises ValueError unless the election has one homomorphic question and uses the group Ed25519.
    """
    document = json.loads(text)
    if not isinstance(document, dict):
        raise ValueError(f"the election is {text!r:.60}, expected an object")
    if document.get("version") != 1 or document.get("group") != "Ed25519":
        version, group = document.get("version"), document.get("group")
        raise ValueError(f"the election has version {version!r} and group {group!r}, expected 1 and 'Ed25519'")
    questions = document.get("questions")
    if not isinstance(questions, list) or len(questions) != 1:
        raise ValueError("the election's 'questions' must have exactly one entry")
    uuid, key = document.get("uuid"), read_point(document.get("public_key"))
    if not isinstance(uuid, str) or not is_valid_point(key):
        raise ValueError("the election lacks a 'uuid', or its 'public_key' is not a point of the group")
    return BallotForm(uuid, fingerprint(text), key, _read_question(questions[0]))


def _read_question(document: Any) -> Question:
    if not isinstance(document, dict) or "type" in document:
        raise ValueError("the question must be of Belenios' homomorphic kind")
    options, text = document.get("answers"), document.get("question")
    low, high, blank = document.get("min"), document.get("max"), document.get("blank", False)
    if not (isinstance(options, list) and options and all(isinstance(option, str) for option in options)):
        raise ValueError("the question's 'answers' must be a non-empty list of strings")
    if len(options) > OPTIONS_MAX:
        raise ValueError(f"the question has {len(options)} answers, expected at most {OPTIONS_MAX}")
    if type(low) is not int or type(high) is not int or not 0 <= low <= high <= len(options):
        raise ValueError(f"the question has min {low!r} and max {high!r}, expected 0 ≤ min ≤ max ≤ {len(options)}")
    if not isinstance(text, str) or not isinstance(blank, bool):
        raise ValueError("the question has no text, or its 'blank' is neither true nor false")
    return Question(text, tuple(options), low, high, blank)


def derive_credential(uuid: str, code: str) -> int:
    """Derive a voter's secret signing key for one election from the voter's code, as Belenios does."""
    halves = (hashlib.sha256(f"derive_credential|{uuid}|{i}|{code}".encode()).hexdigest() for i in (0, 1))
    return int("".join(halves), 16) % ORDER


def statements(
    election: BallotForm, credential: str, ciphertexts: Sequence[str] = (), total: str = ""
) -> list[ProvenClaim]:
    """List the claims that a ballot must prove.

    The first claims say that each ciphertext encrypts 0 or 1. The remaining claims say that the ballot chooses an
    allowed number of options, or is a valid blank ballot.

    The credential, the ciphertexts and their sum are given as texts. They are needed only for each claim's `prefix`.
    """
    question, context = election.question, f"{election.fingerprint}|{credential}"
    texts = ciphertexts or [""] * question.ciphertext_count
    whole = f"{context}|{','.join(texts)}"
    allowed = tuple((SUM, count) for count in range(question.min, question.max + 1))
    each = [ProvenClaim(f"prove|{context}|{text}|", ((i, 0), (i, 1))) for i, text in enumerate(texts)]
    if not question.blank:
        return [*each, ProvenClaim(f"prove|{whole}|{total}|", allowed)]
    blank_or_allowed = ProvenClaim(f"bproof1|{whole}|", ((0, 1), *allowed))
    not_blank_or_empty = ProvenClaim(f"bproof0|{whole}|", ((0, 0), (SUM, 0)))
    return [*each, blank_or_allowed, not_blank_or_empty]


def add_options(question: Question, ciphertexts: Sequence[Ciphertext]) -> Ciphertext:
    """Add up a ballot's option ciphertexts. The result encrypts how many options the voter chose."""
    return reduce(add_ciphertexts, ciphertexts[question.blank :])


def add_ciphertexts(left: Ciphertext, right: Ciphertext) -> Ciphertext:
    """An encryption of the sum of two encrypted values."""
    return Ciphertext(add(left.alpha, right.alpha), add(left.beta, right.beta))


def _bound_statements(election: BallotForm, credential: bytes, ciphertexts: Sequence[Ciphertext]) -> list[ProvenClaim]:
    total = ",".join(map(point_text, add_options(election.question, ciphertexts)))
    return statements(election, point_text(credential), [",".join(map(point_text, one)) for one in ciphertexts], total)


# --- making a ballot ---------------------------------------------------------------------------------------------


def encrypt_with_commitments(
    election: BallotForm, credential: int, choices: Sequence[int], draw: Draw
) -> tuple[EncryptedBallot, list[bytes]]:
    """Encrypt the choice of the voter with this secret credential. `choices` has the numbers of the chosen options.

    Returns the ballot and its proofs' commitments, which are needed to pack the ballot.
    An empty choice is a blank ballot if the question allows one. Raises ValueError for a forbidden choice.
    """
    question = election.question
    chosen = set(choices)
    if len(chosen) != len(choices) or not chosen <= set(range(len(question.options))):
        raise ValueError(f"the choices {list(choices)} must be different numbers from 0 to {len(question.options) - 1}")
    is_blank = question.blank and not chosen
    if not is_blank and not question.min <= len(chosen) <= question.max:
        raise ValueError(f"{len(chosen)} options are chosen, expected {question.min} to {question.max}")
    marks = [int(is_blank)] * question.blank + [int(option in chosen) for option in range(len(question.options))]
    randoms = [draw() for _ in marks]
    ciphertexts = tuple(encrypt(election.key, mark, random) for mark, random in zip(marks, randoms, strict=True))
    values = dict(enumerate(marks)) | {SUM: sum(marks[question.blank :])}
    randomness = dict(enumerate(randoms)) | {SUM: sum(randoms[question.blank :])}
    public = multiply_base(credential)
    proofs, commitments = [], []
    for statement in _bound_statements(election, public, ciphertexts):
        proof, made = _prove(election.key, statement, values, randomness, draw)
        proofs.append(proof)
        commitments += made
    unsigned = EncryptedBallot(public, ciphertexts, tuple(proofs), Proof(0, 0))
    signature = prove_knowledge(signed_text(election, unsigned), credential, draw)
    return unsigned._replace(signature=signature), commitments


def encrypt(key: bytes, value: int, random: int) -> Ciphertext:
    """The ElGamal ciphertext of `value`, 0 or 1, under the election's key."""
    beta = multiply(random, key)
    return Ciphertext(multiply_base(random), add(beta, GENERATOR) if value else beta)


def _prove(
    key: bytes, statement: ProvenClaim, values: Mapping[int, int], randomness: Mapping[int, int], draw: Draw
) -> tuple[tuple[Proof, ...], list[bytes]]:
    """Prove that one branch is true, without showing which. Returns the proof and its commitments.

    The proofs of the other branches are simulated. The true branch's challenge is then chosen so that all challenges
    add up to the hash of the commitments.

    `values` maps each ciphertext to the number that it encrypts, and `randomness` maps it to its randomness r.
    Because r is known, the commitments of a simulated branch can be computed without multiplying the ciphertext.
    For the challenge c and the response z, they are (z + c·r)·G and (z + c·r)·Y + c·d·G, where d is the encrypted
    value minus the claimed value.
    """
    true = next(i for i, (which, value) in enumerate(statement.branches) if values[which] == value)
    simulated = [Proof(draw(), draw()) for _ in statement.branches]
    nonce = draw()
    commitments: list[bytes] = []
    for i, ((which, value), (challenge, response)) in enumerate(zip(statement.branches, simulated, strict=True)):
        exponent = nonce if i == true else response + challenge * randomness[which]
        shift = 0 if i == true else challenge * (values[which] - value)
        commitments += [multiply_base(exponent), add(multiply(exponent, key), multiply_base(shift))]
    whole = hash_to_scalar(statement.prefix + ",".join(map(point_text, commitments)))
    rest = (whole - sum(proof.challenge for i, proof in enumerate(simulated) if i != true)) % ORDER
    simulated[true] = Proof(rest, (nonce - randomness[statement.branches[true][0]] * rest) % ORDER)
    return tuple(simulated), commitments


# --- a ballot's text ---------------------------------------------------------------------------------------------


def ballot_text(election: BallotForm, ballot: EncryptedBallot) -> str:
    """Return the ballot's canonical JSON in Belenios' format. This exact text is hashed, published and archived."""
    unsigned = _unsigned_text(election, ballot)
    signature = compact_json({"hash": fingerprint(unsigned), "proof": proof_document(ballot.signature)})
    return f'{unsigned[:-1]},"signature":{signature}}}'


def signed_text(election: BallotForm, ballot: EncryptedBallot) -> str:
    """Return the prefix of the text that the voter signs. The prefix contains the hash of the unsigned ballot."""
    return signed_prefix(_unsigned_text(election, ballot))


def signed_prefix(unsigned: str) -> str:
    """Like `signed_text`, for a caller that has the unsigned ballot's JSON already."""
    return f"sig|{fingerprint(unsigned)}|"


def _unsigned_text(election: BallotForm, ballot: EncryptedBallot) -> str:
    points = map(point_text, chain((ballot.credential,), *ballot.ciphertexts))
    return unsigned_template(election) % (*points, *chain(*chain(*ballot.proofs)))


@lru_cache(maxsize=16)
def unsigned_template(election: BallotForm) -> str:
    """The JSON text of an unsigned ballot, with a placeholder for each point (%s) and each scalar (%d).

    Every process builds and hashes this text for each ballot. Filling in a template is much faster than using `json`.
    """
    count = election.question.ciphertext_count
    proofs = [[{"challenge": "%d", "response": "%d"}] * len(claim.branches) for claim in statements(election, "")]
    choices = [{"alpha": "%s", "beta": "%s"}] * count
    answer = {"choices": choices, "individual_proofs": proofs[:count], "overall_proof": proofs[count]}
    if election.question.blank:
        answer["blank_proof"] = proofs[count + 1]
    head = {"election_uuid": election.uuid.replace("%", "%%"), "election_hash": election.fingerprint}
    return compact_json({**head, "credential": "%s", "answers": [answer]})


def read_ballot(election: BallotForm, text: str) -> EncryptedBallot:
    """Parse a ballot's canonical text, and check that it has as many ciphertexts and proofs as the election requires.

    Raises InvalidBallot. To verify the signature and the proofs as well, call `check_signature` and `check_proofs`.
    """
    ballot = read_ballot_leniently(election, text)
    if ballot_text(election, ballot) != text:
        raise InvalidBallot("the ballot is not in its canonical form: its field order or whitespace differs")
    return ballot


def read_ballot_leniently(election: BallotForm, text: str) -> EncryptedBallot:
    """Like `read_ballot`, but accept any whitespace and field order, because clients format their JSON differently.

    Raises InvalidBallot.
    """
    try:
        document = json.loads(text.removeprefix("\ufeff"))
        (answer,) = document["answers"]
        rows = [*answer["individual_proofs"], answer["overall_proof"]]
        if election.question.blank:
            rows.append(answer["blank_proof"])
        ballot = EncryptedBallot(
            read_point(document["credential"]),
            tuple(Ciphertext(read_point(one["alpha"]), read_point(one["beta"])) for one in answer["choices"]),
            tuple(tuple(map(_read_proof_leniently, row)) for row in rows),
            _read_proof_leniently(document["signature"]["proof"]),
        )
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise InvalidBallot(f"this is not a Belenios ballot: {type(error).__name__}: {error}") from None
    check_shape(election, ballot)
    expected = json.loads(ballot_text(election, ballot))
    if document != expected:
        raise InvalidBallot(_difference(document, expected))
    return ballot


def _read_proof_leniently(document: Any) -> Proof:
    return read_proof({name: document[name] for name in ("challenge", "response")})


def _difference(document: dict[str, Any], expected: dict[str, Any]) -> str:
    """Explain how a ballot's JSON differs from the expected JSON, for an error message.

    The ballot's points and scalars are known to be well-formed. Usually, the voter's program hashed the wrong text.
    """
    for name, hint in (
        ("election_uuid", "the ballot is for another election"),
        ("election_hash", "compute the hash from the exact text in 'encryption', without re-encoding it"),
    ):
        if document.get(name) != expected[name]:
            return f"the ballot's {name!r} is {document.get(name)!r:.80}, expected {expected[name]!r}: {hint}"
    if document["signature"].get("hash") != expected["signature"]["hash"]:
        return "the signature's 'hash' must be the hash of the unsigned ballot's JSON (no spaces, the fields in order)"
    return "the ballot has fields that do not belong in a Belenios ballot"


def check_shape(election: BallotForm, ballot: EncryptedBallot) -> None:
    """Check that the ballot has as many ciphertexts and proofs as the election requires. Raises InvalidBallot."""
    expected = election.question.ciphertext_count
    if len(ballot.ciphertexts) != expected:
        raise InvalidBallot(f"the ballot has {len(ballot.ciphertexts)} ciphertexts, expected {expected}")
    branches = [len(statement.branches) for statement in statements(election, "")]
    if [len(row) for row in ballot.proofs] != branches:
        raise InvalidBallot("the ballot has the wrong number of proofs, or a proof has the wrong number of branches")


# --- checking a ballot -------------------------------------------------------------------------------------------


def check_signature(election: BallotForm, ballot: EncryptedBallot) -> None:
    """Check that the credential's owner signed the ballot. Much faster than `check_proofs`. Raises InvalidBallot."""
    if not is_valid_point(ballot.credential):
        raise InvalidBallot("the ballot's credential is not a point of the group")
    if not holds(signed_text(election, ballot), ballot.signature, [ballot.credential]):
        raise InvalidBallot("the ballot's signature is invalid")


def check_proofs(election: BallotForm, ballot: EncryptedBallot) -> list[bytes]:
    """Check that the ballot encrypts a choice that the election allows. Raises InvalidBallot.

    Returns the proofs' commitments (two points per branch), which are needed to pack the ballot.
    """
    for number, ciphertext in enumerate(ballot.ciphertexts):
        if not all(map(is_valid_point, ciphertext)):
            raise InvalidBallot(f"ciphertext {number} has a point outside the group")
    found = dict(enumerate(ballot.ciphertexts)) | {SUM: add_options(election.question, ballot.ciphertexts)}
    commitments: list[bytes] = []
    wanted = _bound_statements(election, ballot.credential, ballot.ciphertexts)
    for number, (statement, row) in enumerate(zip(wanted, ballot.proofs, strict=True)):
        made: list[bytes] = []
        for (which, value), proof in zip(statement.branches, row, strict=True):
            made += _commitments(election.key, found[which], value, proof)
        whole = hash_to_scalar(statement.prefix + ",".join(map(point_text, made)))
        if whole != sum(proof.challenge for proof in row) % ORDER:
            raise InvalidBallot(f"proof {number} is invalid")
        commitments += made
    return commitments


def _commitments(key: bytes, ciphertext: Ciphertext, value: int, proof: Proof) -> tuple[bytes, bytes]:
    """Recompute the two commitments of a proof's branch from its challenge and response."""
    beta = subtract(ciphertext.beta, multiply_base(value)) if value else ciphertext.beta
    return (
        add(multiply_base(proof.response), multiply(proof.challenge, ciphertext.alpha)),
        add(multiply(proof.response, key), multiply(proof.challenge, beta)),
    )
