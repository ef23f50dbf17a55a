"""Tests EVM contracts in the ledger: deployment, calls, gas limits, and which accounts may deploy."""

from dataclasses import replace
from typing import Any

import pytest

from chain.block import Block
from chain.calls import AccountOverride, CallMessage, CallRefused, call, estimate_gas
from chain.errors import InvalidBlock, InvalidTransaction
from chain.evm import settings
from chain.evm.calls import created_address
from chain.evm.machine import destinations_key
from chain.evm.settings import EvmSettings
from chain.evm.transaction import GAS_LIMIT_MAX
from chain.execution import build_block
from chain.genesis import GenesisError, build_genesis, genesis_document, parse_genesis
from chain.receipt import TransactionReceipt
from chain.signing import SigningKey
from chain.transaction import Transaction
from tests.support.chain.assembler import assemble, creation_of
from tests.support.chain.memory_chain import (
    ABIS,
    ANCHORS,
    ELECTIONS,
    GATEWAY,
    GENESIS,
    NON_MEMBER,
    POOR,
    RICH,
    VALIDATORS_CONTRACT,
    Chain,
    apply_block,
    word,
)

GAS = 200_000
COUNTER = assemble("0 SLOAD 1 ADD DUP1 0 SSTORE DUP1 0 MSTORE 7 32 0 LOG1 32 0 RETURN")
SPINNER = assemble("again: @again JUMP")
WITH_CODE = replace(GENESIS, evm=EvmSettings())


def create(chain: Chain, code: bytes, key: SigningKey = RICH, gas: int = GAS_LIMIT_MAX) -> bytes:
    """Create a contract with this code, and return its address."""
    nonce = chain.state().nonce(key.address)
    (receipt,) = chain.take([chain.sign(key, b"", creation_of(code), gas_limit=gas)])
    assert receipt.succeeded
    address = created_address(key.address, nonce)
    assert chain.state().code(address) == code
    return address


def run(chain: Chain, to: bytes, data: bytes = b"", key: SigningKey = POOR, gas: int = GAS) -> TransactionReceipt:
    (receipt,) = chain.take([chain.sign(key, to, data, gas_limit=gas)])
    return receipt


def ask(chain: Chain, to: bytes, data: bytes = b"", **more: object) -> CallMessage:
    return CallMessage(sender=POOR.address, to=to, data=data, **{"gas": GAS_LIMIT_MAX} | more)  # type: ignore[arg-type]


def refusal_of(chain: Chain, transaction: Transaction) -> str:
    """The reason why a block cannot contain the transaction."""
    assert chain.take([transaction]) == ()
    ((_, refusal),) = chain.dropped
    return str(refusal)


def test_a_contract_is_created_called_and_keeps_what_it_stores() -> None:
    chain = Chain(WITH_CODE)
    counter = create(chain, COUNTER)
    for count in (1, 2):
        receipt = run(chain, counter)
        assert receipt.succeeded
        assert receipt.event_logs[0][:2] == (counter, (word(7),))
        assert chain.state().storage(counter, 0) == count
    assert call(chain.database, chain.head, ask(chain, counter), chain.domain).output == word(3)
    assert chain.state().storage(counter, 0) == 2


def test_genesis_without_the_evm_field_has_no_evm() -> None:
    plain = Chain()
    assert not plain.state().has_code(settings.HISTORY)
    assert "psephos up --evm" in refusal_of(plain, plain.sign(RICH, b"", creation_of(COUNTER)))


def test_an_endless_loop_stops_at_the_evm_gas_budget() -> None:
    """An endless loop gets only CONTRACT_GAS, even if the transaction's gas limit and the block's gas are higher."""
    chain = Chain(WITH_CODE)
    spinner = create(chain, SPINNER)
    receipt = run(chain, spinner, gas=GAS_LIMIT_MAX)
    assert not receipt.succeeded
    assert receipt.cumulative_gas_used == 21_000 + settings.CONTRACT_GAS


def test_the_transactions_of_a_block_share_one_evm_gas_budget() -> None:
    chain = Chain(WITH_CODE)
    spinner = create(chain, SPINNER)
    sent = [chain.sign(key, spinner, gas_limit=GAS_LIMIT_MAX) for key in (RICH, POOR, NON_MEMBER)]
    anchor = chain.sign(GATEWAY, ANCHORS, ABIS[ANCHORS].encode_call("anchor", word(1), word(2), 3, ""), gas_limit=10**6)
    # The first call uses up the block's EVM gas budget. The anchor still fits, because it calls a native contract.
    assert len(chain.take([*sent, anchor])) == 2
    assert len(chain.take(sent[1:])) == 1
    assert len(chain.take(sent[2:])) == 1
    assert not chain.dropped


