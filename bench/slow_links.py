"""`python -m bench links`: time and bytes on slow links, as ratios to the goals in docs/reference/slow-links.md."""

import argparse
import asyncio
import contextlib
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import product
from pathlib import Path

import uvloop

from bench import tables, toxiproxy
from bench.link_loads import LOADS, new_trial
from bench.toxiproxy import Link
from chain.errors import CommandError
from cluster.console import make_console
from psephos.helpers.benchmarks import check_range
from psephos.helpers.output import add_json
from serving.process.tasks import wait_at_most

TABLE_LOADS = [name for name in LOADS if name != "election"]
TIMED_ROUND_TRIP_MS_MAX = 100  # beyond it, a backlog has no goal for its time
# a load has stalled if it takes so much longer than twice its goal
SPARE_S = 120
SPARE_ROUND_TRIPS = 300


@dataclass
class Cell:
    """One load on one link, or on loopback. A goal is 0 where there is none. `problem` says why it did not finish."""

    load: str
    link: Link | None
    goal_s: float = 0
    goal_bytes: int = 0
    seconds: float = 0
    moved_bytes: int = 0
    problem: str = ""

    @property
    def is_timed(self) -> bool:
        """Whether `goal_s` binds. For a backlog on a long round trip, it only gives a scale."""
        is_near = self.link is not None and self.link.round_trip_ms <= TIMED_ROUND_TRIP_MS_MAX
        return self.goal_s > 0 and (is_near or not self.goal_bytes)

    @property
    def is_missed(self) -> bool:
        is_late = self.is_timed and self.seconds > self.goal_s
        return bool(self.problem) or is_late or 0 < self.goal_bytes < self.moved_bytes

    def __str__(self) -> str:
        if self.problem:
            return f"**{self.problem}**"
        text = f"{self.seconds:.{0 if self.seconds >= 10 else 1}f} s"
        if self.goal_s:
            ratio = f"{self.seconds / self.goal_s:.2f}"
            text += f": {ratio}" if self.is_timed else f": ({ratio})"
        if self.goal_bytes:
            text += f", {self.moved_bytes / self.goal_bytes:.2f}"
        return f"**{text}**" if self.is_missed else text


def with_goals(name: str, link: Link, loopback_s: float) -> Cell:
    """A cell that has yet to be measured. `loopback_s` is what its load takes if nothing is slow."""
    if name == "vote":
        return Cell(name, link, goal_s=8 * link.round_trip_ms / 1000 + 1)
    load = LOADS[name]
    if not (payload_bytes := load.ballots * load.ballot_bytes):
        return Cell(name, link)
    bare_s = load.crossings * 8 * payload_bytes / (1e6 * link.mbit_s)
    return Cell(name, link, loopback_s + 4 * bare_s + 30, 3 * load.copies * payload_bytes + 10**6)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `run` reads."""
    add = parser.add_argument
    add("--load", nargs="+", choices=LOADS, default=TABLE_LOADS, help="default: all but election")
    add("--mbit-s", nargs="+", type=float, default=[1, 10, 100], metavar="N", help="default: 1 10 100")
    add("--round-trip-ms", nargs="+", type=int, default=[20, 300, 2000], metavar="MS", help="default: 20 300 2000")
    add("--jobs", type=int, default=1, metavar="N", help="networks that run side by side (default: 1)")
    add("--logs", type=Path, metavar="DIR", help="keep the logs of each network in this folder")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Measure each load on each link. Returns exit code 1 if one stalls or misses a goal. Raises CommandError."""
    check_range("--jobs", options.jobs, 1, 32)
    links = [Link(*pair) for pair in product(options.mbit_s, options.round_trip_ms)]
    for link in links:
        check_range("--mbit-s", link.mbit_s, 0.01, 10_000)
        check_range("--round-trip-ms", link.round_trip_ms, 0, 60_000)
    toxiproxy.find_program()
    cells = uvloop.run(_measure_all(options.load, links, options.jobs, options.logs))
    print(json.dumps([asdict(cell) for cell in cells], indent=1) if options.json else table(cells))
    return int(any(cell.is_missed for cell in cells))


async def _measure_all(names: Sequence[str], links: Sequence[Link], jobs: int, logs: Path | None) -> list[Cell]:
    console = make_console(stderr=True)
    slots = asyncio.Semaphore(jobs)
    starting = asyncio.Lock()

    async def measure(cell: Cell) -> Cell:
        async with slots:
            await _measure(cell, starting, logs)
        console.print(f"{cell.load} at {cell.link or 'loopback'}: {cell}; {cell.moved_bytes / 1e6:.1f} MB")
        return cell

    # These run alone, or their neighbours would make the goals easier.
    on_loopback = [await measure(Cell(name, None)) for name in names if LOADS[name].ballot_bytes]
    loopback_s = {cell.load: cell.seconds for cell in on_loopback}
    cells = [with_goals(name, link, loopback_s.get(name, 0)) for link, name in product(links, names)]
    async with asyncio.TaskGroup() as tasks:
        for cell in cells:
            tasks.create_task(measure(cell))
    return on_loopback + cells


async def _measure(cell: Cell, starting: asyncio.Lock, logs: Path | None) -> None:
    """Fill in a cell. Only the network that holds `starting` starts, since that takes all cores."""
    load = LOADS[cell.load]
    round_trip_s = cell.link.round_trip_ms / 1000 if cell.link else 0
    folder = logs / "-".join(map(str, (cell.load, *(cell.link or ())))) if logs else None
    within_s = 2 * cell.goal_s + SPARE_S + SPARE_ROUND_TRIPS * round_trip_s
    try:
        async with contextlib.AsyncExitStack() as stack:
            async with starting:
                trial = await stack.enter_async_context(new_trial(load, cell.link, folder))
            if not await wait_at_most(within_s, load.run(trial, load.ballots)):
                cell.problem = f"not done after {within_s:.0f} s"
            cell.seconds = trial.seconds
            cell.moved_bytes = trial.moved_bytes
    except CommandError as error:
        cell.problem = str(error)


def table(cells: Sequence[Cell]) -> str:
    """Markdown, with a row for each link and a column for each load. A cell has seconds, and the two ratios."""
    texts = {(cell.link, cell.load): str(cell) for cell in cells}
    names = dict.fromkeys(name for _, name in texts)
    links = dict.fromkeys(link for link, _ in texts)
    rows = [["link", *(f"`{name}`" for name in names)], ["---"] * (1 + len(names))]
    rows += [[str(link or "loopback"), *(texts.get((link, name), "") for name in names)] for link in links]
    return "\n".join(map(tables.row, rows))
