"""Subscriptions of one WebSocket connection.

Each subscription reads new data only when the client is ready to receive it, so that a slow client cannot fill the
node's memory.
"""

import asyncio
import secrets
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence

from chain.errors import short_repr
from chain.finality import HEIGHT_MAX
from chain.hexes import data, quantity
from chain.transaction import Transaction
from node.monitoring.interfaces import NodePort
from node.monitoring.trace import RECENT_MAX, Trace
from node.rpc.definitions import BadValue, JsonType, Param, optional, rpc
from node.rpc.jsonrpc import LIMIT_EXCEEDED, RpcError, invalid_params, setting
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.log_search import LogMatcher, LogSearch, counted_terms, reserve_terms
from node.rpc.methods.common.params import BOOLEAN, LATEST, LOG_FILTER, QUANTITY, BlockRef, LogQuery
from node.rpc.methods.common.views import header_view, syncing_view, transaction_view
from node.rpc.methods.eth_logs import Arrivals
from node.rpc.working_memory import Holder, encoded
from serving.admission.pacing import Pace

SendResult = Callable[[object], Awaitable[None]]
Notify = Callable[[str, object], Awaitable[int]]  # takes a subscription's id and one result; returns the bytes sent

NOTIFICATION_COST_S = 0.000_05  # estimated seconds to send one notification
BYTE_COST_S = 3e-9  # estimated extra seconds per byte, which adds up to milliseconds for a large transaction
NOTIFICATIONS_PER_TURN = 20
# Event logs are read ahead of their subscriber by this much, plus one block. Subscribers take turns page by page, so
# a larger page would let some get far ahead of the others.
PAGE_BYTES = 16 << 10
KINDS = ("newHeads", "logs", "newPendingTransactions", "syncing", "consensus")
EVERY_LOG = LogQuery(LATEST, LATEST, frozenset(), ())


class TooSlow(Exception):
    """A subscriber has fallen too far behind. Its connection is closed, with this error's message as the reason."""


class Subscription(ABC):
    """A stream of notifications that a client has subscribed to."""

    query: LogQuery | None = None  # set for event logs

    @abstractmethod
    async def pump(self, send: SendResult) -> bool:
        """Send some new results, in order. Returns whether more are waiting. Raises TooSlow if too many pile up."""


class NewHeads(Subscription):
    """Headers of final blocks, each once and in order. It needs no queue: it remembers the next height to send."""

    def __init__(self, blocks: Blocks, limits: Limits, next_height: int) -> None:
        self._blocks = blocks
        self._lag_max = limits.subscription_lag_blocks_max
        self._next_height = next_height
        # A subscription that starts at an old block is exempt from the lag limit until it has caught up.
        self._has_caught_up = next_height > blocks.head_height

    async def pump(self, send: SendResult) -> bool:
        """Send the notifications for one or more new blocks. Returns False if there was no new block."""
        lag = self._blocks.head_height + 1 - self._next_height
        if lag <= 0:
            self._has_caught_up = True
            return False
        if self._has_caught_up and lag > self._lag_max:
            raise TooSlow(
                f"too slow: {lag} blocks behind the head, but the limit is {self._lag_max}"
                + setting("subscription_lag_blocks_max")
            )
        self._next_height = await self._send_from(self._next_height, send)
        return True

    async def _send_from(self, height: int, send: SendResult) -> int:
        """Send the notifications for one or more blocks, starting at `height`. Returns the next height to send."""
        header = self._blocks.header(BlockRef(height=height))
        if header is not None:
            await send(header_view(header))
        return height + 1


class NewLogs(NewHeads):
    """For each new final block, sends the event logs that match the subscriber's query."""

    def __init__(self, blocks: Blocks, limits: Limits, next_height: int, query: LogQuery) -> None:
        super().__init__(blocks, limits, next_height)
        self._search = LogSearch(blocks, limits)
        self.query = query
        self._matcher = LogMatcher(query)
        self._last = query.last.height if query.last.height >= 0 else HEIGHT_MAX

    async def _send_from(self, height: int, send: SendResult) -> int:
        head = self._blocks.head_height
        if height > self._last:
            return head + 1
        with Holder(self._blocks.memory):
            found, next_height = await self._search.page(self._matcher, height, min(head, self._last), PAGE_BYTES)
            for log in found:
                await send(log)
        return next_height