@pytest.mark.parametrize("gas_limit", [3_000_000, 9_000_000, GAS_LIMIT_MAX])
def test_cheap_calls_share_a_block_whatever_their_gas_limit(gas_limit: int) -> None:
    chain = Chain(WITH_CODE)
    counter = create(chain, COUNTER)
    large = [chain.sign(key, b"", creation_of(b"\0" * 24_576), gas_limit=gas_limit) for key in (RICH, GATEWAY)]
    sent = [chain.sign(POOR, counter, gas_limit=gas_limit, ahead=ahead) for ahead in range(40)]
    if gas_limit > 3_000_000:  # two large contracts take most of the gas for storing code
        sent = large + sent
    assert [receipt.succeeded for receipt in chain.take(sent)] == [True] * len(sent)
    assert chain.state().storage(counter, 0) == 40


def test_a_proposer_runs_only_one_transaction_in_vain() -> None:
    """After a cheap call, no endless loop fits. The first one has to run to show this, and leaves no trace."""
    chain = Chain(replace(WITH_CODE, evm=EvmSettings(GAS)))
    counter, spinner = create(chain, COUNTER), create(chain, assemble("1 0 SSTORE again: @again JUMP"))
    cheap = [chain.sign(RICH, counter, gas_limit=limit, ahead=ahead) for ahead, limit in enumerate((10**6, 50_000))]
    loops = [chain.sign(key, spinner, gas_limit=10**6) for key in (POOR, NON_MEMBER, GATEWAY)]

    def build(*sent: Transaction) -> tuple[Block, int]:
        ticks: list[None] = []
        built = build_block(
            chain.database, chain.head, sent, miner=chain.validators[0], timestamp=0, genesis=chain.genesis,
            domain=chain.domain, on_tick=lambda: ticks.append(None),
        )  # fmt: skip
        assert not built.dropped
        return built.executed.block, len(ticks)

    block, work = build(cheap[0], *loops, cheap[1])
    assert block == build(*cheap)[0]
    assert block.transactions == tuple(cheap)
    assert work == build(loops[0])[1] > 0
    assert build(*loops)[1] == work, "a block without any gas left tries nothing"


@pytest.mark.parametrize(
    ("first", "then", "words"),
    [
        ([creation_of(COUNTER)], SPINNER, "tx gas 2000000, EVM gas left in the block 19"),
        ([SPINNER], b"\0", "EVM gas left in the block 0"),
        ([creation_of(b"\0" * 24_576)] * 3, creation_of(b"\0" * 24_576), "gas left for storing code 2031616"),
    ],
    ids=["computing", "nothing left", "storing code"],
)
def test_a_block_over_an_evm_gas_budget_is_invalid(first: list[bytes], then: bytes, words: str) -> None:
    """The block is valid except that its last transaction exceeds a budget. The error names that budget."""
    chain, greedy = Chain(WITH_CODE), Chain(WITH_CODE)
    sent = [chain.sign(RICH, b"", code, gas_limit=9_000_000, ahead=ahead) for ahead, code in enumerate([*first, then])]
    assert len(greedy.take(sent)) == len(first)
    more = Block(greedy.head, tuple(sent))
    with pytest.raises(InvalidBlock, match=f"gas limit reached: .*{words}"):
        apply_block(
            chain.database, chain.head, more, genesis=chain.genesis, domain=chain.domain, validators=chain.validators
        )


def test_largest_contract_deploys_and_code_over_the_block_budget_waits() -> None:
    chain = Chain(WITH_CODE)
    large = b"\x5b" * 24_576
    assert create(chain, large)
    sent = [chain.sign(key, b"", creation_of(large), gas_limit=8_000_000) for key in (RICH, POOR, NON_MEMBER, GATEWAY)]
    count = len(chain.take(sent))
    assert 1 <= count < 4
    assert len(chain.take(sent[count:])) >= 1


