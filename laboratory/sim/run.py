"""Plays plans in the simulator, and reduces a failure to the fewest faults that still cause it."""

import logging
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from laboratory import history
from laboratory.plan import Fault, LinkQuality, Plan
from laboratory.record import RunRecord
from laboratory.sim.faults import generate_plan
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.scheduler import Scheduler
from laboratory.sim.world import Guest, World

SHRINK_RUNS_MAX = 200
STEP_S_MAX = 15  # the processor time in which simulated time must advance
PROGRESS_US = 250_000
MEASURE_US = 20_000  # how often to look for a quorum, besides at each fault and each block


@dataclass(frozen=True)
class SeedResult:
    """The result of one seed. `invariant` is the broken invariant, or empty; the other fields describe the run."""

    seed: int
    nodes: int
    invariant: str
    detail: str
    height: int
    simulated_ms: int
    acknowledged: int


def run_plan(plan: Plan, guest: type[Guest] | None = None) -> SeedResult:
    """Run one plan for its verdict alone."""
    return _play(World(plan, guest))


def record_plan(plan: Plan, on_progress: Callable[[float], None] = lambda _: None) -> tuple[SeedResult, RunRecord]:
    """Run one plan for its report. `on_progress` gets the plan's time in seconds, now and then.

    Ctrl-C ends the run, and is not raised: the record then says that it `is_interrupted`.
    """
    world = World(plan)
    world.recorder.is_tracing = True

    def tell() -> None:
        world.scheduler.after(PROGRESS_US, tell)
        on_progress(max(0.0, world.recorder.now_s()))

    def measure() -> None:
        world.scheduler.after(MEASURE_US, measure)
        world.measure_quorum()

    try:
        tell()
        measure()
        result = _play(world)
    except KeyboardInterrupt:
        world.recorder.record.is_interrupted = True
        result = _result(world)
    world.injector.give_up()
    for client in world.clients:
        client.kill()  # so that the history has the requests that still wait
    record = world.recorder.finish()
    record.settled_s = record.ended_s - plan.duration_s if world.has_recovered else None
    if record.is_interrupted:
        record.notes.insert(0, f"The run was interrupted at second {record.ended_s:.2f}.")
    elif result.invariant:
        record.notes.insert(0, f"The run stopped at second {record.ended_s:.2f}, so the other promises stay open.")
    return result, record


def _play(world: World) -> SeedResult:
    """An unexpected exception from the code under test is reported as a broken invariant."""
    invariant = detail = ""
    checker = world.checker
    record = world.recorder.record
    logging.disable(logging.CRITICAL)
    try:
        with _step_limit(world.scheduler):
            world.run()
    except Exception as error:
        broken = (
            error if isinstance(error, BrokenInvariant) else BrokenInvariant(f"no {type(error).__name__}", repr(error))
        )
        invariant = broken.invariant
        detail = str(broken)
        record.violations.append(history.Violation(invariant, broken.detail))
        record.traces.marked[broken.height or checker.height + 1] = "where a promise broke"
    finally:
        logging.disable(logging.NOTSET)
    return _result(world, invariant, detail)


def _result(world: World, invariant: str = "", detail: str = "") -> SeedResult:
    plan = world.plan
    checker = world.checker
    figures = checker.height, world.scheduler.now_us // 1000, len(checker.acknowledged)
    return SeedResult(plan.seed, plan.validators, invariant, detail, *figures)


@contextmanager
def _step_limit(scheduler: Scheduler) -> Iterator[None]:
    """Interrupt a step that never ends. The limit counts CPU time, so other load on the machine cannot trigger it."""
    seen_us = -1

    def interrupt(_number: int, _frame: object) -> None:
        nonlocal seen_us
        if scheduler.now_us == seen_us:
            raise BrokenInvariant("every step ends", f"one step has taken {STEP_S_MAX} s of processor time")
        seen_us = scheduler.now_us

    before = signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, STEP_S_MAX, STEP_S_MAX)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def run_seed(seed: int, *, nodes: int | None = None, twins: bool = False) -> SeedResult:
    """Generate the seed's plan, and run it."""
    return run_plan(generate_plan(seed, nodes=nodes, twins=twins))


def shrink(plan: Plan, runs_max: int = SHRINK_RUNS_MAX) -> tuple[Plan, SeedResult]:
    """The plan with the fewest faults that still break the same invariant, and its result."""
    failing = run_plan(plan)
    runs_left = runs_max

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
    simplifications: list[Callable[[Plan], Plan]] = [
        lambda plan: replace(plan, links=LinkQuality(), delay_ms=0),
        lambda plan: replace(plan, machines={}),
        lambda plan: replace(plan, liars={}),
    ]
    for simplify in simplifications:
        if (simpler := simplify(plan)) != plan and still_fails(simpler):
            plan = simpler
    return plan, failing


def _fewest(plan: Plan, still_fails: Callable[[Plan], bool]) -> list[Fault]:
    """Leave out half of the faults, then quarters, and finally single ones, as long as the run still fails."""
    faults = list(plan.faults)
    size = max(1, len(plan.faults) // 2)
    while faults:
        start = 0
        shorter = False
        while start < len(faults):
            rest = faults[:start] + faults[start + size :]
            if still_fails(replace(plan, faults=rest)):
                faults = rest
                shorter = True
            else:
                start += size
        if size == 1 and not shorter:
            break
        size = max(1, size // 2)
    return faults
