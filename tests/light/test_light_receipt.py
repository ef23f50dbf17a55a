"""Tests that genuine receipts verify, even after the validator set changes, and that altered receipts are refused."""

import json
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import light
from chain.domain import Domain
from light.checking.receipt import (
    HEAD_FORMAT,
    InvalidReceipt,
    Receipt,
    head_document,
    parse,
    receipt_document,
    without_record,
)
from light.checking.receipt_check import iter_head_steps, iter_receipt_steps, verify_head, verify_receipt
from tests.support.readers.receipt_world import KEYS, World, encode, make_ballot
from tests.support.readers.small_receipts import receipts, world

SCHEMA = json.loads((Path(light.__path__[0]) / "checking" / "schemas" / "receipt-v1.schema.json").read_text())
VALIDATOR = jsonschema_rs.validator_for(SCHEMA)


def check(document: object, domain: Domain, checkpoint: bytes | None = None) -> None:
    found = parse(document)
    if isinstance(found, Receipt):
        verify_receipt(found, domain, checkpoint=checkpoint)
    else:
        verify_head(found, domain, checkpoint=checkpoint)


@pytest.mark.parametrize("name", receipts())
def test_receipts_verify_and_round_trip(name: str) -> None:
    receipt = receipts()[name]
    document = receipt_document(receipt)
    VALIDATOR.validate(document)
    assert parse(document) == parse(encode(document)) == receipt
    steps = verify_receipt(receipt, world().domain)
    assert len(steps) == 6 + 2 * (len(receipt.head.sets) - 1)
    assert all(step.words.endswith(".") for step in steps)


def test_verification_steps_have_the_expected_wording() -> None:
    words = [step.words for step in verify_receipt(receipts()["before any change"], world().domain)]
    assert words == [
        "The network is the one that you named: chain 7770.",
        "The network began with 3 validators.",
        "Block 3 is final: 2 of its 3 validators sealed it, and 2 are enough.",
        "The block says that the list of ballots of election 1 has 5 entries.",
        "Entry 3 of the list is the ballot with the fingerprint below.",
        "The fingerprint matches an open ballot with these answers: 'Demo': 'no'. "
        f"It was cast in 'Demo', and its tracker is {make_ballot(1, 3).tracker(None)}.",
    ]
    words = [step.words for step in verify_receipt(receipts()["an anchor"], world().domain)]
    assert words[2:6] == [
        "Block 4 is final: 2 of its 3 validators sealed it, and 2 are enough.",
        "The block names 4 validators for the next blocks.",
        "Block 6 is final: 3 of its 4 validators sealed it, and 3 are enough.",
        "The block names 3 validators for the next blocks.",
    ]
    assert "02020202-0202-0202-0202-020202020202" in words[-1]


@pytest.mark.parametrize("election", [1, 1 << 200, None])
def test_log_heads_verify(election: int | None) -> None:
    head = world().head(election)
    document = head_document(head)
    VALIDATOR.validate(document)
    assert document["format"] == HEAD_FORMAT
    assert parse(encode(document)) == head
    assert len(verify_head(head, world().domain)) == 4 + 2 * 2


def test_a_receipt_without_the_record_shows_nothing_of_it() -> None:
    receipt = receipts()["before any change"]
    ballot = make_ballot(1, 3)
    hidden = encode(receipt_document(without_record(receipt)))
    assert len(verify_receipt(without_record(receipt), world().domain)) == 5
    assert ballot.nullifier.hex() not in hidden.decode()
    assert ballot.record_id.hex() not in hidden.decode()
    VALIDATOR.validate(json.loads(hidden))


def test_receipt_is_checked_against_a_checkpoint() -> None:
    one = world()
    receipt = receipts()["an old ballot later"]
    assert any(
        "one that you named" in step.words
        for step in verify_receipt(receipt, one.domain, checkpoint=one.headers[-1].hash)
    )
    by_set = verify_receipt(receipt, one.domain, checkpoint=one.headers[6].hash)
    assert any("You named block 6" in step.words for step in by_set)
    for other in (one.headers[-2].hash, bytes(32)):
        with pytest.raises(InvalidReceipt, match="the checkpoint"):
            verify_receipt(receipt, one.domain, checkpoint=other)


def test_receipt_verifies_after_a_long_chain() -> None:
    """The chain's length does not matter: a receipt holds only its own block and the validator set changes."""
    one = World()
    one.create(1)
    one.cast(make_ballot(1, 1))
    receipt = one.receipt(make_ballot(1, 1), 0)
    for number in range(40):
        one.block(change_to=[address for at, address in enumerate(sorted(KEYS)) if at != number % 8])
    one.cast(make_ballot(1, 2))
    verify_receipt(receipt, one.domain)
    late = one.receipt(make_ballot(1, 1), 0)
    assert len(late.head.sets) == 41
    verify_receipt(late, one.domain)