class NewTransactions(Subscription):
    """Transactions that enter the mempool, as hashes or in full. It remembers its place in the connection's `arrivals`.

    A whole transaction is looked up when it is sent, and left out if it has been replaced or dropped by then.
    """

    def __init__(self, node: NodePort, blocks: Blocks, limits: Limits, arrivals: Arrivals, *, whole: bool) -> None:
        self._mempool = node.mempool
        self._blocks = blocks
        self._waiting_max = limits.subscription_waiting_max
        self._arrivals = arrivals
        self._next = arrivals.count
        self._whole = whole

    async def pump(self, send: SendResult) -> bool:
        """Send the transactions that have arrived."""
        pace = Pace()
        while self._next < self._arrivals.count:
            transaction_hash = self._arrivals.at(self._next)
            if transaction_hash is None:
                text = f"too slow: more than {self._waiting_max} transactions are queued"
                raise TooSlow(text + setting("subscription_waiting_max"))
            self._next += 1
            if self._whole:
                await self._send_whole(transaction_hash, send)
                await pace.yield_to_loop()  # one that is left out takes no turn
            else:
                await send(data(transaction_hash))
        return False

    async def _send_whole(self, transaction_hash: bytes, send: SendResult) -> None:
        await self._blocks.memory.wait_to_build()
        with Holder(self._blocks.memory):
            transaction = self._mempool.get(transaction_hash) or await self._blocks.find_transaction(transaction_hash)
            if transaction is not None:
                await send(encoded(transaction_view(transaction)))


class SyncingChanges(Subscription):
    """Sends a notification in geth's format when this node starts or stops catching up."""

    def __init__(self, node: NodePort) -> None:
        self._node = node
        self._was_syncing = node.syncing() is not None

    async def pump(self, send: SendResult) -> bool:
        """Send a notification if the node has started or stopped syncing."""
        progress = self._node.syncing()
        is_syncing = progress is not None
        if is_syncing != self._was_syncing:
            self._was_syncing = is_syncing
            await send({"syncing": True, "status": syncing_view(progress)} if is_syncing else False)
        return False


class ConsensusEvents(Subscription):
    """The events of the trace. It needs no queue: it remembers the number of the next event to send."""

    def __init__(self, trace: Trace) -> None:
        self._trace = trace
        self._next = trace.count

    async def pump(self, send: SendResult) -> bool:
        """Send the next event, if there is one."""
        if self._next == self._trace.count:
            return False
        event = self._trace.notification(self._next)
        if event is None:
            raise TooSlow(f"too slow: more than {RECENT_MAX} events of consensus behind")
        self._next += 1
        await send(event)
        return True


def _parse_kind(value: object) -> str:
    if value not in KINDS:
        raise BadValue(f"no {short_repr(value)} subscription; expected one of {', '.join(KINDS)}")
    return str(value)


def _parse_option(value: object) -> LogQuery | bool:
    if isinstance(value, bool):
        return value
    query: LogQuery = LOG_FILTER.parse(value)
    return query


_KIND = JsonType({"type": "string", "enum": list(KINDS)}, _parse_kind)
_OPTION = JsonType({"oneOf": [LOG_FILTER.schema, BOOLEAN.schema], "title": "filter or boolean"}, _parse_option)


