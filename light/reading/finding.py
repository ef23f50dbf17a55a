"""Finds an item that a caller has asked for by its id, or makes sure that the chain does not have it.

Validators keep indexes by id, but no state root covers these. So a validator's response is only a *hint* where to look,
and the item is then read from a verified block. A *denial* has no proof at all. We believe in an absence once a
quorum of hosts denies the item, and more members than may lie deny it with the block that the read barrier gives.

Example: of four validators, only A has stored block 8, which has the ballot. A lies, and B, C and D deny it in good
faith. The barrier gives block 8, which only A has, and two are needed. B is asked again, and has it by then.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Generic, TypeVar

from chain.finality import quorum, tolerance
from light.following.barrier import MayBeBehind, ReadBarrier
from light.following.follower import HEAD_WAIT_S
from light.following.hedging import TICK_S
from light.following.pool import REVERTED, NoValidator, Pool, Validator
from light.following.rpc_client import Request, RpcFailure, ValidatorRefusal, hex_int, in_parts
from serving.admission.reads import without_slot

T = TypeVar("T")


class Lookup(Generic[T]):
    """One search for one item."""

    def __init__(
        self,
        pool: Pool,
        barrier: ReadBarrier,
        request: Request,
        read_height: Callable[[Any], int | None],
        read_item: Callable[[int], Awaitable[T]],
    ) -> None:
        """Prepare the search.

        Args:
            pool: the validators.
            barrier: says which block they must have.
            request: the call that asks one of them for the item.
            read_height: gives the height that a response names, or None for a denial. Raises RpcFailure.
            read_item: reads the item from the verified block at a height. Raises NoValidator if it is not there.
        """
        self._pool = pool
        self._barrier = barrier
        self._request = request
        self._read_height = read_height
        self._read_item = read_item
        self._denials: dict[Validator, int] = {}  # with the height that each had stored
        self._wrong: dict[int, str] = {}  # the hinted heights that did not give the item, and why

    async def find(self, *, is_replaceable: bool = False, up_to: int | None = None) -> T | None:
        """The item, or None if no block has it that was final when the read began. Raises NoValidator.

        If later blocks can replace the item, set `is_replaceable`: all validators are asked, and the latest one wins.
        If only the blocks up to a verified height matter, give that as `up_to`. It takes the place of the barrier.
        """
        pool = self._pool
        if not is_replaceable:
            with contextlib.suppress(NoValidator):
                if (found := await self._follow([await pool.first(pool.askable(), self._ask)])) is not None:
                    return found
        try:
            height = (await self._barrier.wait()).number if up_to is None else up_to
        except MayBeBehind:  # an item that exists needs no quorum
            if (found := await self._ask_all_but(list(self._denials))) is None:
                raise
            return found
        end_s = time.monotonic() + pool.allow_s(HEAD_WAIT_S) + pool.block_s
        while (found := await self._ask_all_but(self._denying(height))) is None:
            if (denials := len(self._denials)) < quorum(pool.set_size):
                too_few = f"only {denials} validators (of {quorum(pool.set_size)} required) confirm that it is missing"
                raise NoValidator("; ".join([too_few, *self._wrong.values()]))
            if pool.count_members(self._denying(height)) > tolerance(pool.set_size):
                return None
            if time.monotonic() > end_s:
                raise NoValidator(f"too few validators have stored block {height} to confirm that it is missing")
            async with without_slot():  # until more of them have stored the block
                await asyncio.sleep(TICK_S)
        return found

    def _denying(self, height: int) -> list[Validator]:
        return [validator for validator, stored in self._denials.items() if stored >= height]

    async def _ask_all_but(self, skipped: Sequence[Validator]) -> T | None:
        async def ask(validator: Validator) -> int | None:
            # A skipped denial still counts towards the quorum after which `each` stops waiting for stragglers.
            return None if validator in skipped else await self._ask(validator)

        pool = self._pool
        asked = [validator for validator in pool.ordered() if validator.reachable]
        if len(asked) < quorum(pool.set_size):  # one that has refused connections may be back
            asked = [validator for validator in pool.ordered() if not validator.is_silent]
        return await self._follow(await pool.each(asked, ask))

    async def _ask(self, validator: Validator) -> int | None:
        """A validator's hint, or None after noting its denial. Raises RpcFailure or ValidatorRefusal."""
        # A node runs the calls of a batch in order. So it had stored this height when it looked for the item.
        stored, response = await in_parts(
            partial(self._pool.batch, validator), [("eth_blockNumber", ()), self._request]
        )
        if not isinstance(response, ValidatorRefusal):
            if (height := self._read_height(response)) is not None:
                return height
        elif response.code != REVERTED:  # a view of ballots reverts if there is no such election
            raise ValidatorRefusal(response.code, response.message)  # without its data, which may be padded
        self._denials[validator] = hex_int(stored)
        return None

    async def _follow(self, hints: Sequence[int | RpcFailure | ValidatorRefusal | None]) -> T | None:
        """The item from the highest hinted block that has it."""
        for height in sorted({hint for hint in hints if isinstance(hint, int)}, reverse=True):
            try:
                return await self._read_item(height)
            except NoValidator as error:
                self._wrong[height] = str(error)
        return None
