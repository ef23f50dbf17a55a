"""Measures one run of a workload.

A run warms up, sends all records, waits until they are final on all validators, and then checks the results.
"""

import asyncio
import contextlib
import gc
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from chain.errors import CommandError
from laboratory.bench import figures, machine
from laboratory.bench.follower import FinalityWatcher, Read
from laboratory.bench.generator import Generator, Judge, Load, Requests
from laboratory.bench.testbed import Testbed
from laboratory.bench.through_client import ClientLoad
from laboratory.bench.wire import HttpTarget
from serving.http.connections import raise_file_limit

STALLED_S = 30.0
FAILOVER_SETTLE_S = 2.0
DISK_SETTLES_S = 10.0
DISK_POLL_S = 0.5
GENERATOR_LIMIT = 0.85  # if the generator used more than this share of one core, it was the bottleneck
FILES_SPARE = 128  # descriptors for everything except connections

# Called after a run. Returns each record's latency in seconds, from its scheduled send time to finality.
Latencies = Callable[[Load, FinalityWatcher], Awaitable[list[float]]]
Check = Callable[[], Awaitable[list[str]]]  # returns a message for each check that failed


@dataclass(frozen=True, slots=True)
class Workload:
    """The load of a run, and the functions that judge its results. `records` excludes the warm-up records."""

    kind: str
    mode: str
    endpoints: Sequence[HttpTarget]
    warmup: Requests
    requests: Requests
    judge: Judge
    read: Read
    check: Check
    # If this is None, the server answers only once records are final, so the response times serve as latencies.
    latencies: Latencies | None = None

    @property
    def records(self) -> int:
        return len(self.requests.data) * self.requests.records


@dataclass(frozen=True, slots=True)
class SendingPace:
    """How a load is sent: over `clients` connections, at `rate` records a second (None: as fast as responses come)."""

    clients: int
    rate: float | None = None
    in_flight_max: int | None = None
    kill_at: float | None = None  # a validator is killed once this share of the records is final
    hangs: bool = False  # the validator is suspended instead of killed
    through: str | None = None  # "threads" or "tasks": the `clients` are callers of one psephos-client


@dataclass(slots=True)
class Run:
    """The results of a run. Reports use `figures`, and plots use the time series `final` and `snapshots`."""

    figures: dict[str, Any]
    problems: list[str]
    began_s: float
    ended_s: float
    final: list[tuple[float, int]]
    snapshots: list[machine.Snapshot]
    killed_s: float | None = None
    victim: str = ""


@dataclass(slots=True)
class _Clock:
    before: machine.Snapshot
    after: machine.Snapshot
    base: int
    disk_before: dict[str, int]
    killed_s: float | None = None
    victim: str = ""
    victim_usage: machine.ProcessUsage | None = None  # measured just before its failure
    problems: list[str] = field(default_factory=list)


async def measure(bed: Testbed, work: Workload, pace: SendingPace) -> Run:
    """Run a workload. Raises CommandError when the load stalls or a record is refused at warm-up."""
    async with FinalityWatcher(bed.rpc_urls, work.read, bed.pids()) as follower:
        # Warm up codecs, connections and caches, so that the run measures the steady state.
        await make_final(work.endpoints, work.warmup, work.judge, follower, clients=8)
        async with contextlib.aclosing(_load(bed, work, pace)) as generator:
            await generator.connect()
            follower.pids |= generator.pids
            clock = await _run_timed_load(bed, work, pace, follower, generator)
            return await _result(bed, work, pace, follower, generator, clock)


def _load(bed: Testbed, work: Workload, pace: SendingPace) -> Load:
    if pace.through is not None:
        return ClientLoad(bed.gateway_url, work.requests, pace.through, pace.clients)
    rate = None if pace.rate is None else pace.rate / work.requests.records
    return Generator(
        work.endpoints, work.requests, work.judge, clients=pace.clients, rate=rate, in_flight_max=pace.in_flight_max
    )


