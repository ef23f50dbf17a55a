"""The reads of `make bench-peers`: what a researcher's calls cost at an idle node with large blocks of transfers."""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import httpx

from chain import hexes
from chain.errors import CommandError
from chain.transaction import sign_transaction
from cluster.network import NetworkLayout
from laboratory.bench import transactions
from laboratory.bench.machine import Snapshot, snapshot
from laboratory.bench.testbed import CHAIN_ID, Testbed
from node.rpc.methods.common.dev_accounts import MNEMONIC, derive

SENDERS = 50
TRANSFERS = 2_000  # in each block
BLOCKS = 8
CACHED_BLOCKS = BLOCKS // 4  # so that a short chain is four times the size of the validator's cache
READ_S = 1.0
SUBSCRIBERS = 200
EVENT_LOGS = 100  # that each subscriber gets
EMIT_LOG = bytes.fromhex("60206000a0")  # PUSH1 32, PUSH1 0, LOG0
FINAL_WITHIN_S = 60.0
POLL_S = 0.1
JSON = {"Content-Type": "application/json"}
Block = dict[str, Any]  # as `eth_getBlockByNumber` gives it, with hashes


class Read(NamedTuple):
    """A row of the table.

    `call` gives the method and parameters for a block. `pick` chooses the block for the n-th call: by default, one
    after the other, so that none is still cached. So many `callers` then make their calls at once.
    """

    call: Callable[[Block], tuple[Any, ...]]
    pick: Callable[[Sequence[Block], int], Block] = lambda blocks, number: blocks[number % len(blocks)]
    callers: int = 1


def _any_of(items: Sequence[Any]) -> Any:
    return random.choice(items)  # nosec B311 # no secret


def _receipt(block: Block) -> tuple[Any, ...]:
    return "eth_getTransactionReceipt", _any_of(block["transactions"])


READS = {
    "a small call (`eth_blockNumber`)": Read(lambda _: ("eth_blockNumber",)),
    "a receipt of a cached block": Read(_receipt, lambda blocks, _: blocks[0]),
    "a receipt of a random block": Read(_receipt, lambda blocks, _: _any_of(blocks)),
    "a cold receipt": Read(_receipt),
    "a cold receipt, 16 callers at once": Read(_receipt, callers=16),
    "a cold transaction": Read(lambda block: ("eth_getTransactionByHash", _any_of(block["transactions"]))),
    "a cold block's count": Read(lambda block: ("eth_getBlockTransactionCountByNumber", block["number"])),
    "a cold block with hashes": Read(lambda block: ("eth_getBlockByNumber", block["number"], False)),
    "a cold block in full": Read(lambda block: ("eth_getBlockByNumber", block["number"], True)),
    "a cold block's receipts": Read(lambda block: ("eth_getBlockReceipts", block["number"])),
    "`eth_getLogs` of all blocks": Read(lambda _: ("eth_getLogs", {"fromBlock": "0x0"})),
}
NOTIFICATION = f"a notification, with {SUBSCRIBERS} subscribers to `logs`"
ROWS = (*READS, NOTIFICATION)


async def fill(bed: Testbed, count: int) -> list[Block]:
    """Make `count` blocks of TRANSFERS each at a new, lone node. Returns them. Raises CommandError or TimeoutError."""
    nonces = [0] * SENDERS
    blocks: list[Block] = []
    async with (
        httpx.AsyncClient(trust_env=False, timeout=FINAL_WITHIN_S) as client,
        asyncio.timeout(count * FINAL_WITHIN_S),
    ):
        while len(blocks) < count:
            first = transactions.sign(CHAIN_ID, nonces, SENDERS, 1)
            later = transactions.sign(CHAIN_ID, nonces, TRANSFERS - SENDERS, 1)
            for transfers in (later, first):  # none can be executed before the first ones arrive
                batch = b"[%s]" % b",".join(transfers.requests.data)
                response = await client.post(bed.caller().url, content=batch, headers=JSON)
                if transactions.judge(response.status_code, response.content) != len(transfers.hashes):
                    raise CommandError(f"transfers were refused: {response.text[-200:]}")
            while not (receipt := await bed.call("eth_getTransactionReceipt", hexes.data(later.hashes[-1][0]))):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            block = await bed.call("eth_getBlockByNumber", receipt["blockNumber"], False)
            if len(block["transactions"]) == TRANSFERS:  # else a block was made while the first ones arrived
                blocks.append(block)
        # A validator counts as busy, and holds readers back, until it has made an empty block.
        while await bed.call("eth_getBlockTransactionCountByNumber", "latest") != "0x0":  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
    return blocks


