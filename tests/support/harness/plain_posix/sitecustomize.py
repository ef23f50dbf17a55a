"""With this folder on PYTHONPATH, a process lacks what macOS lacks: /proc, 127.0.0.2, and calls of glibc and Linux.

Only psutil still sees /proc, since it has other means on macOS.
"""

import builtins
import ctypes
import errno
import io
import os
import sys
import traceback
from collections.abc import Callable
from typing import Any


def _is_in_psutil() -> bool:
    return any(frame.f_globals.get("__package__") == "psutil" for frame, _ in traceback.walk_stack(sys._getframe()))


def _one_loopback_address(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.bind" and isinstance(arguments[1], tuple):
        host = str(arguments[1][0])
        if host.startswith("127.") and host != "127.0.0.1":
            raise OSError(errno.EADDRNOTAVAIL, "Can't assign requested address")


def _without_proc(function: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **more: Any) -> Any:
        if arguments and str(arguments[0]).startswith(("/proc", "/sys/")) and not _is_in_psutil():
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
sys.addaudithook(_one_loopback_address)
ctypes.CDLL.__getattr__ = _symbol  # type: ignore[method-assign]