async def make_final(
    endpoints: Sequence[HttpTarget],
    requests: Requests,
    judge: Judge,
    follower: FinalityWatcher,
    *,
    clients: int,
    in_flight_max: int | None = None,
) -> None:
    """Send all requests, and wait until each record is final on all validators. Raises CommandError."""
    base = follower.records
    total = len(requests.data) * requests.records
    generator = Generator(endpoints, requests, judge, clients=clients, in_flight_max=in_flight_max)
    follower.on_final = lambda records: generator.set_final_count(records - base)
    with contextlib.closing(generator):
        await generator.connect()
        generator.start()
        await until_answered(generator, follower)
        if sum(generator.accepted) < total:
            raise CommandError(f"the network refused records: {'; '.join(generator.failures)}")
        if not await follower.wait_until_final(base + total, stalled_s=STALLED_S):
            raise CommandError(f"{base + total - follower.records} of {total} records did not become final")


async def until_answered(generator: Load, follower: FinalityWatcher) -> None:
    """Wait for all responses. Raises CommandError when no more responses come and no more records become final."""
    waiting = asyncio.create_task(generator.wait())
    seen = (-1, -1)
    while not (await asyncio.wait([waiting], timeout=STALLED_S))[0]:
        now = (generator.left, follower.records)
        if now == seen:
            waiting.cancel()
            raise CommandError(f"the run has stalled: {now[0]} requests are unanswered, {now[1]} records are final")
        seen = now
    waiting.result()


async def _run_timed_load(
    bed: Testbed,
    work: Workload,
    pace: SendingPace,
    follower: FinalityWatcher,
    generator: Load,
) -> _Clock:
    base = follower.records
    disk = bed.folder_sizes()
    follower.on_final = lambda records: generator.set_final_count(records - base)
    gc.collect()
    gc.freeze()
    gc.disable()  # a garbage collection would scan all prepared requests, which would delay reading the responses
    try:
        before = machine.snapshot(follower.pids)
        clock = _Clock(before, before, base, disk)
        generator.start()
        killer = None
        if pace.kill_at is not None:
            kill_at_records = base + int(pace.kill_at * work.records)
            killer = asyncio.create_task(_fail_validator(bed, follower, clock, pace, kill_at_records))
        await until_answered(generator, follower)
        stalled_s = STALLED_S / 3 if sum(generator.accepted) else 1.0
        if not await follower.wait_until_final(base + work.records, stalled_s=stalled_s):
            lacking = base + work.records - follower.records
            clock.problems.append(f"{lacking} of {work.records} records are not final on all validators")
        if killer is not None:
            killer.cancel()
        clock.after = machine.snapshot(follower.pids)
    finally:
        gc.enable()
        gc.unfreeze()
    clock.problems += generator.failures
    return clock


async def _fail_validator(
    bed: Testbed, follower: FinalityWatcher, clock: _Clock, pace: SendingPace, records: int
) -> None:
    await follower.wait_until_final(records, stalled_s=10 * STALLED_S)
    clock.victim_usage = machine.process_usage(follower.pids[bed.victim])
    clock.victim = bed.victim
    clock.killed_s = time.perf_counter()
    _, table = bed.own
    await asyncio.to_thread(table.signal, bed.victim, signal.SIGSTOP if pace.hangs else signal.SIGKILL)
    follower.drop(bed.victim)


