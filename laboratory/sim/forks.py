"""The invariant checker's model of forks.

It sees every block that any node has held, so it needs none of the nodes' code.
"""

from collections import defaultdict
from collections.abc import Iterable

from chain.block import Header
from chain.fork import Fork


class ForkModel:
    """The tree of all blocks that were ever final. `named` has the forks that each machine has named."""

    def __init__(self, first: Iterable[Header]) -> None:
        self.named = defaultdict[str, set[Fork]](set)
        self._headers = {header.hash: header for header in first}

    def add(self, header: Header) -> None:
        """Note a block that is final on some node, honest or not."""
        self._headers[header.hash] = header

    def between(self, our_head: bytes, their_head: bytes) -> Fork | None:
        """The fork of the chains that end in these hashes. None if one contains the other, or was never final."""
        ours = self._headers.get(our_head)
        theirs = self._headers.get(their_head)
        while ours is not None and theirs is not None and ours.hash != theirs.hash:
            if ours.parent_hash == theirs.parent_hash:
                return Fork(ours.number, ours.hash, theirs.hash)
            if ours.number > theirs.number:
                ours = self._headers.get(ours.parent_hash)
            else:
                theirs = self._headers.get(theirs.parent_hash)
        return None
