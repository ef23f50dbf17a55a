"""Fetches and verifies blocks in batches, from the validators in turn."""

import asyncio
import time
from functools import partial
from typing import TypeVar

from chain.block import Header
from chain.errors import PeerError
from light.checking.proofs import FinalBlock, NotProven, VerifiedHead, check_next
from light.following.follower import BLOCKS_MAX, Follower
from light.following.pool import SLOW_FOR_S, AllFailed, Ask, NoValidator, Pool, Validator
from light.following.rpc_client import RpcFailure, ValidatorRefusal

T = TypeVar("T")


class Rotation:
    """Asks the validators for blocks in turn, and leaves out those whose blocks have failed a check."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self.served: dict[str, None] = {}  # ordered set: names of the validators that served valid blocks
        self.distrusted: dict[str, str] = {}  # validators whose blocks failed a check, and why
        self._turn = 0

    async def ask(self, what: str, fetch: Ask[T]) -> T:
        """Return the first result of `fetch`, which raises PeerError if a block fails its check. See `Pool.first`.

        Raises NoValidator when no validator serves `what`, and NotProven when the blocks of each fail a check.
        """

        async def ask_one(validator: Validator) -> T:
            try:
                result = await fetch(validator)
            except PeerError as error:
                self.distrusted[validator.node.node_id] = str(error)
                raise
            self.served[validator.node.node_id] = None
            return result

        try:
            return await self._pool.first(self._in_turn(), ask_one)
        except AllFailed as failed:
            for error in failed.errors:
                if not isinstance(error, (RpcFailure, ValidatorRefusal, PeerError)):
                    raise error from None
            if not self._trusted():
                raise NotProven(
                    "; ".join(f"{name}: {error_text}" for name, error_text in self.distrusted.items())
                ) from None
            raise NoValidator(f"no validator serves {what}: {failed}") from None

    def _trusted(self) -> list[Validator]:
        return [validator for validator in self._pool.askable() if validator.node.node_id not in self.distrusted]

    def _in_turn(self) -> list[Validator]:
        """The trusted validators, beginning with another one each time. Those that were slow of late come last."""
        trusted = self._trusted()
        forgiven_s = time.monotonic() - SLOW_FOR_S
        first = self._turn % (sum(validator.reachable for validator in trusted) or 1)
        self._turn += 1
        return sorted(
            trusted[first:] + trusted[:first], key=lambda validator: max(validator.link.slow_at_s, forgiven_s)
        )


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
        parent = self.head
        height = self.head.number
        blocks = await self._follower.blocks(validator, height + 1, min(BLOCKS_MAX, target - height))
        if not blocks:
            raise RpcFailure("serves no blocks")
        await asyncio.to_thread(self._check, parent, blocks)
        return blocks

    def _check(self, parent: Header, blocks: list[FinalBlock]) -> None:
        """Check that the blocks are final, and follow `parent` without a gap. Raises PeerError."""
        follower = self._follower
        for block in blocks:
            check_next(VerifiedHead(parent, follower.validators_at(parent.number + 1)), block, follower.domain)
            parent = block.header
