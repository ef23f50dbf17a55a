"""`psephos status`: shows the state of each process, once or continuously in a terminal."""

import argparse
import json
import time
from collections.abc import Mapping
from contextlib import closing
from dataclasses import asdict, replace

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from chain.errors import CommandError
from cluster import view
from cluster.console import make_console
from cluster.control import Control
from cluster.fault_injection import LinkFault
from cluster.network import NetworkLayout, Process
from cluster.probe import Health, Prober, can_sign
from cluster.processes import SUPERVISOR
from psephos.helpers.output import add_json
from psephos.helpers.target import add_target, open_target
from serving.monitoring.conditions import Code, Condition

Row = dict[str, object]
_NUMBERS = ("height", "behind", "blocks/s", "round", "peers", "mempool", "ballots", "ballots/s", "anchors", "pid")
EXAMPLES = ("psephos status", "psephos status --json", "psephos status --compose")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Shows the state, address and height of each process, and the command that helps if one does not run. "
        "Exit code 0: a quorum of the validators is ready; 1: there is no quorum, so no block can become final."
    )
    add_target(parser)
    parser.add_argument("--once", action="store_true", help="print once (the default if the output is not a terminal)")
    add_json(parser)
    parser.add_argument("--interval-s", type=float, default=1.0, metavar="S", help="time between updates (default: 1)")


def run(options: argparse.Namespace) -> int:
    """Show the processes of a network as a live table, as a table printed once, or as JSON."""
    network, table = open_target(options)
    console = make_console()
    if options.interval_s <= 0:
        raise CommandError(f"--interval-s {options.interval_s:g}: expected more than 0")
    with closing(Prober()) as prober:
        if not (options.once or options.json) and console.is_terminal:
            return _watch(network, table, prober, console, options.interval_s)
        health = _ask(network, table, prober)
    rows = _rows(network, table, health)
    faults = table.link_faults()
    has_quorum = can_sign(network, health, faults)
    advice = _advice(network, table, faults)
    if options.json:
        more = {"has_quorum": has_quorum, "link_faults": [asdict(fault) for fault in faults], "advice": advice}
        print(json.dumps(_document(network, table, rows) | more, indent=2))
        return 0 if has_quorum else 1
    console.print(f"{_heading(network, table)}\n", soft_wrap=True)
    console.print(view.status_table(rows, table.data_dir))
    if notes := [*([] if has_quorum else ["✗ no quorum: too few validators are ready, so the chain waits"]), *advice]:
        console.print("", *notes, sep="\n", soft_wrap=True)
    return 0 if has_quorum else 1


def _advice(network: NetworkLayout, table: Control, faults: list[LinkFault]) -> list[str]:
    return [*table.advice(network), *(f"{fault}: {table.command_line('heal')} ends it" for fault in faults)]


def _ask(network: NetworkLayout, table: Control, prober: Prober) -> Mapping[str, Health]:
    """The health of the processes that may answer. A gateway's concerns include the validators that it has lost."""
    health = prober.ask(process for process in network if table.state(process.name) in ("running", "paused"))
    for gateway in network.of_kind("gateway"):
        found = health.get(gateway.name, Health())
        if found.level in (None, 1):
            continue
        lost = tuple(f"it does not reach {name}" for name in prober.validators_lost_by(gateway))
        detail = "; ".join(filter(None, (found.detail, *lost)))
        more = tuple(Condition(Code.VALIDATOR_UNREACHABLE, message) for message in lost)
        health[gateway.name] = replace(found, detail=detail, conditions=found.conditions + more)
    return health


def _watch(network: NetworkLayout, table: Control, prober: Prober, console: Console, interval_s: float) -> int:
    """Redraw the table until Ctrl-C; the last table stays on the screen."""
    pace = GrowthRate()
    health: Mapping[str, Health] = {}
    try:
        with Live(console=console, auto_refresh=False) as live:
            while True:
                began_s = time.monotonic()
                health = _ask(network, table, prober)
                pace.note(health, began_s)
                states = {process.name: table.state(process.name) for process in network}
                rows = _rows(network, table, health)
                line = view.status_line(network, health, states)
                hint = Text("Ctrl-C to leave; --once shows folders and log files", style="dim")
                heading = Text(_heading(network, table))
                advice = map(Text, _advice(network, table, table.link_faults()))
                live.update(Group(heading, line, "", live_table(rows, pace), "", *advice, hint), refresh=True)
                time.sleep(max(0.0, began_s + interval_s - time.monotonic()))
    except KeyboardInterrupt:
        return 0 if can_sign(network, health, table.link_faults()) else 1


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
        table.add_row(name, Text(str(row["health"]), style=style), *map(_cell, numbers))
    return table


def _cell(value: object) -> str:
    return "–" if value is None else f"{value:.1f}" if isinstance(value, float) else str(value)


def _heading(network: NetworkLayout, table: Control) -> str:
    supervisor = table.pid(SUPERVISOR)
    looked_after = f", supervised by pid {supervisor}" if supervisor else ""
    return f"{table.data_dir}: chain {network.chain_id}{looked_after}"


def _document(network: NetworkLayout, table: Control, rows: list[Row]) -> dict[str, object]:
    return {
        "data_dir": str(table.data_dir),
        "chain_id": network.chain_id,
        "genesis_hash": network.genesis_hash,
        "supervisor": table.pid(SUPERVISOR),
        "processes": rows,
    }


def _rows(network: NetworkLayout, table: Control, health: Mapping[str, Health]) -> list[Row]:
    return [_row(process, table, health.get(process.name, Health())) for process in network]


def _row(process: Process, table: Control, health: Health) -> Row:
    state = table.state(process.name)
    if state != "running":
        told: str = state
    elif not health.healthy:
        told = f"unhealthy: {health.detail or 'GET /health failed'}"
    else:
        told = "ready" if health.ready else "not ready"
        told += "" if health.level is None else f", level {health.level}"
        told += f": {health.detail}" if health.detail else ""
    return {
        "name": process.name,
        "kind": process.kind,
        "state": state,
        "pid": table.pid(process.name),
        "address": process.address or None,
        "url": process.url,
        "p2p": f"{process.host}:{process.p2p_port}" if process.p2p_port else None,
        **table.places(process),
        "height": health.height,
        "round": health.round,
        "peers": health.peers,
        "mempool": health.mempool,
        "ballots": health.ballots,
        "anchors": health.anchors,
        "level": health.level,
        "concerns": [condition.message for condition in health.conditions],
        "conditions": [{"code": condition.code, "message": condition.message} for condition in health.conditions],
        "healthy": health.healthy,
        "ready": health.ready,
        "health": told,
    }
