"""`psephos chaos`: disturbs a running network under load, then compares stored data with the gateway's responses."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing
from itertools import product

import httpx
from rich.console import Console

from chain.errors import CommandError
from chain.genesis import domain_of
from cluster.configs import secrets_folder
from cluster.control import Control
from cluster.network import NetworkLayout
from cluster.probe import Prober
from gateway.elections.nullifier import ElectionKey, election_key
from laboratory.chaos.disks import count_record_ids, read_disk
from laboratory.chaos.filler import fill
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import OPTIONS, WAITS_S, Load
from laboratory.chaos.record import ChaosRecord
from laboratory.chaos.sampler import NetworkSampler
from laboratory.history import Violation
from laboratory.plan import Plan
from laboratory.planfile import PlanError
from laboratory.report import RECOVERS
from serving.disk.keyfiles import read_secret
from serving.process.tasks import in_thread
from serving.settings import load_genesis

RATE = 40.0  # records a second, unless the plan says otherwise
SETTLE_S = 90.0
WATCH_S = 0.5
CREATE_TIMEOUT_S = 60.0
ACCESS_TIMEOUT_S = 5.0
READY_S = 60.0
READY_POLL_S = 0.2
SCOPES = "scope 'admin', or all of 'vote', 'anchor' and 'read'"
_CALLS = (
    ("POST", "/api/votes/submit"),
    ("POST", "/v1/anchor"),
    ("GET", "/api/votes/transaction-status"),
)  # one a scope
Disturbance = Callable[[Injector, Load], Awaitable[None]]  # must undo all faults before it returns


def _first(error: BaseException) -> BaseException:
    """The first error in nested groups of them."""
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


class Chaos:
    """Injects faults into one network. Uses `table` to start the network's processes and to send them signals."""

    def __init__(self, network: NetworkLayout, table: Control, console: Console, api_key: str | None = None) -> None:
        """Raises CommandError if the network has no gateway, if a process is not running, or if a link is cut."""
        gateway = network.gateway
        if gateway is None:
            raise CommandError("chaos needs a network with a gateway")
        if advice := table.advice(network):
            raise CommandError(f"chaos needs every process, but {'; '.join(advice)}")
        if left := table.link_faults():
            raise CommandError(f"chaos needs whole links, but {left[0]}: {table.command_line('heal')} ends that")
        table.keep_settings(network)  # or a gateway would come back from a kill without its API keys
        self.network = network
        self.table = table
        self._console = console
        self._gateway = gateway
        self.api_key = api_key
        self._headers = {} if api_key is None else {"X-API-Key": api_key}
        self.record: ChaosRecord | None = None  # that of the latest run, also if it was cancelled or has failed
        with table.copy(gateway, "genesis.json") as file:
            self.genesis = load_genesis(file)

    def check_access(self) -> None:
        """Raise PlanError if a gateway would refuse the clients for their API key. This changes nothing."""
        with httpx.Client(headers=self._headers, timeout=ACCESS_TIMEOUT_S, trust_env=False) as client:
            for gateway, (method, path) in product(self.network.of_kind("gateway"), _CALLS):
                try:
                    status = client.request(method, gateway.url + path).status_code  # without a body, it is refused
                except httpx.HTTPError:
                    return  # it may be starting; `run` waits for that
                self._check_status(gateway.name, f"{method} {path}", status)

    def _check_status(self, name: str, call: str, status: int) -> None:
        if status in (httpx.codes.UNAUTHORIZED, httpx.codes.FORBIDDEN):
            problem = f"refuses this API key for {call} ({status})" if self._headers else "demands an API key"
            raise PlanError(f"{name} {problem}: give --api-key-file, with a key of the {SCOPES}")

    async def run(
        self,
        disturb: Disturbance,
        plan: Plan,
        *,
        clients: int,
        waits_s: tuple[int, ...] = WAITS_S,
        revote: bool = False,
    ) -> ChaosRecord:
        """Put the network under the plan's load while `disturb` runs, then wait for the network to recover.

        With `revote`, voters vote again, and the gateways then replay old journals, which must change nothing.
        After that, kill all processes at once, and read every disk. Raises CommandError.

        However it ends, even by cancellation, it heals the network, waits until that is ready, and leaves `record`.
        """
        key = self.election_key(time.time_ns() // 1_000_000)
        urls = tuple(gateway.url for gateway in self.network.of_kind("gateway"))
        load = Load(urls, key, plan.seed, plan.rate or RATE, clients, waits_s, revote, self._headers)
        injector = Injector(self.network, self.table, load.now_s, self.print_progress)
        sampler = NetworkSampler(self.network, self.table, load)
        validators = [process.name for process in self.network.of_kind("validator")]
        self.record = record = ChaosRecord(
            "chaos",
            plan,
            validators,
            sampler.traces,
            requests=load.requests,
            tallies=load.tallies,
            sightings=load.sightings,
            injected=injector.injected,
            skipped=injector.skipped,
            heights=sampler.heights,
            load=load,
            usages=sampler.usages,
            is_interrupted=True,
        )
        try:
            await self._create_election(key.election, "open", revote=revote)
            if plan.filler_mbit_s:
                await self._create_election(key.election + 1, "sealed")
            await sampler.await_validators()
            await self._play(disturb, injector, sampler, record)
            await sampler.look_for_bugs()
            await injector.power_off()
            await self._read_disks(key.election, record)
            record.is_interrupted = False
        except CommandError as error:
            record.notes.append(f"An error ended the run, not a signal: {error}")
            raise
        finally:
            restoring = asyncio.create_task(self._restore(injector, sampler, record))
            try:
                await asyncio.shield(restoring)
            finally:
                await restoring  # a cancellation must not leave the network dead
        return record

    async def _play(
        self, disturb: Disturbance, injector: Injector, sampler: NetworkSampler, record: ChaosRecord
    ) -> None:
        load = record.load
        load.began = time.monotonic()
        try:
            async with asyncio.TaskGroup() as tasks:
                watchers = [tasks.create_task(sampler.run()), tasks.create_task(injector.watch(WATCH_S))]
                work = tasks.create_task(load.run())
                if record.plan.filler_mbit_s:
                    tasks.create_task(self._fill(load, record.plan.filler_mbit_s))
                await disturb(injector, load)
                await asyncio.sleep(record.plan.duration_s - load.now_s())
                load.stopping.set()
                await work
                # `disturb` also waits for restarted processes to answer, which is a part of the recovery.
                undone_s = max((one.ended_s or 0 for one in record.injected), default=load.now_s())
                if await self._await_recovery("last", sampler, record):
                    record.settled_s = load.now_s() - max(undone_s, record.plan.duration_s)
                    if load.revote:
                        record.replayed = await injector.replay_journals()
                        await self._await_recovery("after the replay", sampler, record)
                for watcher in watchers:
                    watcher.cancel()
        except* CommandError as errors:
            raise _first(errors) from None
        finally:
            record.ended_s = load.now_s()

    async def _fill(self, load: Load, mbit_s: float) -> None:
        async with self._client() as client:
            await fill(client, load.key.election + 1, mbit_s, load.stopping)

    def _client(self) -> httpx.AsyncClient:
        return httpx.AsyncClient(base_url=self._gateway.url, headers=self._headers, timeout=30, trust_env=False)

    async def _restore(self, injector: Injector, sampler: NetworkSampler, record: ChaosRecord) -> None:
        """Undo all that is left of the faults, wait until the network is ready, and complete the record."""
        try:
            await injector.heal()
            self.print_progress("all faults are undone; waiting until every process is ready …")
            if record.is_interrupted:
                await injector.await_responses()
            if late := await self._await_ready():
                status = self.table.command_line("status")
                record.notes.append(f"After the run, {', '.join(late)} did not get ready: see {status}.")
            else:
                self.print_progress("the network is healed, and ready")
        finally:
            injector.close()
            await sampler.close()
            await record.load.close()
            for name in sorted(sampler.with_bugs):
                record.violations.append(Violation("no transaction meets a bug", f"the log of {name} has a traceback"))
            record.conclude(injector.deaths)

    async def _await_ready(self) -> list[str]:
        """Wait until each process is ready, and each gateway reaches all validators. Returns the names of the late."""
        deadline = time.monotonic() + READY_S
        with closing(Prober()) as prober:
            while True:
                healths = await asyncio.to_thread(prober.ask, self.network)
                late = [name for name, health in healths.items() if not health.ready or health.level not in (None, 1)]
                has_died = any(self.table.state(name) == "stopped" for name in late)
                if not late or has_died or time.monotonic() > deadline:
                    return late
                await asyncio.sleep(READY_POLL_S)

    def print_progress(self, line: str) -> None:
        """Print a line about the progress of the run."""
        self._console.print(line, soft_wrap=True, highlight=False)

    async def _create_election(self, id_: int, kinds: str, *, revote: bool = False) -> None:
        """Create an election, and wait until it is final. Raises CommandError."""
        document = {"election_id": id_, "title": "Chaos", "options": list(OPTIONS), "kinds": kinds, "revote": revote}
        deadline = time.monotonic() + CREATE_TIMEOUT_S
        told = "no answer"
        self.print_progress(f"creating an election, which takes a quorum; waiting up to {CREATE_TIMEOUT_S:.0f} s …")
        async with self._client() as client:
            while time.monotonic() < deadline:
                try:
                    response = await client.post("/api/elections", json=document, headers={"prefer": "wait=10"})
                except httpx.HTTPError as error:
                    told = repr(error)
                else:
                    told = f"{response.status_code} {response.text[:300]}"
                    if response.status_code in (httpx.codes.OK, httpx.codes.CREATED):
                        return
                    self._check_status(self._gateway.name, "POST /api/elections", response.status_code)
                    if response.is_client_error and response.status_code not in (408, 429):
                        raise CommandError(f"{self._gateway.name} refuses to create the election: {told}")
                await asyncio.sleep(0.5)
        raise CommandError(f"{self._gateway.name} did not create the election within {CREATE_TIMEOUT_S:.0f} s: {told}")

    def election_key(self, election: int) -> ElectionKey:
        """Derive the election's key, which lets us compute a ballot's id even if the gateway never answered."""
        with self.table.copy(self._gateway, f"{secrets_folder(self.network, self._gateway)}master.secret") as file:
            secret = read_secret(file, "master secret")
        return ElectionKey(election_key(secret, domain_of(self.genesis), election), election)

    async def _await_recovery(self, name: str, sampler: NetworkSampler, record: ChaosRecord) -> bool:
        """Wait for the network to recover, and return whether it has. `name` names the test ballot.

        If that takes longer than SETTLE_S, record a violation.
        """
        load = record.load
        began_s = load.now_s()
        self.print_progress(f"{began_s:6.1f} s  waiting up to {SETTLE_S:.0f} s for the network to recover …")
        async for obstacle in self._obstacles_to_recovery(name, sampler, load):
            if load.now_s() - began_s >= SETTLE_S:
                record.violations.append(Violation(RECOVERS, f"after {SETTLE_S:.0f} s: {obstacle}"))
                return False
            await asyncio.sleep(READY_POLL_S)
        return True

    async def _obstacles_to_recovery(self, name: str, sampler: NetworkSampler, load: Load) -> AsyncIterator[str]:
        """Yield the current obstacle, again and again, until the network has recovered.

        It has recovered once each gateway has confirmed a new ballot, has no pending record, and gives a fresh tally,
        and each validator has the blocks of all those records. The ballot alone would not show that: it can overtake
        anchors and the ballots of other elections, which would then be missing from the disks without being lost.
        """
        needed = 0
        for number, gateway in enumerate(self.network.of_kind("gateway")):
            vote = load.vote(f"{name} {number}", f"voter {name} {number}", 0)
            while (outcome := await load.submit(vote, 5, number)) != "ok":
                yield f"{gateway.name} has not confirmed a new ballot: its outcome is `{outcome}`"
            while True:
                backlog = await load.read_backlog(number)
                if backlog is None:
                    yield f"{gateway.name} does not answer, or is not ready"
                elif backlog.pending:
                    yield f"{gateway.name} has {backlog.pending} pending records"
                else:
                    break
            needed = max(needed, backlog.height)
            while not await load.read_tally(number):
                yield f"{gateway.name} gives no tally, or only a stale one"
        for validator in self.network.of_kind("validator"):
            while (await sampler.height(validator) or 0) < needed:
                yield f"{validator.name} does not answer, or has not reached height {needed}"

    async def _read_disks(self, election: int, record: ChaosRecord) -> None:
        for validator in self.network.of_kind("validator"):
            self.print_progress(f"reading the database of {validator.name} after killing it …")
            with self.table.copy(validator, "chain") as folder:
                disk = await in_thread(read_disk, validator.name, folder, self.genesis, election)
                if record.other_election is not None:
                    record.other_ids[disk.name] = await in_thread(count_record_ids, folder, record.other_election)
            record.contents.append(disk)
            record.disks[disk.name] = len(disk.hashes) - 1, len(disk.ballots)
