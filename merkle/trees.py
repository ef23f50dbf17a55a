"""Computes Merkle roots and proofs for batches. Supports several algorithms, and lists their known weaknesses.

New batches always use `rfc6962-sha256`, the tree of RFC 6962 and 9162. The other algorithms are those of existing
services. They are here so that the roots of old batches can still be checked.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import Literal, NamedTuple

from merkle import log
from merkle.errors import InvalidProof

RFC6962 = "rfc6962-sha256"
SORTED_PAIRS = "sha256-sorted-pairs"
HEX_PIPE = "sha256-hex-pipe"
DOUBLED_LAST = "sha256-doubled-last"
PROMOTED_LAST = "sha256-promoted-last"  # the tree of Blockcerts, and the default of merkletreejs
BITCOIN = "bitcoin-sha256d"

HASH_BYTES = 32
STEPS_MAX = 64
_HEX_PIPE_NODE = re.compile(rb"[0-9a-fA-F]{64}\|[0-9a-fA-F]{64}")

Position = Literal["left", "right"]


class ProofStep(NamedTuple):
    """One step of a Merkle proof: a sibling's hash, and whether that sibling is on the left or the right."""

    hash: bytes
    position: Position


@dataclass(frozen=True, slots=True)
class Algorithm:
    """A Merkle tree algorithm. `weakness` explains why the algorithm is unsafe, and is None for a safe algorithm."""

    name: str
    leaf_hash: Callable[[bytes], bytes]
    node_hash: Callable[[bytes, bytes], bytes]
    weakness: str | None
    lone: Literal["promoted", "repeated"]  # what happens to a level's last node if it has no sibling
    sided: bool = True  # whether swapping the left and right child changes the parent's hash

    @property
    def safe(self) -> bool:
        return self.weakness is None


def _plain_leaf(data: bytes) -> bytes:
    return sha256(data).digest()


def _sorted_pair(left: bytes, right: bytes) -> bytes:
    return sha256(left + right if left <= right else right + left).digest()


def _hex_pipe(left: bytes, right: bytes) -> bytes:
    return sha256(f"{left.hex()}|{right.hex()}".encode()).digest()


def _pair(left: bytes, right: bytes) -> bytes:
    return sha256(left + right).digest()


def _double_sha256(data: bytes) -> bytes:
    return sha256(sha256(data).digest()).digest()


def _double_sha256_pair(left: bytes, right: bytes) -> bytes:
    return _double_sha256(left + right)


_REPEATED_END = (
    "repeating the last leaves of a batch can leave its root unchanged (CVE-2012-2459), and an interior node can be "
    "passed off as a leaf because both are hashed the same way"
)

ALGORITHMS = {
    one.name: one
    for one in (
        Algorithm(RFC6962, log.leaf_hash, log.node_hash, None, "promoted"),
        Algorithm(
            SORTED_PAIRS,
            _plain_leaf,
            _sorted_pair,
            "a proof does not show the position of its leaf, and an interior node can be passed off as a leaf because "
            "both are hashed the same way",
            "promoted",
            sided=False,
        ),
        Algorithm(HEX_PIPE, _plain_leaf, _hex_pipe, _REPEATED_END, "repeated"),
        Algorithm(DOUBLED_LAST, _plain_leaf, _pair, _REPEATED_END, "repeated"),
        Algorithm(
            PROMOTED_LAST,
            _plain_leaf,
            _pair,
            "an interior node can be passed off as a leaf because both are hashed the same way",
            "promoted",
        ),
        Algorithm(BITCOIN, _double_sha256, _double_sha256_pair, _REPEATED_END, "repeated"),
    )
}


def algorithm(name: str) -> Algorithm:
    """Look up an algorithm by name. An unknown name raises a ValueError that lists the valid names."""
    found = ALGORITHMS.get(name)
    if found is None:
        raise ValueError(f"algorithm {name[:64]!r} is unknown; expected one of {', '.join(ALGORITHMS)}")
    return found


def product_hash(how: Algorithm, leaf: bytes) -> bytes:
    """The hash of a leaf that a proof claims to be in a tree. Raises InvalidProof if it is an interior node's text.

    Only `sha256-hex-pipe` hashes its interior nodes as text. Those of the other unsafe trees are 64 arbitrary bytes,
    which are practically never UTF-8, as a product's leaf is.
    """
    if how.name == HEX_PIPE and _HEX_PIPE_NODE.fullmatch(leaf):
        raise InvalidProof(f"two hashes joined by '|' are an interior node of a {HEX_PIPE} tree, not a product")
    return how.leaf_hash(leaf)


def root(how: Algorithm, leaf_hashes: Iterable[bytes]) -> bytes:
    """The root over these leaf hashes, in their order. Raises ValueError when there are none."""
    level = list(leaf_hashes)
    if not level:
        raise ValueError("a tree must have at least one leaf")
    if how.name == RFC6962:
        return log.root(level)
    while len(level) > 1:
        level = _parent_level(how, level)
    return level[0]


def prove(how: Algorithm, leaf_hashes: Sequence[bytes], index: int) -> list[ProofStep]:
    """The steps from leaf `index` to the root, the leaf's sibling first. Raises ValueError if there is no such leaf."""
    if not 0 <= index < len(leaf_hashes):
        raise ValueError(f"a tree of {len(leaf_hashes)} leaves has no leaf {index}")
    return _steps(how, _levels(how, leaf_hashes), index)


