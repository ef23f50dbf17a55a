"""`psephos bench transactions`: sends Ethereum transfers by JSON-RPC. The same requests work on any Ethereum node."""

import asyncio
import contextlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial

import orjson

from chain import hexes
from chain.errors import CommandError
from chain.transaction import sign_transaction
from laboratory.bench.follower import FinalityWatcher, transactions_reader
from laboratory.bench.generator import Load, Requests
from laboratory.bench.run import Workload
from laboratory.bench.testbed import Testbed
from laboratory.bench.wire import HttpTarget, RpcCaller, RpcFailed
from light.following.rpc_client import rpc_call
from merkle.keccak import keccak256
from node.rpc.methods.common.dev_accounts import COUNT as SENDERS
from node.rpc.methods.common.dev_accounts import MNEMONIC, derive

SINKS = tuple(keccak256(b"psephos benchmark %d" % number)[12:] for number in range(16))
BATCH = 50  # the default number of transfers in a batch
GAS = 21_000
MAX_FEE_WEI = 10_000_000_000  # above the base fee of any development node; psephos charges no fee
VALUE_WEI = 1
WARMUP_PER_SENDER = 4
READ_AT_ONCE = 8


@dataclass(frozen=True, slots=True)
class Transfers:
    """Signed transfers grouped into requests, with the transaction hashes of each request."""

    requests: Requests
    hashes: list[list[bytes]]


def sign(chain_id: int, nonces: list[int], count: int, batch: int) -> Transfers:
    """Sign `count` transfers, and group them into requests of `batch` transfers.

    The senders take turns, one request each. `nonces` holds each sender's next nonce, and is updated in place.
    """
    keys = derive(MNEMONIC, len(nonces))
    bodies = []
    hashes = []
    for number in range(count // batch):
        sender = number % len(nonces)
        signed = [
            sign_transaction(
                keys[sender],
                chain_id=chain_id,
                nonce=nonce,
                to=SINKS[number % len(SINKS)],
                gas_limit=GAS,
                value=VALUE_WEI,
                max_fee_per_gas=MAX_FEE_WEI,
            )
            for nonce in range(nonces[sender], nonces[sender] + batch)
        ]
        nonces[sender] += batch
        hashes.append([transaction.hash for transaction in signed])
        bodies.append(body_of([transaction.raw for transaction in signed]))
    return Transfers(Requests(bodies, batch, lanes=len(nonces)), hashes)


def body_of(raws: Sequence[bytes]) -> bytes:
    """The JSON-RPC request, or batch of requests, that submits signed transactions."""
    calls = [rpc_call("eth_sendRawTransaction", hexes.data(raw), number=number) for number, raw in enumerate(raws, 1)]
    return orjson.dumps(calls[0] if len(calls) == 1 else calls)


def judge(status: int, body: bytes) -> int:
    """Count the accepted transactions. A node answers each accepted transaction with its hash."""
    return body.count(b'"result":"0x') + body.count(b'"result": "0x') if status == 200 else 0


async def _nonces(caller: RpcCaller, senders: int) -> list[int]:
    addresses = [hexes.data(key.address) for key in derive(MNEMONIC, senders)]
    found = [await caller.number("eth_getTransactionCount", address, "latest") for address in addresses]
    poor = [address for address in addresses if not await caller.number("eth_getBalance", address, "latest")]
    if poor:
        raise CommandError(f"{caller.url}: the development account {poor[0]} has no balance")
    return found


async def _read_sink_balance(url: str) -> int:
    """The total balance of the accounts that receive the transfers (SINKS), in wei."""
    with RpcCaller(url) as caller:
        return sum([await caller.number("eth_getBalance", hexes.data(sink), "latest") for sink in SINKS])


async def _latencies(
    hashes: Sequence[Sequence[bytes]], url: str, first_height: int, generator: Load, follower: FinalityWatcher
) -> list[float]:
    """The latency of each transaction in seconds, from its scheduled send time to finality."""
    due = {hash_: generator.due[number] for number, group in enumerate(hashes) for hash_ in group}
    last = min(node.height for node in follower.nodes.values() if node.required)
    found: list[float] = []

    async def read(heights: Sequence[int]) -> None:
        with RpcCaller(url) as caller:
            for height in heights:
                block = await caller.call("eth_getBlockByNumber", hex(height), False)
                final_s = follower.reached_s(height)
                for text in block["transactions"]:
                    due_s = due.get(bytes.fromhex(text[2:]))
                    if due_s is not None:
                        found.append(final_s - due_s)

    heights = range(first_height, last + 1)
    await asyncio.gather(*(read(heights[at::READ_AT_ONCE]) for at in range(READ_AT_ONCE)))
    return found


async def check_same_chain(urls: Iterable[str], who: str) -> list[str]:
    """Compare the nodes' blocks at the highest height that all have reached. Equal blocks imply equal states.

    Returns a message about `who` if the blocks differ. Raises RpcFailed.
    """
    with contextlib.ExitStack() as stack:
        callers = [stack.enter_context(RpcCaller(url)) for url in urls]
        lowest = min([await caller.number("eth_blockNumber") for caller in callers])
        hashes = {(await caller.call("eth_getBlockByNumber", hex(lowest), False))["hash"] for caller in callers}
    return [] if len(hashes) == 1 else [f"{who} have different blocks at height {lowest}"]


async def _check(urls: Sequence[str], before_wei: int, expected: int) -> list[str]:
    """Check that the transfers arrived on every node, and that all nodes are on the same chain."""
    problems = []
    try:
        problems += await check_same_chain(urls, "the nodes")
        for url in urls:
            moved = (await _read_sink_balance(url) - before_wei) // VALUE_WEI
            if moved != expected:
                problems.append(f"{url}: {moved} transfers arrived, but {expected} were sent")
    except RpcFailed as error:
        problems.append(str(error))
    return problems


async def workload(bed: Testbed, *, mode: str, count: int, clients: int, batch: int | None = None) -> Workload:
    """Build a workload of transfers from the development accounts. Raises CommandError if an account has no funds."""
    urls = list(bed.rpc_urls.values())
    size = (batch or BATCH) if mode == "batch" else 1
    senders = min(clients, SENDERS)
    count -= count % size
    with RpcCaller(urls[0]) as caller:
        chain_id = await caller.number("eth_chainId")
        nonces = await _nonces(caller, senders)
        first_height = await caller.number("eth_blockNumber") + 1
    before_wei = await _read_sink_balance(urls[0])
    warmup_size = min(size, WARMUP_PER_SENDER)  # keep the warm-up small, because other Ethereum nodes may be slow
    warmup = sign(chain_id, nonces, WARMUP_PER_SENDER * senders, warmup_size)
    transfers = sign(chain_id, nonces, count, size)
    endpoints = [HttpTarget.of(url) for url in urls]

    def encoded(requests: Requests) -> Requests:
        posts = [endpoints[0].post(body) for body in requests.data]  # all nodes accept the first node's Host header
        return replace(requests, data=posts)

    warmup_count = len(warmup.requests.data) * warmup_size
    return Workload(
        kind="transactions",
        mode=mode,
        endpoints=endpoints,
        warmup=encoded(warmup.requests),
        requests=encoded(transfers.requests),
        judge=judge,
        read=transactions_reader(first_height),
        check=partial(_check, urls, before_wei, warmup_count + count),
        latencies=partial(_latencies, transfers.hashes, urls[0], first_height),
    )
