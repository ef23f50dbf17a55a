"""Injects the faults of a plan into a running network's processes, and undoes all of them at the end.

A call to Docker can take seconds. So a fault is dated when its call has returned, and by the thread that made the call:
that note is also taken if the run is cancelled meanwhile.
"""

import asyncio
import contextlib
import itertools
import math
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import TypeVarTuple

import aiohttp

from chain.errors import CommandError
from cluster.control import Control
from cluster.network import NetworkLayout
from gateway.outbox.check import check_journal
from gateway.outbox.format import JournalCorrupt
from laboratory.plan import KINDS, Fault, Plan
from laboratory.record import NOT_REACHED, InjectedFault, SkippedFault
from serving.experiments.link_faults import LINK_KINDS, LinkFault
from serving.monitoring.conditions import Code, has_code, read_conditions

START_TRIES_S = 10.0
STOP_GRACE_S = 15.0
JOURNAL = "journal"
BACK_POLL_S = 0.05
BACK_WITHIN_S = 60.0

Arguments = TypeVarTuple("Arguments")


def _link_faults(faults: Iterable[Fault]) -> list[LinkFault]:
    """The partitions, delays and throttles among these faults."""
    return [
        LinkFault(kind, one.nodes, one.ms, one.mbit_s if kind == "throttle" else None)
        for one in faults
        for kind in LINK_KINDS
        if one.kind == kind
    ]


