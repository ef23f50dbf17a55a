"""`psephos bench`: runs a benchmark one or more times, each time on a new network, and shows the medians."""

import argparse
from contextlib import AbstractAsyncContextManager
from functools import partial

import uvloop
from rich.console import Console

from chain.errors import CommandError
from cluster.console import make_console
from laboratory.bench import reads, report, through_client
from laboratory.bench.run import Run, SendingPace, measure, reserve_files
from laboratory.bench.secretvotes import FORMS
from laboratory.bench.testbed import Testbed, existing_network, fresh_network
from laboratory.bench.workloads import SIZES, workload_of
from psephos.helpers import benchmarks
from psephos.helpers.benchmarks import COUNT_MAX, add_common_options, check_range

BATCH_MAX = 1_000
CLIENTS_MAX = 8_192
CALLERS = 512  # with --through, the default is at most this many threads or tasks
DESCRIPTION = """\
Starts a new network of real processes in a temporary folder. All records are signed before timing begins. A record is
counted when it is final on all validators. At the end, the command checks the results; it exits with 1 if a check
fails.
"""
EXAMPLES = (
    "psephos bench votes --mode batch",
    "psephos bench votes --through tasks --clients 512",
    "psephos bench votes --kind secret --count 2000",
    "psephos bench transactions --runs 3",
    "psephos bench anchors --rate 200",
    "psephos bench reads",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = DESCRIPTION
    # Defaults for the options that a kind of benchmark does not have.
    parser.set_defaults(batch=None, kill_at=None, hang=False, gateway=None, mode="single", ballots="open", form=None)
    parser.set_defaults(through=None)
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
    votes.add_argument(
        "--through",
        choices=through_client.WAYS,
        help="call psephos-client in threads or in tasks, as many as --clients, as a backend does. "
        "Its CPU time is in the row `client` (default: a lean load generator sends prepared requests)",
    )
    add_common_options(votes)
    _add_load_options(votes)
    transactions = kinds.add_parser("transactions", help="send Ethereum transfers over JSON-RPC")
    add_common_options(transactions)
    _add_load_options(transactions, gateway=False)
    anchors = kinds.add_parser("anchors", help="anchor Merkle roots through the gateway")
    add_common_options(anchors)
    _add_load_options(anchors, modes=False)
    _add_read_options(
        kinds.add_parser("reads", help="read receipts, statuses, anchors and results at a second gateway")
    )


def _add_read_options(parser: argparse.ArgumentParser) -> None:
    add_common_options(parser, records=False)
    parser.add_argument(
        "--count",
        type=int,
        default=reads.COUNT,
        metavar="N",
        help=f"batched votes to read once (default: {reads.COUNT})",
    )
    parser.add_argument(
        "--clients",
        type=int,
        default=reads.CLIENTS,
        metavar="N",
        help=f"the number of connections (default: {reads.CLIENTS})",
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=reads.SECONDS,
        metavar="S",
        help=f"the time for each kind of repeated read (default: {reads.SECONDS:g})",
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
    if options.kind == "reads":
        return _run_reads(options)
    check(options)
    console = make_console(stderr=options.json)
    machine = report.describe_machine(options.scratch)
    runs = uvloop.run(run_loads(options, console))
    summary = report.document([(one.figures, one.problems) for one in runs], machine)
    report.show(console, summary)
    benchmarks.write_picture(options, partial(report.plot, runs[-1]))
    return benchmarks.finish(summary, options, console)


def _run_reads(options: argparse.Namespace) -> int:
    benchmarks.check_common_options(options)
    check_range("--clients", options.clients, 1, CLIENTS_MAX)
    check_range("--seconds", options.seconds, 0.01, 3_600)
    reserve_files(options.clients)
    console = make_console(stderr=options.json)
    machine = report.describe_machine(options.scratch)
    run_once = partial(reads.measure, count=options.count, clients=options.clients, seconds=options.seconds)
    new_testbed = partial(fresh_network, gateways=2, **benchmarks.network_settings(options))
    summary = report.document(uvloop.run(benchmarks.repeat(run_once, new_testbed, options.runs, console)), machine)
    reads.show(console, summary["median"])
    return benchmarks.finish(summary, options, console)


def check(options: argparse.Namespace) -> None:
    """Raise CommandError if an option is out of range or conflicts with another option."""
    benchmarks.check_common_options(options)
    check_range("--clients", options.clients, 1, CLIENTS_MAX)
    check_range("--rate", options.rate, 0.1, 1e6)
    check_range("--in-flight", options.in_flight, 1, COUNT_MAX)
    check_range("--batch", options.batch, 1, BATCH_MAX)
    check_range("--kill-at", options.kill_at, 0.01, 0.99)
    is_given = bool(options.rpc or options.gateway)
    if options.form is not None and options.ballots != "secret":
        raise CommandError("--form needs --kind secret")
    if options.through is not None:
        if options.rate is not None:
            raise CommandError("--through sends each vote when a caller is free: omit --rate")
        through_client.require_client()
    if options.hang and options.kill_at is None:
        raise CommandError("--hang needs --kill-at, which says when to suspend the validator")
    if is_given and options.kill_at:
        raise CommandError("--kill-at works only on a network that the benchmark starts: omit --gateway and --rpc")
    if is_given and not (options.rpc and (options.kind == "transactions" or options.gateway)):
        raise CommandError("to measure a running network, pass --gateway and one --rpc for each validator")


def _testbed(options: argparse.Namespace) -> AbstractAsyncContextManager[Testbed]:
    if options.rpc:
        return existing_network(options.gateway or "", options.rpc)
    return fresh_network(**benchmarks.network_settings(options))


async def run_loads(options: argparse.Namespace, console: Console) -> list[Run]:
    """Run the votes, transactions or anchors benchmark, and return the result of each run."""
    kind = "secret votes" if options.ballots == "secret" else options.kind
    clients, count = SIZES[kind, options.mode]
    if options.through is not None:
        clients = min(clients, CALLERS)
    clients = options.clients or clients
    count = options.count or count
    reserve_files(clients)
    # Voting clients wait until their ballots are final, so they need no limit on pending records.
    in_flight = None if options.kind == "votes" else options.in_flight
    pace = SendingPace(clients, options.rate, in_flight, options.kill_at, options.hang, options.through)

    async def run_once(bed: Testbed) -> Run:
        work = await workload_of(
            bed, kind, options.mode, count=count, clients=clients, batch=options.batch, form=options.form
        )
        return await measure(bed, work, pace)

    return await benchmarks.repeat(run_once, partial(_testbed, options), options.runs, console)
