"""Keeps a process at work when nobody reads its output: its terminal has closed, or its pipe's reader left or hangs."""

import atexit
import errno
import io
import os
import select
import signal
import stat
import sys
import threading
import time
from collections.abc import Iterable
from typing import Any, TextIO

from serving.process.logs import format_warning

WAITING_BYTES_MAX = 256 << 10  # some 2,000 lines
EXIT_WAIT_S = 1.5  # so that the whole exit is at most 2 s late


def outlive_outputs() -> None:
    """From now on, drop what standard output and standard error do not take, instead of raising an error or waiting.

    A file is written at once. A pipe, socket or terminal is written by a thread. If it is closed, this process gets
    SIGHUP, so that one signal decides whether it goes on.
    """
    # If the process was started without one of the three, a database or a socket would get that descriptor.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    errors = _open(2)
    results = errors if os.path.sameopenfile(1, 2) else _open(1)  # one queue keeps the order of both
    sys.stdout = _as_text(results, sys.stdout)
    sys.stderr = _as_text(errors, sys.stderr)
    atexit.register(_await_readers, {results, errors})


def drop_refused_output() -> None:
    """From now on, drop in silence what a closed pipe or terminal refuses. The streams stay the same objects."""
    for stream in (sys.__stdout__, sys.__stderr__):
        if stream is not None and not stream.closed and not _is_file(stream.fileno()):
            file: Any = getattr(stream.buffer, "raw", stream.buffer)  # `python -u` has no buffer in between
            file.write = _Output(file.fileno(), hangs_up=False).write


class _Output(io.FileIO):
    """An output that takes everything, even if it has to drop it. With `hangs_up`, its end raises SIGHUP once."""

    def __init__(self, descriptor: int, *, hangs_up: bool = True) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._hangs_up = hangs_up

    def write(self, data: Any) -> int:
        try:
            return os.write(self.fileno(), data)
        except BlockingIOError:  # another process has made the shared pipe non-blocking
            select.select([], [self], [])
            return 0
        except OSError as error:
            if error.errno in (errno.EPIPE, errno.EIO) and self._hangs_up:
                self._hangs_up = False
                signal.raise_signal(signal.SIGHUP)
            return len(data)


class _QueuedOutput(_Output):
    """An output that never waits for its reader. Lines beyond a full queue are dropped, and a warning counts them."""

    def __init__(self, descriptor: int) -> None:
        super().__init__(descriptor)
        self._changed = threading.Condition()
        self._waiting = bytearray()
        self._dropped_lines = 0
        self._is_writing = False
        threading.Thread(target=self._write_for_ever, name="output", daemon=True).start()

    def write(self, data: Any) -> int:
        with self._changed:
            if len(self._waiting) < WAITING_BYTES_MAX:
                self._waiting += data
                self._changed.notify_all()
            else:
                self._dropped_lines += bytes(data).count(b"\n")
        return len(data)

    def await_reader(self, timeout_s: float) -> None:
        """Wait until everything is written, but no longer than `timeout_s`."""
        with self._changed:
            self._changed.wait_for(lambda: not self._waiting and not self._is_writing, timeout_s)

    def _write_for_ever(self) -> None:
        while True:
            with self._changed:
                self._is_writing = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._waiting)
                lines = self._waiting
                dropped = self._dropped_lines
                self._waiting = bytearray()
                self._dropped_lines = 0
                self._is_writing = True
            if dropped:
                notice = format_warning(f"{dropped} lines were dropped here, because nobody read this output in time")
                lines += f"{notice}\n".encode()
            # Line by line, so that the lines of other processes in the same pipe never land inside ours.
            for line in lines.splitlines(keepends=True):
                while line:
                    del line[: super().write(line)]


def _is_file(descriptor: int) -> bool:
    return stat.S_ISREG(os.fstat(descriptor).st_mode)


def _open(descriptor: int) -> _Output:
    return _Output(descriptor) if _is_file(descriptor) else _QueuedOutput(descriptor)


def _as_text(output: _Output, former: TextIO | None) -> TextIO:
    encoding = former.encoding if former else "utf-8"
    return io.TextIOWrapper(io.BufferedWriter(output), encoding, "backslashreplace", line_buffering=True)


def _await_readers(outputs: Iterable[_Output]) -> None:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # the exit code is decided
    sys.stdout.flush()
    sys.stderr.flush()
    deadline = time.monotonic() + EXIT_WAIT_S
    for output in outputs:
        if isinstance(output, _QueuedOutput):
            output.await_reader(deadline - time.monotonic())
