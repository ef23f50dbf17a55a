"""The calls with which Besu's tutorials and Quorum Explorer begin."""

import pytest

from chain.contracts.proposals import LIFETIME_S, NOBODY, ProposalKind
from chain.hexes import data
from chain.signing import SigningKey
from node.rpc.server import RpcServer
from tests.support.node.lone_node import ALICE, BOB, VALIDATOR_KEYS, Caller, LoneNode, RpcFailure

VALIDATORS = [data(key.address) for key in VALIDATOR_KEYS]


def vote(node: LoneNode, key: SigningKey, kind: ProposalKind, account: bytes) -> None:
    (receipt,) = node.include(node.call_contract(key, "Validators", "propose", kind, account, NOBODY)).receipts
    assert receipt.succeeded


async def test_validators_by_number_and_hash_follow_a_change(rpc: Caller, node: LoneNode) -> None:
    for key in VALIDATOR_KEYS[:2]:
        vote(node, key, ProposalKind.ADD_VALIDATOR, ALICE.address)
    for block in ("latest", "earliest", "0x1", "2", 2):
        assert await rpc("qbft_getValidatorsByBlockNumber", block) == VALIDATORS
    assert await rpc("qbft_getValidatorsByBlockHash", data(node.chain.head.hash)) == VALIDATORS
    assert await rpc("qbft_getValidatorsByBlockNumber", "pending") == sorted([*VALIDATORS, data(ALICE.address)])
    assert await rpc("qbft_getValidatorsByBlockNumber", "0x9") is None
    assert await rpc("qbft_getValidatorsByBlockHash", data(bytes(32))) is None
    parent = node.mine().block.header.parent_hash
    assert data(ALICE.address) in await rpc("qbft_getValidatorsByBlockNumber", "latest")
    assert await rpc("qbft_getValidatorsByBlockHash", data(parent)) == VALIDATORS


async def test_signer_metrics_count_besus_range(rpc: Caller, node: LoneNode) -> None:
    assert [row["proposedBlockCount"] for row in await rpc("qbft_getSignerMetrics")] == ["0x0"] * 3
    miners = {height: data(node.mine().block.header.miner) for height in range(1, 106)}
    for params, heights in (
        ((), range(5, 105)),
        (("1", "100"), range(1, 100)),
        (("earliest", "0x2"), range(1, 2)),
        (("100", "9999"), range(100, 105)),
    ):
        expected = []
        for address in VALIDATORS:
            own = [height for height in heights if miners[height] == address]
            last = hex(max(own, default=0))
            expected.append({"address": address, "proposedBlockCount": hex(len(own)), "lastProposedBlockNumber": last})
        assert await rpc("qbft_getSignerMetrics", *params) == expected


async def test_pending_votes_are_this_nodes_open_votes_on_validators(rpc: Caller, node: LoneNode) -> None:
    own, second, third = VALIDATOR_KEYS
    vote(node, second, ProposalKind.ADD_VALIDATOR, BOB.address)
    vote(node, own, ProposalKind.ADD_GATEWAY, BOB.address)
    assert await rpc("qbft_getPendingVotes") == {}
    vote(node, own, ProposalKind.ADD_VALIDATOR, ALICE.address)
    vote(node, own, ProposalKind.REMOVE_VALIDATOR, third.address)
    assert await rpc("qbft_getPendingVotes") == {data(ALICE.address): True, data(third.address): False}
    vote(node, second, ProposalKind.REMOVE_VALIDATOR, third.address)
    assert await rpc("qbft_getPendingVotes") == {data(ALICE.address): True}
    node.mine(node.chain.head.timestamp + LIFETIME_S + 1)
    assert await rpc("qbft_getPendingVotes") == {}


@pytest.mark.parametrize(
    ("method", "ours"),
    [
        ("qbft_proposeValidatorVote", "psephos validators propose"),
        ("istanbul_getValidators", "qbft_getValidatorsByBlockNumber"),
        ("trace_block", "debug_traceBlockByNumber"),
        ("clique_proposals", "qbft_getPendingVotes"),
        ("qbft_somethingNew", "poa_"),
    ],
)
async def test_other_consensus_methods_name_our_equivalent(rpc: Caller, method: str, ours: str) -> None:
    with pytest.raises(RpcFailure, match=ours) as refusal:
        await rpc(method)
    assert refusal.value.code == -32601


async def test_exactly_three_operators_methods_are_open_and_only_for_development(rpc: Caller, node: LoneNode) -> None:
    names = [method["name"] for method in (await rpc("rpc.discover"))["methods"]]
    opened = [name for name in names if name.startswith(("admin_", "txpool_"))]
    assert opened == ["admin_nodeInfo", "admin_peers", "txpool_status"]
    production = RpcServer(node, ("127.0.0.1", 0))
    host, port = await production.start()
    try:
        for name in opened:
            assert await rpc(name)
            with pytest.raises(RpcFailure, match="is for operators"):
                await Caller(rpc.http, f"http://{host}:{port}")(name)
    finally:
        await production.stop()
