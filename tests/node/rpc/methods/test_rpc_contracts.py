"""Contracts over JSON-RPC: creation, calls and their revert reasons, gas estimates, state overrides and traces."""

import asyncio
import hashlib
import time
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise
from typing import Any

import httpx
import pytest
from eth_abi.abi import encode

from chain.errors import InvalidTransaction
from chain.evm.settings import EvmSettings
from node.rpc.jsonrpc import RpcError
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.server import RpcServer
from tests.support.chain.assembler import assemble, creation_of
from tests.support.chain.memory_chain import ABIS, ANCHORS, word
from tests.support.node.lone_node import ALICE, BOB, GATEWAY_KEY, Caller, LoneNode, RpcFailure

REASON = b"\x08\xc3\x79\xa0" + encode(["string"], ["has voted"])
COUNTER = assemble("0 SLOAD 1 ADD DUP1 0 SSTORE 0 MSTORE 32 0 RETURN")
REFUSER = assemble(
    " ".join(
        f"{int.from_bytes(REASON[at : at + 32].ljust(32, bytes(1)), 'big')} {at} MSTORE" for at in range(0, 100, 32)
    )
    + f" {len(REASON)} 0 REVERT"
)
SPINNER = assemble("again: @again JUMP")


@pytest.fixture
def has_evm() -> bool:
    return True


@pytest.fixture
async def node(has_evm: bool) -> LoneNode:
    return LoneNode(evm=EvmSettings() if has_evm else None)


@pytest.fixture
def limits() -> Limits:
    return Limits(code_timeout_s=60, call_timeout_s=90, reading_share=1)


async def create(rpc: Caller, node: LoneNode, code: bytes) -> str:
    """Create a contract; return its address from the receipt."""
    transaction = node.sign(ALICE, b"", creation_of(code))
    node.include(transaction)
    receipt = await rpc("eth_getTransactionReceipt", "0x" + transaction.hash.hex())
    address: str = receipt["contractAddress"]
    assert await rpc("eth_getCode", address, "latest") == "0x" + code.hex()
    return address


def calls(timeout: str | None = None, **options: bool) -> dict[str, Any]:
    return {"tracer": "callTracer", "tracerConfig": options, "timeout": timeout}


def address_of(number: int) -> str:
    return f"0x{number:040x}"


def transact(node: LoneNode, to: str, data: bytes = b"", **fields: Any) -> str:
    """Make a block of one transaction; return the transaction's hash."""
    sent = node.sign(BOB, bytes.fromhex(to[2:]), data, **fields)
    node.include(sent)
    return "0x" + sent.hash.hex()


async def failure(rpc: Caller, method: str, *params: Any) -> RpcFailure:
    with pytest.raises(RpcFailure) as caught:
        await rpc(method, *params)
    return caught.value


async def test_calls_estimates_and_overrides(rpc: Caller, node: LoneNode) -> None:
    counter = await create(rpc, node, COUNTER)
    assert int(await rpc("eth_call", {"to": counter}, "latest"), 16) == 1
    slot = {"stateDiff": {"0x" + "00" * 32: "0x" + "07".zfill(64)}}
    assert int(await rpc("eth_call", {"to": counter}, "latest", {counter: slot}), 16) == 8
    assert (
        int(
            await rpc(
                "eth_call", {"to": "0x" + "12" * 20}, "latest", {"0x" + "12" * 20: {"code": "0x" + COUNTER.hex()}}
            ),
            16,
        )
        == 1
    )
    gas = int(await rpc("eth_estimateGas", {"to": counter, "from": "0x" + BOB.address.hex()}), 16)
    node.include(node.sign(BOB, bytes.fromhex(counter[2:]), gas_limit=gas))
    assert int(await rpc("eth_getStorageAt", counter, "0x0", "latest"), 16) == 1
    created = await rpc(
        "eth_estimateGas", {"from": "0x" + BOB.address.hex(), "data": "0x" + creation_of(COUNTER).hex()}
    )
    assert int(created, 16) > 53_000


async def test_revert_error_includes_the_decoded_reason(rpc: Caller, node: LoneNode) -> None:
    refuser = await create(rpc, node, REFUSER)
    for method in ("eth_call", "eth_estimateGas"):
        refusal = await failure(rpc, method, {"to": refuser})
        assert (refusal.code, refusal.message, refusal.data) == (
            3,
            "execution reverted: has voted",
            "0x" + REASON.hex(),
        )


