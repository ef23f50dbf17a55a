"""`python -m bench NAME`: runs one of our own long benchmarks on a new network, and shows the medians."""

import argparse
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import uvloop
from rich.console import Console

from bench import age, catchup, gateways, growth, overload, ranked, slow_links
from bench.limits import command as limits
from chain.contracts.elections.lifecycle import BALLOTS_MIN
from chain.errors import CommandError, OperatorError, describe
from chain.evm.settings import EvmSettings
from cluster.console import make_console
from laboratory.bench import report
from laboratory.bench.overload import KINDS
from laboratory.bench.run import reserve_files
from laboratory.bench.testbed import Testbed, fresh_network
from psephos.helpers import benchmarks
from psephos.helpers.benchmarks import COUNT_MAX, add_common_options, check_range
from psephos.parser import Parser
from serving.process.interrupts import run_interruptibly


class Benchmark(NamedTuple):
    """A benchmark with its options applied. `run_once` returns the figures of a run, and the checks that failed."""

    run_once: Callable[[Testbed], Awaitable[tuple[dict[str, Any], list[str]]]]
    show: Callable[[Console, dict[str, Any]], None]
    plot: Callable[[dict[str, Any]], bytes] | None
    has_gateway: bool


def build_parser() -> Parser:
    """The parser of the command line. A benchmark sets `prepare`, which checks its options, or its own `run`."""
    parser = Parser(prog="python -m bench", description="The long benchmarks. `psephos bench` has the others.")
    parser.set_defaults(evm=False, run=run)
    names = parser.add_subparsers(dest="benchmark", required=True, metavar="NAME")

    of_age = names.add_parser("age", help="measure a network when it is new, and again when it is old")
    of_age.set_defaults(prepare=_age)
    add_common_options(of_age, records=False)
    for option, default in (("blocks", age.BLOCKS), ("elections", age.ELECTIONS)):
        summary = f"{option} to add (default: {default})"
        of_age.add_argument(f"--{option}", type=int, default=default, metavar="N", help=summary)
    of_age.add_argument("--evm", action="store_true", help="enable Solidity contracts")

    of_growth = names.add_parser("growth", help="measure CPU, disk, memory and start-up time as one election grows")
    of_growth.set_defaults(prepare=_growth)
    add_common_options(of_growth)
    of_growth.add_argument(
        "--ballot-bytes", type=int, default=150, metavar="N", help="size of a packed record, with its 75-byte header"
    )

    of_catch_up = names.add_parser(
        "catch-up", help="measure how long a validator with an empty database takes to reach the head"
    )
    of_catch_up.set_defaults(prepare=_catch_up)
    add_common_options(of_catch_up)
    of_catch_up.add_argument("--of", choices=("ballots", "transactions"), default="ballots", help="default: ballots")

    of_ranked = names.add_parser(
        "ranked", help="measure how soon secret ranked ballots are counted, and other votes meanwhile"
    )
    of_ranked.set_defaults(prepare=_ranked)
    add_common_options(of_ranked)

    of_overload = names.add_parser("overload", help="offer a gateway 0.5, 1, 2 and 4 times its capacity")
    of_overload.set_defaults(prepare=_overload)
    add_common_options(of_overload, records=False)
    of_overload.add_argument("--of", choices=KINDS, default="batches", help="default: batches")
    of_overload.add_argument("--keep", action="store_true", help="keep connections (default: one for each request)")
    of_overload.add_argument(
        "--seconds", type=float, default=overload.SECONDS, metavar="S", help="of each load (default: 20)"
    )
    of_overload.add_argument("--plot", type=Path, metavar="FILE", help="draw the last run in a PNG file")

    of_links = names.add_parser("links", help="measure time and bytes on slow links, behind toxiproxy")
    of_links.set_defaults(run=slow_links.run)
    slow_links.add_options(of_links)

    of_gateways = names.add_parser("gateways", help="measure the CPU time of a vote with one gateway and with four")
    of_gateways.set_defaults(run=gateways.run)
    gateways.add_options(of_gateways)

    of_limits = names.add_parser("limits", help="try to exhaust memory and disk, and to shut out voters")
    of_limits.set_defaults(run=limits.run)
    limits.add_options(of_limits)
    return parser


def _age(options: argparse.Namespace, console: Console) -> Benchmark:
    check_range("--blocks", options.blocks, 1, COUNT_MAX)
    check_range("--elections", options.elections, age.NEW_ELECTIONS, age.ELECTIONS_MAX)
    if options.validators < 3:
        raise CommandError(f"--validators {options.validators}: must be at least 3, since one is stopped and wiped")

    def run_once(bed: Testbed) -> Awaitable[tuple[dict[str, Any], list[str]]]:
        return age.run(bed, options.blocks, options.elections, lambda step: console.print(f"{step} …"))

    return Benchmark(run_once, age.show, plot=None, has_gateway=True)


def _growth(options: argparse.Namespace, _console: Console) -> Benchmark:
    check_range("--ballot-bytes", options.ballot_bytes, 76, 4_000)
    run_once = partial(growth.run, count=options.count or growth.COUNT, ballot_bytes=options.ballot_bytes)
    return Benchmark(run_once, growth.show, growth.plot, has_gateway=False)


def _catch_up(options: argparse.Namespace, _console: Console) -> Benchmark:
    run_once = partial(catchup.run, kind=options.of, count=options.count or catchup.COUNTS[options.of])
    return Benchmark(run_once, catchup.show, catchup.plot, has_gateway=False)


def _ranked(options: argparse.Namespace, _console: Console) -> Benchmark:
    check_range("--count", options.count, BALLOTS_MIN, ranked.COUNT)
    run_once = partial(ranked.run, count=options.count or ranked.COUNT)
    return Benchmark(run_once, ranked.show, ranked.plot, has_gateway=True)


def _overload(options: argparse.Namespace, _console: Console) -> Benchmark:
    check_range("--seconds", options.seconds, 1, 120)
    run_once = partial(overload.run, kind=options.of, seconds=options.seconds, keeps=options.keep)
    return Benchmark(run_once, overload.show, overload.plot, has_gateway=True)


def run(options: argparse.Namespace) -> int:
    """Run the benchmark and show its figures. Returns exit code 1 if a run fails its checks. Raises CommandError."""
    console = make_console(stderr=options.json)
    benchmark: Benchmark = options.prepare(options, console)
    benchmarks.check_common_options(options)
    reserve_files(ranked.OTHER_CLIENTS)  # only `overload` opens more connections, and reserves them itself
    machine = report.describe_machine(options.scratch)
    new_testbed = partial(
        fresh_network,
        **benchmarks.network_settings(options),
        has_gateway=benchmark.has_gateway,
        evm=EvmSettings() if options.evm else None,
    )
    runs = uvloop.run(benchmarks.repeat(benchmark.run_once, new_testbed, options.runs, console))
    summary = report.document(runs, machine)
    benchmark.show(console, summary["median"])
    if benchmark.plot is not None:
        benchmarks.write_picture(options, partial(benchmark.plot, summary["runs"][-1]))
    return benchmarks.finish(summary, options, console)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one benchmark and return its exit code."""
    try:
        options = build_parser().parse_args(arguments)
        return int(options.run(options))
    except OperatorError as error:
        print(f"bench: {describe(error)}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(run_interruptibly(main))
