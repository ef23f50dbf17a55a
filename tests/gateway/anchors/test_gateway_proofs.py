"""Product proofs over HTTP: every false proof is rejected, and valid proofs are accepted in every notation."""

import json
from collections.abc import Callable
from hashlib import sha256
from typing import Any

import pytest

from gateway.api.merkle import BARE_HASH, INDEX_UNCHECKED
from gateway.messages.requests import BULK_VALUES_MAX
from light.checking.records import Anchor, anchor_call
from merkle import trees
from tests.support.gateway.network import Caller, Network
from tests.support.node.lone_node import ADDRESSES, GATEWAY_KEY

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
SAFE = trees.algorithm(trees.RFC6962)
WRITTEN: list[Callable[[bytes], str]] = [
    bytes.hex,
    lambda one: "0x" + one.hex(),
    lambda one: one.hex().upper(),
    lambda one: "0x" + one.hex().upper(),
]
PRODUCTS = [f"product {number}" for number in range(7)]


def steps(how: trees.Algorithm, hashes: list[bytes], index: int) -> list[dict[str, str]]:
    return [{"hash": step.hash.hex(), "position": step.position} for step in trees.prove(how, hashes, index)]


async def verdict(api: Caller, body: object) -> dict[str, Any]:
    response = await api.post("/v1/verify/proof", body)
    assert response.status_code == 200, response.text
    found: dict[str, Any] = response.json()
    return found


def anchor(network: Network, root: bytes, count: int, algorithm: str) -> None:
    """Put an anchor on the chain directly. Unlike a gateway, the contract does not check the algorithm's name."""
    data = anchor_call(Anchor(bytes.fromhex(BATCH.replace("-", "")) + bytes(16), root, count, algorithm))
    network.node.include(network.node.sign(GATEWAY_KEY, ADDRESSES["Anchors"], data))


async def test_numbers_in_leaves_are_hashed_without_rounding(network: Network) -> None:
    async with network.gateway() as (_, api):
        for text in ("123456789012345678901", "9007199254740992", "-9007199254740993", "1.2345678901234567890123e22"):
            refused = await api.post("/v1/merkle/build", b'{"leaves":[{"serial":%s}]}' % text.encode())
            assert refused.status_code == 422, text
            assert "as a string" in refused.json()["detail"]
        one = (await api.post("/v1/merkle/build", {"leaves": [{"serial": "123456789012345678901"}]})).json()
        other = {"leaf": {"serial": "123456789012345678999"}, "proof": [], "root": one["merkle_root"]}
        assert not (await verdict(api, other))["valid"]
        roots = {
            (await api.post("/v1/merkle/build", b'{"leaves":[{"w":%s,"z":%s}]}' % (five, zero))).json()["merkle_root"]
            for five, zero in ((b"5", b"0"), (b"5.0", b"-0"), (b"5e0", b"-0.0"), (b"0.5E1", b"0e5"))
        }
        assert roots == {SAFE.leaf_hash(b'{"w":5,"z":0}').hex()}


@pytest.mark.parametrize(
    "leaf", [b'{"serial":"A","serial":"B"}', b"0.1234567890123456789", b"1e400", b"1e-400", b"[" * 70 + b"]" * 70]
)
async def test_leaf_that_parsing_would_alter_is_refused(network: Network, leaf: bytes) -> None:
    async with network.gateway() as (_, api):
        for body in (b'{"leaves":[%s]}', b'{"leaf":%s,"proof":[],"root":"%s"}' % (b"%s", b"00" * 32)):
            path = "/v1/merkle/build" if b"leaves" in body else "/v1/verify/proof"
            response = await api.post(path, body % leaf)
            assert response.status_code in (400, 422), response.text


async def test_body_with_too_many_values_is_refused(network: Network) -> None:
    async with network.gateway() as (_, api):
        response = await api.post("/v1/merkle/build", b'{"leaves":[[%s{}]]}' % (b"{}," * BULK_VALUES_MAX))
        assert (response.status_code, "more than" in response.json()["detail"]) == (422, True)


async def test_a_leaf_has_only_its_canonical_form(network: Network) -> None:
    canonical, as_written = SAFE.leaf_hash(b'{"w":5}').hex(), SAFE.leaf_hash(b'{"w":5.0}').hex()
    async with network.gateway() as (_, api):
        for root, holds in ((canonical, True), (as_written, False)):
            proof = json.dumps({"leaf": {"w": 5.0}, "proof": [], "root": root}).encode()
            assert (await verdict(api, proof))["valid"] is holds
            build = json.dumps({"leaves": [{"w": 5.0}], "expected_root": root}).encode()
            built = (await api.post("/v1/merkle/build", build)).json()
            assert (built["matches"], built["warning"]) == (holds, None)


