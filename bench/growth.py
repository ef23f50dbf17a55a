"""`python -m bench growth`: the CPU cost of a ballot as an election grows, and a validator's memory and disk."""

import asyncio
import time
from collections.abc import Sequence
from typing import Any

import httpx
from rich.console import Console
from rich.table import Table

from bench.filling import BALLOTS_A_TRANSACTION, REGISTRARS, BallotFiller, check_logs, new_filler
from chain.errors import CommandError
from laboratory.bench import machine
from laboratory.bench.chart import COLOURS, Curve, Panel, draw
from laboratory.bench.follower import FinalityWatcher, log_reader
from laboratory.bench.testbed import Testbed
from serving.monitoring.conditions import Code, has_code, read_conditions

COUNT = 2_000_000
CHUNKS_MIN = 10
CHUNK_MAX = 100_000
SETTLE_S = 60.0
SETTLE_POLL_S = 2.0
START_WITHIN_S = 120.0
START_POLL_S = 0.02
DISK_QUIET_BYTES = 64 << 10  # compactions are over once no folder's size changes by this much between two polls


async def run(bed: Testbed, count: int, ballot_bytes: int) -> tuple[dict[str, Any], list[str]]:
    """Run the benchmark. Returns its figures, and the checks that failed. Raises CommandError."""
    chunk = min(CHUNK_MAX, count // CHUNKS_MIN) // BALLOTS_A_TRANSACTION * BALLOTS_A_TRANSACTION
    if chunk == 0:
        raise CommandError(f"--count {count}: must be at least {CHUNKS_MIN * BALLOTS_A_TRANSACTION}")
    filler = await new_filler(bed, ballot_bytes)
    pids = bed.validator_pids()
    async with FinalityWatcher(bed.rpc_urls, log_reader(filler.election), pids) as follower:
        await filler.send(filler.prepare(REGISTRARS * BALLOTS_A_TRANSACTION), follower)  # a warm-up
        disk_before = bed.folder_sizes()
        chunks = [await _measure_chunk(filler, follower, pids, chunk) for _ in range(count // chunk)]
    # Wait until LevelDB's compactions are over: while they run, some data is on disk twice.
    disk = await bed.settled_sizes(poll_s=SETTLE_POLL_S, within_s=SETTLE_S, quiet_bytes=DISK_QUIET_BYTES)
    cast = len(chunks) * chunk
    ratio = chunks[-1]["us_a_ballot"] / chunks[0]["us_a_ballot"]
    figures: dict[str, Any] = {
        "kind": "growth",
        "mode": f"{ballot_bytes} bytes a ballot",
        "records": cast,
        "chunk": chunk,
        "chunks": chunks,
        "first_us": chunks[0]["us_a_ballot"],
        "last_us": chunks[-1]["us_a_ballot"],
        "ratio": ratio,
        "per_second": cast / sum(one["seconds"] for one in chunks),
        "bytes_a_record": {name: (disk[name] - disk_before[name]) / cast for name in bed.rpc_urls},
        "resident_bytes": {name: usage.resident_bytes for name, usage in machine.snapshot(pids).usage.items()},
        "resident_peak_bytes": {name: machine.resident_peak_bytes(pid) for name, pid in pids.items()},
        "anonymous_bytes": {name: machine.anonymous_bytes(pid) for name, pid in pids.items()},
    }
    figures |= await _restart(bed)
    problems = await check_logs(bed, filler.election, filler.count)
    return figures | {"checked": not problems}, problems


async def _measure_chunk(
    filler: BallotFiller, follower: FinalityWatcher, pids: dict[str, int], count: int
) -> dict[str, float]:
    """Cast `count` ballots, signed before the clock starts, and measure what they cost the validators.

    CPU time is counted from the end of the previous chunk, so that compactions between two chunks are included.
    """
    before = machine.snapshot(pids)
    requests = await asyncio.to_thread(filler.prepare, count)
    began_s = time.perf_counter()
    await filler.send(requests, follower)
    ended_s = time.perf_counter()
    after = machine.snapshot(pids)
    cpu_s = sum(after.usage[name].cpu_s - before.usage[name].cpu_s for name in pids)
    return {
        "ballots": filler.count,
        "seconds": ended_s - began_s,
        "us_a_ballot": cpu_s / len(pids) / count * 1e6,
        "resident_bytes": max(after.usage[name].resident_bytes for name in pids),
    }


async def _restart(bed: Testbed) -> dict[str, Any]:
    """Restart the last validator. Returns the seconds until it serves JSON-RPC and is ready, and its memory use."""
    network, table = bed.own
    process = network.named(bed.victim)
    await asyncio.to_thread(table.stop, [process.name])
    began = time.perf_counter()
    identity = table.start(process)
    moments: dict[str, float] = {}
    async with httpx.AsyncClient(timeout=1.0, trust_env=False) as client:
        while "ready_s" not in moments:
            try:
                response = await client.get(f"{process.url}/ready")
                if not has_code(read_conditions(response.json()), Code.STARTING):  # `/health` answers long before that
                    moments.setdefault("start_s", time.perf_counter() - began)
                if response.is_success:
                    moments["ready_s"] = time.perf_counter() - began
            except httpx.HTTPError:
                table.check_alive(process.name)
            if time.perf_counter() - began > START_WITHIN_S:
                raise CommandError(f"{process.name} is not ready after {START_WITHIN_S:.0f} s")
            await asyncio.sleep(START_POLL_S)
    usage = machine.process_usage(identity.pid)
    return moments | {"restarted_bytes": usage.resident_bytes if usage else 0}


def show(console: Console, median: dict[str, Any]) -> None:
    """Print the figures."""
    console.print(f"\n[bold]growth[/bold]: {median['records']:,.0f} ballots in one election, {median['mode']}")
    table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 2), header_style="bold")
    for heading in ("ballots", "µs a ballot, each validator", "ballots a second", "memory MB"):
        table.add_column(heading, justify="right")
    chunks = median["chunks"]
    step = max(1, len(chunks) // 5)
    for one in sorted({0, *range(step, len(chunks), step), len(chunks) - 1}):
        row = chunks[one]
        rate = median["chunk"] / row["seconds"]
        table.add_row(
            f"{row['ballots']:,.0f}", f"{row['us_a_ballot']:.1f}", f"{rate:,.0f}", f"{row['resident_bytes'] / 1e6:.0f}"
        )
    console.print(table)
    console.print(
        f"  CPU time per ballot: {median['first_us']:.1f} µs for the first {median['chunk']:,.0f} ballots, "
        f"{median['last_us']:.1f} µs for the last; ratio [bold]{median['ratio']:.2f}[/bold]"
    )
    console.print(f"  disk: {max(median['bytes_a_record'].values()):.0f} bytes for each ballot on each validator")
    console.print(
        f"  memory of a validator: {max(median['resident_bytes'].values()) / 1e6:.0f} MB "
        f"({max(median['anonymous_bytes'].values()) / 1e6:.0f} MB without mapped files), "
        f"{max(median['resident_peak_bytes'].values()) / 1e6:.0f} MB at its peak, "
        f"{median['restarted_bytes'] / 1e6:.0f} MB after a restart"
    )
    console.print(
        f"  a restarted validator answers after {median['start_s']:.2f} s and is ready after {median['ready_s']:.2f} s"
    )


def plot(figures: dict[str, Any]) -> bytes:
    """Plot the growth benchmark as a PNG: throughput, CPU time per ballot, and validator memory over time."""
    moments = []
    ends_s = 0.0
    for chunk in figures["chunks"]:
        moments.append(ends_s)
        ends_s += chunk["seconds"]

    def curve(name: str, values: Sequence[float]) -> Panel:
        return Panel(name, [Curve(name, [*zip(moments, values, strict=True), (ends_s, values[-1])], COLOURS[0])])

    chunks = figures["chunks"]
    panels = [
        curve("final ballots a second", [figures["chunk"] / one["seconds"] for one in chunks]),
        curve("CPU of a validator, us a ballot", [one["us_a_ballot"] for one in chunks]),
        curve("memory of a validator, MB", [one["resident_bytes"] / 1e6 for one in chunks]),
    ]
    title = f"growth: {figures['records']} ballots; CPU per ballot, end ÷ start: {figures['ratio']:.2f}"
    return draw(title, panels, [], [], [], ends_s)
