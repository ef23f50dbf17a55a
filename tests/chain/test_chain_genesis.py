"""Tests how genesis documents are written, read and validated, and that every field affects the hash of block 0."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.domain import RecoveryPoint
from chain.genesis import Genesis, GenesisError, build_genesis, domain_of, genesis_document, parse_genesis
from chain.state import State
from merkle.keccak import keccak256
from tests.support.chain.memory_chain import ANCHORS, GENESIS, KEYS, POOR, RICH, VALIDATORS

addresses = st.binary(min_size=19, max_size=19).map(lambda data: b"\1" + data)
address_sets = st.sets(addresses, max_size=5).map(lambda items: tuple(sorted(items)))
geneses = st.builds(
    Genesis,
    chain_id=st.integers(1, 2**53 - 1),
    timestamp=st.integers(0, 2**64 - 1),
    validators=st.sets(addresses, min_size=1, max_size=5).map(lambda items: tuple(sorted(items))),
    gateways=address_sets,
    gas_limit=st.integers(10**8, 2**53 - 1),
    block_bytes_max=st.integers((1 << 20) + 4096, 1 << 26),
    alloc=st.dictionaries(addresses, st.integers(1, 2**250), max_size=5),
    anyone_creates_elections=st.booleans(),
    accounts=st.none() | address_sets,
    names=st.dictionaries(addresses, st.text(min_size=1, max_size=64), max_size=3),
)


@pytest.mark.slow
@given(geneses)
def test_genesis_survives_a_json_round_trip(genesis: Genesis) -> None:
    document = json.loads(json.dumps(genesis_document(genesis)))
    assert parse_genesis(document) == genesis


@settings(max_examples=30, deadline=None)
@given(geneses, geneses)
def test_different_networks_have_different_genesis_hashes(one: Genesis, other: Genesis) -> None:
    differ = replace(one, names={}) != replace(other, names={})
    assert (build_genesis(one).block.hash != build_genesis(other).block.hash) == differ


@pytest.mark.parametrize(
    "change",
    [
        {"chain_id": 7771},
        {"timestamp": 1},
        {"gas_limit": GENESIS.gas_limit + 1},
        {"block_bytes_max": GENESIS.block_bytes_max + 1},
        {"validators": VALIDATORS[:2]},
        {"gateways": ()},
        {"alloc": {RICH.address: 1}},
        {"anyone_creates_elections": True},
        {"accounts": ()},
        {"accounts": (RICH.address,)},
    ],
)
def test_each_genesis_field_changes_the_genesis_hash(change: dict[str, Any]) -> None:
    assert build_genesis(replace(GENESIS, **change)).block.hash != build_genesis(GENESIS).block.hash


def test_genesis_block_has_the_expected_header_and_balances() -> None:
    executed = build_genesis(GENESIS)
    header = executed.block.header
    assert (header.number, header.parent_hash, header.miner) == (0, bytes(32), bytes(20))
    assert header.extra_data == keccak256(b"".join(VALIDATORS))
    assert executed.next_validators == VALIDATORS
    state = State(executed.writes, header.state_root)
    assert {address: state.balance(address) for address in GENESIS.alloc} == GENESIS.alloc
    assert domain_of(GENESIS).genesis_hash == header.hash
    # If this hash changes, nodes no longer recognise existing networks: change it only on purpose.
    first = domain_of(replace(GENESIS, rules=1)).genesis_hash
    assert first.hex() == "e4255d28c5ad9d5c152c06e86d52c62e0f3c1ed34ee7955f6c20c78041645b27"


def test_genesis_accepts_numbers_in_geth_format() -> None:
    document = genesis_document(GENESIS) | {"chainId": "0x1e5a", "timestamp": str(GENESIS.timestamp)}
    assert parse_genesis(document) == GENESIS
    assert parse_genesis({"chainId": 7770, "validators": ["0x" + VALIDATORS[0].hex()]}).gas_limit == 2_000_000_000


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"chainID": 1}, "'chainID' is unknown"),
        ({"chainId": 0}, "'chainId' is 0; expected a number from 1 to"),
        ({"chainId": True}, "'chainId' is True"),
        ({"chainId": "1_0"}, "'chainId' is '1_0'"),
        ({"chainId": None}, "'chainId' is None"),
        ({"timestamp": -1}, "'timestamp' is -1"),
        ({"timestamp": "0xzz"}, "'timestamp' is '0xzz'"),
        ({"gasLimit": 1000}, "'gasLimit' is 1000"),
        ({"blockBytesMax": 1}, "'blockBytesMax' is 1"),
        ({"validators": []}, "'validators' is empty"),
        ({"validators": "0x"}, "'validators' is '0x'"),
        ({"validators": ["0x12"]}, "'validators': expected an address, 0x and 40 hex digits, not '0x12'"),
        ({"validators": ["0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee"]}, "wrong checksum (EIP-55)"),
        ({"validators": ["0x" + "1 " * 20]}, "expected an address"),
        ({"validators": ["0x" + POOR.address.hex()] * 2}, "more than once"),
        ({"gateways": ["0x" + ANCHORS.hex()]}, "a native contract; expected an account"),
        ({"gateways": ["0x" + bytes((n + 1,) * 20).hex() for n in range(65)]}, "up to 64"),
        ({"alloc": []}, "'alloc' is []"),
        ({"alloc": {"x": {"balance": 1}}}, "'alloc': expected an address, 0x and 40 hex digits, not 'x'"),
        ({"alloc": {"0x" + POOR.address.hex(): 5}}, "expected {\"balance\": wei}"),
        ({"alloc": {"0x" + POOR.address.hex(): {"balance": -5}}}, "balance' is -5"),
        ({"alloc": {"0x" + text: {"balance": 1} for text in ("ab" * 20, "AB" * 20)}}, "more than once"),
        ({"alloc": {"0x" + key.address.hex(): {"balance": hex(2**255)} for key in KEYS[:2]}}, "adds up to 2^256"),
        ({"anyoneCreatesElections": 1}, "'anyoneCreatesElections' is 1"),
        ({"names": {"0x" + POOR.address.hex(): ""}}, "'names.0x"),
        ({"names": 7}, "'names' is 7"),
        ({"recoveries": {"height": 1}}, "'recoveries' is {"),
        ({"recoveries": [{"height": 1}]}, "expected 'height' and 'timestamp'"),
        ({"recoveries": [{"height": -1, "timestamp": 5}]}, "'recoveries.0.height' is -1"),
        ({"recoveries": [{"height": 1, "timestamp": 1_700_000_000_000}]}, "'recoveries.0.timestamp' is 17"),
    ],
)  # fmt: skip
def test_genesis_errors_name_the_field_the_value_and_what_was_expected(change: dict[str, object], text: str) -> None:
    with pytest.raises(GenesisError, match="genesis field ") as error:
        parse_genesis(genesis_document(GENESIS) | change)
    assert text in str(error.value)


def test_recovery_points_reach_the_domain_but_do_not_change_the_network() -> None:
    later, earlier = {"height": 3, "timestamp": 90}, {"height": 7, "timestamp": 50}
    recovered = parse_genesis(genesis_document(GENESIS) | {"recoveries": [earlier, later, earlier]})
    assert parse_genesis(genesis_document(recovered)) == recovered
    assert domain_of(recovered).recoveries == (RecoveryPoint(3, 90), RecoveryPoint(7, 50))
    assert domain_of(recovered) == domain_of(GENESIS)
    assert "recoveries" not in genesis_document(GENESIS), "older programs refuse the field"


def test_trustees_and_ballots_min_change_the_genesis_hash() -> None:
    plain = GENESIS
    chosen = replace(plain, trustees=VALIDATORS, trustees_threshold=2, ballots_min=1)
    assert parse_genesis(json.loads(json.dumps(genesis_document(chosen)))) == chosen
    variants = [plain, chosen, replace(chosen, trustees_threshold=3), replace(chosen, ballots_min=2)]
    assert len({build_genesis(genesis).block.hash for genesis in variants}) == len(variants)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"trustees": []}, "expected 'members' and 'threshold'"),
        ({"trustees": {"members": ["0x" + "11" * 20], "threshold": 2}}, "the threshold must be 1 to 1"),
        ({"trustees": {"members": ["0x" + "11" * 20, "0x" + "22" * 20], "threshold": 1}}, "must be 2 to 2"),
        ({"ballotsMin": 0}, "from 1 to"),
    ],
)
def test_invalid_trustee_settings_are_refused(change: dict[str, Any], expected: str) -> None:
    chosen = replace(GENESIS, trustees=VALIDATORS, trustees_threshold=2)
    with pytest.raises(GenesisError, match=expected):
        parse_genesis(genesis_document(chosen) | change)
