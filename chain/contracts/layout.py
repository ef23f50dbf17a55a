"""Solidity's storage layout: where mappings, dynamic arrays and strings lie in the slots of a contract."""

from collections.abc import Sequence
from functools import lru_cache
from typing import Protocol

from merkle.keccak import keccak256


class StorageReader(Protocol):
    """Read access to contracts' 256-bit storage slots."""

    def storage(self, address: bytes, slot: int) -> int:
        """The value of a slot; 0 if nothing was stored."""


class Slots(StorageReader, Protocol):
    """Read and write access to contracts' storage slots."""

    def set_storage(self, address: bytes, slot: int, value: int) -> None:
        """Store a value in a slot."""


@lru_cache(maxsize=4096)
def mapping_slot(key: int, slot: int) -> int:
    """The slot of `mapping[key]` for a mapping at `slot`. Pass an address or bytes32 key as a big-endian integer."""
    return int.from_bytes(keccak256(key.to_bytes(32, "big") + slot.to_bytes(32, "big")), "big")


@lru_cache(maxsize=4096)
def data_slot(slot: int) -> int:
    """The slot where the contents of a dynamic array or long string begin. `slot` holds the length."""
    return int.from_bytes(keccak256(slot.to_bytes(32, "big")), "big")


def read_bytes(state: StorageReader, contract: bytes, slot: int) -> bytes:
    """The bytes that `write_bytes` stored at `slot`."""
    head = state.storage(contract, slot)
    if head & 1 == 0:  # a short value is in the slot itself, with twice its length in the lowest byte
        return head.to_bytes(32, "big")[: (head & 0xFF) // 2]
    length = head >> 1
    first = data_slot(slot)
    words = [state.storage(contract, first + i).to_bytes(32, "big") for i in range((length + 31) // 32)]
    return b"".join(words)[:length]


def write_bytes(state: Slots, contract: bytes, slot: int, data: bytes) -> None:
    """Store bytes at `slot`, which must be unused: leftovers of a longer value are not cleared."""
    if len(data) < 32:
        state.set_storage(contract, slot, int.from_bytes(data.ljust(32, b"\0"), "big") | len(data) * 2)
        return
    state.set_storage(contract, slot, len(data) * 2 + 1)
    first = data_slot(slot)
    for i in range(0, len(data), 32):
        state.set_storage(contract, first + i // 32, int.from_bytes(data[i : i + 32].ljust(32, b"\0"), "big"))


def read_array(state: StorageReader, contract: bytes, slot: int) -> list[int]:
    """The dynamic array at `slot`. Each item has a slot of its own."""
    count, first = state.storage(contract, slot), data_slot(slot)
    return [state.storage(contract, first + i) for i in range(count)]


def write_array(state: Slots, contract: bytes, slot: int, words: Sequence[int]) -> None:
    """Store a dynamic array at `slot`. If it replaces a longer array, clear the rest of that array."""
    first = data_slot(slot)
    for i in range(len(words), state.storage(contract, slot)):
        state.set_storage(contract, first + i, 0)
    state.set_storage(contract, slot, len(words))
    for i, word in enumerate(words):
        state.set_storage(contract, first + i, word)


def read_addresses(state: StorageReader, contract: bytes, slot: int) -> tuple[bytes, ...]:
    """The address[] at `slot`."""
    return tuple(word.to_bytes(32, "big")[12:] for word in read_array(state, contract, slot))


def write_addresses(state: Slots, contract: bytes, slot: int, addresses: tuple[bytes, ...]) -> None:
    """Store an address[] at `slot`, as `write_array` does."""
    write_array(state, contract, slot, [int.from_bytes(address, "big") for address in addresses])
