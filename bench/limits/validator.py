"""The rows that load a validator: readers of large blocks, a start with many ballots, an outsider's data, pruning."""

import asyncio
import os
import re
import shutil
import time
import uuid
from collections import Counter
from pathlib import Path
from typing import Any

import aiohttp

from bench.ageing import add_ballots
from bench.limits.trial import POLL_S, Row, Trial, session_from
from chain.errors import CommandError
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from cluster.network import NetworkLayout
from laboratory.bench.votes import OPTIONS, create_election
from light.following.rpc_client import rpc_call
from node.storage.pruning import KEEP_MIN

DATA_BYTES = 16_000  # just below the size from which the mempool rations a transaction
TRANSFERS_A_BATCH = 50
WAIT = {"Prefer": "wait=30"}
WITHIN_S = 300.0


def first_url(trial: Trial) -> str:
    """The URL of the validator that gets the load."""
    return next(iter(trial.bed.rpc_urls.values()))


def _edit_chain_table(data_dir: Path, lines: str) -> None:
    """Replace the settings of the table `[chain]` at every validator."""
    for path in data_dir.glob("validator-*/node.toml"):
        path.write_text(re.sub(r"(?m)^keep_states = .*", lines, path.read_text()))


async def send_data(trial: Trial, count: int) -> int:
    """Send transfers with data from a new account, a batch for each block. Returns how many became final.

    It ends when the validator refuses or drops one.
    """
    key = SigningKey(os.urandom(32))
    account = "0x" + key.address.hex()
    chain_id = int(await trial.bed.call("eth_chainId"), 16)

    def transfer(nonce: int) -> dict[str, Any]:
        data = os.urandom(DATA_BYTES)
        signed = sign_transaction(key, chain_id=chain_id, nonce=nonce, to=key.address, gas_limit=300_000, data=data)
        return rpc_call("eth_sendRawTransaction", "0x" + signed.raw.hex())

    async def nonce_at(tag: str) -> int:
        return int(await trial.bed.call("eth_getTransactionCount", account, tag), 16)

    sent = final = 0
    async with session_from("127.0.0.3") as session, asyncio.timeout(WITHIN_S):
        while final == sent < count:
            sent = min(count, sent + TRANSFERS_A_BATCH)
            async with session.post(first_url(trial), json=list(map(transfer, range(final, sent)))) as response:
                await response.read()
            while (final := await nonce_at("latest")) < await nonce_at("pending"):  # noqa: ASYNC110 - another process
                await asyncio.sleep(POLL_S)
    return final


def _outcome(response: bytes) -> str:
    if b"request timed out" in response:
        return "timed out"
    if b'"error"' not in response:
        return "complete"
    return "told to ask for less" if b"ask for less" in response else "other error"


async def _read_by_http(url: str, address: str, batch: object) -> list[str]:
    try:
        async with session_from(address) as session, session.post(url, json=batch) as response:
            return [_outcome(await response.read())]
    except (aiohttp.ClientError, TimeoutError):
        return ["cut off"]


async def _read_by_websocket(url: str, batch: object) -> list[str]:
    """Ask eight times at once, from the gateway's own address."""
    async with session_from("127.0.0.1") as session, session.ws_connect(url, max_msg_size=0) as socket:
        for _ in range(8):
            await socket.send_json(batch)
        outcomes = []
        for _ in range(8):
            text = (await socket.receive(WITHIN_S)).data
            outcomes.append(_outcome(text.encode()) if isinstance(text, str) else "cut off")
        return outcomes


