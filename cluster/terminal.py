"""Directs the terminal's Ctrl-C to this process only, and away from a parent such as `make`."""

import contextlib
import os
import signal
import sys
from collections.abc import Iterator


@contextlib.contextmanager
def own_foreground() -> Iterator[None]:
    """Make this process the terminal's foreground group during the `with` block, so that only it gets Ctrl-C.

    Under `make`, Ctrl-C would reach both processes, and make would report a failure (exit code 2 or 130) although
    everything stopped as asked. So this process takes the foreground with a group of its own, as shells do for
    their jobs, and make passes on our exit code. Without a terminal, or under a shell, this does nothing.
    """
    try:
        terminal = sys.stdin.fileno()
        former = os.tcgetpgrp(terminal)
    except (OSError, ValueError):  # no terminal, or stdin closed
        former = -1
    if former < 0 or os.getpgrp() == os.getpid() or former != os.getpgrp():
        yield
        return
    # A background process that gives the terminal to another group is stopped unless it ignores SIGTTOU. Ctrl-Z
    # (SIGTSTP) is ignored, since it would stop only this process, and make would wait for ever.
    before = {number: signal.signal(number, signal.SIG_IGN) for number in (signal.SIGTTOU, signal.SIGTSTP)}
    os.setpgid(0, 0)
    os.tcsetpgrp(terminal, os.getpgrp())
    try:
        yield
    finally:
        with contextlib.suppress(OSError):  # the terminal may be gone
            os.tcsetpgrp(terminal, former)
        for number, handler in before.items():
            signal.signal(number, handler)