@pytest.mark.slow
@pytest.mark.parametrize("limits", [Limits(code_timeout_s=0.5)])
async def test_endless_call_runs_out_of_gas_or_times_out(rpc: Caller, node: LoneNode) -> None:
    spinner = await create(rpc, node, SPINNER)
    assert "out of gas" in (await failure(rpc, "eth_call", {"to": spinner, "gas": "0x20000"})).message
    assert "0.5 s (see code_timeout_s" in (await failure(rpc, "eth_call", {"to": spinner})).message
    assert "timed out" in (await failure(rpc, "debug_traceCall", {"to": spinner}, "latest", calls("1h"))).message
    assert await rpc("eth_blockNumber") == "0x1"


@pytest.mark.parametrize("limits", [Limits(code_gas_max=90_000, code_timeout_s=60)])
async def test_a_call_that_runs_out_of_gas_names_the_limit_and_its_setting(rpc: Caller, node: LoneNode) -> None:
    spinner = await create(rpc, node, SPINNER)
    proxy = await create(rpc, node, assemble(f"0 0 0 0 {spinner} GAS DELEGATECALL 0 0 REVERT"))
    for call in ({"to": spinner}, {"to": proxy}, {"to": spinner, "gas": hex(10**7)}):
        message = (await failure(rpc, "eth_call", call)).message
        assert "the limit is 90000 (see code_gas_max in [rpc.limits]); in a block, code gets 2000000" in message
    for method in ("eth_call", "eth_estimateGas"):
        message = (await failure(rpc, method, {"to": spinner, "gas": hex(30_000)})).message
        assert message == "out of gas: the limit is 30000 (the request's field 'gas')"
    assert "limit" not in (await failure(rpc, "eth_call", {"data": "0xfe"})).message


async def test_transaction_with_too_high_a_gas_limit_is_refused(rpc: Caller, node: LoneNode) -> None:
    counter = bytes.fromhex((await create(rpc, node, COUNTER))[2:])
    greedy = node.sign(BOB, counter, gas_limit=20_000_000)
    assert "gas limit too high" in (await failure(rpc, "eth_sendRawTransaction", "0x" + greedy.raw.hex())).message


async def test_traces_show_instructions_and_calls(rpc: Caller, operator: Caller, node: LoneNode) -> None:
    counter, refuser = [bytes.fromhex((await create(rpc, node, code))[2:]) for code in (COUNTER, REFUSER)]
    both = assemble(
        f"0 0 0 0 0 {int.from_bytes(counter, 'big')} GAS CALL "
        f"0 0 0 0 {int.from_bytes(refuser, 'big')} GAS STATICCALL STOP"
    )
    caller = bytes.fromhex((await create(rpc, node, both))[2:])
    sent = node.sign(BOB, caller, gas_limit=1_000_000)
    executed = node.include(node.sign(ALICE, counter, gas_limit=100_000), sent)
    gas = executed.receipts[1].cumulative_gas_used - executed.receipts[0].cumulative_gas_used
    sent_hash = "0x" + sent.hash.hex()
    trace = await operator("debug_traceTransaction", sent_hash)
    assert (trace["gas"], trace["failed"]) == (gas, False)
    steps = trace["structLogs"]
    assert [step["op"] for step in steps if step["depth"] == 2][:4] == ["PUSH0", "SLOAD", "PUSH1", "ADD"]
    assert steps[0]["gas"] == 1_000_000 - 21_000
    for before, after in pairwise(steps):
        if before["depth"] == after["depth"] and not before["op"].endswith("CALL"):
            assert before["gas"] - before["gasCost"] == after["gas"]
    stored = next(step for step in steps if step["op"] == "SSTORE")
    assert stored["storage"] == {"0".zfill(64): "2".zfill(64)}  # an earlier call had set the counter to 1

    top = await operator("debug_traceTransaction", sent_hash, {"tracer": "callTracer"})
    assert (top["type"], top["to"], int(top["gasUsed"], 16)) == ("CALL", "0x" + caller.hex(), gas)
    first, second = top["calls"]
    assert (first["type"], int(first["output"], 16)) == ("CALL", 2)
    assert (second["type"], second["error"], second["revertReason"]) == (
        "STATICCALL",
        "execution reverted",
        "has voted",
    )

    asked = await operator("debug_traceCall", {"to": "0x" + refuser.hex()}, "latest", {"disableStack": True})
    assert (asked["failed"], asked["returnValue"]) == (True, "0x" + REASON.hex())
    assert "stack" not in asked["structLogs"][0]
    native = node.sign(BOB, ALICE.address, value=1)
    node.include(native)
    plain = await operator("debug_traceTransaction", "0x" + native.hash.hex(), {"tracer": "callTracer"})
    assert (plain["gasUsed"], plain["value"]) == ("0x5208", "0x1")
    assert (
        "not available"
        in (await failure(operator, "debug_traceCall", {}, "latest", {"tracer": "prestateTracer"})).message
    )


