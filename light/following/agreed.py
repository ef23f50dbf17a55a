"""Finds the chain that a quorum of validators has now, without relying on anything that this process remembers.

The problem: a network that is restored from backups can lose final blocks, and make new ones at the same heights. A
gateway, mirror or publisher that saw the lost blocks then stops. `psephos rewind` must find out which of its blocks
the network still has, and where to continue.

A light client normally accepts any block with a valid certificate. That fails here, since lost blocks keep their valid
certificates: one Byzantine validator that has kept them could lead us back onto the lost branch. Taking the longest
chain fails, too, since the lost branch may be the longer one.

The solution is a *quorum read*. Each validator's head is verified from genesis, through all changes of the validator
set. A head counts only if a quorum of that set reports the same hash at its height; these are its *holders*. The
newest such head wins (`find_agreed`). Questions about older blocks go to its holders (`AgreedChain.hash_at`).

Invariants:

- The head has both a valid certificate and a quorum of holders. Hosts that claim the same address count once.
- An older block's hash needs the word of a quorum minus f, where f is the number of Byzantine validators that the set
  tolerates. The honest holders alone reach that number, and the Byzantine ones alone do not.
- Without a quorum, or with two quorums on different branches, we raise NoValidator and never guess.

Example: a gateway has verified block 120. Validators A, B and C were restored to block 100, and have reached a new
block 105. D still serves the old block 120. Both heads have valid certificates, but D's has one holder, and three are
needed. So the new block 105 is the head. `AgreedChain.loss` then bisects the blocks that the gateway remembers, and
finds that those up to 100 are shared, and those from 101 on are lost.
"""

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
        """The hash of a block up to the head, as most holders report it.

        A certificate alone would not do, since a lost block has one, too. Normally only one hash has enough reports.
        But a host's address is only its own claim, so impostors may back a second hash. In that case, a hash also needs
        a valid certificate from one of its backers.
        """
        if height == 0:
            return self.follower.first_header.hash
        told = await self.pool.each(self.holders, partial(self.follower.reported_hash, height=height))
        named: dict[bytes, list[Validator]] = {}
        for holder, hash_ in zip(self.holders, told, strict=True):
            if isinstance(hash_, bytes) and hash_:
                named.setdefault(hash_, []).append(holder)
        size = len(self.head.validators)
        backed = [
            hash_ for hash_, holders in named.items() if _count_addresses(holders) >= quorum(size) - tolerance(size)
        ]
        if len(backed) > 1:
            backed = [hash_ for hash_ in backed if await self._is_shown_final((height, hash_), named[hash_])]
        if not backed:
            raise NoValidator(f"no quorum of validators names the same block {height}")
        return max(backed, key=lambda hash_: _count_addresses(named[hash_]))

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
    """Verify each reachable validator's head, count its holders, and return the newest head that has a quorum."""
    present = [validator for validator in pool.validators if validator.reachable]
    errors = [
        f"{validator.node.node_id}: {validator.last_error}" for validator in pool.validators if not validator.reachable
    ]
    found: list[AgreedChain] = []
    for validator, shown in zip(present, await pool.each(present, partial(_head_of, follower)), strict=True):
        if isinstance(shown, Exception):
            errors.append(f"{validator.node.node_id}: {describe(shown)}")
            continue
        head, sets = shown
        holders = [validator for validator in present if validator.address in head.validators]
        height = head.header.number
        if height > 0:
            told = await pool.each(holders, partial(follower.reported_hash, height=height))
            holders = [validator for validator, hash_ in zip(holders, told, strict=True) if hash_ == head.header.hash]
        holder_count = _count_addresses(holders)
        needed = quorum(len(head.validators))
        if holder_count >= needed:
            found.append(AgreedChain(pool, follower, head, sets, holders))
        errors.append(f"{validator.node.node_id}: {holder_count} of the {needed} needed have its block {height}")
    if not found:
        raise NoValidator("no quorum of validators answers with one history: " + "; ".join(errors))
    newest = max(found, key=lambda candidate: candidate.head.header.number)
    for other in found:
        if not await newest.has((other.head.header.number, other.head.header.hash)):
            names = (
                ", ".join(validator.node.node_id for validator in candidate.holders) for candidate in (newest, other)
            )
            raise NoValidator(f"two quorums have different histories ({' against '.join(names)}): stop the false one")
    return newest


def _count_addresses(nodes: Iterable[Validator]) -> int:
    """How many addresses these nodes claim. Two that claim one count once, and neither replaces the other."""
    return len({node.address for node in nodes})


async def _head_of(follower: Follower, validator: Validator) -> tuple[VerifiedHead, ValidatorSets]:
    """One validator's head, verified from genesis, and the validator sets that lead to it. Raises like `Pool.call`."""
    if validator.height == 0:
        return follower.head, follower.sets
    try:
        block, sets = await follower.certified(validator, validator.height)
        await follower.learn_next(sets, block.header, validator)
        sets.check_overrides_fit(block.header)
    except (PeerError, OverrideError) as error:
        raise RpcFailure(describe(error)) from None
    return VerifiedHead(block.header, sets.latest), sets
