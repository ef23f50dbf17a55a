"""A test that leaves a socket open fails itself, and no later test does."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
LEAKING = """
import gc, socket

def test_leaking():
    cycle = [socket.socket()]
    cycle.append(cycle)
    gc.collect()  # the cycle gets old, so that it is not collected soon

def test_innocent():
    gc.collect()
"""


@pytest.mark.slow
def test_the_leaking_test_is_the_one_that_fails(tmp_path: Path) -> None:
    (tmp_path / "test_two.py").write_text(LEAKING)
    options = ["-q", "-Werror", "--disable-plugin-autoload", "-p", "tests.support.harness.leaks", str(tmp_path)]
    done = subprocess.run([sys.executable, "-m", "pytest", *options], cwd=ROOT, capture_output=True, text=True)
    assert "ERROR at teardown of test_leaking" in done.stdout
    assert "cycle = [socket.socket()]" in done.stdout
    assert "2 passed, 1 error" in done.stdout