def test_only_listed_deployers_create_contracts_directly_or_through_a_proxy() -> None:
    chain = Chain(replace(WITH_CODE, evm=EvmSettings(deployers=(RICH.address,))))
    assert create(chain, COUNTER)
    assert "authorized to create" in refusal_of(chain, chain.sign(POOR, b"", creation_of(COUNTER), gas_limit=GAS))
    salted = word(0) + creation_of(COUNTER)
    assert run(chain, settings.DEPLOYER_PROXY, salted, key=RICH, gas=10**6).succeeded
    assert not run(chain, settings.DEPLOYER_PROXY, word(1) + salted[32:], key=POOR, gas=10**6).succeeded


def test_evm_transaction_errors_name_the_violated_limit() -> None:
    chain = Chain(WITH_CODE)
    counter = create(chain, COUNTER)
    assert "gas limit too high" in refusal_of(chain, chain.sign(RICH, counter, gas_limit=GAS_LIMIT_MAX + 1))
    assert "max initcode size" in refusal_of(chain, chain.sign(RICH, b"", b"\0" * 49_153, gas_limit=GAS_LIMIT_MAX))
    assert "floor data gas" in refusal_of(chain, chain.sign(RICH, counter, b"\1" * 1_000, gas_limit=40_000))


def test_contracts_can_read_earlier_block_hashes() -> None:
    chain = Chain(WITH_CODE)
    asker = create(chain, assemble("0 CALLDATALOAD BLOCKHASH 0 MSTORE 32 0 RETURN"))
    chain.take()
    for height in (0, 1, 2):
        found = call(chain.database, chain.head, ask(chain, asker, word(height)), chain.domain).output
        assert found == (chain.blocks[height].hash if height < chain.head.number else word(0))
    old = call(chain.database, chain.head, ask(chain, settings.HISTORY, word(1)), chain.domain)
    assert old.output == chain.blocks[1].hash


def test_an_empty_block_changes_no_state_and_the_history_contract_still_knows_it() -> None:
    chain = Chain(WITH_CODE)
    for _ in range(3):
        chain.take()
    assert {block.header.state_root for block in chain.blocks} == {chain.head.state_root}
    for height in range(4):
        found = call(chain.database, chain.head, ask(chain, settings.HISTORY, word(height)), chain.domain)
        assert (found.succeeded, found.output) == ((True, chain.blocks[height].hash) if height < 3 else (False, b""))


@pytest.mark.parametrize("number", [1, 2, 8_191, 8_192, 8_193, 20_000])
def test_the_slots_of_the_history_contract_are_those_of_eip_2935(number: int) -> None:
    written = {height % 8_191: height for height in range(number)}
    assert all(settings.history_height(slot, number) == written.get(slot) for slot in range(8_193))


def test_gas_estimate_suffices_for_nested_calls_and_creations() -> None:
    chain = Chain(WITH_CODE)
    counter = create(chain, COUNTER)
    middle = create(
        chain, assemble(f"0 0 0 0 0 {int.from_bytes(counter, 'big')} GAS CALL @on JUMPI 0 0 REVERT on: STOP")
    )
    outer = create(chain, assemble(f"0 0 0 0 0 {int.from_bytes(middle, 'big')} GAS CALL @on JUMPI 0 0 REVERT on: STOP"))
    for to, data in (
        (counter, b""),
        (middle, b""),
        (outer, b""),
        (b"", creation_of(COUNTER)),
        (b"", creation_of(b"\1" * 9_999)),
    ):
        gas = estimate_gas(chain.database, chain.head, ask(chain, to, data), chain.domain)
        receipt = run(chain, to, data, gas=gas)
        assert receipt.succeeded
        assert gas < 1.1 * receipt.cumulative_gas_used + 3_000


def test_calls_report_failure_reasons_and_accept_state_overrides() -> None:
    chain = Chain(WITH_CODE)
    spinner, counter = create(chain, SPINNER), create(chain, COUNTER)
    with pytest.raises(CallRefused) as refusal:
        estimate_gas(chain.database, chain.head, ask(chain, spinner), chain.domain)
    assert refusal.value.reason.startswith("out of gas: this network gives contract code at most 2000000 gas")
    assert call(chain.database, chain.head, ask(chain, spinner, gas=GAS), chain.domain).reason == "out of gas"
    overrides = {counter: AccountOverride(slots={0: 41})}
    assert call(chain.database, chain.head, ask(chain, counter, overrides=overrides), chain.domain).output == word(42)
    run(chain, counter)
    overrides = {counter: AccountOverride(storage={1: 5})}
    assert call(chain.database, chain.head, ask(chain, counter, overrides=overrides), chain.domain).output == word(1)


