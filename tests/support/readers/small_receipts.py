"""True receipts of a small chain. The forged ones are test vectors: see tests/vectors."""

from functools import cache

from light.checking.receipt import (
    Receipt,
)
from tests.support.readers.receipt_world import World, make_anchor, make_ballot, small_world


@cache
def world() -> World:
    return small_world()


@cache
def receipts() -> dict[str, Receipt]:
    one = world()
    return {
        "before any change": one.receipt(make_ballot(1, 3), 3, 3),
        "at the block of the first change": one.receipt(make_ballot(1, 3), 3, 4),
        "sealed, a large election id": one.receipt(make_ballot(1 << 200, 2, 1, b"ciphertext"), 1, 5),
        "an old ballot later": one.receipt(make_ballot(1, 0), 0),
        "the last ballot": one.receipt(make_ballot(1, 5, 1, b"more"), 5),
        "an anchor": one.receipt(make_anchor(2), 1),
        "the only one": one.receipt(make_anchor(1), 0, 7),
    }
