"""Checks at every probe that a validator still has the blocks which this process remembers.

This is where a lost block is noticed. A validator has the blocks, lacks the newest of them, or has a certified other
block in the place of one: a fork. `light.following.verdict` draws the conclusion, and `Pool.verdict` keeps it.
"""

import logging
import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial

from chain.domain import RecoveryPoint
from chain.errors import PeerError
from chain.finality import LostBlock
from chain.fork import Fork
from chain.override import OverrideError
from light.checking.proofs import FinalBlock
from light.following.follower import Follower
from light.following.pool import Pool, Validator
from light.following.rpc_client import RpcFailure, ValidatorRefusal
from light.following.verdict import Evidence, FinalityVerdict, PointsClaim, Testimony, judge
from serving.monitoring.conditions import Code, Condition
from serving.monitoring.forks import Forks

log = logging.getLogger(__name__)

FOLLOWED_MAX = 2_048  # beyond this, ever fewer of the older blocks are remembered

BlockId = tuple[int, bytes]  # a height and a hash
# Blocks of one chain, ascending, perhaps with gaps. So whoever has one of them has all before it.
ConfirmedBlocks = Sequence[BlockId]


async def count_shared(confirmed: ConfirmedBlocks, has: Callable[[BlockId], Awaitable[bool]]) -> int:
    """How many of the confirmed blocks another chain `has`. It asks about the newest first, and then by bisection."""
    low = 0
    high = len(confirmed)
    at = high - 1
    while low < high:
        if await has(confirmed[at]):
            low = at + 1
        else:
            high = at
        at = (low + high) // 2
    return low


@dataclass(slots=True)
class _Seen:
    """The blocks that a validator has shown since it was last out of reach, when it may have been restored."""

    due: int  # the height that it must have
    shared: int = -1  # it has all remembered blocks up to this height
    matched: dict[int, BlockId] = field(default_factory=dict)  # the newest block that it has of each history
    fork: Fork | None = None


