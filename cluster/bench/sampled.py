"""Runs `psephos` with a sampler of its CPU time: `python -m cluster.bench.sampled FILE [--from-start] node --config F`.

SIGUSR2 starts the sampling; --from-start starts it immediately. The next SIGUSR2 stops the sampling, and writes the
microseconds spent in each stack to FILE as JSON.

During sampling, the kernel sends SIGPROF after every few milliseconds of CPU time. The handler charges the main
thread's CPU time since the last sample to the current stack. Python runs the handler only between bytecodes, so time in
C code is charged to the calling Python function. Other threads are recorded by name, without stacks.

The samples cover all CPU time except that of non-Python threads, which run LevelDB's compactions. `profile.py` derives
the time of those threads from /proc.
"""

import json
import runpy
import signal
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from types import FrameType

INTERVAL_S = 0.004  # most kernels' timers tick every 4 ms, so a shorter interval would have no effect
FROM_START = "--from-start"
START = "<start>"  # the CPU time that the process used before the sampler began
NATIVE = "<native>"  # a pseudo-frame for time spent in C code just before it calls a Python function


class StackSampler:
    """Collects CPU time by stack. A stack lists its frames as "file:function", innermost first."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._spent: Counter[tuple[str, ...]] = Counter()
        self._main_ns = 0
        self._threads_ns: dict[int, int] = {}

    def toggle(self, _number: int, _frame: FrameType | None) -> None:
        """Start sampling, or stop it and write the file."""
        if signal.getitimer(signal.ITIMER_PROF)[1] > 0:
            signal.setitimer(signal.ITIMER_PROF, 0)
            self._record_other_threads()
            rows = [[spent / 1e3, list(stack)] for stack, spent in self._spent.most_common()]
            self._path.write_text(json.dumps(rows))
            return
        self._record_other_threads()
        self._spent.clear()
        self.begin()

    def begin(self) -> None:
        """Start sampling."""
        self._main_ns = time.thread_time_ns()
        signal.setitimer(signal.ITIMER_PROF, INTERVAL_S, INTERVAL_S)

    def begin_with_start(self) -> None:
        """Start sampling, and include the CPU time that the process has used so far."""
        self._spent[(START,)] = time.process_time_ns()
        self.begin()

    def note(self, _number: int, frame: FrameType | None) -> None:
        """Add the main thread's CPU time since the last sample to its current stack."""
        now_ns = time.thread_time_ns()
        stack = []
        if frame is not None and frame.f_lasti <= 2:  # this function has not begun: C code was about to call it
            stack.append(NATIVE)
            frame = frame.f_back
        while frame is not None:
            code = frame.f_code
            stack.append(f"{code.co_filename}:{code.co_qualname}")
            frame = frame.f_back
        self._spent[tuple(stack)] += now_ns - self._main_ns
        self._main_ns = now_ns

    def _record_other_threads(self) -> None:
        """Record the other threads' CPU time since the last call. Numbered threads of one pool share an entry."""
        main_thread = threading.main_thread()
        for thread in threading.enumerate():
            if thread is main_thread or thread.ident is None:
                continue
            taken_ns = time.clock_gettime_ns(time.pthread_getcpuclockid(thread.ident))
            name = f"thread {thread.name.rstrip('0123456789').rstrip('_')}"
            self._spent[(name,)] += taken_ns - self._threads_ns.get(thread.ident, 0)
            self._threads_ns[thread.ident] = taken_ns


if __name__ == "__main__":
    sampler = StackSampler(Path(sys.argv[1]))
    signal.signal(signal.SIGPROF, sampler.note)
    signal.siginterrupt(signal.SIGPROF, False)  # interrupted system calls of C libraries are resumed
    signal.signal(signal.SIGUSR2, sampler.toggle)
    signal.siginterrupt(signal.SIGUSR2, False)
    arguments = sys.argv[2:]
    if arguments[:1] == [FROM_START]:
        arguments = arguments[1:]
        sampler.begin_with_start()
    sys.argv[1:] = arguments
    runpy.run_module("psephos", run_name="__main__", alter_sys=True)
