"""Runs the node's coroutines without an event loop.

A coroutine can wait only for simulated I/O, which may never complete.
"""

from collections.abc import Callable, Coroutine, Generator
from typing import Any, TypeAlias

Resume: TypeAlias = Callable[[BaseException | None], None]


class Suspension:
    """An awaitable for simulated I/O. `begin(resume)` starts the work, and calls `resume` when it ends or fails."""

    def __init__(self, begin: Callable[[Resume], None]) -> None:
        self.begin = begin

    def __await__(self) -> Generator["Suspension", None, None]:
        yield self


class Task:
    """A running coroutine. `on_done` gets its result or its exception."""

    def __init__(
        self, coroutine: Coroutine[Any, Any, Any], on_done: Callable[[Any, BaseException | None], None]
    ) -> None:
        self._coroutine = coroutine
        self._on_done = on_done
        self._dead = False

    def start(self) -> None:
        """Run the coroutine until it is first suspended."""
        self._go_on(None)

    def kill(self) -> None:
        """Stop the coroutine where it is, as the end of its process would."""
        self._dead = True
        self._coroutine.close()

    def _go_on(self, error: BaseException | None) -> None:
        if self._dead:
            return
        try:
            suspension = self._coroutine.send(None) if error is None else self._coroutine.throw(error)
        except StopIteration as stop:
            self._on_done(stop.value, None)
        except Exception as failure:
            self._on_done(None, failure)
        else:
            if suspension is None:  # `asyncio.sleep(0)`: other work may run, but none has to
                self._go_on(None)
            else:
                suspension.begin(self._go_on)
