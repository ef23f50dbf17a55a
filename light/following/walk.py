"""Fetches and verifies blocks in batches, from the validators in turn."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from chain.block import Header
from chain.errors import PeerError
from light.checking.proofs import FinalBlock, NotProven, VerifiedHead, check_next
from light.following.follower import BLOCKS_MAX, Follower
from light.following.pool import NoValidator, Pool, Validator
from light.following.rpc_client import RpcFailure, ValidatorRefusal


class Rotation:
    """Asks the validators for blocks in turn, and leaves out those whose blocks have failed a check."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self.served: dict[str, None] = {}  # ordered set: names of the validators that served valid blocks
        self.distrusted: dict[str, str] = {}  # validators whose blocks failed a check, and why
        self._turn = 0

    async def ask(self, what: str, fetch: Callable[[Validator], Awaitable[list[FinalBlock]]]) -> list[FinalBlock]:
        """Return at least one block from `fetch`, which raises PeerError if a block fails its check.

        Raises NoValidator when the chosen validator does not serve `what`. The next call tries the next validator.
        Raises NotProven when the blocks of every validator fail a check.
        """
        while True:
            trusted = [one for one in self._pool.askable() if one.node.node_id not in self.distrusted]
            if not trusted:
                raise NotProven("; ".join(f"{name}: {fault}" for name, fault in self.distrusted.items()))
            asked = [one for one in trusted if one.reachable] or trusted
            validator = asked[self._turn % len(asked)]
            self._turn += 1
            try:
                if not (blocks := await fetch(validator)):
                    raise RpcFailure("serves no blocks")
            except (RpcFailure, ValidatorRefusal) as error:
                raise NoValidator(f"{validator.node.node_id} does not serve {what}: {error}") from None
            except PeerError as error:
                self.distrusted[validator.node.node_id] = str(error)
                continue
            self.served[validator.node.node_id] = None
            return blocks


class Walk(Rotation):
    """Fetches and verifies every block in order. `head` is the header of the last block verified so far.

    The validator set of each height comes from `follower`. So a walk cannot go beyond the follower's newest block.
    """

    def __init__(self, pool: Pool, follower: Follower, head: Header) -> None:
        super().__init__(pool)
        self._follower = follower
        self.head = head

    async def next(self, target: int) -> list[FinalBlock]:
        """Fetch, check and return the next blocks, but none beyond height `target`. Raises like `ask`."""
        blocks = await self.ask(f"block {self.head.number + 1}", partial(self._fetch, target))
        self.head = blocks[-1].header
        return blocks

    async def _fetch(self, target: int, validator: Validator) -> list[FinalBlock]:
        height = self.head.number
        blocks = await self._follower.blocks(validator, height + 1, min(BLOCKS_MAX, target - height))
        await asyncio.to_thread(self._check, blocks)
        return blocks

    def _check(self, blocks: list[FinalBlock]) -> None:
        """Check that the blocks are final, and follow `head` without a gap. Raises PeerError."""
        parent, follower = self.head, self._follower
        for block in blocks:
            check_next(VerifiedHead(parent, follower.validators_at(parent.number + 1)), block, follower.domain)
            parent = block.header
