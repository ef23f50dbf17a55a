"""Implements `eth_getLogs` and the filter methods.

A filter remembers how far its client has read. Idle filters are deleted.
"""

import secrets
import time
from collections import OrderedDict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from orjson import Fragment

from chain.hexes import data, quantity
from chain.transaction import Transaction
from node.monitoring.interfaces import NodePort
from node.rpc.definitions import JsonType, Param, optional, rpc
from node.rpc.jsonrpc import LIMIT_EXCEEDED, SERVER_ERROR, RpcError, invalid_params, setting
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.log_search import LogMatcher, LogSearch, counted_terms, reserve_terms
from node.rpc.methods.common.params import BOOLEAN, LOG_FILTER, QUANTITY, BlockRef, LogQuery
from node.rpc.methods.common.results import EVENT_LOG, HASHES, TRANSACTION, list_of
from node.rpc.methods.common.views import transaction_view
from node.rpc.working_memory import encoded, hold
from serving.admission.fairness import CLIENT, FairSlots
from serving.admission.pacing import Pace

_ID = Param("filterId", QUANTITY, "The filter's id, as returned when the filter was made.")
_QUERY = Param("filter", LOG_FILTER, "The blocks, addresses and topics that event logs must match.")
_FULL = optional("full", BOOLEAN, "Whether to report whole transactions, not only hashes.", False)
_CHANGES = JsonType({"anyOf": [HASHES.schema, list_of(EVENT_LOG).schema, list_of(TRANSACTION).schema]})
_VIEW_BYTES = 1_000  # a transaction's JSON has less than this, plus three times its signed bytes
_HASH_BYTES = 128  # the memory of a hash in hex


@dataclass(slots=True)
class Filter:
    """An installed filter. With a `query`, it reports event logs. Without one, it reports block or transaction hashes.

    `next_height` is the next block to report. `next_arrival` is the sequence number of the next mempool transaction to
    report (see `Arrivals.count`), or -1 if this is not a transaction filter. If `is_whole`, it reports whole
    transactions instead of their hashes.
    """

    query: LogQuery | None
    next_height: int
    next_arrival: int = -1
    is_whole: bool = False
    client: str = field(default_factory=CLIENT.get)
    used_s: float = field(default_factory=time.monotonic)
    is_busy: bool = False


class Arrivals:
    """The hashes of the newest transactions to enter the mempool. Many readers share this buffer."""

    def __init__(self, hashes_max: int) -> None:
        self._hashes: deque[bytes] = deque(maxlen=hashes_max)
        self.count = 0  # how many transactions have entered the mempool since the start

    def head_advanced(self) -> None:
        """Do nothing, because this class tracks only the mempool."""

    def trace_grew(self) -> None:
        """Do nothing, likewise."""

    def transactions_added(self, transactions: Sequence[Transaction]) -> None:
        """Keep the hashes of transactions that have entered the mempool."""
        self._hashes.extend([transaction.hash for transaction in transactions])
        self.count += len(transactions)

    def at(self, number: int) -> bytes | None:
        """The hash that arrived after the first `number` (less than `count`); None if it has left the buffer."""
        behind = self.count - number
        return self._hashes[-behind] if behind <= len(self._hashes) else None

    def since(self, count: int) -> list[bytes]:
        """Return the hashes that arrived after the first `count` transactions, if they are still in the buffer."""
        kept = len(self._hashes)
        return list(islice(self._hashes, max(0, kept - (self.count - count)), kept))