class Injector:
    """Injects the faults of one plan. `now_s` returns the elapsed time. `print_progress` reports each fault."""

    def __init__(
        self, network: NetworkLayout, table: Control, now_s: Callable[[], float], print_progress: Callable[[str], None]
    ) -> None:
        self._network = network
        self._table = table
        self._validators = tuple(process.name for process in network.of_kind("validator"))
        self._now_s = now_s
        self._print_progress = print_progress
        # Use a single thread, so that nothing changes the process table while a call waits for a process to end.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="inject")
        self._links_thread = ThreadPoolExecutor(1, thread_name_prefix="links")  # a slow stop must not hold up a cut
        self._active: list[Fault] = []
        self._has_set_links = False
        self._holds: Counter[str] = Counter()
        self._journals: dict[str, tuple[int, dict[str, bytes]]] = {}  # by gateway: pending records, and the files
        self.injected: list[InjectedFault] = []
        self.skipped: list[SkippedFault] = []
        self._unplayed: dict[
            int, SkippedFault
        ] = {}  # by their numbers: the faults that are skipped if the run ends now
        self._numbers = itertools.count()
        self.deaths: list[str] = []  # processes that exited unexpectedly

    async def play(self, plan: Plan) -> None:
        """Carry out a plan. Returns when all is undone, and the processes answer again."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.run(plan.faults, plan.duration_s))
            if plan.delay_ms:
                everywhere = Fault("delay", self._validators, ms=plan.delay_ms)
                await self._begin(everywhere, lambda: None)
                await asyncio.sleep(plan.duration_s - self._now_s())
                await self._end(everywhere, lambda: None)

    async def run(self, faults: Sequence[Fault], until_s: float = math.inf) -> None:
        """Carry out these faults, and undo them by `until_s`. They may overlap, even at one process."""
        async with asyncio.TaskGroup() as tasks:
            for fault in faults:
                named = replace(fault, nodes=fault.nodes or self._validators)
                number = next(self._numbers)
                self._unplayed[number] = SkippedFault(named, NOT_REACHED, 0, None)
                tasks.create_task(self._run_fault(named, number, until_s))

    @contextlib.contextmanager
    def holding(self, names: Sequence[str]) -> Iterator[None]:
        """Tell `watch` to ignore these processes during the `with` block, while the caller injects a fault."""
        self._holds.update(names)
        try:
            yield
        finally:
            self._holds.subtract(names)

    async def _run_fault(self, fault: Fault, number: int, until_s: float) -> None:
        await asyncio.sleep(fault.at_s - self._now_s())
        asked_at_s = self._now_s()
        self._unplayed[number] = SkippedFault(fault, "the run ended before it took effect", 0, asked_at_s)
        injected = InjectedFault(fault, asked_at_s, asked_at_s=asked_at_s, number=number)
        stopped = fault.nodes if injected.kind.stops else ()
        with self.holding(stopped):
            await self._begin(fault, partial(self._note_begin, injected, number))
            await asyncio.sleep(min(until_s, injected.began_s + fault.for_s) - self._now_s())
            injected.end_asked_s = self._now_s()
            await self._end(fault, partial(self._note_end, injected))
        await asyncio.gather(*(self._await_back(injected, name) for name in injected.fault.nodes if name in stopped))

    def _note_begin(self, injected: InjectedFault, number: int, *missed: str) -> None:
        """Note that a fault is in effect, except at the processes that it has `missed`."""
        fault = injected.fault
        injected.began_s = self._now_s()
        del self._unplayed[number]
        if missed:
            reason = "the process could not be paused"
            self.skipped.append(
                SkippedFault(replace(fault, nodes=missed), reason, injected.began_s, injected.asked_at_s)
            )
        injected.fault = replace(fault, nodes=tuple(name for name in fault.nodes if name not in missed))
        if injected.fault.nodes:
            self.injected.append(injected)
            self._print_progress(f"{injected.began_s:6.1f} s  {injected.fault}")

    def _note_end(self, injected: InjectedFault) -> None:
        if injected.ended_s is None:  # it is no longer in effect as a whole once its first process is released
            injected.ended_s = self._now_s()

    async def _begin(self, fault: Fault, note: Callable[..., None]) -> None:
        """Cause a fault. Then `note` is called in the same thread, with the names of the processes that it missed."""

        def act() -> None:
            if fault.kind == "pause":
                note(*(name for name in fault.nodes if not self._freeze(name)))
                return
            if fault.kind == "restart":
                self._table.stop(fault.nodes, grace_s=STOP_GRACE_S)
            else:
                self._table.kill_all(fault.nodes)
            note()

        self._active.append(fault)
        await (self._set_links(note) if fault.kind in LINK_KINDS else self._call(act))

    def _freeze(self, name: str) -> bool:
        """Pause a process, and return whether it is away. One that another fault has ended is paused when it starts."""
        try:
            self._table.signal(name, signal.SIGSTOP)
        except CommandError:
            return bool(self._stopping(name) - {"pause"})
        return True

    async def _end(self, fault: Fault, note: Callable[[], None]) -> None:
        """Undo a fault. `note` is called in the same thread, after each process."""

        def release(name: str, remaining: set[str]) -> None:
            self._release(name, fault, remaining)
            note()

        self._active.remove(fault)
        if fault.kind in LINK_KINDS:
            await self._set_links(note)
        else:
            await asyncio.gather(*(self._call(release, name, self._stopping(name)) for name in fault.nodes))

    def _stopping(self, name: str) -> set[str]:
        """The kinds of the active faults that stop this process."""
        return {fault.kind for fault in tuple(self._active) if KINDS[fault.kind].stops and name in fault.nodes}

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

    async def _set_links(self, note: Callable[[], None]) -> None:
        def change(faults: list[LinkFault]) -> None:
            self._table.set_link_faults(self._network, faults)
            note()

        self._has_set_links = True
        await asyncio.get_running_loop().run_in_executor(self._links_thread, change, _link_faults(self._active))

    async def _await_back(self, injected: InjectedFault, name: str) -> None:
        """Wait until a process serves, ready or not. Gives up BACK_WITHIN_S after the last fault that stops it."""
        url = f"{self._network.named(name).url}/ready"
        free_s = self._now_s()
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=2)) as session:
            while self._now_s() < free_s + BACK_WITHIN_S:
                if self._stopping(name):
                    free_s = self._now_s()
                else:
                    with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                        async with session.get(url) as response:
                            conditions = read_conditions(await response.json())
                        if not has_code(conditions, Code.STARTING):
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
                asked_at_s = self._now_s()
                await self._call(self._signal, name, signal.SIGKILL)
                killed = InjectedFault(Fault("kill", (name,)), self._now_s(), asked_at_s=asked_at_s, part_of="--revote")
                self.injected.append(killed)
                await self._call(self._table.replace_folder, self._network.named(name), JOURNAL, files)
                await self._call(self._start, name)
                killed.ended_s = self._now_s()
            await self._await_back(killed, name)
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
        """End all cuts and delays, resume all paused processes, and start all that do not run.

        What has not begun by now is noted as skipped. Cancel `run` first. Raises CommandError after it has tried all.
        """
        self._active.clear()
        asked_s = self._now_s()

        def note_ends(name: str = "") -> None:
            """Note the end of the faults that stop this process; without a name, of those of the links."""
            for one in self.injected:
                is_undone = name in one.fault.nodes if one.kind.stops else not name
                if is_undone and one.ended_s is None:
                    one.end_asked_s = one.end_asked_s or asked_s
                    self._note_end(one)

        def revive(name: str) -> None:
            self._signal(name, signal.SIGCONT)
            self._start(name)
            note_ends(name)

        steps = [self._call(revive, process.name) for process in self._network]
        if self._has_set_links:
            steps.append(self._set_links(note_ends))
        outcomes = await asyncio.gather(*steps, return_exceptions=True)
        self.skipped += [replace(one, at_s=asked_s) for one in self._unplayed.values()]
        self._unplayed.clear()
        for outcome in outcomes:
            if outcome is not None:
                raise outcome

    async def await_responses(self) -> None:
        """After `heal`, note when the processes of faults that were cut short answer again."""
        cut_short = [one for one in self.injected if one.kind.stops and one.back_s is None]
        await asyncio.gather(
            *(
                self._await_back(one, name)
                for one in cut_short
                for name in one.fault.nodes
                if name not in one.answered_s
            )
        )

    async def power_off(self) -> None:
        """Send SIGKILL to all processes at once. Cancel `watch` first, or it will restart them."""
        await self._call(self._table.kill_all, [process.name for process in self._network])

    def close(self) -> None:
        """End the threads that act on the network."""
        self._thread.shutdown()
        self._links_thread.shutdown()
