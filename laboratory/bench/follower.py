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
from serving.process.tasks import cancel_and_wait

INTERVAL_S = 0.02  # the least time between two readings of a node
WAIT_MS = 1_000
USAGE_INTERVAL_S = 0.25
FIRST_WITHIN_S = 20.0

Read = Callable[[RpcCaller], Awaitable[tuple[int, int]]]  # returns a validator's height and its number of final records


def log_reader(log: int | str) -> Read:
    """Return a function that reads a node's height and the size of a log. Each leaf counts as one record.

    `log` is an election's id or "anchors".
    """
    name = log if isinstance(log, str) else hex(log)

    async def read(caller: RpcCaller) -> tuple[int, int]:
        head = await caller.call("poa_getLog", name)
        return int(head["blockNumber"], 16), int(head["size"], 16)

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


async def _can_wait(caller: RpcCaller) -> bool:
    """Whether a node has the call that waits for a block. Another kind of node, such as anvil, has to be polled."""
    try:
        await caller.call("poa_getBlocks", 0, 0)
    except RpcFailed:
        return False
    return True


@dataclass(slots=True)
class WatchedNode:
    """A watched node and the times of its heights. `required` becomes False if the node is killed on purpose."""

    caller: RpcCaller
    required: bool = True
    height: int = 0
    records: int = 0
    heights: list[tuple[float, int]] = field(default_factory=list)


class FinalityWatcher:
    """Reads nodes after each of their blocks, during an `async with` block. `urls` maps names to URLs.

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
        """Read every node once, and then keep watching in the background. Raises RpcFailed if one does not answer."""
        for node in self.nodes.values():
            self._record_height(node, *await self._read_first_state(node))
        self._tasks = [asyncio.create_task(self._watch(node)) for node in self.nodes.values()]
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
        """Stop watching. Everything recorded until then can still be read."""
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

    async def _watch(self, node: WatchedNode) -> None:
        """Wait for blocks instead of polling, which would take the node up to a sixth of a vote's CPU time."""
        can_wait = await _can_wait(node.caller)
        while node.required:
            await asyncio.sleep(INTERVAL_S)
            with contextlib.suppress(RpcFailed):
                if can_wait:
                    await node.caller.call("poa_getBlocks", node.height + 1, 0, WAIT_MS)  # asks for none of them
                self._record_height(node, *await self._read(node.caller))

    def _record_height(self, node: WatchedNode, height: int, records: int) -> None:
        if height == node.height and node.heights:
            return
        now = time.perf_counter()
        node.height = height
        node.records = records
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
