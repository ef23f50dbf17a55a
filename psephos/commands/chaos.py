"""`psephos chaos`: injects faults into a running network under load, and checks that its guarantees hold."""

import argparse
import asyncio
import contextlib
import json
import os
import secrets
import shlex
from collections.abc import Coroutine, Sequence
from dataclasses import replace
from pathlib import Path
from typing import cast

import uvloop
from rich.console import Console

from chain.errors import CommandError
from chain.signing import SigningKey
from cluster.compose import ComposeProject
from cluster.console import make_console
from cluster.creation import KEY_FILES
from cluster.network import LOCAL, NODES, NetworkLayout
from cluster.processes import ProcessTable
from laboratory import folder, report
from laboratory.bench.overload import Watched
from laboratory.bench.run import reserve_files
from laboratory.chaos.attacks import retries, verdict
from laboratory.chaos.attacks.admission import admitted
from laboratory.chaos.attacks.attacker import Attackers
from laboratory.chaos.attacks.catalogue import BALLOTS, OBSERVER, RETRIES, TOGETHER, parse_attacks
from laboratory.chaos.attacks.runner import AttackRunner
from laboratory.chaos.attacks.target import attack_target_of, random_source_address
from laboratory.chaos.chaos import SCOPES, Chaos
from laboratory.chaos.faults import GENERATORS, generate_faults, parse_kinds
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import Load
from laboratory.chaos.record import ChaosRecord
from laboratory.plan import Plan
from laboratory.planfile import PlanError, check_names, read_plan
from psephos.helpers.gatewayclient import read_api_key
from psephos.helpers.output import add_json
from psephos.helpers.target import add_target, open_target
from serving.disk.keyfiles import load_key
from serving.experiments.link_faults import LINK_KINDS
from serving.process.interrupts import ECHO_S, end_at_next_signal
from serving.process.outputs import drop_refused_output
from serving.text.plural import counted

