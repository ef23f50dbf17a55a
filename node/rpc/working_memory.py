"""Bounds the memory of all JSON-RPC work in progress: parsed requests, and responses under construction.

**The problem.** One batch may build a response of 64 MiB, in time slices. Twenty of them take turns, so they all grow
together, and the node runs out of memory before the first one is complete.

**Why the obvious solutions fail.** A response's size is unknown until it is built. To reserve the maximum would allow
two calls at a time. To wait for more bytes half-way would deadlock. To refuse whoever asks next would hit a gateway's
small call, and spare the readers who have taken everything.

**The solution** is what routers do with a shared buffer: longest queue drop. Each message counts what it holds. When
the sum exceeds the budget, the client that holds the most loses its largest message: that work is cancelled ("shed"),
and its remaining calls get an error that says to ask for less. Nobody ever waits for bytes.

**Invariants.**

1. The sum stays within the budget, except that one message may have any size while all others hold under a quarter.
2. Addresses from which members send are shed last, as long as they hold less than half of the budget together.
3. Of one client's messages, those that send transactions or follow the chain are shed last.
4. Only about PASS_BYTES are built in one pass of the event loop. Cancelled work and closed connections need a pass or
   two to free their memory, so without this rule a crowd could overrun every limit within a single pass.

**Example.** The budget is 128 MiB. Three readers have built 50, 40 and 38 MiB when a gateway sends ballots. The first
reader gets its 50 MiB of results, and errors for the rest of its batch. The gateway and the others notice nothing.

Bodies that are still arriving, and finished responses, are limited by `serving.http.connections`.
"""

import asyncio
import math
from collections import Counter
from contextvars import ContextVar
from typing import Self

import orjson

from node.rpc.jsonrpc import LIMIT_EXCEEDED, RpcError, response_too_large, setting
from node.rpc.limits import Limits
from serving.admission.fairness import CLIENT, RESPONSE_STARTED, FairLock

PASS_BYTES = 4 << 20
_TASK_BYTES = 16 << 10  # what a message costs whatever its size: a task, its frames and an HTTP request
BODY_COPIES = 3  # a message exists as bytes, as parsed JSON, and as decoded arguments


class Shed(RpcError):
    """A message was cancelled to free its memory."""

    def __init__(self) -> None:
        text = "too much memory is in use: ask for less at a time" + setting("working_bytes_max")
        super().__init__(LIMIT_EXCEEDED, text)


class WorkingMemory:
    """The budget of one node, which all its listeners share. Use it through `Holder`, on the event loop only.

    Attributes:
        bytes_max: the budget.
        bytes_count: what all holders have counted, without those that were shed.
        is_pass_full: whether this pass of the event loop has built more than PASS_BYTES.
        shed_parsing: held for a pass by a message that was shed, and is parsed only to find its ids.
    """

    def __init__(self, limits: Limits) -> None:
        self.bytes_max = limits.working_bytes_max
        self.bytes_count = 0
        self.is_pass_full = False
        self.shed_parsing = FairLock()
        self._holders: dict[Holder, None] = {}  # the oldest first
        self._built_bytes = 0  # set to 0 in the pass after it has exceeded PASS_BYTES
        self._readers_gate = FairLock()
        self._members_gate = FairLock()

    @property
    def is_tight(self) -> bool:
        """Whether half of the budget is in use. A method that may return less should then do so."""
        return 2 * self.bytes_count > self.bytes_max

    async def wait_to_build(self) -> None:
        """Queue for a later pass of the event loop, if this one has built enough. Gateways have their own queue."""
        if self.is_pass_full:
            holder = _HOLDER.get()
            is_gateway = holder is not None and holder.is_trusted and holder.is_urgent
            async with self._members_gate if is_gateway else self._readers_gate:
                await asyncio.sleep(0)

    def note_built(self, bytes_count: int) -> None:
        """Count bytes that were built in this pass of the event loop."""
        self._built_bytes += bytes_count
        if self._built_bytes > PASS_BYTES and not self.is_pass_full:
            self.is_pass_full = True
            asyncio.get_running_loop().call_soon(self._begin_pass)

    def _begin_pass(self) -> None:
        self._built_bytes = 0
        self.is_pass_full = False

    def _release(self, holder: "Holder") -> None:
        if holder in self._holders:
            del self._holders[holder]
            self.bytes_count -= holder.bytes_count

    def _shed_excess(self) -> None:
        """Shed until a sixteenth of the budget is free, so that a flood of small calls need not search each time."""
        holders = sorted(self._holders, key=lambda holder: (not holder.is_urgent, holder.bytes_count))
        if 4 * (self.bytes_count - max(holder.bytes_count for holder in holders)) <= self.bytes_max:
            return  # a large response must still come to a caller who is nearly alone
        if 2 * sum(holder.bytes_count for holder in holders if holder.is_trusted) < self.bytes_max:
            holders = [holder for holder in holders if not holder.is_trusted]
        held: Counter[str] = Counter()
        by_client: dict[str, list[Holder]] = {}  # the next one to shed comes last
        for holder in holders:
            held[holder.client] += holder.bytes_count
            by_client.setdefault(holder.client, []).append(holder)
        while 16 * self.bytes_count > 15 * self.bytes_max:
            victim = by_client[max(held, key=held.__getitem__)].pop()
            held[victim.client] -= victim.bytes_count
            self._shed(victim)

    def shed_all(self) -> None:
        """Cancel all work, since the node stops. A call whose client has left must not outlive the database."""
        for holder in list(self._holders):
            self._shed(holder)

    def _shed(self, holder: "Holder") -> None:
        self._release(holder)
        # Not at once: a running task may leave its `with` block before it next awaits anything.
        asyncio.get_running_loop().call_soon(holder._cancel)


