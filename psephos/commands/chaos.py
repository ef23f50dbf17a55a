"""`psephos chaos`: injects faults into a running network under load, and checks that its guarantees hold."""

import argparse
import contextlib
import json
import secrets
import time
from collections.abc import Sequence
from dataclasses import replace

import uvloop
from rich.console import Console

from chain.errors import CommandError
from chain.signing import SigningKey
from cluster.chaos import report as chaosreport
from cluster.chaos.attacks.admission import admitted
from cluster.chaos.attacks.attacker import Attackers
from cluster.chaos.attacks.catalogue import BALLOTS, OBSERVER, TOGETHER, parse_attacks
from cluster.chaos.attacks.runner import AttackRunner
from cluster.chaos.attacks.target import attack_target_of
from cluster.chaos.chaos import Chaos
from cluster.chaos.faults import KINDS, draw_plan, parse_kinds
from cluster.chaos.injector import Injector
from cluster.chaos.load import Load
from cluster.chaos.report import RunResult
from cluster.compose import ComposeProject
from cluster.creation import KEY_FILES
from cluster.network import LOCAL
from cluster.processes import ProcessTable
from psephos.helpers.output import add_json
from psephos.helpers.target import add_target, open_target
from serving.keyfiles import load_key

FAULTS = ",".join(KINDS)
RATE, CLIENTS = 40.0, 8
ATTACKED_RATE, ATTACKED_CLIENTS = 50.0, 48  # more clients, because each one waits for finality
ATTACKED_WAITS_S = (10,)  # clients wait for finality, so that every ballot's latency is measured
FAULTS_SHARE = 0.85  # faults stop after this fraction of the run; the load continues to the end
EXAMPLES = ("psephos chaos --duration 60 --seed 7", "psephos chaos --attack all")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Injects random faults while votes arrive, then kills all processes and checks every node's data. Each "
        "acknowledged ballot must be stored exactly once, refused ballots must be absent, and tallies must never have "
        "decreased. After the checks, the command restarts the processes and writes a history, a report and a chart "
        "to D/chaos. It exits with 1 if a check fails. With --attack, no process is killed; instead, attackers on this "
        "machine flood the network."
    )
    add_target(parser)
    parser.add_argument("--duration", type=float, default=120.0, metavar="S", help="seconds of load (default: 120)")
    parser.add_argument("--seed", type=int, metavar="N", help="seed for the faults (default: a random seed, printed)")
    parser.add_argument("--faults", default=FAULTS, metavar="LIST", help=f"the kinds of faults (default: {FAULTS})")
    parser.add_argument("--every", type=float, default=4.0, metavar="S", help="seconds between faults (default: 4)")
    parser.add_argument("--rate", type=float, metavar="N", help="records per second (default: 40, or 50 with --attack)")
    parser.add_argument("--clients", type=int, metavar="N", help="parallel clients (default: 8, or 48 with --attack)")
    parser.add_argument(
        "--revote",
        action="store_true",
        help="let voters vote again at any gateway, replay old journals, and check that the last ballot counts",
    )
    parser.add_argument(
        "--attack",
        metavar="LIST",
        help="run attacks instead of faults: `all`, or a comma-separated list of names from docs/OPERATIONS.md. "
        "The attacks run one by one, and then all at once. --duration is the total time",
    )
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Run the faults or attacks. Returns exit code 0 if all checks pass, else 1."""
    for name, value, least in (
        ("duration", options.duration, 5),
        ("rate", options.rate, 0.1),
        ("every", options.every, 0.1),
    ):
        if value is not None and value < least:
            raise CommandError(f"--{name} {value:g}: must be at least {least:g}")
    if options.clients is not None and not 1 <= options.clients <= 200:
        raise CommandError(f"--clients {options.clients}: must be from 1 to 200")
    console = Console(highlight=False, stderr=options.json)
    network, table = open_target(options)
    if isinstance(table, ComposeProject):
        table.check_fixed_ports(network)
    remote = [process.name for process in network if process.host != LOCAL]
    if remote:
        raise CommandError(f"{remote[0]} is on another host: chaos needs all processes on this machine")
    seed = secrets.randbelow(1 << 32) if options.seed is None else options.seed
    kinds, names = parse_kinds(options.faults), parse_attacks(options.attack) if options.attack else ()
    # Two runs at once would blame the network for each other's faults.
    with table.locked("chaos.lock", f"another `psephos chaos` runs on {table.data_dir}"):
        chaos = Chaos(network, table, console)
        result = _run_attacks(chaos, options, seed, names) if names else _run_faults(chaos, options, seed, kinds)
        folder = table.data_dir / "chaos" / f"{time.strftime('%Y%m%d-%H%M%S')}-seed-{seed}"
        report = chaosreport.make(result, network)
        chaosreport.write(folder, result, network, report)
        chaosreport.show(console, report, folder)
    if options.json:
        print(json.dumps(report))
    return 1 if report["violations_count"] else 0


def _run_faults(chaos: Chaos, options: argparse.Namespace, seed: int, kinds: Sequence[str]) -> RunResult:
    """Cause random faults under load."""
    plan = draw_plan(seed, options.duration * FAULTS_SHARE, kinds, chaos.network, every_s=options.every)
    chaos.print_progress(f"chaos: seed {seed}, {options.duration:g} s, {len(plan)} faults")
    work = chaos.run(
        lambda injector, _: injector.run(plan),
        seed=seed,
        duration_s=options.duration,
        rate=options.rate or RATE,
        clients=options.clients or CLIENTS,
        revote=options.revote,
    )
    return uvloop.run(work)


def _run_attacks(chaos: Chaos, options: argparse.Namespace, seed: int, names: Sequence[str]) -> RunResult:
    """Run attacks under load."""
    if not isinstance(chaos.table, ProcessTable):
        raise CommandError(
            "--attack does not work with --compose: Docker hides the attackers' addresses and the p2p ports"
        )
    key = SigningKey(secrets.token_bytes(32))
    target = attack_target_of(chaos.network, chaos.genesis, key.secret)
    if BALLOTS in names:
        folder = chaos.table.folder(chaos.network.of_kind("validator")[0])
        target = replace(target, validator=load_key(folder / KEY_FILES["validator"]).secret)
    chaos.print_progress(f"chaos: seed {seed}, {options.duration:g} s, attacks: {', '.join(names)}")
    with contextlib.ExitStack() as stack:
        if OBSERVER in names:
            chaos.print_progress("the validators restart, one after the other, to admit the attacking observer …")
            stack.enter_context(admitted(key.address, chaos.network, chaos.table))
        runner = AttackRunner(
            Attackers(target), names, options.attack != TOGETHER, options.duration, chaos.print_progress
        )

        async def disturb(_: Injector, load: Load) -> None:
            await runner.run(load)
            stack.close()  # revoke the observer's admission; each validator applies this at its next restart

        work = chaos.run(
            disturb,
            seed=seed,
            duration_s=options.duration,
            rate=options.rate or ATTACKED_RATE,
            clients=options.clients or ATTACKED_CLIENTS,
            waits_s=ATTACKED_WAITS_S,
            revote=options.revote,
        )
        result = uvloop.run(work)
    result.phases = runner.phases
    return result
