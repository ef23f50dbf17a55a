"""The rows in which one address without a key floods a gateway, while a backend at another sends batches of votes."""

import asyncio
import contextlib
import json
from collections import Counter
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
from httpx import URL

from bench.limits.trial import POLL_S, Row, Trial, session_from
from cluster.network import CONFIG_FILES, NetworkLayout
from gateway.access import new_api_key
from laboratory.bench.votes import OPTIONS
from serving.process.tasks import cancel_and_wait

FLOOD_ADDRESS = "127.0.0.3"
FLOOD_S = 20
READERS = 200
CONNECTIONS_MAX = 256  # of the gateway whose connections are all taken
ELECTIONS = range(1_000, 1_020)  # one page of the list
BATCH = 500

_KEY, _KEY_HASH = new_api_key()
_KEYED = {"X-API-Key": _KEY}
_WAITING = {**_KEYED, "Prefer": "wait=30"}


async def _require_key(network: NetworkLayout, data_dir: Path, limits: str = "") -> None:
    """Give the gateway an API key, and these lines for its table `limits`."""
    path = data_dir / network.named("gateway").name / CONFIG_FILES["gateway"]
    key = f'[[api_keys]]\nname = "backend"\nsha256 = "{_KEY_HASH}"\nscopes = ["admin"]\n'
    before, _, after = path.read_text().partition("\n[limits]\n")
    path.write_text(f"{before}\n[limits]\n{limits}\n{after}\n{key}")


async def _prepare(trial: Trial) -> None:
    """Create a page of elections, and a page of leaves in the first one's log."""
    elections = [{"election_id": id_, "title": "Benchmark", "options": list(OPTIONS)} for id_ in ELECTIONS]
    await asyncio.gather(*(trial.ask("/api/elections", election, _WAITING) for election in elections))
    votes = [{"election_id": ELECTIONS[0], "voter_id": f"voter-{number}", "choice": 0} for number in range(1_000)]
    await trial.ask("/api/votes/batch", {"votes": votes}, _WAITING)


async def _vote_beside(trial: Trial, attack: Callable[[], Coroutine[Any, Any, None]], count: int) -> None:
    """Send votes while `count` copies of an attack run. The gateway must not claim that it has lost its quorum."""
    await _prepare(trial)
    attacks = [asyncio.create_task(attack()) for _ in range(count)]
    worst_level = 1
    try:
        async with trial.voting(ELECTIONS[0], batch=trial.scaled(BATCH), headers=_KEYED):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(trial.scaled(FLOOD_S)):
                    while True:
                        with contextlib.suppress(aiohttp.ClientError):  # the figure for `/health` shows that
                            worst_level = max(worst_level, (await trial.ask("/ready"))["level"])
                        await asyncio.sleep(POLL_S)
    finally:
        await cancel_and_wait(*attacks)
    if worst_level > 2:
        trial.figures.problems.append(f"the gateway reported level {worst_level}")


async def _reads(path: str, trial: Trial) -> None:
    """200 connections ask for a path again and again."""
    statuses: Counter[int] = Counter()

    async def read_again_and_again() -> None:
        while True:
            with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                async with session.get(trial.bed.gateway_url + path) as response:
                    await response.read()
                    statuses[response.status] += 1

    async with session_from(FLOOD_ADDRESS) as session:
        await _vote_beside(trial, read_again_and_again, trial.scaled(READERS))
    trial.figures.notes.append(f"reads by status: {json.dumps(statuses)}")
    if statuses.keys() - {200, 503}:
        trial.figures.problems.append("some reads were neither served nor shed")


async def _slow_bodies(trial: Trial) -> None:
    """More connections than the gateway allows each send a ballot's headers and one byte, and return when closed."""
    url = URL(trial.bed.gateway_url)
    request = (
        f"POST /api/elections/{ELECTIONS[0]}/ballot HTTP/1.1\r\nHost: {url.host}\r\n"
        "Content-Type: application/json\r\nContent-Length: 1000\r\n\r\n{"
    )
    opened = 0

    async def hold_a_connection() -> None:
        nonlocal opened
        while True:
            with contextlib.suppress(OSError):
                reader, writer = await asyncio.open_connection(url.host, url.port, local_addr=(FLOOD_ADDRESS, 0))
                opened += 1
                with contextlib.closing(writer):
                    writer.write(request.encode())
                    await reader.read(1)
            await asyncio.sleep(POLL_S)

    await _vote_beside(trial, hold_a_connection, CONNECTIONS_MAX * 5 // 4)
    trial.figures.notes.append(f"{opened:,} connections opened")


ROWS = {
    "election-list": Row(partial(_reads, "/api/elections"), _require_key),
    "leaves": Row(partial(_reads, f"/log/{ELECTIONS[0]}/leaves?from=0&count=1000"), _require_key),
    "slow-bodies": Row(_slow_bodies, partial(_require_key, limits=f"connections_max = {CONNECTIONS_MAX}")),
}
