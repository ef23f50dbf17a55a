"""With this folder on PYTHONPATH, a process lacks what macOS lacks: /proc, glibc's own functions, and Linux's calls."""

import builtins
import ctypes
import io
import os
from collections.abc import Callable
from typing import Any


def _without_proc(function: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **more: Any) -> Any:
        if arguments and str(arguments[0]).startswith(("/proc", "/sys/")):
            raise FileNotFoundError(2, "No such file or directory", arguments[0])
        return function(*arguments, **more)

    return call


def _symbol(library: ctypes.CDLL, name: str, find: Callable[..., Any] = ctypes.CDLL.__getattr__) -> Any:
    if name in ("mallopt", "malloc_trim", "prctl"):
        raise AttributeError(name)
    return find(library, name)


for _name in "fdatasync memfd_create sched_getaffinity sched_setaffinity posix_fadvise posix_fallocate pipe2".split():  # noqa: SIM905
    vars(os).pop(_name, None)
if "process_cpu_count" in vars(os):  # as Python 3.13 defines it where there is no `sched_getaffinity`
    vars(os)["process_cpu_count"] = os.cpu_count
for _module, _name in ((builtins, "open"), (io, "open"), (os, "stat"), (os, "listdir"), (os, "scandir")):
    setattr(_module, _name, _without_proc(getattr(_module, _name)))
ctypes.CDLL.__getattr__ = _symbol  # type: ignore[method-assign]