async def _result(
    bed: Testbed, work: Workload, pace: SendingPace, follower: FinalityWatcher, generator: Load, clock: _Clock
) -> Run:
    final = follower.records - clock.base
    began_s = generator.began_s
    last_response_s = max(generator.answered) if work.latencies is None else 0.0
    ended_s = max(figures.reached_s(follower.final, clock.base + final), last_response_s, began_s)
    series = [(at_s, records - clock.base) for at_s, records in follower.final if at_s >= began_s]
    if work.latencies is None:
        pairs = zip(generator.due, generator.answered, generator.accepted, strict=True)
        seconds = [answered - due for due, answered, accepted in pairs if accepted == work.requests.records]
    else:
        seconds = await work.latencies(generator, follower)
    spent_s = ended_s - began_s
    late = sorted(sent - due for sent, due in zip(generator.sent, generator.due, strict=True))
    shown: dict[str, Any] = {
        "kind": work.kind,
        "mode": work.mode,
        "clients": min(pace.clients, len(work.requests.data)),
        "through": pace.through,
        "rate": pace.rate,
        "records": work.records,
        "records_a_request": work.requests.records,
        "final": final,
        "refused": work.records - sum(generator.accepted),
        "overloaded": generator.overloaded,
        "seconds": spent_s,
        "per_second": final / spent_s if spent_s else 0.0,
        "latency_ms": figures.latencies_ms(seconds),
        "sent_late_ms_p99": figures.percentile(late, 99) * 1e3,
        "longest_gap_s": figures.longest_gap_s(series, began_s, ended_s),
        **_costs(follower, clock, final),
        "bytes_a_record": await _measure_disk_growth(bed, clock, final),
    }
    heights = next(node.heights for node in follower.nodes.values() if node.required)
    shown["blocks"] = figures.final_at(heights, ended_s) - figures.final_at(heights, began_s)
    if clock.killed_s is not None:
        shown["death"] = figures.failover_figures(series, began_s, clock.killed_s, ended_s, FAILOVER_SETTLE_S)
    problems = clock.problems + await work.check()
    shown["checked"] = not problems
    return Run(shown, problems, began_s, ended_s, series, follower.snapshots, clock.killed_s, clock.victim)


def _costs(follower: FinalityWatcher, clock: _Clock, final: int) -> dict[str, Any]:
    """Compute the CPU time and memory of each process during the run, and the CPU use of unrelated programs.

    If the network was given by URLs, its processes are unknown. `generator_share` and `others_cores` are then None.
    """
    before = clock.before
    after = clock.after
    elapsed_s = after.at_s - before.at_s
    processes: dict[str, dict[str, float]] = {}
    for name, start in before.usage.items():
        end = clock.victim_usage if name == clock.victim and clock.victim_usage else after.usage.get(name, start)
        cpu_s = end.cpu_s - start.cpu_s
        processes[name] = {
            "cpu_s": cpu_s,
            "cores": cpu_s / elapsed_s,
            "us_a_record": cpu_s / final * 1e6 if final else 0.0,
            "resident_bytes": end.resident_bytes,
            "resident_peak_bytes": machine.resident_peak_bytes(follower.pids[name]) or end.resident_bytes,
        }
    ours_s = sum(process["cpu_s"] for process in processes.values())
    generator = processes.get("generator", {"cores": 0.0})
    is_known = bool(processes.keys() - {"generator", "client"})
    return {
        "processes": processes,
        "cpu_us_a_record": ours_s / final * 1e6 if final else 0.0,
        "generator_share": generator["cores"] * elapsed_s / ours_s if is_known and ours_s else None,
        "generator_was_limit": generator["cores"] >= GENERATOR_LIMIT,
        "machine": {
            "cores": len(machine.cores()),
            "busy_cores": ours_s / elapsed_s,
            "others_cores": max(0.0, (after.machine_s - before.machine_s - ours_s) / elapsed_s) if is_known else None,
        },
    }


async def _measure_disk_growth(bed: Testbed, clock: _Clock, final: int) -> dict[str, float]:
    """Wait until the folder sizes are stable, and return how much each folder grew, in bytes per record."""
    sizes = await bed.settled_sizes(poll_s=DISK_POLL_S, within_s=DISK_SETTLES_S)
    sizes.pop(clock.victim, None)
    return {name: (size - clock.disk_before[name]) / final if final else 0.0 for name, size in sizes.items()}


def reserve_files(connections: int) -> None:
    """Raise the open-file limit to allow this many connections. Raises CommandError if the hard limit is too low."""
    wanted = connections + FILES_SPARE
    allowed = raise_file_limit()
    if allowed < wanted:
        raise CommandError(f"--clients needs {wanted} open files, but only {allowed} are allowed (ulimit -n)")
