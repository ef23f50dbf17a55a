"""The blocks of one height that may still become final, and whether execution found them valid."""

from collections.abc import Callable, Collection

from chain.block import Block
from node.consensus.events import Ready, Validate
from node.consensus.justification import check_body


class CandidateBlocks:
    """A small cache of blocks and their execution results. Each block's body has been checked against its header."""

    def __init__(self, blocks_max: int) -> None:
        self._blocks_max = blocks_max
        self._blocks: dict[bytes, Block] = {}
        self._asked: dict[bytes, bool] = {}  # blocks being executed: hash → the `fresh` flag of the request
        self._vouched: set[bytes] = set()  # blocks that a quorum has prepared or sealed
        self._verdicts: dict[bytes, bool] = {}
        self._refused_as_fresh: dict[bytes, None] = {}

    def add(self, block: Block, keep: Collection[bytes] = ()) -> Block:
        """Add a block unless it is cached already, and return the cached copy.

        If the cache is full, the oldest blocks are evicted. Blocks whose hashes are in `keep` are never evicted.

        Raises InvalidMessage when the block's transactions do not match its header.
        """
        known = self._blocks.get(block.hash)
        if known is not None:
            return known
        check_body(block)
        while len(self._blocks) >= self._blocks_max + len(keep):
            oldest = next((kept_hash for kept_hash in self._blocks if kept_hash not in keep), None)
            if oldest is None:
                break
            del self._blocks[oldest]
        self._blocks[block.hash] = block
        return block

    def get(self, block_hash: bytes) -> Block | None:
        return self._blocks.get(block_hash)

    def add_built(self, block: Block) -> None:
        """Keep a block that this node built itself, which is valid by construction."""
        self._blocks[block.hash] = block
        self._verdicts[block.hash] = True

    def known_valid(self, block_hash: bytes) -> bool:
        return self._verdicts.get(block_hash, False)

    def refused_as_fresh(self, block_hash: bytes) -> bool:
        """Whether the block failed a validation that included the timestamp check (see `is_valid`)."""
        return block_hash in self._refused_as_fresh

    def is_valid(self, block: Block, out: Ready, *, fresh: bool) -> bool:
        """Whether execution found the block valid. If that is not known yet, requests the execution.

        `fresh` means that no quorum has vouched for the block yet, so its timestamp is checked, too. If a block was
        refused while `fresh` was true, a later call in which `fresh` is false has the block executed again.
        """
        verdict = self._verdicts.get(block.hash)
        if verdict is not None:
            return verdict
        if not fresh:
            self._vouched.add(block.hash)
        if block.hash not in self._asked and not (fresh and block.hash in self._refused_as_fresh):
            self._asked[block.hash] = fresh
            out.validate.append(Validate(block, fresh))
        return False

    def abandon_fresh(self, is_wanted: Callable[[bytes], bool], out: Ready) -> None:
        """Abandon the execution of unwanted blocks for which no quorum has vouched. `is_valid` may request it again."""
        for block_hash in [
            asked_hash for asked_hash in self._asked if asked_hash not in self._vouched and not is_wanted(asked_hash)
        ]:
            del self._asked[block_hash]
            out.abandon.append(block_hash)

    def record_verdict(self, block_hash: bytes, *, valid: bool) -> None:
        """Record the result of an execution. A result that was not requested is dropped."""
        fresh = self._asked.pop(block_hash, None)
        if fresh is None:
            return
        if valid or not fresh:
            self._verdicts[block_hash] = valid
        else:
            self._refused_as_fresh[block_hash] = None
