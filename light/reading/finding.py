"""Finds an item that a caller has asked for by its id, or makes sure that the chain does not have it.

Validators keep indexes by id, but no state root covers these. So a validator's response is only a *hint* where to look,
and the item is then read from a verified block. A *denial* has no proof at all, so each caller chooses a `Consistency`.
With `FRESH`, we believe in an absence once a quorum of hosts denies the item, and more members than may lie deny it
with the block that the read barrier gives.

Example: of four validators, only A has stored block 8, which has the ballot. A lies, and B, C and D deny it in good
faith. The barrier gives block 8, which only A has, and two are needed. B is asked again, and has it by then.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from functools import partial
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

from chain.block import Header
from chain.finality import quorum, tolerance
from light.checking.proofs import FinalBlock
from light.following.barrier import MayBeBehind, ReadBarrier
from light.following.follower import HEAD_WAIT_S
from light.following.hedging import TICK_S
from light.following.pool import REVERTED, NoValidator, Pool, Validator
from light.following.rpc_client import Request, ValidatorRefusal, hex_int, in_parts
from serving.admission.reads import without_slot

T = TypeVar("T")


class Consistency(Enum):
    """What it means if a lookup returns None. A lookup that cannot establish as much raises NoValidator.

    Attributes:
        BEST_EFFORT: a validator denies the item, and none shows it. This needs no quorum.
        AT_HEAD: no block up to our verified head has the item. This needs a quorum, but no read barrier.
        FRESH: no block has the item that was final when the request began. This waits for the read barrier, so use it
            only for responses to callers, and never to accept or deliver a record.
    """

    BEST_EFFORT = auto()
    AT_HEAD = auto()
    FRESH = auto()


class VerifiedChain(Protocol):
    """What a lookup needs of `light.reading.reads.ChainReader`."""

    barrier: ReadBarrier

    @property
    def head(self) -> Header: ...

    async def block(self, height: int) -> FinalBlock: ...


class _Response(NamedTuple):
    stored: int  # the height that the validator had stored
    hint: int | None  # the height of the item's block; None for a denial


class Lookup(Generic[T]):
    """One search for one item."""

    def __init__(
        self,
        pool: Pool,
        chain: VerifiedChain,
        request: Request,
        read_height: Callable[[Any], int | None],
        read_item: Callable[[FinalBlock], Awaitable[T]],
    ) -> None:
        """Prepare the search.

        Args:
            pool: the validators.
            chain: gives verified blocks, and says which block the validators must have.
            request: the call that asks a validator for the item.
            read_height: gives the height that a response names, or None for a denial. Raises RpcFailure.
            read_item: reads the item from a verified block. Raises NoValidator if it is not there.
        """
        self._pool = pool
        self._chain = chain
        self._request = request
        self._read_height = read_height
        self._read_item = read_item
        self._responses: dict[Validator, _Response] = {}  # the latest of each
        self._wrong: dict[int, str] = {}  # the hinted heights that did not give the item, and why
        self._unread: list[int] = []  # the hinted heights whose blocks the last `_follow_hints` could not read

    async def find(self, consistency: Consistency, *, is_replaceable: bool = False) -> T | None:
        """The item, or None: see `Consistency`. Raises NoValidator.

        If later blocks can replace the item, set `is_replaceable`: all validators are asked, and the latest version
        that one of them shows wins. Only `find_latest` makes sure that there is no later one.
        """
        pool = self._pool
        height = self._chain.head.number
        if not is_replaceable:
            with contextlib.suppress(NoValidator):
                await pool.first(pool.askable(), self._ask)
            if (found := await self._follow_hints()) is not None:
                return found
        if consistency is Consistency.BEST_EFFORT:
            return await self._find_at_any_validator()
        if consistency is Consistency.FRESH:
            try:
                height = (await self._chain.barrier.wait()).number
            except MayBeBehind:  # an item that exists needs no quorum
                if (found := await self._ask_all_below(0)) is None:
                    raise
                return found
        return await self._find_up_to(height, must_be_latest=False)

    async def find_latest(self, height: int) -> T | None:
        """The version of a replaceable item that no block up to `height` has replaced, or None if they have no version.

        Raises NoValidator, unless more members than may lie respond with that block stored, and the blocks of all later
        hints can be read. One of these members is honest, and its hint leads to the latest version.
        """
        return await self._find_up_to(height, must_be_latest=True)

    async def _find_at_any_validator(self) -> T | None:
        pool = self._pool
        listed = pool.askable()
        lost = [validator for validator in listed if validator.probed and not validator.reachable]
        await pool.each([validator for validator in listed if validator not in lost], self._ask)
        if len(self._responses) < quorum(pool.set_size):
            await pool.each(lost, self._ask)
        if (found := await self._follow_hints()) is None:
            self._require_denials(1)
        return found

    async def _find_up_to(self, height: int, *, must_be_latest: bool) -> T | None:
        pool = self._pool
        end_s = time.monotonic() + pool.allow_s(HEAD_WAIT_S) + pool.block_s
        while True:
            found = await self._ask_all_below(height)
            witnesses = self._having_stored(height)
            if found is None:
                witnesses &= self._require_denials(quorum(pool.set_size))
            elif not must_be_latest:
                return found
            elif self._unread:
                raise NoValidator(f"a validator says that block {self._unread[0]} replaces it, which cannot be read")
            if pool.count_members(witnesses) > tolerance(pool.set_size):
                return found
            if time.monotonic() > end_s:
                claim = "missing" if found is None else "the latest"
                raise NoValidator(f"too few validators have stored block {height} to confirm that it is {claim}")
            async with without_slot():  # until more of them have stored the block
                await asyncio.sleep(TICK_S)

    def _having_stored(self, height: int) -> set[Validator]:
        return {validator for validator, response in self._responses.items() if response.stored >= height}

    def _require_denials(self, needed: int) -> set[Validator]:
        """The validators that deny the item. Raises NoValidator if they are fewer than `needed`."""
        denying = {validator for validator, response in self._responses.items() if response.hint is None}
        if len(denying) < needed:
            too_few = f"only {len(denying)} validators (of {needed} required) confirm that it is missing"
            raise NoValidator("; ".join([too_few, *self._wrong.values()]))
        return denying

    async def _ask_all_below(self, height: int) -> T | None:
        """Ask the validators that have not yet responded with this block stored, and follow all hints."""
        skipped = self._having_stored(height)

        async def ask(validator: Validator) -> int | None:
            # A skipped response still counts towards the quorum after which `each` stops waiting for stragglers.
            return self._responses[validator].hint if validator in skipped else await self._ask(validator)

        pool = self._pool
        asked = [validator for validator in pool.ordered() if validator.reachable]
        if len(asked) < quorum(pool.set_size):  # one that has refused connections may be back
            asked = [validator for validator in pool.ordered() if not validator.is_silent]
        await pool.each(asked, ask)
        return await self._follow_hints()

    async def _ask(self, validator: Validator) -> int | None:
        """Note a validator's response, and return its hint. Raises RpcFailure or ValidatorRefusal."""
        # A node runs the calls of a batch in order. So it had stored this height when it looked for the item.
        stored, response = await in_parts(
            partial(self._pool.batch, validator), [("eth_blockNumber", ()), self._request]
        )
        hint = None
        if not isinstance(response, ValidatorRefusal):
            hint = self._read_height(response)
        elif response.code != REVERTED:  # a view of ballots reverts if there is no such election
            raise ValidatorRefusal(response.code, response.message)  # without its data, which may be padded
        self._responses[validator] = _Response(hex_int(stored), hint)
        return hint

    async def _follow_hints(self) -> T | None:
        """The item from the highest hinted block that has it."""
        self._unread = []
        for height in sorted({hint for _, hint in self._responses.values() if hint is not None}, reverse=True):
            block = None
            try:
                block = await self._chain.block(height)
                return await self._read_item(block)
            except NoValidator as error:
                self._wrong[height] = str(error)
                if block is None:
                    self._unread.append(height)
        return None
