"""`psephos chaos`: disturbs a running network under load, then compares the stored data with the gateway's answers."""

import asyncio
import time
from collections.abc import Awaitable, Callable

import httpx
from rich.console import Console

from chain.errors import CommandError
from chain.genesis import domain_of
from cluster.configs import secrets_folder
from cluster.control import Control
from cluster.network import NetworkLayout
from gateway.elections.nullifier import ElectionKey, election_key
from laboratory.chaos.disks import read_disk
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import OPTIONS, WAITS_S, Load
from laboratory.chaos.record import ChaosRecord
from laboratory.chaos.sampler import NetworkSampler
from laboratory.history import Violation, check
from laboratory.plan import Plan
from laboratory.report import RECOVERS
from serving.keyfiles import read_secret
from serving.settings import load_genesis

RATE = 40.0  # records a second, unless the plan says otherwise
SETTLE_S = 90.0
WATCH_S = 0.5
CREATE_TIMEOUT_S = 60.0
Disturbance = Callable[[Injector, Load], Awaitable[None]]  # must undo all faults before it returns


class Chaos:
    """Injects faults into one network. Uses `table` to start the network's processes and to send them signals."""

    def __init__(self, network: NetworkLayout, table: Control, console: Console) -> None:
        """Raises CommandError if the network has no gateway, if a process is not running, or if a link is cut."""
        gateway = network.gateway
        if gateway is None:
            raise CommandError("chaos needs a network with a gateway")
        if advice := table.advice(network):
            raise CommandError(f"chaos needs every process, but {'; '.join(advice)}")
        if left := table.link_faults():
            raise CommandError(f"chaos needs whole links, but {left[0]}: {table.command_line('heal')} ends that")
        self.network, self.table = network, table
        self._console, self._gateway = console, gateway
        with table.copy(gateway, "genesis.json") as file:
            self.genesis = load_genesis(file)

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
        After that, kill all processes at once, read every disk, and start all processes again.
        """
        key = self._key(await self._create_election(revote))
        urls = tuple(gateway.url for gateway in self.network.of_kind("gateway"))
        load = Load(urls, key, plan.seed, plan.rate or RATE, clients, waits_s, revote)
        injector = Injector(self.network, self.table, load.now_s, self.print_progress)
        sampler = NetworkSampler(self.network, self.table, load)
        record = ChaosRecord(
            "chaos",
            plan,
            [process.name for process in self.network.of_kind("validator")],
            sampler.traces,
            requests=load.requests,
            injected=injector.injected,
            heights=sampler.heights,
            load=load,
            usages=sampler.usages,
        )
        try:
            await sampler.await_validators()
            load.began = time.monotonic()
            async with asyncio.TaskGroup() as tasks:
                watchers = [tasks.create_task(sampler.run()), tasks.create_task(injector.watch(WATCH_S))]
                await self._disturb(disturb, load, injector, plan.duration_s)
                record.settled_s = await self._await_recovery("last", sampler, record)
                if revote and record.settled_s is not None:
                    record.replayed = await injector.replay_journals()
                    await self._await_recovery("after the replay", sampler, record)
                for watcher in watchers:
                    watcher.cancel()
            record.ended_s = load.now_s()
            await injector.power_off()
            await self._read_disks(key.election, record)
        finally:
            await injector.heal()
            injector.close()
            await sampler.close()
            await load.close()
        record.violations += [Violation("no process ends by itself", death) for death in injector.deaths]
        record.violations += check(load.requests, load.tallies, record.contents, load.anchors, revote=revote)
        record.counted = sorted((tally.ended_s, sum(tally.counts)) for tally in load.tallies)
        record.notes.append(
            f"Each of {clients} clients waits for its answer, so fewer ballots are sent while the chain stands. "
            "At the end all processes were killed at once, and every answer was compared with every validator's disk."
        )
        return record

    def print_progress(self, line: str) -> None:
        """Print a line about the progress of the run."""
        self._console.print(line, soft_wrap=True, highlight=False)

    async def _create_election(self, revote: bool) -> int:
        """Create an election, wait until it is final, and return its id. Raises CommandError."""
        id_ = time.time_ns() // 1_000_000
        document = {"election_id": id_, "title": "Chaos", "options": list(OPTIONS), "kinds": "open", "revote": revote}
        deadline = time.monotonic() + CREATE_TIMEOUT_S
        told = "no answer"
        async with httpx.AsyncClient(base_url=self._gateway.url, timeout=30, trust_env=False) as client:
            while time.monotonic() < deadline:
                try:
                    answer = await client.post("/api/elections", json=document, headers={"prefer": "wait=10"})
                except httpx.HTTPError as error:
                    told = repr(error)
                else:
                    told = f"{answer.status_code} {answer.text[:300]}"
                    if answer.status_code in (httpx.codes.OK, httpx.codes.CREATED):
                        return id_
                await asyncio.sleep(0.5)
        raise CommandError(f"{self._gateway.name} did not create the election within {CREATE_TIMEOUT_S:.0f} s: {told}")

    def _key(self, election: int) -> ElectionKey:
        """Derive the election's key, which lets us compute a ballot's id even if the gateway never answered."""
        with self.table.copy(self._gateway, f"{secrets_folder(self.network, self._gateway)}master.secret") as file:
            secret = read_secret(file, "master secret")
        return ElectionKey(election_key(secret, domain_of(self.genesis), election), election)

    async def _disturb(self, disturb: Disturbance, load: Load, injector: Injector, duration_s: float) -> None:
        work = asyncio.create_task(load.run())
        try:
            await disturb(injector, load)
            await asyncio.sleep(duration_s - load.now_s())
            load.stopping.set()
            await work
        finally:
            work.cancel()

    async def _await_recovery(self, name: str, sampler: NetworkSampler, record: ChaosRecord) -> float | None:
        """Wait for the network to recover, and return how many seconds that took. `name` names the test ballot.

        The network has recovered once a new ballot is final on every validator, and no gateway has pending records.
        If that takes longer than SETTLE_S, record a violation, and return None.
        """
        load = record.load
        began_s, gateways = load.now_s(), range(len(load.gateway_urls))
        votes = [load.vote(f"{name} {gateway}", f"voter {name} {gateway}", 0) for gateway in gateways]
        validators = self.network.of_kind("validator")
        lacking = "no state was read"
        confirmed = False
        while load.now_s() - began_s < SETTLE_S:
            confirmed = confirmed or {await load.submit(votes[one], 5, one) for one in gateways} == {"ok"}
            needed = max(
                (request.place.block_number for request in load.requests if request.place is not None), default=0
            )
            waiting = [await load.read_tally(gateway) for gateway in gateways]
            heights = await asyncio.gather(*(sampler.height(validator) for validator in validators))
            behind = [
                validator.name
                for validator, height in zip(validators, heights, strict=True)
                if height is None or height < needed
            ]
            if confirmed and set(waiting) == {0} and not behind:
                return load.now_s() - began_s
            lacking = f"test ballot confirmed: {confirmed}; pending records: {waiting}; "
            lacking += f"validators below height {needed}: {behind}"
            await asyncio.sleep(0.2)
        record.violations.append(Violation(RECOVERS, f"after {SETTLE_S:.0f} s: {lacking}"))
        return None

    async def _read_disks(self, election: int, record: ChaosRecord) -> None:
        for validator in self.network.of_kind("validator"):
            self.print_progress(f"reading the database of {validator.name} after killing it …")
            with self.table.copy(validator, "chain") as folder:
                disk = await asyncio.to_thread(read_disk, validator.name, folder, self.genesis, election)
            record.contents.append(disk)
            record.disks[disk.name] = len(disk.hashes) - 1, len(disk.ballots)
