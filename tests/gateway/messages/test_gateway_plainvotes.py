"""The fast reader of votes must give the same results as the pydantic models."""

import json
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gateway.messages.problems import Problem
from gateway.messages.requests import (
    CONTENT_BYTES_MAX,
    VOTES_MAX,
    VoteBatchBody,
    VoteBody,
    VoteRequest,
    read_vote,
    read_votes,
)
from light.checking.identifiers import ELECTION_ID_MAX, JSON_SAFE_MAX

ELECTION_IDS = st.sampled_from(
    [
        *(0, 1, -1, JSON_SAFE_MAX, JSON_SAFE_MAX + 1, 1 << 63, 5.0, 5.5, 2.0**53),
        *(
            "7",
            "",
            "-1",
            "0x2a",
            "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11",
            str(ELECTION_ID_MAX),
            str(ELECTION_ID_MAX + 1),
        ),
    ]
)
VALUES = (
    st.none()
    | st.booleans()
    | st.integers(-2, 1 << 62)
    | st.floats(allow_nan=False)
    | st.text(max_size=4)
    | ELECTION_IDS
    | st.lists(st.text(max_size=2), max_size=2)
    | st.dictionaries(st.text(max_size=2), st.none(), max_size=1)
)
FIELDS = ("voter_id", "election_id", "choice", "encrypted_vote", "transaction_id", "else")
VOTES = st.fixed_dictionaries({}, optional=dict.fromkeys(FIELDS, VALUES))
GOOD = st.fixed_dictionaries(
    {"voter_id": st.text(max_size=4), "election_id": st.integers(0, 9)},
    optional={"transaction_id": VALUES, "choice": VALUES, "encrypted_vote": VALUES, "else": VALUES},
)


def to_request(body: VoteBody) -> VoteRequest:
    return VoteRequest(body.voter_id, body.election_id, body.choice, body.encrypted_vote, body.transaction_id)


def outcome(read: Any, document: object) -> object:
    try:
        return read(document)
    except Problem as problem:
        return problem.detail


def parse_rows(document: object) -> list[object]:
    """Parse each row of a batch with the pydantic model for a single vote."""
    return [outcome(lambda row: to_request(VoteBody.read(row)), row) for row in VoteBatchBody.read(document).votes]


def valid_rows(rows: object) -> object:
    """The rows, with each invalid vote replaced by None."""
    return [row if isinstance(row, VoteRequest) else None for row in rows] if isinstance(rows, list) else rows


@given(VALUES | VOTES | GOOD)
@example({"voter_id": "v", "election_id": 1, "choice": True})
@example({"voter_id": "v", "election_id": True, "choice": 1})
@example({"voter_id": "v", "election_id": 1, "choice": 0, "encrypted_vote": "s"})
@example({"voter_id": "é" * 200, "election_id": 1, "choice": 0})
@example({"voter_id": "v", "election_id": 1, "choice": 0, "transaction_id": ""})
@example({"voter_id": "v", "election_id": 1, "choice": 64.0})
@example({"voter_id": 1610521604143693812, "election_id": 1, "choice": 0})
@example({"voter_id": "v", "election_id": ELECTION_ID_MAX + 1, "choice": 0})
def test_fast_vote_parser_matches_the_model(document: object) -> None:
    document = json.loads(json.dumps(document))
    assert outcome(read_vote, document) == outcome(lambda one: to_request(VoteBody.read(one)), document)


@given(VALUES | st.fixed_dictionaries({"votes": VALUES | st.lists(GOOD | VOTES | VALUES, max_size=3)}))
def test_fast_batch_parser_matches_the_model(document: object) -> None:
    document = json.loads(json.dumps(document))
    assert valid_rows(outcome(read_votes, document)) == valid_rows(outcome(parse_rows, document))


@pytest.mark.parametrize("count", [0, 1, VOTES_MAX, VOTES_MAX + 1])
def test_batch_size_limit_matches_the_model(count: int) -> None:
    document = {"votes": [{"voter_id": str(n), "election_id": 1, "choice": 0} for n in range(count)]}
    assert outcome(read_votes, document) == outcome(parse_rows, document)


@pytest.mark.parametrize("letter", ["x", "é", "😀"])
@pytest.mark.parametrize("beyond", [-1, 0, 1])
def test_sealed_ballot_length_limit_matches_the_model(letter: str, beyond: int) -> None:
    text = letter * (CONTENT_BYTES_MAX // len(letter.encode()) + beyond)
    document = {"voter_id": "v", "election_id": 1, "encrypted_vote": text}
    wanted = outcome(lambda one: to_request(VoteBody.read(one)), document)
    assert outcome(read_vote, document) == wanted
