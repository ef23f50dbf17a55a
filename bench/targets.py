"""`make bench-targets`: measures every figure that has a target, and shows the medians in one table.

The table shows the command of each row, so that a row can be run alone. The runs are interleaved: every row runs once
before any row runs again. So changes in the machine's speed affect all rows alike, and an interrupted session still has
results for every row. The JSON, output and charts of every run are kept in build/targets.
"""

import argparse
import contextlib
import json
import os
import signal
import statistics
import subprocess  # nosec B404 # this module starts benchmarks
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from bench import tables
from laboratory.bench.report import OTHER_LOAD_CORES_MAX
from serving.process.interrupts import run_interruptibly

ROOT = Path(__file__).resolve().parents[1]
OUT = ROOT / "build" / "targets"
REPORT = ROOT / "bench" / "targets.md"
TABLE_BEGINS = "<!-- the table: make bench-targets ARGS=--write -->"
TABLE_ENDS = "<!-- the table ends -->"
HEADINGS = ("work", "target", "median", "least – most", "met", "runs", "command")
RUNS = 5
RUN_WITHIN_S = 1200.0
STOP_WITHIN_S = 30.0
SHARE_MIN = 0.005  # the minimum for --share; with fewer records, some benchmarks have nothing to measure
OUTPUT_TAIL_CHARS = 300
MEGABYTE = 1e6


class FailedRun(RuntimeError):
    """A run gave no figures; the message says why."""


@dataclass(frozen=True, slots=True)
class Target:
    """A performance target. `figure` extracts the measured value from a run's results, and `bound` is its limit.

    Without a `bound`, the figure is only shown.
    """

    what: str
    figure: Callable[[dict[str, Any]], float]
    bound: float | None
    at_least: bool
    unit: str = ""

    @property
    def wanted(self) -> str:
        """The table's cell for the bound, such as "≥ 600/s"."""
        if self.bound is None:
            return "none"
        return f"{'≥' if self.at_least else '≤'} {format_figure(self.bound, self.unit)}"

    def verdict(self, value: float) -> str:
        """The table's cell that says whether a value is within the bound."""
        if self.bound is None:
            return ""
        is_met = value >= self.bound if self.at_least else value <= self.bound
        return "✓" if is_met else "✗"


@dataclass(frozen=True, slots=True)
class Row:
    """One command, and the targets for its figures."""

    name: str
    command: tuple[str, ...]
    targets: tuple[Target, ...]
    plots: bool = True
    names_size: bool = False


@dataclass(slots=True)
class RowResults:
    """The results of a row: the figures of successful runs, the errors of failed runs, and every run's duration."""

    figures: list[dict[str, Any]] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    left_out: int = 0
    took_s: list[float] = field(default_factory=list)


def _rate(figures: dict[str, Any]) -> float:
    return float(figures["per_second"])


def _p50(figures: dict[str, Any]) -> float:
    return float(figures["latency_ms"]["p50"])


def _worst(name: str) -> Callable[[dict[str, Any]], float]:
    return lambda figures: max(figures[name].values())


def _ratio_to_anvil(mode: str) -> Callable[[dict[str, Any]], float]:
    return lambda document: document["psephos_ratio"][mode]


def bench(*arguments: str) -> tuple[str, ...]:
    """The command line of a benchmark."""
    return ("-P", "-m", "psephos", "bench", *arguments)


def long_bench(*arguments: str) -> tuple[str, ...]:
    """The command line of one of this folder's long benchmarks."""
    return ("-m", "bench", *arguments)


