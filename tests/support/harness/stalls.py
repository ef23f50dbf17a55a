"""Makes a disk stall: its calls neither fail nor return."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pkgutil import resolve_name
from unittest.mock import patch


@contextmanager
def stalled(name: str) -> Iterator[None]:
    """Calls of the function with this dotted name wait until the block ends. They count as stalled after 2 s."""
    function = resolve_name(name)
    is_back = threading.Event()

    def wait_and_call(*arguments: object, **named: object) -> object:
        assert threading.current_thread() is not threading.main_thread(), "this would block the event loop"
        is_back.wait()
        return function(*arguments, **named)

    with patch(name, wait_and_call), patch("serving.monitoring.warnings.STALLED_WRITE_S", 2.0):
        try:
            yield
        finally:
            is_back.set()