async def measure(bed: Testbed, blocks: Sequence[Block], read: Read, seconds: float = READ_S) -> dict[str, float]:
    """Repeat a read at the first node. Returns calls `per_second`, and `cpu_us` a call. Raises CommandError."""
    name = next(iter(bed.rpc_urls))
    pids = bed.pids()
    rounds = 0
    with contextlib.ExitStack() as stack:
        callers = [stack.enter_context(bed.caller()) for _ in range(read.callers)]
        before = snapshot(pids)
        while time.perf_counter() < before.at_s + seconds:
            block = read.pick(blocks, rounds)
            if None in await asyncio.gather(*(caller.call(*read.call(block)) for caller in callers)):
                raise CommandError(f"{name} returned null for an item of block {block['number']}")
            rounds += 1
        after = snapshot(pids)
    return _figures(name, rounds * read.callers, before, after)


def _figures(name: str, calls: int, before: Snapshot, after: Snapshot) -> dict[str, float]:
    cpu_s = after.usage[name].cpu_s - before.usage[name].cpu_s
    return {"per_second": calls / (after.at_s - before.at_s), "cpu_us": 1e6 * cpu_s / calls}


async def measure_notifications(bed: Testbed) -> dict[str, float]:
    """Like `measure`, for the event logs of one new contract. The rate includes the wait for the contract's block.

    Raises CommandError, TimeoutError or aiohttp.ClientError.
    """
    name, url = next(iter(bed.rpc_urls.items()))
    creation = sign_transaction(
        derive(MNEMONIC, SENDERS + 1)[-1],
        chain_id=CHAIN_ID,
        nonce=0,
        to=b"",
        data=EMIT_LOG * EVENT_LOGS,
        gas_limit=1_000_000,
        max_fee_per_gas=transactions.MAX_FEE_WEI,
    )

    async def receive_all(socket: aiohttp.ClientWebSocketResponse) -> None:
        for _ in range(EVENT_LOGS):
            if (await socket.receive()).type is not aiohttp.WSMsgType.TEXT:
                raise CommandError(f"{name} disconnected a subscriber")

    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=SUBSCRIBERS)) as session,
        asyncio.timeout(FINAL_WITHIN_S),
    ):
        sockets = [await session.ws_connect(url) for _ in range(SUBSCRIBERS)]
        for socket in sockets:
            await socket.send_json({"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["logs", {}]})
            if "result" not in (response := await socket.receive_json()):
                raise CommandError(f"{name} refused a subscriber: {response}")
        before = snapshot(bed.pids())
        await bed.call("eth_sendRawTransaction", hexes.data(creation.raw))
        await asyncio.gather(*map(receive_all, sockets))
        return _figures(name, SUBSCRIBERS * EVENT_LOGS, before, snapshot(bed.pids()))


async def shrink_cache(network: NetworkLayout, data_dir: Path) -> None:
    """Let a new network's validators cache only CACHED_BLOCKS."""
    for validator in network.of_kind("validator"):
        with (data_dir / validator.name / "node.toml").open("a") as config:
            config.write(f"\n[rpc.limits]\ncached_blocks_max = {CACHED_BLOCKS}\n")
