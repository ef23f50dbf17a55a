"""A server goes on when nobody reads its log, and accounts for every line."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.processes import ENVIRONMENT

pytestmark = pytest.mark.slow

LINES = 10_000  # more than a pipe and the queue hold
PROGRAM = f"""
import logging, os, sys
from serving.process import logs
from serving.process import outputs

outputs.EXIT_WAIT_S = float(sys.argv[1])
outputs.outlive_outputs()
logs.configure("server", "ERROR", "json")
for number in range({LINES}):
    logging.error("%d", number)
print("logged")
sys.stdin.read()
"""


@contextmanager
def having_logged(log: int, exit_wait_s: float) -> Iterator[subprocess.Popen[bytes]]:
    """A process that has logged all its lines to the descriptor `log`, and ends when its input is closed."""
    words, pipe = [sys.executable, "-c", PROGRAM, str(exit_wait_s)], subprocess.PIPE
    with subprocess.Popen(["timeout", "100", *words], env=ENVIRONMENT, stdin=pipe, stdout=pipe, stderr=log) as child:
        os.close(log)
        assert child.stdout is not None
        assert child.stdout.readline() == b"logged\n"
        yield child


@pytest.mark.parametrize("is_blocking", [True, False])
def test_a_late_reader_gets_each_line_or_its_count_in_its_place(is_blocking: bool) -> None:
    reader, writer = os.pipe()
    os.set_blocking(writer, is_blocking)
    with open(reader) as log, having_logged(writer, exit_wait_s=100) as child:
        assert child.stdin is not None
        child.stdin.close()
        messages = [json.loads(line)["message"] for line in log]
    expected = 0
    for message in messages:
        if "lines were dropped here" in message:
            expected += int(message.split()[0])
        else:
            assert message == str(expected)
            expected += 1
    assert len(messages) < expected == LINES


def test_the_exit_does_not_wait_for_a_reader_that_never_comes() -> None:
    reader, writer = os.pipe()
    with open(reader), having_logged(writer, exit_wait_s=0.1) as child:
        child.communicate()
        assert child.returncode == 0


def test_a_file_gets_every_line_at_once(tmp_path: Path) -> None:
    with having_logged(os.open(tmp_path / "log", os.O_WRONLY | os.O_CREAT), exit_wait_s=0):
        assert len((tmp_path / "log").read_text().splitlines()) == LINES
