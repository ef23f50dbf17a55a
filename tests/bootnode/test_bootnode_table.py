"""Tests the bootnode's table: its size limit, one record per address, and the space reserved for members."""

import json
from dataclasses import replace

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from bootnode.config import TableLimitsConfig
from bootnode.records import (
    ENDPOINTS_MAX,
    NAME_CHARACTERS_MAX,
    RECORD_DOCUMENT_BYTES_MAX,
    U64_MAX,
    URL_CHARACTERS_MAX,
    InvalidRecord,
    PeerRecord,
    record_document,
    sign_record,
)
from bootnode.table import InvalidRecordTable, OutdatedRecord, RecordRefused, RecordTable
from chain.domain import Domain
from chain.signing import SigningKey
from node.p2p.discovery import RESPONSE_BYTES_MAX
from serving.network.endpoint import HOST_CHARACTERS_MAX

DOMAIN = Domain(7770, bytes(range(32)))
NOW_S = 1_000
KEYS = [SigningKey(number.to_bytes(32, "big")) for number in range(1, 12)]
RESERVED = frozenset(key.address for key in KEYS[:3])


def record_of(number: int, *, sequence: int = 1, expires_at_s: int = 2_000, endpoint: str = "h:1") -> PeerRecord:
    return sign_record(KEYS[number], DOMAIN, endpoints=(endpoint,), sequence=sequence, expires_at_s=expires_at_s)


def empty(*, open_seats: int = 4) -> RecordTable:
    return RecordTable(DOMAIN, reserved=RESERVED, open_seats=open_seats, record_life_s_max=5_000)


def put(table: RecordTable, record: PeerRecord) -> bool:
    return table.put(record_document(record), now_s=NOW_S)


def test_only_a_newer_record_replaces_the_stored_one() -> None:
    table = empty()
    assert put(table, record_of(0, sequence=5))
    assert not put(table, record_of(0, sequence=5))
    with pytest.raises(OutdatedRecord) as refusal:
        put(table, record_of(0, sequence=4))
    assert refusal.value.stored_sequence == 5
    with pytest.raises(OutdatedRecord):
        put(table, record_of(0, sequence=5, endpoint="other:1"))
    assert put(table, record_of(0, sequence=6, endpoint="new:1"))
    assert [record.endpoints for record in table.records()] == [("new:1",)]


def test_put_refuses_an_expiry_in_the_past_or_too_far_ahead() -> None:
    table = empty()
    for expires_at_s in (NOW_S, NOW_S - 1, NOW_S + 5_001):
        with pytest.raises(RecordRefused, match="expiresAt"):
            put(table, record_of(0, expires_at_s=expires_at_s))
    assert put(table, record_of(0, expires_at_s=NOW_S + 5_000))
    assert put(table, record_of(1, expires_at_s=NOW_S + 1))


def test_host_with_many_keys_evicts_only_its_own_records() -> None:
    table = empty()
    for number, source in ((3, "a"), (4, "b"), *((number, "flood") for number in range(5, 11))):
        table.put(record_document(record_of(number)), now_s=NOW_S, source=source)
    assert {record.address for record in table.records()} == {KEYS[number].address for number in (3, 4, 9, 10)}


def test_expired_record_is_kept() -> None:
    table = empty()
    put(table, record_of(0, expires_at_s=NOW_S + 1))
    table.put(record_document(record_of(1, expires_at_s=NOW_S + 3_000)), now_s=NOW_S + 2_000)
    assert {record.address for record in table.records()} == {KEYS[0].address, KEYS[1].address}
    again = empty()
    again.load(table.document())
    assert len(again) == 2


def test_a_forged_record_is_refused() -> None:
    with pytest.raises(InvalidRecord):
        put(empty(), replace(record_of(0), endpoints=("evil:1",)))


numbers = st.tuples(st.integers(0, len(KEYS) - 1), st.integers(1, 4))


@given(st.lists(numbers, max_size=60), st.integers(0, 5))
def test_table_matches_a_reference_model(puts: list[tuple[int, int]], open_seats: int) -> None:
    """Each reserved address keeps its newest record. Of the other addresses, the most recently updated are kept."""
    table = empty(open_seats=open_seats)
    newest: dict[int, int] = {}
    outsiders: list[int] = []
    for number, sequence in puts:
        is_reserved = number < 3
        try:
            put(table, record_of(number, sequence=sequence))
        except OutdatedRecord:
            assert newest[number] > sequence
            continue
        except RecordRefused:
            assert not is_reserved
            assert open_seats == 0
            continue
        if newest.get(number, 0) != sequence and not is_reserved:
            outsiders = [other for other in outsiders if other != number] + [number]
            for gone in outsiders[: max(0, len(outsiders) - open_seats)]:
                del newest[gone]
            outsiders = outsiders[-open_seats:]
        newest[number] = sequence
    assert {record.address: record.sequence for record in table.records()} == {
        KEYS[number].address: sequence for number, sequence in newest.items()
    }
    kept = table.records()
    assert [record.address in RESERVED for record in kept] == sorted(
        (record.address in RESERVED for record in kept), reverse=True
    )


def test_table_round_trips_through_json() -> None:
    table = empty()
    for number in range(6):
        put(table, record_of(number))
    again = empty()
    again.load(json.loads(json.dumps(table.document())))
    assert again.document() == table.document()


def test_a_foreign_or_forged_table_is_refused() -> None:
    good = empty().document()
    forged = record_document(replace(record_of(0), endpoints=("evil:1",)))
    foreign: tuple[object, ...] = (
        None,
        [],
        good | {"version": 2},
        good | {"genesisHash": "0x"},
        good | {"records": {}},
        good | {"records": [forged]},
    )
    for document in foreign:
        with pytest.raises(InvalidRecordTable):
            empty().load(document)


def largest(number: int) -> PeerRecord:
    """A record whose fields all have their maximum length, in the characters that take the most bytes in JSON."""
    host = "h" * (HOST_CHARACTERS_MAX - 4) + f"{number:04}"
    return sign_record(
        SigningKey(number.to_bytes(32, "big")),
        DOMAIN,
        endpoints=tuple(f"{host}:{port}" for port in range(65_000, 65_000 + ENDPOINTS_MAX)),
        sequence=U64_MAX,
        expires_at_s=2_000,
        name="\U0001f4a3" * NAME_CHARACTERS_MAX,
        rpc_url="\U0001f4a3" * URL_CHARACTERS_MAX,
    )


def test_full_table_fits_the_response_size_limit_of_nodes() -> None:
    """Even a full table must fit the nodes' size limit. Otherwise, outsiders could make nodes reject the listing."""
    assert len(orjson.dumps(record_document(largest(1)))) < RECORD_DOCUMENT_BYTES_MAX
    (at_most,) = [each.le for each in TableLimitsConfig.model_fields["open_seats"].metadata if hasattr(each, "le")]
    members = [largest(number) for number in range(1, 1 + 100 + 256)]  # validators, and nodes that the operator allows
    reserved = {record.address for record in members}
    table = RecordTable(DOMAIN, reserved=reserved, open_seats=at_most, record_life_s_max=5_000)
    for record in (*members, *map(largest, range(1_000, 1_000 + at_most + 5))):
        put(table, record)
    assert len(table) == len(members) + at_most
    assert len(orjson.dumps(table.document())) < RESPONSE_BYTES_MAX
    assert {record.address for record in table.records()[: len(members)]} == reserved
