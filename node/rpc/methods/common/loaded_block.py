"""A final block as it is stored, of which each transaction and receipt is decoded when it is first used."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate
from typing import Any, Generic, NamedTuple, TypeVar

from chain import stored
from chain.block import decode_header
from chain.receipt import EMPTY_BLOOM, EventLog, TransactionReceipt, make_receipt
from chain.transaction import Transaction, decode_transaction
from merkle import rlp
from merkle.keccak import keccak256
from node.mempool.pool import weighed_bytes

T = TypeVar("T")

# The memory that Python needs beside the data. A test compares these estimates with what is really allocated.
_ITEM_BYTES = 160  # for a hash or a number, and its place in a table
_OBJECT_BYTES = 600  # for a transaction, a receipt or an event log


@dataclass(slots=True)
class _Memory:
    bytes_count: int


class Column(Generic[T]):
    """One value for each transaction of a block, such as its hash. A value is computed at its first use, and kept.

    Args:
        memory: the block's memory, to which each value is added.
        sources: the bytes from which each value is computed. Their length says how much work that may be.
        compute: gives the value with an index.
        weigh: estimates the bytes of memory that a value takes beyond _ITEM_BYTES.
    """

    def __init__(
        self,
        memory: _Memory,
        sources: Sequence[bytes],
        compute: Callable[[int], T],
        weigh: Callable[[T], int] = lambda _: 0,
    ) -> None:
        self.sources = sources
        self._memory = memory
        self._compute = compute
        self._weigh = weigh
        self._values: dict[int, T] = {}

    def at(self, index: int) -> T:
        """The value for the transaction with this index."""
        value = self._values.get(index)
        if value is None:
            value = self._values[index] = self._compute(index)
            self._memory.bytes_count += _ITEM_BYTES + self._weigh(value)
        return value

    def missing(self, indexes: Iterable[int]) -> Iterable[int]:
        """Those of the `indexes` whose values have not been computed yet."""
        if len(self._values) == len(self.sources):
            return ()
        return (index for index in indexes if index not in self._values)


class Need(NamedTuple):
    """The values of a column that a read will use."""

    column: Column[Any]
    indexes: Iterable[int]


class LoadedBlock:
    """A block and its receipts, from the two values of `Store.packed_block`. Raises LedgerError if they are damaged.

    Using a column can take long. So a reader names its `Need`s to `Blocks.load`, which computes them with pauses.
    """

    def __init__(self, packed_block: bytes, packed_receipts: bytes) -> None:
        header, raws, senders = stored.unpack_stored(packed_block)
        cuts = stored.split_receipts(packed_receipts, len(raws))
        self.header = decode_header(header)
        self.indexes = range(len(raws))
        self.raws = raws
        self.stored_bytes = len(packed_block) + len(packed_receipts)
        self._cuts = cuts
        memory = self._memory = _Memory(self.stored_bytes + _ITEM_BYTES * len(raws))

        # These functions do not refer to `self`: a reference cycle would keep a block until a garbage collection.
        def transaction_at(index: int) -> Transaction:
            transaction = decode_transaction(raws[index])
            transaction.remember_sender(senders[20 * index : 20 * index + 20])
            return transaction

        def receipt_at(index: int) -> TransactionReceipt:
            return make_receipt(*stored.read_outcome(cuts[index]), event_logs.at(index))

        event_logs = Column(memory, cuts, lambda index: stored.read_event_logs(cuts[index]), _weigh_event_logs)
        self.event_logs = event_logs
        self.log_counts = Column(memory, cuts, lambda index: stored.count_event_logs(cuts[index]))
        self.receipts = Column(memory, cuts, receipt_at, lambda receipt: _OBJECT_BYTES if receipt.event_logs else 0)
        self.hashes = Column(memory, raws, lambda index: keccak256(raws[index]))
        self.transactions = Column(
            memory, raws, transaction_at, lambda decoded: _OBJECT_BYTES + 2 * weighed_bytes(decoded)
        )

    @property
    def memory_bytes(self) -> int:
        """An estimate of this block's memory. It grows as the columns are used."""
        return self._memory.bytes_count

    @cached_property
    def size(self) -> int:
        """The length of the block's RLP, in bytes."""
        return len(encode_block(self.header.encoded, self.raws))

    @cached_property
    def first_log(self) -> list[int]:
        """For each transaction, the index of its first event log within the block. This needs all `log_counts`."""
        return list(accumulate(map(self.log_counts.at, self.indexes), initial=0))

    def gas_used(self, index: int) -> int:
        """The gas that transaction `index` used."""
        before = stored.read_outcome(self._cuts[index - 1])[2] if index else 0
        return stored.read_outcome(self._cuts[index])[2] - before

    def needs_of_hashes(self) -> list[Need]:
        """What the list of all transactions' hashes needs."""
        return [Need(self.hashes, self.indexes)]

    def needs_of_transactions(self, index: int | None = None) -> list[Need]:
        """What one transaction needs, or by default all. An index beyond the last one needs nothing."""
        return [Need(self.transactions, self._select(index))]

    def needs_of_receipts(self, index: int | None = None) -> list[Need]:
        """What one receipt needs, or by default all. To number its event logs, those of the others are counted."""
        needs = [*self.needs_of_transactions(index), Need(self.receipts, self._select(index))]
        if self.header.logs_bloom != EMPTY_BLOOM and (index is None or stored.has_event_logs(self._cuts[index])):
            needs.append(Need(self.log_counts, self.indexes))
        return needs

    def needs_of_search(self) -> list[Need]:
        """What a search through all event logs needs."""
        logging = filter(self.event_logs.at, self.indexes)  # lazy: by then, the event logs are decoded
        return [Need(self.event_logs, self.indexes), Need(self.hashes, logging)]

    def _select(self, index: int | None) -> range:
        return self.indexes if index is None else self.indexes[index : index + 1]


def _weigh_event_logs(event_logs: tuple[EventLog, ...]) -> int:
    return sum([_OBJECT_BYTES + len(log.data) for log in event_logs])


def encode_block(header: bytes, raw_transactions: Iterable[bytes]) -> bytes:
    """The RLP of a block: header, transactions and an empty list of uncles."""
    # In a block, a legacy transaction is an RLP list, and a typed one is a byte string (EIP-2718).
    transactions = [raw if raw[0] >= 0xC0 else rlp.encode(raw) for raw in raw_transactions]
    return rlp.encode_list([header, rlp.encode_list(transactions), rlp.encode([])])
