"""Injects the faults of a plan into a running network's processes, and undoes all of them at the end."""

import asyncio
import contextlib
import math
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Final, TypeVarTuple

import aiohttp

from chain.errors import CommandError
from cluster.control import Control
from cluster.network import NetworkLayout
from gateway.outbox.check import check_journal
from gateway.outbox.format import JournalCorrupt
from laboratory.plan import KINDS, Fault, Plan
from laboratory.record import InjectedFault
from serving.links import LinkFault

START_TRIES_S = 10.0
STOP_GRACE_S = 15.0
JOURNAL = "journal"
LINK_KINDS: Final = ("partition", "delay")
BACK_POLL_S = 0.05
BACK_WITHIN_S = 60.0

Arguments = TypeVarTuple("Arguments")


def _link_faults(faults: Iterable[Fault]) -> list[LinkFault]:
    """The partitions and delays among these faults."""
    return [LinkFault(kind, one.nodes, one.ms) for one in faults for kind in LINK_KINDS if one.kind == kind]


class Injector:
    """Injects the faults of one plan. `now_s` returns the elapsed time. `print_progress` reports each fault."""

    def __init__(
        self, network: NetworkLayout, table: Control, now_s: Callable[[], float], print_progress: Callable[[str], None]
    ) -> None:
        self._network, self._table = network, table
        self._validators = tuple(process.name for process in network.of_kind("validator"))
        self._now_s, self._print_progress = now_s, print_progress
        # Use a single thread, so that nothing changes the process table while a call waits for a process to end.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="inject")
        self._links_thread = ThreadPoolExecutor(1, thread_name_prefix="links")  # a slow stop must not hold up a cut
        self._active: list[Fault] = []
        self._has_set_links = False
        self._holds: Counter[str] = Counter()
        self._journals: dict[str, tuple[int, dict[str, bytes]]] = {}  # by gateway: pending records, and the files
        self.injected: list[InjectedFault] = []
        self.deaths: list[str] = []  # processes that exited unexpectedly

    async def play(self, plan: Plan) -> None:
        """Carry out a plan. Returns when all is undone, and the processes answer again."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.run(plan.faults, plan.duration_s))
            if plan.delay_ms:
                await self._begin(everywhere := Fault("delay", self._validators, ms=plan.delay_ms))
                await asyncio.sleep(plan.duration_s - self._now_s())
                await self._end(everywhere)

    async def run(self, faults: Sequence[Fault], until_s: float = math.inf) -> None:
        """Carry out these faults, and undo them by `until_s`. They may overlap, even at one process."""
        async with asyncio.TaskGroup() as tasks:
            for fault in faults:
                tasks.create_task(self._run_fault(replace(fault, nodes=fault.nodes or self._validators), until_s))

    @contextlib.contextmanager
    def holding(self, names: Sequence[str]) -> Iterator[None]:
        """Tell `watch` to ignore these processes during the `with` block, while the caller injects a fault."""
        self._holds.update(names)
        try:
            yield
        finally:
            self._holds.subtract(names)

    async def _run_fault(self, fault: Fault, until_s: float) -> None:
        await asyncio.sleep(fault.at_s - self._now_s())
        self.injected.append(injected := InjectedFault(fault, self._now_s()))
        self._print_progress(f"{injected.began_s:6.1f} s  {fault}")
        stopped = fault.nodes if KINDS[fault.kind].stops else ()
        with self.holding(stopped):
            await self._begin(fault)
            await asyncio.sleep(min(until_s, injected.began_s + fault.for_s) - self._now_s())
            injected.ended_s = self._now_s()
            await self._end(fault)
        await asyncio.gather(*(self._await_back(injected, name) for name in stopped))

    async def _begin(self, fault: Fault) -> None:
        self._active.append(fault)
        if fault.kind in LINK_KINDS:
            await self._set_links()
        elif fault.kind == "restart":
            await self._call(lambda: self._table.stop(fault.nodes, grace_s=STOP_GRACE_S))
        elif fault.kind == "pause":
            await asyncio.gather(*(self._call(self._signal, name, signal.SIGSTOP) for name in fault.nodes))
        else:
            await self._call(self._table.kill_all, fault.nodes)

    async def _end(self, fault: Fault) -> None:
        self._active.remove(fault)
        if fault.kind in LINK_KINDS:
            await self._set_links()
        else:
            await asyncio.gather(
                *(self._call(self._release, name, fault, self._stopping(name)) for name in fault.nodes)
            )

    def _stopping(self, name: str) -> set[str]:
        """The kinds of the active faults that stop this process."""
        return {fault.kind for fault in self._active if KINDS[fault.kind].stops and name in fault.nodes}

    def _release(self, name: str, fault: Fault, remaining: set[str]) -> None:
        """Undo a fault at one process, as far as the kinds of its `remaining` faults allow."""
        if fault.kind == "pause" and not remaining:
            self._signal(name, signal.SIGCONT)
        elif fault.kind != "pause" and remaining <= {"pause"}:
            if self._network.named(name).kind == "gateway":
                self._keep_journal(name)
            self._start(name)
            if remaining:
                self._signal(name, signal.SIGSTOP)

    async def _set_links(self) -> None:
        self._has_set_links = True
        change = partial(self._table.set_link_faults, self._network, _link_faults(self._active))
        await asyncio.get_running_loop().run_in_executor(self._links_thread, change)

    async def _await_back(self, injected: InjectedFault, name: str) -> None:
        """Wait until a process answers. Gives up BACK_WITHIN_S after the last fault that stops it."""
        url, free_s = f"{self._network.named(name).url}/health", self._now_s()
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=2)) as session:
            while self._now_s() < free_s + BACK_WITHIN_S:
                if self._stopping(name):
                    free_s = self._now_s()
                else:
                    with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                        async with session.get(url):
                            injected.answered_s[name] = self._now_s()
                            return
                await asyncio.sleep(BACK_POLL_S)

    def _signal(self, name: str, number: signal.Signals) -> None:
        with contextlib.suppress(CommandError):  # the process may have exited already; `watch` reports such exits
            self._table.signal(name, number)

    def _keep_journal(self, name: str) -> None:
        """Keep a copy of a stopped gateway's journal, if it has more pending records than the copy so far."""
        # The gateway reports a damaged journal when it starts.
        with (
            self._table.copy(self._network.named(name), JOURNAL) as folder,
            contextlib.suppress(OSError, JournalCorrupt),
        ):
            if (waiting := check_journal(folder).waiting) > self._journals.get(name, (0, {}))[0]:
                self._journals[name] = waiting, {path.name: path.read_bytes() for path in folder.iterdir()}

    async def replay_journals(self) -> int:
        """Restart each gateway with an old copy of its journal, as if from a backup. Returns how many records wait.

        The journals in use are lost, so no record may be pending in them.
        """
        for name, (waiting, files) in self._journals.items():
            with self.holding([name]):
                self._print_progress(f"{self._now_s():6.1f} s  {name} gets an old journal with {waiting} records")
                await self._call(self._signal, name, signal.SIGKILL)
                await self._call(self._table.replace_folder, self._network.named(name), JOURNAL, files)
                await self._call(self._start, name)
        return sum(waiting for waiting, _ in self._journals.values())

    def _start(self, name: str) -> None:
        deadline = time.monotonic() + START_TRIES_S
        while self._table.state(name) == "stopped":
            try:
                self._table.start(self._network.named(name))
            except CommandError:  # try again: the kernel may still be closing a connection at this port
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)

    async def _call(self, function: Callable[[*Arguments], object], *arguments: *Arguments) -> None:
        await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)

    async def watch(self, interval_s: float) -> None:
        """Record processes that end by themselves, and start them again, until cancelled."""
        while True:
            for process in self._network:
                if not self._holds[process.name]:
                    await self._call(self._restart_if_dead, process.name)
            await asyncio.sleep(interval_s)

    def _restart_if_dead(self, name: str) -> None:
        if not self._holds[name] and (how := self._table.crash(name)):
            self.deaths.append(f"{name} {how}")
            self._print_progress(f"{self._now_s():6.1f} s  {self.deaths[-1]}")
            self._start(name)

    async def heal(self) -> None:
        """Resume all paused processes, start all that do not run, and end all cuts and delays."""
        self._active.clear()
        for process in self._network:
            await self._call(self._signal, process.name, signal.SIGCONT)
            await self._call(self._start, process.name)
        if self._has_set_links:
            await self._set_links()

    async def power_off(self) -> None:
        """Send SIGKILL to all processes at once. Cancel `watch` first, or it will restart them."""
        await self._call(self._table.kill_all, [process.name for process in self._network])

    def close(self) -> None:
        """End the threads that act on the network."""
        self._thread.shutdown()
        self._links_thread.shutdown()