# --- missing features fail by name ---------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("depth", [0, 1, 3])
@pytest.mark.parametrize(("number", "name"), [(8, "ecPairing"), (9, "blake2f"), (17, "BLS12_MAP_FP2_TO_G2")])
async def test_a_missing_precompile_fails_everything_and_is_named(
    rpc: Caller, node: LoneNode, depth: int, number: int, name: str
) -> None:
    """Each contract ignores the failure of its call, as a Groth16 verifier does before it returns false."""
    to = address_of(number)
    for kind in ("STATICCALL", "DELEGATECALL", "DELEGATECALL")[:depth]:
        to = await create(rpc, node, assemble(f"1 0 SSTORE 0 0 LOG0 0 0 0 0 {to} GAS {kind} 0 MSTORE 32 0 RETURN"))
    sent = transact(node, to)
    receipt = await rpc("eth_getTransactionReceipt", sent)
    assert (receipt["status"], receipt["logs"], int(await rpc("eth_getStorageAt", to, "0x0"), 16)) == ("0x0", [], 0)
    assert int(receipt["gasUsed"], 16) < 100_000, "only the work that was done is paid"
    reasons = {
        receipt["failureReason"],
        (await failure(rpc, "eth_call", {"to": to})).message,
        (await failure(rpc, "eth_estimateGas", {"to": to})).message,
        (await rpc("debug_traceTransaction", sent))["error"],
        (await rpc("debug_traceCall", {"to": to}, "latest", calls()))["error"],
    }
    assert reasons == {f"the precompiled contract {name} is not available on this network (address {number:#04x})"}


async def test_precompiles_answer_when_called_directly(rpc: Caller, node: LoneNode) -> None:
    power = b"".join(map(word, (1, 1, 1))) + bytes((3, 4, 7))
    for number, data, response in (
        (2, b"abc", hashlib.sha256(b"abc").digest()),
        (4, b"abc", b"abc"),
        (5, power, b"\4"),
    ):
        request = {"to": address_of(number), "data": "0x" + data.hex()}
        assert await rpc("eth_call", request) == "0x" + response.hex()
        sent = transact(node, request["to"], data, gas_limit=int(await rpc("eth_estimateGas", request), 16))
        assert (await rpc("debug_traceTransaction", sent, calls()))["output"] == "0x" + response.hex()
    assert (await failure(rpc, "eth_call", {"to": address_of(1), "gas": hex(23_999)})).message.startswith("out of gas")


@pytest.mark.parametrize("has_evm", [False])
async def test_a_network_without_an_evm_refuses_calls_that_need_one(rpc: Caller) -> None:
    for params in ([{"to": address_of(2)}], [{"to": address_of(99)}, "latest", {address_of(99): {"code": "0x00"}}]):
        assert "psephos up --evm" in (await failure(rpc, "eth_call", *params)).message


async def test_parameters_that_cannot_be_honoured_are_refused(rpc: Caller) -> None:
    request = {"to": address_of(99), "from": (await rpc("eth_accounts"))[0]}
    wrong: dict[str, Any] = {
        "authorizationList": [{}],
        "blobVersionedHashes": ["0x01"],
        "type": "0x4",
        "chainId": "0x1",
    }
    for name, value in wrong.items():
        for method in ("eth_call", "eth_estimateGas", "eth_sendTransaction", "debug_traceCall"):
            assert f"field '{name}'" in (await failure(rpc, method, request | {name: value})).message
    assert await rpc("eth_call", request | {"type": "0x02", "authorizationList": [], "blobs": None}) == "0x"
    for built_in in (address_of(1), "0x" + ANCHORS.hex()):
        assert built_in in (await failure(rpc, "eth_call", request, "latest", {built_in: {"code": "0x00"}})).message
    assert "block overrides" in (await failure(rpc, "eth_call", request, "latest", {}, {"time": "0x1"})).message
    for config, words in (
        ({"txIndex": "0x0"}, "'txIndex' is not supported"),
        ({"disableStack": "false"}, "field 'disableStack'"),
        (calls("soon"), "field 'timeout'"),
    ):
        assert words in (await failure(rpc, "debug_traceCall", request, "latest", config)).message