ROWS = (
    Row(
        "client-lone",
        bench("votes", "--through", "threads", "--clients", "1", "--count", "500"),
        (
            Target("through our client: votes of one caller", _rate, None, True, "/s"),
            Target("through our client: submission to `confirmed`, one caller, p50", _p50, None, False, " ms"),
        ),
    ),
    Row(
        "client-threads",
        bench("votes", "--through", "threads", "--clients", "64", "--count", "10000"),
        (Target("through our client: votes of 64 threads", _rate, None, True, "/s"),),
    ),
    Row(
        "client-tasks",
        bench("votes", "--through", "tasks", "--clients", "512", "--count", "30000"),
        (Target("through our client: votes of 512 tasks", _rate, None, True, "/s"),),
    ),
    Row(
        "votes-batch",
        bench("votes", "--mode", "batch", "--count", "250000"),
        (Target("votes, `POST /api/votes/batch` of 500", _rate, 25_000, True, "/s"),),
    ),
    Row(
        "votes-single",
        bench("votes", "--mode", "single", "--clients", "2048", "--count", "80000"),
        (Target("votes, single `POST /api/votes/submit`, 2,048 connections waiting", _rate, 8_000, True, "/s"),),
    ),
    Row(
        "transactions-batch",
        bench("transactions", "--mode", "batch", "--count", "40000"),
        (
            Target("Ethereum transactions, JSON-RPC batches of 50", _rate, 6_000, True, "/s"),
            Target("disk of a validator for each Ethereum transaction", _worst("bytes_a_record"), 200, False, " B"),
        ),
    ),
    Row(
        "transactions-single",
        bench("transactions", "--mode", "single", "--count", "30000"),
        (Target("Ethereum transactions, single calls", _rate, 4_000, True, "/s"),),
    ),
    Row(
        "anvil",
        ("-m", "bench.peers", "--count", "30000"),
        (
            Target(
                "Ethereum transactions in batches of 50, relative to anvil", _ratio_to_anvil("batch"), 0.7, True, "×"
            ),
            Target(
                "Ethereum transactions in single calls, relative to anvil", _ratio_to_anvil("single"), None, True, "×"
            ),
        ),
        plots=False,
    ),
    Row(
        "anchors",
        bench("anchors", "--count", "20000"),
        (Target("anchors, single calls", _rate, None, True, "/s"),),
    ),
    Row(
        "catch-up-ballots",
        long_bench("catch-up", "--of", "ballots", "--count", "400000"),
        (Target("catch-up of a wiped validator, ballots", _rate, 20_000, True, "/s"),),
    ),
    Row(
        "catch-up-transactions",
        long_bench("catch-up", "--of", "transactions", "--count", "100000"),
        (Target("catch-up of a wiped validator, transactions", _rate, 8_000, True, "/s"),),
    ),
    Row(
        "latency",
        bench("votes", "--rate", "500", "--clients", "256", "--count", "15000"),
        (
            Target("submission to `confirmed`, 500 votes/s, p50", _p50, 40, False, " ms"),
            Target("submission to `confirmed`, 500 votes/s, p99", lambda f: f["latency_ms"]["p99"], 120, False, " ms"),
        ),
    ),
    Row(
        "lone",
        bench("votes", "--mode", "single", "--clients", "1", "--count", "500"),
        (Target("submission to `confirmed`, only one caller, p50", _p50, 20, False, " ms"),),
    ),
    Row(
        "callers",
        bench("votes", "--mode", "single", "--clients", "64", "--count", "10000"),
        (Target("votes of 64 callers, each waiting for `confirmed`", _rate, 1_500, True, "/s"),),
    ),
    Row(
        "death",
        bench("votes", "--mode", "single", "--clients", "2048", "--count", "120000", "--kill-at", "0.5"),
        (
            Target("one validator dead, throughput relative to before", lambda f: f["death"]["ratio"], 0.6, True, "×"),
            Target(
                "one validator dead, longest time without a final record after the first 2 s",
                lambda f: f["death"]["longest_gap_settled_s"],
                1.0,
                False,
                " s",
            ),
        ),
    ),
    Row(
        "hang",
        bench("votes", "--rate", "500", "--clients", "256", "--count", "10000", "--kill-at", "0.5", "--hang"),
        (
            Target(
                "one validator hangs, longest time without a final record",
                lambda f: f["death"]["longest_gap_s"],
                0.5,
                False,
                " s",
            ),
        ),
    ),
    Row(
        "secret",
        bench("votes", "--kind", "secret", "--mode", "batch", "--count", "10000"),
        (Target("secret votes of five options, in batches", _rate, 600, True, "/s"),),
    ),
    Row(
        "ranked",
        long_bench("ranked", "--count", "10000"),
        (
            Target("10,000 secret ranked ballots, from closing to counted", lambda f: f["counted_s"], 120, False, " s"),
            Target("the same, to `verified` by the gateway", lambda f: f["verified_s"], 120, False, " s"),
            Target("other votes meanwhile, 50/s, p99", lambda f: f["latency_ms"]["p99"], 1_000, False, " ms"),
        ),
        names_size=True,
    ),
    Row(
        "growth",
        long_bench("growth", "--count", "2000000"),
        (
            Target(
                "CPU time of a ballot at 2,000,000 ballots, relative to the first 100,000",
                lambda f: f["ratio"],
                1.2,
                False,
                "×",
            ),
            Target("disk of a validator for each ballot of 150 bytes", _worst("bytes_a_record"), 450, False, " B"),
            Target(
                "memory of a validator at 2,000,000 ballots",
                lambda f: max(*f["resident_bytes"].values(), f["restarted_bytes"]) / MEGABYTE,
                250,
                False,
                " MB",
            ),
            Target("start of a validator at 2,000,000 ballots", lambda f: f["start_s"], 3.0, False, " s"),
        ),
        names_size=True,
    ),
)


