"""Limits how many transactions wait for an earlier nonce, and for how long."""

from collections import OrderedDict

from chain.errors import InvalidTransaction, NotAdmitted

QUEUED_MS_MIN = 10_000  # after this time, a queued transaction may be evicted to make room for a newer one
QUEUED_MS_MAX = 600_000  # after this time, a transaction is dropped


class QueuedTransactions:
    """Holds the hashes of the transactions that cannot run yet, in order of arrival.

    All `now_ms` arguments come from a monotonic clock.
    """

    def __init__(self, *, count_max: int, bytes_max: int) -> None:
        self._count_max = count_max
        self._bytes_max = bytes_max
        self._queued: OrderedDict[bytes, tuple[int, int]] = OrderedDict()  # hash -> (arrival time, size in bytes)
        self.bytes_count = 0

    def put(self, transaction_hash: bytes, size: int, *, now_ms: int) -> None:
        """Add a transaction without checking the limits. If it is new to the mempool, call `make_room` first."""
        self._queued[transaction_hash] = now_ms, size
        self.bytes_count += size

    def pop(self, transaction_hash: bytes) -> None:
        """Remove a transaction that has left the mempool or become executable. Does nothing if it is not queued."""
        if self._queued and (queued := self._queued.pop(transaction_hash, None)) is not None:
            self.bytes_count -= queued[1]

    def expired(self, now_ms: int) -> list[bytes]:
        """The hashes of the transactions that have been queued for QUEUED_MS_MAX or longer."""
        expired = []
        for transaction_hash, (since_ms, _) in self._queued.items():
            if now_ms - since_ms < QUEUED_MS_MAX:
                break
            expired.append(transaction_hash)
        return expired

    def make_room(self, size: int, *, now_ms: int) -> list[bytes]:
        """Choose the transactions to evict so that a new one of `size` bytes fits, and return their hashes.

        Raises InvalidTransaction if too few queued transactions are old enough to be evicted.
        """
        count = len(self._queued) + 1
        bytes_count = self.bytes_count + size
        leaving: list[bytes] = []
        for transaction_hash, (since_ms, queued_size) in self._queued.items():
            fits = count <= self._count_max and bytes_count <= self._bytes_max
            if fits or now_ms - since_ms < QUEUED_MS_MIN:
                break
            leaving.append(transaction_hash)
            count -= 1
            bytes_count -= queued_size
        if count > self._count_max or bytes_count > self._bytes_max:
            raise InvalidTransaction(
                NotAdmitted.POOL_FULL,
                f"{len(self._queued)} transactions ({self.bytes_count} bytes in total) are waiting for earlier nonces"
                " (see transactions_max and bytes_max in [mempool])",
            )
        return leaving