def test_call_with_an_access_list_uses_the_gas_of_the_same_transaction() -> None:
    chain = Chain(WITH_CODE)
    counter = create(chain, COUNTER)
    access_list: Any = ((counter, (word(0),)),)
    called = call(chain.database, chain.head, ask(chain, counter, access_list=access_list), chain.domain)
    (receipt,) = chain.take([chain.sign(POOR, counter, gas_limit=GAS, access_list=access_list)])
    assert called.gas_used == receipt.cumulative_gas_used


@pytest.mark.parametrize("code", ["native", "", "0 0 0 0 1 99 GAS CALL", "99 SELFDESTRUCT"])
def test_call_is_refused_if_an_overridden_balance_overflows(code: str) -> None:
    chain = Chain(WITH_CODE)
    full = ELECTIONS if code == "native" else (99).to_bytes(20, "big")
    to = full if code in ("native", "") else create(chain, assemble(code))
    overrides = {POOR.address: AccountOverride(balance=1), full: AccountOverride(balance=2**256 - 1)}
    for simulate in (call, estimate_gas):
        with pytest.raises(InvalidTransaction, match=f"balance overflow: .* 0x{full.hex()}"):
            simulate(chain.database, chain.head, ask(chain, to, value=1, overrides=overrides), chain.domain)


@pytest.mark.parametrize("code", [SPINNER, assemble("again: 0 0 0 0 0 99 GAS CALL POP @again JUMP")])
def test_timeout_in_on_tick_aborts_running_code(code: bytes) -> None:
    """If `on_tick` raises a timeout, a read-only call fails, and a proposer drops the running transaction."""
    chain = Chain(WITH_CODE)
    spinner = create(chain, code)

    def on_tick() -> None:
        raise InvalidTransaction("execution timeout")

    with pytest.raises(InvalidTransaction, match="timeout"):
        call(chain.database, chain.head, ask(chain, spinner), chain.domain, on_tick)
    sent = [chain.sign(POOR, spinner, gas_limit=GAS), chain.sign(RICH, spinner, gas_limit=GAS)]
    built = build_block(
        chain.database, chain.head, sent, miner=chain.validators[0], timestamp=0, genesis=chain.genesis,
        domain=chain.domain, on_tick=on_tick,
    )  # fmt: skip
    assert [transaction for transaction, _ in built.dropped] == sent
    assert built.executed.block == chain.build(()).block


def test_call_with_value_above_the_balance_is_refused() -> None:
    chain = Chain(WITH_CODE)
    with pytest.raises(InvalidTransaction, match="insufficient funds"):
        call(chain.database, chain.head, ask(chain, b"", value=10**30), chain.domain)


def test_evm_settings_are_parsed_validated_and_change_the_genesis_hash() -> None:
    for evm in (EvmSettings(), EvmSettings(gas=10**6, deployers=(RICH.address,)), EvmSettings(deployers=())):
        genesis = replace(WITH_CODE, evm=evm)
        assert parse_genesis(genesis_document(genesis)).evm == evm
    hashes = {build_genesis(replace(WITH_CODE, evm=evm)).block.hash for evm in (None, EvmSettings(), EvmSettings(9**6))}
    assert len(hashes) == 3
    document = genesis_document(WITH_CODE)
    wrong: object
    for wrong in (True, {"gas": 5}, {"gas": 1 << 25}, {"deployer": []}, {"deployers": ["0x12"]}):
        with pytest.raises(GenesisError, match=r"evm|deployers"):
            parse_genesis(document | {"evm": wrong})


