"""`python -m bench.releases FOLDER`: compares this checkout's CPU time with that of another release, side by side.

FOLDER is a checkout of that release, such as `git worktree add ../1.1.0 2c5e5a08` makes. Both run on this Python and
its packages, and this checkout's load generator drives both. So only the processes of the network differ.
"""

import argparse
import asyncio
import contextlib
import json
import os
import shlex
import statistics
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench import tables
from chain.errors import CommandError
from laboratory.bench import machine
from laboratory.bench.run import SendingPace, measure, reserve_files
from laboratory.bench.testbed import Testbed
from laboratory.bench.workloads import SIZES, workload_of
from psephos_client.testing import Network
from serving.process.interrupts import run_interruptibly

ROOT = Path(__file__).resolve().parents[1]
START = "a start"
IN_FLIGHT_MAX = 10_000


class Load(NamedTuple):
    """A workload of `psephos bench`, and its number of records."""

    kind: str
    mode: str
    records: int


# Each load takes several seconds, so that a single collection of garbage or compaction weighs little.
LOADS = {
    "a vote, single": Load("votes", "single", 16_000),
    "a vote, in batches": Load("votes", "batch", 60_000),
    "an anchor": Load("anchors", "single", 10_000),
    "a transaction": Load("transactions", "single", 24_000),
}


async def cpu_us_a_record(beds: Sequence[Testbed], load: Load) -> list[float]:
    """Send a load to all networks at once. Returns each one's CPU microseconds for a record. Raises CommandError."""
    clients, _ = SIZES[load.kind, load.mode]
    reserve_files(len(beds) * clients)
    pace = SendingPace(clients, in_flight_max=None if load.kind == "votes" else IN_FLIGHT_MAX)
    works = [await workload_of(bed, load.kind, load.mode, count=load.records, clients=clients) for bed in beds]
    runs = await asyncio.gather(*(measure(bed, work, pace) for bed, work in zip(beds, works, strict=True)))
    if problems := [problem for run in runs for problem in run.problems]:
        raise CommandError("; ".join(problems))
    return [
        sum(usage["us_a_record"] for name, usage in run.figures["processes"].items() if name != "generator")
        for run in runs
    ]


@contextlib.contextmanager
def started(source: Path) -> Iterator[tuple[Testbed, float]]:
    """A new network that runs the code in `source`, and the CPU time of its start in microseconds."""
    # Not the `psephos` on the PATH, which may be any release: with this Python, PYTHONPATH chooses the code.
    os.environ["PSEPHOS_COMMAND"] = shlex.join([sys.executable, "-P", "-m", "psephos"])
    # Without cached bytecode, a release would compile its code at each start.
    with Network(environment={"PYTHONPATH": str(source), "PYTHONDONTWRITEBYTECODE": ""}) as network:
        status = json.loads(network.psephos("status", "--json", "--data-dir", str(network.data_dir)).stdout)
        pids = {process["name"]: process["pid"] for process in status["processes"]}
        started_s = sum(usage.cpu_s for usage in machine.snapshot(pids).usage.values())
        urls = {f"validator-{number}": url for number, url in enumerate(network.rpc_urls, 1)}
        yield Testbed(network.gateway_url, urls, others=pids), 1e6 * started_s


def run_pair(sources: Sequence[Path]) -> dict[Path, dict[str, float]]:
    """Start a network for each source, and send each load to all of them at once. Returns CPU microseconds by figure.

    A shared host changes its speed within seconds. In this way, a slow minute hits both releases alike.
    """
    with contextlib.ExitStack() as stack:
        networks = {source: stack.enter_context(started(source)) for source in sources}
        figures = {source: {START: started_us} for source, (_, started_us) in networks.items()}
        for what, load in LOADS.items():
            print(f"{what} …", flush=True)
            spent_us = uvloop.run(cpu_us_a_record([bed for bed, _ in networks.values()], load))
            for source, figure in zip(sources, spent_us, strict=True):
                figures[source][what] = figure
    return figures


def text_of(pairs: list[tuple[dict[str, float], dict[str, float]]]) -> str:
    """A table of the medians. Each pair has the figures of the other release, and then those of this checkout."""
    lines = [
        tables.row(("CPU time of", "the other, µs", "this, µs", "this ÷ the other", "least – most")),
        "|---" * 5 + "|",
    ]
    for what in pairs[0][0]:
        others, ours = ([figures[what] for figures in side] for side in zip(*pairs, strict=True))
        ratios = [our / other for other, our in zip(others, ours, strict=True)]
        medians = f"{statistics.median(others):,.0f}", f"{statistics.median(ours):,.0f}"
        spread = f"{min(ratios):.2f} – {max(ratios):.2f}"
        lines.append(tables.row((what, *medians, f"{statistics.median(ratios):.2f}", spread)))
    return "\n".join(lines)


def main() -> int:
    """Run the pairs, and print the table after each."""
    parser = argparse.ArgumentParser(description="compare this checkout's CPU time with that of another release")
    parser.add_argument("folder", type=Path, help="a checkout of the other release")
    parser.add_argument("--pairs", type=int, default=5, metavar="N", help="the number of pairs of runs (default: 5)")
    options = parser.parse_args()
    other = options.folder.resolve()
    if not (other / "psephos" / "__main__.py").is_file() or other == ROOT:
        parser.error(f"{options.folder}: expected another checkout of psephos")
    pairs = []
    for number in range(1, options.pairs + 1):
        order = (other, ROOT) if number % 2 else (ROOT, other)  # a machine that grows slower must not favour one
        figures = run_pair(order)
        pairs.append((figures[other], figures[ROOT]))
        print(f"\nAfter pair {number} of {options.pairs}:\n\n{text_of(pairs)}", flush=True)
    print(f"\n{tables.machine_line()}")
    return 0


if __name__ == "__main__":
    sys.exit(run_interruptibly(main))
