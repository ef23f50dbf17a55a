"""Graceful shutdown of a server: it reports "not ready" first, and stops once load balancers have noticed."""

import asyncio
import logging
import signal
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from serving.process.tasks import supervise

log = logging.getLogger(__name__)


class StopSignal:
    """Handles SIGTERM and SIGINT on the running event loop.

    `requested` becomes True at the first signal, and `/ready` then answers 503. The event `over` is set when the
    process must stop serving.
    """

    def __init__(self, drain_s: float = 0) -> None:
        """`drain_s`: seconds from the first signal until `over` is set; a second signal sets it at once."""
        self.requested = False
        self._drain_s = drain_s
        self.over = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            self._loop.add_signal_handler(number, self._request)

    def _request(self) -> None:
        if self.requested or not self._drain_s:
            self.over.set()
        else:
            log.info("stopping in %g s; meanwhile, requests are still served, and /ready answers 503", self._drain_s)
            self._loop.call_later(self._drain_s, self.over.set)
        self.requested = True


async def run_until_stopped(work: Coroutine[Any, Any, None]) -> None:
    """Run `work` to its end, or until SIGTERM or SIGINT cancels it. Raises its exceptions, or WorkerFailed."""
    task = asyncio.create_task(supervise(work))
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    with suppress(asyncio.CancelledError):
        await task
