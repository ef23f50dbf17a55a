"""Tests product trees and product receipts over HTTP.

A receipt holds the Merkle path from a product to its batch's root, and the anchor of that root.
"""

import threading
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from light.checking.product import ProductReceipt, TreeProof, iter_steps, parse_any, product_document, proof_document
from light.checking.receipt import InvalidReceipt, NoVerdict
from light.checking.receipt_check import verify_receipt
from light.checking.records import Anchor
from merkle import trees
from merkle.leaves import leaf_of
from tests.support.gateway.network import Network, until
from tests.support.readers.receipt_world import World, encode

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
PRODUCTS = [f"product {number}" for number in range(5)]
SAFE = trees.algorithm(trees.RFC6962)
HASHES = [SAFE.leaf_hash(leaf_of(one)) for one in PRODUCTS]
ROOT = trees.root(SAFE, HASHES)


def proof_of(index: int) -> TreeProof:
    parts = tuple(step.hash for step in trees.prove(SAFE, HASHES, index))
    return TreeProof(SAFE.name, PRODUCTS[index], HASHES[index], index, len(HASHES), parts, ROOT)


def anchored(anchor: Anchor) -> tuple[World, ProductReceipt]:
    world = World()
    world.anchor(anchor)
    return world, ProductReceipt(proof_of(2), world.receipt(anchor, 0))


GOOD = Anchor(bytes(16) + bytes(16), ROOT, 5, SAFE.name)


def test_product_receipt_round_trips_and_verifies() -> None:
    world, product = anchored(GOOD)
    text = encode(product_document(product))
    assert parse_any(text) == product
    words = [step.words for step in iter_steps(product, world.domain)]
    assert words[0] == "The product 'product 2' is leaf 2 of a batch of 5."
    assert words[-1] == "The anchor has the root of the product's batch."
    alone = parse_any(encode(proof_document(product.proof)))
    with pytest.raises(NoVerdict, match="its receipt is missing"):
        list(iter_steps(alone, None))
    with pytest.raises(InvalidReceipt, match="the network"):
        list(iter_steps(product, None))


@pytest.mark.parametrize(
    ("anchor", "words"),
    [
        (replace(GOOD, merkle_root=bytes(32)), "the anchored root is"),
        (replace(GOOD, leaf_count=6), "has 6 leaves, not 5"),
        (replace(GOOD, algorithm=trees.HEX_PIPE), "algorithm is sha256-hex-pipe"),
    ],
)
def test_product_receipt_with_a_mismatched_anchor_is_refused(anchor: Anchor, words: str) -> None:
    world, product = anchored(anchor)
    with pytest.raises(InvalidReceipt, match=words):
        list(iter_steps(product, world.domain))


def test_an_anchor_may_leave_the_algorithm_open() -> None:
    world, product = anchored(replace(GOOD, algorithm="unspecified"))
    assert list(iter_steps(product, world.domain))