def prove_all(how: Algorithm, leaf_hashes: Sequence[bytes]) -> list[list[ProofStep]]:
    """Return the proof of every leaf, in leaf order. The tree is hashed only once for all the proofs."""
    levels = _levels(how, leaf_hashes)
    return [_steps(how, levels, index) for index in range(len(leaf_hashes))]


def _levels(how: Algorithm, leaf_hashes: Sequence[bytes]) -> list[list[bytes]]:
    """Return the hashes of each level of the tree, starting with the leaves. The root's level is left out."""
    levels = []
    level = list(leaf_hashes)
    while len(level) > 1:
        levels.append(level)
        level = _parent_level(how, level)
    return levels


def _steps(how: Algorithm, levels: Iterable[Sequence[bytes]], index: int) -> list[ProofStep]:
    steps = []
    for level in levels:
        sibling = index ^ 1
        if sibling < len(level):
            steps.append(ProofStep(level[sibling], "left" if index & 1 else "right"))
        elif how.lone == "repeated":
            steps.append(ProofStep(level[index], "right"))
        index >>= 1
    return steps


def steps_of(index: int, size: int, hashes: Sequence[bytes]) -> list[ProofStep]:
    """Convert an RFC 9162 inclusion proof to steps. `index` and `size` determine the side of each hash.

    Raises InvalidProof if the number of hashes is wrong for this index and size.
    """
    if not 0 <= index < size:
        raise InvalidProof(f"a tree of {size} leaves has no leaf {index}")
    steps: list[ProofStep] = []
    last = size - 1
    rest = iter(hashes)
    while last:
        if index & 1 or index < last:
            sibling = next(rest, None)
            if sibling is None:
                raise InvalidProof(f"in a tree of {size} leaves, this proof must have more than {len(hashes)} hashes")
            steps.append(ProofStep(sibling, "left" if index & 1 else "right"))
        index >>= 1
        last >>= 1
    if next(rest, None) is not None:
        raise InvalidProof(f"in a tree of {size} leaves, this proof must have {len(steps)} hashes, not {len(hashes)}")
    return steps


def leaf_index(how: Algorithm, steps: Sequence[ProofStep], size: int) -> int | None:
    """Compute which leaf a proof belongs to, in a tree of `size` leaves. Returns the leaf's index.

    Returns None if the algorithm does not distinguish left from right. Raises InvalidProof if the proof does not start
    at a real leaf. This catches interior nodes, whose proofs are too short. It also catches duplicates of the last
    node, whose index is out of range.
    """
    if size < 1:
        raise InvalidProof(f"a tree must have at least one leaf, not {size}")
    if not how.sided:
        if len(steps) not in _path_lengths(size):
            raise InvalidProof(f"in a tree of {size} leaves, no leaf has a proof of {len(steps)} hashes")
        return None
    if how.lone == "repeated":
        index = sum((step.position == "left") << level for level, step in enumerate(steps))
        if len(steps) != (size - 1).bit_length() or index >= size:
            raise InvalidProof(f"the proof does not fit any leaf in a tree of {size} leaves")
        return index
    # descend from the root, tracking the range of leaves under the current node
    first = 0
    count = size
    for step in reversed(steps):
        split = (1 << (count - 1).bit_length()) >> 1  # the number of leaves in the left subtree, a power of two
        if split == 0:
            raise InvalidProof(f"the proof is too long for its leaf in a tree of {size} leaves")
        first, count = (first + split, count - split) if step.position == "left" else (first, split)
    if count != 1:
        raise InvalidProof(f"the proof begins at an interior node (covering {count} of {size} leaves), not at a leaf")
    return first


def _path_lengths(size: int) -> set[int]:
    """Return all possible proof lengths for `size` leaves. Assumes that a node without a sibling moves up unchanged."""
    levels = [level for level in reversed(range(size.bit_length())) if size >> level & 1]
    return {level + min(number, len(levels) - 1) for number, level in enumerate(levels, 1)}


def root_of_proof(how: Algorithm, leaf_hash: bytes, steps: Sequence[ProofStep]) -> bytes:
    """Compute the root from a leaf hash and its proof. Raises InvalidProof if the proof is malformed."""
    if len(steps) > STEPS_MAX:
        raise InvalidProof(f"a proof can have at most {STEPS_MAX} steps, not {len(steps)}")
    digest = leaf_hash
    for number, step in enumerate((ProofStep(leaf_hash, "left"), *steps)):
        if len(step.hash) != HASH_BYTES:
            raise InvalidProof(f"hash {number} of the proof must have {HASH_BYTES} bytes, not {len(step.hash)}")
    for step in steps:
        pair = (step.hash, digest) if step.position == "left" else (digest, step.hash)
        digest = how.node_hash(*pair)
    return digest


def verify(how: Algorithm, leaf_hash: bytes, steps: Sequence[ProofStep], expected_root: bytes) -> None:
    """Check that the steps lead from the leaf to the root. Raises InvalidProof."""
    found = root_of_proof(how, leaf_hash, steps)
    if found != expected_root:
        raise InvalidProof(f"the proof leads to the root {found.hex()}, not to {expected_root.hex()}")


def _parent_level(how: Algorithm, level: list[bytes]) -> list[bytes]:
    node_hash = how.node_hash
    above = [node_hash(left, right) for left, right in zip(level[::2], level[1::2], strict=False)]
    if len(level) & 1:
        above.append(level[-1] if how.lone == "promoted" else node_hash(level[-1], level[-1]))
    return above