class Holder:
    """Counts the memory of one message of the current CLIENT during a `with` block, which may raise Shed.

    It cancels its task in the way of `asyncio.timeout`, which itself would cost too much for the smallest calls.

    Args:
        body_bytes: the length of the message.
        is_trusted: whether members send from this client's address.
        is_urgent: whether the message sends transactions, or follows the chain.
    """

    def __init__(
        self, memory: WorkingMemory, body_bytes: int = 0, is_trusted: bool = False, is_urgent: bool = False
    ) -> None:
        self._memory = memory
        self._task: asyncio.Task[object] | None = None  # set during the `with` block
        self._is_cancelled = False
        self.client = CLIENT.get()
        self.is_trusted = is_trusted
        self.is_urgent = is_urgent
        self.bytes_count = _TASK_BYTES + BODY_COPIES * body_bytes
        self.result_bytes = 0  # of the current call, as far as `encoded` has seen it
        self.result_bytes_max = math.inf

    def __enter__(self) -> Self:
        self._task = asyncio.current_task()
        self._token = _HOLDER.set(self)
        memory = self._memory
        memory._holders[self] = None
        memory.bytes_count += self.bytes_count
        if memory.bytes_count > memory.bytes_max:
            memory._shed_excess()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_error: object) -> None:
        self._memory._release(self)
        _HOLDER.reset(self._token)
        RESPONSE_STARTED.set(False)  # the task may go on to another message, which must queue like any other
        task = self._task
        self._task = None
        # If somebody else has cancelled the task too, that cancellation goes on.
        if self._is_cancelled and task is not None and not task.uncancel() and kind is asyncio.CancelledError:
            raise Shed from None

    def _cancel(self) -> None:
        if self._task is not None:
            self._is_cancelled = self._task.cancel()

    def resize(self, bytes_count: int) -> None:
        """Set what this message holds. That may shed it, with effect from its next `await`, or shed others."""
        memory = self._memory
        if self in memory._holders:
            memory.bytes_count += bytes_count - self.bytes_count
            self.bytes_count = bytes_count
            if memory.bytes_count > memory.bytes_max:
                memory._shed_excess()


_HOLDER: ContextVar[Holder | None] = ContextVar("holder", default=None)


def hold(bytes_count: int) -> None:
    """Count bytes that the current call keeps across an `await`, until the call ends. A negative count frees some."""
    if (holder := _HOLDER.get()) is not None:
        holder._memory.note_built(max(bytes_count, 0))
        holder.resize(holder.bytes_count + bytes_count)


def encoded(view: object) -> orjson.Fragment:
    """Encode one part of a large result, and `hold` it. Encoding the whole result at once would block the event loop.

    Raises RpcError as soon as the parts exceed what the response may have.
    """
    text = bytes(memoryview(orjson.dumps(view)))  # a copy, since orjson allocates eight times the length, or more
    if (holder := _HOLDER.get()) is not None:
        holder.result_bytes += len(text)
        if holder.result_bytes > holder.result_bytes_max:
            raise response_too_large(int(holder.result_bytes_max))
        hold(len(text))
    return orjson.Fragment(text)