DURATION_S = 120.0
EVERY_S = 4.0
CLIENTS = 8
ATTACKED_RATE = 50.0
ATTACKED_CLIENTS = 48  # more clients, because each one waits for finality
ATTACKED_WAITS_S = (10,)  # clients wait for finality, so that every ballot's latency is measured
FAULTS_SHARE = 0.85  # faults stop after this fraction of the run; the load continues to the end
COMPOSE_SETTINGS = ("COMPOSE_PROJECT_NAME", "COMPOSE_FILE", "COMPOSE_PROFILES")
FOREGROUND = (
    "At its end, chaos kills all containers at once, and starts them again. A `docker compose up` in the foreground "
    "will end then; the containers go on without it, and `docker compose logs --follow` shows their output."
)
EXAMPLES = ("psephos chaos --plan dead-proposer", "psephos chaos --duration 60 --seed 7", "psephos chaos --attack all")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Plays a plan of faults (docs/reference/plans.md), or generates one, while votes arrive. "
        "Then it kills all processes "
        "and checks every node's data. Each acknowledged ballot must be stored exactly once, refused ballots must be "
        "absent, and tallies must never have decreased. After the checks, the command restarts the processes and "
        "writes a report. With --attack, attackers on this machine flood the network instead. Exit code 0: every "
        "promise was kept; 1: one was broken; 2: the plan cannot be played, or an API key is missing; 130 or 143: "
        "it was interrupted, and has healed the network."
    )
    add_target(parser)
    parser.add_argument(
        "--plan", metavar="FILE", help="a plan in TOML, or dead-proposer, lost-site, slow-link, split, thin-links"
    )
    parser.add_argument(
        "--out",
        type=Path,
        metavar="DIR",
        help="the folder for plan.toml, history.jsonl, report.json and report.html (default: D/chaos)",
    )
    parser.add_argument("--duration", type=float, metavar="S", help="seconds of load (default: 120)")
    parser.add_argument("--seed", type=int, metavar="N", help="seed for the faults (default: a random seed, printed)")
    parser.add_argument("--faults", metavar="LIST", help=f"the faults to generate (default: {','.join(GENERATORS)})")
    parser.add_argument("--every", type=float, metavar="S", help="seconds between faults (default: 4)")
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
        help="run attacks instead of faults: `all`, or a comma-separated list of names from docs/guides/attacks.md. "
        "The attacks run one by one, and then all at once. --duration is the total time. `retries` runs only alone: "
        "400 honest clients overload the gateway for --duration (at least, and by default, 20 s)",
    )
    parser.add_argument("--api-key-file", type=Path, metavar="F", help=f"file with an API key of the {SCOPES}")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Run the faults or attacks. Returns 0 if all checks pass, else 1. Raises KeyboardInterrupt, too."""
    _check_options(options)
    console = make_console(stderr=options.json)
    given = None if options.plan is None else read_plan(options.plan, "chaos")
    network, table = open_target(options)
    if isinstance(table, ComposeProject):
        table.check_fixed_ports(network)
    remote = [process.name for process in network if process.host != LOCAL]
    if remote:
        raise CommandError(f"{remote[0]} is on another host: chaos needs all processes on this machine")
    seed = secrets.randbelow(1 << 32) if options.seed is None else options.seed
    names = parse_attacks(options.attack) if options.attack else ()
    if RETRIES in names:
        options.duration = max(options.duration or 0, retries.SECONDS)
    plan = given or _generate_plan(options, seed, network)
    plan.seed = seed
    plan.rate = options.rate or plan.rate
    _check(plan, network)
    out = options.out or table.data_dir / "chaos"
    # Two runs at once would blame the network for each other's faults.
    with table.locked("chaos.lock", f"another `psephos chaos` runs on {table.data_dir}"):
        chaos = Chaos(network, table, console, read_api_key(options.api_key_file))
        chaos.check_access()
        plan.validators = len(network.of_kind("validator"))  # so that `sim` plays the written plan at this size
        folder.begin(out, plan, options.plan)
        if options.compose:
            chaos.print_progress(FOREGROUND)
        try:
            if RETRIES in names:
                _run_retries(chaos, options, plan)
            elif names:
                _run_attacks(chaos, options, plan, names)
            else:
                _run_faults(chaos, options, plan)
        finally:
            if chaos.record is not None:  # also after Ctrl-C or an error: it is the evidence
                document = folder.finish(out, chaos.record, _replay(options, plan, out))
                _show_attacks(console, names, document["attacks"])
                report.show(console, document, out)
                if options.json:
                    print(json.dumps(document))
    return 1 if document["violations_count"] else 0


def _check_options(options: argparse.Namespace) -> None:
    """Raise CommandError or PlanError if an option is out of range, or does not go with another."""
    for name, value, least in (
        ("duration", options.duration, 5),
        ("rate", options.rate, 0.1),
        ("every", options.every, 0.1),
    ):
        if value is not None and value < least:
            raise CommandError(f"--{name} {value:g}: must be at least {least:g}")
    if options.clients is not None and not 1 <= options.clients <= 200:
        raise CommandError(f"--clients {options.clients}: must be from 1 to 200")
    if options.attack and options.compose:
        raise CommandError(
            "--attack does not work with --compose: Docker hides the attackers' addresses and the p2p ports"
        )
    if options.plan is not None and {options.duration, options.faults, options.every, options.attack} != {None}:
        raise PlanError("--duration, --faults, --every and --attack do not go with --plan: edit the plan instead")


def _show_attacks(console: Console, names: Sequence[str], rows: Sequence[verdict.Row]) -> None:
    """Print the report's rows on attacks. The retry storm has a table of its own."""
    if RETRIES not in names:
        verdict.show(console, rows)
    elif rows:
        retries.show(console, rows[-1])


def _replay(options: argparse.Namespace, plan: Plan, out: Path) -> str:
    """The command line that plays this run again. It names the file of an API key, and never the key."""
    words: list[object] = ["chaos", "--compose"] if options.compose else ["chaos", "--data-dir", options.data_dir]
    if options.attack:
        words += ["--attack", options.attack, "--duration", plan.duration_s]
    else:
        words += ["--plan", out / folder.PLAN]
    words += ["--seed", plan.seed]
    for name in ("rate", "clients", "api_key_file", "out"):
        if (value := getattr(options, name)) is not None:
            words += [f"--{name.replace('_', '-')}", value]
    if options.revote:
        words.append("--revote")
    line = folder.command_line(*words)
    if options.compose:  # these choose the project
        settings = [f"{name}={shlex.quote(os.environ[name])}" for name in COMPOSE_SETTINGS if name in os.environ]
        return " ".join([*settings, line])
    return line


async def _heal_if_cancelled(chaos: Chaos, work: Coroutine[None, None, ChaosRecord]) -> None:
    """Await a run. The first signal cancels it, so that it heals the network; the second ends this process."""
    drop_refused_output()  # the end of a `| head`, or of a `| tee` by Ctrl-C, must not leave the faults in force
    task = asyncio.create_task(work)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        asyncio.get_running_loop().call_later(ECHO_S, end_at_next_signal)
        chaos.print_progress(
            "interrupted: healing the network, and writing the report. A second signal ends this at once"
        )
        task.cancel()
        await task
        raise


def _generate_plan(options: argparse.Namespace, seed: int, network: NetworkLayout) -> Plan:
    """A random plan; for attacks, one without faults. Only a development network's links can be disturbed."""
    possible = [name for name in GENERATORS if network.dev or name not in LINK_KINDS]
    kinds = possible if options.faults is None else parse_kinds(options.faults)
    plan = Plan(seed=seed, duration_s=options.duration or DURATION_S)
    if not options.attack:
        every_s = options.every or EVERY_S
        plan.faults = generate_faults(seed, plan.duration_s * FAULTS_SHARE, kinds, network, every_s=every_s)
    return plan


