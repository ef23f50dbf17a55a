"""Worker processes that always end with the process that started them, and leave the terminal's signals to it."""

import contextlib
import multiprocessing
import os
import signal
import threading
from collections.abc import Iterator
from multiprocessing import resource_tracker
from multiprocessing.pool import Pool

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
_FROM_TERMINAL = {signal.SIGINT, signal.SIGHUP}


@contextlib.contextmanager
def workers(count: int, *, tasks_each: int | None = None) -> Iterator[Pool]:
    """A pool of worker processes, for a `with` block; each is replaced after `tasks_each` tasks."""
    with contextlib.ExitStack() as stack:
        # A child inherits blocked signals. Without that, a hang-up would kill the process that tracks the pool's locks,
        # and Ctrl-C a worker that is still importing; both end in tracebacks. Starting the tracker unblocks SIGINT.
        with _blocked(_FROM_TERMINAL):
            resource_tracker.ensure_running()
        with _blocked(_FROM_TERMINAL):
            context = multiprocessing.get_context("spawn")
            pool = stack.enter_context(context.Pool(count, initializer=_end_with_parent, maxtasksperchild=tasks_each))
        yield pool


@contextlib.contextmanager
def _blocked(signals: set[signal.Signals]) -> Iterator[None]:
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _end_with_parent() -> None:
    """End this process when its parent ends. Otherwise the workers of a killed parent would run for ever."""
    # SIGTERM to the command's group is for the parent, which then ends its workers. An idle worker that died first
    # would keep a lock of the pool, and the parent would wait for ever.
    os.setpgid(0, 0)
    threading.Thread(target=_await_parent, name="parent", daemon=True).start()


def _await_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