async def _block_readers(trial: Trial) -> None:
    """16 addresses, and then 4 WebSockets, each ask a validator for a chain of 28 MB in batches of full blocks."""
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    first = int(await trial.bed.call("eth_blockNumber"), 16) + 1
    count = trial.scaled(28_000_000 // DATA_BYTES)
    if await send_data(trial, count) < count:
        raise CommandError("the validator has refused the transfers that fill the chain")
    last = int(await trial.bed.call("eth_blockNumber"), 16)
    batch = [rpc_call("eth_getBlockByNumber", hex(height), True) for height in range(first, last + 1)]
    url = first_url(trial)
    async with trial.voting(election):
        by_http = await asyncio.gather(*(_read_by_http(url, f"127.0.1.{host}", batch) for host in range(1, 17)))
        by_websocket = await asyncio.gather(*(_read_by_websocket(url, batch) for _ in range(4)))
        (alone,) = await _read_by_http(url, "127.0.1.1", batch)
    for name, readers in (("HTTP", by_http), ("WebSocket", by_websocket)):
        counts = Counter(outcome for outcomes in readers for outcome in outcomes)
        trial.figures.notes.append(f"{name}: " + ", ".join(f"{times} {outcome}" for outcome, times in counts.items()))
    if alone != "complete":
        trial.figures.problems.append(f"the answer to a reader alone was not complete: {alone}")


async def _start(trial: Trial) -> None:
    """Validators with two million ballots start while 500 votes wait."""
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    await trial.stop(*trial.bed.rpc_urls)
    await asyncio.to_thread(add_ballots, trial.bed, 1_000, trial.scaled(2_000_000))
    votes = [{"election_id": election, "voter_id": f"waiting-{number}", "choice": 0} for number in range(500)]
    await trial.ask("/api/votes/batch", {"votes": votes}, {"Prefer": "wait=0"})
    began_s = time.monotonic()
    ready_s = await trial.start(*trial.bed.rpc_urls)
    async with asyncio.timeout(WITHIN_S):
        while int((await trial.bed.call("poa_getLog", hex(election)))["size"], 16) < len(votes):  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
    trial.figures.notes.append(f"ready after {ready_s:.1f} s, votes final after {time.monotonic() - began_s:.1f} s")


async def _set_reserve(_network: NetworkLayout, data_dir: Path) -> None:
    """Put the reserve above the free space. Other programs use the same disk, so a narrow margin would not hold."""
    _edit_chain_table(data_dir, f"disk_reserve_bytes = {shutil.disk_usage(data_dir).total}")


async def _outsider_data(trial: Trial) -> None:
    """Below the reserve, accounts without a balance send 16 kB of data in each transfer, for 25 seconds."""
    stored = 0
    async with trial.voting(await create_election(trial.bed.gateway_url, OPTIONS)):
        before = trial.bed.folder_sizes()
        until_s = time.monotonic() + trial.scaled(25)
        while time.monotonic() < until_s:
            stored += await send_data(trial, TRANSFERS_A_BATCH)
    grown = max(size - before[name] for name, size in trial.bed.folder_sizes().items())
    trial.figures.notes.append(f"a validator grew by {grown / 1e6:.1f} MB, with the votes")
    if stored:
        trial.figures.problems.append(f"{stored} transfers of outsiders were stored below the reserve")


async def _pruning(trial: Trial) -> None:
    """A validator prunes the states of 12,000 single records."""
    for _ in range(2 * KEEP_MIN + trial.scaled(12_000 - 2 * KEEP_MIN)):
        anchor = {"batch_id": str(uuid.uuid4()), "merkle_root": os.urandom(32).hex(), "product_count": 1}
        await trial.ask("/v1/anchor", anchor, WAIT)
    _, table = trial.bed.own
    name = trial.bed.victim
    await trial.stop(name)
    before = trial.bed.folder_sizes()[name]
    _edit_chain_table(table.data_dir, f"keep_states = {KEEP_MIN}")
    ready_s = await trial.start(name)
    after = trial.bed.folder_sizes()[name]
    trial.figures.notes.append(f"from {before / 1e6:.1f} to {after / 1e6:.1f} MB, ready after {ready_s:.1f} s")
    if after >= before:
        trial.figures.problems.append("pruning has given no space back")


ROWS = {
    "block-readers": Row(_block_readers, fits_compose=True),
    "validator-start": Row(_start),
    "outsider-data": Row(_outsider_data, configure=_set_reserve),
    "pruning": Row(_pruning),
}
