"""Callers' input: an option's name is never read as an option number, and each refusal names its reason."""

import math
from typing import Any
from urllib.parse import parse_qsl

import pytest

from gateway.api.merkle import ProofBody
from gateway.messages.bodies import Body
from gateway.messages.problems import Problem
from gateway.messages.requests import AnchorBody, BallotBody, ElectionBody, VoteBatchBody, VoteBody
from tests.support.gateway.network import OPERATIONS, Network


async def test_options_with_numeric_names_are_chosen_by_name(network: Network) -> None:
    async with network.gateway() as (_, api):
        election = {"election_id": 1, "title": "Which ward", "options": ["1", "2", "10"]}
        assert (await api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
        for voter, choice in enumerate(("1", "10", 2)):
            assert (await api.vote(voter, choice, wait=20)).status_code == 200
        for choice in ("0", "3", "１", "²", "-1", " 1", "01"):
            refused = await api.vote(f"refused {choice}", choice)
            assert (refused.status_code, refused.json()["code"]) == (422, "choice-outside"), choice
        counted = (await api.get("/api/votes/results", election_id=1)).json()["results"]
        assert [one["count"] for one in counted] == [1, 0, 2]


async def test_digit_string_is_an_index_if_no_option_has_a_numeric_name(network: Network) -> None:
    async with network.gateway() as (_, api):
        election = {"election_id": 1, "title": "Board", "options": ["Ada", "Grace"]}
        assert (await api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
        assert (await api.vote("ann", "1", wait=20)).status_code == 200
        assert (await api.vote("bob", "Ada", wait=20)).status_code == 200
        assert (await api.vote("cid", "١")).status_code == 422, "not everybody reads it as a digit"
        counted = (await api.get("/api/votes/results", election_id=1)).json()["results"]
        assert [one["count"] for one in counted] == [1, 1]


async def test_text_choice_is_refused_while_the_option_names_are_unknown(network: Network) -> None:
    """ "1" may be an option's name. If the gateway read it as a number, the vote would go to the wrong option."""
    async with network.gateway("one") as (_, api):
        election = {"election_id": 1, "title": "Which ward", "options": ["1", "2"]}
        assert (await api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
    network.kill_all()
    async with network.gateway("two") as (gateway, api):
        for choice in ("1", "Ada"):
            unseen = await api.vote("ann", choice, wait=0)
            assert (unseen.status_code, unseen.json()["code"]) == (503, "no-validator"), choice
        many = {"votes": [{"voter_id": "ann", "election_id": 1, "choice": choice} for choice in ("1", 1)]}
        shown = (await api.post("/api/votes/batch", many, Prefer="wait=0")).json()["results"]
        assert [one["status"] for one in shown] == ["not_taken", "pending"]
        assert gateway.outbox.pending_count == 1


ROOT = "ab" * 32
ANCHOR = {"batch_id": "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11", "merkle_root": ROOT, "product_count": 1}
ELECTION = {"election_id": 1, "title": "t", "options": ["a", "b"]}
SECRET = "k" * 300  # must not appear in any response


@pytest.mark.parametrize(
    ("model", "body", "words"),
    [
        (AnchorBody, ANCHOR | {"batch_id": "x"}, 'batch_id: expected a UUID (given: "x")'),
        (
            AnchorBody,
            ANCHOR | {"product_count": -1},
            "product_count: Input should be greater than or equal to 0 (given: -1)",
        ),
        (AnchorBody, ANCHOR | {"merkle_root": "z" * 65}, '(given: text of 65 characters, "' + "z" * 64 + '"…)'),
        (
            AnchorBody,
            ANCHOR | {"callback_url": [SECRET]},
            "callback_url: Input should be a valid string (given: a list of 1)",
        ),
        (AnchorBody, {"merkle_root": ROOT}, "batch_id: Field required; product_count: Field required."),
        (AnchorBody, [ANCHOR], "body: expected an object (given: a list of 1)"),
        (
            ElectionBody,
            ELECTION | {"kinds": "each"},
            "kinds: Input should be 'open', 'sealed', 'both' or 'secret' (given: \"each\")",
        ),
        (ElectionBody, ELECTION | {"options": ["a", None]}, "options.1: Input should be a valid string (given: null)"),
        (
            ElectionBody,
            ELECTION | {"election_id": 2.0**64},
            "send the digits as a string (given: 1.8446744073709552e+19)",
        ),
        (VoteBody, {"voter_id": "v", "election_id": 1, "choice": 0, "choices": [0]}, "'choices'"),
        (VoteBody, {"voter_id": [SECRET], "election_id": 1, "choice": 0}, "up to 2^53 - 1 (given: a list of 1)"),
        (
            VoteBody,
            {"voter_id": 1.5, "election_id": 1, "choice": 0},
            "voter_id: expected a string, or a whole number up to 2^53 - 1 (given: a number)",
        ),
        (
            VoteBody,
            {"voter_id": "v", "election_id": 1, "choice": 1.5},
            "choice: Input should be a valid integer, or Input should be a valid string (given: a number)",
        ),
        (
            VoteBody,
            {"voter_id": "v", "election_id": 1, "encrypted_vote": "k" * 262_145},
            "encrypted_vote: String should have at most 262144 characters (given: text of 262145 characters)",
        ),
        (
            VoteBody,
            {"voter_id": SECRET, "election_id": 1, "encrypted_vote": "é" * 140_000},
            "encrypted_vote: expected at most 262144 bytes in UTF-8, not 280000 (given: text of 140000 characters)",
        ),
        (
            VoteBody,
            {"voter_id": "v", "election_id": 1, "encrypted_vote": {"c": [12345678901234567890123.0]}},
            "encrypted_vote: numbers in an object must be whole and at most 2^53 - 1; send this ballot as a string",
        ),
        (
            BallotBody,
            {"code": "c", "encrypted_vote": {"c": 1 << 53}},
            "send this ballot as a string (given: an object)",
        ),
        (VoteBatchBody, {"votes": SECRET}, "votes: Input should be a valid list (given: text of 300 characters)"),
        (ElectionBody, ELECTION | {"closesAt": 1}, "closesAt: unknown; perhaps 'closes_at' is meant."),
        (
            ElectionBody,
            ELECTION | {"closes": 1, "x": 1},
            "closes: unknown; perhaps 'closes_at' is meant; x: unknown; exp",
        ),
        (
            ElectionBody,
            ELECTION | {"closes_at": 1.8e12},
            "seconds since 1970, at most ten years ahead; this looks like mill",
        ),
        (
            ElectionBody,
            ELECTION | {"opens_at": 1 << 60},
            "opens_at: expected seconds since 1970, at most ten years ahead (",
        ),
        (
            ElectionBody,
            ELECTION | {"options": ["Jos\u00e9", "Jose\u0301"]},
            "options: has a duplicate name, or two that look alike",
        ),
        (
            VoteBody,
            {"voterId": SECRET, "election_id": 1, "choice": 0},
            "voterId: unknown; perhaps 'voter_id' is meant.",
        ),
        (VoteBody, {"voter_id": 1610521604143693812, "election_id": 1, "choice": 0}, "as a string (given: a number)"),
        (
            ProofBody,
            {"leaf": 1, "proof": ["z"], "root": ROOT},
            'proof.0: expected an object, or expected 64 hex digits, with or without 0x (given: "z")',
        ),
    ],
)
def test_validation_error_names_the_field_and_the_given_and_expected_values(
    model: type[Body], body: Any, words: str
) -> None:
    with pytest.raises(Problem) as refused:
        model.read(body)
    problem = refused.value
    assert problem.status == 422
    assert words in problem.detail
    assert SECRET[:20] not in str(problem.document("id"))


@pytest.mark.parametrize("odd", [True, math.inf, "", {}, [], {"a": [{}]}, 1 << 63, -1.5], ids=repr)
def test_validation_error_describes_values_of_any_type(odd: Any) -> None:
    body = dict.fromkeys(("voter_id", "election_id", "choice", "encrypted_vote", "transaction_id"), odd)
    with pytest.raises(Problem) as refused:
        VoteBody.read(body)
    named = {error["field"] for error in refused.value.extra["errors"]}
    assert "encrypted_vote" in named or isinstance(odd, dict)  # a dict is read as the ballot's JSON
    assert named
    assert named <= set(body)


@pytest.mark.parametrize("odd", [1 << 256, -(1 << 63) - 1, 1 << 20_000, "\ud800", b"\xff"], ids=lambda odd: "odd")
def test_validation_error_describes_values_that_json_cannot_express(odd: Any) -> None:
    """Callers of the client library can pass values that JSON cannot express."""
    body = {"voter_id": "v", "election_id": odd, "choice": 0}
    with pytest.raises(Problem) as refused:
        VoteBody.read(body)
    problem = refused.value
    assert problem.extra["errors"][0]["field"] == "election_id"
    assert "(given: " in problem.detail
    problem.detail.encode()


@pytest.mark.parametrize("model", [one.body for one in OPERATIONS if one.body], ids=lambda model: model.__name__)
def test_every_request_body_suggests_the_name_of_a_misspelt_field(model: type[Body]) -> None:
    name = next(iter(model.model_fields))
    body = {name.upper(): 1}
    with pytest.raises(Problem) as refused:
        model.read(body)
    errors = refused.value.extra["errors"]
    assert {"field": name.upper(), "message": f"unknown; perhaps '{name}' is meant"} in errors


def test_unknown_field_of_a_nested_object_is_only_called_unknown() -> None:
    body = {"leaf": 1, "root": ROOT, "proof": [{"hash": ROOT, "position": "left", "side": "left"}]}
    with pytest.raises(Problem) as refused:
        ProofBody.read(body)
    errors = refused.value.extra["errors"]
    assert {"field": "proof.0.side", "message": "unknown"} in errors


async def test_parameter_errors_include_the_given_value(network: Network) -> None:
    async with network.gateway() as (_, api):
        for path, words in (
            ("/api/elections/x", "election_id: expected a whole number from 0 to 2^256 - 1"),
            ("/api/elections?limit=0", 'limit: expected a whole number from 1 to 100 (given: "0")'),
            ("/api/elections?cursor=x", '(given: "x")'),
            (
                "/v1/anchors?status=done",
                'status: expected one of pending, processing, completed, failed (given: "done")',
            ),
            ("/v1/anchor/x", 'batch_id: expected a UUID (given: "x")'),
            ("/v1/verify/transaction/0x12", "tx_id: expected"),
            ("/ready?max_level=9", 'max_level: expected a whole number from 1 to 4 (given: "9")'),
            ("/api/votes/results?election_id=" + "9" * 99, f'(given: text of 99 characters, "{"9" * 64}"…)'),
        ):
            refused = await api.get(path.partition("?")[0], **dict(parse_qsl(path.partition("?")[2])))
            assert refused.status_code == 422
            assert words in refused.json()["detail"]
        body = await api.post("/v1/anchor", {"batch_id": "x", "merkle_root": 1})
        assert [error["field"] for error in body.json()["errors"]] == ["batch_id", "merkle_root", "product_count"]
        assert body.json()["errors"][0] == {"field": "batch_id", "message": "expected a UUID", "given": '"x"'}