async def test_a_call_sees_its_gas_price_and_may_pay_it_from_an_overridden_balance(rpc: Caller) -> None:
    overrides = {
        address_of(99): {"code": "0x" + assemble("GASPRICE 0 MSTORE 32 0 RETURN").hex()},
        address_of(98): {"balance": hex(10**6)},
    }
    request = {"from": address_of(98), "to": address_of(99)}
    for price in ({"gasPrice": "0x7", "gas": "0x10000"}, {"maxFeePerGas": "0x9", "maxPriorityFeePerGas": "0x7"}):
        assert int(await rpc("eth_call", request | price, "latest", overrides), 16) == 7
    assert "insufficient funds" in (await failure(rpc, "eth_estimateGas", request | {"gasPrice": "0x7"})).message


@pytest.mark.parametrize("revert_bytes", [0, 4])
async def test_out_of_gas_names_the_budget_even_behind_a_proxy(rpc: Caller, node: LoneNode, revert_bytes: int) -> None:
    glutton = await create(rpc, node, assemble("0x200000 MLOAD"))
    proxy = await create(rpc, node, assemble(f"0 0 0 0 {glutton} GAS DELEGATECALL {revert_bytes} 0 REVERT"))
    named = "out of gas: this network gives contract code at most 2000000 gas"
    assert named in (await failure(rpc, "eth_estimateGas", {"to": proxy})).message
    assert "--evm-gas" in (await rpc("eth_getTransactionReceipt", transact(node, proxy)))["failureReason"]
    low = await rpc("eth_getTransactionReceipt", transact(node, glutton, gas_limit=100_000))
    assert low["failureReason"] == "out of gas", "the sender's own limit was too low"


# --- traces, as geth's eth/tracers/native/call.go and eth/tracers/logger/logger.go write them -----------------------


def outline(call: dict[str, Any]) -> list[Any]:
    """A traced call as [type, error, (topic, position, index) of each event log, inner calls]."""
    logs = [
        tuple(int(each, 16) for each in (*log["topics"], log["position"], log["index"])) for log in call.get("logs", ())
    ]
    return [call["type"], call.get("error", ""), logs, *map(outline, call.get("calls", ()))]


async def test_call_tracer_shows_each_event_once_and_honours_its_options(rpc: Caller, node: LoneNode) -> None:
    logic = await create(rpc, node, assemble("2 0 0 LOG1"))
    undone = await create(rpc, node, assemble(f"9 0 0 LOG1 0 0 0 0 {logic} GAS DELEGATECALL 0 0 REVERT"))
    text = f"1 0 0 LOG1 0 0 0 0 {logic} GAS DELEGATECALL 0 0 0 0 0 {undone} GAS CALL 3 0 0 LOG1 0xbeef SELFDESTRUCT"
    proxy = await create(rpc, node, assemble(text))
    sent = node.sign(BOB, bytes.fromhex(proxy[2:]), value=5)
    node.include(node.sign(ALICE, bytes.fromhex(logic[2:])), sent)
    sent_hash = "0x" + sent.hash.hex()
    top = await rpc("debug_traceTransaction", sent_hash, calls(withLog=True))
    own = [(1, 0, 1), (3, 2, 3)]
    failed = ["CALL", "execution reverted", [], ["DELEGATECALL", "", []]]
    assert outline(top) == ["CALL", "", own, ["DELEGATECALL", "", [(2, 0, 2)]], failed, ["SELFDESTRUCT", "", []]]
    assert top["calls"][0]["logs"][0]["address"] == proxy
    assert top["calls"][2] == {
        "type": "SELFDESTRUCT", "from": proxy, "to": address_of(0xBEEF), "value": "0x5", "gas": "0x0", "gasUsed": "0x0",
        "input": "0x",
    }  # fmt: skip
    alone = await rpc("debug_traceTransaction", sent_hash, calls(withLog=True, onlyTopCall=True))
    assert outline(alone) == ["CALL", "", [(1, 0, 1), (3, 0, 3)]]
    assert "logs" not in str(await rpc("debug_traceTransaction", sent_hash, calls()))


