"""Tests Ctrl-C during `make up`: the program stops, `make` reports success, and the terminal is usable again."""

import os
import pty
import select
import shlex
import subprocess
import sys
import time
from pathlib import Path

from cluster.processes import ROOT

PROGRAM = """
import os
from cluster.supervisor import Interrupts
from cluster.terminal import own_foreground
interrupts = Interrupts()
with own_foreground(), interrupts.installed():
    print("waiting", os.getpgrp() == os.getpid(), flush=True)
    interrupts.wait(3600)
print("given back", os.tcgetpgrp(0) != os.getpgrp(), flush=True)
"""
# Sends Ctrl-C before the first line that `wait` runs, then before the second, and so on, in the standard library too.
AT_EVERY_LINE = """
import faulthandler, itertools, signal, sys
from cluster.supervisor import Interrupts
faulthandler.dump_traceback_later(20, exit=True)
def trace(*_):
    if next(steps) == chosen:
        signal.raise_signal(signal.SIGINT)
    return trace
for chosen in itertools.count():
    interrupts, steps = Interrupts(), itertools.count()
    with interrupts.installed():
        sys.settrace(trace)
        interrupts.wait(0.05)
        sys.settrace(None)
    if next(steps) <= chosen:
        break
    assert interrupts.stop and not interrupts.hurry
    interrupts.wait(3600)
assert chosen > 2
"""


def read_until(terminal: int, text: str, within_s: float = 20) -> str:
    """Read the terminal until `text` appears, or until the terminal closes."""
    seen, deadline = "", time.monotonic() + within_s
    while text not in seen:
        assert time.monotonic() < deadline, f"{text!r} never came: {seen!r}"
        if select.select([terminal], [], [], 0.1)[0]:
            try:
                seen += os.read(terminal, 4096).decode(errors="replace")
            except OSError:  # the other side has closed the terminal
                break
    return seen


def test_ctrl_c_through_make_ends_with_success(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "Makefile").write_text(f"up:\n\t@{shlex.quote(sys.executable)} program.py\n")
    pid, terminal = pty.fork()
    if pid == 0:
        os.chdir(tmp_path)
        outer = {name: value for name, value in os.environ.items() if not name.startswith("MAKE")}
        os.execvpe("make", ["make", "up"], {**outer, "PYTHONPATH": str(ROOT)})
    try:
        assert "waiting True" in read_until(terminal, "waiting True")
        os.write(terminal, b"\x03")
        assert "given back True" in read_until(terminal, "given back True")
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    finally:
        os.close(terminal)


def test_ctrl_c_ends_the_wait_at_whatever_line_it_comes() -> None:
    subprocess.run([sys.executable, "-c", AT_EVERY_LINE], cwd=ROOT, check=True)


def test_process_group_is_unchanged_without_a_terminal() -> None:
    program = "import os; from cluster.terminal import own_foreground\nbefore = os.getpgrp()\n"
    program += "with own_foreground(): assert os.getpgrp() == before"
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    subprocess.run([sys.executable, "-c", program], stdin=subprocess.DEVNULL, env=environment, check=True)
