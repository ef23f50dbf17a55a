"""Samples a running network several times a second: heights, the tally, and each process's memory and descriptors."""

import asyncio
import os
from dataclasses import dataclass

from cluster.chaos.load import Load
from cluster.control import Control
from cluster.network import Network, Process
from light.rpc_client import RpcClient, RpcFailure, ValidatorRefusal, hex_int
from serving.interpreter import resident_bytes

INTERVAL_S = 0.2
USAGE_INTERVAL_S = 1.0
TIMEOUT_S = 1.0
SAMPLES_MAX = 200_000


@dataclass(frozen=True, slots=True)
class HeightSample:
    """The final height that a validator reported, and when."""

    at_s: float
    name: str
    height: int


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
        descriptors = len(os.listdir(f"/proc/{pid}/fd"))
    except OSError:
        return None
    resident = resident_bytes(pid)
    return (resident, descriptors) if resident else None


class NetworkSampler:
    """Samples a network's heights, tally and resource usage until cancelled. Times are those of `load`."""

    def __init__(self, network: Network, table: Control, load: Load) -> None:
        self._network, self._table, self._load = network, table, load
        self._rpc = RpcClient(connections_max=64)
        self.heights: list[HeightSample] = []
        self.usages: list[Usage] = []

    async def run(self) -> None:
        """Sample each validator and gateway in a separate task, so that a paused process delays no other samples."""
        async with asyncio.TaskGroup() as tasks:
            for validator in self._network.of_kind("validator"):
                tasks.create_task(self._heights(validator))
            for gateway in range(len(self._load.gateway_urls)):
                tasks.create_task(self._tally(gateway))
            tasks.create_task(self._usage())

    async def close(self) -> None:
        """Close the connections."""
        await self._rpc.close()

    async def height(self, validator: Process) -> int | None:
        """The validator's final height; None when it does not answer in time."""
        try:
            return hex_int(await self._rpc.call(validator.url, "eth_blockNumber", (), TIMEOUT_S))
        except (RpcFailure, ValidatorRefusal):
            return None

    async def _heights(self, validator: Process) -> None:
        while len(self.heights) < SAMPLES_MAX:
            height = await self.height(validator)
            if height is not None:
                self.heights.append(HeightSample(self._load.now_s(), validator.name, height))
            await asyncio.sleep(INTERVAL_S)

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
