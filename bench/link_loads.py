"""The loads of `python -m bench links`. Each runs on a new network of three validators with all defaults."""

import asyncio
import contextlib
import secrets
import shutil
import sqlite3
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import httpx

from bench import toxiproxy
from bench.toxiproxy import Link, Toxiproxy
from chain.errors import CommandError
from cluster.network import CONFIG_FILES, NetworkLayout
from cluster.ports import reserved_ports
from laboratory.bench import secretvotes
from laboratory.bench.testbed import Testbed, fresh_network
from laboratory.bench.wire import RpcFailed

ELECTION = 1
OPTIONS = ("red", "green", "blue")
RECORD_BYTES = 75  # of a packed ballot, without its content
SEALED_BYTES = 4_000
BATCH = 1_000
STEADY_S = 60  # a lone vote has its goal once the links have been slow for so long
POLL_S = 0.2


@dataclass
class Trial:
    """One load on one network, and what was measured. Without a `link`, the proxies slow nothing."""

    bed: Testbed
    proxy: Toxiproxy
    link: Link | None
    gateway: httpx.AsyncClient
    rpc_urls: list[str]  # the validators, behind the proxy
    seconds: float = field(default=0.0, init=False)
    moved_bytes: int = field(default=0, init=False)

    @property
    def data_dir(self) -> Path:
        _, table = self.bed.own
        return table.data_dir

    async def slow_down(self) -> None:
        if self.link is not None:
            await self.proxy.shape(self.link)

    @contextlib.contextmanager
    def measuring(self) -> Iterator[None]:
        """Measure the `with` block, even if it is cancelled."""
        began_s = time.monotonic()
        before = self.proxy.moved_bytes()
        try:
            yield
        finally:
            self.seconds = time.monotonic() - began_s
            self.moved_bytes = self.proxy.moved_bytes() - before

    async def ask(self, path: str, is_done: Callable[[Any], object], body: object = None, wait_s: int = 30) -> Any:
        """Repeat a GET, or a POST of `body`, until its response `is_done`. Raises CommandError if it is refused."""
        method = "GET" if body is None else "POST"
        headers = {"Prefer": f"wait={wait_s}"}
        while True:
            with contextlib.suppress(httpx.TransportError):
                response = await self.gateway.request(method, path, json=body, headers=headers)
                if response.is_success and is_done(response.json()):
                    return response.json()
                if response.is_error and response.status_code not in (429, 503):
                    raise CommandError(f"{method} {path} was refused: {response.text:.300}")
            await asyncio.sleep(POLL_S)

    async def create_election(self, **more: object) -> None:
        body = {"election_id": ELECTION, "title": "Slow links", "options": OPTIONS, "kinds": "both", **more}
        await self.ask("/api/elections", _is_final, body)

    async def cast(self, count: int, *, is_sealed: bool) -> None:
        """Hand ballots to the gateway, without waiting for their blocks."""
        for first in range(0, count, BATCH):
            votes = [_vote(number, is_sealed=is_sealed) for number in range(first, min(count, first + BATCH))]
            await self.ask(
                "/api/votes/batch", lambda told: not told["summary"]["not_taken"], {"votes": votes}, wait_s=0
            )

    async def await_confirmed(self, count: int) -> None:
        """Wait until nothing is pending at the gateway, and the first validator has `count` ballots."""
        await self.ask("/api/network", lambda told: not told["waiting"])
        await self.await_ballots("validator-1", count)

    async def await_ballots(self, validator: str, count: int) -> None:
        while True:
            with contextlib.suppress(RpcFailed):
                if int((await self.bed.call("poa_status", at=validator))["ballots"], 16) == count:
                    return
            await asyncio.sleep(POLL_S)

    async def kill(self, *names: str) -> None:
        _, table = self.bed.own
        await asyncio.to_thread(table.kill_all, names)

    def start(self, *names: str) -> None:
        network, table = self.bed.own
        for name in names:
            table.start(network.named(name))

    async def psephos(self, *command: str) -> None:
        """Run a command of `psephos`. Raises CommandError."""
        words = ("-m", "psephos", *command)
        log = self.data_dir / "logs" / f"{command[0]}.log"
        with log.open("wb") as output:
            process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=output, stderr=output)
        try:
            if await process.wait():
                raise CommandError(f"psephos {command[0]} failed: {log.read_text()[-300:]}")
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()


def _is_final(response: Mapping[str, object]) -> bool:
    return response.get("status") != "pending"


