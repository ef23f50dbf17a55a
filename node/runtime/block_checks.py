"""Executes other validators' blocks beside the runtime's loop, so that timers and messages need not wait for them."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from typing import NoReturn

from chain.block import Block
from chain.errors import PeerError
from chain.outcome import Executed
from chain.transaction import Transaction
from node.consensus.events import Validated
from node.consensus.justification import check_body
from node.mempool.bugs import MACHINE_FAULTS, TransactionBugs
from node.mempool.intake import CheckBallots, RecoverSenders
from node.runtime.block_building import CodeThrottle
from node.storage.ledger import BlockBatch, Ledger

log = logging.getLogger(__name__)

SLICE_MS = 20  # execution yields to the event loop this often, between transactions; most blocks need less time

Cancel = Callable[[], object]
Spawn = Callable[[Coroutine[object, None, None]], Cancel]
"""Starts a coroutine that raises nothing, and returns a function that cancels it."""


def spawn_task(work: Coroutine[object, None, None]) -> Cancel:
    """A `Spawn` for asyncio. The task lives as long as the caller keeps the result."""
    return asyncio.create_task(work).cancel


class BlockChecks:
    """The checks of the blocks that are proposed for the next height.

    An abandoned check loses only its execution. Recovered senders and checked proofs stay with their transactions, so
    a later block with the same transactions takes less time.

    Args:
        now_ms: monotonic milliseconds.
        wake: called when `take_verdicts` has something new.
    """

    def __init__(
        self,
        ledger: Ledger,
        throttle: CodeThrottle,
        bugs: TransactionBugs,
        *,
        now_ms: Callable[[], int],
        recover_senders: RecoverSenders,
        check_ballots: CheckBallots,
        spawn: Spawn,
        wake: Callable[[], None],
    ) -> None:
        self._ledger = ledger
        self._throttle = throttle
        self._bugs = bugs
        self._now_ms = now_ms
        self._recover_senders = recover_senders
        self._check_ballots = check_ballots
        self._spawn = spawn
        self._wake = wake
        self._running: dict[bytes, Cancel] = {}  # by the block's hash
        self._verdicts: list[Validated] = []
        self._failure: Exception | None = None

    def begin(self, block: Block, *, fresh: bool) -> None:
        """Begin to check a block whose parent is the head. It is `fresh` unless a quorum has prepared or sealed it."""
        self.abandon(block.hash)
        self._running[block.hash] = self._spawn(self._judge(block, fresh))

    def abandon(self, block_hash: bytes) -> None:
        """Stop the check of this block, if there is one."""
        if (cancel := self._running.pop(block_hash, None)) is not None:
            cancel()

    def abandon_all(self) -> None:
        """Stop every check. Call this before the database changes, because the checks read from it."""
        for block_hash in list(self._running):
            self.abandon(block_hash)

    def take_verdicts(self) -> list[Validated]:
        """The verdicts since the last call. Raises the error of a check that failed through no fault of its block."""
        if self._failure is not None:
            raise self._failure
        verdicts, self._verdicts = self._verdicts, []
        for verdict in verdicts:
            self._running.pop(verdict.block_hash, None)
        return verdicts

    async def _judge(self, block: Block, fresh: bool) -> None:
        try:
            await self.execute(block, fresh=fresh)
        except PeerError as error:
            self._verdicts.append(refuse(block, str(error)))
        except Exception as error:  # not contained: the runtime's loop raises it, which ends the process
            self._failure = error
        else:
            self._verdicts.append(Validated(block.hash, valid=True))
        self._wake()

    async def execute(self, block: Block, batch: BlockBatch | None = None, *, fresh: bool = False) -> Executed:
        """Execute the block after the head, or after `batch`, unless its result is known.

        Raises PeerError if the block is invalid, or if it is `fresh` and meets a contained bug. Its transaction is not
        banned then: a dishonest proposer may have prepared the state in which an innocent one fails.
        """
        if (executed := self._ledger.executed(block.hash)) is not None:
            return executed
        check_body(block)  # a certificate covers only the header, so one peer could add a transaction that meets a bug
        await self._recover_senders(block.transactions)
        on_bug = self._bugs.contain if fresh else partial(_stop_at_bug, block)
        steps = (batch or self._ledger).execute_in_steps(block, on_bug)
        spent_ms = 0
        yield_at_ms = SLICE_MS
        while True:
            began_ms = self._now_ms()
            try:
                ballots = next(steps)
            except StopIteration as end:
                result: Executed = end.value
                break
            finally:
                spent_ms += self._now_ms() - began_ms
            if ballots is not None:
                try:
                    await self._check_ballots(ballots, None)
                except Exception as error:
                    steps.throw(error)  # the execution treats it as the transaction's own exception, and raises
            elif spent_ms >= yield_at_ms:
                yield_at_ms = spent_ms + SLICE_MS
                await asyncio.sleep(0)
        self._throttle.note_executed(block.transactions, self._ledger.state(), spent_ms)
        return result


def _stop_at_bug(block: Block, transaction: Transaction, error: Exception) -> NoReturn:
    """End the node, which can neither follow nor refuse a block that a quorum has executed."""
    if isinstance(error, MACHINE_FAULTS):
        raise error
    raise RuntimeError(
        f"a quorum has accepted block {block.number}, but its transaction 0x{transaction.hash.hex()} raises "
        f"{type(error).__name__} here: see docs/reference/alerts.md#psephosbugcontained"
    ) from error


def refuse(block: Block, reason: str) -> Validated:
    """Log why a proposed block is not valid, and return that verdict."""
    log.warning("proposed block %d 0x%s is not valid: %s", block.number, block.hash.hex(), reason)
    return Validated(block.hash, valid=False)