async def test_proof_for_a_batch_of_one_product_verifies(network: Network) -> None:
    async with network.gateway() as (_, api):
        built = (await api.post("/v1/merkle/build", {"leaves": ["a"]})).json()
        (proof,) = built["proofs"]
        anchor(network, bytes.fromhex(built["merkle_root"]), 1, SAFE.name)
        for given in ({"leaf": "a"}, {"product_id": "a"}, {"leaf_hash": built["leaf_hashes"][0]}):
            for against in ({"root": built["merkle_root"]}, {"batch_id": BATCH}):
                found = await verdict(api, given | against | {"proof": proof})
                assert found["valid"], found
                assert found["warning"] == (BARE_HASH if "leaf_hash" in given and "root" in against else None)
        assert not (await verdict(api, {"leaf": "b", "proof": [], "root": built["merkle_root"]}))["valid"]


@pytest.mark.slow
@pytest.mark.parametrize("name", trees.ALGORITHMS)
async def test_proof_is_checked_with_the_anchors_algorithm(network: Network, name: str) -> None:
    how = trees.algorithm(name)
    hashes = [how.leaf_hash(one.encode()) for one in PRODUCTS]
    async with network.gateway() as (_, api):
        anchor(network, trees.root(how, hashes), len(hashes), name)
        for index, product in enumerate(PRODUCTS):
            proof = steps(how, hashes, index)
            plain = [step["hash"] for step in proof]
            forms: list[dict[str, Any]] = [{"proof": proof}, {"proof": plain, "index": index}]
            if not how.sided:
                forms.append({"proof": plain})
            for form in forms:
                found = await verdict(api, {"leaf": product, "batch_id": BATCH} | form)
                assert (found["valid"], found["algorithm"], found["safe"]) == (True, name, how.safe), found
        found = await verdict(api, {"leaf": "another", "batch_id": BATCH, "proof": steps(how, hashes, 0)})
        assert not found["valid"]


async def test_proofs_verify_for_an_anchor_with_an_unknown_algorithm_name(network: Network) -> None:
    """Old anchors may have the algorithm name "sha256", because an example in our documentation once used it."""
    hashes = [SAFE.leaf_hash(one.encode()) for one in PRODUCTS]
    async with network.gateway() as (_, api):
        anchor(network, trees.root(SAFE, hashes), len(hashes), "sha256")
        assert (await api.get(f"/v1/anchor/{BATCH}")).json()["algorithm"] == "sha256"
        for more in ({}, {"algorithm": SAFE.name}, {"tree_size": 7, "index": 3}):
            body = {"leaf": PRODUCTS[3], "batch_id": BATCH, "proof": steps(SAFE, hashes, 3)} | more
            assert (await verdict(api, body))["valid"]


@pytest.mark.parametrize("name", trees.ALGORITHMS)
async def test_interior_node_is_refused_as_a_leaf_if_the_tree_size_is_known(network: Network, name: str) -> None:
    """An interior node also has a path to the root. Without the tree's size, the node passes with a warning."""
    how = trees.algorithm(name)
    hashes = [how.leaf_hash(one.encode()) for one in PRODUCTS]
    root = trees.root(how, hashes)
    above = how.node_hash(hashes[0], hashes[1])
    body = {"leaf_hash": above.hex(), "proof": steps(how, hashes, 0)[1:], "algorithm": name}
    async with network.gateway() as (_, api):
        anchor(network, root, len(hashes), name)
        said = await verdict(api, body | {"root": root.hex()})
        assert said["valid"]
        assert BARE_HASH in said["warning"]
        if how.sided:  # without left/right marks, the proof would also fit the last leaf
            assert not (await verdict(api, body | {"batch_id": BATCH}))["valid"]
            assert not (await verdict(api, body | {"root": root.hex(), "tree_size": 7}))["valid"]
        top = {"leaf_hash": root.hex(), "proof": [], "batch_id": BATCH}
        assert not (await verdict(api, top))["valid"], "the root is no leaf of a batch of seven"


