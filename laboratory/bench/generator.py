"""The load generator: many connections that send requests prepared beforehand, in a closed or an open loop.

In a closed loop, each connection sends its next request as soon as the previous one is answered.

In an open loop, request i is due at i / rate seconds, whether or not earlier requests were answered. Its latency is
measured from that time. So a stall increases the latency of every request that was due during the stall. This avoids
the measurement error known as coordinated omission.
"""

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from array import array
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field

from laboratory.bench.wire import CONNECT_AT_ONCE, HttpConnection, HttpTarget, connect
from serving.admission.overload import RETRY_AFTER_S

TICK_S = 0.001
FAILURES_SHOWN = 3
RECONNECT_S = 0.2
ATTEMPTS_MAX = 50
OVERLOADED = b'"code":"overloaded"'

Judge = Callable[[int, bytes], int]  # takes a response's status and body, returns the number of accepted records


@dataclass(frozen=True, slots=True)
class Requests:
    """Requests to send, in order. `records` is the number of records per request. Request i is in lane i % `lanes`.

    The requests of a lane are sent one at a time over one connection, which keeps a sender's transactions in nonce
    order. If `lanes` is 0, any connection takes the next request.
    """

    data: Sequence[bytes]
    records: int
    lanes: int = 0


@dataclass(slots=True)
class RequestLane:
    """A queue of unsent requests, and the idle connections that may send them.

    The indexes of the unsent requests are `range(first, end, step)`.
    """

    first: int
    step: int
    end: int
    idle: list[HttpConnection] = field(default_factory=list)


class Load(ABC):
    """Sends `count` requests, and notes what becomes of each. All times are from time.perf_counter."""

    def __init__(self, count: int) -> None:
        self.due = array("d", bytes(8 * count))  # the time at which each request is due
        self.sent = array("d", bytes(8 * count))
        self.answered = array("d", bytes(8 * count))  # the time of each response; 0 if there is none
        self.accepted = array("l", bytes(8 * count))  # for each request, how many of its records were accepted
        self.failures: list[str] = []
        self.overloaded = 0  # how often the gateway answered that, and got the request again later
        self.began_s = 0.0
        self.left = count  # the number of unanswered requests
        self.pids: dict[str, int] = {}  # the processes that it has started, by name

    @abstractmethod
    async def connect(self) -> None:
        """Do all that is not to be timed."""

    @abstractmethod
    def start(self) -> None:
        """Start the clock and the load."""

    @abstractmethod
    async def wait(self) -> None:
        """Wait until each request has been answered or given up."""

    @abstractmethod
    async def aclose(self) -> None:
        """Stop sending, and free all that it holds."""

    def set_final_count(self, records: int) -> None:  # noqa: B027 (only a load that limits pending records needs it)
        """Update the total number of final records."""


