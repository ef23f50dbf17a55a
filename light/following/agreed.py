"""Finds the history that a quorum of validators has now, from block 0 and without any memory. `rewind` accepts it."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, replace

from chain.errors import PeerError, describe
from chain.finality import quorum
from chain.fork import Fork
from chain.override import OverrideError
from light.checking.proofs import NotProven, VerifiedHead
from light.checking.validator_sets import ValidatorSets
from light.following.follower import Follower
from light.following.loss_watch import BlockId, Trail, count_shared
from light.following.pool import NoValidator, Pool, Validator
from light.following.rpc_client import RpcFailure, ValidatorRefusal, gather_answers


@dataclass(frozen=True, slots=True)
class Loss:
    """The remembered `blocks` that the validators do not have, and the newest height that both are known to share.

    `forks` are those to accept, as they look from the validators' history.
    """

    blocks: frozenset[BlockId]
    shared_height: int
    forks: tuple[Fork, ...]


@dataclass(frozen=True, slots=True)
class AgreedChain:
    """The chain up to `head`, a verified block that its `holders` have. Each method raises NoValidator."""

    pool: Pool
    follower: Follower
    head: VerifiedHead
    sets: ValidatorSets
    holders: list[Validator]

    async def hash_at(self, height: int) -> bytes:
        """The hash of a block up to the head. One certificate would not do, since a lost block has one, too."""
        if height == 0:
            return self.follower.first_header.hash
        told = await gather_answers(self.follower.reported_hash(one, height) for one in self.holders)
        for hash_ in told:
            if isinstance(hash_, bytes) and hash_ and told.count(hash_) >= quorum(len(self.head.validators)):
                return hash_
        raise NoValidator(f"no quorum of validators names the same block {height}")

    async def has(self, block: BlockId) -> bool:
        """Whether a block is part of this chain."""
        return block[0] <= self.head.header.number and await self.hash_at(block[0]) == block[1]

    async def time_of(self, height: int) -> int:
        """The Unix time of a block up to the head."""
        hash_ = await self.hash_at(height)

        async def ask(validator: Validator) -> int:
            (block,) = await self.follower.blocks(validator, height, 1)
            if block.header.hash != hash_:
                raise NotProven("it has another block")
            return block.header.timestamp

        return await self.pool.first_proof(f"block {height}", ask) if height else self.follower.first_header.timestamp

    async def loss(self, trails: Iterable[Trail], forks: Iterable[Fork]) -> Loss:
        """Compare this chain with the blocks that a process remembers, and the forks that it has seen."""
        shared, lost, seen = {0}, set[BlockId](), []
        for trail in trails:
            count = await count_shared(trail, self.has)
            shared.update(height for height, _ in trail[:count])
            lost.update(trail[count:])
        for fork in forks:
            if await self.has((fork.height, fork.ours)):
                seen.append(fork)
            else:
                lost.add((fork.height, fork.ours))
                seen.append(replace(fork, ours=fork.theirs, theirs=fork.ours))
        height, hash_ = min(lost, default=(self.head.header.number + 1, b""))
        if height <= self.head.header.number and (first := Fork(height, await self.hash_at(height), hash_)) not in seen:
            seen.append(first)
        return Loss(frozenset(lost), max(one for one in shared if one < height), tuple(seen))


async def find_agreed(pool: Pool, follower: Follower) -> AgreedChain:
    """The newest block that a quorum of the validators in force after it has. Raises NoValidator if there is none.

    `follower` stands at block 0, and is not started.
    """
    await pool.probe_all()
    present = [one for one in pool.validators if one.reachable]
    faults = [f"{one.node.node_id}: {one.last_error}" for one in pool.validators if not one.reachable]
    found: list[AgreedChain] = []
    for validator in present:
        try:
            head, sets = await _head_of(follower, validator)
        except (RpcFailure, ValidatorRefusal, PeerError, OverrideError) as error:
            faults.append(f"{validator.node.node_id}: {describe(error)}")
            continue
        holders, height = {}, head.header.number
        for one in present:
            with contextlib.suppress(RpcFailure, ValidatorRefusal):
                has_it = height == 0 or await follower.reported_hash(one, height) == head.header.hash
                if has_it and one.address in head.validators:
                    holders[one.address] = one
        if len(holders) >= (needed := quorum(len(head.validators))):
            found.append(AgreedChain(pool, follower, head, sets, list(holders.values())))
        faults.append(f"{validator.node.node_id}: {len(holders)} of the {needed} needed have its block {height}")
    if not found:
        raise NoValidator("no quorum of validators answers with one history: " + "; ".join(faults))
    newest = max(found, key=lambda one: one.head.header.number)
    for other in found:
        if not await newest.has((other.head.header.number, other.head.header.hash)):
            names = (", ".join(one.node.node_id for one in each.holders) for each in (newest, other))
            raise NoValidator(f"two quorums have different histories ({' against '.join(names)}): stop the false one")
    return newest


async def _head_of(follower: Follower, validator: Validator) -> tuple[VerifiedHead, ValidatorSets]:
    if validator.height == 0:
        return follower.head, follower.sets
    block, sets = await follower.certified(validator, validator.height)
    await follower.learn_next(sets, block.header, validator)
    sets.check_overrides_fit(block.header)
    return VerifiedHead(block.header, sets.latest), sets
