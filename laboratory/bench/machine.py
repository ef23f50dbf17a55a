"""Measures the CPU time and memory of processes, the size of folders, and the time of a synced write."""

import contextlib
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import psutil

from serving.disk.files import sync_file

SYNCS = 15
SYNC_BYTES = 4096


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """A process's total CPU time in seconds (user and system, all threads), and its resident memory in bytes."""

    cpu_s: float
    resident_bytes: int


def process_usage(pid: int) -> ProcessUsage | None:
    """The resources that a process has used so far; None if the process has ended."""
    try:
        process = psutil.Process(pid)
        times = process.cpu_times()
        return ProcessUsage(times.user + times.system, process.memory_info().rss)
    except (psutil.Error, OSError):
        return None


def cores() -> list[int]:
    """The numbers of the cores that this process may use."""
    return sorted(os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else range(os.cpu_count() or 1))


def resident_peak_bytes(pid: int) -> int:
    """The peak resident memory of a process; 0 if the system does not report it."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():  # psutil 7 has no peak
            if line.startswith("VmHWM:"):
                return int(line.split()[1]) * 1024
    return 0


def anonymous_bytes(pid: int) -> int:
    """A process's resident memory, excluding reclaimable file-backed pages; 0 if the system does not report it.

    LevelDB maps its tables into memory. The pages that it has read count as resident until the system needs the memory.
    """
    with contextlib.suppress(psutil.Error, OSError):
        memory = psutil.Process(pid).memory_info()
        return memory.rss - getattr(memory, "shared", memory.rss)
    return 0


def written_bytes(pid: int) -> int:
    """The bytes that a process has written to disks so far; 0 if the system does not report it."""
    if sys.platform == "linux":
        with contextlib.suppress(psutil.Error, OSError, AttributeError):  # a kernel may lack these counters
            return psutil.Process(pid).io_counters().write_bytes
    return 0


def machine_busy_s() -> float:
    """The machine's busy CPU seconds since boot, including time stolen by the hypervisor; 0 if not reported."""
    try:
        times = psutil.cpu_times()
    except OSError:
        return 0.0
    return sum(getattr(times, kind, 0.0) for kind in ("user", "nice", "system", "irq", "softirq", "steal"))


def folder_bytes(folder: Path) -> int:
    """The total size of all files below a folder. Files that are deleted during the scan are skipped."""
    total = 0
    for root, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(OSError):
                total += os.stat(os.path.join(root, name)).st_size
    return total


def synced_write_ms(folder: Path | None) -> float:
    """The median time to sync a 4 KiB write in `folder`, or in the folder for temporary files.

    A validator needs a synced write for each final block and each signature.
    """
    times = []
    with tempfile.NamedTemporaryFile(dir=folder) as file:
        for _ in range(SYNCS):
            file.write(bytes(SYNC_BYTES))
            file.flush()
            began = time.perf_counter()
            sync_file(file.fileno())
            times.append(time.perf_counter() - began)
    return statistics.median(times) * 1e3


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The resource usage of each process and of the machine at one moment. `at_s` is from `time.perf_counter`."""

    at_s: float
    usage: Mapping[str, ProcessUsage]
    machine_s: float


def snapshot(pids: Mapping[str, int]) -> Snapshot:
    """The resources that these processes and the machine have used so far; ended processes are left out."""
    found = {name: usage for name, pid in pids.items() if (usage := process_usage(pid)) is not None}
    return Snapshot(time.perf_counter(), found, machine_busy_s())
