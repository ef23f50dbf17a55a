"""The context of a native contract: the block it runs in, the call it answers, and the gas it may use."""

from dataclasses import dataclass, field

from chain.domain import Domain
from chain.receipt import EventLog
from chain.rules import Rules
from chain.state import State


class Revert(Exception):
    """The contract refuses the call; `data` is the ABI-encoded error."""

    def __init__(self, data: bytes) -> None:
        super().__init__(f"reverted with 0x{data[:36].hex()}")
        self.data = data


class OutOfGas(Exception):
    """The call needs more gas than it was given."""


@dataclass(slots=True)
class Appended:
    """The entries that a block appends to one log, their leaf hashes, and the index of the first entry."""

    first_index: int
    entries: list[bytes] = field(default_factory=list)
    leaf_hashes: list[bytes] = field(default_factory=list)


@dataclass(slots=True)
class BlockContext:
    """The block under execution. `timestamp` is in seconds; `position` is the running transaction's index in the block.

    `rules` apply to the block's transactions. `appended` buffers new log entries, by log number, until the block ends.
    Changes to `appended` cannot be rolled back, so a contract must append only when its call can no longer fail.
    """

    state: State
    number: int
    timestamp: int
    domain: Domain
    rules: Rules
    appended: dict[int, Appended] = field(default_factory=dict)
    position: int = 0


@dataclass(slots=True)
class Call:
    """A contract call. `gas_used` starts at the intrinsic gas. `value` (in wei) has already been transferred."""

    block: BlockContext
    sender: bytes
    value: int
    data: bytes
    gas_limit: int
    in_transaction: bool
    gas_used: int = 0
    event_logs: list[EventLog] = field(default_factory=list)

    def charge(self, gas: int) -> None:
        """Count `gas` as used. Raises OutOfGas when the call's limit does not cover it."""
        self.gas_used += gas
        if self.gas_used > self.gas_limit:
            raise OutOfGas(f"needs {self.gas_used} gas, has {self.gas_limit}")
