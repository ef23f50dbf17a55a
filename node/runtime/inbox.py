"""The runtime's bounded input queue. Consensus messages go before bulk ones. Peers are served round-robin."""

import asyncio
from collections import deque
from typing import TypeAlias

from node.p2p.events import FrameReceived, PeerEvent
from node.p2p.kinds import URGENT_KINDS, FrameKind

URGENT_MAX = 4_096  # the maximum number of urgent messages queued for one peer
BULK_MAX = 256
YIELD_EVERY_S = 0.004  # yield to the event loop at this interval, so that sockets and JSON-RPC calls are served
LANE_BYTES_MAX = 32 << 20  # size limit of one peer's messages in one lane; a single message always fits
LANE_TOTAL_BYTES = 2 * LANE_BYTES_MAX  # while a lane holds more, each of its peers gets only an equal share of this


class Woken:
    """An internal event: the mempool has work, or a deadline has passed."""


WOKEN = Woken()
InboxEvent: TypeAlias = PeerEvent | Woken


class InboxFull(RuntimeError):
    """The peer's queue for this kind of message is full. Honest peers resend important messages."""


class _Lane:
    """One queue per peer. The queues are served in turn, so a flood from one peer delays only that peer's messages."""

    def __init__(self) -> None:
        self._queues: dict[bytes, deque[PeerEvent]] = {}  # the first peer is served next
        self._bytes_counts: dict[bytes, int] = {}

    def __contains__(self, peer: bytes) -> bool:
        return peer in self._queues

    def put(self, event: PeerEvent, count_max: int) -> None:
        peer = event.peer
        queue = self._queues.get(peer, ())
        if isinstance(event, FrameReceived):
            bytes_count = self._bytes_counts.get(peer, 0) + len(event.payload)
            if queue and (len(queue) >= count_max or self._is_too_much(bytes_count)):
                raise InboxFull(f"{len(queue)} messages from 0x{peer.hex()} are already queued")
            self._bytes_counts[peer] = bytes_count
        self._queues.setdefault(peer, deque()).append(event)

    def _is_too_much(self, peer_bytes: int) -> bool:
        is_above_share = peer_bytes * len(self._queues) > LANE_TOTAL_BYTES
        return peer_bytes > LANE_BYTES_MAX or (is_above_share and sum(self._bytes_counts.values()) > LANE_TOTAL_BYTES)

    def take(self) -> PeerEvent | None:
        peer = next(iter(self._queues), None)
        if peer is None:
            return None
        queue = self._queues.pop(peer)
        event = queue.popleft()
        if queue:
            self._queues[peer] = queue
            if isinstance(event, FrameReceived):
                self._bytes_counts[peer] -= len(event.payload)
        else:
            self._bytes_counts.pop(peer, None)
        return event

    def take_next(self, kind: FrameKind) -> FrameReceived | None:
        """Pop a message of this kind from the front of a peer's queue. Returns None if no queue begins with one."""
        for peer, queue in self._queues.items():
            event = queue[0]
            if isinstance(event, FrameReceived) and event.kind is kind:
                self._queues = {peer: self._queues.pop(peer), **self._queues}
                self.take()
                return event
        return None


class Inbox:
    """The runtime's input queue. Use it in one event loop only."""

    def __init__(self) -> None:
        self._urgent = _Lane()
        self._bulk = _Lane()
        self._filled = asyncio.Event()
        self._is_woken = False
        self._yielded_at_s = 0.0

    def put(self, event: PeerEvent) -> None:
        """Queue an event. Raises InboxFull if the peer's queue is full, but never for Connected or Disconnected."""
        if isinstance(event, FrameReceived) and event.kind not in URGENT_KINDS:
            self._bulk.put(event, BULK_MAX)
        else:
            self._urgent.put(event, URGENT_MAX)
        self._filled.set()

    def wake(self) -> None:
        """Wake the runtime to check the mempool and the deadlines. Several calls in a row wake it only once."""
        self._is_woken = True
        self._filled.set()

    async def get(self, timeout_s: float | None) -> InboxEvent:
        """Wait for the next event. Returns WOKEN instead if `wake` is called or the timeout expires first.

        If the timeout has already expired, WOKEN is returned ahead of bulk messages, so a flood cannot delay deadlines.
        Under load, this method yields to the event loop every YIELD_EVERY_S to let sockets and JSON-RPC calls run.
        Yielding more often would delay consensus, because each round consists of many events.
        """
        loop = asyncio.get_running_loop()
        if loop.time() - self._yielded_at_s >= YIELD_EVERY_S:
            await asyncio.sleep(0)
            self._yielded_at_s = loop.time()
        event = self.take(is_late=timeout_s is not None and timeout_s <= 0)
        if event is not None:
            return event
        self._filled.clear()
        try:
            async with asyncio.timeout(timeout_s):
                await self._filled.wait()
        except TimeoutError:
            return WOKEN
        finally:
            self._yielded_at_s = loop.time()
        return self.take() or WOKEN

    def take_statement(self) -> FrameReceived | None:
        """Pop a consensus message from the front of a peer's queue. Returns None if no queue begins with one."""
        return self._urgent.take_next(FrameKind.CONSENSUS)

    def take(self, *, is_late: bool = False) -> InboxEvent | None:
        """Pop the next event, if any. Urgent messages come first, then WOKEN, then bulk messages.

        `is_late` means that a deadline has passed. It has the same effect as a call to `wake`.
        """
        urgent = self._urgent.take()
        if urgent is not None:
            return urgent
        if self._is_woken or is_late:
            self._is_woken = False
            return WOKEN
        return self._bulk.take()


class GossipInbox(Inbox):
    """A separate queue for the transactions of peers, so that checking their signatures does not delay blocks."""

    def accepts(self, event: InboxEvent) -> bool:
        """Whether an event belongs in this queue.

        Transactions always do. An announcement of hashes does if the same peer already has messages in this queue.
        If the announcement overtook them, a busy node would request transactions that it has already received.
        """
        return isinstance(event, FrameReceived) and (
            event.kind is FrameKind.TRANSACTIONS
            or (event.kind is FrameKind.TRANSACTION_HASHES and event.peer in self._bulk)
        )
