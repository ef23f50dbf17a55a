"""`psephos bench`: runs a benchmark one or more times, each time on a new network, and shows the medians."""

import argparse
import json
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import uvloop
from rich.console import Console

from bench import age, catchup, growth, ranked
from chain.contracts.elections.lifecycle import BALLOTS_MIN
from chain.errors import CommandError
from chain.evm.settings import EvmSettings
from laboratory.bench import report
from laboratory.bench.chart import require_library
from laboratory.bench.run import Run, SendingPace, measure, reserve_files
from laboratory.bench.secretvotes import FORMS
from laboratory.bench.testbed import Testbed, existing_network, fresh_network
from laboratory.bench.workloads import SIZES, workload_of
from psephos.helpers.output import add_json
from serving.files import writing_output

Result = TypeVar("Result")

BATCH_MAX = 1_000
CLIENTS_MAX = 8_192
COUNT_MAX = 10_000_000
RUNS_MAX = 100
CHAIN_BENCHMARKS: dict[str, tuple[Callable[[Console, dict[str, Any]], None], Callable[[dict[str, Any]], bytes]]] = {
    "growth": (growth.show, report.plot_growth),
    "catch-up": (catchup.show, report.plot_catch_up),
    "ranked": (ranked.show, report.plot_ranked),
}
DESCRIPTION = """\
Starts a new network of real processes in a temporary folder. All records are signed before timing begins. A record is
counted when it is final on all validators. At the end, the command checks the results; it exits with 1 if a check
fails.
"""
EXAMPLES = (
    "psephos bench votes --mode batch",
    "psephos bench votes --kind secret --count 2000",
    "psephos bench transactions --runs 3",
    "psephos bench anchors --rate 200",
    "psephos bench catch-up --of transactions",
    "psephos bench growth --count 100000",
    "psephos bench age --blocks 20000 --elections 1000",
    "psephos bench ranked --count 1000",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = DESCRIPTION
    # Defaults for the options that a kind of benchmark does not have.
    parser.set_defaults(clients=None, rate=None, in_flight=None, batch=None, ballot_bytes=None)
    parser.set_defaults(kill_at=None, hang=False, gateway=None, rpc=[], mode="single", ballots="open", form=None)
    parser.set_defaults(count=None, plot=None, blocks=None, elections=None, evm=False)
    kinds = parser.add_subparsers(dest="kind", required=True, metavar="KIND")
    votes = kinds.add_parser("votes", help="send ballots through the gateway, and wait until they are confirmed")
    votes.add_argument(
        "--kind", dest="ballots", choices=("open", "secret"), default="open", help="secret: encrypted ballots"
    )
    votes.add_argument(
        "--form",
        choices=FORMS,
        help="who encrypts a secret vote: the client, which sends it `packed` (as the pages do) or as Belenios' "
        "`json`; or the gateway, which gets the `choice` (default: packed in batches, else choice)",
    )
    _add_common_options(votes)
    _add_load_options(votes)
    transactions = kinds.add_parser("transactions", help="send Ethereum transfers over JSON-RPC")
    _add_common_options(transactions)
    _add_load_options(transactions, gateway=False)
    anchors = kinds.add_parser("anchors", help="anchor Merkle roots through the gateway")
    _add_common_options(anchors)
    _add_load_options(anchors, modes=False)

    _add_common_options(
        kinds.add_parser("ranked", help="measure how soon secret ranked ballots are counted, and other votes meanwhile")
    )

    catch_up = kinds.add_parser(
        "catch-up", help="measure how long a validator with an empty database takes to reach the head"
    )
    _add_common_options(catch_up)
    catch_up.add_argument("--of", choices=("ballots", "transactions"), default="ballots", help="default: ballots")
    growth = kinds.add_parser("growth", help="measure CPU, disk, memory and start-up time as one election grows")
    _add_common_options(growth)
    growth.add_argument(
        "--ballot-bytes", type=int, default=150, metavar="N", help="size of a packed record, with its 75-byte header"
    )
    _add_age_options(kinds.add_parser("age", help="measure a network when it is new, and again when it is old"))


def _add_age_options(parser: argparse.ArgumentParser) -> None:
    _add_common_options(parser, records=False)
    parser.add_argument(
        "--blocks", type=int, default=age.BLOCKS, metavar="N", help=f"blocks to add (default: {age.BLOCKS})"
    )
    parser.add_argument(
        "--elections", type=int, default=age.ELECTIONS, metavar="N", help=f"elections to add (default: {age.ELECTIONS})"
    )
    parser.add_argument("--evm", action="store_true", help="enable Solidity contracts")


def _add_common_options(parser: argparse.ArgumentParser, *, records: bool = True) -> None:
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
        "--port", type=int, metavar="PORT", help="first of 20 ports; choose them below 32768 (default: any free range)"
    )