def scaled(row: Row, share: float) -> Row:
    """A copy of the row whose --count is multiplied by `share`, unless its targets name that count."""
    if row.names_size:
        return row
    words = list(row.command)
    at = words.index("--count") + 1
    words[at] = str(int(int(words[at]) * share))
    return replace(row, command=tuple(words))


def run_once(row: Row, number: int) -> dict[str, Any]:
    """Run a row's command once. Returns the results that the command wrote as JSON. Raises FailedRun."""
    told = OUT / f"{row.name}-{number}.json"
    log = OUT / f"{row.name}-{number}.log"
    command = [sys.executable, *row.command, "--runs", "1", "--json"]
    command += ["--plot", str(OUT / f"{row.name}-{number}.png")] if row.plots else []
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "COLUMNS": "140"}
    with told.open("wb") as results, log.open("wb") as output:
        child = subprocess.Popen(  # nosec B603 # our own program, no shell
            command,
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=results,
            stderr=output,
            # Keep the terminal's Ctrl-C away from the child. `_stop` sends it a SIGINT, and a second SIGINT would
            # interrupt its cleanup.
            start_new_session=True,
        )
        try:
            code = child.wait(RUN_WITHIN_S)
        except subprocess.TimeoutExpired:
            raise FailedRun(f"the run did not finish within {RUN_WITHIN_S:.0f} s") from None
        finally:
            _stop(child)
    if code or not told.stat().st_size:
        said = " ".join((told.read_bytes() + log.read_bytes()).decode(errors="replace").split())
        raise FailedRun(f"exit code {code}: {said[-OUTPUT_TAIL_CHARS:]}")
    document: dict[str, Any] = json.loads(told.read_text())
    figures: dict[str, Any] = document.get("median", document)
    return figures


def _stop(child: "subprocess.Popen[bytes]") -> None:
    """End a run as Ctrl-C would, so that it stops its network."""
    if child.poll() is None:
        child.send_signal(signal.SIGINT)
        try:
            child.wait(STOP_WITHIN_S)
        except subprocess.TimeoutExpired:
            child.kill()
            child.wait()


def format_figure(value: float, unit: str) -> str:
    """Format a figure and its unit for display."""
    return f"{value:,.0f}{unit}" if abs(value) >= 20 else f"{value:.2f}{unit}"


def values_of(target: Target, figures: Sequence[dict[str, Any]]) -> list[float]:
    """The target's figure, from each run that reports it."""
    values = []
    for one in figures:
        with contextlib.suppress(KeyError, TypeError):
            values.append(target.figure(one))
    return values


def lines_of(row: Row, found: RowResults, before: Mapping[str, str]) -> Iterator[str]:
    """Yield a table line for each target of a row. An unmeasured target keeps its previous line from `before`."""
    command = " ".join(("python", *row.command)).replace("python -P -m psephos", "psephos")
    for target in row.targets:
        values = values_of(target, found.figures)
        if not values:
            empty = tables.row([target.what, target.wanted, "not measured", "", "–", "0", f"`{command}`"])
            yield before.get(target.what, empty)
            continue
        middle = statistics.median(values)
        bounds = f"{format_figure(min(values), '')} – {format_figure(max(values), target.unit)}"
        runs = f"{len(values)} on {tables.today()}"
        cells = [
            target.what,
            target.wanted,
            f"**{format_figure(middle, target.unit)}**",
            bounds,
            target.verdict(middle),
        ]
        yield tables.row([*cells, runs, f"`{command}`"])


def remarks_of(row: Row, found: RowResults) -> Iterator[str]:
    """Yield warnings about a row's figures, such as skipped runs, failed runs, or load from other programs."""
    if found.left_out:
        planned = len(found.figures) + found.left_out
        yield f"{row.name}: only {len(found.figures)} of {planned} runs fit into the time limit."
    yield from (f"{row.name}: {failure}" for failure in found.failures)
    limited = sum(bool(one.get("generator_was_limit")) for one in found.figures)
    if limited:
        yield f"{row.name}: the load generator was the bottleneck in {limited} of {len(found.figures)} runs."
    others = [one["machine"]["others_cores"] or 0.0 for one in found.figures if "machine" in one]
    if others and statistics.median(others) > OTHER_LOAD_CORES_MAX:
        yield f"{row.name}: other programs used {statistics.median(others):.2f} cores, which slowed the runs."


def earlier_lines(path: Path) -> dict[str, str]:
    """Read the existing table from a file. Returns its lines, keyed by their first cell."""
    lines = tables.read_between_markers(path, TABLE_BEGINS, TABLE_ENDS).splitlines()
    return {line.split("|")[1].strip(): line for line in lines if line.startswith("| ") and line.count("|") > 2}


