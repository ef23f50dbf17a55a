"""`python -m bench limits`: plays each row on a new network with default settings, and prints one table."""

import argparse
import contextlib
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict

import aiohttp
import psutil
import uvloop

from bench import tables
from bench.limits import combined, floods, gateway_memory, hall, validator
from bench.limits.trial import Figures, Row, Trial
from chain.errors import CommandError, describe
from cluster.compose import ComposeProject
from cluster.console import make_console
from laboratory.bench.testbed import Testbed, fresh_network
from psephos.helpers.benchmarks import check_range
from psephos.helpers.output import add_json

ROWS: dict[str, Row] = {
    **gateway_memory.ROWS,
    **floods.ROWS,
    **validator.ROWS,
    **combined.ROWS,
    **hall.ROWS,
}


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `run` reads."""
    add = parser.add_argument
    add("--row", nargs="+", choices=ROWS, help="default: all; with --compose, all that can run there")
    add("--scale", type=float, default=1.0, metavar="X", help="multiply the size of each load (default: 1)")
    add("--compose", action="store_true", help="load the Docker Compose network of this folder, which keeps the data")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Play the rows. Returns exit code 1 if one exceeds a limit or fails a check. Raises CommandError."""
    check_range("--scale", options.scale, 0.0001, 100)
    possible = [name for name, row in ROWS.items() if row.fits_compose or not options.compose]
    names = options.row or possible
    if impossible := [name for name in names if name not in possible]:
        raise CommandError(f"--row {impossible[0]}: with --compose, expected one of {', '.join(possible)}")
    console = make_console(stderr=True)
    results = []
    for name in names:
        results.append(uvloop.run(_measure(name, options.scale, is_compose=options.compose)))
        console.print(f"{name}: {'; '.join(results[-1].misses()) or 'within the limits'}")
    print(json.dumps([asdict(figures) for figures in results], indent=1) if options.json else table(results))
    return int(any(figures.misses() for figures in results))


async def _measure(name: str, scale: float, *, is_compose: bool) -> Figures:
    row = ROWS[name]
    figures = Figures(name)
    try:
        async with _compose_network() if is_compose else fresh_network(configure=row.configure) as bed:
            await Trial(bed, figures, scale).play(row)
    except* (CommandError, aiohttp.ClientError, TimeoutError) as errors:
        figures.problems += map(describe, errors.exceptions)
    return figures


@contextlib.asynccontextmanager
async def _compose_network() -> AsyncIterator[Testbed]:
    """The running containers. Raises CommandError if one has ended meanwhile, for example at its memory limit."""
    project = ComposeProject()
    network = project.network()
    urls = {process.name: process.url for process in network.of_kind("validator")}
    pids = {}
    for name in (*urls, "gateway"):
        try:
            (child,) = psutil.Process(project.inspect(name)["State"]["Pid"]).children()  # of the container's init
        except (psutil.Error, ValueError):
            raise CommandError(f"--compose: {name} must be running, and not inside a virtual machine") from None
        pids[name] = child.pid
    yield Testbed(network.named("gateway").url, urls, others=pids)
    if crashes := [f"{name} {how}" for name in pids if (how := project.crash(name))]:
        raise CommandError("; ".join(crashes))


def table(results: Sequence[Figures]) -> str:
    """Markdown, with a line for each row. What a row has missed is bold."""
    headings = [
        "row",
        "gateway, MiB",
        "validator, MiB (without mapped files)",
        "`/health`, s",
        "votes accepted",
        "notes",
    ]
    lines = [headings, ["---"] * len(headings)]
    lines += [
        [
            f"`{figures.row}`",
            str(_peak_mib(figures.resident_bytes, "gateway")),
            f"{_peak_mib(figures.resident_bytes, 'validator')} ({_peak_mib(figures.anonymous_bytes, 'validator')})",
            f"{max(figures.health_s.values(), default=0):.2f}",
            f"{figures.votes_accepted} of {figures.votes_sent}" if figures.votes_sent else "",
            "; ".join([*figures.notes, *(f"**{miss}**" for miss in figures.misses())]),
        ]
        for figures in results
    ]
    return "\n".join(map(tables.row, lines))


def _peak_mib(sizes: Mapping[str, int], kind: str) -> int:
    return max((size for name, size in sizes.items() if name.startswith(kind)), default=0) >> 20
