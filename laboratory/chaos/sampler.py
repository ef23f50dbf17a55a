"""Samples a running network several times a second: heights, traces, the tally, and what each process uses."""

import asyncio
from contextlib import closing, suppress
from dataclasses import dataclass

import psutil

from chain.errors import CommandError
from cluster.control import Control
from cluster.network import NODES, NetworkLayout, Process
from cluster.probe import Prober
from laboratory.chaos.load import Load
from laboratory.heights import TracedHeights
from laboratory.record import HeightSample
from light.following.rpc_client import RpcClient, RpcFailure, ValidatorRefusal, hex_int, in_parts
from light.following.traces import HEIGHTS_KEPT
from serving.monitoring.conditions import Code, has_code
from serving.process.interpreter import resident_bytes
from serving.process.tasks import in_thread

INTERVAL_S = 0.2
USAGE_INTERVAL_S = 1.0
TIMEOUT_S = 1.0
START_S = 30.0
SAMPLES_MAX = 200_000


@dataclass(frozen=True, slots=True)
class Usage:
    """One sample of a process's resource usage."""

    at_s: float
    name: str
    pid: int
    resident_bytes: int
    descriptors: int


def usage_of(pid: int) -> tuple[int, int] | None:
    """Resident bytes and open descriptors of a process; None if it has ended, or the system does not report them."""
    try:
        descriptors = psutil.Process(pid).num_fds()
    except (psutil.Error, OSError):
        return None
    resident = resident_bytes(pid)
    return (resident, descriptors) if resident else None


class NetworkSampler:
    """Samples a network's heights, tally and resource usage until cancelled. Times are those of `load`."""

    def __init__(self, network: NetworkLayout, table: Control, load: Load) -> None:
        self._network = network
        self._table = table
        self._load = load
        self._rpc = RpcClient(connections_max=64)
        self.heights: list[HeightSample] = []
        self.usages: list[Usage] = []
        self.with_bugs: set[str] = set()  # the names of the nodes that have contained a bug
        names = {validator.address.lower(): validator.name for validator in network.of_kind("validator")}
        self.traces = TracedHeights(lambda _: names)

    async def await_validators(self) -> None:
        """Wait until every validator answers. Only later heights are traced. Raises CommandError."""
        deadline_s = self._load.now_s() + START_S
        for validator in self._network.of_kind("validator"):
            while (height := await self.height(validator)) is None:
                if self._load.now_s() > deadline_s:
                    raise CommandError(f"{validator.name} does not answer: see {self._table.command_line('status')}")
                await asyncio.sleep(INTERVAL_S)
            self.traces.first = max(self.traces.first, height + 1)

    async def run(self) -> None:
        """Sample each validator and gateway in a separate task, so that a paused process delays no other samples."""
        async with asyncio.TaskGroup() as tasks:
            for validator in self._network.of_kind("validator"):
                tasks.create_task(self._heights(validator))
            for gateway in range(len(self._load.gateway_urls)):
                tasks.create_task(self._tally(gateway))
            tasks.create_task(self._usage())
            tasks.create_task(self._bugs())

    async def close(self) -> None:
        """Close the connections."""
        await self._rpc.close()

    async def height(self, validator: Process) -> int | None:
        """The validator's final height; None when it does not answer in time."""
        try:
            return hex_int(await self._rpc.call(validator.url, "eth_blockNumber", (), TIMEOUT_S))
        except (RpcFailure, ValidatorRefusal):
            return None

    async def look_for_bugs(self) -> None:
        """Ask each node whether it has contained a bug since its start."""
        with closing(Prober()) as prober:
            healths = await in_thread(prober.ask, self._network.of_kind(*NODES))
        self.with_bugs |= {name for name, health in healths.items() if has_code(health.conditions, Code.BUG_CONTAINED)}

    async def _bugs(self) -> None:
        while True:  # a node that is killed forgets them
            await self.look_for_bugs()
            await asyncio.sleep(USAGE_INTERVAL_S)

    async def _heights(self, validator: Process) -> None:
        traced = self.traces.first
        while len(self.heights) < SAMPLES_MAX:
            height = await self.height(validator)
            if height is not None:
                self.heights.append(HeightSample(self._load.now_s(), validator.name, height))
                with suppress(RpcFailure, ValidatorRefusal):
                    await self._traces(validator, range(max(min(traced, height), height - HEIGHTS_KEPT), height + 2))
                    traced = height  # which is asked for once more, with its late messages
            await asyncio.sleep(INTERVAL_S)

    async def _traces(self, validator: Process, heights: range) -> None:
        """Fetch traces now: a validator soon forgets them, and may be killed."""
        calls = [("poa_getTrace", (hex(height),)) for height in heights]
        for response in await in_parts(lambda part: self._rpc.batch(validator.url, part, TIMEOUT_S), calls):
            if isinstance(response, dict):
                self.traces.add(validator.address.lower(), response)

    async def _tally(self, gateway: int) -> None:
        while len(self._load.tallies) < SAMPLES_MAX:
            await self._load.read_tally(gateway)
            await asyncio.sleep(INTERVAL_S)

    async def _usage(self) -> None:
        while len(self.usages) < SAMPLES_MAX:
            for process in self._network:
                pid = self._table.pid(process.name)
                found = usage_of(pid) if pid else None
                if pid and found:
                    self.usages.append(Usage(self._load.now_s(), process.name, pid, *found))
            await asyncio.sleep(USAGE_INTERVAL_S)
