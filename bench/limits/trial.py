"""Measures one load on real processes: their peak memory, the latency of `/health`, and the share of accepted votes."""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp

from chain.errors import CommandError
from cluster.network import NetworkLayout, Process
from cluster.probe import wait_for_start
from laboratory.bench import machine
from laboratory.bench.testbed import Testbed, is_ready
from serving.process.tasks import cancel_and_wait

RESIDENT_BYTES_MAX = 768 << 20  # three quarters of what compose and Helm give a process
HEALTH_S_MAX = 2.0
ACCEPTED_SHARE_MIN = 0.99
RESULT_S_MAX = 30.0
VOTER_ADDRESS = "127.0.0.2"  # loads must come from other addresses
POLL_S = 0.2
CALL_TIMEOUT_S = 60.0
VOTE_TIMEOUT_S = 10.0
START_WITHIN_S = 300.0


@dataclass
class Figures:
    """The measurements of one row. The dictionaries have the worst value of each process, by its name.

    `anonymous_bytes` is sampled, and leaves out mapped files, which the system can reclaim. A load adds its own
    figures to `notes`, and its own failed checks to `problems`.
    """

    row: str
    resident_bytes: dict[str, int] = field(default_factory=dict)
    anonymous_bytes: dict[str, int] = field(default_factory=dict)
    health_s: dict[str, float] = field(default_factory=dict)
    votes_sent: int = 0
    votes_accepted: int = 0
    result_s: float = 0.0  # from the count of an election until its last viewer has the result
    notes: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    def misses(self) -> list[str]:
        """A sentence for each limit that was exceeded, and for each failed check."""
        found = list(self.problems)
        for name, size in self.resident_bytes.items():
            if size > RESIDENT_BYTES_MAX:
                found.append(f"{name} took {size >> 20} MiB, more than {RESIDENT_BYTES_MAX >> 20}")
        for name, seconds in self.health_s.items():
            if seconds > HEALTH_S_MAX:
                found.append(f"{name} did not answer /health for {seconds:.1f} s")
        if self.votes_accepted < ACCEPTED_SHARE_MIN * self.votes_sent:
            found.append(f"only {self.votes_accepted} of {self.votes_sent} votes were accepted")
        if self.result_s > RESULT_S_MAX:
            found.append(f"a viewer had the result only {self.result_s:.0f} s after the count")
        return found


class Row(NamedTuple):
    """A load. `configure` may edit a new network's files. `fits_compose`: the load needs only the network's URLs."""

    play: Callable[["Trial"], Awaitable[None]]
    configure: Callable[[NetworkLayout, Path], Awaitable[None]] | None = None
    fits_compose: bool = False


def session_from(address: str, headers: Mapping[str, str] | None = None) -> aiohttp.ClientSession:
    """An HTTP client that calls from this loopback address, and opens a new connection for each request."""
    connector = aiohttp.TCPConnector(local_addr=(address, 0), force_close=True, limit=0)
    return aiohttp.ClientSession(connector=connector, headers=headers, timeout=aiohttp.ClientTimeout(CALL_TIMEOUT_S))


