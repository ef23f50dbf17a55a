"""Measures the table of docs/guides/laboratory.md, and writes it there: `python -m bench.laboratory [sim] [real]`.

The simulated rows are the same on every machine. The real row takes a minute and a half, and needs a quiet one.
"""

import re
import sys
from pathlib import Path

import uvloop
from rich.console import Console

from laboratory import report
from laboratory.bench.testbed import fresh_network
from laboratory.chaos.chaos import Chaos
from laboratory.plan import Plan
from laboratory.record import RunRecord
from laboratory.sim.run import record_plan
from serving.process.interrupts import run_interruptibly

DOCUMENT = Path(__file__).resolve().parent.parent / "docs/guides/laboratory.md"
SIZES = (4, 7, 16, 31)
DELAYS_MS = (1, 50, 150)


def simulated_row(validators: int) -> str:
    """The table's row for so many simulated validators."""
    plans = [Plan(validators, duration_s=8, delay_ms=delay_ms, rate=1) for delay_ms in DELAYS_MS]
    return _row(f"{validators}, simulated", [record_plan(plan)[1] for plan in plans])


async def real_row() -> str:
    """The table's row for four validators in processes of their own."""
    async with fresh_network(validators=4) as bed:
        chaos = Chaos(*bed.own, Console(quiet=True))
        return _row("4, real", [await _play(chaos, Plan(duration_s=20, delay_ms=ms, rate=1)) for ms in DELAYS_MS])


async def _play(chaos: Chaos, plan: Plan) -> RunRecord:
    return await chaos.run(lambda injector, _: injector.play(plan), plan, clients=1, waits_s=(10,))


def _row(name: str, records: list[RunRecord]) -> str:
    if any(record.is_interrupted for record in records):
        raise KeyboardInterrupt  # the simulator has put it off; half a run must not get into the table
    if violations := [one for record in records for one in record.violations]:
        raise SystemExit(f"{name}: {violations[0]}")
    reports = [report.make(record) for record in records]
    times = [f"{one['final_ms']['p50']:,} ms" for one in reports]
    return f"| {' | '.join([name, *times, *(format(one['messages_a_block']['p50'], ',') for one in reports)])} |"


def _write(row: str) -> None:
    print(row, flush=True)
    beginning = re.escape(row[: row.index(" | ")])
    DOCUMENT.write_text(re.sub(rf"(?m)^{beginning} .*", row, DOCUMENT.read_text()))


def main() -> int:
    """Measure the rows that the command line names, or all."""
    parts = set(sys.argv[1:]) or {"sim", "real"}
    if parts - {"sim", "real"}:
        raise SystemExit(__doc__)
    for size in SIZES if "sim" in parts else ():
        _write(simulated_row(size))
    if "real" in parts:
        _write(uvloop.run(real_row()))
    return 0


if __name__ == "__main__":
    sys.exit(run_interruptibly(main))
