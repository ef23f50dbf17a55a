"""Searches event logs by height, address and topics. Two indexes and the headers' blooms skip blocks."""

import heapq
import math
from collections.abc import Iterable
from itertools import chain

from orjson import Fragment

from chain.block import Header
from chain.finality import HEIGHT_MAX
from chain.receipt import EMPTY_BLOOM, EventLog, bloom_bits
from node.rpc.jsonrpc import LIMIT_EXCEEDED, SERVER_ERROR, RpcError, setting
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.loaded_block import LoadedBlock
from node.rpc.methods.common.params import BlockRef, LogQuery
from node.rpc.methods.common.views import log_view
from node.rpc.working_memory import encoded, hold
from serving.admission.pacing import Turn

TERMS_FREE = 8  # so many addresses and topics of a query are not counted, so that large queries cannot shut out others
_TERM_BYTES = 450  # the memory of an address or topic with its bloom mask
_VIEW_BYTES = 750  # an event log's JSON has less than this, plus the hex digits of its data


def counted_terms(query: LogQuery | None) -> int:
    """How many of a query's addresses and topics count against `filter_terms_max`."""
    return 0 if query is None else max(0, len(query.addresses) + sum(map(len, query.topics)) - TERMS_FREE)


def reserve_terms(blocks: Blocks, query: LogQuery | None) -> None:
    """Take the `counted_terms` of a filter or subscription from `blocks.filter_terms`. Raises RpcError."""
    if not blocks.filter_terms.take(counted_terms(query)):
        left = blocks.filter_terms.left + TERMS_FREE
        text = f"too many addresses and topics are being watched: ask for at most {left}"
        raise RpcError(LIMIT_EXCEEDED, text + setting("filter_terms_max"))


class LogMatcher:
    """Matches event logs against a query, and rules out blocks that cannot have a match."""

    def __init__(self, query: LogQuery) -> None:
        hold(_TERM_BYTES * counted_terms(query))
        self.addresses = query.addresses
        self._topics = query.topics
        wanted = [alternatives for alternatives in (query.addresses, *query.topics) if alternatives]
        self._masks = [[bloom_bits(entry) for entry in alternatives] for alternatives in wanted]

    def may_match(self, header: Header) -> bool:
        """Whether the block might contain a matching event log, according to its bloom filter."""
        if header.logs_bloom == EMPTY_BLOOM:
            return False
        bloom = int.from_bytes(header.logs_bloom, "big")
        return all(any(bloom & mask == mask for mask in masks) for masks in self._masks)

    def matches(self, log: EventLog) -> bool:
        """Whether this event log matches the query. A log never matches if it has fewer topics than the query."""
        if self.addresses and log.address not in self.addresses:
            return False
        if len(log.topics) < len(self._topics):
            return False
        return all(not wanted or topic in wanted for topic, wanted in zip(log.topics, self._topics, strict=False))


class LogSearch:
    """Searches final blocks for event logs. It enforces the RPC limits, and often yields to the event loop."""

    def __init__(self, blocks: Blocks, limits: Limits) -> None:
        self._blocks = blocks
        self._limits = limits

    async def all(self, query: LogQuery) -> list[Fragment]:
        """Return all matching event logs. Raises RpcError for too many blocks or logs, or for a missing block."""
        span = self._span(query)
        found, next_height = await self._scan(LogMatcher(query), span)
        if next_height == span.start < span.stop:
            raise RpcError(
                LIMIT_EXCEEDED,
                f"query returned more than {self._limits.logs_max} event logs in block {next_height:#x} alone; "
                "read that block with eth_getBlockReceipts" + setting("logs_max"),
            )
        if next_height < span.stop:
            blocks = f"searched more than {self._limits.log_blocks_max} blocks, or " if query.addresses else ""
            raise RpcError(
                LIMIT_EXCEEDED,
                f"query {blocks}returned more than {self._limits.logs_max} event logs; "
                f"try {span.start:#x} to {next_height - 1:#x}" + setting("log_blocks_max", "logs_max"),
            )
        return found

    async def page(self, matcher: LogMatcher, first: int, last: int, bytes_max: int) -> tuple[list[Fragment], int]:
        """Search from block `first` to block `last`, but stop early at a limit, or once `bytes_max` is passed.

        Returns the matching event logs, and the height at which the next search should start.
        """
        span = range(first, min(last + 1, first + self._limits.log_blocks_max))
        found, next_height = await self._scan(matcher, span, bytes_max)
        if next_height == first < span.stop:  # this block alone exceeds the limit: return all its logs
            header = self._blocks.known_header(BlockRef(height=first))
            async with self._blocks.turns.take() as turn:
                found, _ = await self._select(matcher, header, turn)
            next_height = first + 1
        return found, next_height

    async def _scan(self, matcher: LogMatcher, span: range, bytes_max: float = math.inf) -> tuple[list[Fragment], int]:
        """Collect matching event logs block by block, within the limits. Also returns the height to continue from."""
        found: list[Fragment] = []
        found_bytes = 0
        visited = 0
        previous = -1
        async with self._blocks.turns.take() as turn:
            for height in await self._candidates(matcher, span, turn):
                await turn.yield_to_loop()
                if height == previous:
                    continue
                if visited == self._limits.log_blocks_max or found_bytes > bytes_max:
                    return found, height
                visited = visited + 1
                previous = height
                header = self._blocks.known_header(BlockRef(height=height))
                if matcher.may_match(header):
                    selected, size = await self._select(matcher, header, turn)
                    if len(found) + len(selected) > self._limits.logs_max:
                        return found, height
                    found += selected
                    found_bytes += size
        return found, span.stop

    async def _candidates(self, matcher: LogMatcher, span: range, turn: Turn) -> Iterable[int]:
        """The heights to visit, ascending. A height repeats for each of the addresses that has event logs there."""
        if not matcher.addresses:
            return self._blocks.event_log_heights(None, span)
        if len(span) <= len(matcher.addresses):
            return span
        streams = []
        for address in matcher.addresses:
            heights = self._blocks.event_log_heights(address, span)
            if (first := next(heights, None)) is not None:  # read here, where the search can pause
                streams.append(chain((first,), heights))
            await turn.yield_to_loop()
        return heapq.merge(*streams)

    async def _select(self, matcher: LogMatcher, header: Header, turn: Turn) -> tuple[list[Fragment], int]:
        """Return a block's matching event logs, each encoded as JSON, and an upper bound of their bytes."""
        size = 0
        selected: list[Fragment] = []
        loaded = await self._blocks.load_in_turn(header.number, LoadedBlock.needs_of_search, turn)
        held_bytes = loaded.memory_bytes
        hold(held_bytes)
        log_index = 0
        for index in loaded.indexes:
            for log in loaded.event_logs.at(index):
                if matcher.matches(log):
                    selected.append(encoded(log_view(log, header, loaded.hashes.at(index), index, log_index)))
                    size += _VIEW_BYTES + 2 * len(log.data)
                log_index += 1
            await turn.yield_to_loop()
        hold(-held_bytes)
        return selected, size

    def _span(self, query: LogQuery) -> range:
        first = query.first
        last = query.last
        if first.hash:
            height = self._blocks.height_of(first)
            if height is None:
                raise RpcError(SERVER_ERROR, "unknown block")
            return range(height, height + 1)
        return self._blocks.span(
            first, last, HEIGHT_MAX if query.addresses else self._limits.log_blocks_max, "log_blocks_max"
        )