@pytest.mark.parametrize("name", [trees.HEX_PIPE, trees.DOUBLED_LAST, trees.BITCOIN])
async def test_the_copy_of_a_repeated_product_is_refused(network: Network, name: str) -> None:
    """CVE-2012-2459: a list of three products has the same root as that list with its last product repeated."""
    how = trees.algorithm(name)
    three = [how.leaf_hash(one.encode()) for one in PRODUCTS[:3]]
    async with network.gateway() as (_, api):
        anchor(network, trees.root(how, three), 3, name)
        copy = {"leaf": PRODUCTS[2], "proof": steps(how, [*three, three[2]], 3), "batch_id": BATCH}
        good = copy | {"proof": steps(how, three, 2)}
        assert (await verdict(api, good))["valid"]
        assert (await verdict(api, good | {"index": 2, "tree_size": 3}))["valid"]
        for lie in ({}, {"index": 3}, {"index": 3, "tree_size": 4}, {"tree_size": 4}):
            found = await verdict(api, copy | lie)
            assert not found["valid"], lie


async def test_index_without_a_tree_size_gets_a_warning(network: Network) -> None:
    hashes = [SAFE.leaf_hash(one.encode()) for one in PRODUCTS]
    body = {"leaf": PRODUCTS[1], "proof": steps(SAFE, hashes, 1), "root": trees.root(SAFE, hashes).hex(), "index": 5}
    async with network.gateway() as (_, api):
        found = await verdict(api, body)
        assert (found["valid"], found["warning"]) == (True, INDEX_UNCHECKED)
        assert not (await verdict(api, body | {"tree_size": 7}))["valid"]
        assert (await verdict(api, body | {"tree_size": 7, "index": 1}))["warning"] is None


async def test_a_hash_is_the_same_in_each_spelling(network: Network) -> None:
    hashes = [SAFE.leaf_hash(one.encode()) for one in PRODUCTS]
    root = trees.root(SAFE, hashes)
    async with network.gateway() as (_, api):
        for write in WRITTEN:
            proof = [write(step.hash) for step in trees.prove(SAFE, hashes, 4)]
            body = {"leaf_hash": write(hashes[4]), "proof": proof, "index": 4, "tree_size": 7, "root": write(root)}
            assert (await verdict(api, body))["valid"]
            built = {"leaf_hashes": [write(one) for one in hashes], "expected_root": write(root)}
            assert (await api.post("/v1/merkle/build", built)).json()["matches"]
            anchored = {"batch_id": BATCH, "merkle_root": write(root), "product_count": 7}
            assert (await api.post("/v1/anchor", anchored, Prefer="wait=5")).status_code in (200, 202)
            assert (await api.get(f"/v1/verify/{BATCH}", merkle_root=write(root))).status_code == 200


async def test_sorted_pair_proofs_of_other_libraries_verify(network: Network) -> None:
    """Two leaf hashes are sorted, joined and hashed."""
    first, second = sorted(sha256(one).digest() for one in (b"a", b"b"))
    root = sha256(first + second).hexdigest()
    async with network.gateway() as (_, api):
        for leaf, other in (("a", b"b"), ("b", b"a")):
            body = {"leaf": leaf, "proof": [sha256(other).hexdigest()], "root": root, "algorithm": trees.SORTED_PAIRS}
            found = await verdict(api, body)
            assert (found["valid"], found["safe"]) == (True, False)


async def test_the_tree_of_blockcerts_holds_only_if_it_is_named(network: Network) -> None:
    a, b, c = (sha256(leaf).digest() for leaf in (b"a", b"b", b"c"))
    pair = sha256(a + b).digest()
    proof = [{"hash": pair.hex(), "position": "left"}]
    body = {"product_id": "c", "proof": proof, "root": sha256(pair + c).hexdigest(), "tree_size": 3}
    async with network.gateway() as (_, api):
        assert not (await verdict(api, body))["valid"]
        named = await verdict(api, body | {"algorithm": "sha256-promoted-last"})
        assert (named["valid"], named["safe"]) == (True, False)


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_a_pending_anchor_is_not_called_absent(network: Network, has_quorum: bool) -> None:
    body = {"leaf": "a", "proof": [], "batch_id": BATCH}
    async with network.gateway() as (_, api):
        assert "there is no anchor" in (await verdict(api, body))["reason"]
        network.mining = False
        if not has_quorum:
            network.kill_all()
        batch = {"batch_id": BATCH, "merkle_root": SAFE.leaf_hash(b"a").hex(), "product_count": 1}
        assert (await api.post("/v1/anchor", batch)).status_code == 202
        told = await verdict(api, body)
        assert not told["valid"]
        assert "still pending" in told["reason"]