def _check(plan: Plan, network: NetworkLayout) -> None:
    """Raise PlanError unless this network can play the plan."""
    nodes = [process.name for process in network.of_kind(*NODES)]
    bootnodes = [process.name for process in network.of_kind("bootnode")]
    check_names(plan, "chaos", nodes, [gateway.name for gateway in network.of_kind("gateway")], bootnodes)
    if not network.dev and (asked := ["delay_ms"] * bool(plan.delay_ms) + sorted(plan.kinds & {*LINK_KINDS})):
        raise PlanError(
            f"{', '.join(asked)}: only the links of a development network can be cut or delayed; "
            "on this one, expected kill, pause, blackout or restart"
        )


def _run_faults(chaos: Chaos, options: argparse.Namespace, plan: Plan) -> None:
    """Cause the plan's faults under load."""
    chaos.print_progress(f"chaos: seed {plan.seed}, {plan.duration_s:g} s, {counted(len(plan.faults), 'fault')}")
    work = chaos.run(
        lambda injector, _: injector.play(plan), plan, clients=options.clients or CLIENTS, revote=options.revote
    )
    uvloop.run(_heal_if_cancelled(chaos, work))


def _run_retries(chaos: Chaos, options: argparse.Namespace, plan: Plan) -> None:
    """Overload the first gateway, beside the usual load."""
    table = cast(ProcessTable, chaos.table)  # `run` has refused --compose
    attack_target_of(chaos.network, chaos.genesis, b"")  # refuses addresses other than loopback
    clients = options.clients or ATTACKED_CLIENTS
    reserve_files(retries.CLIENTS + clients)
    process = chaos.network.of_kind("gateway")[0]
    if (identity := table.alive(process.name)) is None:
        raise CommandError(f"{process.name} does not run")
    metrics_url = table.places(process)["metrics"] or ""
    gateway = Watched(process.url, identity.pid, metrics_url, random_source_address(), chaos.api_key, 2 * clients)
    attack = retries.Retries(gateway, plan.duration_s, chaos.print_progress)
    chaos.print_progress(f"chaos: seed {plan.seed}, {plan.duration_s:g} s, attacks: {RETRIES}")

    async def disturb(_: Injector, load: Load) -> None:
        await attack.run(load)
        if chaos.record is not None:
            chaos.record.other_election = attack.election

    played = replace(plan, rate=plan.rate or ATTACKED_RATE)
    work = chaos.run(disturb, played, clients=clients, waits_s=ATTACKED_WAITS_S, revote=options.revote)
    uvloop.run(_heal_if_cancelled(chaos, work))
    if chaos.record is not None and attack.election is not None:
        chaos.record.judge_retries(attack, chaos.election_key(attack.election))


def _run_attacks(chaos: Chaos, options: argparse.Namespace, plan: Plan, names: Sequence[str]) -> None:
    """Run attacks under load."""
    table = cast(ProcessTable, chaos.table)  # `run` has refused --compose
    key = SigningKey(secrets.token_bytes(32))
    target = attack_target_of(chaos.network, chaos.genesis, key.secret)
    if BALLOTS in names:
        home = table.folder(chaos.network.of_kind("validator")[0])
        target = replace(target, validator=load_key(home / KEY_FILES["validator"]).secret)
    chaos.print_progress(f"chaos: seed {plan.seed}, {plan.duration_s:g} s, attacks: {', '.join(names)}")
    with contextlib.ExitStack() as stack:
        if OBSERVER in names:
            chaos.print_progress("the validators restart, one after the other, to admit the attacking observer …")
            stack.enter_context(admitted(key.address, chaos.network, table))
        runner = AttackRunner(
            Attackers(target), names, options.attack != TOGETHER, plan.duration_s, chaos.print_progress
        )

        async def disturb(_: Injector, load: Load) -> None:
            await runner.run(load)
            stack.close()  # revoke the observer's admission; each validator applies this at its next restart

        work = chaos.run(
            disturb,
            replace(plan, rate=plan.rate or ATTACKED_RATE),
            clients=options.clients or ATTACKED_CLIENTS,
            waits_s=ATTACKED_WAITS_S,
            revote=options.revote,
        )
        try:
            uvloop.run(_heal_if_cancelled(chaos, work))
        finally:
            if chaos.record is not None:
                chaos.record.judge_attacks(runner.phases)
                if runner.under_way:
                    chaos.record.notes.append(f"The attack `{runner.under_way}` was cut short, and is not judged.")
