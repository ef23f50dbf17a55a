"""Fuzzes the documents of elections: definitions, encrypted ballots (packed or JSON), trustees' keys, archives."""

import asyncio
import io
import json
from collections.abc import Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

from chain.domain import Domain
from chain.election.content import paper_of
from chain.election.definition import InvalidDefinition, read_definition, write_definition
from chain.secret.archive import BLOCK_BYTES, FIRST_NAME, InvalidArchive, read_archive, read_entry
from chain.secret.audit import audit_election
from chain.secret.ballot import (
    BallotForm,
    InvalidBallot,
    UnsupportedElection,
    ballot_text,
    check_proofs,
    check_signature,
    read_ballot_leniently,
    read_election,
)
from chain.secret.group import GENERATOR
from chain.secret.packed import check_packed, unpack_ballot
from chain.secret.trustees import InvalidDecryption, InvalidTrustees, parse_decryption, read_trustees
from light.checking.record_check import check_record
from tests.fuzz.targets import Target
from tests.support.chain.belenios import events_of
from tests.support.chain.elections import document, question
from tests.support.chain.meeting import YES, Meeting, entries_of

DATA = Path(__file__).parent.parent / "data"


@cache
def _vectors() -> list[tuple[BallotForm, dict[str, Any]]]:
    vectors = json.loads((DATA / "ballot-vectors.json").read_text(encoding="utf-8"))
    return [(read_election(case["election"]), case) for case in vectors["ballots"]]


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
    """Read the input as trustees, a decryption, an archive or a record. Each parser raises only its own error."""
    text = data.decode(errors="replace")
    for read, refusal in (
        (read_trustees, InvalidTrustees),
        (partial(parse_decryption, _vectors()[0][0]), InvalidDecryption),
    ):
        try:
            read(text)
        except refusal:
            continue
    read_bytes = io.BytesIO(data).read
    with suppress(InvalidArchive, UnsupportedElection):
        first = read_entry(read_bytes(BLOCK_BYTES))
        if first.name == FIRST_NAME:
            audit_election(read_archive(first, read_bytes))
        else:
            assert check_record(first, read_bytes, None).facts.sums.marks == (5, 5, 0, 0, 5, 0)


@cache
def seed_archives() -> Sequence[bytes]:
    meeting = Meeting().create()
    meeting.vote(*[YES] * 5)
    meeting.finish()
    record = asyncio.run(meeting.record())
    archive = entries_of(record)[f"{meeting.paper.definition.uuid}.bel"]
    events = events_of(archive)
    return [record, archive, events[0].texts[1].encode(), events[-2].texts[0].encode()]


def check_definitions(data: bytes) -> None:
    """A document that is accepted must be canonical, and give a ballot paper even if the election is secret."""
    with suppress(InvalidDefinition):
        definition = read_definition(data)
        assert write_definition(definition) == data
        assert paper_of(definition, bytes(32), GENERATOR).form is not None


def seed_definitions() -> Sequence[bytes]:
    domain, asked = (
        Domain(1, bytes(32)),
        (question("a", "é", min=0, max=2), question("yes", blank=True, majority="2/3")),
    )
    fields: dict[str, Any] = {"kinds": "secret", "ballots_min": 5, "closes_at": 9, "roll": True, "quorum": "1/3"}
    more = document(domain, 1, questions=asked, registrars=(bytes(20),), texts=(("lang", "de"),), **fields)
    return [document(domain, 1), more]


SECRET_TARGETS = {
    "packed": Target(check_packed_ballots, seed_packed_ballots),
    "ballots": Target(check_ballots, seed_ballots),
    "archives": Target(check_archives, seed_archives),
    "definitions": Target(check_definitions, seed_definitions),
}
