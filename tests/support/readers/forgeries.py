"""Receipts of a small chain, and ways to forge them."""

from collections.abc import Callable
from dataclasses import replace
from functools import cache

from light.checking.receipt import (
    LogHead,
    Receipt,
)
from tests.support.readers.receipt_world import KEYS, World, make_anchor, make_ballot, small_world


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


def forged(change: Callable[[World, LogHead], LogHead]) -> tuple[World, Receipt]:
    one = world()
    receipt = receipts()["an old ballot later"]
    return one, replace(receipt, head=change(one, receipt.head))


def _resealed(one: World, head: LogHead, sealers: tuple[bytes, ...]) -> LogHead:
    return replace(head, certificate=one.seal(head.header, sealers))


EVERYBODY = tuple(sorted(KEYS))


FORGERIES: dict[str, tuple[str, Callable[[World, LogHead], LogHead]]] = {
    "too few seals": ("1 seals", lambda one, head: _resealed(one, head, EVERYBODY[2:3])),
    "a seal twice": ("twice", lambda one, head: _resealed(one, head, (EVERYBODY[2], EVERYBODY[2]))),
    "a non-member's seal": ("is not a validator", lambda one, head: _resealed(one, head, (EVERYBODY[2], EVERYBODY[7]))),
    "those who were validators before": (
        "is not a validator",
        lambda one, head: _resealed(one, head, EVERYBODY[:2]),
    ),
    "seals of another round": (
        "is not a validator",
        lambda one, head: replace(head, certificate=replace(head.certificate, round=1)),
    ),
    "no first set": ("block 0", lambda one, head: replace(head, sets=head.sets[1:])),
    "no change": ("seal", lambda one, head: replace(head, sets=head.sets[:1])),
    "changes in another order": (
        "seal",
        lambda one, head: replace(head, sets=(head.sets[0], head.sets[2], head.sets[1])),
    ),
    "a change twice": ("out of order", lambda one, head: replace(head, sets=(*head.sets, head.sets[2]))),
    "a change without a certificate": (
        "no certificate",
        lambda one, head: replace(head, sets=(*head.sets[:2], replace(head.sets[2], certificate=None))),
    ),
    "other validators than the header names": (
        "are not those",
        lambda one, head: replace(
            head, sets=(*head.sets[:2], replace(head.sets[2], validators=tuple(sorted(EVERYBODY[1:4]))))
        ),
    ),
    "other first validators": (
        "the first validators",
        lambda one, head: replace(
            head, sets=(replace(head.sets[0], validators=tuple(sorted(EVERYBODY[1:4]))), *head.sets[1:])
        ),
    ),
    "a smaller log": ("size and root", lambda one, head: replace(head, size=head.size - 1)),
    "another root": ("size and root", lambda one, head: replace(head, root=bytes(32))),
    "the state of another contract": (
        "not the contract",
        lambda one, head: replace(head, storage=one.head(None).storage),
    ),
    "the state of another block": ("node 0", lambda one, head: replace(head, storage=one.head(1, 3).storage)),
    "another election's slots": ("slot", lambda one, head: replace(head, storage=one.head(1 << 200).storage)),
    "an account of the forger's": (
        "is not what its proof shows",
        lambda one, head: replace(head, storage=replace(head.storage, balance=1)),
    ),
    "a block before the last change": (
        "out of order",
        lambda one, head: replace(one.head(1, 5), sets=head.sets),
    ),
    "a header of the forger's": (
        "seal",
        lambda one, head: replace(head, header=replace(head.header, state_root=bytes(32))),
    ),
}
