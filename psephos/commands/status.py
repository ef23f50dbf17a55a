"""`psephos status`: shows the state of each process, once or continuously in a terminal."""

import argparse
import json
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from chain.errors import CommandError
from cluster import view
from cluster.console import make_console
from cluster.control import Control, State
from cluster.fault_injection import LinkFault
from cluster.findings import Finding, list_findings, list_unreachable, lost_validators
from cluster.network import COMMANDS, NetworkLayout, Process
from cluster.probe import REMOTE_TIMEOUT_S, TIMEOUT_S, Health, Prober, can_sign
from cluster.processes import SUPERVISOR, ProcessTable
from cluster.survey import Survey, process_at
from psephos.helpers.output import add_json, print_data
from psephos.helpers.target import add_target, find_configs, open_target
from serving.monitoring.conditions import Code, Condition
from serving.text.urls import without_password

Row = dict[str, object]
_NUMBERS = ("height", "behind", "blocks/s", "round", "peers", "mempool", "ballots", "ballots/s", "anchors", "pid")
_QUORUM = {
    True: [],
    False: ["✗ no quorum: too few validators are ready, so the chain waits"],
    None: ["? quorum unknown: too few processes respond to tell. Run `psephos status` on the validators' hosts"],
}
EXAMPLES = ("psephos status", "psephos status --json", "psephos status --compose", "psephos status --data-dir network")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Shows the state, address and height of each process, and below them what to fix, and how. --data-dir may "
        "also be the folder that `psephos genesis` wrote, or one process's own folder. Exit code 0: a quorum of the "
        "validators is ready; 1: there is no quorum, so no block can become final, or nobody can tell; "
        "also 1 if a gateway is at level 5, where it cannot store records."
    )
    add_target(parser)
    parser.add_argument(
        "--gateway",
        dest="more_gateways",
        action="append",
        default=[],
        metavar="URL",
        help="on other hosts, also ask this gateway, which was added or has moved; may be repeated",
    )
    parser.add_argument("--once", action="store_true", help="print once (the default if the output is not a terminal)")
    add_json(parser)
    parser.add_argument("--interval-s", type=float, default=1.0, metavar="S", help="time between updates (default: 1)")


@dataclass(frozen=True, slots=True)
class Report:
    """A network at one moment. `summary` is the line above the live table."""

    rows: list[Row]
    health: Mapping[str, Health]
    has_quorum: bool | None
    findings: list[Finding]
    advice: tuple[str, ...] = ()
    faults: tuple[LinkFault, ...] = ()
    summary: Text | str = ""

    def exit_code(self) -> int:
        """0 if there is a quorum, and no gateway says that it cannot store records. Otherwise 1."""
        return 0 if self.has_quorum and all(told.level != 5 for told in self.health.values()) else 1

    def notes(self) -> list[Text]:
        """The lines below the table."""
        lines = [*_QUORUM[self.has_quorum], *self.advice, *(f"! {finding}" for finding in self.findings)]
        return [Text(view.plain(line)) for line in lines]


def run(options: argparse.Namespace) -> int:
    """Show the processes of a network as a live table, as a table printed once, or as JSON."""
    if options.interval_s <= 0:
        raise CommandError(f"--interval-s {options.interval_s:g}: expected more than 0")
    folder, network, table, own = _open(options)
    supervisor = table.pid(SUPERVISOR) if table else None
    heading = f"{folder}: chain {network.chain_id}" + (f", supervised by pid {supervisor}" if supervisor else "")
    console = make_console()
    with closing(Prober(TIMEOUT_S if table else REMOTE_TIMEOUT_S)) as prober:
        look = partial(_look_here, network, table, prober) if table else partial(_look_around, network, own, prober)
        if not (options.once or options.json) and console.is_terminal:
            return _watch(look, heading, console, options.interval_s)
        report = look()
    if options.json:
        document = {
            "data_dir": str(folder),
            "chain_id": network.chain_id,
            "genesis_hash": network.genesis_hash,
            "supervisor": supervisor,
            "processes": report.rows,
            "has_quorum": report.has_quorum,
            "link_faults": [asdict(fault) for fault in report.faults],
            "advice": report.advice,
            "findings": [asdict(finding) for finding in report.findings],
        }
        print_data(json.dumps(document, indent=2))
    else:
        console.print(f"{heading}\n", soft_wrap=True)
        console.print(view.status_table(_brief(report.rows), folder if table else None))
        if notes := report.notes():
            console.print("", *notes, sep="\n", soft_wrap=True)
    return report.exit_code()