class Trial:
    """One load on one network. `scale` shrinks or enlarges the load: 1 is its documented size."""

    def __init__(self, bed: Testbed, figures: Figures, scale: float) -> None:
        self.bed = bed
        self.figures = figures
        self._scale = scale
        self._urls = {**bed.rpc_urls, "gateway": bed.gateway_url}
        self._probes: dict[str, asyncio.Task[None]] = {}
        self._voters = itertools.count()

    def scaled(self, count: int) -> int:
        """A size of the load, multiplied by the scale; at least 1."""
        return max(1, round(count * self._scale))

    async def play(self, row: Row) -> None:
        """Run a load, and watch every validator and the gateway meanwhile."""
        for name in self._urls:
            self._probes[name] = asyncio.create_task(self._watch(name))
        try:
            await row.play(self)
        finally:
            await self._stop_watching(*self._probes)

    async def stop(self, *names: str, kill: bool = False) -> None:
        """Stop these processes, by default all validators and the gateway; with `kill`, by SIGKILL."""
        names = names or tuple(self._urls)
        _, table = self.bed.own
        await self._stop_watching(*names)
        await asyncio.to_thread(table.kill_all if kill else table.stop, names)

    async def start(self, *names: str, until_ready: bool = True) -> float:
        """Start what `stop` has stopped. Returns the seconds until all are ready. Raises CommandError.

        `/health` is timed from the moment at which a process listens. The time until then is added to the notes.
        """
        network, table = self.bed.own
        processes = [network.named(name) for name in names or self._urls]
        began_s = time.monotonic()
        for process in processes:
            table.start(process)
        await asyncio.gather(*map(self._watch_once_listening, processes))
        self.figures.notes.append(f"{', '.join(names) or 'all'} listened after {time.monotonic() - began_s:.1f} s")
        if until_ready:
            await asyncio.to_thread(wait_for_start, table, processes, is_ready, START_WITHIN_S)
        return time.monotonic() - began_s

    async def _watch_once_listening(self, process: Process) -> None:
        _, table = self.bed.own
        async with asyncio.timeout(START_WITHIN_S):
            while True:
                with contextlib.suppress(OSError):
                    _, writer = await asyncio.open_connection(process.host, process.port)
                    writer.close()
                    break
                table.check_alive(process.name)
                await asyncio.sleep(POLL_S)
        self._probes[process.name] = asyncio.create_task(self._watch(process.name))

    async def _stop_watching(self, *names: str) -> None:
        await cancel_and_wait(*(self._probes.pop(name, None) for name in names))

    async def _watch(self, name: str) -> None:
        """Record a process's memory, and the longest time from a request for `/health` to the next response of 200."""
        pid = self.bed.pids()[name]
        figures = self.figures
        async with session_from(VOTER_ADDRESS) as session:
            while True:
                asked_s = time.monotonic()
                try:
                    while not await _is_healthy(session, self._urls[name]):  # noqa: ASYNC110 - another process
                        await asyncio.sleep(POLL_S)
                finally:  # also if the load ends while the process is silent
                    _keep_highest(figures.health_s, name, time.monotonic() - asked_s)
                    _keep_highest(figures.resident_bytes, name, machine.resident_peak_bytes(pid))
                    _keep_highest(figures.anonymous_bytes, name, machine.anonymous_bytes(pid))
                await asyncio.sleep(POLL_S)

    async def ask(self, path: str, body: object = None, headers: Mapping[str, str] | None = None) -> Any:
        """The gateway's JSON for a GET, or for a POST of `body`. Retries after a 503. Raises CommandError."""
        method = "GET" if body is None else "POST"
        async with session_from("127.0.0.1", headers) as session, asyncio.timeout(START_WITHIN_S):
            while True:
                async with session.request(method, self.bed.gateway_url + path, json=body) as response:
                    if response.ok:
                        return await response.json()
                    if response.status != 503:
                        raise CommandError(f"{method} {path} was refused: {await response.text():.300}")
                await asyncio.sleep(POLL_S)

    @contextlib.asynccontextmanager
    async def voting(
        self, election: int, *, batch: int = 1, headers: Mapping[str, str] | None = None
    ) -> AsyncIterator[None]:
        """During the `with` block, send `batch` open votes five times a second from VOTER_ADDRESS, without retries.

        This is an open loop: a slow response does not delay the next request.
        """
        async with session_from(VOTER_ADDRESS, headers) as session, asyncio.TaskGroup() as requests:

            async def send_regularly() -> None:
                while True:
                    requests.create_task(self._vote(session, election, batch))
                    await asyncio.sleep(POLL_S)

            sender = requests.create_task(send_regularly())
            yield
            sender.cancel()

    async def _vote(self, session: aiohttp.ClientSession, election: int, batch: int) -> None:
        numbers = itertools.islice(self._voters, batch)
        votes = [{"election_id": election, "voter_id": f"bystander-{number}", "choice": 0} for number in numbers]
        route, body = ("submit", votes[0]) if batch == 1 else ("batch", {"votes": votes})
        self.figures.votes_sent += batch
        with contextlib.suppress(aiohttp.ClientError, TimeoutError):
            url = f"{self.bed.gateway_url}/api/votes/{route}"
            async with asyncio.timeout(VOTE_TIMEOUT_S), session.post(url, json=body) as response:
                text = await response.read()
                self.figures.votes_accepted += text.count(b'"status":"confirmed"') + text.count(b'"status":"pending"')


async def _is_healthy(session: aiohttp.ClientSession, url: str) -> bool:
    try:
        async with session.get(f"{url}/health") as response:
            return response.ok
    except (aiohttp.ClientError, TimeoutError):
        return False


def _keep_highest(values: dict[str, Any], name: str, value: float) -> None:
    values[name] = max(values.get(name, 0), value)