def test_evm_contracts_can_read_native_contracts_but_not_write_to_them() -> None:
    """A contract can even read an anchor added earlier in the same block, before the anchor log has been written."""
    chain = Chain(WITH_CODE)
    code = assemble(
        "32 CALLDATASIZE SUB 32 0 CALLDATACOPY 0 0 32 CALLDATASIZE SUB 0 0 0 CALLDATALOAD GAS CALL @good JUMPI "
        "RETURNDATASIZE 0 0 RETURNDATACOPY RETURNDATASIZE 0 REVERT good: "
        "RETURNDATASIZE 0 0 RETURNDATACOPY 32 RETURNDATASIZE SUB 0 SSTORE 0 MLOAD 1 SSTORE RETURNDATASIZE 0 RETURN"
    )
    reader = create(chain, code)

    def passed_on(to: bytes, name: str, *arguments: object) -> bytes:
        return to.rjust(32, b"\0") + ABIS[to].encode_call(name, *arguments)

    anchor = chain.sign(GATEWAY, ANCHORS, ABIS[ANCHORS].encode_call("anchor", word(1), word(2), 3, ""))
    asked = chain.sign(POOR, reader, passed_on(ANCHORS, "anchorOf", word(1)), gas_limit=GAS)
    assert all(receipt.succeeded for receipt in chain.take([anchor, asked]))
    assert chain.state().storage(reader, 1) == 1
    views: list[tuple[bytes, str, tuple[object, ...]]] = [
        (ANCHORS, "anchorOf", (word(1),)),
        (VALIDATORS_CONTRACT, "isGateway", (GATEWAY.address,)),
        (ELECTIONS, "electionCount", ()),
    ]
    for to, name, arguments in views:
        found = call(chain.database, chain.head, ask(chain, reader, passed_on(to, name, *arguments)), chain.domain)
        assert found.output == chain.run(to, name, *arguments).output
    writes: list[tuple[str, tuple[object, ...]]] = [("anchor", (word(5), word(2), 3, "")), ("anchors", (0, 9))]
    for name, arguments in writes:
        data = passed_on(ANCHORS, name, *arguments)
        refused = call(chain.database, chain.head, ask(chain, reader, data), chain.domain)
        assert not refused.succeeded
        assert ABIS[ANCHORS].decode_error(refused.output) == ("ReadOnly", (ABIS[ANCHORS].functions[name].id,))
    malformed = passed_on(ANCHORS, "anchorOf", word(1))[:-1]
    refused = call(chain.database, chain.head, ask(chain, reader, malformed), chain.domain)
    assert ABIS[ANCHORS].decode_error(refused.output) == ("InvalidCalldata", ("",)), "a contract could store our text"


def test_genesis_gives_accounts_code_and_storage() -> None:
    at = "cA11bde05977b3631167028862bE2a173976CA11"  # geth writes addresses without 0x
    alloc = {
        at: {"code": "0x" + COUNTER.hex(), "storage": {"0x00": "0x29"}, "nonce": "0x1", "balance": "7"},
        "0x" + POOR.address.hex(): {"nonce": 5},
    }
    genesis = parse_genesis(genesis_document(WITH_CODE) | {"alloc": alloc})
    assert parse_genesis(genesis_document(genesis)) == genesis
    chain, counter = Chain(genesis), bytes.fromhex(at)
    assert run(chain, counter).succeeded
    state = chain.state()
    assert (state.storage(counter, 0), state.nonce(counter), state.balance(counter)) == (42, 1, 7)
    assert state.nonce(POOR.address) == 6
    assert state.record(destinations_key(state.account(counter).code_hash)) is not None, "calls need not scan the code"


@pytest.mark.parametrize(
    ("address", "entry", "words"),
    [
        (POOR.address, {"code": "0x0"}, "code' is '0x0'"),
        (POOR.address, {"code": "0xef0100"}, "not ef"),
        (POOR.address, {"code": "0x" + "00" * 24_577}, "up to 24576 bytes"),
        (POOR.address, {"storage": {"0x1": "0x1"}}, "storage, but no code"),
        (POOR.address, {"code": "0x00", "storage": {"0x1": 1}}, "storage' has 1"),
        (POOR.address, {"code": "0x00", "storage": {"0x1": "0x1", "0x01": "0x2"}}, "more than once"),
        (POOR.address, {"secretKey": "0x00"}, "some of 'balance'"),
        (VALIDATORS_CONTRACT, {"code": "0x00", "storage": {"0x0": "0x1"}}, "native or precompiled"),
        (word(8)[12:], {"code": "0x00"}, "native or precompiled"),
        (settings.HISTORY, {"code": "0x00"}, "standard contract"),
    ],
)
def test_genesis_refuses_accounts_that_would_not_work(address: bytes, entry: dict[str, Any], words: str) -> None:
    with pytest.raises(GenesisError, match=f"'alloc.0x{address.hex()}.*{words}"):
        parse_genesis(genesis_document(WITH_CODE) | {"alloc": {"0x" + address.hex(): entry}})