def _open(options: argparse.Namespace) -> tuple[Path, NetworkLayout, Control | None, list[Process]]:
    """The folder, its network, what runs that on this machine, and the processes to show, members or not."""
    own: list[Process] = []
    if not options.compose and (configs := find_configs(options.data_dir)):
        from psephos.helpers.own_processes import read_own  # the servers' settings are slow to load

        folder = next(iter(configs)).resolve().parent
        network, own = read_own(configs)
    else:
        network, table = open_target(options)
        folder = table.data_dir
        if not _is_run_by_others(network, table):
            if options.more_gateways:
                raise CommandError(f"--gateway is for a network on other hosts, but {folder} is run from here")
            return folder, network, table, own
    more = [process_at(without_password(url), "gateway", url) for url in options.more_gateways]
    for gateway in more:
        if not gateway.host:
            raise CommandError(f"--gateway {gateway.name}: expected a URL like https://vote.example")
    return folder, replace(network, processes=(*network, *more)), None, own + more


def _is_run_by_others(network: NetworkLayout, table: Control) -> bool:
    """Whether the processes are on other hosts, or were started by hand, so that only they can tell how they are."""
    if not isinstance(table, ProcessTable) or not table.is_down(network):
        return False
    if any(process.host != process.bind for process in network):
        return True
    with suppress(CommandError), closing(Prober()) as prober:
        table.check_original(network)
        return any(told.genesis_hash == network.genesis_hash for told in prober.ask(network).values())
    return False


def _look_here(network: NetworkLayout, table: Control, prober: Prober) -> Report:
    """Examine a network of `psephos up` or of compose."""
    states = {process.name: table.state(process.name) for process in network}
    survey = Survey(network, prober)
    survey.ask(process for process in network if states[process.name] in ("running", "paused"))
    rows = [
        _row(process, states[process.name], survey) | {"pid": table.pid(process.name), **table.places(process)}
        for process in network
    ]
    faults = table.link_faults()
    advice = (*table.advice(network), *(f"{fault}: {table.command_line('heal')} ends it" for fault in faults))
    has_quorum = can_sign(network, survey.health, faults)
    summary = view.status_line(network, survey.health, states)
    return Report(rows, survey.health, has_quorum, list_findings(survey), advice, tuple(faults), summary)


def _look_around(network: NetworkLayout, own: list[Process], prober: Prober) -> Report:
    """Examine a network only by asking its processes."""
    survey = Survey(network, prober)
    survey.explore(own)
    processes = sorted(survey.processes.values(), key=lambda one: (list(COMMANDS).index(one.kind), one.name))
    rows = [_row(one, "running" if survey.health_of(one).healthy else "unreachable", survey) for one in processes]
    return Report(rows, survey.health, survey.has_quorum(), [*list_unreachable(survey), *list_findings(survey)])


def _watch(look: Callable[[], Report], heading: str, console: Console, interval_s: float) -> int:
    """Redraw the table until Ctrl-C; the last table stays on the screen."""
    pace = GrowthRate()
    exit_code = 1
    hint = Text("Ctrl-C to leave; --once shows where each process is", style="dim")
    try:
        with Live(console=console, auto_refresh=False) as live:
            while True:
                began_s = time.monotonic()
                report = look()
                exit_code = report.exit_code()
                pace.note(report.health, began_s)
                table = live_table(_brief(report.rows), pace)
                notes = [Text(one.plain.replace(": `", ":\n`")) for one in report.notes()]  # keeps a command unwrapped
                live.update(Group(Text(heading), report.summary, "", table, "", *notes, hint), refresh=True)
                time.sleep(max(0.0, began_s + interval_s - time.monotonic()))
    except KeyboardInterrupt:
        return exit_code


