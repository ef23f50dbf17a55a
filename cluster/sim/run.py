"""Runs seeded simulations on every core, and reduces each failure to the fewest faults that still cause it."""

import logging
import os
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from cluster.sim.faults import Fault, Plan, draw_plan
from cluster.sim.network import LinkQuality
from cluster.sim.referee import Violation
from cluster.sim.workers import workers
from cluster.sim.world import Guest, World

SHRINK_RUNS_MAX = 200
SHOWN_MAX = 10
PROGRESS_EVERY = 100  # seeds between two progress lines, if there is no terminal
RUN_S_MAX = 30  # limit for one run, which usually takes a quarter of a second


@dataclass(frozen=True)
class Result:
    """The result of one seed. `invariant` is the broken invariant, or empty; the other fields describe the run."""

    seed: int
    nodes: int
    invariant: str = ""
    detail: str = ""
    height: int = 0
    simulated_ms: int = 0
    acknowledged: int = 0


def run_plan(plan: Plan, guest: type[Guest] | None = None) -> Result:
    """Run one plan. An unexpected exception from the code under test is reported as a broken invariant."""
    logging.disable(logging.CRITICAL)
    world = World(plan, guest)
    try:
        with _step_limit():
            world.run()
    except Violation as violation:
        return Result(plan.seed, plan.nodes, violation.invariant, str(violation))
    except Exception as error:
        return Result(plan.seed, plan.nodes, f"no {type(error).__name__}", repr(error))
    finally:
        logging.disable(logging.NOTSET)
    return Result(
        plan.seed,
        plan.nodes,
        height=world.referee.height,
        simulated_ms=world.scheduler.now_us // 1000,
        acknowledged=len(world.referee.acknowledged),
    )


@contextmanager
def _step_limit() -> Iterator[None]:
    """Interrupt a run that never ends. The limit counts CPU time, so other load on the machine cannot trigger it."""

    def interrupt(_number: int, _frame: object) -> None:
        raise Violation("every step ends", f"the run has taken {RUN_S_MAX} s of processor time")

    before = signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, RUN_S_MAX)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def run_seed(seed: int, *, nodes: int | None = None, twins: bool = False) -> Result:
    """Draw the seed's plan, and run it."""
    return run_plan(draw_plan(seed, nodes=nodes, twins=twins))


def shrink(plan: Plan, runs_max: int = SHRINK_RUNS_MAX) -> tuple[Plan, Result]:
    """The plan with the fewest faults that still break the same invariant, and its result."""
    failing, runs_left = run_plan(plan), runs_max

    def still_fails(candidate: Plan) -> bool:
        nonlocal failing, runs_left
        if runs_left <= 0:
            return False
        runs_left -= 1
        result = run_plan(candidate)
        if result.invariant == failing.invariant:
            failing = result
            return True
        return False

    plan = replace(plan, faults=_fewest(plan, still_fails))
    for simplify in (_perfect_links, _true_clocks, _no_lies):
        if still_fails(simplify(plan)):
            plan = simplify(plan)
    return plan, failing


def _perfect_links(plan: Plan) -> Plan:
    return replace(plan, link_quality=LinkQuality())


def _true_clocks(plan: Plan) -> Plan:
    count = plan.machines
    return replace(plan, skews_s=[0.0] * count, rates=[1.0] * count, sync_us=[1_000] * count)


def _no_lies(plan: Plan) -> Plan:
    return replace(plan, liars={})


def _fewest(plan: Plan, still_fails: Callable[[Plan], bool]) -> list[Fault]:
    """Leave out half of the faults, then quarters, and finally single ones, as long as the run still fails."""
    faults, size = list(plan.faults), max(1, len(plan.faults) // 2)
    while faults:
        start, shorter = 0, False
        while start < len(faults):
            rest = faults[:start] + faults[start + size :]
            if still_fails(replace(plan, faults=rest)):
                faults, shorter = rest, True
            else:
                start += size
        if size == 1 and not shorter:
            break
        size = max(1, size // 2)
    return faults


def describe(plan: Plan, result: Result) -> str:
    """Describe a failed run: its seed, the broken invariant, and the faults in its plan."""
    lines = [f"seed {plan.seed}, {plan.nodes} nodes: {result.detail}", f"  {plan.link_quality}"]
    if any(plan.skews_s) or set(plan.rates) != {1.0}:
        lines.append(f"  clocks off by {[round(skew, 1) for skew in plan.skews_s]} s, rates {plan.rates}")
    lines += [f"  node {index} lies: {lie}" for index, lie in plan.liars.items()]
    return "\n".join([*lines, *(f"  {fault}" for fault in plan.faults)])


def _run_job(job: tuple[int, int | None, bool]) -> Result:
    seed, nodes, twins = job
    return run_seed(seed, nodes=nodes, twins=twins)


def run_many(seeds: Iterable[int], *, nodes: int | None = None, twins: bool = False) -> Iterator[Result]:
    """Run many seeds on every core; yield the results as they come."""
    jobs = [(seed, nodes, twins) for seed in seeds]
    with workers(min(len(os.sched_getaffinity(0)), len(jobs) or 1)) as pool:
        yield from pool.imap_unordered(_run_job, jobs, chunksize=4)


def trace(seed: int) -> str:
    """A summary of a run, which must be the same in every run of the seed."""
    world = World(draw_plan(seed))
    world.run()
    hashes = b"".join(block.hash for block in world.referee.blocks)
    return f"{hashes.hex()} {world.scheduler.now_us} {world.network.delivered_count} {len(world.senders)}"


def main(seeds: int, first: int = 0, nodes: int | None = None, twins: bool = False) -> int:
    """Simulate `seeds` consecutive seeds, starting at `first`. Return 1 if any run fails, else 0.

    Prints progress, and reports failures reduced to the fewest faults that still cause them.
    """
    console = Console()
    console.print(f"seeds {first} to {first + seeds - 1}; to repeat them: --from {first} --seeds {seeds}")
    failed: list[Result] = []
    heights = acknowledged = simulated_ms = 0
    began = time.monotonic()
    columns = (TextColumn("seeds"), BarColumn(), MofNCompleteColumn(), TextColumn("{task.description}"))
    with Progress(*columns, TimeRemainingColumn(), console=console) as progress:
        task = progress.add_task("", total=seeds)
        for done, result in enumerate(run_many(range(first, first + seeds), nodes=nodes, twins=twins), 1):
            if result.invariant:
                failed.append(result)
                console.print(
                    f"seed {result.seed}, {result.nodes} nodes: {result.detail[:200]}", style="red", markup=False
                )
            heights, acknowledged = heights + result.height, acknowledged + result.acknowledged
            simulated_ms += result.simulated_ms
            per_minute = done / (time.monotonic() - began) * 60
            figures = f"{per_minute:.0f} seeds/min, {len(failed)} failed"
            progress.update(task, advance=1, description=figures)
            if not console.is_terminal and done % PROGRESS_EVERY == 0:
                print(f"{done} of {seeds} seeds, {figures}", flush=True)
    console.print(
        f"{seeds} seeds in {time.monotonic() - began:.0f} s ({seeds / (time.monotonic() - began) * 60:.0f} seeds/min): "
        f"{heights} heights, {acknowledged} ballots acknowledged, {simulated_ms / 3_600_000:.1f} simulated hours; "
        f"{len(failed)} failed"
    )
    for result in sorted(failed, key=lambda each: each.seed)[:SHOWN_MAX]:
        plan, smallest = shrink(draw_plan(result.seed, nodes=nodes, twins=twins))
        console.print(describe(plan, smallest), markup=False)
    return 1 if failed else 0