class LogMethods(MethodGroup):
    """Methods that return event logs, in one response or by polling."""

    def __init__(self, node: NodePort, blocks: Blocks, limits: Limits) -> None:
        super().__init__(node, blocks, limits)
        self._search = LogSearch(blocks, limits)
        self._filters: OrderedDict[int, Filter] = OrderedDict()  # the most recently used last
        self._filter_slots = FairSlots(limits.filters_max)
        self._arrivals = Arrivals(limits.filter_hashes_max)

    @rpc("eth_getLogs", _QUERY, result=list_of(EVENT_LOG))
    async def get_logs(self, query: LogQuery) -> list[Fragment]:
        """The event logs that match a filter. Only final blocks are searched.

        If one block alone has more than `logs_max` of them, read that block with eth_getBlockReceipts.
        """
        return await self._search.all(query)

    @rpc("eth_newFilter", _QUERY, result=QUANTITY)
    def new_filter(self, query: LogQuery) -> str:
        """Make an event log filter. Get new matches with eth_getFilterChanges, or all with eth_getFilterLogs."""
        first = query.first
        last = query.last
        if first.hash:
            raise RpcError(SERVER_ERROR, "a filter cannot use blockHash: use fromBlock and toBlock instead")
        if first.height > last.height >= 0:
            raise invalid_params(f"invalid block range params: from {first} to {last}")
        return self._add(Filter(query, max(self._chain.head.number + 1, first.height)))

    @rpc("eth_newBlockFilter", result=QUANTITY)
    def new_block_filter(self) -> str:
        """Make a filter that reports the hash of each new block."""
        return self._add(Filter(None, self._chain.head.number + 1))

    @rpc("eth_newPendingTransactionFilter", _FULL, result=QUANTITY)
    def new_transaction_filter(self, is_whole: bool) -> str:
        """Make a filter that reports each transaction entering this node's mempool.

        With `full`, a transaction that has been replaced or dropped by the time of the poll is left out.
        """
        filter_id = self._add(Filter(None, 0, self._arrivals.count, is_whole))
        self._node.watchers.add(self._arrivals)
        return filter_id

    @rpc("eth_uninstallFilter", _ID, result=BOOLEAN)
    def uninstall_filter(self, filter_id: int) -> bool:
        """Delete a filter; true if it existed."""
        return self._forget(filter_id)

    @rpc("eth_getFilterChanges", _ID, result=_CHANGES)
    async def filter_changes(self, filter_id: int) -> list[Any]:
        """A filter's new entries since the last poll. A large backlog is returned over several polls."""
        filter_ = self._get(filter_id)
        if filter_.is_busy:  # two concurrent polls would return the same entries
            raise RpcError(SERVER_ERROR, "another call is already polling this filter")
        filter_.is_busy = True
        try:
            if filter_.query is not None:
                return await self._log_changes(filter_, filter_.query)
            if filter_.is_whole:
                return await self._transaction_changes(filter_)
            if filter_.next_arrival >= 0:
                fresh = self._arrivals.since(filter_.next_arrival)
                filter_.next_arrival = self._arrivals.count
                return [data(transaction_hash) for transaction_hash in fresh]
            return await self._block_changes(filter_)
        finally:
            filter_.is_busy = False

    @rpc("eth_getFilterLogs", _ID, result=list_of(EVENT_LOG))
    async def filter_logs(self, filter_id: int) -> list[Fragment]:
        """All event logs that match a filter, including those that were polled before."""
        query = self._get(filter_id).query
        if query is None:
            raise RpcError(SERVER_ERROR, "filter not found: this id belongs to a block or transaction filter")
        return await self._search.all(query)

    async def _log_changes(self, filter_: Filter, query: LogQuery) -> list[Fragment]:
        last = self._chain.head.number
        if query.last.height >= 0:
            last = min(last, query.last.height)
        if filter_.next_height > last:
            return []
        bytes_max = self._limits.response_bytes_max // 2  # the other half is for the block that passes this size
        found, filter_.next_height = await self._search.page(LogMatcher(query), filter_.next_height, last, bytes_max)
        return found

    async def _transaction_changes(self, filter_: Filter) -> list[Fragment]:
        """Whole transactions are looked up at each poll. To keep them for idle filters could take gigabytes."""
        fresh = self._arrivals.since(filter_.next_arrival)
        next_arrival = self._arrivals.count - len(fresh)
        found: list[Transaction] = []
        bytes_left = self._limits.response_bytes_max
        pace = Pace()
        for transaction_hash in fresh:
            transaction = self._node.mempool.get(transaction_hash) or await self._blocks.find_transaction(
                transaction_hash
            )
            if transaction is not None:
                bytes_left -= _VIEW_BYTES + 3 * len(transaction.raw)
                if found and bytes_left < 0:
                    break
                found.append(transaction)
                hold(_VIEW_BYTES + 2 * len(transaction.raw))
            next_arrival += 1
            await pace.yield_to_loop()
        views = await self._blocks.turns.map(lambda transaction: encoded(transaction_view(transaction)), found)
        filter_.next_arrival = next_arrival
        return views

    async def _block_changes(self, filter_: Filter) -> list[str]:
        first = filter_.next_height
        heights = range(first, min(self._chain.head.number + 1, first + self._limits.filter_hashes_max))
        hold(_HASH_BYTES * len(heights))
        hashes = await self._blocks.turns.map(
            lambda height: data(self._blocks.known_header(BlockRef(height=height)).hash), heights, immediate=True
        )
        filter_.next_height += len(hashes)
        return hashes

    def _add(self, filter_: Filter) -> str:
        self._forget_idle(filter_.used_s)
        reserve_terms(self._blocks, filter_.query)
        if not self._filter_slots.take(filter_.client):
            self._blocks.filter_terms.give_back(counted_terms(filter_.query))
            raise RpcError(
                LIMIT_EXCEEDED,
                f"too many filters: the limit is {self._limits.filters_max}; uninstall one" + setting("filters_max"),
            )
        filter_id = secrets.randbits(127) | 1 << 127
        self._filters[filter_id] = filter_
        return quantity(filter_id)

    def _get(self, filter_id: int) -> Filter:
        now = time.monotonic()
        self._forget_idle(now)
        filter_ = self._filters.get(filter_id)
        if filter_ is None:
            raise RpcError(SERVER_ERROR, "filter not found")
        filter_.used_s = now
        self._filters.move_to_end(filter_id)
        return filter_

    def _forget_idle(self, now_s: float) -> None:
        limit_s = now_s - self._limits.filter_idle_s
        while self._filters and self._filters[oldest := next(iter(self._filters))].used_s < limit_s:
            self._forget(oldest)

    def _forget(self, filter_id: int) -> bool:
        """Delete a filter. Returns whether it existed."""
        filter_ = self._filters.pop(filter_id, None)
        if filter_ is None:
            return False
        self._filter_slots.give_back(filter_.client)
        self._blocks.filter_terms.give_back(counted_terms(filter_.query))
        if filter_.next_arrival >= 0 and all(other.next_arrival < 0 for other in self._filters.values()):
            self._node.watchers.discard(self._arrivals)
        return True