class GrowthRate:
    """Computes how fast each node's height, ballot count and anchor count grow, from the last two samples."""

    def __init__(self) -> None:
        self._at_s: float | None = None
        self._last: dict[tuple[str, str], int] = {}
        self._per_s: dict[tuple[str, str], float] = {}

    def note(self, health: Mapping[str, Health], now_s: float) -> None:
        """Add a sample, taken at the monotonic time `now_s`."""
        passed_s = None if self._at_s is None else now_s - self._at_s
        self._at_s = now_s
        numbers = {
            (name, what): number
            for name, one in health.items()
            for what, number in (("height", one.height), ("ballots", one.ballots), ("anchors", one.anchors))
            if number is not None
        }
        self._per_s = {
            key: (number - self._last[key]) / passed_s
            for key, number in numbers.items()
            if passed_s and key in self._last
        }
        self._last = numbers

    def per_s(self, name: str, what: str) -> float | None:
        """The growth per second of a node's "height", "ballots" or "anchors"; None until there are two samples."""
        return self._per_s.get((name, what))


def live_table(rows: list[Row], pace: GrowthRate) -> Table:
    """The table of the live status, which fits into 100 columns."""
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for heading in ("name", "health"):
        table.add_column(heading, overflow="fold")
    for heading in _NUMBERS:
        table.add_column(heading, justify="right", no_wrap=True)
    best = max((height for row in rows if isinstance(height := row["height"], int)), default=0)
    for row in rows:
        name = str(row["name"])
        height = row["height"]
        is_well = row["ready"] and row["level"] in (None, 1)
        style = {"running": "green" if is_well else "yellow", "paused": "yellow"}.get(str(row["state"]), "red")
        behind = best - height if isinstance(height, int) else None
        numbers = [height, behind, pace.per_s(name, "height"), row["round"], row["peers"], row["mempool"]]
        numbers += [row["ballots"], pace.per_s(name, "ballots"), row["anchors"], row["pid"]]
        table.add_row(view.plain(name), Text(view.plain(row["health"]), style=style), *map(_cell, numbers))
    return table


def _cell(value: object) -> str:
    return "–" if value is None else f"{value:.1f}" if isinstance(value, float) else str(value)


def _brief(rows: list[Row]) -> list[Row]:
    """The rows for a table. What a responding process reports stands below that, and is left out here."""
    return [row | {"health": str(row["health"]).partition(":")[0]} if row["healthy"] else row for row in rows]


def _describe(process: Process, state: State, survey: Survey) -> str:
    health = survey.health_of(process)
    if state == "unreachable" and (witnesses := survey.reached_by(process)):
        return f"unreachable from here, but {witnesses[0]} reaches it"
    if not process.host and process.kind == "gateway":
        return "not asked: give its URL with --gateway"
    if state != "running":
        return state
    if not health.healthy:
        return f"unhealthy: {health.detail}"
    told = "ready" if health.ready else "not ready"
    told += "" if health.level is None else f", level {health.level}"
    detail = "; ".join(filter(None, (health.detail, *lost_validators(health))))
    return f"{told}: {detail}" if detail else told


def _row(process: Process, state: State, survey: Survey) -> Row:
    health = survey.health_of(process)
    lost = [Condition(Code.VALIDATOR_UNREACHABLE, message) for message in lost_validators(health)]
    conditions = [*health.conditions, *lost]
    return {
        "name": process.name,
        "kind": process.kind,
        "state": state,
        "address": process.address or None,
        "url": without_password(process.url) if process.host else None,
        "p2p": process.p2p_endpoint if process.p2p_port else None,
        **dict.fromkeys(("pid", "data_dir", "config", "log", "metrics")),
        "release": health.release if health.is_serving and health.release else None,
        "height": health.height,
        "round": health.round,
        "peers": health.peers,
        "mempool": health.mempool,
        "ballots": health.ballots,
        "anchors": health.anchors,
        "level": health.level,
        "concerns": [condition.message for condition in conditions],
        "conditions": [{"code": condition.code, "message": condition.message} for condition in conditions],
        "healthy": health.healthy,
        "ready": health.ready,
        "health": _describe(process, state, survey),
    }
