"""Reads and caches final blocks, along with the data that RPC results need: receipts, gas and event log indexes."""

import math
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import NamedTuple, TypeVar

from chain.block import Block, Header
from chain.errors import LedgerError
from chain.evm.budget import failure_of
from chain.receipt import EventLog, TransactionReceipt
from chain.state import State
from chain.transaction import Transaction
from merkle.keccak import keccak256
from node.mempool.pool import weighed_bytes
from node.rpc.jsonrpc import LIMIT_EXCEEDED, SERVER_ERROR, TIMED_OUT, RpcError, invalid_params, setting
from node.rpc.limits import Limits
from node.rpc.methods.common.params import BlockRef
from node.rpc.working_memory import WorkingMemory, hold
from node.storage.ledger import Ledger
from serving.admission.fairness import Allowance, Budget
from serving.admission.pacing import OnTick, Turns, make_gil_yielder

T = TypeVar("T")

INLINE_GAS_MAX = 500 * 21_000  # the gas of 500 transfers; a block that used more is decoded in a thread
WHOLE_READS_MAX = 4  # calls that work through a decoded block at once. They take turns, so more would gain nothing
_OBJECT_BYTES = 800  # about the memory of a decoded transaction with its receipt, or of an event log, beside their data


@dataclass(frozen=True, slots=True)
class LoadedBlock:
    """A block and its receipts. `first_log[i]` is the index, within the block, of transaction i's first event log.

    `failures` says, by the index of a transaction, why its EVM code stopped. `memory_bytes` estimates the memory of
    all this, which is many times the encoded size if the transactions are small.
    """

    block: Block
    receipts: tuple[TransactionReceipt, ...]
    first_log: tuple[int, ...]
    failures: Mapping[int, str]
    memory_bytes: int

    def gas_used(self, index: int) -> int:
        """The gas that transaction `index` used."""
        before = self.receipts[index - 1].cumulative_gas_used if index else 0
        return self.receipts[index].cumulative_gas_used - before


class FoundLogs(NamedTuple):
    """The event logs of one transaction.

    `place` is the transaction's index in the block. `first_log` is the index, within the block, of its first event log.

    `transaction_hash` may be empty if there are no event logs.
    """

    place: int
    first_log: int
    event_logs: Sequence[EventLog]
    transaction_hash: bytes


class Blocks:
    """Looks up final blocks by height, block hash, tag or transaction hash, and caches recently read blocks.

    It also runs the reads that cannot pause, in two threads: one for EVM code and one for all other reads. More threads
    would only compete with the event loop for the interpreter lock (GIL).
    """

    def __init__(self, chain: Ledger, limits: Limits) -> None:
        self._chain = chain
        self._limits = limits
        self._cache: OrderedDict[int, LoadedBlock] = OrderedDict()
        self._cached_bytes = 0
        self.event_log_heights = chain.event_log_heights
        self.budget = Budget(limits.reading_share)  # limits the time spent on long reads and notifications
        self.turns = Turns(self.budget)  # for long reads
        self.memory = WorkingMemory(limits)
        self.filter_terms = Allowance(limits.filter_terms_max)
        self._whole_reads = Allowance(WHOLE_READS_MAX)
        self._read_thread = ThreadPoolExecutor(1, thread_name_prefix="rpc-read")
        self._code_thread = ThreadPoolExecutor(1, thread_name_prefix="rpc-code")
        self._code_budget = Budget(limits.reading_share)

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
        return (await self.load(height)).block.transactions[index]

    def header(self, ref: BlockRef) -> Header | None:
        """The header of a final block, or None."""
        height = self.height_of(ref)
        if height is None:
            return None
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

    def logs_of(self, height: int) -> Iterator[FoundLogs]:
        """The event logs of a final block, transaction by transaction, decoded lazily.

        Uses the cached block if there is one. Otherwise, it saves time by leaving the transactions undecoded and
        hashing only those that have event logs. Raises LedgerError if the block is not stored.
        """
        loaded = self._cache.get(height)
        if loaded is not None:
            size = loaded.memory_bytes  # the cache may drop the block while the caller pauses
            hold(size)
            for index, receipt in enumerate(loaded.receipts):
                yield FoundLogs(
                    index, loaded.first_log[index], receipt.event_logs, loaded.block.transactions[index].hash
                )
        else:
            size, pairs = self._chain.event_logs(height)
            hold(size)
            first = 0
            for index, (raw, logs) in enumerate(pairs):
                yield FoundLogs(index, first, logs, keccak256(raw) if logs else b"")
                first += len(logs)
        hold(-size)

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

    async def load(self, height: int) -> LoadedBlock:
        """Load the final block at `height`, in a thread if it is large. Raises LedgerError if it is not stored."""
        loaded = self._cache.get(height)
        if loaded is not None:
            self._cache.move_to_end(height)
            return loaded
        header = self.header(BlockRef(height=height))
        if header is not None and header.gas_used <= INLINE_GAS_MAX:
            loaded = self._read(height)
        else:
            loaded = await self.read_in_thread(partial(self._read, height))
        if height not in self._cache:  # another caller may have read it meanwhile
            self._add_to_cache(height, loaded)
        return loaded

    @asynccontextmanager
    async def whole(self, height: int) -> AsyncIterator[LoadedBlock]:
        """Like `load`, for a call that keeps the block while it pauses. Calls queue before they load anything."""
        async with self._whole_reads.borrow(1, None):
            loaded = await self.load(height)
            hold(loaded.memory_bytes)
            yield loaded

    def _read(self, height: int) -> LoadedBlock:
        block = self._chain.block(height)
        receipts = self._chain.receipts(height)
        if block is None or receipts is None or len(receipts) != len(block.transactions):
            raise LedgerError(f"block {height} is final, but the database lacks it or its receipts")
        counts = [len(receipt.event_logs) for receipt in receipts]
        state = State(self._chain, block.header.state_root)
        failures = {
            index: reason
            for index, receipt in enumerate(receipts)
            if not receipt.succeeded and (reason := failure_of(state, block.transactions[index].hash))
        }
        memory_bytes = sum(_OBJECT_BYTES + 2 * weighed_bytes(transaction) for transaction in block.transactions)
        memory_bytes += sum(_OBJECT_BYTES + len(log.data) for receipt in receipts for log in receipt.event_logs)
        first_log = tuple(accumulate(counts[:-1], initial=0)) if counts else ()
        return LoadedBlock(block, receipts, first_log, failures, memory_bytes)

    def _add_to_cache(self, height: int, loaded: LoadedBlock) -> None:
        """A block whose encoding fits is kept even if it must be alone. Otherwise each receipt would decode it anew."""
        limits = self._limits
        if loaded.block.bytes_count > limits.cached_bytes_max:
            return
        self._cached_bytes += loaded.memory_bytes
        while self._cache and (
            len(self._cache) >= limits.cached_blocks_max or self._cached_bytes > limits.cached_bytes_max
        ):
            _, oldest = self._cache.popitem(last=False)
            self._cached_bytes -= oldest.memory_bytes
        self._cache[height] = loaded
