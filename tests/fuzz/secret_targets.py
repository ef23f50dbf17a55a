"""Fuzzes the documents of secret elections: encrypted ballots (packed or JSON), trustees' keys, whole archives."""

import json
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any

from chain.secret.archive import InvalidArchive, read_archive
from chain.secret.audit import audit_election
from chain.secret.ballot import (
    BallotForm,
    InvalidBallot,
    ballot_text,
    check_proofs,
    check_signature,
    read_ballot_leniently,
    read_election,
)
from chain.secret.packed import check_packed, unpack_ballot
from chain.secret.trustees import InvalidDecryption, InvalidTrustees, parse_decryption, read_trustees
from tests.fuzz.targets import Target

DATA = Path(__file__).parent.parent / "data"


@cache
def _vectors() -> list[tuple[BallotForm, dict[str, Any]]]:
    document = json.loads((DATA / "ballot-vectors.json").read_text(encoding="utf-8"))
    return [(read_election(case["election"]), case) for case in document["ballots"]]


def check_packed_ballots(data: bytes) -> None:
    """Check that only ballots from the test vectors are accepted, and that any unpacked ballot converts to JSON."""
    for election, case in _vectors():
        try:
            ballot = unpack_ballot(election, data)
        except InvalidBallot:
            continue
        assert ballot_text(election, ballot)
        try:
            check_packed(election, data)
        except InvalidBallot:
            continue
        assert data.hex() == case["packed"]


def seed_packed_ballots() -> Sequence[bytes]:
    return [bytes.fromhex(case["packed"]) for _, case in _vectors()]


def check_ballots(data: bytes) -> None:
    """Read the input as a ballot in Belenios' JSON format. Only ballots from the test vectors may be accepted."""
    text = data.decode(errors="replace")
    for election, case in _vectors():
        try:
            ballot = read_ballot_leniently(election, text)
            check_signature(election, ballot)
            check_proofs(election, ballot)
        except InvalidBallot:
            continue
        assert ballot_text(election, ballot) == case["ballot"]


def seed_ballots() -> Sequence[bytes]:
    return [case["ballot"].encode() for _, case in _vectors()]


def check_archives(data: bytes) -> None:
    """Read the input as a list of trustees, a decryption and an archive. Each parser may raise only its own error."""
    text = data.decode(errors="replace")
    for read, refusal in ((read_trustees, InvalidTrustees), (parse_decryption, InvalidDecryption)):
        try:
            read(text)
        except refusal:
            continue
    try:
        audit_election(read_archive(data)[1])
    except InvalidArchive:
        return


@cache
def seed_archives() -> Sequence[bytes]:
    (smallest, *_) = sorted((DATA / "belenios" / "elections").glob("*.bel"), key=lambda path: path.stat().st_size)
    archive = smallest.read_bytes()
    events = read_archive(archive)[1]
    decryptions = [event.texts[0] for event in events if event.kind == "PartialDecryption"]
    return [archive, events[0].texts[1].encode(), *(text.encode() for text in decryptions[:1])]


SECRET_TARGETS = {
    "packed": Target(check_packed_ballots, seed_packed_ballots),
    "ballots": Target(check_ballots, seed_ballots),
    "archives": Target(check_archives, seed_archives),
}
