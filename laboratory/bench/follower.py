"""Tracks a network under load: how many records are final on each validator, and the resource use of each process."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Self

from laboratory.bench.figures import reached_s
from laboratory.bench.machine import Snapshot, snapshot
from laboratory.bench.wire import RpcCaller, RpcFailed
from serving.tasks import cancel_and_wait

INTERVAL_S = 0.02
USAGE_INTERVAL_S = 0.25
FIRST_WITHIN_S = 20.0

Read = Callable[[RpcCaller], Awaitable[tuple[int, int]]]  # returns a validator's height and its number of final records


def log_reader(log: int | str) -> Read:
    """Return a function that reads a node's height and the size of a log. Each leaf counts as one record.

    `log` is an election's id or "anchors". Each node's log is read once per block.
    """
    name = log if isinstance(log, str) else hex(log)
    known: dict[str, tuple[int, int]] = {}  # height and size of the log, by the node's URL

    async def read(caller: RpcCaller) -> tuple[int, int]:
        height = await caller.number("eth_blockNumber")
        if height != known.get(caller.url, (-1, 0))[0]:
            head = await caller.call("poa_getLog", name)
            known[caller.url] = int(head["blockNumber"], 16), int(head["size"], 16)
        return known[caller.url]

    return read


def transactions_reader(first_height: int) -> Read:
    """Return a function that reads a node's height and its number of transactions since block `first_height`.

    Each transaction counts as one record. Each block is fetched only once, even with several nodes.
    """
    totals = {first_height - 1: 0}  # the number of transactions up to each height

    async def read(caller: RpcCaller) -> tuple[int, int]:
        height = await caller.number("eth_blockNumber")
        if height < first_height:
            return height, 0
        known = max(known for known in totals if known <= height)
        for number in range(known + 1, height + 1):
            count = await caller.number("eth_getBlockTransactionCountByNumber", hex(number))
            totals[number] = totals[number - 1] + count
        return height, totals[height]

    return read


@dataclass(slots=True)
class WatchedNode:
    """A polled node and the history of its height. `required` becomes False if the node is killed on purpose."""

    caller: RpcCaller
    required: bool = True
    height: int = 0
    records: int = 0
    heights: list[tuple[float, int]] = field(default_factory=list)


class FinalityWatcher:
    """Polls nodes during an `async with` block. `urls` maps each node's name to its URL.

    `final` is a time series. Each entry holds a time and the number of records that were final on all nodes by then.
    """

    def __init__(self, urls: Mapping[str, str], read: Read, pids: Mapping[str, int]) -> None:
        self.nodes = {name: WatchedNode(RpcCaller(url, timeout_s=10.0)) for name, url in urls.items()}
        self.pids = dict(pids)
        self.final: list[tuple[float, int]] = []
        self.snapshots: list[Snapshot] = []
        self.on_final: Callable[[int], None] = lambda _: None
        self._read = read
        self._tasks: list[asyncio.Task[None]] = []
        self._moved = asyncio.Event()

    async def __aenter__(self) -> Self:
        """Read every node once, and then keep polling in the background. Raises RpcFailed if a node does not answer."""
        for node in self.nodes.values():
            self._record_height(node, *await self._read_first_state(node))
        self._tasks = [asyncio.create_task(self._poll(node)) for node in self.nodes.values()]
        self._tasks.append(asyncio.create_task(self._sample_usage()))
        return self

    async def _read_first_state(self, node: WatchedNode) -> tuple[int, int]:
        """Read a node's first state. Retries on failure, since a lagging node may not have the new election yet."""
        deadline_s = time.perf_counter() + FIRST_WITHIN_S
        while True:
            try:
                return await self._read(node.caller)
            except RpcFailed:
                if time.perf_counter() > deadline_s:
                    raise
                await asyncio.sleep(INTERVAL_S)

    async def __aexit__(self, *_: object) -> None:
        """Stop polling. Everything recorded until then can still be read."""
        await cancel_and_wait(*self._tasks)
        for node in self.nodes.values():
            node.caller.close()

    @property
    def records(self) -> int:
        """Records that are final on all nodes now."""
        return self.final[-1][1] if self.final else 0

    async def wait_until_final(self, records: int, *, stalled_s: float) -> bool:
        """Wait until the given number of records is final on all nodes.

        Returns False if there is no progress for `stalled_s` seconds.
        """
        while self.records < records:
            self._moved.clear()
            try:
                async with asyncio.timeout(stalled_s):
                    await self._moved.wait()
            except TimeoutError:
                return False
        return True

    def drop(self, name: str) -> None:
        """Stop requiring finality at a node that was killed on purpose."""
        self.nodes[name].required = False
        self._update_final(time.perf_counter())

    def reached_s(self, height: int) -> float:
        """The time at which `height` was final on all required nodes; infinity if it never was."""
        return max(reached_s(node.heights, height) for node in self.nodes.values() if node.required)

    async def _poll(self, node: WatchedNode) -> None:
        while True:
            if node.required:
                with contextlib.suppress(RpcFailed):
                    self._record_height(node, *await self._read(node.caller))
            await asyncio.sleep(INTERVAL_S)

    def _record_height(self, node: WatchedNode, height: int, records: int) -> None:
        if height == node.height and node.heights:
            return
        now = time.perf_counter()
        node.height, node.records = height, records
        node.heights.append((now, height))
        self._update_final(now)

    def _update_final(self, now: float) -> None:
        records = min((node.records for node in self.nodes.values() if node.required), default=0)
        if not self.final or records > self.final[-1][1]:
            self.final.append((now, records))
            self._moved.set()
            self.on_final(records)

    async def _sample_usage(self) -> None:
        while True:
            self.snapshots.append(snapshot(self.pids))
            await asyncio.sleep(USAGE_INTERVAL_S)