async def test_call_tracer_shows_calls_that_fail_before_they_begin(rpc: Caller) -> None:
    text = (
        "0 0 0 0 1 99 0 CALL 0 0 1 CREATE 0 0 0 0 CREATE2 0 0 0 0 1 9 STATICCALL "
        "0x60ef5f5360015ff3 0 MSTORE 8 24 0 CREATE 0 0 0 0 CREATE2"
    )
    config = calls() | {"stateOverrides": {address_of(98): {"code": "0x" + assemble(text).hex()}}}
    top = await rpc("debug_traceCall", {"to": address_of(98)}, "latest", config)
    assert [(call["type"], call.get("error"), "to" in call, "value" in call) for call in top["calls"]] == [
        ("CALL", "insufficient balance for transfer", True, True),
        ("CREATE", "insufficient balance for transfer", False, True),
        ("CREATE2", None, True, True),
        ("STATICCALL", "out of gas", True, False),
        ("CREATE", "invalid code: must not begin with 0xef", False, True),
        ("CREATE2", "contract address collision", False, True),
    ]


async def test_call_tracer_omits_no_deep_call(rpc: Caller, node: LoneNode) -> None:
    text = "0 CALLDATALOAD DUP1 @on JUMPI STOP on: 1 SWAP1 SUB 0 MSTORE 0 0 32 0 0 ADDRESS GAS CALL"
    request = {"to": await create(rpc, node, assemble(text)), "data": "0x" + word(200).hex()}
    call, depth = await rpc("debug_traceCall", request, "latest", calls()), 0
    while "calls" in call:
        (call,), depth = call["calls"], depth + 1
    assert depth == 200


async def test_instruction_traces_honour_their_options(rpc: Caller, node: LoneNode) -> None:
    request = {"to": await create(rpc, node, assemble("1 0 SSTORE 0 0 SSTORE 0 0 2 0 4 GAS STATICCALL STOP"))}
    steps = (await rpc("debug_traceCall", request, "latest", {"enableReturnData": True}))["structLogs"]
    assert (steps[-1]["returnData"], steps[-1]["refund"]) == ("0x0000", 19_900)
    assert (await rpc("debug_traceCall", request, "latest", {"limit": 100}))["structLogs"] == steps[:2]
    spinner = {"to": await create(rpc, node, SPINNER)}
    assert "timed out" in (await failure(rpc, "debug_traceCall", spinner, "latest", calls("1ms"))).message


async def test_block_traces_are_the_traces_of_its_transactions(rpc: Caller, node: LoneNode) -> None:
    counter = bytes.fromhex((await create(rpc, node, COUNTER))[2:])
    anchor = ABIS[ANCHORS].encode_call("anchor", word(1), word(2), 3, "")
    sent = [node.sign(key, ANCHORS, anchor) for key in (GATEWAY_KEY, BOB)]
    sent += [node.sign(BOB, to) for to in (counter, ALICE.address, counter)]
    block = node.include(*sent).block
    hashes = ["0x" + each.hash.hex() for each in sent]
    for config in (None, calls(withLog=True)):
        traces = [await rpc("debug_traceTransaction", each, config) for each in hashes]
        listed = [{"txHash": each, "result": trace} for each, trace in zip(hashes, traces, strict=True)]
        assert await rpc("debug_traceBlockByNumber", hex(block.number), config) == listed
        assert await rpc("debug_traceBlockByHash", "0x" + block.hash.hex(), config) == listed
    assert [int(traces[index]["output"], 16) for index in (2, 4)] == [1, 2]
    assert traces[0]["logs"][0]["topics"] == (await rpc("eth_getTransactionReceipt", hashes[0]))["logs"][0]["topics"]
    assert ABIS[ANCHORS].decode_error(bytes.fromhex(traces[1]["output"][2:])), "a native contract's error is shown"
    node.include()
    assert await rpc("debug_traceBlockByNumber", "latest") == []
    assert (await failure(rpc, "debug_traceBlockByNumber", "0x0")).message == "genesis is not traceable"
    assert "not found" in (await failure(rpc, "debug_traceBlockByNumber", "0x99")).message


