"""SIGTERM and SIGHUP clean up as Ctrl-C does: in plain code and under both event loops."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.processes import ENVIRONMENT, until

pytestmark = pytest.mark.slow

# Its clean-up lasts until its standard input is closed. Under an event loop, that needs a helper task to live on.
PROGRAM = """
import asyncio, pathlib, select, sys, time, uvloop
from serving.process import interrupts

interrupts.ECHO_S = float(sys.argv[2])

def await_input():
    while not select.select([0], [], [], 0.01)[0]:
        pass

def plain():
    try:
        print("working", flush=True)
        while True:
            time.sleep(0.01)
    finally:
        pathlib.Path("cleaning").touch()
        await_input()
        print("cleaned", flush=True)
        pathlib.Path("cleaned").touch()

async def work():
    helper = asyncio.create_task(asyncio.Event().wait())
    try:
        print("working", flush=True)
        await asyncio.Event().wait()
    finally:
        pathlib.Path("cleaning").touch()
        await asyncio.sleep(0)
        assert not helper.done()
        await_input()
        print("cleaned", flush=True)
        pathlib.Path("cleaned").touch()

ways = {"plain": plain, "asyncio": lambda: asyncio.run(work()), "uvloop": lambda: uvloop.run(work())}
sys.exit(interrupts.run_interruptibly(ways[sys.argv[1]]))
"""


@contextmanager
def working(folder: Path, way: str, ignored: str = "USR1", echo_s: float = 0) -> Iterator[subprocess.Popen[bytes]]:
    words = ["sh", "-c", f'trap "" {ignored}; exec "$@"', "sh", sys.executable, "-c", PROGRAM, way, str(echo_s)]
    with subprocess.Popen(words, cwd=folder, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        try:
            assert child.stdout is not None
            assert child.stdout.readline() == b"working\n"
            yield child
        finally:
            child.kill()


def interrupt(child: subprocess.Popen[bytes], folder: Path, number: int) -> None:
    child.send_signal(number)
    until((folder / "cleaning").exists, 60, "the clean-up begins")


@pytest.mark.parametrize("way", ["plain", "asyncio", "uvloop"])
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143), (signal.SIGHUP, 129)])
def test_each_signal_cleans_up_also_in_a_background_job(tmp_path: Path, way: str, number: int, code: int) -> None:
    with working(tmp_path, way, ignored="INT") as child:
        interrupt(child, tmp_path, number)
        assert (child.communicate(timeout=60)[0], child.returncode) == (b"cleaned\n", code)


@pytest.mark.parametrize(("number", "echo_s"), [(signal.SIGHUP, 0), (signal.SIGTERM, 600)])
def test_neither_an_echo_nor_a_lost_reader_cuts_the_clean_up_short(tmp_path: Path, number: int, echo_s: int) -> None:
    with working(tmp_path, "uvloop", echo_s=echo_s) as child:
        assert child.stdin is not None
        assert child.stdout is not None
        interrupt(child, tmp_path, number)
        child.stdout.close()
        child.send_signal(number)
        child.stdin.close()
        assert child.wait(60) == 128 + number
        assert (tmp_path / "cleaned").exists()


def test_a_second_signal_ends_the_command_at_once(tmp_path: Path) -> None:
    with working(tmp_path, "uvloop") as child:
        interrupt(child, tmp_path, signal.SIGTERM)
        child.terminate()
        assert child.wait(60) == 143
        assert not (tmp_path / "cleaned").exists()


def test_nohup_is_respected(tmp_path: Path) -> None:
    with working(tmp_path, "asyncio", ignored="HUP") as child:
        child.send_signal(signal.SIGHUP)
        interrupt(child, tmp_path, signal.SIGTERM)
        assert (child.communicate(timeout=60)[0], child.returncode) == (b"cleaned\n", 143)
