"""The kinds of a ballot's content: how each is encoded and checked."""

import base64
from collections.abc import Iterator, Sequence
from hashlib import sha256
from typing import NamedTuple

from chain.election import signed
from chain.election.definition import Definition
from chain.election.question import allows, marks_count
from chain.secret.ballot import BallotForm, InvalidBallot, election_text, read_election
from chain.secret.batch import check_all_packed
from chain.secret.packed import ciphertexts_in, packed_text, shape_of

KIND_OPEN = 0  # the marks
KIND_SEALED = 1  # opaque bytes, which are kept and never counted
KIND_SECRET = 2  # a packed encrypted ballot (`chain.secret.packed`)
KIND_SIGNED = 3  # an open ballot of a voter who has a code (`chain.election.signed`)
KIND_NAMES = {KIND_OPEN: "open", KIND_SEALED: "sealed", KIND_SECRET: "secret", KIND_SIGNED: "open"}
_SECRET_TEXT_START = b'{"election_uuid":"'
_TAKEN = {"open": (KIND_OPEN,), "sealed": (KIND_SEALED,), "both": (KIND_OPEN, KIND_SEALED), "secret": (KIND_SECRET,)}


def kinds_taken(definition: Definition) -> tuple[int, ...]:
    """The kinds of content that an election takes. With codes, it takes only what the voter has signed."""
    return (KIND_SIGNED,) if definition.has_codes and not definition.is_secret else _TAKEN[definition.kinds]


def open_marks(kind: int, content: bytes) -> bytes | None:
    """The marks of a ballot that everybody can read; None for a sealed or secret one."""
    if kind == KIND_OPEN:
        return content
    return signed.marks_in(content) if kind == KIND_SIGNED else None


class Paper(NamedTuple):
    """An election's ballot paper: all that is needed to make and to check the contents of its ballots.

    `hash` is the SHA-256 of the definition's document. In a secret election, `text` is the election in Belenios' JSON,
    and `form` is what ballots are encrypted with; both are missing until the trustees have a key.
    """

    definition: Definition
    hash: bytes
    text: str = ""
    form: BallotForm | None = None

    @property
    def fingerprint(self) -> str:
        """The hash that each signed or secret ballot of this election contains, in Base64."""
        return _base64(self.hash) if self.form is None else self.form.fingerprint

    @property
    def signed_bytes(self) -> int:
        """The length of each ballot, if voters sign their ballots; 0 if they do not, or cannot yet."""
        if self.definition.is_secret:
            return 0 if self.form is None else shape_of(self.form).bytes_count
        return signed.OVERHEAD_BYTES + marks_count(self.definition.questions) if self.definition.has_codes else 0

    def signer(self, content: bytes) -> bytes:
        """The public credential in a signed or secret ballot."""
        return content[:32] if self.definition.is_secret else signed.credential_of(content)

    def marks(self, kind: int, content: bytes) -> bytes | None:
        """The bytes that a ballot adds to the sums: its marks, its ciphertexts, or none if it is sealed.

        Returns None if open marks break a question's rule.
        """
        marks = open_marks(kind, content)
        if marks is not None:
            return marks if allows(self.definition.questions, marks) else None
        return ciphertexts_in(self.form, content) if kind == KIND_SECRET and self.form is not None else b""

    def faults(self, contents: Sequence[bytes]) -> Iterator[tuple[int, InvalidBallot]]:
        """Check the signatures and proofs of signed or secret ballots. Yields (position, fault) for bad ones."""
        if self.form is not None:
            yield from check_all_packed(self.form, contents)
            return
        for place, content in enumerate(contents):
            try:
                signed.check_signed(self.hash, content)
            except InvalidBallot as fault:
                yield place, fault


def paper_of(definition: Definition, hash_: bytes, key: bytes | None = None) -> Paper:
    """The ballot paper of an election. `key` is the trustees' key, for a secret election that has one."""
    if key is None:
        return Paper(definition, hash_)
    description = definition.description
    if definition.rules.fingerprints_definition:
        description += f"\n\nDefinition: 0x{hash_.hex()}"
    text = election_text(definition.uuid, definition.title, description, key, definition.questions)
    return Paper(definition, hash_, text, read_election(text))


def tracker(form: BallotForm | None, nullifier: bytes, record_id: bytes, kind: int, content: bytes) -> str:
    """A ballot's tracker: a SHA-256 in Base64 without "=". `form` is needed only for a secret ballot.

    A secret ballot has Belenios' tracker, the hash of its text. A signed one has the hash of its bytes. The voter's
    device can compute both. Any other ballot has the hash of nullifier ‖ record id ‖ content.

    Raises InvalidBallot if a secret ballot is malformed.
    """
    if kind == KIND_SECRET:
        if form is None:
            raise ValueError("the tracker of a secret ballot needs the election's ballot form")
        return _base64(sha256(packed_text(form, content).encode()).digest())
    return _base64(sha256(content if kind == KIND_SIGNED else nullifier + record_id + content).digest())


def has_borrowed_tracker(nullifier: bytes, record_id: bytes, kind: int, content: bytes) -> bool:
    """Whether an open or sealed ballot has the tracker of a signed or secret one, of any election.

    A gateway chooses all bytes of which such a tracker is the hash. So it could drop a voter's signed ballot, cut its
    bytes into nullifier, record id and content, and cast them as a sealed ballot in another election.
    """
    if kind in (KIND_SECRET, KIND_SIGNED):
        return False
    tracked = nullifier + record_id + content
    try:
        signed.check_signed(tracked[:32], tracked)
    except InvalidBallot:
        return tracked.startswith(_SECRET_TEXT_START)
    return True


def _base64(digest: bytes) -> str:
    return base64.b64encode(digest).decode().rstrip("=")
