"""Reports a benchmark's results as a table, as JSON, and as a chart."""

import platform
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from laboratory.bench.chart import COLOURS, Band, Curve, Panel, draw
from laboratory.bench.figures import medians, per_second
from laboratory.bench.machine import synced_write_ms
from laboratory.bench.run import Run

BIN_S = 0.5
OTHER_LOAD_CORES_MAX = 0.15  # above this load from other programs, in cores, the results carry a warning
KILLED_COLOUR = "#d62728"


def describe_machine(folder: Path | None = None) -> dict[str, Any]:
    """Describe the machine, the Python version, and the disk of `folder` (by default, that of temporary files)."""
    model = "unknown"
    cpuinfo = Path("/proc/cpuinfo")
    if cpuinfo.is_file():
        lines = cpuinfo.read_text().splitlines()
        model = next((line.partition(": ")[2] for line in lines if line.startswith("model name")), model)
    return {
        "processor": model,
        "system": platform.platform(),
        "python": platform.python_version(),
        "synced_write_ms": synced_write_ms(folder),
    }


def document(runs: Sequence[tuple[dict[str, Any], list[str]]], where: dict[str, Any]) -> dict[str, Any]:
    """Build the JSON output: the figures and problems of every run, and the median of each figure."""
    return {
        "machine": where,
        "runs": [figures | {"problems": problems} for figures, problems in runs],
        "median": medians([figures for figures, _ in runs]),
    }


def show(console: Console, results: dict[str, Any]) -> None:
    """Print the medians and, if there are several runs, the throughput of each."""
    median = results["median"]
    runs = results["runs"]
    many = f", medians of {len(runs)} runs" if len(runs) > 1 else ""
    rate = f", {median['rate']:,.0f} records a second requested" if median["rate"] else ""
    senders = f"{median['through']} of psephos-client" if median["through"] else "connections"
    console.print(
        Text(f"\n{median['kind']}, {median['mode']}:", "bold"),
        f"{median['records']:,.0f} records, "
        f"{median['records_a_request']:,.0f} per {'call' if median['through'] else 'request'}, "
        f"{median['clients']:,.0f} {senders}{rate}{many}",
    )
    console.print(
        Text(f"  {median['per_second']:,.0f} records a second", "bold"),
        "became final on all validators "
        f"({median['final']:,.0f} records in {median['seconds']:.2f} s, in {median['blocks']:,.0f} blocks)",
    )
    if len(runs) > 1:
        each = [f"{run['per_second']:,.0f}" for run in runs]
        console.print(f"  each run: {', '.join(each)} records a second")
    latency = median["latency_ms"]
    if latency:
        console.print(
            "  submission to final, ms: " + ", ".join(f"{name} {value:,.0f}" for name, value in latency.items())
        )
    if median.get("death"):
        _show_failover(console, median["death"])
    console.print(f"  longest time without a final record: {median['longest_gap_s'] * 1e3:,.0f} ms")
    if not median["through"]:  # the client repeats them unseen
        console.print(f"  requests answered `overloaded`, and sent again: {max(run['overloaded'] for run in runs):,}")
    console.print(_processes(median))
    _show_limits(console, median)


def show_checks(console: Console, results: dict[str, Any]) -> None:
    """Print each failed check. If no check failed, print a success message."""
    runs = results["runs"]
    for number, run in enumerate(runs, 1):
        for problem in run["problems"]:
            console.print(Text(f"  ✗ run {number}: {problem}", "red"))
    if all(run.get("checked") for run in runs):  # a benchmark of reads has no such check
        console.print("  ✓ checked afterwards: every record was counted once, and all validators agree")


def _show_failover(console: Console, death: dict[str, float]) -> None:
    console.print(
        f"  one validator failed after {death['killed_after_s']:.1f} s. Records per second: "
        f"{death['per_second_before']:,.0f} before the failure, and {death['per_second_after']:,.0f} after it "
        f"(ignoring the first 2 s). The ratio is {death['ratio']:.2f}, "
        f"or {death['ratio_with_settling']:.2f} including those 2 s."
    )
    console.print(
        f"  longest time without a final record after this failure: {death['longest_gap_s'] * 1e3:,.0f} ms; "
        f"ignoring the first 2 s: {death['longest_gap_settled_s'] * 1e3:,.0f} ms"
    )


