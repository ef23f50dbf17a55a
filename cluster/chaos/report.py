"""Reports a run of `psephos chaos`: the verdict, statistics, the history as JSON lines, and a chart."""

import json
import statistics
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from rich.console import Console

from chain.errors import CommandError
from cluster.chaos.attacks import verdict
from cluster.chaos.attacks.runner import AttackPhase
from cluster.chaos.faults import KINDS
from cluster.chaos.history import DiskContents, Violation
from cluster.chaos.injector import InjectedFault
from cluster.chaos.load import Load
from cluster.chaos.sampler import HeightSample, Usage
from cluster.chart import COLOURS, Band, Curve, Panel, draw
from cluster.network import Network
from serving.files import write_atomically

SHOWN_MAX = 20
_CONFIRMED, _TALLY = COLOURS[:2]


@dataclass(slots=True)
class RunResult:
    """Everything recorded in a run. Times are in seconds since the load began."""

    load: Load
    duration_s: float
    settled_s: float | None = None  # seconds that the network took to recover after the load; None if it did not
    ended_s: float = 0.0
    replayed: int = 0  # records that the gateways sent again, from old copies of their journals
    injected: list[InjectedFault] = field(default_factory=list)
    phases: list[AttackPhase] = field(default_factory=list)
    heights: list[HeightSample] = field(default_factory=list)
    usages: list[Usage] = field(default_factory=list)
    disks: list[DiskContents] = field(default_factory=list)
    violations: list[Violation] = field(default_factory=list)


def make(result: RunResult, network: Network) -> dict[str, Any]:
    """Compute the statistics of a run, as the content of report.json."""
    load = result.load
    submitted = [request for request in load.requests if request.kind == "submit"]
    waits_ms = sorted(1000 * (r.ended_s - r.started_s) for r in submitted if r.outcome == "ok")
    longest_s, at_s = _longest_wait(result)
    attacks = [verdict.judge(one, load.requests, load.anchors, result.usages, result.disks) for one in result.phases]
    violations = [*result.violations, *verdict.violations(attacks)]
    return {
        "verdict": "broken" if violations else "kept",
        "violations": [violation._asdict() for violation in violations[:1000]],
        "violations_count": len(violations),
        "attacks": attacks,
        "seed": load.seed,
        "duration_s": result.duration_s,
        "election_id": load.key.election,
        "faults": dict(Counter(injected.fault.kind for injected in result.injected)),
        "replayed": result.replayed,
        "requests": len(load.requests),
        "anchors": len(load.anchors),
        "outcomes": dict(Counter(request.outcome for request in load.requests)),
        "tallies_read": len(load.tallies),
        "confirmed_ms": {
            "p50": round(statistics.median(waits_ms)) if waits_ms else None,
            "p99": round(waits_ms[int(len(waits_ms) * 0.99)]) if waits_ms else None,
            "max": round(waits_ms[-1]) if waits_ms else None,
        },
        "ballots": {disk.name: len(disk.ballots) for disk in result.disks},
        "heights": {disk.name: len(disk.hashes) - 1 for disk in result.disks},
        "longest_wait_for_a_block_s": round(longest_s, 2),
        "longest_wait_began_s": round(at_s, 2),
        "settled_s": None if result.settled_s is None else round(result.settled_s, 2),
        "usage": _usage(result, network),
    }


def _longest_wait(result: RunResult) -> tuple[float, float]:
    """The longest period in which no validator reported a new height, as (duration, start)."""
    highest, since, longest = -1, 0.0, (0.0, 0.0)
    for sample in result.heights:
        if sample.height > highest:
            longest = max(longest, (sample.at_s - since, since))
            highest, since = sample.height, sample.at_s
    return max(longest, (result.ended_s - since, since))


def _usage(result: RunResult, network: Network) -> dict[str, dict[str, Any]]:
    """Return the memory use and the number of open file descriptors of each process.

    Each figure has two values: the last sample before the process's first restart, and the last sample of the run.
    """
    by_name: dict[str, dict[int, Any]] = defaultdict(dict)
    for usage in result.usages:
        by_name[usage.name][usage.pid] = usage
    shown = {}
    for process in network:
        lives = list(by_name[process.name].values())
        if lives:
            shown[process.name] = {
                "lives": len(lives),
                "resident_mib": [round(life.resident_bytes / 2**20, 1) for life in (lives[0], lives[-1])],
                "descriptors": [life.descriptors for life in (lives[0], lives[-1])],
            }
    return shown


