"""Refusals that no test vector reaches, since they judge what a validator or a caller has sent, and not a file.

`make mutants` checks that these tests fail without each of them (tests/vectors/unnoticed.toml).
"""

from dataclasses import replace
from typing import Any

import pytest

from chain.finality import ROUND_MAX, InvalidCertificate, unpack_certificate, verify_certificate
from chain.override import Override, OverrideError
from light.checking import identifiers
from light.checking.proofs import (
    FinalBlock,
    NotProven,
    VerifiedHead,
    account_from_proof,
    check_final,
    check_next,
    slot_from_proof,
)
from light.checking.records import MalformedRecord, unpack_ballots
from light.checking.strictjson import Malformed, loads
from light.checking.validator_sets import ValidatorSets
from merkle import log, patricia, rlp, trees
from merkle.errors import InvalidProof
from merkle.keccak import keccak256
from tests.support.readers.receipt_world import FIRST, World, make_ballot

WORLD = World()
HEAD = VerifiedHead(WORLD.headers[0], FIRST)
HEADER = WORLD.block()
HASH = bytes(32)


def sealed(
    transactions: tuple[bytes, ...] = (b"t",), receipts: tuple[bytes, ...] = (b"r",), **fields: Any
) -> FinalBlock:
    """Block 1 with these contents and their roots, and then these fields in its header. A quorum has sealed it."""
    roots = {"transactions_root": patricia.ordered_root(transactions), "receipts_root": patricia.ordered_root(receipts)}
    header = replace(HEADER, **roots | fields)
    return FinalBlock(header, transactions, receipts, WORLD.seal(header, FIRST, 3))


@pytest.mark.parametrize(
    ("block", "words"),
    [
        (sealed(transactions_root=HASH), "transactions of block 1"),
        (sealed(receipts_root=HASH), "receipts of block 1"),
        (sealed(receipts=(b"r", b"r")), "one receipt per transaction"),
        (replace(sealed(), transactions=(b"",)), "an empty transaction"),
        (replace(sealed(), certificate=WORLD.seal(sealed().header, FIRST[:1])), "1 seals"),
    ],
)
def test_a_block_needs_a_quorum_and_the_contents_of_its_header(block: FinalBlock, words: str) -> None:
    check_next(HEAD, sealed(), WORLD.domain)
    with pytest.raises((NotProven, InvalidCertificate), match=words):
        check_final(block, FIRST, WORLD.domain)
    with pytest.raises((NotProven, InvalidCertificate), match=words):
        check_next(HEAD, block, WORLD.domain)


@pytest.mark.parametrize("block", [sealed(number=2), sealed(parent_hash=HASH)])
def test_the_next_block_follows_the_head(block: FinalBlock) -> None:
    with pytest.raises(NotProven, match="does not follow"):
        check_next(HEAD, block, WORLD.domain)


@pytest.mark.parametrize("other", [replace(HEADER, state_root=HASH), HEADER])
def test_a_certificate_is_that_of_its_header(other: Any) -> None:
    """The second certificate has the right hash, but is sealed for another height."""
    certificate = WORLD.seal(other, FIRST) if other is not HEADER else replace(WORLD.seal(HEADER, FIRST), height=2)
    with pytest.raises(InvalidCertificate, match="but the header is for"):
        verify_certificate(certificate, HEADER, FIRST, WORLD.domain)


@pytest.mark.parametrize(
    "packed",
    [
        {1: 0, 0: 0, HASH: 0, (): 0},
        [1, 0, HASH],
        [True, 0, HASH, []],
        [-1, 0, HASH, []],
        [1, True, HASH, []],
        [1, ROUND_MAX + 1, HASH, []],
        [1, 0, "a" * 32, []],
        [1, 0, HASH[1:], []],
        [1, 0, HASH, {}],
        [1, 0, HASH, [bytes(65)] * 1025],
        [1, 0, HASH, [bytes(64)]],
    ],
)
def test_a_packed_certificate_has_one_form(packed: object) -> None:
    with pytest.raises(InvalidCertificate):
        unpack_certificate(packed)


def _leaf(key: bytes, value: Any) -> tuple[bytes, list[bytes]]:
    """The root and the proof of a trie that has one value."""
    node = rlp.encode([b"\x20" + keccak256(key), rlp.encode(value)])
    return keccak256(node), [node]


@pytest.mark.parametrize("account", [[b"", b"", HASH], [b"", b"", [], HASH], b"four"])
def test_an_account_has_four_strings(account: Any) -> None:
    root, proof = _leaf(bytes(20), account)
    with pytest.raises(NotProven, match="malformed account"):
        account_from_proof(root, bytes(20), proof)


def test_a_false_state_proof_is_the_validators_fault() -> None:
    with pytest.raises(NotProven, match="account proof"):
        account_from_proof(HASH, bytes(20), [])
    with pytest.raises(NotProven, match="storage proof"):
        slot_from_proof(HASH, 0, [])


