"""Psephos does without what only Linux has. tests/serving/disk/test_serving_files.py tests the ways to sync a file."""

import asyncio
import gc
import json
import os
import resource
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.processes import ROOT, ask_ps
from serving.http.connections import raise_file_limit
from serving.process import interpreter
from tests.support.cluster.processes import ENVIRONMENT, command

needs_ps = pytest.mark.skipif(shutil.which("ps") is None, reason="this machine has no ps")


@needs_ps
@pytest.mark.e2e
def test_a_network_runs_and_is_measured_without_proc_glibc_and_calls_of_linux(tmp_path: Path) -> None:
    path = os.pathsep.join((str(ROOT / "tests/support/harness/plain_posix"), str(ROOT)))
    options = ("--validators", "2", "--count", "20", "--clients", "4", "--scratch", str(tmp_path), "--json")
    done = subprocess.run(
        command("bench", "votes", *options), env={**ENVIRONMENT, "PYTHONPATH": path}, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert told["machine"]["processor"] == "unknown", "/proc was hidden"
    assert told["median"]["final"] == 20
    assert told["median"]["processes"]["validator-2"]["resident_bytes"] > 10e6


@needs_ps
def test_a_start_time_reads_the_same_in_every_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    first = ask_ps(os.getpid(), "lstart")
    monkeypatch.setenv("TZ", "JST-9")
    assert ask_ps(os.getpid(), "lstart").partition(":")[0] == first.partition(":")[0] != ""


def test_the_file_limit_rises_where_the_hard_limit_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    limits = [(256, 2**63 - 1)]

    def as_macos(_: int, wanted: tuple[int, int]) -> None:
        if wanted[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(wanted)

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", as_macos)
    assert raise_file_limit() == 10_240


async def test_garbage_is_collected_where_memory_cannot_be_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    collected = asyncio.Event()
    monkeypatch.setattr(interpreter, "resident_bytes", lambda: 0)
    monkeypatch.setattr(interpreter, "BLIND_S", 0.0)
    monkeypatch.setattr(gc, "collect", collected.set)
    async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
        watcher = tasks.create_task(interpreter.collect_garbage_on_growth())
        await collected.wait()
        watcher.cancel()
