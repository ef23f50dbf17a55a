"""Checks at every probe that a validator still has the blocks which this process remembers.

A validator has them, lacks the newest of them, or has a certified other block in the place of one: a fork. The process
is *forked* if so many validators have another block that the rest are no quorum, and *ahead* if a quorum has lacked its
blocks for AHEAD_AFTER_S. What follows for readers and senders is written into the pool: see `Pool.holds`.
"""

import contextlib
import logging
import math
import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

from chain.errors import PeerError
from chain.finality import quorum
from chain.fork import Fork
from chain.override import OverrideError
from light.checking.proofs import FinalBlock
from light.following.follower import Follower
from light.following.pool import Pool, Validator
from light.following.rpc_client import ValidatorRefusal, gather_answers
from serving.forks import Forks

log = logging.getLogger(__name__)

AHEAD_AFTER_S = 10.0
FOLLOWED_MAX = 2_048  # beyond this, ever fewer of the older blocks are remembered

BlockId = tuple[int, bytes]  # a height and a hash
# Blocks of one chain, ascending, perhaps with gaps. So whoever has one of them has all before it.
Trail = Sequence[BlockId]
Status = Literal["", "ahead", "forked"]


async def count_shared(trail: Trail, has: Callable[[BlockId], Awaitable[bool]]) -> int:
    """How many blocks of a trail another chain `has`. It asks about the newest first, and then by bisection."""
    low, high, at = 0, len(trail), len(trail) - 1
    while low < high:
        low, high = (at + 1, high) if await has(trail[at]) else (low, at)
        at = (low + high) // 2
    return low


@dataclass(slots=True)
class _Seen:
    """The blocks that a validator has shown since it was last out of reach, when it may have been restored."""

    due: int  # the height that it must have
    shared: int = -1  # it has all remembered blocks up to this height
    matched: dict[int, BlockId] = field(default_factory=dict)  # the newest block that it has of each trail
    fork: Fork | None = None