class LossWatch:
    """The blocks that a process remembers, and whether the validators have them. Create it before the first probe."""

    def __init__(self, pool: Pool, follower: Follower, forks: Forks) -> None:
        self._pool = pool
        self._follower = follower
        self.forks = forks
        head = follower.head.header
        self._followed = [(head.number, head.hash)]
        # The first head is also a history of its own, since the follower may skip from it on one validator's word.
        self._histories: list[ConfirmedBlocks] = [self._followed, self._followed.copy()]
        self._seen: dict[Validator, _Seen] = {}
        self.newest = head.number  # the height of the newest block that is remembered
        self._ruled_out = ""  # why an override or a recovery point rules out a remembered block
        self._points = frozenset(follower.domain.recoveries)
        self._dated = set(self._followed)  # remembered blocks whose timestamps were held against the points
        self._warned_of: set[Validator] = set()  # those whose other points have been logged
        try:
            follower.sets.check_overrides_fit(head)
        except OverrideError as error:
            self._ruled_out = str(error)
            log.error("%s", error)
        pool.witness = self
        pool.verdict = FinalityVerdict(lost_fork=forks.open[-1] if forks.is_losing else None)
        follower.watchers.append(self._note)
        self.check_time(head.number, head.timestamp)
        self.remember(*([(fork.height, fork.ours)] for fork in forks.open))

    def remember(self, *histories: ConfirmedBlocks) -> None:
        """Add blocks that an earlier process has verified. They count from the next probe on."""
        self._histories += [confirmed for confirmed in histories if confirmed and confirmed not in self._histories[1:]]
        self.newest = max(confirmed[-1][0] for confirmed in self._histories)
        self._seen.clear()
        self.judge()

    def check_time(self, height: int, timestamp: int) -> None:
        """Stop as at a fork if a recovery point rules out the remembered block with this height and Unix time."""
        point = self._follower.domain.lost_by(height, timestamp)
        if point is not None and not self._ruled_out:
            self._ruled_out = self.forks.describe(
                f"block {height}, which was verified here, was lost in a recovery, says the recovery point ({point}) "
                "in genesis.json. So this process is on the losing side of a fork"
            )
            log.error("%s", self._ruled_out)
            self.judge()

    def conditions(self) -> list[Condition]:
        """A condition for each open fork, for any other reason to stop, and for each validator with other points."""
        found = [Condition(Code.FORK, self.forks.describe(fork)) for fork in self.forks.open]
        verdict = self._pool.verdict
        if verdict.status == "ahead":
            advice = "If it is lost for good, run `psephos rewind` (docs/guides/forks.md)"
            found.append(Condition(Code.BLOCKS_MISSING, f"ahead: {verdict.doubt}. {advice}"))
        elif verdict.missing_point:
            found.append(Condition(Code.RECOVERY_POINTS_DIFFER, verdict.doubt))
        elif self._ruled_out:
            found.append(Condition(Code.FORK, verdict.doubt))
        messages = map(self._other_points, self._differing())
        return found + [Condition(Code.RECOVERY_POINTS_DIFFER, message) for message in messages]

    def _differing(self) -> list[Validator]:
        """The validators whose recovery points, as they named them last, are not those of this process."""
        return [
            validator
            for validator in self._pool.validators
            if validator.address and validator.recoveries != self._points
        ]

    def _other_points(self, validator: Validator) -> str:
        theirs, ours = (_listed(points) for points in (validator.recoveries, self._points))
        return (
            f"{validator.node.node_id} has other recovery points ({theirs}) than this process ({ours}): give every "
            "host the same genesis.json, and restart those that had another"
        )

    async def meet(self) -> None:
        """Wait for the started pool's first probes. If the validators differ, the follower will then join the most."""
        await self._pool.await_first_probes()
        present = [validator for validator in self._pool.validators if validator.reachable and not validator.is_forked]
        height = min((validator.height for validator in present), default=0)
        if height <= self.newest or len(present) <= 2:
            return
        hashes = await self._pool.each(present, partial(self._follower.reported_hash, height=height))
        ((commonest, count),) = Counter(hashes).most_common(1)
        if count == 1 or not commonest:
            return
        for validator, told in zip(present, hashes, strict=True):
            if isinstance(told, bytes) and told != commonest:
                validator.faults += 1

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
            try:
                await self._compare(validator, head, seen)
            except ValidatorRefusal:  # it is busy, and what it has shown still holds
                if validator.lacks:
                    return  # a greater height that it only claims does not end that
        self._seen[validator] = seen
        seen.due = max(seen.due, due)
        validator.is_forked = seen.fork is not None
        validator.lacks = seen.shared < 0 or head[0] < seen.due

    async def _compare(self, validator: Validator, head: BlockId, seen: _Seen) -> None:
        if seen.fork is not None and await self._has(validator, head, (seen.fork.height, seen.fork.theirs)):
            return
        missing: list[BlockId] = []
        for number, confirmed in enumerate(self._histories):
            end = bisect_left(confirmed, (head[0] + 1,))
            # The followed blocks are compared each time: this process may have slept through a whole recovery.
            if end and (confirmed is self._followed or seen.matched.get(number) != confirmed[end - 1]):
                reached = confirmed[:end]  # a copy: the follower goes on meanwhile
                has = self._has if confirmed is self._followed else self._shows
                if (count := await count_shared(reached, partial(has, validator, head))) < end:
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

    async def _shows(self, validator: Validator, head: BlockId, block: BlockId) -> bool:
        """Like `_has`, for a block that is remembered without its timestamp.

        If a recovery may have lost it, a validator's word is not enough: it must show the header.
        """
        height, hash_ = block
        if not await self._has(validator, head, block):
            return False
        if block not in self._dated and any(height > point.height for point in self._points):
            try:
                header = (await self._follower.bare_block(validator, height)).header
            except PeerError as error:
                raise RpcFailure(f"serves wrong data: {error}") from None
            if header.hash != hash_:
                raise RpcFailure(f"serves wrong data: its block {height} is not the one that it has named")
            self.check_time(height, header.timestamp)
            self._dated.add(block)
        return True

    async def _prove(self, validator: Validator, head: BlockId, height: int, ours: bytes) -> Fork | None:
        """The fork, if the validator's other block is certified. It is reported, unless that branch is known.

        Raises RpcFailure if that block is lost. Such a node is no witness, not even of lacking blocks.
        """
        try:
            block, _ = await self._follower.certified(validator, height)
        except LostBlock as error:
            raise RpcFailure(f"serves wrong data: {error}") from None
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
        """Renew the pool's verdict, and store whether this process is on the losing side of a fork."""
        pool = self._pool
        evidence = Evidence(
            testimonies=[
                Testimony(validator.address, validator.lacks, seen.shared, seen.fork)
                for validator, seen in self._seen.items()
                if validator.reachable
            ],
            members=self._follower.head.validators,
            nodes=len(pool.validators),
            all_probed=all(validator.probed for validator in pool.validators),
            newest=self.newest,
            has_grown=self._followed[-1][0] > max(confirmed[-1][0] for confirmed in self._histories[1:]),
            ruled_out=self._ruled_out,
            claims=self._claims(),
        )
        before = pool.verdict
        pool.verdict = judge(before, time.monotonic(), evidence, self._describe)
        self.forks.set_losing(pool.verdict.lost_fork)
        if pool.verdict.missing_point and not before.missing_point:
            log.error("%s", pool.verdict.doubt)

    def _claims(self) -> list[PointsClaim]:
        """The points that each validator names beyond ours; none while all agree. Logs who differs, once each."""
        differing = self._differing()
        if not differing:
            return []
        for validator in differing:
            if validator not in self._warned_of:
                self._warned_of.add(validator)
                log.warning("⚠ %s", self._other_points(validator))
        return [
            PointsClaim(validator.address, validator.recoveries - self._points)
            for validator in self._pool.validators
            if validator.address
        ]

    def _describe(self, lost_fork: Fork) -> str:
        """Name the fork that the log has named last, if there is one: it may be the same at another height."""
        return self.forks.describe(self.forks.open[-1] if self.forks.open else lost_fork)


def _listed(points: Collection[RecoveryPoint]) -> str:
    return "; ".join(map(str, sorted(points))) or "none"
