"""Keeps a process at work when nobody reads its output any more: its terminal has closed, or its pipe's reader left."""

import errno
import io
import os
import signal
import sys
from typing import Any, TextIO


def outlive_outputs() -> None:
    """From now on, drop what standard output and standard error do not take, instead of raising an error.

    A closed pipe or terminal sends this process SIGHUP, so that one signal decides whether it goes on.
    """
    # If the process was started without one of the three, a database or a socket would get that descriptor.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    sys.stdout, sys.stderr = _reopen(1, sys.stdout), _reopen(2, sys.stderr)


def drop_refused_output() -> None:
    """Like `outlive_outputs`, for a signal handler: the streams stay the same objects, since others hold them."""
    for stream in (sys.__stdout__, sys.__stderr__):
        if stream is not None and not stream.closed:
            file: Any = getattr(stream.buffer, "raw", stream.buffer)  # `python -u` has no buffer in between
            file.write = _Output(file.fileno(), "w", closefd=False).write


def _reopen(descriptor: int, former: TextIO | None) -> TextIO:
    buffer = io.BufferedWriter(_Output(descriptor, "w", closefd=False))
    return io.TextIOWrapper(buffer, former.encoding if former else "utf-8", "backslashreplace", line_buffering=True)


class _Output(io.FileIO):
    def write(self, data: Any) -> int:
        try:
            return os.write(self.fileno(), data)
        except OSError as error:
            if error.errno in (errno.EPIPE, errno.EIO):
                signal.raise_signal(signal.SIGHUP)
            return len(data)
