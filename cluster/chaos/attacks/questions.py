"""Small requests that are expensive to answer, sent to validators and to the gateway."""

import asyncio
import os

import orjson

from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.ballots import pack_record
from cluster.chaos.attacks.target import AttackTarget
from light.records import cast_batch

LANES = 16
BALLOTS = 2_048  # ballots in one eth_call, the most that a batch may have
SLOTS = 1_024  # slots in one eth_getProof
BATCH = 2_000
LEAVES = 1_000  # leaves in each tree that the gateway is asked to build


def _call(method: str, *params: object, number: int = 1) -> dict[str, object]:
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": params}


_ALL_LOGS = _call("eth_getLogs", {"fromBlock": "earliest", "toBlock": "latest"})


async def _ask(target: AttackTarget, *bodies: bytes) -> None:
    """Send these request bodies to the validators in turn, over and over, until cancelled."""
    numbers = iter(range(1 << 62))
    await target.post(
        tuple(address.url for address in target.nodes), lambda: bodies[next(numbers) % len(bodies)], lanes=LANES
    )


async def ask_for_all_logs(target: AttackTarget) -> None:
    """Search the whole chain with eth_getLogs: one request matches all event logs, the other matches none."""
    nowhere = {"fromBlock": "earliest", "toBlock": "latest", "topics": [["0x" + os.urandom(32).hex()] * 100]}
    await _ask(target, orjson.dumps(_ALL_LOGS), orjson.dumps(_call("eth_getLogs", nowhere)))


def _large_call(target: AttackTarget) -> dict[str, object]:
    """An eth_call that casts thousands of ballots as the gateway. This works because eth_call needs no signature."""
    records = [pack_record(os.urandom(32), os.urandom(32), 0, b"\0") for _ in range(BALLOTS)]
    request = {
        "from": target.gateway_account,
        "to": "0x" + ELECTIONS.hex(),
        "data": "0x" + cast_batch(1, records).hex(),
    }
    return _call("eth_call", request, "latest")


async def ask_for_large_calls(target: AttackTarget) -> None:
    """Call eth_call and eth_estimateGas with whole batches of ballots."""
    call = _large_call(target)
    await _ask(target, orjson.dumps(call), orjson.dumps(call | {"method": "eth_estimateGas"}))


def _proof(number: int = 1) -> dict[str, object]:
    return _call("eth_getProof", "0x" + ANCHORS.hex(), ["0x" + os.urandom(32).hex()] * SLOTS, "latest", number=number)


async def ask_for_proofs(target: AttackTarget) -> None:
    """Call eth_getProof with the maximum number of slots, and ask the gateway to build large Merkle trees."""
    tree = {"leaves": [os.urandom(16).hex() for _ in range(LEAVES)]}
    url = f"{target.gateway.url}/v1/merkle/build"
    both = _ask(target, orjson.dumps(_proof())), target.post((url,), lambda: orjson.dumps(tree), lanes=LANES)
    await asyncio.gather(*both)


async def ask_in_batches(target: AttackTarget) -> None:
    """Send JSON-RPC batches that are full of the most expensive calls."""
    logs = orjson.dumps([_ALL_LOGS | {"id": number} for number in range(BATCH)])
    proofs = orjson.dumps([_proof(number) for number in range(100)])
    statistics = [_call("poa_getStatistics", "earliest", "latest", number=number) for number in range(BATCH)]
    await _ask(target, logs, proofs, orjson.dumps(statistics))