@cache
def texts() -> list[bytes]:
    documents = [receipt_document(receipt) for receipt in receipts().values()]
    documents += [receipt_document(without_record(receipts()["an anchor"])), head_document(world().head(None))]
    return [encode(document) for document in documents] + [json.dumps(document).encode() for document in documents]


def refused(text: bytes) -> None:
    with pytest.raises(InvalidReceipt):
        check(text, world().domain)


@pytest.mark.slow
@settings(max_examples=400, deadline=None)
@given(st.data())
def test_no_single_bit_can_change(data: st.DataObject) -> None:
    text = bytearray(data.draw(st.sampled_from(texts())))
    text[data.draw(st.integers(0, len(text) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    refused(bytes(text))


@pytest.mark.slow
def test_no_part_of_a_receipt_can_change() -> None:
    """Flip one bit in every seventh byte, so that every field is tested; a property test covers the rest."""
    text = texts()[0]
    assert len(text) > 5_000
    for position in range(0, len(text), 7):
        mutated = bytearray(text)
        mutated[position] ^= 1 << (position % 8)
        refused(bytes(mutated))


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5) | st.just("0x"),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=6,
)


def paths(value: Any, at: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    yield at
    if isinstance(value, dict):
        for key, item in value.items():
            yield from paths(item, (*at, key))
    if isinstance(value, list):
        for key, item in enumerate(value):
            yield from paths(item, (*at, key))


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.data())
def test_any_replaced_value_is_refused_without_a_crash(data: st.DataObject) -> None:
    document: Any = json.loads(data.draw(st.sampled_from(texts())))
    path = data.draw(st.sampled_from(list(paths(document))[1:]))
    part = document
    for key in path[:-1]:
        part = part[key]
    old, new = part[path[-1]], data.draw(values)
    if json.dumps(old) == json.dumps(new) or (path == ("record",) and new is None):
        return
    if data.draw(st.booleans()):
        part[path[-1]] = new
    else:
        del part[path[-1]]
    with pytest.raises(InvalidReceipt):
        check(document, world().domain)
    if not VALIDATOR.is_valid(document):  # the parser must refuse what the schema refuses
        with pytest.raises(InvalidReceipt):
            parse(document)


def test_unknown_field_is_refused_everywhere() -> None:
    for text in texts():
        document: Any = json.loads(text)
        for path in list(paths(document)):
            part: Any = document
            for key in path:
                part = part[key]
            if isinstance(part, dict):
                part["note"] = 1
                with pytest.raises(InvalidReceipt, match="is not a field of this format"):
                    parse(document)
                assert not VALIDATOR.is_valid(document)
                del part["note"]
        parse(document)


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=200) | values.map(lambda value: json.dumps(value).encode()))
def test_reading_never_crashes(text: bytes) -> None:
    with pytest.raises(InvalidReceipt):
        parse(text)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (b"[" * 100_000, "nested too deep"),
        (b'{"a":' * 65, "nested too deep"),
        (b'{"a": "' + b"[" * 100 + b'"}', "'format' is missing"),
        (b'{"a": "\\"' + b"[" * 100 + b'"}', "'format' is missing"),
        (b'{"format": "psephos-receipt", "format": "psephos-receipt"}', "the same name twice"),
        (b'{"format": NaN}', "NaN is not JSON"),
        (b"\xff", "not UTF-8"),
        (b"{}", "'format' is missing"),
        (b'{"format": "psephos-receipt", "version": 2}', "reads version 1"),
        (b'{"format": "psephos-receipt", "version": 1, "log": 3}', "log is not an object"),
        (b'{"format": "\\ud800"}', "'format' is wrong"),
        (b'{"format": ' + b"9" * 5000 + b"}", "not JSON"),
    ],
)
def test_parse_error_names_the_fault(text: bytes, words: str) -> None:
    with pytest.raises(InvalidReceipt, match=words):
        parse(text)


def test_check_yields_the_passed_steps_before_it_fails() -> None:
    """The check yields each successful step, so the caller can show which steps passed before the failure."""
    receipt = replace(receipts()["an anchor"], leaf_hash=bytes(32))
    steps = iter_receipt_steps(receipt, world().domain)
    for held in iter_head_steps(receipt.head, world().domain):
        assert next(steps) == held
    with pytest.raises(InvalidReceipt, match="the place in the log"):
        next(steps)
