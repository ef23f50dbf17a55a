"""The workers of the simulator and the mutation gate must exit when their parent dies, even from SIGKILL."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster.processes import until
from tests.support.harness.system import needs_linux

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
import time
from laboratory.workers import CORES, workers
with workers(CORES) as pool:
    pool.map(time.sleep, [10_000] * 8, chunksize=1)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [["-m", "psephos", "sim", "--seeds", "1000000"], ["-c", LONG]], ids=["sim", "a long task"]
)
@needs_linux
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


SIGNALLED = """
import os, sys, time
from laboratory.workers import workers
from serving.process.interrupts import run_interruptibly

def work():
    with workers(1) as pool:
        if sys.argv[2] == "idle":
            assert pool.apply(os.getpgrp) != os.getpgrp()
        else:
            while not os.path.exists("importing"):
                time.sleep(0.01)
        os.killpg(0, int(sys.argv[1]))
        time.sleep(100)

if __name__ == "__main__":
    sys.exit(run_interruptibly(work))
elif sys.argv[2] == "starting":
    open("importing", "w").close()
    time.sleep(100)
"""


@pytest.mark.slow
@pytest.mark.parametrize("state", ["starting", "idle"])
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP], ids=lambda number: number.name)
def test_a_signal_to_the_whole_group_ends_all_without_a_word(number: int, state: str, tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(SIGNALLED)
    command = [sys.executable, "program.py", str(number), state]
    done = subprocess.run(command, cwd=tmp_path, start_new_session=True, capture_output=True, timeout=WITHIN_S)
    assert (done.returncode, done.stderr) == (128 + number, b"")