def text_of(found: Mapping[str, RowResults], rows: Sequence[Row], where: str, before: Mapping[str, str]) -> str:
    """Render the table, followed by the description of the machine and the remarks."""
    lines = [tables.row(HEADINGS), "|" + "---|" * len(HEADINGS)]
    remarks: list[str] = []
    for row in rows:
        lines += lines_of(row, found.get(row.name, RowResults()), before)
        remarks += remarks_of(row, found.get(row.name, RowResults()))
    return "\n".join([*lines, "", where, "", *(f"- {' '.join(remark.split())}" for remark in remarks)]).strip()


class RunSeries:
    """Runs the commands of several rows one after the other, and calls `save_results` after each run."""

    def __init__(self, rows: Sequence[Row], runs: int, ends_s: float, save_results: Callable[[], None]) -> None:
        """`ends_s` is the deadline on the time.monotonic clock. Runs that would probably end later are skipped."""
        self._ends_s = ends_s
        self._save_results = save_results
        self._left = [*rows] * runs
        self._count = len(self._left)
        self._again: set[str] = set()
        self.found = {row.name: RowResults() for row in rows}

    def run(self) -> None:
        """Execute all planned runs. If a run fails, it is retried at the end, but each row gets only one retry."""
        while self._left:
            row = self._left.pop(0)
            found = self.found[row.name]
            if time.monotonic() + max(found.took_s, default=0.0) > self._ends_s:
                found.left_out += 1
                continue
            self._run_row(row, found)
            self._save_results()

    def _run_row(self, row: Row, found: RowResults) -> None:
        number = len(found.took_s) + 1
        print(f"{time.strftime('%H:%M:%S')} {self._count - len(self._left)} of {self._count}: {row.name} …", flush=True)
        began_s = time.monotonic()
        try:
            figures = run_once(row, number)
        except FailedRun as failure:
            found.failures.append(f"run {number}: {failure}")
            print(f"  ✗ {failure}", flush=True)
            if row.name not in self._again:
                self._again.add(row.name)
                self._left.append(row)
                self._count += 1
        else:
            found.figures.append(figures)
            told = [format_figure(one, target.unit) for target in row.targets for one in values_of(target, [figures])]
            print(f"  {', '.join(told)}", end="", flush=True)
        found.took_s.append(time.monotonic() - began_s)
        print(f"  ({found.took_s[-1]:.0f} s; {self._left_s() / 60:.0f} minutes left)", flush=True)

    def _left_s(self) -> float:
        """Estimate how many seconds the remaining runs will take.

        A row that has not run yet is assumed to take the median time of the other rows.
        """
        known = {name: statistics.median(found.took_s) for name, found in self.found.items() if found.took_s}
        typical = statistics.median(known.values())
        return sum(known.get(row.name, typical) for row in self._left)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the benchmarks and print the table.

    Returns exit code 0 if every figure was measured, even if some figures missed their targets.
    """
    parser = argparse.ArgumentParser(description="measure every figure that has a target")
    parser.add_argument("--runs", type=int, default=RUNS, metavar="N", help=f"runs of each row (default: {RUNS})")
    parser.add_argument("--only", action="append", choices=[row.name for row in ROWS], help="measure only these rows")
    parser.add_argument(
        "--share",
        type=float,
        default=1.0,
        metavar="X",
        help="multiply the number of records by X, unless a row names it",
    )
    parser.add_argument(
        "--within", type=float, default=45.0, metavar="MIN", help="finish within MIN minutes, with fewer runs if needed"
    )
    parser.add_argument("--write", action="store_true", help="put the table into bench/targets.md, after each run")
    options = parser.parse_args(arguments)
    if options.runs < 1 or not SHARE_MIN <= options.share <= 1:
        parser.error(f"--runs must be at least 1, and --share from {SHARE_MIN:g} to 1")
    OUT.mkdir(parents=True, exist_ok=True)
    every = ROWS if options.share == 1 else tuple(scaled(row, options.share) for row in ROWS)
    rows = [row for row in every if not options.only or row.name in options.only]
    where = tables.machine_line()
    before = earlier_lines(REPORT) if options.write else {}
    shown_rows = every if options.write else rows

    def save_results() -> None:
        if options.write:
            tables.replace_between_markers(REPORT, TABLE_BEGINS, TABLE_ENDS, text())

    def text() -> str:
        return text_of(session.found, shown_rows, where, before)

    session = RunSeries(rows, options.runs, time.monotonic() + 60 * options.within, save_results)
    try:
        session.run()
    except KeyboardInterrupt:
        print("\ninterrupted", flush=True)
    print("\n" + text())
    return 0 if all(values_of(target, session.found[row.name].figures) for row in rows for target in row.targets) else 1


if __name__ == "__main__":
    sys.exit(run_interruptibly(main))