def _processes(median: dict[str, Any]) -> Table:
    table = Table(box=None, pad_edge=False, padding=(0, 0, 0, 3), header_style="bold")
    table.add_column("  process")
    for heading in ("CPU s", "cores", "µs a record", "memory MB", "peak MB", "disk bytes a record"):
        table.add_column(heading, justify="right")
    for name, usage in median["processes"].items():
        disk = median["bytes_a_record"].get(name)
        table.add_row(
            f"  {name}",
            f"{usage['cpu_s']:.2f}",
            f"{usage['cores']:.2f}",
            f"{usage['us_a_record']:.1f}",
            f"{usage['resident_bytes'] / 1e6:.0f}",
            f"{usage['resident_peak_bytes'] / 1e6:.0f}",
            "" if disk is None else f"{disk:.0f}",
        )
    table.add_row("  all", "", f"{median['machine']['busy_cores']:.2f}", f"{median['cpu_us_a_record']:.1f}", "", "", "")
    return table


def _show_limits(console: Console, median: dict[str, Any]) -> None:
    machine = median["machine"]
    if median["generator_share"] is None:
        share = (
            f"  the generator kept {machine['busy_cores']:.2f} cores busy; the network's processes were not measured"
        )
    else:
        share = f"  the generator took {median['generator_share']:.0%} of the CPU"
    if median["generator_was_limit"]:
        warning = Text("! the generator was the bottleneck: the network could handle more load", "yellow")
        console.print(f"{share};", warning)
    else:
        console.print(share)
    if median["rate"]:
        console.print(
            f"  99 % of requests were sent within {median['sent_late_ms_p99']:.1f} ms of their scheduled time; "
            "the latencies include this delay"
        )
    if machine["others_cores"] is not None and machine["others_cores"] > OTHER_LOAD_CORES_MAX:
        console.print(
            f"  ! other programs used {machine['others_cores']:.2f} of {machine['cores']:.0f} cores: "
            "this slowed the benchmark",
            style="yellow",
        )


def plot(run: Run) -> bytes:
    """A PNG of a run: the rate of final records, and the CPU use and memory of each process."""
    began = run.began_s
    span = run.ended_s - run.began_s
    bins = [began + BIN_S * number for number in range(int(span / BIN_S) + 1)]
    rates = [(at - began, per_second(run.final, at, min(at + BIN_S, run.ended_s))) for at in bins]
    rate = Curve("final records a second", [(0.0, 0.0), *rates, (span, rates[-1][1])], COLOURS[0])
    names = list(run.figures["processes"])
    cores = []
    memory = []
    seen = [one for one in run.snapshots if began - BIN_S <= one.at_s <= run.ended_s + BIN_S]
    for number, name in enumerate(names):
        there = [one for one in seen if name in one.usage]
        points = [
            (
                after.at_s - began,
                100 * (after.usage[name].cpu_s - before.usage[name].cpu_s) / (after.at_s - before.at_s),
            )
            for before, after in zip(there, there[2:], strict=False)
        ]
        colour = COLOURS[number % len(COLOURS)]
        cores.append(Curve(name, points, colour))
        memory.append(Curve(name, [(one.at_s - began, one.usage[name].resident_bytes / 1e6) for one in there], colour))
    panels = [
        Panel("final records a second", [rate]),
        Panel("CPU, % of one core", cores),
        Panel("memory, MB", memory),
    ]
    bands = [Band(run.victim, run.killed_s - began, span, KILLED_COLOUR)] if run.killed_s is not None else []
    lanes = [run.victim] if run.victim else []
    title = f"psephos bench {run.figures['kind']} {run.figures['mode']}: {run.figures['per_second']:.0f} records/s"
    return draw(title, panels, lanes, bands, [("killed", KILLED_COLOUR)] if bands else [], span)
