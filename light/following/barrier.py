"""The read barrier: waits until the verified head has every block that was final when a request began.

The problem: a proof shows that a tally is true of some block, but not that this block is the newest. Another gateway
may have confirmed a vote a millisecond ago, or an hour ago if this one is cut off. The same holds for "not found".

The solution is like ReadIndex in Raft (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4). It asks
the validators how far the chain may have come, and waits for that block. Their *stored* heights would not do: a block
is final once a quorum has signed a COMMIT, and one validator may have stored and served it long before the others. So
each names its *commit height*, above which it has signed no COMMIT (`poa_getCommitHeight`).

A validator *vouches* for our head once the head has reached that validator's own commit height. A reader passes when a
quorum vouches, of the members that decide the block after the head. If that block had been final when we asked, a
quorum of the same members would have signed it. Two quorums share an honest member, and that one would not vouch.

Invariants:

- A reader relies only on questions that were sent after its request began.
- At most one question is under way to each validator, however many readers wait. They hold no read slot meanwhile.
- A reader keeps each validator's first response, so it never chases a growing chain.
- Heights of different validators are never compared. So one that names a huge height delays nobody.
- Only responses to callers depend on the barrier. Accepting and delivering records must go on without a quorum.

Example: our head is block 7. Of four validators, A claims 9,000, B has stored block 8, C has signed it, and D has not
heard of it. They name 9,000, 8, 8 and 7, so only D vouches. When block 8 arrives here, B, C and D do.
"""

import asyncio
import math
import time
from collections.abc import Iterable
from contextvars import Context
from dataclasses import dataclass, field

from chain.block import Header
from chain.finality import quorum
from light.checking.proofs import FinalBlock
from light.following.follower import HEAD_WAIT_S, Follower
from light.following.pool import NoValidator, Pool, Validator
from light.following.rpc_client import IdleTimeout, RpcFailure, ValidatorRefusal, hex_int
from serving.admission.reads import read_began_s, without_slot
from serving.process.tasks import BackgroundTasks, wait_at_most

WAIT_S_MAX = 30.0  # even while blocks keep arriving, since the height that a reader waits for may be invented
# A question may take longer than a probe, by the usual pause between probes. So a busy validator that passes all its
# probes does not fail the barrier.
EXTRA_S = 0.5
METHOD_NOT_FOUND = -32601


