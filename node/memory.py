"""Sets how often the garbage collector runs, and when the process returns freed memory to the operating system."""

import contextlib
import ctypes
import gc

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3  # mallopt's parameter numbers, from <malloc.h>


def tune() -> None:
    """Apply the memory settings. Call this once, after creating everything that lives as long as the process."""
    _tune_garbage_collector()
    _tune_malloc()


def _tune_garbage_collector() -> None:
    """Run the cyclic garbage collector rarely, and never over objects that live as long as the process.

    The node creates almost no reference cycles. With default settings, the collector repeatedly scanned thousands of
    pending transactions. That took a fifth of a validator's CPU time: 38 of 190 µs per transfer (batches of 50, median
    of 3 runs).
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 50)


def _tune_malloc() -> None:
    """Make glibc return large buffers to the system as soon as they are freed. Does nothing without mallopt(3).

    By default, once glibc has freed a large buffer, it allocates later buffers of that size (up to 32 MiB) on its heap.
    Processing blocks with many ballots then fragments the heap. With this setting, a validator spends 5 % more time on
    a ballot, and needs 60 to 80 MB less memory.
    """
    with contextlib.suppress(AttributeError, OSError):  # a C library without mallopt
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(_M_MMAP_THRESHOLD, 1 << 20)
        mallopt(_M_TRIM_THRESHOLD, 4 << 20)
