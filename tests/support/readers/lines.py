"""A link with a bandwidth and a round trip between a reader and a host, for `TwoHistories`."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection
from typing import Any, NamedTuple

import orjson

from light.following.call_meter import Transfer
from light.following.rpc_client import RpcFailure
from serving.network.link_estimate import LEAST_BYTES_PER_S

PART_S = 0.05
HEADERS_BYTES = 200


class Trickle(NamedTuple):
    """A host answers these methods, or else all, with rubbish at this rate. It never ends if no length is announced."""

    bytes_per_s: int
    announced_bytes: int | None = None
    methods: Collection[str] = ()
    slows_after_s: float = math.inf  # to just above the least rate


class Line:
    """All calls share the bandwidth of each direction. A call that is dropped loses its connection."""

    def __init__(self, mbit_s: float, round_trip_s: float) -> None:
        self.mbit_s, self.round_trip_s = mbit_s, round_trip_s
        self.trickle: Trickle | None = None
        self.up_bytes = self.down_bytes = 0
        self._up, self._down = asyncio.Lock(), asyncio.Lock()
        self._idle_connections = 0

    async def carry(self, body: bytes, transfer: Transfer, respond: Callable[[], Awaitable[Any]]) -> Any:
        """Send a request, call `respond`, and bring the host's response back."""
        if self._idle_connections:
            self._idle_connections -= 1
        else:
            await asyncio.sleep(2 * self.round_trip_s)  # TCP and TLS
        for size in self._parts(HEADERS_BYTES + len(body)):
            await self._send(self._up, size)
            self.up_bytes += size
        await asyncio.sleep(self.round_trip_s / 2)
        if self.trickle and any(method.encode() in body for method in self.trickle.methods or [""]):
            await _trickle(self.trickle, transfer)
        document = await respond()
        await asyncio.sleep(self.round_trip_s / 2)
        await self._send(self._down, HEADERS_BYTES)
        transfer.note_response(length := len(orjson.dumps(document)))
        for size in self._parts(length):
            await self._send(self._down, size)
            self.down_bytes += size
            transfer.note_bytes(size)
        self._idle_connections += 1
        return document

    def _parts(self, length: int) -> list[int]:
        size = int(125_000 * self.mbit_s * PART_S)
        return [min(size, length - at) for at in range(0, length, size)]

    async def _send(self, direction: asyncio.Lock, size: int) -> None:
        async with direction:
            await asyncio.sleep(size / (125_000 * self.mbit_s))


async def _trickle(trickle: Trickle, transfer: Transfer) -> None:
    transfer.note_response(trickle.announced_bytes)
    while trickle.announced_bytes is None or transfer.received_bytes < trickle.announced_bytes:
        await asyncio.sleep(0.2)
        is_slowed = transfer.receiving_s > trickle.slows_after_s
        transfer.note_bytes((LEAST_BYTES_PER_S + 100 if is_slowed else trickle.bytes_per_s) // 5)
    raise RpcFailure("answered with something other than JSON that can be used")