class MayBeBehind(NoValidator):
    """No quorum of validators vouches that the verified head is the newest final block. The message says why."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"this gateway cannot tell whether it has the newest block: {reason}")


@dataclass(eq=False, slots=True)
class _Reader:
    """A reader at the barrier. `changed` is set at each response to it, and at each new block."""

    awaited: set[Validator] = field(default_factory=set)
    commit_heights: dict[Validator, int] = field(default_factory=dict)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


class ReadBarrier:
    """Call `wait` before telling a caller that a result is fresh, or that something does not exist."""

    def __init__(self, pool: Pool, follower: Follower) -> None:
        self._pool = pool
        self._follower = follower
        self._readers: set[_Reader] = set()
        # For each validator that is being asked: the readers who need its next question.
        self._queued: dict[Validator, set[_Reader]] = {}
        self._vouched = follower.head.header  # no higher block was final at the monotonic time `_vouched_at_s`
        self._vouched_at_s = -math.inf
        self._tasks = BackgroundTasks()
        follower.watchers.append(self._note_block)

    async def stop(self) -> None:
        await self._tasks.stop()

    async def wait(self) -> Header:
        """Return a verified header above which no block was final when the current read, or else this call, began.

        Raises MayBeBehind; or what `take_slot` raises, since the read leaves its slot while it waits. Never call this
        in one validator's attempt of a hedged request.
        """
        obstacle = ""
        if self._vouched_at_s <= read_began_s():
            async with without_slot():
                obstacle = await self._vouch_for_head()
        # Validators that have lost blocks vouch for any head above their own.
        if obstacle := self._pool.verdict.doubt or obstacle:
            raise MayBeBehind(obstacle)
        return self._vouched

    async def passes(self) -> bool:
        """Like `wait`, but returns False instead of raising MayBeBehind."""
        try:
            await self.wait()
        except MayBeBehind:
            return False
        return True

    async def _vouch_for_head(self) -> str:
        """Renew `_vouched`. Returns why that has failed, or else an empty text."""
        began_s = time.monotonic()
        reader = _Reader()
        self._readers.add(reader)
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                obstacle = await self._await_quorum(reader)
        except TimeoutError:
            obstacle = f"it has not caught up with the validators within {WAIT_S_MAX:.0f} s"
        finally:
            self._readers.remove(reader)
            for queued in self._queued.values():
                queued.discard(reader)
        if not obstacle and began_s > self._vouched_at_s:
            self._vouched = self._follower.head.header
            self._vouched_at_s = began_s
        return obstacle

    async def _await_quorum(self, reader: _Reader) -> str:
        """Return an empty text as soon as a quorum vouches for the head, or else the reason for giving up."""
        pool = self._pool
        failing = [validator for validator in pool.validators if validator.keeps_failing]
        # A validator that has refused connections may be back, and asking it takes no time. A silent one would.
        reserve = [validator for validator in failing if not validator.is_silent]
        self._enqueue(reader, [validator for validator in pool.validators if validator not in failing])
        while True:
            reader.changed.clear()
            height = self._follower.head.header.number
            needed = quorum(pool.set_size)
            vouching = [validator for validator, named in reader.commit_heights.items() if named <= height]
            if pool.count_members(vouching) >= needed:
                return ""
            responded = pool.count_members(reader.commit_heights)
            if responded >= needed:
                if not await self._await_progress(reader):
                    return f"block {height + 1} may be final, but has not arrived"
            elif responded + len(reader.awaited) >= needed:
                await reader.changed.wait()  # each question has a timeout
            elif reserve:
                self._enqueue(reader, reserve)
                reserve = []
            else:
                return f"fewer than a quorum of validators respond ({needed} of {pool.set_size})"

    async def _await_progress(self, reader: _Reader) -> bool:
        """Wait for a block or a further response. Returns False if none comes in time, and no block is on its way."""
        with self._follower.needing_block():
            wait_s = self._pool.allow_s(HEAD_WAIT_S) + self._pool.block_s
            return await wait_at_most(wait_s, reader.changed.wait()) or self._follower.is_receiving

    def _note_block(self, _: FinalBlock) -> None:
        for reader in self._readers:
            reader.changed.set()

    def _enqueue(self, reader: _Reader, validators: Iterable[Validator]) -> None:
        for validator in validators:
            if validator not in self._queued:
                self._queued[validator] = set()
                # In this reader's context, the questions of all would wait for connections behind slow reads.
                Context().run(self._tasks.spawn, self._ask_for_queued(validator))
            self._queued[validator].add(reader)
            reader.awaited.add(validator)

    async def _ask_for_queued(self, validator: Validator) -> None:
        """Ask a validator, one question after the other, until no reader needs another."""
        queued = self._queued[validator]
        while queued:
            readers = queued.copy()
            queued.clear()
            try:
                commit_height = await self._ask(validator)
            except (RpcFailure, ValidatorRefusal) as error:
                if isinstance(error, IdleTimeout):  # those who have come meanwhile need not sit out another timeout
                    readers |= queued
                    queued.clear()
            else:
                for reader in readers:
                    reader.commit_heights[validator] = commit_height
            for reader in readers:
                reader.awaited.remove(validator)
                reader.changed.set()
        del self._queued[validator]

    async def _ask(self, validator: Validator) -> int:
        """A validator's commit height. Raises RpcFailure or ValidatorRefusal."""
        if not validator.reachable:
            await self._pool.probe(validator)  # it may have come back with another key, or with another chain
        if not validator.reachable or validator.is_forked:
            raise (IdleTimeout if validator.is_silent else RpcFailure)(str(validator.last_error))
        try:
            return hex_int(await self._pool.ask_briefly(validator, "poa_getCommitHeight", extra_s=EXTRA_S))
        except ValidatorRefusal as refusal:
            if refusal.code != METHOD_NOT_FOUND:
                raise
        # Release 2.0.0 can only tell which blocks it has stored.
        return hex_int(await self._pool.ask_briefly(validator, "eth_blockNumber", extra_s=EXTRA_S))
