"""An election's roll as a reader knows it: the entries, and the weight that they give each voter."""

from bisect import bisect_left
from collections.abc import Iterator

from chain.contracts.elections.roll import ENTRY, unpack_entries


class Voters:
    """The entries of a roll so far, in the chain's order. It only grows.

    `hash` is the head of the hash chain over the entries, which was proven when the last of them were added.
    """

    def __init__(self) -> None:
        self.hash = bytes(32)
        self._packed = bytearray()
        self._weights: dict[bytes, int] = {}  # 0 for a revoked key
        self._revocations: list[int] = []  # the positions of the entries that revoke

    def __len__(self) -> int:
        """The number of entries, revocations included."""
        return len(self._packed) // ENTRY.size

    def extend(self, packed: bytes, hash_: bytes) -> None:
        """Add packed entries that were checked. `hash_` is the roll's hash after them."""
        for position, (key, weight) in enumerate(unpack_entries(packed), len(self)):
            self._weights[key] = weight
            if not weight:
                self._revocations.append(position)
        self._packed += packed
        self.hash = hash_

    def weight_of(self, key: bytes) -> int:
        """A voter's weight; 0 if the key was never listed, or is revoked."""
        return self._weights.get(key, 0)

    def is_revoked(self, key: bytes) -> bool:
        """Whether a key was listed and then revoked. It can never return."""
        return self._weights.get(key) == 0

    def count_revocations(self, first: int, end: int) -> int:
        """How many entries revoke a voter, from position `first` up to but not including `end`."""
        return bisect_left(self._revocations, end) - bisect_left(self._revocations, first)

    def packed(self, entries: int, first: int = 0) -> bytes:
        """The roll as it was when `Roll.entries` had the value `entries`, packed, from the entry `first` on."""
        return bytes(memoryview(self._packed)[first * ENTRY.size : entries * ENTRY.size])

    def listed(self) -> Iterator[tuple[bytes, int]]:
        """Yield the key and the weight of each voter who is not revoked, in the order in which they were added."""
        return iter([(key, weight) for key, weight in self._weights.items() if weight])
