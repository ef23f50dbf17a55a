"""Finds the history that a quorum of validators has now, from block 0 and without any memory. `rewind` accepts it."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from chain.errors import PeerError, describe
from chain.finality import quorum, tolerance
from chain.fork import Fork
from chain.override import OverrideError
from light.checking.proofs import NotProven, VerifiedHead
from light.checking.validator_sets import ValidatorSets
from light.following.follower import Follower
from light.following.loss_watch import BlockId, ConfirmedBlocks, count_shared
from light.following.pool import AllFailed, NoValidator, Pool, Validator
from light.following.rpc_client import RpcFailure


class NeededPoint(NamedTuple):
    """The recovery point that would rule out lost blocks. `timestamp` is None while no later block exists."""

    height: int
    timestamp: int | None


@dataclass(frozen=True, slots=True)
class Loss:
    """The remembered `blocks` that the validators do not have, and the newest height that both are known to share.

    `forks` are those to accept, as they look from the validators' history. `needed_point` is set if the newest lost
    block is known to be still final, since no recovery point rules it out.
    """

    blocks: frozenset[BlockId]
    shared_height: int
    forks: tuple[Fork, ...]
    needed_point: NeededPoint | None = None


@dataclass(frozen=True, slots=True)
class AgreedChain:
    """The chain up to `head`, a verified block that its `holders` have. Each method raises NoValidator."""

    pool: Pool
    follower: Follower
    head: VerifiedHead
    sets: ValidatorSets
    holders: list[Validator]

    async def hash_at(self, height: int) -> bytes:
        """The hash of a block up to the head. One certificate would not do, since a lost block has one, too.

        The holders are a quorum, so those of them who do not lie are enough, and are the most. But addresses are only
        claimed. So if two hashes have enough voices, one that nobody shows as a final block is left out.
        """
        if height == 0:
            return self.follower.first_header.hash
        told = await self.pool.each(self.holders, partial(self.follower.reported_hash, height=height))
        named: dict[bytes, list[Validator]] = {}
        for holder, hash_ in zip(self.holders, told, strict=True):
            if isinstance(hash_, bytes) and hash_:
                named.setdefault(hash_, []).append(holder)
        size = len(self.head.validators)
        backed = [hash_ for hash_, holders in named.items() if _voices(holders) >= quorum(size) - tolerance(size)]
        if len(backed) > 1:
            backed = [hash_ for hash_ in backed if await self._is_shown_final((height, hash_), named[hash_])]
        if not backed:
            raise NoValidator(f"no quorum of validators names the same block {height}")
        return max(backed, key=lambda hash_: _voices(named[hash_]))

    async def _is_shown_final(self, block: BlockId, nodes: Iterable[Validator]) -> bool:
        """Whether one of these nodes serves the block with a valid certificate, and no recovery point rules it out."""
        height, hash_ = block

        async def ask(node: Validator) -> bool:
            shown, _ = await self.follower.certified(node, height)
            if shown.header.hash != hash_:
                raise NotProven("it has another block")
            return True

        try:
            return await self.pool.first(nodes, ask)
        except AllFailed:
            return False

    async def has(self, block: BlockId) -> bool:
        """Whether a block is part of this chain."""
        return block[0] <= self.head.header.number and await self.hash_at(block[0]) == block[1]

    async def time_of(self, height: int) -> int:
        """The Unix time of a block up to the head."""
        hash_ = await self.hash_at(height)

        async def ask(validator: Validator) -> int:
            block = await self.follower.bare_block(validator, height)
            if block.header.hash != hash_:
                raise NotProven("it has another block")
            return block.header.timestamp

        return await self.pool.first_proof(f"block {height}", ask) if height else self.follower.first_header.timestamp

    async def point_against(self, height: int, timestamp: int) -> NeededPoint | None:
        """The point that rules out a lost block with this height and Unix time; None if a known one does.

        It has the time of this chain's first block that is later, so it rules out no block of this chain.
        """
        if self.follower.domain.lost_by(height, timestamp):
            return None
        if self.head.header.timestamp <= timestamp:
            return NeededPoint(self.head.header.number, None)
        earlier = 0
        later = self.head.header.number
        while later - earlier > 1:
            middle = (earlier + later) // 2
            if await self.time_of(middle) > timestamp:
                later = middle
            else:
                earlier = middle
        return NeededPoint(earlier, await self.time_of(later))

    async def loss(self, histories: Iterable[ConfirmedBlocks], forks: Iterable[Fork]) -> Loss:
        """Compare this chain with the blocks that a process remembers, and the forks that it has seen."""
        shared = {0}
        lost = set[BlockId]()
        seen = []
        for confirmed in histories:
            count = await count_shared(confirmed, self.has)
            shared.update(height for height, _ in confirmed[:count])
            lost.update(confirmed[count:])
        for fork in forks:
            if await self.has((fork.height, fork.ours)):
                seen.append(fork)
            else:
                lost.add((fork.height, fork.ours))
                seen.append(replace(fork, ours=fork.theirs, theirs=fork.ours))
        height, hash_ = min(lost, default=(self.head.header.number + 1, b""))
        if height <= self.head.header.number and (first := Fork(height, await self.hash_at(height), hash_)) not in seen:
            seen.append(first)
        return Loss(
            frozenset(lost), max(shared_height for shared_height in shared if shared_height < height), tuple(seen)
        )


async def find_agreed(pool: Pool, follower: Follower) -> AgreedChain:
    """The newest block that a quorum of the validators in force after it has. Raises NoValidator if there is none.

    `follower` stands at block 0, and is not started.
    """
    await pool.probe_all(is_hasty=True)
    if not all(validator.probed for validator in pool.validators):
        with contextlib.suppress(NoValidator):
            return await _agreed_among_reachable(pool, follower)
        await pool.probe_all()  # the quorum may need a distant validator
    return await _agreed_among_reachable(pool, follower)


async def _agreed_among_reachable(pool: Pool, follower: Follower) -> AgreedChain:
    present = [validator for validator in pool.validators if validator.reachable]
    faults = [
        f"{validator.node.node_id}: {validator.last_error}" for validator in pool.validators if not validator.reachable
    ]
    found: list[AgreedChain] = []
    for validator, shown in zip(present, await pool.each(present, partial(_head_of, follower)), strict=True):
        if isinstance(shown, Exception):
            faults.append(f"{validator.node.node_id}: {describe(shown)}")
            continue
        head, sets = shown
        holders = [validator for validator in present if validator.address in head.validators]
        height = head.header.number
        if height > 0:
            told = await pool.each(holders, partial(follower.reported_hash, height=height))
            holders = [validator for validator, hash_ in zip(holders, told, strict=True) if hash_ == head.header.hash]
        voices = _voices(holders)
        needed = quorum(len(head.validators))
        if voices >= needed:
            found.append(AgreedChain(pool, follower, head, sets, holders))
        faults.append(f"{validator.node.node_id}: {voices} of the {needed} needed have its block {height}")
    if not found:
        raise NoValidator("no quorum of validators answers with one history: " + "; ".join(faults))
    newest = max(found, key=lambda candidate: candidate.head.header.number)
    for other in found:
        if not await newest.has((other.head.header.number, other.head.header.hash)):
            names = (
                ", ".join(validator.node.node_id for validator in candidate.holders) for candidate in (newest, other)
            )
            raise NoValidator(f"two quorums have different histories ({' against '.join(names)}): stop the false one")
    return newest


def _voices(nodes: Iterable[Validator]) -> int:
    """How many addresses these nodes claim. Two that claim one count once, and neither replaces the other."""
    return len({node.address for node in nodes})


async def _head_of(follower: Follower, validator: Validator) -> tuple[VerifiedHead, ValidatorSets]:
    if validator.height == 0:
        return follower.head, follower.sets
    try:
        block, sets = await follower.certified(validator, validator.height)
        await follower.learn_next(sets, block.header, validator)
        sets.check_overrides_fit(block.header)
    except (PeerError, OverrideError) as error:
        raise RpcFailure(describe(error)) from None
    return VerifiedHead(block.header, sets.latest), sets
