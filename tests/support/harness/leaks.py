"""Makes the test that leaves a socket open be the one that fails.

Python warns of such a socket only when it collects it, which may be during any later test.
"""

import gc
import socket
import sys
import time
import traceback
from collections.abc import Generator
from typing import Any
from weakref import WeakKeyDictionary

import pytest

CLOSED_WITHIN_S = 3  # a thread of a test's server may still be closing its connection
_made: WeakKeyDictionary[socket.socket, traceback.StackSummary] = WeakKeyDictionary()


def pytest_configure(config: pytest.Config) -> None:
    initialise, patch = socket.socket.__init__, pytest.MonkeyPatch()

    def noting(self: socket.socket, *arguments: Any, **named: Any) -> None:
        initialise(self, *arguments, **named)
        _made[self] = traceback.StackSummary.extract(
            traceback.walk_stack(sys._getframe(1)), limit=8, lookup_lines=False
        )

    patch.setattr(socket.socket, "__init__", noting)
    config.add_cleanup(patch.undo)


def _still_open() -> list[socket.socket]:
    return [one for reference in _made.keyrefs() if (one := reference()) is not None and one.fileno() >= 0]


def _shares_a_fixture(item: pytest.Function) -> bool:
    """Whether one of our fixtures outlives this test. It may keep connections."""
    used = (definitions[-1] for definitions in item._fixtureinfo.name2fixturedefs.values())
    return any(one.scope != "function" and one.func.__module__.startswith("test") for one in used)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Function) -> Generator[None]:
    try:
        yield
        if not _still_open():
            return
        is_shared, deadline = _shares_a_fixture(item), time.monotonic() + CLOSED_WITHIN_S
        while not is_shared and _still_open() and time.monotonic() < deadline:
            time.sleep(0.01)
        places = [f"{one}, made at:\n{''.join(_made[one].format())}" for one in _still_open()]
        leaks: list[str] = []  # Python's warnings, which the next test must not get
        hook, sys.unraisablehook = sys.unraisablehook, lambda found: leaks.append(repr(found.exc_value))
        try:
            gc.collect()
        finally:
            sys.unraisablehook = hook
        for one in () if is_shared else _still_open():
            leaks.append(f"still in use: {one}")
            one.close()
        if leaks:
            pytest.fail("\n".join(["This test has left sockets open:", *leaks, "", *places]), pytrace=False)
    finally:
        _made.clear()
