"""Small requests that are expensive to answer, sent to validators and to the gateway."""

import asyncio
import os
from itertools import cycle, repeat

import orjson

from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.elections.records import pack_record
from chain.election.content import KIND_OPEN
from laboratory.chaos.attacks.target import AttackTarget
from light.checking.records import cast_batch
from light.following.rpc_client import rpc_call

LANES = 16
BALLOTS = 2_048  # ballots in one eth_call, the most that a batch may have
SLOTS = 1_024  # slots in one eth_getProof
BATCH = 2_000
LEAVES = 1_000  # leaves in each tree that the gateway is asked to build

_ALL_LOGS = rpc_call("eth_getLogs", {"fromBlock": "earliest", "toBlock": "latest"})


async def _ask(target: AttackTarget, *requests: object) -> None:
    """Send these calls or batches of calls to the validators in turn, over and over, until cancelled."""
    await target.post_to_nodes(cycle([orjson.dumps(request) for request in requests]), lanes=LANES)


async def ask_for_all_logs(target: AttackTarget) -> None:
    """Search the whole chain with eth_getLogs: one request matches all event logs, the other matches none."""
    nowhere = {"fromBlock": "earliest", "toBlock": "latest", "topics": [["0x" + os.urandom(32).hex()] * 100]}
    await _ask(target, _ALL_LOGS, rpc_call("eth_getLogs", nowhere))


async def ask_for_large_calls(target: AttackTarget) -> None:
    """Call eth_call and eth_estimateGas with whole batches of ballots.

    The calls cast the ballots as the gateway. This works because they need no signature.
    """
    records = [pack_record(os.urandom(32), os.urandom(32), 0, KIND_OPEN, b"\1\0") for _ in range(BALLOTS)]
    request = {
        "from": target.gateway_account,
        "to": "0x" + ELECTIONS.hex(),
        "data": "0x" + cast_batch(1, records).hex(),
    }
    await _ask(target, rpc_call("eth_call", request, "latest"), rpc_call("eth_estimateGas", request, "latest"))


def _proof(number: int = 1) -> dict[str, object]:
    slots = ["0x" + os.urandom(32).hex()] * SLOTS
    return rpc_call("eth_getProof", "0x" + ANCHORS.hex(), slots, "latest", number=number)


async def ask_for_proofs(target: AttackTarget) -> None:
    """Call eth_getProof with the maximum number of slots, and ask the gateway to build large Merkle trees."""
    tree = {"leaves": [os.urandom(16).hex() for _ in range(LEAVES)]}
    url = f"{target.gateway.url}/v1/merkle/build"
    await asyncio.gather(_ask(target, _proof()), target.post([url], repeat(orjson.dumps(tree)), lanes=LANES))


async def ask_in_batches(target: AttackTarget) -> None:
    """Send JSON-RPC batches that are full of the most expensive calls."""
    logs = [_ALL_LOGS | {"id": number} for number in range(BATCH)]
    proofs = [_proof(number) for number in range(100)]
    statistics = [rpc_call("poa_getStatistics", "earliest", "latest", number=number) for number in range(BATCH)]
    await _ask(target, logs, proofs, statistics)
