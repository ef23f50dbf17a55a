"""Asks the validators on behalf of pending records: only a few queries at a time, and each until it is answered."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import TypeVar

from gateway.messages.problems import Problem
from light.following.pool import NoValidator
from light.reading.reads import ChainReader

T = TypeVar("T")

log = logging.getLogger(__name__)

ASK_AGAIN_S = 0.3
QUERIES_MAX = 16  # limit on concurrent queries to the validators


class Queries:
    """The questions of one outbox to the chain. All of its kinds share the limit QUERIES_MAX."""

    def __init__(self, chain: ChainReader) -> None:
        self._chain = chain
        self._slots = asyncio.Semaphore(QUERIES_MAX)

    def may_confirm(self, height: int) -> bool:
        """Whether what was settled in this block may still be called final."""
        return self._chain.verdict.may_confirm(height)

    async def ask(self, query: Callable[[], Awaitable[T]]) -> T:
        """Repeat a query to the validators until it succeeds. Giving up would leave records pending forever."""
        while True:
            try:
                async with self._slots:
                    return await query()
            except (NoValidator, Problem) as error:
                log.debug("asking again: %s", error)
            except Exception:
                log.exception("a query to the validators failed and will be retried; records stay pending meanwhile")
            await asyncio.sleep(ASK_AGAIN_S)
