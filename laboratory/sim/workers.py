"""Worker processes that always end with the process that started them."""

import multiprocessing
import os
import threading
from multiprocessing.pool import Pool


def workers(count: int, *, tasks_each: int | None = None) -> Pool:
    """A pool of worker processes; each is replaced after `tasks_each` tasks."""
    return multiprocessing.get_context("spawn").Pool(count, initializer=_end_with_parent, maxtasksperchild=tasks_each)


def _end_with_parent() -> None:
    """End this process when its parent ends. Otherwise the workers of a killed parent would run for ever."""
    # Signals to the command's group are for the parent, which then ends its workers. An idle worker that died first
    # would keep a lock of the pool, and the parent would wait for ever.
    os.setpgid(0, 0)
    threading.Thread(target=_await_parent, name="parent", daemon=True).start()


def _await_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
