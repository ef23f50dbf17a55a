"""Tests our ballot encryption against the language-independent test vectors in `tests/data/ballot-vectors.json`."""

import json
from pathlib import Path
from typing import Any

import pytest

from chain.secret.ballot import ballot_text, derive_credential, read_ballot, read_election
from chain.secret.codes import read_code
from chain.secret.group import multiply_base, point_text
from chain.secret.packed import check_and_pack, check_packed, encrypt_and_pack
from tests.support.chain.ballots import encrypt_ballot

VECTORS = json.loads((Path(__file__).parent.parent / "data" / "ballot-vectors.json").read_text(encoding="utf-8"))


@pytest.mark.parametrize("case", VECTORS["ballots"], ids=lambda case: str(case["name"]))
def test_ballot_with_fixed_randomness_matches_the_test_vector(case: dict[str, Any]) -> None:
    election = read_election(case["election"])
    secret = derive_credential(election.uuid, case["code"])
    assert str(secret) == case["secret_credential"]
    assert point_text(multiply_base(secret)) == case["public_credential"]
    drawn = map(int, case["randomness"])
    ballot = encrypt_ballot(election, secret, case["choices"], lambda: next(drawn))
    assert next(drawn, None) is None, "it used all numbers"
    assert ballot_text(election, ballot) == case["ballot"]
    assert check_and_pack(election, read_ballot(election, case["ballot"])).hex() == case["packed"]
    assert check_packed(election, bytes.fromhex(case["packed"])) == ballot


@pytest.mark.parametrize("case", VECTORS["rankings"], ids=lambda case: str(case["name"]))
def test_ranked_ballot_with_fixed_randomness_matches_the_test_vector(case: dict[str, Any]) -> None:
    election, drawn = read_election(case["election"]), map(int, case["randomness"])
    secret = derive_credential(election.uuid, case["code"])
    packed = encrypt_and_pack(election, secret, bytes(case["marks"]), lambda: next(drawn))
    assert (packed.hex(), next(drawn, None)) == (case["packed"], None)
    assert ballot_text(election, check_packed(election, packed)) == case["ballot"]


@pytest.mark.parametrize("case", VECTORS["codes"], ids=lambda case: repr(case["typed"]))
def test_typed_code_is_normalised_or_refused(case: dict[str, Any]) -> None:
    if case["code"] is not None:
        assert read_code(case["typed"]) == case["code"]
        return
    with pytest.raises(ValueError, match="a voter's code must have 22"):
        read_code(case["typed"])
