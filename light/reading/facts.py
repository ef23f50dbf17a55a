"""One cache of facts about final blocks, so that each is proven once. The least recently used are forgotten first.

A *fact* is true for ever, unless its block is lost: "block 9 has this ballot at index 4". Never keep what a later
block can change, such as an absence or a voter's latest ballot; nor a response, which depends on who asks and when.
"""

from collections import OrderedDict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:  # the gateway's settings name FACTS_BYTES_MAX, and must not load aiohttp for it
    from light.following.pool import Pool

T = TypeVar("T")

FACTS_BYTES_MAX = 64 << 20  # the default
# The memory that Python needs beside the data. A test compares these estimates with what is really allocated.
FACT_BYTES = 2_048  # for the objects that each fact consists of
KEY_BYTES = 192  # for a key, and its place in a hash table
PART_BYTES = 128  # for a byte string, and its place in an object


@dataclass(frozen=True, slots=True, eq=False)
class _Kept:
    fact: object
    keys: Sequence[Hashable]
    height: int
    bytes_count: int


class ProvenFacts:
    """Facts by their keys. A fact may have many keys, as the ballots of one transaction have."""

    def __init__(self, pool: "Pool", bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._pool = pool
        self._by_key: dict[Hashable, _Kept] = {}
        self._by_use: OrderedDict[_Kept, None] = OrderedDict()  # the least recently used comes first
        self.bytes_count = 0

    def find(self, kind: type[T], key: Hashable) -> T | None:
        """The fact of this kind with this key. None if it is not kept, or while its block may be lost."""
        kept = self._by_key.get(key)
        if kept is None or not isinstance(kept.fact, kind) or not self._pool.verdict.may_confirm(kept.height):
            return None
        self._by_use.move_to_end(kept)
        return kept.fact

    def keep(self, fact: object, keys: Sequence[Hashable], height: int, parts_bytes: Iterable[int]) -> None:
        """Keep a fact that the block at `height` proves. `parts_bytes` has the length of each byte string in it."""
        if keys[0] in self._by_key or not self._pool.verdict.may_confirm(height):
            return
        sizes = list(parts_bytes)
        kept = _Kept(fact, keys, height, FACT_BYTES + KEY_BYTES * len(keys) + PART_BYTES * len(sizes) + sum(sizes))
        self._by_key.update(dict.fromkeys(keys, kept))
        self._by_use[kept] = None
        self.bytes_count += kept.bytes_count
        self.shrink_to(self.bytes_max)

    def shrink_to(self, bytes_max: int) -> None:
        """Forget the least recently used facts until the others take at most so many bytes."""
        while self.bytes_count > bytes_max:
            oldest, _ = self._by_use.popitem(last=False)
            self.bytes_count -= oldest.bytes_count
            for key in oldest.keys:
                self._by_key.pop(key, None)
