"""`psephos sim`: plays a plan of faults in a simulated network, or generates plans from seeds."""

import argparse
import json
import time
from functools import partial
from pathlib import Path

from rich.console import Console

from cluster.console import make_console
from laboratory import folder, report
from laboratory.plan import VALIDATORS_MAX, Plan
from laboratory.planfile import SHIPPED, PlanError, dump_plan, read_plan
from laboratory.record import RunRecord
from laboratory.sim.faults import generate_plan
from laboratory.sim.run import SeedResult, record_plan, run_plan, shrink
from laboratory.workers import CORES, workers
from psephos.helpers.output import add_json
from psephos.helpers.progress import progress
from serving.disk.files import write_atomically
from serving.text.plural import counted

OUT = Path("psephos-sim")
SEEDS = 100
SHOWN_MAX = 10
PROGRESS_EVERY = 100  # seeds between two progress lines, if there is no terminal
EXAMPLES = ("psephos sim --plan dead-proposer --out report", "psephos sim --seeds 20 --from 1000")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Simulates a network: the nodes run the real code, but their clocks, links and disks are simulated. It plays "
        "a plan of faults (docs/reference/plans.md), or generates one from each seed, on all cores. "
        "The same plan always gives "
        "the same run. A failed run also writes shrunk.toml, with the fewest faults that still cause the failure. "
        "Exit code 0: every promise was kept; 1: one was broken; 2: the plan cannot be played; 130 or 143: "
        "it was interrupted."
    )
    parser.add_argument("--plan", metavar="FILE", help=f"a plan in TOML, or one of {', '.join(SHIPPED)}")
    parser.add_argument(
        "--out",
        type=Path,
        metavar="DIR",
        help="the folder for plan.toml, history.jsonl, report.json and report.html; with several seeds, DIR/seed-N "
        f"(default: ./{OUT}, where each of several seeds leaves only its plan, unless it fails)",
    )
    parser.add_argument("--seeds", type=int, metavar="N", help=f"the number of random runs (default: {SEEDS})")
    parser.add_argument("--from", dest="first", type=int, metavar="K", help="the first seed (default: 0)")
    parser.add_argument(
        "--nodes",
        type=int,
        choices=range(1, VALIDATORS_MAX + 1),
        metavar="N",
        help=f"1 to {VALIDATORS_MAX} validators (default: the seed chooses 1 to 7)",
    )
    parser.add_argument("--twins", action="store_true", help="in every run, two nodes have the same key (twins)")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Play the plan, or the seeds. Returns exit code 0 if every promise is kept, else 1."""
    console = make_console(soft_wrap=True, stderr=options.json)
    first = options.first or 0
    count = SEEDS if options.seeds is None else options.seeds
    if options.plan is not None:
        if options.twins or {options.seeds, options.first, options.nodes} != {None}:
            raise PlanError("--seeds, --from, --nodes and --twins generate plans; with --plan, edit the plan instead")
        document = _play(read_plan(options.plan, "sim"), options.out or OUT, console, options.plan)
    elif count < 1:
        raise PlanError(f"--seeds {count}: expected at least 1")
    elif count == 1:
        document = _play(generate_plan(first, nodes=options.nodes, twins=options.twins), options.out or OUT, console)
    else:
        document = _play_seeds(range(first, first + count), options, console)
    if options.json:
        print(json.dumps(document))
    _raise_if_interrupted(document)
    return 1 if document["violations_count"] else 0


def _raise_if_interrupted(document: report.ReportDocument) -> None:
    if "not checked" in document.get("promises", {}).values():
        raise KeyboardInterrupt  # it was put off until the report was written


def _finish(out: Path, record: RunRecord) -> report.ReportDocument:
    return folder.finish(out, record, folder.command_line("sim", "--plan", out / folder.PLAN, "--out", out))


def _play(plan: Plan, out: Path, console: Console, source: str | None = None) -> report.ReportDocument:
    folder.begin(out, plan, source)
    console.print(f"sim: {counted(plan.validators, 'validator')}, seed {plan.seed}, {plan.duration_s:g} s")
    if plan.faults:
        console.print("the plan orders:")
    for fault in plan.faults:
        console.print(f"{fault.at_s:6.1f} s  {fault}")
    with progress("simulated seconds", int(plan.duration_s)) as update:
        result, record = record_plan(plan, lambda now_s: update(completed=min(now_s, plan.duration_s)))
    document = _finish(out, record)
    report.show(console, document, out)
    if result.invariant and not record.is_interrupted:
        console.print("looking for the smallest plan that still fails …")
        smallest, _ = shrink(plan)
        write_atomically(out / folder.SHRUNK, dump_plan(smallest))
        console.print(f"{out / folder.SHRUNK} has it, with {counted(len(smallest.faults), 'fault')}")
    return document


def _play_seed(out: Path | None, nodes: int | None, twins: bool, seed: int) -> SeedResult:
    plan = generate_plan(seed, nodes=nodes, twins=twins)
    place = (out or OUT) / f"seed-{seed}"
    folder.begin(place, plan)
    if out is None:
        return run_plan(plan)
    result, record = record_plan(plan)
    _finish(place, record)
    return result


def _play_seeds(seeds: range, options: argparse.Namespace, console: Console) -> report.ReportDocument:
    """Play a random plan for each seed, on every core. The first failures are then played again, and shrunk."""
    console.print(f"seeds {seeds[0]} to {seeds[-1]}; to repeat them: --from {seeds[0]} --seeds {len(seeds)}")
    failed: list[SeedResult] = []
    heights = acknowledged = simulated_ms = 0
    began = time.monotonic()
    out = options.out or OUT
    play = partial(_play_seed, options.out, options.nodes, options.twins)
    with workers(min(CORES, len(seeds))) as pool, progress("seeds", len(seeds)) as update:
        for done, result in enumerate(pool.imap_unordered(play, seeds), 1):
            if result.invariant:
                failed.append(result)
                console.print(f"seed {result.seed}, {result.nodes} nodes: {result.detail[:200]}", style="red")
            heights = heights + result.height
            acknowledged = acknowledged + result.acknowledged
            simulated_ms += result.simulated_ms
            update(completed=done, description=f"{len(failed)} failed")
            if not console.is_terminal and done % PROGRESS_EVERY == 0:
                console.print(f"{done} of {counted(len(seeds), 'seed')}, {len(failed)} failed")
    console.print(
        f"{counted(len(seeds), 'seed')} in {time.monotonic() - began:.0f} s: {heights} heights, {acknowledged} ballots "
        f"acknowledged, {simulated_ms / 3_600_000:.1f} simulated hours; {len(failed)} failed. The plans are in {out}"
    )
    failed.sort(key=lambda each: each.seed)
    for result in failed[:SHOWN_MAX]:
        plan = generate_plan(result.seed, nodes=options.nodes, twins=options.twins)
        _raise_if_interrupted(_play(plan, out / f"seed-{result.seed}", console))
    violations = [{"seed": each.seed, "rule": each.invariant, "detail": each.detail} for each in failed]
    return {"seeds": len(seeds), "violations": violations, "violations_count": len(failed)}