def _vote(number: int, *, is_sealed: bool) -> dict[str, object]:
    ballot: dict[str, object] = (
        {"encrypted_vote": secrets.token_urlsafe(SEALED_BYTES * 3 // 4)} if is_sealed else {"choice": number % 2}
    )
    return {"election_id": ELECTION, "voter_id": f"voter-{number}", "transaction_id": f"vote-{number}", **ballot}


async def _sealed_ballots(trial: Trial, count: int) -> None:
    await trial.slow_down()
    await trial.create_election()
    with trial.measuring():
        await trial.cast(count, is_sealed=True)
        await trial.await_confirmed(count)


async def _outage(trial: Trial, count: int) -> None:
    await trial.slow_down()
    await trial.create_election()
    await trial.kill("validator-2", "validator-3")
    with trial.measuring():  # from here on, since the remaining validator gets its copy at once
        await trial.cast(count, is_sealed=False)
        trial.start("validator-2", "validator-3")
        await trial.await_confirmed(count)


async def _lone_votes(trial: Trial, count: int) -> None:
    await trial.slow_down()
    await asyncio.gather(asyncio.sleep(STEADY_S), trial.create_election())
    took_s = []
    for number in range(count):
        with trial.measuring():
            await trial.ask("/api/votes/submit", _is_final, _vote(number, is_sealed=False))
        took_s.append(trial.seconds)
        await asyncio.sleep(1)
    await trial.await_confirmed(count)
    trial.seconds = statistics.median(took_s)


async def _fill_then_slow_down(trial: Trial, count: int) -> None:
    await trial.create_election()
    await trial.cast(count, is_sealed=True)
    await trial.await_confirmed(count)
    await trial.slow_down()


async def _catch_up(trial: Trial, count: int) -> None:
    await trial.kill("validator-3")
    await _fill_then_slow_down(trial, count)
    with trial.measuring():
        trial.start("validator-3")
        await trial.await_ballots("validator-3", count)


async def _mirror(trial: Trial, count: int) -> None:
    await _fill_then_slow_down(trial, count)
    path = trial.data_dir / "mirror.db"
    nodes = [f"--rpc={url}" for url in trial.rpc_urls]
    with trial.measuring():
        await trial.psephos("mirror", f"sqlite:///{path}", "--until=head", f"--data-dir={trial.data_dir}", *nodes)
    with contextlib.closing(sqlite3.connect(path)) as database:
        (copied,) = database.execute("SELECT count(*) FROM ballots").fetchone()
    if copied != count:
        raise CommandError(f"the mirror ended with {copied} ballots of {count}")


async def _secret_election(trial: Trial, count: int) -> None:
    with trial.measuring():
        await trial.create_election(**secretvotes.definition())
        await trial.ask(f"/api/elections/{ELECTION}", lambda told: told["takes_ballots"])
        await trial.cast(count, is_sealed=False)
        await trial.await_confirmed(count)
        await trial.ask(f"/api/elections/{ELECTION}/close", _is_final, {})
        told = await trial.ask(f"/api/votes/results?election_id={ELECTION}", lambda told: told.get("counted"))
        response = await trial.gateway.get(f"/api/elections/{ELECTION}/record")
        record = trial.data_dir / "record"
        if response.is_error:
            raise CommandError(f"the election's record was refused: {response.text:.300}")
        record.write_bytes(response.content)
    await trial.psephos("election", "verify", str(record), f"--genesis={trial.data_dir / 'genesis.json'}")
    counts = [option["count"] for option in told["results"]]
    expected = [count - count // 2, count // 2, 0]
    if counts != expected:
        raise CommandError(f"the decrypted tally is {counts}, expected {expected}")


class Load(NamedTuple):
    """A load: `run` casts `ballots`, while the links of readers and of those in `slow` are limited.

    A backlog has `ballot_bytes` for each ballot, as encoded on those links. They must cross a link `crossings` times
    one after the other, and `copies` times in all. The trustees' ceremony begins with the network, so a load that
    includes it `starts_slow`.
    """

    run: Callable[[Trial, int], Awaitable[None]]
    ballots: int
    slow: tuple[str, ...]
    ballot_bytes: int = 0
    crossings: int = 1
    copies: int = 1
    starts_slow: bool = False


_SEALED = RECORD_BYTES + SEALED_BYTES
_OPEN = RECORD_BYTES + len(OPTIONS)
_HEX = 2  # JSON-RPC carries two digits for each byte
LOADS: Mapping[str, Load] = {
    "batch": Load(_sealed_ballots, 1_000, ("gateway",), _HEX * _SEALED, crossings=2, copies=4),
    "outage": Load(_outage, 20_000, ("gateway",), _HEX * _OPEN, crossings=2, copies=4),
    "backlog": Load(_sealed_ballots, 2_000, ("validator",), _SEALED, copies=2),
    "catch-up": Load(_catch_up, 2_000, ("validator",), _SEALED),
    "mirror": Load(_mirror, 900, (), _HEX * _SEALED),
    "vote": Load(_lone_votes, 5, ("gateway", "validator")),
    "election": Load(_secret_election, 100, ("gateway", "validator"), starts_slow=True),
}


@contextlib.asynccontextmanager
async def new_trial(load: Load, link: Link | None, logs: Path | None) -> AsyncIterator[Trial]:
    """A ready network whose `load.slow` links lead through a toxiproxy. Its logs are copied to `logs` at the end."""
    rpc_urls: list[str] = []

    async def reroute(network: NetworkLayout, data_dir: Path) -> None:
        routes = {}
        for process in network.of_kind("bootnode", "validator"):
            url = f"http://{await proxy.forward(process.port)}"
            routes[f'"{process.url}"'] = f'"{url}"'
            if process.kind == "validator":
                rpc_urls.append(url)
                endpoint = await proxy.forward(process.p2p_port)
                routes[f'advertise = "{process.host}:{process.p2p_port}"'] = f'advertise = "{endpoint}"'
        for process in network:
            if process.kind in load.slow:
                _replace_in(data_dir / process.name / CONFIG_FILES[process.kind], routes)
        if load.starts_slow and link is not None:
            await proxy.shape(link)

    with reserved_ports() as ports:
        async with (
            toxiproxy.running() as proxy,
            fresh_network(first_port=ports.gateway, configure=reroute) as bed,
            httpx.AsyncClient(base_url=bed.gateway_url, timeout=120, trust_env=False) as gateway,
        ):
            trial = Trial(bed, proxy, link, gateway, rpc_urls)
            try:
                yield trial
            finally:
                if logs is not None:
                    shutil.copytree(trial.data_dir / "logs", logs, dirs_exist_ok=True)


def _replace_in(path: Path, replacements: Mapping[str, str]) -> None:
    text = path.read_text()
    for old, new in replacements.items():
        text = text.replace(old, new)
    path.write_text(text)
