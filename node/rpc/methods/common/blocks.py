"""Reads and caches final blocks for JSON-RPC, within the time and memory that readers may use."""

import math
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial
from typing import TypeVar

from chain.block import Header
from chain.transaction import Transaction
from node.rpc.jsonrpc import LIMIT_EXCEEDED, SERVER_ERROR, TIMED_OUT, RpcError, invalid_params, setting
from node.rpc.limits import Limits
from node.rpc.methods.common.loaded_block import LoadedBlock, Need
from node.rpc.methods.common.params import BlockRef
from node.rpc.working_memory import WorkingMemory, hold
from node.storage.ledger import Ledger
from serving.admission.fairness import Allowance, Budget
from serving.admission.pacing import OnTick, ReadingBudget, Turn, Turns, make_gil_yielder

T = TypeVar("T")
Needs = Callable[[LoadedBlock], Sequence[Need]]

# A read of so many stored bytes does not queue, and an item of this size is not decoded in a thread. That usually takes
# a fraction of a millisecond, and about one time slice for an access list or for tiny event logs.
INLINE_BYTES_MAX = 16 << 10
WHOLE_READS_MAX = 4  # calls that work through a decoded block at once. They take turns, so more would gain nothing


class Blocks:
    """Looks up final blocks by height, block hash, tag or transaction hash, and caches recently read blocks.

    It also runs the reads that cannot pause, in two threads: one for EVM code and one for all other reads. More threads
    would only compete with the event loop for the interpreter lock (GIL).
    """

    def __init__(self, chain: Ledger, limits: Limits, is_contended: Callable[[], bool] = lambda: True) -> None:
        """Readers are held to `limits.reading_share` only while `is_contended` returns True."""
        self._chain = chain
        self._limits = limits
        self._cache: OrderedDict[int, LoadedBlock] = OrderedDict()
        self.event_log_heights = chain.event_log_heights
        self.budget = ReadingBudget(limits.reading_share, is_contended=is_contended)  # for long reads and notifications
        self.turns = Turns(self.budget)  # for long reads
        self.memory = WorkingMemory(limits)
        self.filter_terms = Allowance(limits.filter_terms_max)
        self._whole_reads = Allowance(WHOLE_READS_MAX)
        self._read_thread = ThreadPoolExecutor(1, thread_name_prefix="rpc-read")
        self._code_thread = ThreadPoolExecutor(1, thread_name_prefix="rpc-code")
        self._code_budget = Budget(limits.reading_share, is_contended=is_contended)

    def close(self) -> None:
        """Wait until the running reads have ended, and stop the threads."""
        self._read_thread.shutdown()
        self._code_thread.shutdown()

    @property
    def head_height(self) -> int:
        """The height of the last final block."""
        return self._chain.head.number

    def height_of(self, ref: BlockRef) -> int | None:
        """Resolve `ref` to a height, or None if there is no such block. Every tag except `earliest` means the head."""
        head = self._chain.head.number
        if ref.hash:
            height = self._chain.height_of(ref.hash)
            # A block is stored a moment before it becomes the head. Until then, callers must not see it.
            return height if height is not None and height <= head else None
        if ref.tag:
            return 0 if ref.tag == "earliest" else head
        return ref.height if ref.height <= head else None

    def span(self, first: BlockRef, last: BlockRef, blocks_max: int, setting_name: str) -> range:
        """Return the range of heights from block `first` to block `last`, inclusive.

        Raises RpcError -32602 if the range is reversed or ends beyond the head. Without this error, a caller could
        mistake missing blocks for empty ones. The rule comes from eth_getLogs in the execution-apis specification, and
        the error messages match geth's. Raises RpcError -32005 if the range has more than `blocks_max` blocks.
        """
        head = self._chain.head.number
        heights = []
        for ref in (first, last):
            height = self.height_of(ref)
            if height is None:
                raise invalid_params(f"block range extends beyond current head block: requested {ref}, head {head}")
            heights.append(height)
        start, end = heights
        if start > end:
            raise invalid_params(f"invalid block range params: from {start} to {end}")
        span = range(start, end + 1)
        if len(span) > blocks_max:
            raise RpcError(
                LIMIT_EXCEEDED,
                f"block range too wide: {len(span)} blocks, but the limit is {blocks_max}; "
                f"try {start:#x} to {start + blocks_max - 1:#x}" + setting(setting_name),
            )
        return span

    def locate(self, transaction_hash: bytes) -> tuple[int, int] | None:
        """Height and index of a final transaction."""
        place = self._chain.locate(transaction_hash)
        return place if place is not None and place[0] <= self._chain.head.number else None

    async def find_transaction(self, transaction_hash: bytes) -> Transaction | None:
        """The final transaction with this hash."""
        if (place := self.locate(transaction_hash)) is None:
            return None
        height, index = place
        return (await self.load(height, lambda loaded: loaded.needs_of_transactions(index))).transactions.at(index)

    def header(self, ref: BlockRef) -> Header | None:
        """The header of a final block, or None."""
        height = self.height_of(ref)
        if height is None:
            return None
        if height in self._cache:
            return self._cache[height].header
        head = self._chain.head
        return head if height == head.number else self._chain.header(height)

    def known_header(self, ref: BlockRef) -> Header:
        """The header of a final block. Raises RpcError, with geth's wording, if there is none."""
        header = self.header(ref)
        if header is None:
            raise RpcError(SERVER_ERROR, "header for hash not found" if ref.hash else "header not found")
        return header

    def state_header(self, ref: BlockRef) -> Header:
        """Return a block's header for reading its state. Raises RpcError if this node lacks the block or its state."""
        header = self.known_header(ref)
        oldest = self._chain.oldest_state
        if header.number < oldest:
            raise RpcError(
                SERVER_ERROR,
                f"historical state of block {header.number} is not available: "
                f"this node keeps states from block {oldest} on (setting keep_states); ask an archive node",
            )
        return header

    async def read_in_thread(self, read: Callable[[], T]) -> T:
        """Run a blocking `read` in a thread. Its time is charged to the budget for long reads."""
        return await self.budget.run(read, self._read_thread)

    async def run_code(self, run: Callable[[OnTick], T], timeout_s: float = math.inf) -> T:
        """Run EVM code in a thread. `run` gets a callback to call often, which raises TimeoutError on time-out.

        `timeout_s` can shorten the node's own time limit, but not extend it. Raises RpcError when it is over.
        The limit begins when the code does: only `call_timeout_s` limits the wait behind other callers' code.
        """
        limit_s = min(timeout_s, self._limits.code_timeout_s)

        def run_with_limit() -> T:
            return run(make_gil_yielder(time.monotonic() + limit_s))

        try:
            return await self._code_budget.run(run_with_limit, self._code_thread)
        except TimeoutError:
            whose = " (the request's 'timeout')" if limit_s == timeout_s else setting("code_timeout_s")
            raise RpcError(TIMED_OUT, f"request timed out: code may run for {limit_s:g} s{whose}") from None

    async def load(self, height: int, needs: Needs = lambda _: ()) -> LoadedBlock:
        """The final block at `height`, with the values that `needs` names. Raises LedgerError if it is not stored.

        Little work is done at once. Anything more is a long read, which queues and counts against `reading_share`.
        """
        began_s = time.monotonic()
        if (loaded := self._load_inline(height, needs)) is not None:
            return loaded
        attempt_s = time.monotonic() - began_s
        async with self.turns.take() as turn:
            self.budget.spend(attempt_s)  # not earlier: other clients would wait for the debt of all queued calls
            return await self.load_in_turn(height, needs, turn)

    def _load_inline(self, height: int, needs: Needs) -> LoadedBlock | None:
        """Like `load`, but returns None instead of unpacking or decoding more than INLINE_BYTES_MAX."""
        loaded = self._cache.get(height)
        if loaded is None:
            packed = self._chain.packed_block(height)
            if sum(map(len, packed)) > INLINE_BYTES_MAX:
                return None  # it will be fetched again, so that a caller in the queue holds no memory
            loaded = LoadedBlock(*packed)
        missing = []
        bytes_count = 0
        for column, indexes in needs(loaded):
            for index in column.missing(indexes):
                bytes_count += len(column.sources[index])
                if bytes_count > INLINE_BYTES_MAX:
                    return None
                missing.append((column, index))
        for column, index in missing:
            column.at(index)
        self._keep(loaded)
        return loaded

    async def load_in_turn(self, height: int, needs: Needs, turn: Turn) -> LoadedBlock:
        """Like `load`, for a long read that has its `turn`. A caller who keeps the block must `hold` its memory."""
        loaded = self._cache.get(height) or LoadedBlock(*self._chain.packed_block(height))
        self._keep(loaded)
        held_bytes = loaded.memory_bytes
        hold(held_bytes)  # the cache may drop the block during a pause
        for column, indexes in needs(loaded):
            for index in column.missing(indexes):
                if len(column.sources[index]) > INLINE_BYTES_MAX:
                    await turn.run_in_thread(partial(column.at, index), self._read_thread)
                else:
                    column.at(index)
                if turn.is_used_up:
                    grown_bytes = loaded.memory_bytes - held_bytes
                    hold(grown_bytes)
                    held_bytes += grown_bytes
                    self._keep(loaded)
                    await turn.yield_to_loop()
        hold(-held_bytes)
        self._keep(loaded)
        return loaded

    @asynccontextmanager
    async def whole(self, height: int, needs: Needs) -> AsyncIterator[LoadedBlock]:
        """Like `load`, for a call that keeps the block while it pauses. Calls queue before they load anything."""
        async with self._whole_reads.borrow(1, None):
            loaded = await self.load(height, needs)
            hold(loaded.memory_bytes)
            yield loaded

    def _keep(self, loaded: LoadedBlock) -> None:
        """Cache a block as the most recently used one, and make room for what has been decoded of it.

        A block whose stored bytes fit is kept even if it must be alone. Otherwise each receipt would fetch it anew.
        """
        limits = self._limits
        if loaded.stored_bytes > limits.cached_bytes_max:
            return
        height = loaded.header.number
        self._cache[height] = loaded
        self._cache.move_to_end(height)
        while len(self._cache) > 1 and (
            len(self._cache) > limits.cached_blocks_max
            or sum([kept.memory_bytes for kept in self._cache.values()]) > limits.cached_bytes_max
        ):
            self._cache.popitem(last=False)
