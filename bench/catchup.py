"""`python -m bench catch-up`: how fast a validator with a wiped database catches up with the chain."""

import asyncio
import shutil
import signal
import time
from typing import Any

from rich.console import Console

from bench.filling import BALLOTS_A_TRANSACTION, check_logs, new_filler
from chain.errors import CommandError
from laboratory.bench import machine, transactions
from laboratory.bench.chart import COLOURS, Curve, Panel, draw
from laboratory.bench.follower import FinalityWatcher, log_reader
from laboratory.bench.run import make_final
from laboratory.bench.testbed import Testbed
from laboratory.bench.wire import RpcCaller, RpcFailed
from node.rpc.methods.common.dev_accounts import COUNT as SENDERS

COUNTS = {"ballots": 200_000, "transactions": 60_000}
CHUNK = 50_000
IN_FLIGHT_MAX = 10_000
POLL_S = 0.02
CATCH_UP_STALLED_S = 60.0


async def run(bed: Testbed, kind: str, count: int) -> tuple[dict[str, Any], list[str]]:
    """Run the benchmark. Returns its figures, and the checks that failed. Raises CommandError."""
    problems: list[str] = []
    if kind == "ballots":
        if count < BALLOTS_A_TRANSACTION:
            raise CommandError(f"--count {count}: must be at least {BALLOTS_A_TRANSACTION}")
        election, count = await _cast(bed, count)
    else:
        await _transfer(bed, count)
    figures = await _catch_up(bed, count)
    if kind == "ballots":
        problems += await check_logs(bed, election, count)
    problems += await transactions.check_same_chain(bed.rpc_urls.values(), "the validators")
    return {"kind": "catch-up", "mode": kind, "records": count, **figures, "checked": not problems}, problems


async def _cast(bed: Testbed, count: int) -> tuple[int, int]:
    """Cast up to `count` ballots in a new election. Returns the election's id and the number of ballots cast."""
    filler = await new_filler(bed)
    async with FinalityWatcher(bed.rpc_urls, log_reader(filler.election), {}) as follower:
        while filler.count + BALLOTS_A_TRANSACTION <= count:
            requests = await asyncio.to_thread(filler.prepare, min(CHUNK, count - filler.count))
            await filler.send(requests, follower)
    return filler.election, filler.count


async def _transfer(bed: Testbed, count: int) -> None:
    """Send `count` transfers, and wait until they are final."""
    batch = min(transactions.BATCH, count)
    work = await transactions.workload(bed, mode="batch", count=count, clients=SENDERS, batch=batch)
    async with FinalityWatcher(bed.rpc_urls, work.read, {}) as follower:
        for requests in (work.warmup, work.requests):
            await make_final(
                work.endpoints, requests, work.judge, follower, clients=SENDERS, in_flight_max=IN_FLIGHT_MAX
            )


async def _catch_up(bed: Testbed, count: int) -> dict[str, Any]:
    network, table = bed.own
    victim = network.named(bed.victim)
    table.signal(victim.name, signal.SIGKILL)
    shutil.rmtree(bed.folders()[victim.name])
    head = int(await bed.call("eth_blockNumber"), 16)
    pids = bed.validator_pids()
    before = machine.snapshot(pids)
    began = time.perf_counter()
    identity = table.start(victim)
    caller = RpcCaller(victim.url, timeout_s=5.0)
    answers_s = 0.0
    height = -1
    moved = began
    heights = [(0.0, 0)]
    while height < head:
        try:
            seen = await caller.number("eth_blockNumber")
            answers_s = answers_s or time.perf_counter()
            if seen > height:
                height = seen
                moved = time.perf_counter()
                heights.append((moved - began, height))
        except RpcFailed:
            table.check_alive(victim.name)
        if time.perf_counter() - moved > CATCH_UP_STALLED_S:
            raise CommandError(f"{victim.name} is stuck at height {height} of {head}")
        await asyncio.sleep(POLL_S)
    ended = time.perf_counter()
    after = machine.snapshot(pids | {victim.name: identity.pid})
    caller.close()
    own_s = after.usage[victim.name].cpu_s
    served_s = sum(after.usage[name].cpu_s - before.usage[name].cpu_s for name in pids)
    return {
        "blocks": head,
        "heights": heights,
        "seconds": ended - began,
        "seconds_since_answering": ended - answers_s,
        "per_second": count / (ended - began),
        "per_second_since_answering": count / max(ended - answers_s, POLL_S),
        "us_a_record": own_s / count * 1e6,
        "server_us_a_record": served_s / count * 1e6,
        "resident_peak_bytes": machine.resident_peak_bytes(identity.pid),
    }


def show(console: Console, median: dict[str, Any]) -> None:
    """Print the figures."""
    console.print(
        f"\n[bold]catch-up[/bold]: {median['records']:,.0f} {median['mode']} in {median['blocks']:,.0f} blocks"
    )
    console.print(
        f"  [bold]{median['per_second']:,.0f} {median['mode']} a second[/bold] for {median['seconds']:.2f} s, "
        f"including the validator's start ({median['per_second_since_answering']:,.0f} a second without the start)"
    )
    console.print(
        f"  CPU per record: {median['us_a_record']:.1f} µs for the wiped validator, "
        f"{median['server_us_a_record']:.1f} µs for all other processes; "
        f"peak memory of the wiped validator: {median['resident_peak_bytes'] / 1e6:.0f} MB"
    )


def plot(figures: dict[str, Any]) -> bytes:
    """Plot the catch-up benchmark as a PNG: the wiped validator's height over time."""
    curve = Curve("blocks", figures["heights"], COLOURS[0])
    title = f"catch-up: {figures['per_second']:.0f} {figures['mode']} a second"
    return draw(title, [Panel(f"final blocks, out of {figures['blocks']}", [curve])], [], [], [], figures["seconds"])