class Generator(Load):
    """Sends `requests` over `clients` connections spread over `endpoints`."""

    def __init__(
        self,
        endpoints: Sequence[HttpTarget],
        requests: Requests,
        judge: Judge,
        *,
        clients: int,
        rate: float | None = None,
        in_flight_max: int | None = None,
    ) -> None:
        """Prepare the load without connecting yet.

        `rate` selects an open loop with this many requests per second.
        `in_flight_max` limits the records that have been sent but are not final yet.
        """
        self._endpoints = endpoints
        self._requests = requests
        self._judge = judge
        self._rate = rate
        self._in_flight_max = in_flight_max
        count = len(requests.data)
        super().__init__(count)
        self._clients = min(clients, count) if not requests.lanes else requests.lanes
        step = requests.lanes or 1
        self._lanes = [RequestLane(first, step, count) for first in range(step)]
        self.final_count = 0  # the number of final records, set by `set_final_count`; needed to enforce `in_flight_max`
        self._sent_records = 0
        self._done = asyncio.Event()
        self._ticker: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._connections: list[HttpConnection] = []

    async def connect(self) -> None:
        """Open all connections. Raises OSError or TimeoutError."""
        while len(self._connections) < self._clients:
            first = len(self._connections)
            numbers = range(first, min(first + CONNECT_AT_ONCE, self._clients))
            opened = await asyncio.gather(*(self._open(number) for number in numbers))
            for number, connection in zip(numbers, opened, strict=True):
                connection.lane = number % len(self._lanes)
                self._lanes[connection.lane].idle.append(connection)
                self._connections.append(connection)

    async def _open(self, number: int) -> HttpConnection:
        return await connect(self._endpoints[number % len(self._endpoints)], self._on_response, self._on_lost)

    def start(self) -> None:
        """Start the clock and the load."""
        self.began_s = time.perf_counter()
        if self._rate is not None:
            self.due = array("d", (self.began_s + number / self._rate for number in range(len(self.due))))
        self._tick()

    async def wait(self) -> None:
        """Wait until each request has been answered or given up."""
        await self._done.wait()

    async def aclose(self) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections."""
        if self._ticker is not None:
            self._ticker.cancel()
        for task in self._tasks:
            task.cancel()
        for connection in self._connections:
            connection.close()

    def set_final_count(self, records: int) -> None:
        """Update the total number of final records. Final records no longer count against `in_flight_max`."""
        self.final_count = records
        if self._rate is None and self._in_flight_max is not None:
            self.pump()

    def pump(self) -> None:
        """Send the requests that are due, using idle connections."""
        now = time.perf_counter()
        for lane in self._lanes:
            while lane.idle and self._may_send(lane, now):
                self._send_next(lane, lane.idle.pop(), now)

    def _tick(self) -> None:
        self.pump()
        if self._rate is not None and not self._done.is_set():
            self._ticker = asyncio.get_running_loop().call_later(TICK_S, self._tick)

    def _may_send(self, lane: RequestLane, now: float) -> bool:
        if lane.first >= lane.end or self.due[lane.first] > now:
            return False
        return self._in_flight_max is None or self._sent_records - self.final_count < self._in_flight_max

    def _send_next(self, lane: RequestLane, connection: HttpConnection, now: float) -> None:
        number = lane.first
        lane.first += lane.step
        self.sent[number] = now
        if self._rate is None:
            self.due[number] = now
        self._sent_records += self._requests.records
        connection.send(number, self._requests.data[number])

    def _on_response(self, connection: HttpConnection, status: int, body: bytes) -> None:
        if status == 503 and OVERLOADED in body:
            self.overloaded += 1
            self._start(self._send_again(connection))
            return
        now = time.perf_counter()
        number, connection.request = connection.request, -1
        self.answered[number] = now
        accepted = self.accepted[number] = self._judge(status, body)
        if accepted < self._requests.records and len(self.failures) < FAILURES_SHOWN:
            self.failures.append(f"{status} {body[:300].decode(errors='replace')}")
        self.left -= 1
        if self.left == 0:
            self._done.set()
            return
        lane = self._lanes[connection.lane]
        if self._may_send(lane, now):
            self._send_next(lane, connection, now)
        else:
            lane.idle.append(connection)

    def _on_lost(self, connection: HttpConnection) -> None:
        """Reconnect after a lost connection, and resend its unanswered request."""
        lane = self._lanes[connection.lane]
        if connection in lane.idle:
            lane.idle.remove(connection)
        self._start(self._replace(connection))

    async def _send_again(self, connection: HttpConnection) -> None:
        await asyncio.sleep(RETRY_AFTER_S)
        if not connection.is_lost:  # else `_replace` sends it
            connection.send(connection.request, self._requests.data[connection.request])

    def _start(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _replace(self, lost: HttpConnection) -> None:
        place = self._connections.index(lost)
        for attempt in range(ATTEMPTS_MAX):
            with contextlib.suppress(OSError, TimeoutError):
                fresh = self._connections[place] = await self._open(place + 1 + attempt)
                fresh.lane = lost.lane
                if lost.request >= 0:
                    fresh.send(lost.request, self._requests.data[lost.request])
                else:
                    self._lanes[fresh.lane].idle.append(fresh)
                    self.pump()
                return
            await asyncio.sleep(RECONNECT_S)
        if lost.request >= 0:
            self.failures.append(f"request {lost.request}: the connection was lost, and no new one could be opened")
            self.left -= 1
            if self.left == 0:
                self._done.set()
