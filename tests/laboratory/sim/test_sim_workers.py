"""The workers of the simulator and the mutation gate must exit when their parent dies, even from SIGKILL."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes import until

WITHIN_S = 60


def children(pid: int) -> list[int]:
    """The running processes that `pid` has started."""
    try:
        tasks = list(Path(f"/proc/{pid}/task").iterdir())
        return [int(child) for task in tasks for child in (task / "children").read_text().split()]
    except FileNotFoundError:
        return []


def at_work(pid: int) -> list[int]:
    """Return the pids of the workers that are ready: each has started a thread to watch its parent."""
    found = []
    for child in children(pid):
        try:
            found += [child] * (len(list(Path(f"/proc/{child}/task").iterdir())) > 1)
        except FileNotFoundError:
            continue
    return found


def runs(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


# A very long task. Without its watcher thread, a worker would notice the parent's death only after finishing the task.
LONG = """
import os, time
from laboratory.sim.workers import workers
pool = workers(len(os.sched_getaffinity(0)))
pool.map(time.sleep, [10_000] * 8, chunksize=1)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [["-m", "psephos", "sim", "--seeds", "1000000"], ["-c", LONG]], ids=["sim", "a long task"]
)
def test_workers_end_with_a_killed_parent(command: list[str], tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, *command], cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as parent:
        try:
            until(lambda: len(at_work(parent.pid)) == len(os.sched_getaffinity(0)), 60, "the workers are at work")
            started = children(parent.pid)
        finally:
            parent.kill()
    until(lambda: not any(map(runs, started)), 60, "workers end with their parent")


IDLE = """
import os, signal, sys, time
from laboratory.sim.workers import workers
from serving.interrupts import run_interruptibly

def work():
    with workers(1) as pool:
        assert pool.apply(os.getpgrp) != os.getpgrp()
        os.killpg(0, signal.SIGTERM)
        time.sleep(100)

sys.exit(run_interruptibly(work))
"""


@pytest.mark.slow
def test_a_signal_to_the_whole_group_ends_a_parent_with_idle_workers() -> None:
    assert subprocess.run([sys.executable, "-c", IDLE], start_new_session=True, timeout=WITHIN_S).returncode == 143
