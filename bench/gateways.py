"""`python -m bench gateways`: the CPU time of a vote, by the number of gateways and their setting `gather_ms`.

Every case gets the same steady rate of single votes, spread evenly over its gateways. So the figures show what more
gateways cost: each packs fewer votes into a transaction, and each verifies all blocks.
"""

import argparse
import asyncio
import itertools
import re
import statistics
import time
from pathlib import Path
from typing import NamedTuple

import aiohttp
import uvloop

from chain.errors import CommandError
from cluster.console import make_console
from cluster.network import NetworkLayout
from laboratory.bench.machine import snapshot
from laboratory.bench.testbed import fresh_network
from psephos.helpers.benchmarks import check_range

CASES = ((1, 5), (1, 50), (4, 5), (4, 50))  # gateways, and their gather_ms


class Cost(NamedTuple):
    """The CPU time of a vote at one validator and at all gateways together, and the median wait for `confirmed`."""

    validator_us: float
    gateways_us: float
    wait_ms: float


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `run` reads."""
    parser.add_argument("--rate", type=int, default=500, metavar="N", help="votes a second in all (default: 500)")
    parser.add_argument("--seconds", type=int, default=8, metavar="S", help="of each run (default: 8)")
    parser.add_argument("--runs", type=int, default=3, metavar="N", help="of each case, in turns (default: 3)")


def run(options: argparse.Namespace) -> int:
    """Print a table of medians. Raises CommandError if an option is out of range, or a vote is not confirmed."""
    for name, most in (("rate", 2_000), ("seconds", 600), ("runs", 100)):
        check_range(f"--{name}", getattr(options, name), 1, most)
    costs: dict[tuple[int, int], list[Cost]] = {case: [] for case in CASES}
    for gateways, gather_ms in CASES * options.runs:
        make_console(stderr=True).print(f"gateways: {gateways}, gather_ms: {gather_ms} …")
        costs[gateways, gather_ms].append(uvloop.run(measure(gateways, gather_ms, options.rate, options.seconds)))
    print(
        "| gateways | `gather_ms` | CPU for a vote: each validator | all gateways | median wait |\n" + "|---:" * 5 + "|"
    )
    for (gateways, gather_ms), runs in costs.items():
        cost = Cost(*map(statistics.median, zip(*runs, strict=True)))
        figures = f"{cost.validator_us:.0f} µs | {cost.gateways_us:.0f} µs | {cost.wait_ms:.0f} ms"
        print(f"| {gateways} | {gather_ms} | {figures} |")
    return 0


async def measure(gateways: int, gather_ms: int, rate: int, seconds: int) -> Cost:
    """Cast `rate` votes a second on a new network. Raises CommandError."""

    async def configure(network: NetworkLayout, data_dir: Path) -> None:
        for gateway in network.of_kind("gateway"):
            path = data_dir / gateway.name / "gateway.toml"
            path.write_text(re.sub(r"gather_ms = \d+", f"gather_ms = {gather_ms}", path.read_text()))

    async with (
        fresh_network(gateways=gateways, configure=configure) as bed,
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), headers={"Prefer": "wait=30"}) as session,
    ):
        network, _ = bed.own
        urls = {gateway.name: gateway.url for gateway in network.of_kind("gateway")}
        for name, url in urls.items():  # creates the election, and lets each gateway read it
            await _vote(session, url, name)
        before = snapshot(bed.pids())
        votes = []
        for number, url in zip(range(rate * seconds), itertools.cycle(urls.values())):
            await asyncio.sleep(before.at_s + number / rate - time.perf_counter())
            votes.append(asyncio.create_task(_vote(session, url, f"voter-{number}")))
        waits_s = await asyncio.gather(*votes)
        after = snapshot(bed.pids())
    used_us = {name: 1e6 * (usage.cpu_s - before.usage[name].cpu_s) / len(votes) for name, usage in after.usage.items()}
    return Cost(
        validator_us=statistics.mean(used_us[name] for name in bed.rpc_urls),
        gateways_us=sum(used_us[name] for name in urls),
        wait_ms=1000 * statistics.median(waits_s),
    )


async def _vote(session: aiohttp.ClientSession, url: str, voter: str) -> float:
    """Cast one vote, and return the seconds until it was confirmed."""
    began_s = time.perf_counter()
    async with session.post(
        f"{url}/api/votes/submit", json={"election_id": 1, "voter_id": voter, "choice": 0}
    ) as response:
        text = await response.text()
    if response.status != 200:
        raise CommandError(f"a vote was not confirmed; try a lower --rate. The answer was {response.status} {text}")
    return time.perf_counter() - began_s
