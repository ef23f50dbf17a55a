"""The options, repetition and ending that `psephos bench` and the repository's `python -m bench` have in common."""

import argparse
import json
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any, TypeVar

from rich.console import Console

from chain.errors import CommandError
from laboratory.bench import report
from laboratory.bench.chart import require_library
from laboratory.bench.testbed import Testbed
from psephos.helpers.output import add_json, print_data
from serving.disk.files import writing_output

Result = TypeVar("Result")

COUNT_MAX = 10_000_000
RUNS_MAX = 100


def add_common_options(parser: argparse.ArgumentParser, *, records: bool = True) -> None:
    """Add the options of every benchmark; with `records`, also those of one that sends a number of records."""
    parser.set_defaults(count=None, plot=None)
    if records:
        parser.add_argument("--count", type=int, metavar="N", help="how many records (default: enough for a short run)")
        parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the last run in a PNG file")
    parser.add_argument("--runs", type=int, default=1, metavar="N", help="number of runs, each on a fresh network")
    add_json(parser)
    parser.add_argument("--validators", type=int, default=3, metavar="N", help="the number of validators (default: 3)")
    parser.add_argument(
        "--block-interval-ms", type=int, default=100, metavar="MS", help="the pause after a full block (default: 100)"
    )
    parser.add_argument(
        "--scratch", type=Path, metavar="DIR", help="the parent of the network's folder (default: a temporary one)"
    )
    parser.add_argument(
        "--port", type=int, metavar="PORT", help="first of 80 ports; choose them below 32768 (default: any free range)"
    )


def check_range(option: str, value: float | None, least: float, most: float) -> None:
    """Raise CommandError if the option was given, and its value is not from `least` to `most`."""
    if value is not None and not least <= value <= most:
        raise CommandError(f"{option} {value:g}: must be from {least:g} to {most:g}")


def check_common_options(options: argparse.Namespace) -> None:
    """Raise CommandError if an option of `add_common_options` is out of range, or a picture cannot be drawn."""
    check_range("--count", options.count, 1, COUNT_MAX)
    check_range("--runs", options.runs, 1, RUNS_MAX)
    check_range("--block-interval-ms", options.block_interval_ms, 1, 60_000)
    if options.scratch is not None and not options.scratch.is_dir():
        raise CommandError(f"--scratch {options.scratch}: there is no such folder")
    if options.plot is not None:
        require_library()


def network_settings(options: argparse.Namespace) -> dict[str, Any]:
    """The arguments of `fresh_network` that the common options give."""
    return {
        "folder": options.scratch,
        "validators": options.validators,
        "block_interval_ms": options.block_interval_ms,
        "first_port": options.port,
    }


async def repeat(
    run_once: Callable[[Testbed], Awaitable[Result]],
    new_testbed: Callable[[], AbstractAsyncContextManager[Testbed]],
    runs: int,
    console: Console,
) -> list[Result]:
    """Run a benchmark `runs` times, each time on a new testbed. Returns the result of each run."""
    results = []
    for number in range(1, runs + 1):
        with console.status(f"run {number} of {runs} …"):
            async with new_testbed() as bed:
                results.append(await run_once(bed))
    return results


def write_picture(options: argparse.Namespace, draw: Callable[[], bytes]) -> None:
    """Draw a PNG and write it, if --plot asks for one."""
    if options.plot is not None:
        with writing_output(options.plot) as file:
            file.write(draw())


def finish(summary: dict[str, Any], options: argparse.Namespace, console: Console) -> int:
    """Show the checks, and print the JSON if it was asked for. Returns exit code 1 if a check failed, else 0."""
    report.show_checks(console, summary)
    if options.json:
        print_data(json.dumps(summary, indent=1))
    return 1 if any(run["problems"] for run in summary["runs"]) else 0
