"""The result of executing a block: the block, its receipts, and everything that the database has to write."""

from dataclasses import dataclass

from chain.block import Block
from chain.errors import InvalidTransaction
from chain.receipt import TransactionReceipt
from chain.state import Values
from chain.transaction import Transaction


@dataclass(frozen=True)
class Executed:
    """A valid block and its consequences. None of this is stored yet.

    `encoded_receipts` are the consensus encodings of `receipts`, in their order. `writes` holds database keys (of
    `chain.keyspace`) and values. `next_validators` decide the next height: addresses of 20 bytes, ascending.
    `changed` has the accounts and slots that `writes` changes.
    """

    block: Block
    receipts: tuple[TransactionReceipt, ...]
    encoded_receipts: tuple[bytes, ...]
    writes: dict[bytes, bytes]
    next_validators: tuple[bytes, ...]
    changed: Values


@dataclass(frozen=True)
class BuiltBlock:
    """A locally built block. `dropped` lists the transactions that are invalid on this head, each with its error.

    A transaction that merely did not fit, or waits for an earlier nonce, is neither in the block nor dropped.
    """

    executed: Executed
    dropped: list[tuple[Transaction, InvalidTransaction]]


@dataclass(frozen=True, slots=True)
class CallResult:
    """The answer to a call that changes nothing. `output` is the return data, or the revert data if refused.

    `ran_code` is true if the call ran EVM code rather than a native contract. Then `gas_needed` is the gas used before
    refunds. If the code failed without revert data, `reason` says why.
    """

    succeeded: bool
    output: bytes
    gas_used: int
    gas_needed: int = 0
    reason: str = ""
    ran_code: bool = False
