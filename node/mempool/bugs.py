"""Decides what happens when a transaction raises an exception that the rules do not declare: a bug of this program.

All validators run the same code, so such a transaction would end them all. A node therefore treats it as invalid, as
Besu does. It never gets a receipt, which would make the bug a rule of the chain.
Some bugs are not contained: see docs/reference/limits.md#disks-floods-and-bugs.
"""

import logging
from collections import OrderedDict
from collections.abc import Callable

from chain.errors import InvalidTransaction, UnfitLibrary
from chain.rules import UnknownRules
from chain.transaction import Transaction
from merkle.patricia import MissingNode
from node.mempool.dropped import LOG_EVERY_MS, remember
from node.storage.leveldb import DatabaseError
from serving.monitoring.conditions import Code, Condition

log = logging.getLogger(__name__)

MACHINE_FAULTS = (DatabaseError, MissingNode, OSError, MemoryError, UnknownRules, UnfitLibrary)  # never contained
MET_A_BUG = "transaction met a bug in this node"  # the `reason` of an InvalidTransaction
# As many as a full mempool: a flood must not push out a gateway's transaction before the gateway sends it again.
BANNED_MAX = 50_000


class TransactionBugs:
    """The bugs that transactions have met since this node's start. `now_ms` is a monotonic clock.

    Only the real service sets `are_contained`, so that tests and the simulator still crash at a bug.
    """

    def __init__(self, now_ms: Callable[[], int], *, are_contained: bool = False) -> None:
        self._now_ms = now_ms
        self._are_contained = are_contained
        self._log_due_ms = now_ms()
        self._banned: OrderedDict[bytes, str] = OrderedDict()  # the name of the exception's type, by transaction hash
        self.count = 0

    def contain(self, transaction: Transaction, error: Exception) -> InvalidTransaction:
        """Count and log a bug, and return the transaction's refusal. Raises `error` if it is not contained."""
        if not self._are_contained or isinstance(error, MACHINE_FAULTS):
            raise error
        self.count += 1
        if self._now_ms() >= self._log_due_ms:
            self._log_due_ms = self._now_ms() + LOG_EVERY_MS
            log.error("contained a bug in transaction 0x%s", transaction.hash.hex(), exc_info=error)
        return InvalidTransaction(MET_A_BUG, type(error).__name__)  # the exception's text is not for strangers

    def contain_and_ban(self, transaction: Transaction, error: Exception) -> InvalidTransaction:
        """Like `contain`, and refuse the transaction from now on. Only a refusal makes a gateway split its batch."""
        refusal = self.contain(transaction, error)
        remember(self._banned, transaction.hash, type(error).__name__, BANNED_MAX)
        return refusal

    def refusal(self, transaction_hash: bytes) -> InvalidTransaction | None:
        """The refusal of a banned transaction; None for any other."""
        name = self._banned.get(transaction_hash)
        return None if name is None else InvalidTransaction(MET_A_BUG, name)

    def conditions(self) -> list[Condition]:
        """One condition, from the first contained bug until the node is restarted."""
        message = (
            "this node has refused transactions that met a bug in this program; its log has the traceback. "
            "Fix all validators, then restart the gateways before the grace of an election ends"
        )
        return [Condition(Code.BUG_CONTAINED, message)] if self.count else []
