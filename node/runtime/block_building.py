"""How a proposer fills a block: ballots and anchors go before contract calls, and time and size are limited."""

from collections.abc import Callable, Iterable, Iterator

from chain.errors import InvalidTransaction
from chain.evm.budget import runs_evm_code
from chain.evm.settings import CONTRACT_GAS
from chain.state import State
from chain.transaction import Transaction
from node.mempool.dropped import EXECUTION_TIMEOUT

# Maximum number of contract calls deferred to the end of a block. More would exceed the block's gas limit anyway.
DEFERRED_MAX = 2_000
# After contract code has run for a time t, no contract code runs for PAUSE_FACTOR × t.
PAUSE_FACTOR = 16
# Contract code runs without pauses once the proposer has seen nothing but contract calls for this long.
UNTHROTTLE_AFTER_MS = 1_000


class CodeThrottle:
    """Limits the share of time spent on contract code while other transactions are pending.

    Each run of contract code is followed by a proportional pause. Blocks built in that pause have no contract calls.
    """

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._began_ms: int | None = None  # when the current run of contract code began
        self._next_ms = now_ms()  # when contract code may run again
        # The time after which pauses are skipped. Each transaction that runs no contract code postpones this time.
        self._unthrottle_ms = now_ms()

    def put_code_last(self, transactions: Iterable[Transaction], state: State, round_: int) -> Iterator[Transaction]:
        """Yield the transactions with the contract calls last. Each sender's nonce order is preserved.

        The proposer executes them in this order until its build time is up. `state` is the parent block's state.
        Contract calls are omitted in rounds above 0, and during the pause that follows earlier calls. Neither
        restriction applies once this method has seen nothing but contract calls for UNTHROTTLE_AFTER_MS.
        """
        deferred: list[Transaction] = []
        senders: set[bytes] = set()
        for transaction in transactions:
            if transaction.sender in senders or runs_evm_code(state, transaction.to):
                senders.add(transaction.sender)
                if len(deferred) < DEFERRED_MAX:
                    deferred.append(transaction)
            else:
                self._unthrottle_ms = self._now_ms() + UNTHROTTLE_AFTER_MS
                yield transaction
        now_ms = self._now_ms()
        if deferred and (now_ms >= self._unthrottle_ms or (now_ms >= self._next_ms and not round_)):
            self._began_ms = now_ms
            yield from deferred

    def note_executed(self, transactions: Iterable[Transaction], state: State, spent_ms: int) -> None:
        """Note how long another proposer's block took to execute. If it ran contract code, a pause follows."""
        if any(runs_evm_code(state, transaction.to) for transaction in transactions):
            self._pause_after(spent_ms)

    def end(self, proposers: int = 1) -> None:
        """Stop timing a block that was built, and set when contract code may run again.

        The pause is multiplied by `proposers`. Pass the number of validators, because each of them might run similar
        code for a block of its own before it sees this one.
        """
        if self._began_ms is not None:
            self._pause_after((self._now_ms() - self._began_ms) * proposers)
            self._began_ms = None

    def _pause_after(self, spent_ms: int) -> None:
        self._next_ms = max(self._next_ms, self._now_ms() + spent_ms * PAUSE_FACTOR)


def limit_bytes(transactions: Iterable[Transaction], bytes_max: int) -> Iterator[Transaction]:
    """Yield transactions, at least one, until they have `bytes_max` bytes.

    Small ones of other senders could pass a large one over for ever. So the first that does not fit is still taken, as
    the last, if it is its sender's first.
    """
    senders: set[bytes] = set()
    for transaction in transactions:
        bytes_max -= len(transaction.raw)
        if bytes_max >= 0 or transaction.sender not in senders:
            yield transaction
        if bytes_max < 0:
            return
        senders.add(transaction.sender)


class BuildTimeLimit:
    """Limits the time to build one block, because every validator needs about as long to check it.

    After an outage, the backlog could fill a block up to its gas limit. Each validator would take two seconds to
    execute such a block. Rounds would then fail until the round timeout has grown long enough.
    """

    def __init__(self, now_ms: Callable[[], int], build_ms_max: int, evm_gas: int = CONTRACT_GAS) -> None:
        """`evm_gas` is the network's gas budget for contract code. A larger one allows a transaction more time."""
        self._now_ms = now_ms
        self._build_ms_max = build_ms_max
        self._code_ms_max = max(build_ms_max, build_ms_max * evm_gas // CONTRACT_GAS)
        self._began_ms = 0  # when the current transaction began

    def limit(self, transactions: Iterable[Transaction]) -> Iterator[Transaction]:
        """Yield transactions until the block's build time is used up."""
        self._began_ms = self._now_ms()
        until_ms = self._began_ms + self._build_ms_max
        for transaction in transactions:
            yield transaction
            self._began_ms = self._now_ms()
            if self._began_ms >= until_ms:
                return

    def refuse_slow_code(self) -> None:
        """Raise InvalidTransaction if the current transaction alone has exceeded the block's build time.

        Such a transaction would delay ballots. Only a busy machine should ever hit this limit. On the slowest supported
        core, code that uses all its gas normally needs half the build time.
        """
        if self._now_ms() - self._began_ms > self._code_ms_max:
            raise InvalidTransaction(EXECUTION_TIMEOUT, f"contract code ran longer than {self._code_ms_max} ms")
