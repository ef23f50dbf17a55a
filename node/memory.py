"""Sets when the process returns freed memory to the operating system."""

import contextlib
import ctypes

# mallopt's parameter numbers, from <malloc.h>
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3


def tune_malloc() -> None:
    """Make glibc return large buffers to the system as soon as they are freed. Does nothing without mallopt(3).

    By default, once glibc has freed a large buffer, it allocates later buffers of that size (up to 32 MiB) on its heap.
    Processing blocks with many ballots then fragments the heap. With this setting, a validator spends 5 % more time on
    a ballot, and needs 60 to 80 MB less memory.
    """
    with contextlib.suppress(AttributeError, OSError):  # a C library without mallopt
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(_M_MMAP_THRESHOLD, 1 << 20)
        mallopt(_M_TRIM_THRESHOLD, 4 << 20)
