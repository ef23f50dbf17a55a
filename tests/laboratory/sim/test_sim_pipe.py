"""The bandwidth of simulated links: when frames leave, and in which order."""

import math
from functools import partial

from laboratory import report
from laboratory.plan import Fault, Plan
from laboratory.sim.pipe import OVERHEAD_BYTES, Pipe
from laboratory.sim.run import record_plan
from laboratory.sim.scheduler import Scheduler


def departures_s(frames: dict[str, int], changes: dict[int, float]) -> dict[str, float]:
    """When frames of these sizes leave a pipe of 1 Mbit/s, whose bandwidth changes at these seconds."""
    scheduler, left = Scheduler(), dict[str, float]()
    pipe = Pipe(scheduler, 1)

    def note(name: str) -> None:
        left[name] = scheduler.now_us / 1e6

    for name, size in frames.items():
        pipe.send(size - OVERHEAD_BYTES, partial(note, name), urgent=name == "urgent")
    for at_s, mbit_s in changes.items():
        scheduler.after(at_s * 10**6, partial(pipe.set_bandwidth, mbit_s))
    while scheduler.run_next():
        pass
    return left


def test_an_urgent_frame_overtakes_only_what_is_not_in_the_socket() -> None:
    frames = {"a": 125_000, "b": 250_000, "c": 125_000, "urgent": 125_000}
    assert departures_s(frames, {}) == {"a": 1, "b": 3, "urgent": 4, "c": 5}


def test_a_new_bandwidth_holds_for_the_rest_of_a_frame() -> None:
    assert departures_s({"a": 10**6, "b": 10**6, "c": 10**6}, {4: 4, 6: math.inf}) == {"a": 5, "b": 6, "c": 6}


def test_the_lowest_throttle_slows_ballots_while_it_lasts() -> None:
    faults = [Fault("throttle", ("validator-1",), 1, 2, mbit_s=mbit_s) for mbit_s in (100, 0.05)]
    _, record = record_plan(Plan(2, duration_s=4, rate=3, faults=faults))
    thin, healed = (
        [one.ended_s - one.started_s for one in record.requests if 0 < one.started_s - begin_s < 0.8]
        for begin_s in (1, 3.2)
    )
    assert min(thin) > 0.1 > min(healed)
    assert report.make(record)["violations"] == []