def _add_load_options(parser: argparse.ArgumentParser, *, modes: bool = True, gateway: bool = True) -> None:
    if modes:
        parser.add_argument("--mode", choices=("single", "batch"), default="single", help="default: single")
        parser.add_argument("--batch", type=int, metavar="N", help="records per request in --mode batch")
    parser.add_argument("--clients", type=int, metavar="N", help="the number of connections")
    parser.add_argument(
        "--rate",
        type=float,
        metavar="R",
        help="send R records per second on a fixed schedule (an open loop). Latency is measured from the time at which "
        "a record was due to be sent",
    )
    parser.add_argument("--in-flight", type=int, default=10_000, metavar="N", help="limit on pending records")
    if gateway:
        parser.add_argument(
            "--kill-at", type=float, metavar="SHARE", help="kill a validator once this fraction of records is final"
        )
        parser.add_argument("--hang", action="store_true", help="with --kill-at: suspend instead of killing")
        parser.add_argument("--gateway", metavar="URL", help="the gateway of an already running network")
    parser.add_argument("--rpc", metavar="URL", action="append", default=[], help="each running validator's JSON-RPC")


def run(options: argparse.Namespace) -> int:
    """Run the benchmark and show its figures. Returns exit code 1 if a run fails its checks, else 0."""
    check(options)
    if options.plot is not None:
        require_library()
    console = Console(highlight=False, stderr=options.json)
    where = report.describe_machine(options.scratch)
    if options.kind == "age":
        summary = report.document(uvloop.run(run_age(options, console)), where)
        age.show(console, summary["median"])
    elif options.kind in CHAIN_BENCHMARKS:
        summary = report.document(uvloop.run(run_chain_benchmark(options, console)), where)
        show, plot = CHAIN_BENCHMARKS[options.kind]
        show(console, summary["median"])
        if options.plot is not None:
            with writing_output(options.plot) as file:
                file.write(plot(summary["runs"][-1]))
    else:
        runs = uvloop.run(run_loads(options, console))
        summary = report.document([(one.figures, one.problems) for one in runs], where)
        report.show(console, summary)
        if options.plot is not None:
            with writing_output(options.plot) as file:
                file.write(report.plot(runs[-1]))
    report.show_checks(console, summary)
    if options.json:
        print(json.dumps(summary, indent=1))
    return 1 if any(one["problems"] for one in summary["runs"]) else 0


