"""Callers who give up after two seconds, and ignore `Retry-After`: the load of an overloaded gateway."""

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

import orjson

from laboratory.bench.wire import HttpConnection, HttpTarget

GIVE_UP_S = 2.0
AGAIN_S = 0.5
TICK_S = 0.005
OPEN_MAX = 8_000  # requests in progress; with more, the generator would run out of files
BURST_MAX = 64  # requests in one tick; with more, the generator would read the responses too late
SILENT = "no answer"
OVERLOADED = "overloaded"
ACCEPTED = "accepted"
_SUMMARY = b'"summary":'


class Attempt(NamedTuple):
    """The end of one request. `outcome` is ACCEPTED, SILENT, or a problem's code; `records` were acknowledged."""

    outcome: str
    records: int
    took_s: float
    body: bytes = b""


@dataclass(slots=True)
class Caller:
    """Sends requests from one address.

    Args:
        source: the local address and port, or None for any.
        keeps: whether a connection serves further requests after a response.
        give_up_s: the time for connecting, sending and the response together.
    """

    target: HttpTarget
    source: tuple[str, int] | None = None
    keeps: bool = False
    give_up_s: float = GIVE_UP_S
    outcomes: Counter[str] = field(default_factory=Counter)
    records: int = 0  # acknowledged in time
    _idle: list[HttpConnection] = field(default_factory=list)
    _waiting: dict[HttpConnection, asyncio.Future[tuple[int, bytes]]] = field(default_factory=dict)

    async def send(self, request: bytes) -> Attempt:
        """Send the bytes of one request, and count what comes of it."""
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(self.give_up_s):
                status, body = await self._exchange(request)
        except OSError:  # also TimeoutError
            status = 0
            body = b""
        outcome, records = _read(status, body)
        self.outcomes[outcome] += 1
        self.records += records
        return Attempt(outcome, records, time.monotonic() - began_s, body)

    async def _exchange(self, request: bytes) -> tuple[int, bytes]:
        loop = asyncio.get_running_loop()
        if self._idle:
            connection = self._idle.pop()
        else:
            _, connection = await loop.create_connection(
                lambda: HttpConnection(self._on_response, self._on_lost), *self.target[:2], local_addr=self.source
            )
        response: asyncio.Future[tuple[int, bytes]] = loop.create_future()
        self._waiting[connection] = response
        try:
            if connection.is_lost:
                raise ConnectionError
            connection.send(0, request)
            return await response
        finally:
            if (
                self._waiting.pop(connection, None) is not None
                and self.keeps
                and response.done()
                and not response.cancelled()
            ):
                self._idle.append(connection)
            else:
                connection.close()

    def _on_response(self, connection: HttpConnection, status: int, body: bytes) -> None:
        if (response := self._waiting.get(connection)) is not None and not response.done():
            response.set_result((status, body))

    def _on_lost(self, connection: HttpConnection) -> None:
        if (response := self._waiting.pop(connection, None)) is not None and not response.done():
            response.set_result((0, b""))
        elif connection in self._idle:
            self._idle.remove(connection)

    def close(self) -> None:
        """Close the connections that were kept."""
        while self._idle:
            self._idle.pop().close()

    def share(self, *outcomes: str) -> float:
        """The fraction of all requests that had one of these outcomes."""
        return sum(self.outcomes[one] for one in outcomes) / max(1, self.outcomes.total())

    async def offer(self, make: Callable[[int], bytes], per_s: float, seconds: float) -> None:
        """Send request 0, 1, … at a fixed rate, whatever becomes of earlier ones, and wait for the last response.

        A request that this process cannot send in time is left out, so count the `outcomes` to know the true rate.
        """
        began_s = time.monotonic()
        number = 0
        running: set[asyncio.Task[Attempt]] = set()
        async with asyncio.TaskGroup() as tasks:
            while (passed_s := time.monotonic() - began_s) < seconds:
                due = int(passed_s * per_s) + 1
                for one in range(number, min(due, number + min(BURST_MAX, OPEN_MAX - len(running)))):
                    running.add(task := tasks.create_task(self.send(make(one))))
                    task.add_done_callback(running.discard)
                number = due
                await asyncio.sleep(max(TICK_S, number / per_s - passed_s))

    async def insist(
        self,
        make: Callable[[int], bytes],
        clients: int,
        seconds: float,
        on_attempt: Callable[[int, Attempt], None] = lambda *_: None,
    ) -> None:
        """Let each client send one request after the other. It repeats each after AGAIN_S, until it is accepted."""
        until_s = time.monotonic() + seconds
        numbers = itertools.count()

        async def client() -> None:
            number = next(numbers)
            while time.monotonic() < until_s:
                attempt = await self.send(make(number))
                on_attempt(number, attempt)
                if attempt.outcome == ACCEPTED:
                    number = next(numbers)
                else:
                    await asyncio.sleep(AGAIN_S)

        await asyncio.gather(*(client() for _ in range(clients)))


def _read(status: int, body: bytes) -> tuple[str, int]:
    """A response's outcome, and how many records it acknowledges. Of a batch, only the summary is parsed."""
    if not status:
        return SILENT, 0
    if status >= 300:
        try:
            return str(orjson.loads(body)["code"]), 0
        except (ValueError, KeyError, TypeError):  # a proxy's response
            return f"http-{status}", 0
    if (at := body.rfind(_SUMMARY)) < 0:
        return ACCEPTED, 1
    summary = orjson.loads(body[at + len(_SUMMARY) : body.index(b"}", at) + 1])
    return ACCEPTED, summary["confirmed"] + summary["pending"]