def write(folder: Path, result: RunResult, network: Network, report: dict[str, Any]) -> None:
    """Write history.jsonl, report.json and, if matplotlib is installed, chaos.png into `folder`."""
    folder.mkdir(parents=True, exist_ok=True)
    lines = [json.dumps(_plain(asdict(request))) for request in result.load.requests]
    write_atomically(folder / "history.jsonl", "\n".join(lines) + "\n")
    write_atomically(folder / "report.json", json.dumps(report, indent=2) + "\n")
    with suppress(CommandError):
        write_atomically(folder / "chaos.png", picture(result, network, report))


def _plain(value: object) -> object:
    """Prepare a value for JSON: bytes become hex, and times are rounded."""
    if isinstance(value, bytes):
        return "0x" + value.hex()
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    return round(value, 4) if isinstance(value, float) else value


def picture(result: RunResult, network: Network, report: dict[str, Any]) -> bytes:
    """Draw a chart of each validator's height and the number of confirmed ballots over time. Faults are marked."""
    heights: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for sample in result.heights:
        heights[sample.name].append((sample.at_s, sample.height))
    validators = [process.name for process in network.of_kind("validator")]
    curves = [Curve(name, heights[name], COLOURS[index % len(COLOURS)]) for index, name in enumerate(validators)]
    first_ok: dict[bytes, float] = {}
    for request in result.load.requests:
        if request.outcome == "ok":
            first_ok.setdefault(request.record_id, request.ended_s)
    confirmed = [(at_s, float(count)) for count, at_s in enumerate(sorted(first_ok.values()), 1)]
    tallies = sorted((tally.ended_s, float(sum(tally.counts))) for tally in result.load.tallies)
    panels = [
        Panel("final height", curves),
        Panel("ballots", [Curve("in the tally", tallies, _TALLY), Curve("confirmed", confirmed, _CONFIRMED)]),
    ]
    bands = [
        Band(target, injected.began_s, injected.ended_s, KINDS[injected.fault.kind].colour)
        for injected in result.injected
        for target in injected.fault.targets
    ]
    used = {injected.fault.kind for injected in result.injected}
    legend = [(name, kind.colour) for name, kind in KINDS.items() if name in used]
    kept = "BROKEN" if report["violations_count"] else "kept"
    title = f"psephos chaos, seed {result.load.seed}: {len(result.load.requests)} requests, promises {kept}"
    return draw(title, panels, [process.name for process in network], bands, legend, result.ended_s)


def show(console: Console, report: dict[str, Any], folder: Path) -> None:
    """Print the statistics and the verdict of a run."""

    def row(name: str, text: str) -> None:
        console.print(f"  {name:<12} {text}", soft_wrap=True, markup=False)

    def counted(counts: dict[str, int]) -> str:
        return ", ".join(f"{name} {count}" for name, count in sorted(counts.items(), key=lambda item: -item[1]))

    times = report["confirmed_ms"]
    console.print()
    verdict.show(console, report["attacks"])
    row("faults", counted(report["faults"]) or "none")
    row(
        "requests",
        f"{report['requests']}: {counted(report['outcomes'])}; {report['anchors']} anchors; the tally was read "
        f"{report['tallies_read']} times",
    )
    row("confirmed", f"in {times['p50']} ms (median), {times['p99']} ms (99th percentile), {times['max']} ms (longest)")
    row(
        "on disk",
        "; ".join(f"{name}: {n} ballots, height {report['heights'][name]}" for name, n in report["ballots"].items()),
    )
    row(
        "blocks",
        f"the longest wait for a block was {report['longest_wait_for_a_block_s']} s; it began "
        f"{report['longest_wait_began_s']} s after the load's start",
    )
    settled = report["settled_s"]
    row("recovery", "NOT within the time limit" if settled is None else f"recovered {settled} s after the load ended")
    for name, usage in report["usage"].items():
        (first, last), (few, many) = usage["resident_mib"], usage["descriptors"]
        row(name, f"started {usage['lives']}×; {first} → {last} MiB, {few} → {many} descriptors")
    row("files", str(folder))
    console.print()
    for violation in report["violations"][:SHOWN_MAX]:
        console.print(f"✗ {violation['rule']}: {violation['detail']}", style="red", soft_wrap=True, markup=False)
    more = report["violations_count"] - SHOWN_MAX
    if more > 0:
        console.print(f"… and {more} more in report.json", style="red")
    if report["violations_count"]:
        console.print("[bold red]BROKEN[/bold red]: the rules above do not hold")
    else:
        console.print("[bold green]KEPT[/bold green]: all rules hold for every request and every disk")