@pytest.mark.parametrize("name", [trees.SORTED_PAIRS, trees.HEX_PIPE])
def test_unsafe_trees_are_named_as_such(name: str) -> None:
    how = trees.algorithm(name)
    hashes = [how.leaf_hash(leaf_of(one)) for one in PRODUCTS]
    parts = tuple(step.hash for step in trees.prove(how, hashes, 4))
    proof = TreeProof(name, PRODUCTS[4], hashes[4], 4, 5, parts, trees.root(how, hashes))
    step = next(iter_steps(parse_any(encode(proof_document(proof))), None))
    assert "unsafe" in step.words
    with pytest.raises(InvalidReceipt):
        next(iter_steps(replace(proof, index=0), None))


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(st.data())
def test_no_bit_of_a_products_receipt_can_change(data: st.DataObject) -> None:
    world, product = anchored(GOOD)
    text = bytearray(encode(product_document(product)))
    text[data.draw(st.integers(0, len(text) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    with pytest.raises(InvalidReceipt):
        list(iter_steps(parse_any(bytes(text)), world.domain))


@pytest.mark.parametrize(
    "document",
    [
        {"format": "psephos-product-receipt", "version": 1, "proof": {}},
        {"format": "psephos-product-receipt", "version": 2, "proof": {}, "anchor": None},
        {"format": "psephos-tree-proof", "version": 1},
        {"format": ["psephos-tree-proof"]},
        [],
        7,
    ],
)
def test_malformed_product_receipt_is_refused_without_a_crash(document: Any) -> None:
    with pytest.raises(InvalidReceipt):
        parse_any(document)


async def test_batch_is_built_anchored_and_proven_by_a_product_receipt(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads = set()

    def verify_and_note_thread(*arguments: Any, **named: Any) -> object:
        threads.add(threading.get_ident())
        return verify_receipt(*arguments, **named)

    monkeypatch.setattr("gateway.api.merkle.verify_receipt", verify_and_note_thread)
    async with network.gateway() as (running, api):
        built = (await api.post("/v1/merkle/build", {"leaves": PRODUCTS})).json()
        assert (built["merkle_root"], built["product_count"], built["safe"]) == (ROOT.hex(), 5, True)
        anchor = {"batch_id": BATCH, "merkle_root": ROOT.hex(), "product_count": 5, "algorithm": SAFE.name}
        assert (await api.post("/v1/anchor", anchor)).status_code == 202
        before = network.node.chain.head.number
        await until(lambda: running.follower.head.header.number > before, "the anchor is final")
        receipt = (await api.get(f"/v1/anchor/{BATCH}/receipt")).json()
        for number, product in enumerate(PRODUCTS):
            body = {"product_id": product, "proof": built["proofs"][number], "root": ROOT.hex(), "batch_id": BATCH}
            response = (await api.post("/v1/verify/proof", body | {"anchor_receipt": receipt})).json()
            assert (response["valid"], response["reason"]) == (True, None)
            assert len(response["checked"]) == 3
        document = proof_document(proof_of(1))
        assert (await api.post("/v1/verify/proof", document | {"batch_id": BATCH})).json()["valid"]
        lies: list[tuple[dict[str, Any], str]] = [
            ({"leaf": "another"}, "does not match the given leaf hash"),
            ({"index": 2}, "leads to the root"),
            ({"tree_size": 6}, "leads to the root|must have 3 hashes|another form|leaves, not 6"),
            ({"root": "00" * 32}, "leads to the root"),
            ({"batch_id": "00000000-0000-0000-0000-000000000001"}, "there is no anchor"),
            ({"proof": document["proof"][:-1]}, "must have more than 2 hashes"),
            ({"algorithm": trees.HEX_PIPE}, "leaf hash"),
            ({"anchor_receipt": receipt | {"version": 2}}, "reads version 1"),
            ({"anchor_receipt": receipt | {"chainId": 5}}, "the network"),
        ]
        for lie, words in lies:
            response = (await api.post("/v1/verify/proof", document | {"batch_id": BATCH} | lie)).json()
            assert response["valid"] is False, lie
            assert any(word in response["reason"] for word in words.split("|")), response
    assert threads
    assert threading.get_ident() not in threads, "an untrusted client's receipt must not hold the event loop"


async def test_unsafe_trees_can_be_verified_but_not_built(network: Network) -> None:
    how = trees.algorithm(trees.HEX_PIPE)
    hashes = [how.leaf_hash(leaf_of(one)) for one in PRODUCTS]
    root = trees.root(how, hashes).hex()
    async with network.gateway() as (_, api):
        refused = await api.post("/v1/merkle/build", {"leaves": PRODUCTS, "algorithm": how.name})
        assert refused.status_code == 422
        assert "unsafe" in refused.text
        body = {"leaf_hashes": [one.hex() for one in hashes], "algorithm": how.name}
        checked = (await api.post("/v1/merkle/build", body | {"expected_root": root})).json()
        assert (checked["matches"], checked["safe"], checked["proofs"]) == (True, False, None)
        assert "CVE-2012-2459" in checked["warning"]
        assert not (await api.post("/v1/merkle/build", body | {"expected_root": "00" * 32})).json()["matches"]
        steps = [{"hash": step.hash.hex(), "position": step.position} for step in trees.prove(how, hashes, 0)]
        proof = {"leaf": PRODUCTS[0], "proof": steps, "root": root, "algorithm": how.name}
        response = (await api.post("/v1/verify/proof", proof)).json()
        assert (response["valid"], response["safe"]) == (True, False)
        swapped = [step | {"position": "left"} for step in steps]
        assert not (await api.post("/v1/verify/proof", proof | {"proof": swapped})).json()["valid"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/merkle/build", {}),
        ("/v1/merkle/build", {"leaves": []}),
        ("/v1/merkle/build", {"leaves": ["a"], "leaf_hashes": ["00" * 32]}),
        ("/v1/merkle/build", {"leaf_hashes": ["00"]}),
        ("/v1/merkle/build", {"leaves": ["a"], "algorithm": "md5"}),
        ("/v1/verify/proof", {"leaf": "a", "root": "00" * 32}),
        ("/v1/verify/proof", {"leaf": "a", "proof": []}),
        ("/v1/verify/proof", {"leaf": "a", "proof": [], "root": "00" * 32, "version": True}),
        ("/v1/merkle/build", {"leaves": [{"serial": 1 << 53}]}),
        ("/v1/verify/proof", {"proof": [], "root": "00" * 32, "index": 0, "tree_size": 1}),
        ("/v1/verify/proof", {"leaf": "a", "proof": ["00" * 32], "root": "00" * 32}),
        ("/v1/verify/proof", {"leaf": "a", "proof": [], "index": 0, "tree_size": 1, "batch_id": "x"}),
    ],
)
async def test_invalid_tree_requests_are_refused(network: Network, path: str, body: dict[str, Any]) -> None:
    async with network.gateway() as (_, api):
        response = await api.post(path, body)
        assert response.status_code == 422, response.text
