"""Tunes the Python interpreter for a busy server."""

import gc
import sys


def tune_interpreter(*, gc_threshold: int) -> None:
    """Collect garbage only after `gc_threshold` new objects, and favour the event loop over computing threads.

    Call this once, at the start. The garbage collector never again scans the objects that exist by then.
    """
    # Our servers create almost no reference cycles. With default settings, the collector repeatedly scanned thousands
    # of pending transactions. That took a fifth of a validator's CPU time: 38 of 190 µs per transfer (batches of 50,
    # median of 3 runs).
    gc.collect()
    gc.freeze()
    gc.set_threshold(gc_threshold, 20, 50)
    # Let the event loop take the interpreter lock (GIL) back from computing threads after 0.5 ms instead of 5 ms. The
    # loop releases the lock at every system call, and must then wait to get it back. This happens about a dozen times
    # for each message between validators.
    sys.setswitchinterval(0.0005)
