"""Measures the cores' speed during a benchmark: on a shared host, other virtual machines can slow the cores down.

If another machine's load shares a core's execution units, the same work takes 50 % longer, for seconds or minutes. The
system does not show this. So a small process does a fixed piece of work on each core in turn, and records its CPU time.
This process uses 2 % of one core.
"""

import multiprocessing
import os
import signal
import statistics
import time
from multiprocessing.connection import Connection
from typing import NamedTuple

from laboratory.bench import machine

LOOPS = 30_000  # loop iterations per speed sample; a sample takes a few milliseconds
PAUSE_S = 0.15
_END = "end"
_LAP = "lap"


class Speed(NamedTuple):
    """CPU milliseconds for a fixed piece of work: the mean and the 10th percentile of the samples."""

    mean_ms: float
    fast_ms: float


class SpeedProbe:
    """Samples the cores' speed in a separate process during a `with` block.

    After the block, `speed` holds the result for the whole period.
    """

    def __init__(self) -> None:
        self.speed = Speed(0.0, 0.0)
        context = multiprocessing.get_context("spawn")
        self._ours, self._theirs = context.Pipe()
        self._process = context.Process(target=_sample, args=(self._theirs,), daemon=True)

    def __enter__(self) -> "SpeedProbe":
        self._process.start()
        # Close our copy of the child's end of the pipe. Otherwise `recv` would hang if the child died.
        self._theirs.close()
        return self

    def __exit__(self, *_: object) -> None:
        self._ours.send(_END)
        self.speed = Speed(*self._ours.recv())
        self._process.join()

    def lap(self) -> Speed:
        """The speed since the last lap, or since the start. Waits for the next sample, at most PAUSE_S."""
        self._ours.send(_LAP)
        return Speed(*self._ours.recv())


def work() -> float:
    """Do a fixed piece of work that fits into a core's caches. Returns its CPU time in milliseconds."""
    began_s = time.process_time()
    total = 0
    for number in range(LOOPS):
        total += number * number & 0xFFFF
    return (time.process_time() - began_s) * 1000


def _sample(ends: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the parent process, which then ends this one
    cores = machine.cores()
    samples: list[float] = []
    lap_begins = 0
    while True:
        for core in cores:
            if hasattr(os, "sched_setaffinity"):  # macOS chooses the core itself
                os.sched_setaffinity(0, {core})
            samples.append(work())
        if ends.poll(PAUSE_S):
            if ends.recv() == _END:
                ends.send(_speed(samples))
                return
            ends.send(_speed(samples[lap_begins:]))
            lap_begins = len(samples)


def _speed(samples: list[float]) -> Speed:
    fast_ms = statistics.quantiles(samples, n=10, method="inclusive")[0] if len(samples) > 1 else samples[0]
    return Speed(statistics.fmean(samples), fast_ms)