def check(options: argparse.Namespace) -> None:
    """Raise CommandError if an option is out of range or conflicts with another option."""
    bounds: list[tuple[str, float | None, float, float]] = [
        ("count", options.count, *((BALLOTS_MIN, ranked.COUNT) if options.kind == "ranked" else (1, COUNT_MAX))),
        ("blocks", options.blocks, 1, COUNT_MAX),
        ("elections", options.elections, age.NEW_ELECTIONS, age.ELECTIONS_MAX),
        ("runs", options.runs, 1, RUNS_MAX),
        ("clients", options.clients, 1, CLIENTS_MAX),
        ("rate", options.rate, 0.1, 1e6),
        ("in-flight", options.in_flight, 1, COUNT_MAX),
        ("batch", options.batch, 1, BATCH_MAX),
        ("kill-at", options.kill_at, 0.01, 0.99),
        ("ballot-bytes", options.ballot_bytes, 76, 4_000),
        ("block-interval-ms", options.block_interval_ms, 1, 60_000),
    ]
    for name, value, least, most in bounds:
        if value is not None and not least <= value <= most:
            raise CommandError(f"--{name} {value:g}: must be from {least:g} to {most:g}")
    if options.scratch is not None and not options.scratch.is_dir():
        raise CommandError(f"--scratch {options.scratch}: there is no such folder")
    is_given = bool(options.rpc or options.gateway)
    if options.form is not None and options.ballots != "secret":
        raise CommandError("--form needs --kind secret")
    if options.hang and options.kill_at is None:
        raise CommandError("--hang needs --kill-at, which says when to suspend the validator")
    if is_given and options.kill_at:
        raise CommandError("--kill-at works only on a network that the benchmark starts: omit --gateway and --rpc")
    if is_given and not (options.rpc and (options.kind == "transactions" or options.gateway)):
        raise CommandError("to measure a running network, pass --gateway and one --rpc for each validator")


def _testbed(options: argparse.Namespace) -> AbstractAsyncContextManager[Testbed]:
    if options.rpc:
        return existing_network(options.gateway or "", options.rpc)
    return fresh_network(
        folder=options.scratch,
        validators=options.validators,
        block_interval_ms=options.block_interval_ms,
        first_port=options.port,
        has_gateway=options.kind not in ("catch-up", "growth"),
        evm=EvmSettings() if options.evm else None,
    )


async def _repeat(
    run_once: Callable[[Testbed], Awaitable[Result]], options: argparse.Namespace, console: Console
) -> list[Result]:
    """Run a benchmark --runs times, and return the result of each run."""
    runs = []
    for number in range(options.runs):
        with console.status(f"run {number + 1} of {options.runs} …"):
            async with _testbed(options) as bed:
                runs.append(await run_once(bed))
    return runs


async def run_loads(options: argparse.Namespace, console: Console) -> list[Run]:
    """Run the votes, transactions or anchors benchmark, and return the result of each run."""
    kind = "secret votes" if options.ballots == "secret" else options.kind
    clients, count = SIZES[kind, options.mode]
    clients, count = options.clients or clients, options.count or count
    reserve_files(clients)
    # Voting clients wait until their ballots are final, so they need no limit on pending records.
    in_flight = None if options.kind == "votes" else options.in_flight
    pace = SendingPace(clients, options.rate, in_flight, options.kill_at, options.hang)

    async def run_once(bed: Testbed) -> Run:
        work = await workload_of(
            bed, kind, options.mode, count=count, clients=clients, batch=options.batch, form=options.form
        )
        return await measure(bed, work, pace)

    return await _repeat(run_once, options, console)


async def run_age(options: argparse.Namespace, console: Console) -> list[tuple[dict[str, Any], list[str]]]:
    """Run the benchmark of an old network, and return the result of each run."""
    if options.validators < 3:
        raise CommandError(f"--validators {options.validators}: must be at least 3, since one is stopped and wiped")
    runs = []
    for number in range(1, options.runs + 1):
        with console.status(f"run {number} of {options.runs} …") as status:

            def say(what: str, number: int = number) -> None:
                status.update(f"run {number} of {options.runs}: {what} …")

            async with _testbed(options) as bed:
                runs.append(await age.run(bed, options.blocks, options.elections, say))
    return runs


async def run_chain_benchmark(options: argparse.Namespace, console: Console) -> list[tuple[dict[str, Any], list[str]]]:
    """Run the catch-up, growth or ranked benchmark, and return the result of each run."""
    reserve_files(ranked.OTHER_CLIENTS if options.kind == "ranked" else 0)
    if options.kind == "ranked":
        run_once = partial(ranked.run, count=options.count or ranked.COUNT)
    elif options.kind == "growth":
        run_once = partial(growth.run, count=options.count or growth.COUNT, ballot_bytes=options.ballot_bytes)
    else:
        run_once = partial(catchup.run, kind=options.of, count=options.count or catchup.COUNTS[options.of])
    return await _repeat(run_once, options, console)