async def test_one_size_limit_covers_a_whole_block_and_counts_output(rpc: Caller, node: LoneNode) -> None:
    talker = await create(rpc, node, assemble("0x20000 0 RETURN"))
    asker = bytes.fromhex((await create(rpc, node, assemble(f"0 0 0 0 {talker} GAS STATICCALL")))[2:])
    node.include(*(node.sign(BOB, asker) for _ in range(3)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("chain.evm.tracers.ITEMS_MAX", 10_000)
        assert "too long" in (await failure(rpc, "debug_traceBlockByNumber", "latest", calls())).message
        assert len(await rpc("debug_traceBlockByNumber", "latest", calls(onlyTopCall=True))) == 3


async def test_traces_need_a_token_except_on_development_networks(rpc: Caller, node: LoneNode) -> None:
    assert "for operators" in (await failure(rpc, "debug_getRawHeader", "0x0")).message
    server = RpcServer(node, ("127.0.0.1", 0))
    host, port = await server.start()
    try:
        async with httpx.AsyncClient(timeout=20) as client:
            for method in ("Call", "Transaction", "BlockByNumber", "BlockByHash"):
                refusal = await failure(Caller(client, f"http://{host}:{port}"), f"debug_trace{method}")
                assert "for operators" in refusal.message
    finally:
        await server.stop()


async def test_every_trace_ignores_unknown_keys_but_no_override(rpc: Caller, node: LoneNode) -> None:
    counter = await create(rpc, node, COUNTER)
    sent = transact(node, counter)
    for method, *params in (
        ("debug_traceTransaction", sent),
        ("debug_traceBlockByNumber", "latest"),
        ("debug_traceBlockByHash", "0x" + node.chain.head.hash.hex()),
        ("debug_traceCall", {"to": counter}, "latest"),
    ):
        assert await rpc(method, *params, {"fullStorage": False}) == await rpc(method, *params)
        assert await rpc(method, *params, calls(diffMode=True)) == await rpc(method, *params, calls())
        for config in ({"tracer": "prestateTracer"}, {"blockOverrides": {"time": "0x1"}}):
            assert (await failure(rpc, method, *params, config)).code == -32602
    overrides = {"stateOverrides": {counter: {"balance": "0x1"}}}
    assert "not supported" in (await failure(rpc, "debug_traceTransaction", sent, overrides)).message


async def test_waiting_behind_other_code_is_not_charged_to_a_timeout(
    node: LoneNode, limits: Limits, monkeypatch: pytest.MonkeyPatch
) -> None:
    skipped_s = 0.0
    real_clock = time.monotonic
    monkeypatch.setattr(time, "monotonic", lambda: real_clock() + skipped_s)

    def run_for_20_s(on_tick: Callable[[], None]) -> None:
        nonlocal skipped_s
        skipped_s += 20
        on_tick()

    blocks = Blocks(node.chain, replace(limits, reading_share=1_000))
    try:
        await asyncio.gather(*(blocks.run_code(run_for_20_s, timeout_s=30) for _ in range(4)))
        with pytest.raises(RpcError, match="timed out"):
            await blocks.run_code(run_for_20_s, timeout_s=10)
    finally:
        blocks.close()


async def test_a_drop_is_explained_until_the_transaction_is_final(rpc: Caller, node: LoneNode) -> None:
    refuser = await create(rpc, node, REFUSER)
    reverted = {"reason": "", "revertData": "0x" + REASON.hex(), "dropped": False}
    for to, outcome in ((ALICE.address, None), (bytes.fromhex(refuser[2:]), reverted)):
        sent = node.sign(BOB, to)
        node.dropped.note_refusal(sent.hash, InvalidTransaction("insufficient funds"))
        told = await rpc("poa_getFailure", "0x" + sent.hash.hex())
        assert told == {"reason": "insufficient funds", "revertData": "0x", "dropped": True}
        await node.submit([sent.raw])
        assert await rpc("poa_getFailure", "0x" + sent.hash.hex()) is None, "it is pending again"
        node.include(sent)
        assert await rpc("poa_getFailure", "0x" + sent.hash.hex()) == outcome
