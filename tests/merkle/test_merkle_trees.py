"""Tests each Merkle tree algorithm against its definition, and demonstrates attacks on the unsafe algorithms."""

import itertools
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st

from merkle import log, trees
from merkle.errors import InvalidProof

SAFE = trees.algorithm(trees.RFC6962)
SORTED = trees.algorithm(trees.SORTED_PAIRS)
PIPE = trees.algorithm(trees.HEX_PIPE)
SIDES: tuple[trees.Position, ...] = ("left", "right")


def digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()


def pipe_root(leaves: list[str]) -> str:
    """Compute the root as existing factory services do: each parent is the hash of the hex text "left|right"."""
    level = [digest(leaf) for leaf in leaves]
    while len(level) > 1:
        if len(level) % 2:
            level.append(level[-1])
        level = [digest(f"{level[at]}|{level[at + 1]}") for at in range(0, len(level), 2)]
    return level[0]


def sorted_root(leaves: list[str]) -> str:
    level = [sha256(leaf.encode()).digest() for leaf in leaves]
    while len(level) > 1:
        pairs = [level[at : at + 2] for at in range(0, len(level), 2)]
        level = [sha256(b"".join(sorted(pair))).digest() if len(pair) == 2 else pair[0] for pair in pairs]
    return level[0].hex()


def mth(leaves: list[str]) -> str:
    """A literal implementation of the Merkle Tree Hash in RFC 6962, section 2.1."""

    def hash_of(entries: list[bytes]) -> bytes:
        if len(entries) == 1:
            return sha256(b"\0" + entries[0]).digest()
        k = 1
        while 2 * k < len(entries):
            k *= 2
        return sha256(b"\1" + hash_of(entries[:k]) + hash_of(entries[k:])).digest()

    return hash_of([leaf.encode() for leaf in leaves]).hex()


def doubled_root(leaves: list[str]) -> str:
    level = [sha256(leaf.encode()).digest() for leaf in leaves]
    while len(level) > 1:
        level += level[-1:] * (len(level) % 2)
        level = [sha256(level[at] + level[at + 1]).digest() for at in range(0, len(level), 2)]
    return level[0].hex()


def promoted_root(leaves: list[str]) -> str:
    """Compute the root from the top: the left subtree takes the largest power of two that leaves some for the right."""
    if len(leaves) == 1:
        return sha256(leaves[0].encode()).hexdigest()
    split = 1 << (len(leaves) - 1).bit_length() - 1
    return sha256(bytes.fromhex(promoted_root(leaves[:split]) + promoted_root(leaves[split:]))).hexdigest()


def bitcoin_root(leaves: list[str]) -> str:
    """Compute the root as Bitcoin Core's ComputeMerkleRoot does, treating each leaf as a raw transaction."""

    def twice(data: bytes) -> bytes:
        return sha256(sha256(data).digest()).digest()

    level = [twice(leaf.encode()) for leaf in leaves]
    while len(level) > 1:
        level += level[-1:] * (len(level) % 2)
        level = [twice(level[at] + level[at + 1]) for at in range(0, len(level), 2)]
    return level[0].hex()


ORACLES: dict[str, Callable[[list[str]], str]] = {
    trees.RFC6962: mth,
    trees.SORTED_PAIRS: sorted_root,
    trees.HEX_PIPE: pipe_root,
    trees.DOUBLED_LAST: doubled_root,
    trees.PROMOTED_LAST: promoted_root,
    trees.BITCOIN: bitcoin_root,
}


@pytest.mark.slow
@pytest.mark.parametrize("name", trees.ALGORITHMS)
def test_roots_and_proofs_are_correct_for_all_small_sizes(name: str) -> None:
    how = trees.algorithm(name)
    for size in range(1, 40):
        leaves = [f"product {number}" for number in range(size)]
        hashes = [how.leaf_hash(leaf.encode()) for leaf in leaves]
        root = trees.root(how, hashes)
        assert root.hex() == ORACLES[name](leaves)
        every = trees.prove_all(how, hashes)
        assert len(every) == len(hashes)
        for index in range(size):
            steps = trees.prove(how, hashes, index)
            assert every[index] == steps
            trees.verify(how, hashes[index], steps, root)
            for number, step in enumerate(steps):
                changed = [*steps]
                changed[number] = step._replace(hash=bytes(32))
                with pytest.raises(InvalidProof):
                    trees.verify(how, hashes[index], changed, root)
            for wrong in ([*steps, trees.ProofStep(bytes(32), "left")], steps[:-1] if steps else None):
                if wrong is not None:
                    with pytest.raises(InvalidProof):
                        trees.verify(how, hashes[index], wrong, root)


@given(st.integers(1, 300), st.data())
def test_proof_steps_match_the_inclusion_proofs_of_the_log(size: int, data: st.DataObject) -> None:
    index = data.draw(st.integers(0, size - 1))
    hashes = [log.leaf_hash(number.to_bytes(2, "big")) for number in range(size)]
    steps = trees.prove(SAFE, hashes, index)
    parts = [step.hash for step in steps]
    assert trees.steps_of(index, size, parts) == steps
    log.verify_inclusion(index=index, size=size, leaf_hash=hashes[index], proof=parts, root=trees.root(SAFE, hashes))
    for wrong in ([*parts, bytes(32)], parts[:-1]):
        if wrong != parts:
            with pytest.raises(InvalidProof):
                trees.steps_of(index, size, wrong)


