"""Injects the faults of a plan into a running network's processes, and undoes all of them at the end."""

import asyncio
import contextlib
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import TypeVarTuple

from chain.errors import CommandError
from cluster.chaos.faults import Fault
from cluster.control import Control
from cluster.network import Network
from gateway.outbox.check import check_journal
from gateway.outbox.format import JournalCorrupt

START_TRIES_S = 10.0
STOP_GRACE_S = 15.0
JOURNAL = "journal"

Arguments = TypeVarTuple("Arguments")


@dataclass(frozen=True, slots=True)
class InjectedFault:
    """A fault that was carried out, with its actual start and end times."""

    fault: Fault
    began_s: float
    ended_s: float


class Injector:
    """Injects the faults of one plan. `now_s` returns the elapsed time. `print_progress` reports each fault."""

    def __init__(
        self, network: Network, table: Control, now_s: Callable[[], float], print_progress: Callable[[str], None]
    ) -> None:
        self._network, self._table = network, table
        self._now_s, self._print_progress = now_s, print_progress
        # Use a single thread, so that nothing changes the process table while a call waits for a process to end.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="inject")
        self._holds: Counter[str] = Counter()
        self._journals: dict[str, tuple[int, dict[str, bytes]]] = {}  # by gateway: pending records, and the files
        self.injected: list[InjectedFault] = []
        self.deaths: list[str] = []  # processes that exited unexpectedly

    async def run(self, plan: Sequence[Fault]) -> None:
        """Carry out the plan; returns when its last fault is undone."""
        async with asyncio.TaskGroup() as tasks:
            for fault in plan:
                tasks.create_task(self._run_fault(fault))

    @contextlib.contextmanager
    def holding(self, names: Sequence[str]) -> Iterator[None]:
        """Tell `watch` to ignore these processes during the `with` block, while the caller injects a fault."""
        self._holds.update(names)
        try:
            yield
        finally:
            self._holds.subtract(names)

    async def _run_fault(self, fault: Fault) -> None:
        await asyncio.sleep(fault.at_s - self._now_s())
        began_s = self._now_s()
        with self.holding(fault.targets):
            self._print_progress(
                f"{began_s:6.1f} s  {fault.kind}: {', '.join(fault.targets)}, for {fault.lasts_s:.1f} s"
            )
            await asyncio.gather(*(self._inject(fault, name) for name in fault.targets))
            await asyncio.sleep(began_s + fault.lasts_s - self._now_s())
            await asyncio.gather(*(self._undo(fault, name) for name in fault.targets))
        self.injected.append(InjectedFault(fault, began_s, self._now_s()))

    async def _inject(self, fault: Fault, name: str) -> None:
        if fault.action == "stop":
            await self._call(lambda: self._table.stop([name], grace_s=STOP_GRACE_S))
        else:
            await self._call(self._signal, name, signal.SIGKILL if fault.action == "kill" else signal.SIGSTOP)

    def _signal(self, name: str, number: signal.Signals) -> None:
        with contextlib.suppress(CommandError):  # the process may have exited already; `watch` reports such exits
            self._table.signal(name, number)

    async def _undo(self, fault: Fault, name: str) -> None:
        if fault.action == "pause":
            await self._call(self._signal, name, signal.SIGCONT)
        else:
            if self._network.named(name).kind == "gateway":
                await self._call(self._keep_journal, name)
            await self._call(self._start, name)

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
        """Resume all paused processes, and start all that do not run."""
        for process in self._network:
            await self._call(self._signal, process.name, signal.SIGCONT)
            await self._call(self._start, process.name)

    async def power_off(self) -> None:
        """Send SIGKILL to all processes at once. Cancel `watch` first, or it will restart them."""
        await self._call(self._table.kill_all, [process.name for process in self._network])

    def close(self) -> None:
        """End the thread that starts and stops the processes."""
        self._thread.shutdown()
