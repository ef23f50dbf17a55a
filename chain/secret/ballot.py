"""Belenios' encrypted ballots: how to encrypt and check them, and what they prove.

A ballot has one ElGamal ciphertext per mark (`chain.election.question`), which encrypts that mark, 0 or 1. The
ballot also carries zero-knowledge proofs. Each proof lists several claims of the form "this ciphertext encrypts this
value", and shows that one of them is true without revealing which (Cramer, Damgård, Schoenmakers 1994). Every proof is
bound to the voter's public credential, so no other voter can use a copied ballot.

An answer that ranks or scores is one ciphertext, of all its marks as one point (`points`). Its proof shows only that
the voter knows the ciphertext's randomness: the answer is no copy, but it may be nonsense.
"""

import hashlib
import json
from collections.abc import Iterator, Sequence
from functools import lru_cache, reduce
from itertools import chain, islice
from typing import Any, NamedTuple, TypeVar

from chain.election.question import MARKS_MAX, OPTIONS_MAX, QUESTIONS_MAX, Option, Question, marks_count, rows
from chain.errors import PeerError
from chain.secret.group import (
    GENERATOR,
    IDENTITY,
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
from chain.secret.points import MARKS_IN_POINT_MAX, marks_point

Item = TypeVar("Item")


class InvalidBallot(PeerError):
    """The ballot is malformed, or its signature or one of its proofs is invalid for this election."""


class UnsupportedElection(ValueError):
    """The election uses a feature of Belenios that we lack, or exceeds our limits. It may well be sound."""


class Ciphertext(NamedTuple):
    """An ElGamal ciphertext: alpha = r·G and beta = r·Y + value·G.

    G is the group's generator, Y is the election's public key, and r is a random scalar.
    """

    alpha: bytes
    beta: bytes


class BallotForm(NamedTuple):
    """The election data needed to encrypt and check ballots. `fingerprint` is the hash of the election's exact text."""

    uuid: str
    fingerprint: str
    key: bytes
    questions: tuple[Question, ...]


class ProvenClaim(NamedTuple):
    """A claim that one of `branches` is true. The branch (n, value) says that ciphertext n encrypts `value`.

    The ballot's ciphertexts are numbered from 0. After them comes, for each summed question, the sum of its options.
    `prefix` is the beginning of the text that the proof hashes.
    """

    prefix: str
    branches: tuple[tuple[int, int], ...]


class EncryptedBallot(NamedTuple):
    """The parts of an encrypted ballot.

    `credential` is the voter's public credential. `proofs` has one tuple for each claim that `statements` returns,
    and then a tuple of one proof for each answer that ranks or scores.
    """

    credential: bytes
    ciphertexts: tuple[Ciphertext, ...]
    proofs: tuple[tuple[Proof, ...], ...]
    signature: Proof


def election_text(uuid: str, name: str, description: str, key: bytes, questions: Sequence[Question]) -> str:
    """An election in Belenios' JSON format. Every ballot's proofs commit to this text."""
    head = {"version": 1, "description": description, "name": name, "group": "Ed25519", "public_key": point_text(key)}
    return compact_json(head | {"questions": list(map(_question_document, questions)), "uuid": uuid})


def _question_document(one: Question) -> dict[str, object]:
    if not one.is_summed:
        return {"type": "NonHomomorphic", "value": {"answers": one.names, "question": one.title}}
    rule = {**({"blank": True} if one.blank else {}), "min": one.min, "max": one.max}
    return {"answers": one.names, **rule, "question": one.title}


def read_election(text: str) -> BallotForm:
    """Parse an election. `text` must be the exact published text, since every proof contains its hash.

    The text does not say how a ranked or scored question is counted: each gets the type "rank", and no method.

    Raises UnsupportedElection for another type of question or a group other than Ed25519. Raises ValueError if the
    text is malformed.
    """
    document = json.loads(text)
    if not isinstance(document, dict):
        raise ValueError(f"the election is {text!r:.60}, expected an object")
    if document.get("version") != 1 or document.get("group") != "Ed25519":
        version, group = document.get("version"), document.get("group")
        raise UnsupportedElection(
            f"the election has version {version!r:.60} and group {group!r:.60}, not 1 and 'Ed25519'"
        )
    listed = document.get("questions")
    if not isinstance(listed, list) or not listed:
        raise ValueError("the election's 'questions' must be a list that is not empty")
    uuid, key = document.get("uuid"), read_point(document.get("public_key"))
    if not isinstance(uuid, str) or not is_valid_point(key):
        raise ValueError("the election lacks a 'uuid', or its 'public_key' is not a point of the group")
    questions = tuple(map(_read_question, listed))
    if len(questions) > QUESTIONS_MAX or marks_count(questions) > MARKS_MAX:
        raise UnsupportedElection(f"the election has more than {QUESTIONS_MAX} questions or {MARKS_MAX} marks")
    return BallotForm(uuid, fingerprint(text), key, questions)


def _read_question(document: Any) -> Question:
    if not isinstance(document, dict):
        raise ValueError(f"a question is {document!r:.60}, expected an object")
    is_summed = "type" not in document
    if not is_summed:
        if document["type"] != "NonHomomorphic":
            raise UnsupportedElection(f"a question has the type {document['type']!r:.60}, not 'NonHomomorphic' or none")
        if not isinstance(document := document.get("value"), dict):
            raise ValueError(f"a question's 'value' is {document!r:.60}, expected an object")
    options, text = document.get("answers"), document.get("question")
    low, high, blank = document.get("min"), document.get("max"), document.get("blank", False)
    if not (isinstance(options, list) and options and all(isinstance(option, str) for option in options)):
        raise ValueError("the question's 'answers' must be a non-empty list of strings")
    if len(options) > (most := OPTIONS_MAX if is_summed else MARKS_IN_POINT_MAX):
        raise UnsupportedElection(f"the question has {len(options)} answers, expected at most {most}")
    if not isinstance(text, str) or not isinstance(blank, bool):
        raise ValueError("the question has no text, or its 'blank' is neither true nor false")
    if not is_summed:
        return Question(text, tuple(map(Option, options)), type="rank")
    if type(low) is not int or type(high) is not int or not 0 <= low <= high <= len(options):
        raise ValueError(
            f"the question has min {low!r:.60} and max {high!r:.60}, expected 0 ≤ min ≤ max ≤ {len(options)}"
        )
    return Question(text, tuple(map(Option, options)), low, high, blank)


def ciphertexts_count(questions: Sequence[Question], voters: int = 1) -> int:
    """How many ciphertexts a ballot has, or the tally of so many `voters`: see `ciphertext_rows`."""
    return sum(question.marks_count if question.is_summed else voters for question in questions)


def ciphertext_rows(questions: Sequence[Question], items: Sequence[Item]) -> Iterator[tuple[Question, Sequence[Item]]]:
    """Yield each question with its part of `items`, which has one item for each ciphertext of a ballot or a tally.

    A summed question has one ciphertext for each mark. Any other has one for each voter.
    """
    shuffled = sum(not question.is_summed for question in questions)
    at, voters = 0, shuffled and (len(items) - ciphertexts_count(questions, 0)) // shuffled
    for question in questions:
        yield question, items[at : (at := at + (question.marks_count if question.is_summed else voters))]


def shuffled_places(election: BallotForm) -> list[int]:
    """The places of the ranked and scored answers among a ballot's ciphertexts."""
    places = range(ciphertexts_count(election.questions))
    return [own[0] for question, own in ciphertext_rows(election.questions, places) if not question.is_summed]


def summed_rows(election: BallotForm, items: Sequence[Item]) -> Iterator[tuple[Question, Sequence[Item]]]:
    """Like `ciphertext_rows`, without the questions that rank or score."""
    return (pair for pair in ciphertext_rows(election.questions, items) if pair[0].is_summed)


def derive_credential(uuid: str, code: str) -> int:
    """Derive a voter's secret signing key for one election from the voter's code, as Belenios does."""
    halves = (hashlib.sha256(f"derive_credential|{uuid}|{i}|{code}".encode()).hexdigest() for i in (0, 1))
    return int("".join(halves), 16) % ORDER


def statements(election: BallotForm, credential: str = "", ciphertexts: Sequence[str] = ()) -> list[ProvenClaim]:
    """List the claims that a ballot must prove, for one summed question after the other.

    A question's first claims say that each of its ciphertexts encrypts 0 or 1. The remaining claims say that the answer
    chooses an allowed number of options, or is a valid blank answer.

    The credential and the ciphertexts, followed by their sums, are given as texts. They are needed only for each
    claim's `prefix`.
    """
    context, count = f"{election.fingerprint}|{credential}", ciphertexts_count(election.questions)
    texts = ciphertexts or [""] * (count + len(election.questions))
    claims = []
    for total, (question, own) in enumerate(summed_rows(election, range(count)), count):
        whole = f"{context}|{','.join(texts[own[0] : own[-1] + 1])}"
        allowed = tuple((total, chosen) for chosen in range(question.min, question.max + 1))
        claims += [ProvenClaim(f"prove|{context}|{texts[i]}|", ((i, 0), (i, 1))) for i in own]
        if question.blank:
            claims.append(ProvenClaim(f"bproof1|{whole}|", ((own[0], 1), *allowed)))  # blank, or an allowed number
            claims.append(ProvenClaim(f"bproof0|{whole}|", ((own[0], 0), (total, 0))))  # not blank, or nothing chosen
        else:
            claims.append(ProvenClaim(f"prove|{whole}|{texts[total]}|", allowed))
    return claims


def knowledge_prefix(election: BallotForm, credential: str, ciphertext: str) -> str:
    """The beginning of the text that the proof of a ranked or scored answer hashes. The arguments are texts."""
    return f"raweg|{election.fingerprint}|{credential}|{point_text(election.key)},{ciphertext}|"


def with_sums(election: BallotForm, ciphertexts: Sequence[Ciphertext]) -> list[Ciphertext]:
    """A ballot's ciphertexts, followed by a sum for each summed question: how many options the voter chose."""
    sums = [reduce(add_ciphertexts, row[question.blank :]) for question, row in summed_rows(election, ciphertexts)]
    return [*ciphertexts, *sums]


def add_ciphertexts(left: Ciphertext, right: Ciphertext) -> Ciphertext:
    """An encryption of the sum of two encrypted values."""
    return Ciphertext(add(left.alpha, right.alpha), add(left.beta, right.beta))


def _bound_statements(election: BallotForm, credential: bytes, summed: Sequence[Ciphertext]) -> list[ProvenClaim]:
    return statements(election, point_text(credential), list(map(_pair_text, summed)))


def _pair_text(ciphertext: Ciphertext) -> str:
    return ",".join(map(point_text, ciphertext))


# --- making a ballot ---------------------------------------------------------------------------------------------


def encrypt_with_commitments(
    election: BallotForm, credential: int, marks: bytes, draw: Draw
) -> tuple[EncryptedBallot, list[bytes]]:
    """Encrypt the marks of the voter with this secret credential. They must obey the questions' rules.

    Returns the ballot and its proofs' commitments, which are needed to pack the ballot.
    """
    if len(marks) != (expected := marks_count(election.questions)):
        raise ValueError(f"there are {len(marks)} marks, expected {expected}")
    plain: list[int] = []  # 0 in the place of a ranked or scored answer
    points: list[bytes] = []
    for question, row in rows(election.questions, marks):
        plain += row if question.is_summed else [0]
        points += [GENERATOR if mark else IDENTITY for mark in row] if question.is_summed else [marks_point(bytes(row))]
    randoms = [draw() for _ in points]
    ciphertexts = tuple(encrypt(election.key, point, random) for point, random in zip(points, randoms, strict=True))
    values, randomness = (
        [*numbers, *(sum(row[question.blank :]) for question, row in summed_rows(election, numbers))]
        for numbers in (plain, randoms)
    )
    public = multiply_base(credential)
    proofs, commitments = [], []
    for statement in _bound_statements(election, public, with_sums(election, ciphertexts)):
        proof, made = _prove(election.key, statement, values, randomness, draw)
        proofs.append(proof)
        commitments += made
    for place in shuffled_places(election):
        commitments.append(multiply_base(nonce := draw()))
        prefix = knowledge_prefix(election, point_text(public), _pair_text(ciphertexts[place]))
        challenge = hash_to_scalar(prefix + point_text(commitments[-1]))
        proofs.append((Proof(challenge, (nonce - randoms[place] * challenge) % ORDER),))
    unsigned = EncryptedBallot(public, ciphertexts, tuple(proofs), Proof(0, 0))
    signature = prove_knowledge(signed_text(election, unsigned), credential, draw)
    return unsigned._replace(signature=signature), commitments


def encrypt(key: bytes, point: bytes, random: int) -> Ciphertext:
    """The ElGamal ciphertext of a point under the election's key. A mark of a summed question is mark × generator."""
    beta = multiply(random, key)
    return Ciphertext(multiply_base(random), beta if point == IDENTITY else add(beta, point))


def _prove(
    key: bytes, statement: ProvenClaim, values: Sequence[int], randomness: Sequence[int], draw: Draw
) -> tuple[tuple[Proof, ...], list[bytes]]:
    """Prove that one branch is true, without showing which. Returns the proof and its commitments.

    The proofs of the other branches are simulated. The true branch's challenge is then chosen so that all challenges
    add up to the hash of the commitments.

    `values` has the number that each ciphertext encrypts, and `randomness` its randomness r.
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
    return with_signature(_unsigned_text(election, ballot), ballot.signature)


def with_signature(unsigned: str, signature: Proof) -> str:
    """Add the signature to the JSON of an unsigned ballot."""
    written = compact_json({"hash": fingerprint(unsigned), "proof": proof_document(signature)})
    return f'{unsigned[:-1]},"signature":{written}}}'


def signed_text(election: BallotForm, ballot: EncryptedBallot) -> str:
    """Return the prefix of the text that the voter signs. The prefix contains the hash of the unsigned ballot."""
    return signed_prefix(_unsigned_text(election, ballot))


def signed_prefix(unsigned: str) -> str:
    """Like `signed_text`, for a caller that has the unsigned ballot's JSON already."""
    return f"sig|{fingerprint(unsigned)}|"


def _unsigned_text(election: BallotForm, ballot: EncryptedBallot) -> str:
    points = list(map(point_text, chain((ballot.credential,), *ballot.ciphertexts)))
    return unsigned_text(election, points, list(chain(*chain(*ballot.proofs))))


def unsigned_text(election: BallotForm, points: Sequence[str], scalars: Sequence[int]) -> str:
    """The JSON text of an unsigned ballot.

    `points` are the texts of its credential and ciphertexts. `scalars` are each proof's challenge and response.
    Every process builds and hashes this text for each ballot. Filling in a template is much faster than using `json`.
    """
    template, parts = _template(election)
    values: list[object] = [points[0]]
    for own_points, own_scalars in parts:
        values += points[own_points]
        values += scalars[own_scalars]
    return template % tuple(values)


@lru_cache(maxsize=16)
def _template(election: BallotForm) -> tuple[str, list[tuple[slice, slice]]]:
    """An unsigned ballot with a place for each point (%s) and scalar (%d), and those that each answer takes."""
    claims, pair, proof = (
        iter(statements(election)),
        {"alpha": "%s", "beta": "%s"},
        {"challenge": "%d", "response": "%d"},
    )
    answers: list[object] = []
    parts, point, scalar, late = [], 1, 0, 2 * sum(len(claim.branches) for claim in statements(election))
    for question in election.questions:
        if not question.is_summed:
            answers.append({"choices": pair, "proof": proof})
            parts.append((slice(point, point := point + 2), slice(late, late := late + 2)))
            continue
        count = question.marks_count
        sizes = [len(claim.branches) for claim in islice(claims, count + 1 + question.blank)]
        proofs = [[proof] * size for size in sizes]
        answer = {"choices": [pair] * count, "individual_proofs": proofs[:count]}
        answers.append(answer | dict(zip(("overall_proof", "blank_proof"), proofs[count:], strict=False)))
        parts.append((slice(point, point := point + 2 * count), slice(scalar, scalar := scalar + 2 * sum(sizes))))
    head = {"election_uuid": election.uuid.replace("%", "%%"), "election_hash": election.fingerprint}
    return compact_json({**head, "credential": "%s", "answers": answers}), parts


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
        choices, proofs, late = [], [], []
        for question, answer in zip(election.questions, document["answers"], strict=True):
            if not question.is_summed:
                choices.append(answer["choices"])
                late.append([answer["proof"]])
                continue
            choices += answer["choices"]
            proofs += [*answer["individual_proofs"], answer["overall_proof"]]
            if question.blank:
                proofs.append(answer["blank_proof"])
        ballot = EncryptedBallot(
            read_point(document["credential"]),
            tuple(Ciphertext(read_point(one["alpha"]), read_point(one["beta"])) for one in choices),
            tuple(tuple(map(_read_proof_leniently, row)) for row in proofs + late),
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
    expected = ciphertexts_count(election.questions)
    if len(ballot.ciphertexts) != expected:
        raise InvalidBallot(f"the ballot has {len(ballot.ciphertexts)} ciphertexts, expected {expected}")
    branches = [len(statement.branches) for statement in statements(election)] + [1] * len(shuffled_places(election))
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

    Returns the proofs' commitments, which are needed to pack the ballot: two points for each branch, and then one for
    each ranked or scored answer.
    """
    for number, ciphertext in enumerate(ballot.ciphertexts):
        if not all(map(is_valid_point, ciphertext)):
            raise InvalidBallot(f"ciphertext {number} has a point outside the group")
    found = with_sums(election, ballot.ciphertexts)
    commitments: list[bytes] = []
    wanted = _bound_statements(election, ballot.credential, found)
    for number, (statement, row) in enumerate(zip(wanted, ballot.proofs[: len(wanted)], strict=True)):
        made: list[bytes] = []
        for (which, value), proof in zip(statement.branches, row, strict=True):
            made += _commitments(election.key, found[which], value, proof)
        whole = hash_to_scalar(statement.prefix + ",".join(map(point_text, made)))
        if whole != sum(proof.challenge for proof in row) % ORDER:
            raise InvalidBallot(f"proof {number} is invalid")
        commitments += made
    for place, (proof,) in zip(shuffled_places(election), ballot.proofs[len(wanted) :], strict=True):
        commitments.append(add(multiply_base(proof.response), multiply(proof.challenge, found[place].alpha)))
        prefix = knowledge_prefix(election, point_text(ballot.credential), _pair_text(found[place]))
        if hash_to_scalar(prefix + point_text(commitments[-1])) != proof.challenge:
            raise InvalidBallot(f"the proof of the ranked or scored answer in ciphertext {place} is invalid")
    return commitments


def _commitments(key: bytes, ciphertext: Ciphertext, value: int, proof: Proof) -> tuple[bytes, bytes]:
    """Recompute the two commitments of a proof's branch from its challenge and response."""
    beta = subtract(ciphertext.beta, multiply_base(value)) if value else ciphertext.beta
    return (
        add(multiply_base(proof.response), multiply(proof.challenge, ciphertext.alpha)),
        add(multiply(proof.response, key), multiply(proof.challenge, beta)),
    )
