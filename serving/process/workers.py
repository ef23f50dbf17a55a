"""A pool with one thread per core, for computations that release the interpreter lock (GIL). Not for disk I/O."""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

THREADS = os.cpu_count() or 1
_WORKERS = ThreadPoolExecutor(THREADS, thread_name_prefix="worker")  # starts a thread when it needs one


async def compute(function: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """Run a function in a worker thread, and return its result. The work should take milliseconds, mostly in C.

    For example, libsodium's functions are suitable, because PyNaCl releases the interpreter lock while they run.
    """
    return await asyncio.get_running_loop().run_in_executor(_WORKERS, lambda: function(*arguments, **named))