@pytest.mark.parametrize("entries", [[], [(2, FIRST)], [(1, FIRST), (1, FIRST)], [(1, ())]])
def test_validator_sets_begin_at_height_1_and_ascend(entries: Any) -> None:
    with pytest.raises(ValueError, match="must begin with height 1"):
        ValidatorSets(entries)


def test_a_change_of_the_validators_is_new_sealed_and_named_by_its_header() -> None:
    certificate = WORLD.seal(HEADER, FIRST)
    with pytest.raises(NotProven, match="not newer"):
        ValidatorSets([(1, FIRST), (5, FIRST)]).prove(HEADER, certificate, FIRST, WORLD.domain)
    with pytest.raises(InvalidCertificate):
        ValidatorSets([(1, FIRST)]).prove(HEADER, WORLD.seal(HEADER, FIRST[:1]), FIRST, WORLD.domain)
    with pytest.raises(NotProven, match="not those specified"):
        ValidatorSets([(1, FIRST)]).prove(HEADER, certificate, FIRST[:2], WORLD.domain)


@pytest.mark.parametrize("height", [0, 1])
def test_an_override_that_the_chain_has_not_followed_is_a_fork(height: int) -> None:
    sets = ValidatorSets([(1, FIRST)], (Override(WORLD.domain, height, HASH, FIRST[:1]),))
    with pytest.raises(OverrideError, match="is a fork"):
        sets.check_overrides_fit(HEADER)


@pytest.mark.parametrize("cut", [1, 10])
def test_a_truncated_ballot_is_refused(cut: int) -> None:
    with pytest.raises(MalformedRecord):
        list(unpack_ballots(1, make_ballot(1, 1).packed()[:-cut]))


@pytest.mark.parametrize("value", [str(1 << 256), "one", True, -1, 1 << 53])
def test_an_election_id_is_a_uint256(value: object) -> None:
    with pytest.raises(ValueError, match=r"expected a whole number|send the digits"):
        identifiers.parse_election_id(value)


@pytest.mark.parametrize(
    "text", ["0-" + "0" * 31, "gggggggg-gggg-gggg-gggg-gggggggggggg", "00000000-0000-0000-0000-0000000000  "]
)
def test_a_uuid_has_32_hex_digits_in_their_places(text: str) -> None:
    with pytest.raises(ValueError, match="expected a UUID"):
        identifiers.parse_uuid(text)


def test_a_hash_has_64_hex_digits() -> None:
    with pytest.raises(ValueError, match="64 hex digits"):
        identifiers.parse_hash("00" * 33)


@pytest.mark.parametrize("text", [b"1e999", b"0.123456789012345678", b"1e-999"])
def test_a_number_fits_a_double(text: bytes) -> None:
    with pytest.raises(Malformed, match="does not fit a double"):
        loads(text, bytes_max=100)


@pytest.mark.parametrize(
    ("algorithm", "sides", "size", "words"),
    [
        (trees.RFC6962, "", 0, "at least one leaf"),
        (trees.RFC6962, "r", 4, "an interior node"),
        (trees.RFC6962, "rrr", 4, "too long"),
        (trees.SORTED_PAIRS, "r", 4, "no leaf has a proof"),
        (trees.HEX_PIPE, "r", 4, "does not fit any leaf"),
        (trees.HEX_PIPE, "ll", 3, "does not fit any leaf"),
    ],
)
def test_a_proof_with_sides_begins_at_a_leaf(algorithm: str, sides: str, size: int, words: str) -> None:
    steps = [trees.ProofStep(HASH, "left" if side == "l" else "right") for side in sides]
    with pytest.raises(InvalidProof, match=words):
        trees.leaf_index(trees.algorithm(algorithm), steps, size)


@pytest.mark.parametrize(
    ("old_size", "new_size", "proof", "words"),
    [
        (2, 1, [], "must be between"),
        (1, 2, [HASH[1:]], "must have 32 bytes"),
        (1, 1, [HASH], "must be empty"),
        (0, 0, [], "not the root of the empty log"),
        (1, 2, [HASH, HASH], "needs 1 hashes"),
    ],
)
def test_a_consistency_proof_has_one_form(old_size: int, new_size: int, proof: list[bytes], words: str) -> None:
    with pytest.raises(InvalidProof, match=words):
        log.verify_consistency(
            old_size=old_size, new_size=new_size, proof=proof, old_root=log.EMPTY_ROOT, new_root=HASH
        )


@pytest.mark.parametrize(("leaf", "sibling"), [(HASH[1:], HASH), (HASH, HASH[1:])])
def test_an_inclusion_proof_has_hashes_of_32_bytes(leaf: bytes, sibling: bytes) -> None:
    with pytest.raises(InvalidProof, match="must have 32 bytes"):
        log.root_from_inclusion_proof(index=0, size=2, leaf_hash=leaf, proof=[sibling])
