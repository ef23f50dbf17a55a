"""Follows the chain block by block, and accepts only blocks that the known validators have certified."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterator
from typing import Any

from chain.block import Header, decode_header
from chain.domain import Domain
from chain.errors import PeerError
from chain.finality import Certificate, verify_certificate
from chain.genesis import validators_hash
from chain.override import override_after
from light.checking.proofs import FinalBlock, NotProven, VerifiedHead, check_final, check_next
from light.checking.validator_sets import ValidatorSets
from light.following.call_meter import Transfer
from light.following.hedging import SECOND_AFTER_S, HedgedRequest
from light.following.pool import Pool, Validator
from light.following.rpc_client import (
    RESPONSE_BYTES_MAX,
    RpcFailure,
    ValidatorRefusal,
    halving,
    hex_bytes,
    hex_int,
    hex_list,
)
from serving.process.tasks import cancel_and_wait, spawn

log = logging.getLogger(__name__)

BLOCKS_MAX = 64
JUMP_HEIGHTS = 2_000
PAUSE_S = 0.2
HEAD_WAIT_S = 3.0  # how long our head may take to reach a block that a validator already has
CHANGES_MAX = 4_096  # the maximum number of validator set changes in one jump
CLOCK_SKEW_S_MAX = 10.0  # the local clock is ignored if it differs this much from the validators' time

Change = tuple[Header, Certificate, tuple[bytes, ...]]  # a block that changes the validator set, and the new set


class BlockWithheld(PeerError):
    """A validator's complete response lacks a block that it claims to have.

    A call that times out or breaks is no evidence of that, since the link may be at fault.
    """


class Follower:
    """Keeps `head`, the last block that this gateway has verified, and hands each verified block to `on_block`.

    If the follower skips blocks, it calls `on_jump` instead. The caller must then look up its pending records.

    While `wants_blocks` returns False, only headers and certificates are checked, and `on_block` is not called. This
    saves three quarters of the gateway's work when blocks contain only unrelated transfers.
    """

    def __init__(
        self,
        pool: Pool,
        domain: Domain,
        head: VerifiedHead,
        sets: ValidatorSets,
        first_header: Header,
        *,
        poll_s: float,
        on_block: Callable[[FinalBlock], None],
        on_jump: Callable[[], None],
        wants_blocks: Callable[[], bool] = lambda: True,
        jump_heights: int = JUMP_HEIGHTS,
    ) -> None:
        """If the follower is more than `jump_heights` blocks behind, it skips to the newest block."""
        self.jump_heights = jump_heights
        self._pool = pool
        self.domain = domain
        self._poll_s = poll_s
        self._on_block = on_block
        self._on_jump = on_jump
        self._wants_blocks = wants_blocks
        self._task: asyncio.Task[None] | None = None
        self._advanced = asyncio.Event()
        sets.apply_override_after(head.header)  # the operator may have added an override since this head was stored
        self.head = VerifiedHead(head.header, sets.latest)
        self.sets = sets
        self.first_header = first_header  # the header of block 0
        self._steps = HedgedRequest[Validator, None]()
        self._aims: dict[Validator, int] = {}  # the height that the last step with each validator was to reach
        self._needing_count = 0  # of the callers in `needing_block`
        self._bloom = 0  # of the event logs between the previous head and this one
        self.watchers: list[Callable[[FinalBlock], None]] = []  # called with each new block, maybe without its contents
        # The validators that most recently failed, were too slow or were behind. `_choose` prefers the others.
        self._avoided: list[Validator] = []
        pool.note_head(self.head.header.number, self.head.validators)

    async def start(self) -> None:
        self._task = spawn(self._run(), forever=True)

    async def stop(self) -> None:
        await cancel_and_wait(self._task)

    @property
    def caught_up(self) -> bool:
        """Whether the head is the newest block. False while too few validators have answered to know that."""
        return self._pool.has_heard_enough and 0 <= self._pool.best_height() <= self.head.header.number

    @property
    def is_receiving(self) -> bool:
        """Whether a response with new blocks is arriving."""
        calls = [step.transfers[-1] for step in self._steps.attempts if step.transfers]
        return any(call.received_bytes and call.ended_s is None for call in calls)

    def may_have_logged(self, bits: int) -> bool:
        """For `watchers`: whether the new block's bloom filter has these `bloom_bits`, or blocks were skipped.

        False is certain. True is only a reason to look: a bloom filter has false positives, which anybody can cause.
        """
        return self._bloom & bits == bits

    def now_s(self) -> float:
        """The Unix time for deciding whether an election is open.

        This is normally the local time. If that is off by CLOCK_SKEW_S_MAX or more, the clocks of a majority of the
        validators count instead. Blocks do not tell the time, since a proposer may backdate its block. The head's
        timestamp is only a lower bound: a quorum has checked that it was not in the future.
        """
        clock_s = time.time()
        chain_s = max(self._pool.time_s(clock_s), self.head.header.timestamp)
        return clock_s if abs(clock_s - chain_s) < CLOCK_SKEW_S_MAX else chain_s

    async def wait_for(self, height: int, timeout_s: float) -> bool:
        """Wait until the verified head reaches a height. Returns False on timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                while self.head.header.number < height:
                    await self._advanced.wait()
        except TimeoutError:
            return False
        return True

    @contextlib.contextmanager
    def needing_block(self) -> Iterator[None]:
        """During the `with` block, a second validator is polled if the first is late with the next block."""
        self._needing_count += 1
        try:
            yield
        finally:
            self._needing_count -= 1

    async def fetch(self, height: int) -> FinalBlock:
        """The checked block at a height. Raises NoValidator if no validator serves one with a valid proof."""

        async def ask(validator: Validator) -> FinalBlock:
            blocks = await self.blocks(validator, height, 1)
            if not blocks:
                raise NotProven(f"did not serve block {height}")
            check_final(blocks[0], self.validators_at(height), self.domain)
            return blocks[0]

        return await self._pool.first_proof(f"block {height}", ask)

    def validators_at(self, height: int) -> tuple[bytes, ...]:
        """The validators that decide `height`, which must be at most one above the head."""
        return self.sets.at(height)

    async def blocks(self, validator: Validator, height: int, count: int = BLOCKS_MAX) -> list[FinalBlock]:
        """The blocks from `height` on, as one validator serves them. There may be fewer than `count`.

        Only their heights are checked. Raises RpcFailure, ValidatorRefusal or PeerError.
        """
        items = await self._get_items(validator, height, min(count, _portion(validator)))
        return [_block(item, expected) for expected, item in enumerate(items, height)]

    async def bare_block(self, validator: Validator, height: int) -> FinalBlock:
        """One validator's block, unchecked and without its contents. Raises like `blocks`."""
        items = await self._get_items(validator, height, 1)
        if not items:
            raise NotProven(f"did not serve block {height}")
        return _block(items[0], height, contents=False)

    async def reported_hash(self, validator: Validator, height: int) -> bytes:
        """The hash of one validator's block above 0, unchecked; empty if it has none. Raises like `Pool.call`."""
        response = await self._pool.call(validator, "poa_getCertificate", (hex(height),))
        return hex_bytes(response.get("blockHash")) if isinstance(response, dict) else b""

    async def certified(self, validator: Validator, height: int) -> tuple[FinalBlock, ValidatorSets]:
        """One validator's block, without its contents, and the validator sets that lead to it. Raises like `blocks`.

        It is verified from block 0, so it may belong to another history than the head.
        """
        block = await self.bare_block(validator, height)
        sets = ValidatorSets(self.sets.entries()[:1], self.sets.overrides)
        await self._prove_changes(sets, validator, 1, height - 1)
        verify_certificate(block.certificate, block.header, sets.resolve_sealers(block.header), self.domain)
        return block, sets

    async def next_validators(self, validator: Validator, height: int) -> tuple[bytes, ...]:
        """The validator set after block `height`, as one validator names it, unchecked. Raises like `blocks`."""
        response = await self._pool.call(validator, "poa_getValidators", (hex(height),))
        named = response.get("next") if isinstance(response, dict) else None
        if not isinstance(named, list):
            raise NotProven("answered poa_getValidators without the next validators")
        return hex_list(named)

    async def changes(self, validator: Validator, first: int, last: int) -> list[Change]:
        """Fetch the changes of the validator set in blocks `first` to `last`, without checking them.

        A validator may return only the earliest changes. Raises the same errors as `blocks`.
        """
        response = await self._pool.call(validator, "poa_getValidatorChanges", (hex(first), hex(last)))
        if not isinstance(response, list) or len(response) > CHANGES_MAX:
            raise NotProven(f"did not answer poa_getValidatorChanges with a list of at most {CHANGES_MAX} changes")
        # Nodes also list the block before an override, with validators that its header does not name.
        return [change for change in map(_change, response) if override_after(change[0], self.sets.overrides) is None]

    async def learn_next(self, sets: ValidatorSets, header: Header, validator: Validator) -> None:
        """Add to `sets` the validators that decide the height after a verified header. Raises like `blocks`."""
        if _changes_validators(sets, header):
            # The validator set changes at the next height. The header has only the new set's hash: fetch its members.
            sets.record_next(header, await self.next_validators(validator, header.number))
            log.info("%d validators are active, starting at height %d", len(sets.latest), header.number + 1)
        sets.apply_override_after(header)

    async def _run(self) -> None:
        """Poll one validator. While a block is needed and that one is late, poll the next one, too."""
        steps = self._steps
        try:
            while True:
                validator = self._choose()
                height = self.head.header.number
                is_needed = self._needing_count or self._wants_blocks() or self._pool.best_height() > height
                if steps.attempts and not is_needed:
                    steps.excuse()
                elif validator is not None and steps.is_due(validator, self._pool.spare_count + 1):
                    for late in steps.attempts:
                        self._avoid(late.validator)
                    self._aims[validator] = height + 1
                    steps.start(validator, self._follow(validator))
                if not steps.attempts:
                    await self._pool.changed()
                elif await steps.wait():
                    for step in steps.attempts:
                        if self._aims[step.validator] <= self.head.header.number:
                            step.task.cancel()
        finally:
            await steps.stop()

    async def _follow(self, validator: Validator) -> None:
        """Take one step, and judge the validator by it. Pauses if the step was in vain."""
        try:
            advanced = await self._step(validator)
        except (RpcFailure, ValidatorRefusal) as error:
            log.debug("%s: %s", validator.node.node_id, error)
        except PeerError as error:
            # The validator lies or is broken: from now on, ask others first, and trust its reported height less.
            validator.faults += 1
            if not isinstance(error, BlockWithheld):
                log.warning("⚠ %s serves wrong data: %s", validator.node.node_id, error)
            elif validator.faults == 1:
                log.warning("⚠ %s %s", validator.node.node_id, error)
        except Exception:
            # Our own bug, and no fault of the validator. Go on: without the follower, no record would be confirmed.
            log.exception("internal error while processing the blocks of %s", validator.node.node_id)
        else:
            if advanced or self.head.header.number >= self._pool.best_height():
                return
        self._avoid(validator)
        await asyncio.sleep(PAUSE_S)

    def _avoid(self, validator: Validator) -> None:
        """Poll others first.

        As many are avoided as a quorum can spare, so that Byzantine validators cannot take turns.
        """
        others = [avoided for avoided in self._avoided if avoided is not validator]
        self._avoided = [*others, validator][-self._pool.spare_count :]

    def _choose(self) -> Validator | None:
        """Choose the validator to poll: an active one that is not avoided, with the fewest faults, and far ahead.

        A refusal is no fault. So faults must not come first, or a Byzantine validator that only refuses would always be
        chosen.
        """
        mine = self.head.header.number
        avoided = self._avoided

        def rank(validator: Validator) -> tuple[bool, bool, bool, int, int]:
            ahead = max(validator.height - mine, 0) // BLOCKS_MAX
            return (
                not validator.reachable,
                validator.inactive_reason is not None,
                validator in avoided,
                validator.faults,
                -ahead,
            )

        steps = self._steps
        free = [
            validator
            for validator in self._pool.ordered()
            if not steps.attempts or (validator.reachable and not steps.has(validator))
        ]
        return min(free, key=rank, default=None)  # among equals, the first in the pool's order

    async def _step(self, validator: Validator) -> bool:
        """Ask one validator for the blocks after the head. Returns whether to ask again at once.

        Steps with other validators may move the head meanwhile.
        """
        height = self.head.header.number
        best = self._pool.best_height()
        # A jump takes several calls, which a Byzantine validator could drag out. So its own claim is no reason to try
        # one.
        if min(validator.height, best) - height > self.jump_heights:
            self._aims[validator] = best
            # No parent's hash will show that its chain still has our head.
            return await self._shares_history(validator) and await self._jump(validator)
        count = _portion(validator)
        transfer = Transfer(self._poll_s)
        expected = min(best - height, count)
        self._aims[validator] = height + max(expected, 1)
        items = await self._poll(validator, height + 1, count, transfer)
        if len(items) < expected or transfer.receiving_s > SECOND_AFTER_S:
            # Else a Byzantine validator could serve one block a second, and always be asked again.
            self._avoid(validator)
        for number, item in enumerate(items, height + 1):
            if number <= self.head.header.number:
                continue
            wanted = self._wants_blocks()
            block = _block(item, number, contents=wanted)
            if block.header.parent_hash != self.head.header.hash:
                await self._shares_history(validator)  # a fork is not wrong data
                if validator.is_forked or not validator.reachable or number <= self.head.header.number:
                    return False
            check_next(self.head, block, self.domain, contents=wanted)
            if not await self._advance(block, validator, self.sets):
                continue
            if wanted:
                self._on_block(block)
            # A record became pending during `_advance`, and may be in this block, whose contents were not decoded.
            # Report the block as skipped, so that the caller looks up its pending records.
            elif self._wants_blocks():
                self._on_jump()
            await asyncio.sleep(0)
        return bool(items)

    async def _shares_history(self, validator: Validator) -> bool:
        """Probe a validator. It is a fault if it answers, but shows neither the remembered blocks nor a fork.

        Otherwise one that only claims a great height would be asked first, and waited for, again and again.
        """
        was_reachable = validator.reachable
        await self._pool.probe(validator)
        shares = validator.reachable and not validator.lacks
        is_behind = self._pool.witness is not None and validator.height < self._pool.witness.newest
        if was_reachable and validator.reachable and not (shares or is_behind or validator.is_forked):
            validator.faults += 1
        return shares

    async def _poll(self, validator: Validator, height: int, count: int, transfer: Transfer) -> list[Any]:
        """Wait for the validator's blocks from `height` on, unchecked. Raises like `blocks`, also BlockWithheld."""
        claimed = validator.height
        items = await self._get_items(validator, height, count, transfer)
        if not items and claimed >= height:
            raise BlockWithheld(f"says that it has block {claimed}, but does not serve block {height}")
        if not items and transfer.took_s < transfer.wait_s / 2:  # a Byzantine validator, or a node with too many polls
            raise RpcFailure(f"has not waited for block {height}")
        return items

    async def _jump(self, validator: Validator) -> bool:
        """Skip to the validator's newest block. Verifies that block and every validator set change on the way."""
        blocks = await self.blocks(validator, validator.height, 1)
        if not blocks:
            raise BlockWithheld(f"says that it has block {validator.height}, but does not serve it")
        header = blocks[0].header
        if header.number <= self.head.header.number:
            return False
        sets = self.sets.copy()
        await self._prove_changes(sets, validator, self.head.header.number + 1, header.number - 1)
        check_final(blocks[0], sets.resolve_sealers(header), self.domain)
        if not await self._advance(blocks[0], validator, sets):
            return False
        log.info("jumped to block %d after verifying its certificate", header.number)
        self._on_jump()
        return True

    async def _prove_changes(self, sets: ValidatorSets, validator: Validator, height: int, last: int) -> None:
        """Verify the validator set changes in the blocks from `height` to `last`, and add them to `sets`.

        The block with each change must be sealed by the previous validator set.
        """
        taken = 0
        while height <= last and (changes := await self.changes(validator, height, last)):
            if (taken := taken + len(changes)) > CHANGES_MAX:
                raise NotProven(f"reported {taken} validator set changes, expected at most {CHANGES_MAX}")
            for header, certificate, validators in changes:
                if not height <= header.number <= last:
                    raise NotProven(f"reported a change in block {header.number}, outside the requested range")
                sets.prove(header, certificate, validators, self.domain)
                height = header.number + 1

    async def _advance(self, block: FinalBlock, validator: Validator, sets: ValidatorSets) -> bool:
        """Make a verified block the head, unless another step has reached it. `sets` are those that lead to it."""
        if _changes_validators(sets, block.header):
            sets = sets.copy()  # that takes a call, during which other steps go on
        await self.learn_next(sets, block.header, validator)
        if block.header.number <= self.head.header.number:
            return False
        self.sets = sets
        is_next = block.header.number == self.head.header.number + 1
        self._bloom = int.from_bytes(block.header.logs_bloom, "big") if is_next else ~0
        self.head = VerifiedHead(block.header, self.sets.latest)
        self._pool.note_head(block.header.number, self.sets.latest)
        self._advanced.set()
        self._advanced = asyncio.Event()
        for watcher in self.watchers:
            watcher(block)
        return True

    async def _get_items(
        self, validator: Validator, height: int, count: int, transfer: Transfer | None = None
    ) -> list[Any]:
        async def ask(wanted: int) -> list[Any]:
            own = transfer if transfer and wanted == count else Transfer()  # after a refusal, there are blocks
            parameters = (hex(height), hex(wanted), hex(int(own.wait_s * 1000)))
            response = await self._pool.call(validator, "poa_getBlocks", parameters, own)
            if not isinstance(response, list) or len(response) > wanted:
                raise NotProven(f"did not answer poa_getBlocks with a list of at most {wanted} blocks")
            if response:
                validator.link.block_bytes = max(own.received_bytes // len(response), 1)
            return response

        return await halving(ask, count)


def _portion(validator: Validator) -> int:
    """How many blocks to ask for at once: as many like the last ones as the link carries in a portion, or else one."""
    link = validator.link
    return min(max(link.down.bytes_in(link.portion_s, RESPONSE_BYTES_MAX) // link.block_bytes, 1), BLOCKS_MAX)


def _changes_validators(sets: ValidatorSets, header: Header) -> bool:
    return override_after(header, sets.overrides) is None and validators_hash(sets.latest) != header.extra_data


def _block(item: Any, height: int, *, contents: bool = True) -> FinalBlock:
    """Parse block `height` from `poa_getBlocks`. Raises NotProven, RpcFailure or InvalidBlock if it is anything else.

    If `contents` is false, the transactions and receipts are left out of the result.
    """
    try:
        block = FinalBlock(
            decode_header(hex_bytes(item["header"])),
            hex_list(item["transactions"]) if contents else (),
            hex_list(item["receipts"]) if contents else (),
            _certificate(item["certificate"]),
        )
    except (KeyError, TypeError) as error:
        raise NotProven(f"a served block is malformed: {error!r}") from None
    if block.header.number != height:
        raise NotProven(f"served block {block.header.number} in the place of block {height}")
    return block


def _certificate(seals: Any) -> Certificate:
    return Certificate(
        hex_int(seals["height"]),
        hex_int(seals["round"]),
        hex_bytes(seals["blockHash"]),
        hex_list(seals["seals"]),
    )


def _change(item: Any) -> Change:
    """Parse a change from `poa_getValidatorChanges`. Raises NotProven, RpcFailure or InvalidBlock."""
    try:
        validators = hex_list(item["validators"])
        return decode_header(hex_bytes(item["header"])), _certificate(item["certificate"]), validators
    except (KeyError, TypeError) as error:
        raise NotProven(f"a served validator set change is malformed: {error!r}") from None
