"""Decides when a proposer gives up a transaction that it could not put into its block, and remembers why.

The sender of such a transaction has its hash, and waits for a receipt that will never come. So each drop is counted
and logged, and `poa_getFailure` explains the newest ones.

Most refusals follow from the state, and would only repeat. An execution timeout is different: it is measured by the
clock, so a busy moment of this machine can cause it. Such a transaction gets ATTEMPTS_MAX attempts. These are not
granted anew when a peer offers the transaction again, or validators would hand it to one another without end.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import TypeVar

from chain.errors import InvalidTransaction

EXECUTION_TIMEOUT = "execution timeout"  # the `reason` of an InvalidTransaction
ATTEMPTS_MAX = 3
REMEMBERED_MAX = 1_000
LOG_EVERY_MS = 10_000  # any client can cause drops, and must not fill the log with them

T = TypeVar("T")


class DroppedTransactions:
    """The transactions that this node has dropped as a proposer.

    `now_ms` is a monotonic clock, and `warn` writes a line to the log.
    """

    def __init__(self, now_ms: Callable[[], int], warn: Callable[[str], None]) -> None:
        self._warn = warn
        self.count = 0  # all drops since the node's start
        self._now_ms = now_ms
        self._log_due_ms = now_ms()
        self._timeouts: OrderedDict[bytes, int] = OrderedDict()
        self._reasons: OrderedDict[bytes, str] = OrderedDict()

    def note_refusal(self, transaction_hash: bytes, refusal: InvalidTransaction) -> bool:
        """Note that a block was built without this transaction. Returns whether it must now leave the mempool."""
        if refusal.reason == EXECUTION_TIMEOUT:
            attempts = self._timeouts.get(transaction_hash, 0) + 1
            remember(self._timeouts, transaction_hash, attempts)
            if attempts < ATTEMPTS_MAX:
                return False
        remember(self._reasons, transaction_hash, str(refusal))
        self.count += 1
        if self._now_ms() >= self._log_due_ms:
            self._log_due_ms = self._now_ms() + LOG_EVERY_MS
            self._warn(
                f"dropped transaction 0x{transaction_hash.hex()}: {refusal} "
                f"({self.count} dropped since the start; poa_getFailure explains the newest)"
            )
        return True

    def reason(self, transaction_hash: bytes) -> str | None:
        """The reason for dropping a transaction, if it is among the last REMEMBERED_MAX."""
        return self._reasons.get(transaction_hash)


def remember(table: OrderedDict[bytes, T], transaction_hash: bytes, value: T, count_max: int = REMEMBERED_MAX) -> None:
    """Put a value into a table that keeps only the newest `count_max`."""
    table[transaction_hash] = value
    table.move_to_end(transaction_hash)
    if len(table) > count_max:
        table.popitem(last=False)
