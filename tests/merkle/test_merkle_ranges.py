"""The proofs of the first and the last leaf of a range give those of all its leaves."""

from itertools import combinations_with_replacement
from typing import Any

import pytest

from merkle.errors import InvalidProof
from merkle.log import ProvenRange, inclusion_proof, leaf_hash, root

LEAVES = [leaf_hash(bytes([number])) for number in range(21)]


def proofs_of(size: int) -> list[list[bytes]]:
    return [
        inclusion_proof(index, size, lambda level, at: root(LEAVES[at << level : (at + 1) << level]))
        for index in range(size)
    ]


def parts(first: int, last: int, proofs: list[list[bytes]]) -> dict[str, Any]:
    ends = {"first_proof": proofs[first], "last_proof": proofs[last]}
    return {
        "first": first,
        "leaf_hashes": LEAVES[first : last + 1],
        "size": len(proofs),
        "root": root(LEAVES[: len(proofs)]),
        **ends,
    }


def test_every_range_of_every_small_log() -> None:
    for size in range(1, len(LEAVES) + 1):
        proofs = proofs_of(size)
        for first, last in combinations_with_replacement(range(size), 2):
            proven = ProvenRange(**parts(first, last, proofs))
            assert [list(proven.proof(index)) for index in range(first, last + 1)] == proofs[first : last + 1]
    with pytest.raises(ValueError, match="not among"):
        proven.proof(0)


@pytest.mark.parametrize("name", ["leaf_hashes", "first_proof", "last_proof"])
def test_a_wrong_part_is_refused(name: str) -> None:
    given = parts(5, 10, proofs_of(21))
    head, *rest = given[name]
    for wrong in ([bytes(32), *rest], [head[:31], *rest], rest, [head, *rest, head]):
        with pytest.raises(InvalidProof):
            ProvenRange(**given | {name: wrong})