class Subscriptions(MethodGroup):
    """The subscriptions of one connection, and the methods that make and end them.

    A new subscription is inactive until `start` is called, so that the client gets the id before any notification.
    """

    def __init__(self, node: NodePort, blocks: Blocks, limits: Limits) -> None:
        super().__init__(node, blocks, limits)
        self._running: dict[str, Subscription] = {}
        self._unstarted: dict[str, tuple[Subscription, object]] = {}  # maps an id to (subscription, creating task)
        self._arrivals: Arrivals | None = None  # made for the first subscription to transactions
        self._wakeup = asyncio.Event()
        self._follows_trace = False  # other connections are not woken for each message of consensus
        self._credit_s = 0.0  # seconds of sending left before this connection must let other connections send

    @rpc(
        "eth_subscribe",
        Param("kind", _KIND, "The kind of events to subscribe to."),
        optional("option", _OPTION, "For logs: a filter. For newPendingTransactions: true to get full transactions."),
        result=QUANTITY,
    )
    def subscribe(self, kind: str, option: LogQuery | bool | None) -> str:
        """Subscribe over WebSocket to heads, event logs, waiting transactions, sync status or consensus. Returns an id.

        If the filter of `logs` has a `fromBlock`, the event logs since that block are sent first. The exception is
        `"0x0"`, which Go's client sends for "none": it means new event logs only. To get all, send `"earliest"`.
        `consensus` sends the events of `poa_getTrace` as they happen, each with its `height`.
        """
        if len(self._running) + len(self._unstarted) >= self._limits.subscriptions_max:
            at_most = self._limits.subscriptions_max
            raise RpcError(
                LIMIT_EXCEEDED,
                f"too many subscriptions: at most {at_most} on one connection" + setting("subscriptions_max"),
            )
        subscription = self._make(kind, option)
        reserve_terms(self._blocks, subscription.query)
        identifier = quantity(secrets.randbits(127) | 1 << 127)
        self._unstarted[identifier] = (subscription, asyncio.current_task())
        return identifier

    @rpc(
        "eth_unsubscribe",
        Param("subscription", QUANTITY, "The id that eth_subscribe returned."),
        result=BOOLEAN,
    )
    def unsubscribe(self, identifier: int) -> bool:
        """End a subscription of this connection; true if it existed."""
        key = quantity(identifier)
        subscription = self._unstarted.pop(key)[0] if key in self._unstarted else self._running.pop(key, None)
        if subscription is not None:
            self._blocks.filter_terms.give_back(counted_terms(subscription.query))
        return subscription is not None

    def close(self) -> None:
        """End all subscriptions, since the connection has ended."""
        for key in (*self._running, *self._unstarted):
            self.unsubscribe(int(key, 16))

    def _make(self, kind: str, option: LogQuery | bool | None) -> Subscription:
        next_height = self._blocks.head_height + 1
        if kind == "logs":
            if isinstance(option, bool):
                raise invalid_params("invalid argument 1 (option): expected a filter object for logs")
            query = option or EVERY_LOG
            if query.first.hash:
                raise invalid_params("invalid argument 1 (option): a subscription takes no blockHash")
            if query.first.height > query.last.height >= 0:
                raise invalid_params(f"invalid block range params: from {query.first} to {query.last}")
            if query.first.height > 0 or query.first.tag == "earliest":
                next_height = max(query.first.height, 0)
            return NewLogs(self._blocks, self._limits, next_height, query)
        if kind == "newPendingTransactions":
            if isinstance(option, LogQuery):
                raise invalid_params("invalid argument 1 (option): expected true or false")
            self._arrivals = self._arrivals or Arrivals(self._limits.subscription_waiting_max)
            return NewTransactions(self._node, self._blocks, self._limits, self._arrivals, whole=bool(option))
        if option is not None:
            raise invalid_params(f"invalid argument 1 (option): {kind} takes no option")
        if kind == "consensus":
            self._follows_trace = True
            return ConsensusEvents(self._node.trace)
        return NewHeads(self._blocks, self._limits, next_height) if kind == "newHeads" else SyncingChanges(self._node)

    def start(self) -> None:
        """Start the subscriptions that this task has made. Call this once the response with their ids is sent."""
        task = asyncio.current_task()
        for identifier in [key for key, (_, maker) in self._unstarted.items() if maker is task]:
            self._running[identifier] = self._unstarted.pop(identifier)[0]
            self._wakeup.set()

    def head_advanced(self) -> None:
        """A block has become final."""
        self._wakeup.set()

    def trace_grew(self) -> None:
        """The trace of consensus has new events."""
        if self._follows_trace:
            self._wakeup.set()

    def transactions_added(self, transactions: Sequence[Transaction]) -> None:
        """Note the transactions that have just entered the mempool."""
        if self._arrivals is not None:
            self._arrivals.transactions_added(transactions)
        self._wakeup.set()

    async def run(self, notify: Notify) -> None:
        """Send the new results of every subscription until cancelled. Raises TooSlow or Shed."""
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            behind = list(self._running.items())
            while behind:  # round-robin, so that a subscription with a long backlog does not delay others
                behind = [
                    (identifier, subscription)
                    for identifier, subscription in behind
                    if identifier in self._running and await subscription.pump(self._make_sender(identifier, notify))
                ]

    def _make_sender(self, identifier: str, notify: Notify) -> SendResult:
        async def send(result: object) -> None:
            if self._credit_s <= 0:
                # Connections take turns. Otherwise, they would all send in the same pass of the event loop.
                async with self._blocks.budget:
                    self._blocks.budget.spend(NOTIFICATIONS_PER_TURN * NOTIFICATION_COST_S - self._credit_s)
                self._credit_s = NOTIFICATIONS_PER_TURN * NOTIFICATION_COST_S
            if identifier in self._running:  # the client may have unsubscribed meanwhile
                self._credit_s -= NOTIFICATION_COST_S + BYTE_COST_S * await notify(identifier, result)

        return send
