"""Makes SIGTERM and SIGHUP do what Ctrl-C does, in a command that ends by itself.

Such a command cleans up in `finally` and `with` blocks, and need not know which signal came. Plain code gets a
KeyboardInterrupt. Under `asyncio.run` or `uvloop.run`, the first signal cancels the main task, and `run` raises
KeyboardInterrupt once that task has cleaned up; a second signal raises it at once.
"""

import os
import signal
import time
from collections.abc import Callable
from types import FrameType

from serving.process.outputs import drop_refused_output

ECHO_S = 0.1  # `timeout` and `make` pass on a signal that the whole process group gets too, so one arrives as two


def run_interruptibly(command: Callable[[], int]) -> int:
    """Run a program's `command` in the main thread, and return its exit code. The handlers stay until the exit.

    The code is 143 after SIGTERM, 129 after SIGHUP, and 130 if a KeyboardInterrupt of Ctrl-C left the command. A SIGHUP
    that is ignored, as under `nohup`, stays ignored.
    """
    first: int | None = None
    first_at_s = 0.0

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal first, first_at_s
        if first is None:
            first = number
            first_at_s = time.monotonic()
            drop_refused_output()  # the same signal may have ended the terminal, or the reader of a pipe
        elif number == signal.SIGHUP or time.monotonic() - first_at_s < ECHO_S:
            return  # a closing terminal sends several, and means no hurry
        on_ctrl_c = signal.getsignal(signal.SIGINT)  # Python's own handler, or that of a running event loop
        if not callable(on_ctrl_c):
            raise KeyboardInterrupt
        on_ctrl_c(signal.SIGINT, frame)

    # A script's background job starts with SIGINT ignored, and an event loop would then install no handler.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, interrupt)
    if not hangups_are_ignored():
        signal.signal(signal.SIGHUP, interrupt)
    try:
        code = command()
    except KeyboardInterrupt:
        code = 128 + signal.SIGINT
    return code if first is None else 128 + first


def hangups_are_ignored() -> bool:
    """Whether this process ignores SIGHUP, as `nohup` arranges. Nobody may then install a handler for it."""
    return signal.getsignal(signal.SIGHUP) == signal.SIG_IGN


def end_at_next_signal() -> None:
    """From now on, Ctrl-C and SIGTERM end the process at once, without waiting for its threads or for any cleanup."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _frame: os._exit(128 + number))
