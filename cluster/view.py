"""Formats terminal output: the live status line and the status table."""

from collections.abc import Mapping
from pathlib import Path

from rich.table import Table
from rich.text import Text

from chain.finality import quorum
from cluster.control import State
from cluster.network import NetworkLayout
from cluster.probe import Health


def _largest(values: list[int | None]) -> str:
    known = [value for value in values if value is not None]
    return str(max(known)) if known else "–"


def _figures(responses: list[Health], up: int) -> str:
    """The numbers of the status line, from each validator's response. `up` of the validators are ready."""
    peers = ",".join("–" if response.peers is None else str(response.peers) for response in responses)
    figures = [
        f"height {_largest([response.height for response in responses])}",
        f"round {_largest([response.round for response in responses])}",
        f"validators {up}/{len(responses)}",
        f"peers {peers}",
        f"mempool {_largest([response.mempool for response in responses])}",
        f"ballots {_largest([response.ballots for response in responses])}",
        f"anchors {_largest([response.anchors for response in responses])}",
    ]
    return " · ".join(figures)


def status_line(network: NetworkLayout, health: Mapping[str, Health], states: Mapping[str, State]) -> Text:
    """Summarise the network in one line: height, round, peers, mempool, ballots, and stopped or paused processes."""
    validators = [process.name for process in network.of_kind("validator")]
    responses = [health.get(name, Health()) for name in validators]
    # A running validator that is cut off from its peers is not ready.
    up = sum(response.ready for response in responses)
    line = Text(no_wrap=True, overflow="ellipsis")
    needed = quorum(len(validators))
    line.append("● ", style="green" if up == len(validators) else "yellow" if up >= needed else "red")
    line.append(_figures(responses, up))
    if up < needed:
        line.append(f" · below the quorum of {needed}: the chain waits", style="red")
    gateway = network.gateway
    level = health[gateway.name].level if gateway and gateway.name in health else None
    if level is not None and level > 1:
        line.append(f" · gateway level {level}", style="yellow")
    for process in network:
        state = states.get(process.name, "stopped")
        if state != "running":
            line.append(f" · {process.name} {state}", style="yellow" if state == "paused" else "red")
    return line


def plain(value: object) -> str:
    """A value for the terminal. It may come from another host, so control characters are replaced."""
    return "–" if value is None else "".join(letter if letter.isprintable() else "?" for letter in str(value))


def status_table(rows: list[dict[str, object]], data_dir: Path | None) -> Table:
    """The table of `psephos status`, with folders and logs relative to `data_dir`. That is None for other hosts."""
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    keys = ["name", "height", "health", "url", "release"]
    if data_dir is not None:
        keys = ["name", "pid", "height", "health", "url", "p2p", "data_dir", "log"]
    for key in keys:
        table.add_column("folder" if key == "data_dir" else key, overflow="fold")
    for row in rows:
        table.add_row(*(Text(plain(row[key]).removeprefix(f"{data_dir}/")) for key in keys))  # a [table] is no markup
    return table
