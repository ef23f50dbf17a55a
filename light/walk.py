"""Verifies every block of the chain in order. Blocks are fetched in batches, from the validators in turn."""

import asyncio

from chain.block import Header
from chain.errors import PeerError
from light.follower import BLOCKS_MAX, Follower
from light.pool import NoValidator, Pool
from light.proofs import FinalBlock, NotProven, VerifiedHead, check_next
from light.rpc_client import RpcFailure, ValidatorRefusal


class Walk:
    """Fetches and verifies blocks in order. `head` is the header of the last block verified so far.

    The validator set of each height comes from `follower`. So a walk cannot go beyond the follower's newest block.
    """

    def __init__(self, pool: Pool, follower: Follower, head: Header) -> None:
        self._pool, self._follower = pool, follower
        self.head = head
        self.served: dict[str, None] = {}  # ordered set: names of the validators that served valid blocks
        self.distrusted: dict[str, str] = {}  # validators whose blocks failed a check, and why
        self._turn = 0

    async def next(self, target: int) -> list[FinalBlock]:
        """Fetch, check and return the next blocks. Returns at least one block, and does not go beyond height `target`.

        Raises NoValidator when the chosen validator does not serve the blocks. The next call tries the next validator.
        Raises NotProven when the blocks of every validator fail a check.
        """
        while True:
            trusted = [one for one in self._pool.ordered() if one.node.node_id not in self.distrusted]
            if not trusted:
                raise NotProven("; ".join(f"{name}: {fault}" for name, fault in self.distrusted.items()))
            asked = [one for one in trusted if one.reachable] or trusted
            validator = asked[self._turn % len(asked)]
            self._turn += 1
            height = self.head.number + 1
            try:
                blocks = await self._follower.blocks(validator, height, min(BLOCKS_MAX, target + 1 - height))
                if not blocks:
                    raise RpcFailure("serves no blocks")
                await asyncio.to_thread(self._check, blocks)
            except (RpcFailure, ValidatorRefusal) as error:
                raise NoValidator(f"{validator.node.node_id} does not serve block {height}: {error}") from None
            except PeerError as error:
                self.distrusted[validator.node.node_id] = str(error)
                continue
            self.head = blocks[-1].header
            self.served[validator.node.node_id] = None
            return blocks

    def _check(self, blocks: list[FinalBlock]) -> None:
        """Check that the blocks are final, and follow `head` without a gap. Raises PeerError."""
        parent, follower = self.head, self._follower
        for block in blocks:
            check_next(VerifiedHead(parent, follower.validators_at(parent.number + 1)), block, follower.domain)
            parent = block.header
