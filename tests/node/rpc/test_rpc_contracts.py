"""Contracts over JSON-RPC: creation, calls and their revert reasons, gas estimates, state overrides and traces."""

from itertools import pairwise
from typing import Any

import pytest
from eth_abi.abi import encode

from chain.evm.settings import EvmSettings
from node.rpc.limits import Limits
from tests.support.assembler import assemble, creation_of
from tests.support.lone_node import ALICE, BOB, Caller, LoneNode, RpcFailure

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
async def node() -> LoneNode:
    return LoneNode(evm=EvmSettings())


@pytest.fixture
def limits() -> Limits:
    return Limits(code_timeout_s=0.5)


async def create(rpc: Caller, node: LoneNode, code: bytes) -> str:
    """Create a contract; return its address from the receipt."""
    transaction = node.sign(ALICE, b"", creation_of(code))
    node.include(transaction)
    receipt = await rpc("eth_getTransactionReceipt", "0x" + transaction.hash.hex())
    address: str = receipt["contractAddress"]
    assert await rpc("eth_getCode", address, "latest") == "0x" + code.hex()
    return address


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


async def test_endless_call_runs_out_of_gas_or_times_out(rpc: Caller, node: LoneNode) -> None:
    spinner = await create(rpc, node, SPINNER)
    assert "out of gas" in (await failure(rpc, "eth_call", {"to": spinner, "gas": "0x20000"})).message
    assert "timed out" in (await failure(rpc, "eth_call", {"to": spinner})).message
    assert await rpc("eth_blockNumber") == "0x1"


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
