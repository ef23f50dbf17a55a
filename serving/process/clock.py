"""A monotonic clock that goes on while the host sleeps.

`time.monotonic` and the event loop's clock stop during sleep. That suits a timeout, since the process could do nothing
meanwhile. But whatever keeps track of another host's time must count the sleep, because that host's clock has run on.
"""

import sys
import time

# See clock_gettime(2) of Linux, and clock_gettime(3) of macOS. Linux's own CLOCK_MONOTONIC_RAW stops during sleep.
if sys.platform == "darwin":
    _CLOCK = time.CLOCK_MONOTONIC_RAW
else:
    _CLOCK = time.CLOCK_BOOTTIME


def since_boot_s() -> float:
    """The seconds since the host has started, including its sleep. Setting the wall clock does not change them."""
    return time.clock_gettime(_CLOCK)