class LossWatch:
    """The blocks that a process remembers, and whether the validators have them. Create it before the first probe."""

    def __init__(self, pool: Pool, follower: Follower, forks: Forks) -> None:
        self._pool, self._follower, self.forks = pool, follower, forks
        head = follower.head.header
        self._followed = [(head.number, head.hash)]
        # The first head is also a trail of its own, since the follower may skip from it on one validator's word.
        self._trails: list[Trail] = [self._followed, self._followed.copy()]
        self._seen: dict[Validator, _Seen] = {}
        self._lacking_since_s = math.inf
        self.newest = head.number  # the height of the newest block that is remembered
        self.status: Status = "forked" if forks.is_losing else ""
        self.is_backed = False  # whether the validators have just shown that nothing which is remembered is lost
        self._overridden = ""  # why an override rules out the remembered head; then it is forked, whoever answers
        try:
            follower.sets.check_overrides_fit(head)
        except OverrideError as error:
            self._overridden = str(error)
            log.error("%s", error)
        pool.witness = self
        follower.watchers.append(self._note)
        self.remember(*([(fork.height, fork.ours)] for fork in forks.open))

    def remember(self, *trails: Trail) -> None:
        """Add blocks that an earlier process has verified. They count from the next probe on."""
        self._trails += [trail for trail in trails if trail and trail not in self._trails[1:]]
        self.newest = max(trail[-1][0] for trail in self._trails)
        self._seen.clear()
        self.judge()

    def concerns(self) -> list[str]:
        """A sentence for each open fork, and for being ahead or overridden."""
        ahead = f"ahead: {self._pool.doubt}. If it is lost for good, run `psephos rewind` (docs/OPERATIONS.md, Forks)"
        stopped = ahead if self.status == "ahead" else self._overridden
        return [*map(self.forks.describe, self.forks.open), *[stopped] * bool(stopped)]

    async def meet(self) -> None:
        """Probe all validators, before the follower starts. If they differ among themselves, it will join the most."""
        await self._pool.probe_all()
        present = [one for one in self._pool.validators if one.reachable and not one.is_forked]
        height = min((one.height for one in present), default=0)
        if height > self.newest and len(present) > 2:
            hashes = await gather_answers(self._follower.reported_hash(one, height) for one in present)
            ((commonest, count),) = Counter(hashes).most_common(1)
            for one, told in zip(present, hashes, strict=True):
                one.faults += count > 1 and bool(commonest) and isinstance(told, bytes) and told != commonest

    def _note(self, block: FinalBlock) -> None:
        self._followed.append((block.header.number, block.header.hash))
        self.newest = max(self.newest, block.header.number)
        if len(self._followed) > FOLLOWED_MAX:
            del self._followed[1 : FOLLOWED_MAX // 2 : 2]

    async def compare(self, validator: Validator, head: BlockId, due: int, newest: int) -> None:
        """Set a validator's `lacks` and `is_forked`, as `Witness.compare` says."""
        seen = self._seen.get(validator)
        if seen is None or not validator.reachable or head[0] < validator.height:
            seen = _Seen(newest)
            await self._compare(validator, head, seen)
        else:
            with contextlib.suppress(ValidatorRefusal):  # it is busy, and what it has shown still holds
                await self._compare(validator, head, seen)
        self._seen[validator], seen.due = seen, max(seen.due, due)
        validator.is_forked, validator.lacks = seen.fork is not None, seen.shared < 0 or head[0] < seen.due

    async def _compare(self, validator: Validator, head: BlockId, seen: _Seen) -> None:
        has = partial(self._has, validator, head)
        if seen.fork is not None and await has((seen.fork.height, seen.fork.theirs)):
            return
        missing: list[BlockId] = []
        for number, trail in enumerate(self._trails):
            end = bisect_left(trail, (head[0] + 1,))
            # The followed blocks are compared each time: this process may have slept through a whole recovery.
            if end and (trail is self._followed or seen.matched.get(number) != trail[end - 1]):
                reached = trail[:end]  # a copy: the follower goes on meanwhile
                if (count := await count_shared(reached, has)) < end:
                    missing.append(reached[count])
                else:
                    seen.matched[number] = reached[-1]
        seen.shared = -1 if missing else max(seen.matched.values(), default=(0,))[0]
        seen.fork = await self._prove(validator, head, *min(missing)) if missing else None

    async def _has(self, validator: Validator, head: BlockId, block: BlockId) -> bool:
        height, hash_ = block
        if height == 0 or block == head:  # the probe has compared block 0
            return True
        return height <= head[0] and await self._follower.reported_hash(validator, height) == hash_

    async def _prove(self, validator: Validator, head: BlockId, height: int, ours: bytes) -> Fork | None:
        """The fork, if the validator's other block is certified. It is reported, unless that branch is known."""
        try:
            block, _ = await self._follower.certified(validator, height)
        except PeerError:
            return None
        if block.header.hash == ours:
            return None
        fork = Fork(height, ours, block.header.hash, (block.certificate,))
        for known in self.forks.open + self.forks.accepted:
            if await self._has(validator, head, (known.height, known.theirs)):
                return fork
        self.forks.report(fork)
        return fork

    def judge(self) -> None:
        """Conclude from all validators how this process stands."""
        pool = self._pool
        present = {one: seen for one, seen in self._seen.items() if one.reachable}
        having, lacking = ([one for one in present if one.lacks is lacks] for lacks in (False, True))
        forked = {one: seen.fork for one, seen in present.items() if seen.fork is not None}
        needed, now_s = quorum(pool.set_size), time.monotonic()
        is_held = self._are_enough(having, needed)
        if forked and self._are_enough(list(forked), pool.set_size - needed + 1):
            self.forks.set_losing(next(iter(forked.values())))
        elif is_held:
            self.forks.set_losing(None)
        if self._are_enough(lacking, needed):
            self._lacking_since_s = min(self._lacking_since_s, now_s)
        elif having or not self.status:
            self._lacking_since_s = math.inf
        is_ahead = now_s - self._lacking_since_s >= AHEAD_AFTER_S
        self.status = "forked" if self.forks.is_losing or self._overridden else "ahead" if is_ahead else ""
        pool.is_forked = self.status == "forked"
        if pool.is_forked:
            pool.held_height, pool.doubt = -1, self._overridden or self.forks.describe(self.forks.open[-1])
        elif is_ahead or (lacking and not having):
            pool.held_height = max((present[one].shared for one in lacking), default=pool.held_height)
            pool.doubt = f"the validators that answer lack block {self.newest}, which was verified here"
        elif self.newest and not having and not all(one.probed for one in pool.validators):
            pool.held_height, pool.doubt = -1, "the validators have not answered yet"
        else:
            pool.held_height, pool.doubt = math.inf, ""
        is_growing = (
            bool(having) and not lacking and self._followed[-1][0] > max(one[-1][0] for one in self._trails[1:])
        )
        self.is_backed = not pool.doubt and (is_held or is_growing)

    def _are_enough(self, nodes: Sequence[Validator], needed: int) -> bool:
        """Whether these nodes are `needed` of the present validators, or else all that this process can ask."""
        members = {one.address for one in nodes}.intersection(self._follower.head.validators)
        return len(members) >= needed or len(nodes) == len(self._pool.validators)