def test_all_proofs_cost_little_more_than_the_tree() -> None:
    """A small request must not keep a gateway busy, so each node is hashed once, not once for each leaf."""
    hashed = []

    def node_hash(left: bytes, right: bytes) -> bytes:
        hashed.append(left)
        return SAFE.node_hash(left, right)

    hashes = [bytes([number % 256]) * 32 for number in range(1_000)]
    assert len(trees.prove_all(replace(SAFE, node_hash=node_hash), hashes)) == 1_000
    assert len(hashed) < 1_000


def test_only_the_rfc_6962_algorithm_is_marked_safe() -> None:
    assert [how.name for how in trees.ALGORITHMS.values() if how.safe] == [trees.RFC6962]
    assert "CVE-2012-2459" in (PIPE.weakness or "")
    with pytest.raises(ValueError, match="expected one of rfc6962-sha256"):
        trees.algorithm("md5")
    with pytest.raises(ValueError, match="at least one leaf"):
        trees.root(SAFE, [])


def test_cve_2012_2459_affects_only_trees_that_repeat_the_last_node() -> None:
    """The batches [a, b, c] and [a, b, c, c] have the same root only if the algorithm repeats the last node."""
    three, four = (["a", "b", "c"], ["a", "b", "c", "c"])
    for how in trees.ALGORITHMS.values():
        roots = [trees.root(how, [how.leaf_hash(leaf.encode()) for leaf in leaves]) for leaves in (three, four)]
        assert (roots[0] == roots[1]) == (how.lone == "repeated")


def test_proof_for_the_copy_of_a_repeated_leaf_is_refused() -> None:
    """A proof for the duplicate of the last leaf also leads to the root. Only the batch size exposes the duplicate."""
    for name in (trees.HEX_PIPE, trees.DOUBLED_LAST, trees.BITCOIN):
        how = trees.algorithm(name)
        three = [how.leaf_hash(leaf) for leaf in (b"a", b"b", b"c")]
        copy = trees.prove(how, [*three, three[2]], 3)
        trees.verify(how, three[2], copy, trees.root(how, three))
        assert trees.leaf_index(how, copy, 4) == 3
        with pytest.raises(InvalidProof):
            trees.leaf_index(how, copy, 3)


@pytest.mark.slow
@pytest.mark.parametrize("name", trees.ALGORITHMS)
@pytest.mark.parametrize("size", [*range(1, 18), 33])
def test_proof_steps_determine_the_leaf_index(name: str, size: int) -> None:
    """A proof's left/right steps identify one leaf. Paths to interior nodes or past the last leaf are refused."""
    how = trees.algorithm(name)
    hashes = [how.leaf_hash(number.to_bytes()) for number in range(size)]
    ways = {tuple(step.position for step in trees.prove(how, hashes, at)): at for at in range(size)}
    lengths = {len(way) for way in ways}
    for length in range(8):
        for sides in itertools.product(SIDES, repeat=length):
            steps = [trees.ProofStep(bytes(32), side) for side in sides]
            if (sides in ways) if how.sided else (length in lengths):
                assert trees.leaf_index(how, steps, size) == (ways[sides] if how.sided else None)
            else:
                with pytest.raises(InvalidProof):
                    trees.leaf_index(how, steps, size)


def test_bitcoin_algorithm_gives_the_root_of_block_100000() -> None:
    """Bitcoin displays hashes with their bytes reversed, so the test reverses the transaction ids and the root."""
    shown = (
        "8c14f0db3df150123e6f3dbbf30f8b955a8249b62ac1d1ff16284aefa3d06d87",
        "fff2525b8931402dd09222c50775608f75787bd2b87e56995a7bdd30f79702c4",
        "6359f0868171b1d194cbee1af2f16ea598ae8fad666d9b012c8ed2b79a236ec4",
        "e9a66845e05d5abc0ad04ec80f774a7e585c6e8db975962d069a522137b80c1d",
    )
    root = trees.root(trees.algorithm(trees.BITCOIN), [bytes.fromhex(one)[::-1] for one in shown])
    assert root[::-1].hex() == "f3e94742aca4b5ef85488dc37c06c3282295ffec960994b2c0d5ac2a25a95766"


def test_only_unsafe_algorithms_accept_interior_nodes_as_leaves() -> None:
    """Second preimage attack: with an unsafe algorithm, interior nodes can be reused as leaves to get the same root."""
    leaves = [b"a", b"b", b"c", b"d"]
    forged: dict[str, list[bytes]] = {}
    for how in (SORTED, PIPE, SAFE):
        hashes = [how.leaf_hash(leaf) for leaf in leaves]
        if how is PIPE:
            forged[how.name] = [f"{hashes[at].hex()}|{hashes[at + 1].hex()}".encode() for at in (0, 2)]
        else:
            pairs = [sorted(hashes[at : at + 2]) if how is SORTED else hashes[at : at + 2] for at in (0, 2)]
            forged[how.name] = [b"".join(pair) for pair in pairs]
        again = trees.root(how, [how.leaf_hash(leaf) for leaf in forged[how.name]])
        assert (again == trees.root(how, hashes)) == (not how.safe)


def test_malformed_proofs_are_refused() -> None:
    for steps in ([trees.ProofStep(b"short", "left")], [trees.ProofStep(bytes(32), "left")] * 65):
        with pytest.raises(InvalidProof):
            trees.root_of_proof(SAFE, bytes(32), steps)
    with pytest.raises(InvalidProof):
        trees.root_of_proof(SAFE, bytes(31), [])
    with pytest.raises(InvalidProof):
        trees.steps_of(3, 3, [])
