"""Directs the terminal's Ctrl-C to this process only, and away from a parent such as `make`."""

import contextlib
import os
import signal
import sys
from collections.abc import Iterator


@contextlib.contextmanager
def own_foreground() -> Iterator[None]:
    """Make this process the terminal's foreground group during the `with` block, so that no other process gets Ctrl-C.

    Otherwise Ctrl-C would also reach a parent `make`, which would report a failure (exit code 2 or 130) even after a
    clean shutdown. With its own process group, this process alone decides the exit code. The function does nothing if
    there is no terminal, or if a shell has already given this process its own group.
    """
    try:
        terminal = sys.stdin.fileno()
        former = os.tcgetpgrp(terminal)
    except (OSError, ValueError):  # no terminal, or stdin closed
        former = -1
    if former < 0 or os.getpgrp() == os.getpid() or former != os.getpgrp():
        yield
        return
    # Ignore SIGTTOU, which would suspend this process when it calls tcsetpgrp from the background. Also ignore
    # Ctrl-Z (SIGTSTP): it would suspend only this process, and `make` would wait forever.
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
