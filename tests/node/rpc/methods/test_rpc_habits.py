"""Requests as geth's clients send them. Each must get the response of its plain form (source: go-ethereum 1.17)."""

from typing import Any

import pytest

from chain.hexes import data
from chain.signing import SigningKey
from node.rpc.limits import Limits
from tests.support.node.lone_node import ADDRESSES, ALICE, BOB, DEV_KEYS, Caller, LoneNode, RpcFailure

ELECTIONS, SIGNER = data(ADDRESSES["Elections"]), data(DEV_KEYS[0].address)
TRANSFER = {"from": data(ALICE.address), "to": data(BOB.address)}
CHAIN_ID = b'{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}'
GO_TRACE_CONFIG: dict[str, Any] = {"Tracer": "callTracer", "Timeout": None, "TracerConfig": None, "BlockOverrides": {}}
SIGNED = {"from": SIGNER, "to": SIGNER}

HABITS: list[tuple[str, list[Any], list[Any]]] = [  # the method, the habit, and the plain form
    ("eth_call", [TRANSFER, None, None, None], [TRANSFER]),
    ("eth_call", [TRANSFER, "latest", {}, {}], [TRANSFER]),
    ("eth_call", [TRANSFER, "latest", {SIGNER: {"state": {}, "stateDiff": None, "Code": None}}], [TRANSFER]),
    ("eth_call", [TRANSFER | {"data": "", "value": "", "gas": None, "accessList": None}], [TRANSFER]),
    ("eth_estimateGas", [TRANSFER, None, None, None], [TRANSFER]),
    ("eth_estimateGas", [TRANSFER | {"gas": "0x1"}], [TRANSFER]),
    ("eth_estimateGas", [{"To": SIGNER, "Data": "0x01"}], [{"to": SIGNER, "data": "0x01"}]),
    ("eth_signTransaction", [SIGNED | {"Nonce": "0x7", "gasPrice": ""}], [SIGNED | {"nonce": "0x7"}]),
    ("eth_getCode", [ELECTIONS, {"blockNumber": "0x0", "blockHash": None}], [ELECTIONS, "0x0"]),
    ("eth_getStorageAt", [ELECTIONS, "0"], [ELECTIONS, "0x0"]),
    ("eth_getProof", [ELECTIONS, ["0x", "1f"]], [ELECTIONS, ["0x0", "0x1f"]]),
    ("eth_getProof", [ELECTIONS, None, "latest"], [ELECTIONS, []]),
    ("eth_getLogs", [{"fromBlock": "0x0", "topics": [["0x" + "11" * 32, None]]}], [{"fromBlock": "0x0"}]),
    ("eth_getLogs", [{"FromBlock": "0x0", "address": None, "topics": None}], [{"fromBlock": "0x0"}]),
    ("eth_feeHistory", ["10", "latest", None], ["0xa", "latest"]),
    ("personal_sign", ["0x01", SIGNER, "password"], ["0x01", SIGNER]),
    ("debug_traceCall", [TRANSFER, "latest", GO_TRACE_CONFIG], [TRANSFER, "latest", {"tracer": "callTracer"}]),
]


async def test_a_habit_gets_the_response_of_the_plain_request(node: LoneNode, rpc: Caller) -> None:
    node.include(node.create_election(5))
    for _ in range(12):  # so that the wrong block or count gives another response
        node.include()
    for method, habit, plain in HABITS:
        assert await rpc(method, *habit) == await rpc(method, *plain), (method, habit)


@pytest.mark.parametrize(
    ("method", "params", "message"),
    [
        ("eth_call", [TRANSFER, None, None, None, None], "too many arguments, want at most 4"),
        ("eth_estimateGas", [TRANSFER, None, None, {"time": "0x1"}], "block overrides are not supported"),
        ("debug_traceCall", [TRANSFER, "latest", {"blockOverrides": {"time": "0x1"}}], "block overrides are not"),
        ("eth_call", [{"to": ""}], "field 'to'"),
    ],
)
async def test_nothing_is_ignored_in_silence(rpc: Caller, method: str, params: list[Any], message: str) -> None:
    with pytest.raises(RpcFailure, match=message):
        await rpc(method, *params)


@pytest.mark.parametrize("limits", [Limits(response_bytes_max=1 << 16)])
async def test_a_filter_reports_each_whole_transaction_once_in_responses_that_fit(node: LoneNode, rpc: Caller) -> None:
    whole, hashes = [await rpc("eth_newPendingTransactionFilter", full) for full in (True, False)]
    sent = [node.sign(ALICE, BOB.address, bytes(9_000)) for _ in range(6)]
    for transaction in sent[:3]:
        await rpc("eth_sendRawTransaction", data(transaction.raw))
    node.mine()
    for transaction in sent[3:]:
        await rpc("eth_sendRawTransaction", data(transaction.raw))
    reported = []
    while changes := await rpc("eth_getFilterChanges", whole):
        reported += changes
    assert [(one["hash"], one["input"]) for one in reported] == [(data(one.hash), data(one.data)) for one in sent]
    assert await rpc("eth_getFilterChanges", hashes) == [one["hash"] for one in reported]


async def test_http_is_taken_as_geth_takes_it(rpc: Caller) -> None:
    for method in ("GET", "HEAD"):
        empty = await rpc.http.request(method, rpc.url)
        assert (empty.status_code, empty.content) == (200, b"")
    for method, type_ in (("GET", "json"), ("POST", "json-rpc"), ("POST", "jsonrequest; charset=utf-8")):
        headers = {"Content-Type": f"application/{type_}"}
        assert (await rpc.http.request(method, rpc.url, content=CHAIN_ID, headers=headers)).json()["result"] == "0x1e5a"
    assert (await rpc.http.request("GET", rpc.url, content=CHAIN_ID)).status_code == 415
    assert (await rpc.http.get(rpc.url, params={"method": "eth_chainId"})).status_code == 405
    assert (await rpc.http.get(rpc.url, headers={"Upgrade": "websocket"})).status_code == 405


async def test_an_account_without_ether_learns_that_gas_is_free(node: LoneNode, rpc: Caller) -> None:
    key = SigningKey(bytes([77] * 32))
    request = {"from": data(key.address), "to": SIGNER, "maxFeePerGas": "0x1"}
    for method, argument in (
        ("eth_estimateGas", request),
        ("eth_call", request | {"gas": "0x5208"}),
        ("eth_sendRawTransaction", data(node.sign(key, BOB.address, nonce=0, max_fee_per_gas=1).raw)),
    ):
        with pytest.raises(RpcFailure, match=r"insufficient funds for gas \* price \+ value: .*Gas is free.*price 0"):
            await rpc(method, argument)
    with pytest.raises(RpcFailure, match="insufficient funds") as refusal:
        await rpc("eth_sendRawTransaction", data(node.sign(key, BOB.address, nonce=0, value=1).raw))
    assert "free" not in refusal.value.message, "it has offered the price 0 already"
    await rpc("eth_sendRawTransaction", data(node.sign(key, BOB.address, nonce=0).raw))
