"""The network that a benchmark runs on: a new one in a temporary folder, or an existing one given by URLs."""

import asyncio
import contextlib
import os
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from chain.errors import CommandError
from chain.evm.settings import EvmSettings
from cluster.creation import create
from cluster.network import NetworkLayout, ProcessKind, local_network
from cluster.ports import free_ports, ports_from
from cluster.probe import Health, wait_for_start
from cluster.processes import ProcessTable, stop_all
from laboratory.bench.machine import folder_bytes
from laboratory.bench.wire import RpcCaller

CHAIN_ID = 7770
READY_WITHIN_S = 60.0


@dataclass(slots=True)
class Testbed:
    """The targets of a benchmark: URLs, processes and folders. `table` is None for a network given by URLs."""

    gateway_url: str
    rpc_urls: dict[str, str]
    network: NetworkLayout | None = None
    table: ProcessTable | None = None
    others: dict[str, int] = field(default_factory=dict)  # processes outside the network: name to pid

    @property
    def own(self) -> tuple[NetworkLayout, ProcessTable]:
        """The network and its processes. Raises CommandError for a network given by URLs."""
        if self.network is None or self.table is None:
            raise CommandError("this benchmark needs a network of its own: omit --gateway and --rpc")
        return self.network, self.table

    @property
    def victim(self) -> str:
        """The validator that a benchmark may kill or restart. It is the last, because benchmarks query the first."""
        return list(self.rpc_urls)[-1]

    def pids(self) -> dict[str, int]:
        """The pids of the running processes by name; this process is `generator`."""
        found = {"generator": os.getpid(), **self.others}
        if self.network is not None and self.table is not None:
            for process in self.network:
                identity = self.table.alive(process.name)
                if identity is not None:
                    found[process.name] = identity.pid
        return found

    def validator_pids(self) -> dict[str, int]:
        """The pids of the running validators by name."""
        return {name: pid for name, pid in self.pids().items() if name in self.rpc_urls}

    def folders(self) -> dict[str, Path]:
        """The folders of each validator's chain and of the gateway's journal."""
        if self.network is None or self.table is None:
            return {}
        part: Mapping[ProcessKind, str] = {"validator": "chain", "gateway": "journal"}
        return {one.name: self.table.folder(one) / part[one.kind] for one in self.network if one.kind in part}

    def folder_sizes(self) -> dict[str, int]:
        """The size of each of the `folders`, in bytes."""
        return {name: folder_bytes(folder) for name, folder in self.folders().items()}

    async def settled_sizes(self, *, poll_s: float, within_s: float, quiet_bytes: int = 1) -> dict[str, int]:
        """Return the `folder_sizes` once each changes by less than `quiet_bytes` per poll, or after `within_s`."""
        deadline = time.monotonic() + within_s
        sizes = self.folder_sizes()
        while time.monotonic() < deadline:
            await asyncio.sleep(poll_s)
            before, sizes = sizes, self.folder_sizes()
            if all(abs(sizes[name] - size) < quiet_bytes for name, size in before.items()):
                break
        return sizes

    def caller(self, name: str = "") -> RpcCaller:
        """A JSON-RPC client for the validator `name`, or for the first one if no name is given."""
        return RpcCaller(self.rpc_urls[name or next(iter(self.rpc_urls))])

    async def call(self, method: str, *params: object, at: str = "") -> Any:
        """The result of a single call to the validator `at`, or to the first one. Raises RpcFailed."""
        with self.caller(at) as caller:
            return await caller.call(method, *params)

    def is_running(self, name: str) -> bool:
        """Whether a process should answer; False once a benchmark has killed it."""
        return self.table is None or self.table.state(name) == "running"


def is_ready(health: Health) -> bool:
    """Whether a process is ready. A gateway, which alone reports a `level`, must also reach all validators."""
    return health.ready and health.level in (None, 1)


@contextlib.asynccontextmanager
async def fresh_network(
    *,
    folder: Path | None = None,
    validators: int = 3,
    gateways: int = 1,
    block_interval_ms: int = 100,
    first_port: int | None = None,
    has_gateway: bool = True,
    evm: EvmSettings | None = None,
    configure: Callable[[NetworkLayout, Path], Awaitable[None]] | None = None,
) -> AsyncIterator[Testbed]:
    """Run a new development network during the `with` block.

    The network's files go into a temporary directory, which is created inside `folder` and deleted afterwards.
    `configure` gets the network and its data directory before any process starts.
    """
    ports = ports_from(free_ports() if first_port is None else first_port)
    planned = local_network(
        validators,
        ports,
        chain_id=CHAIN_ID,
        dev=True,
        block_interval_ms=block_interval_ms,
        gateways=gateways,
        gateways_max=ports.bootnode - ports.rpc - validators + 1,  # all but the first follow the JSON-RPC ports
    )
    with tempfile.TemporaryDirectory(prefix="psephos-bench-", dir=folder, ignore_cleanup_errors=True) as place:
        data_dir = Path(place) / "data"
        network = create(data_dir, planned, evm=evm)
        table = ProcessTable(data_dir)
        if configure is not None:
            await configure(network, data_dir)
        started = network.processes if has_gateway else network.of_kind("bootnode", "validator")
        try:
            for process in started:
                table.start(process)
            await asyncio.to_thread(wait_for_start, table, started, is_ready, READY_WITHIN_S)
            gateway = network.gateway
            urls = {process.name: process.url for process in network.of_kind("validator")}
            yield Testbed(gateway.url if gateway else "", urls, network, table)
        finally:
            await asyncio.to_thread(stop_all, table, network)


@contextlib.asynccontextmanager
async def existing_network(gateway_url: str, rpc_urls: Sequence[str]) -> AsyncIterator[Testbed]:
    """The testbed for a network that is already running. Raises CommandError when a validator does not answer."""
    bed = Testbed(gateway_url, {f"node-{number}": url for number, url in enumerate(rpc_urls, 1)})
    for name in bed.rpc_urls:
        await bed.call("eth_chainId", at=name)
    yield bed
