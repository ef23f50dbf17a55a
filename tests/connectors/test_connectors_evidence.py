"""Tests how public blocks and transactions are encoded for hashing, and how the publisher chooses its fees."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from connectors.publish.evidence import BadEvidence, encode_header, encode_transaction, make_publication
from connectors.publish.fees import Market, Offer, choose_offer
from merkle.keccak import keccak256
from tests.support.cluster.processes import ROOT

RESPONSES = json.loads((ROOT / "tests/data/public-chains/responses.json").read_text())


@pytest.mark.parametrize("shown", RESPONSES["transactions"], ids=lambda shown: f"type {shown['type']}")
def test_encoded_transaction_of_each_type_matches_its_hash(shown: dict[str, object]) -> None:
    assert "0x" + keccak256(encode_transaction(shown)).hex() == shown["hash"]
    with pytest.raises(BadEvidence):
        encode_transaction(shown | {"value": "0xffff"})


def test_encoded_header_matches_its_hash_and_unknown_fields_are_refused() -> None:
    block = RESPONSES["block"]
    assert "0x" + keccak256(encode_header(block)).hex() == block["hash"]
    with pytest.raises(BadEvidence, match="does not know"):
        encode_header(block | {"requestsHash": "0x" + "00" * 32})


def test_transaction_is_provable_only_in_its_own_block() -> None:
    block = RESPONSES["block"]
    raw = [encode_transaction(shown) for shown in block["transactions"]]
    assert make_publication(1337, block, raw, keccak256(raw[0]), 21_000).index == 0
    other = encode_transaction(RESPONSES["transactions"][2])
    with pytest.raises(BadEvidence, match="not the one in its header"):
        make_publication(1337, block, [*raw, other], keccak256(other), 21_000)


AMOUNTS = st.integers(0, 10**13)


@given(st.none() | AMOUNTS, AMOUNTS, AMOUNTS, AMOUNTS, st.none() | st.tuples(AMOUNTS, AMOUNTS))
def test_offer_covers_market_and_replacement_fees_within_the_cap(
    base_fee: int | None, tip: int, price: int, cap: int, last: tuple[int, int] | None
) -> None:
    before = None if last is None else Offer(max(last), None if base_fee is None else min(last))
    offer = choose_offer(Market(base_fee, tip, price), cap, before)
    if offer is None:
        dearest = price if base_fee is None else base_fee + tip
        assert dearest > cap or before is not None
        return
    assert offer.max_fee <= cap
    assert (offer.tip or 0) <= offer.max_fee
    assert offer.max_fee >= (price if base_fee is None else base_fee + tip)
    if before is not None:  # to replace a transaction, geth requires a fee 10% higher, and other nodes 12.5%
        assert offer.max_fee * 8 >= before.max_fee * 9
        assert offer.tip is None or offer.tip * 8 >= (before.tip or 0) * 9
