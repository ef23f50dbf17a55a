"""Checks the proofs of secret ballots ahead of execution, in worker threads, once for each transaction."""

import asyncio
from collections.abc import Sequence
from functools import partial
from math import ceil

from chain.contracts.ballotproofs import SecretBallots, check_ballots, unchecked_ballots
from chain.domain import Domain
from chain.errors import InvalidTransaction
from chain.state import State
from chain.transaction import Transaction
from serving.workers import compute

# Ballots per job of a worker thread. A job takes about 0.1 s, and other work can run between jobs.
BALLOTS_PER_JOB = 200


class BallotChecks:
    """Checks secret ballots in threads. Marks each transaction that passes, so that it is not checked again."""

    def __init__(self, domain: Domain) -> None:
        self._domain = domain
        self._running: dict[bytes, asyncio.Task[None]] = {}  # checks under way, by the transaction's hash

    async def check(self, transactions: Sequence[Transaction], state: State) -> dict[bytes, InvalidTransaction]:
        """Check all unchecked ballots against the elections in `state`. Returns the refusals by transaction hash.

        Recover the senders before calling this method. A transaction whose sender is unknown, for example because its
        signature is invalid, is skipped.
        """
        waiting = []
        for transaction in transactions:
            task = self._running.get(transaction.hash)
            if task is None and transaction.is_sender_known:
                found = unchecked_ballots(state, self._domain, transaction)
                if found is not None:
                    task = self._start_check(transaction, found)
            if task is not None:
                waiting.append((transaction.hash, task))
        refusals = {}
        for hash_, task in waiting:
            try:
                await asyncio.shield(task)
            except InvalidTransaction as refusal:
                refusals[hash_] = refusal
        return refusals

    def _start_check(self, transaction: Transaction, found: SecretBallots) -> asyncio.Task[None]:
        task = self._running[transaction.hash] = asyncio.create_task(_check(transaction, found))
        task.add_done_callback(partial(self._on_check_done, transaction.hash))
        return task

    def _on_check_done(self, hash_: bytes, task: asyncio.Task[None]) -> None:
        del self._running[hash_]
        if not task.cancelled():
            task.exception()  # stops asyncio from logging the error if no caller awaits the task any more


async def _check(transaction: Transaction, found: SecretBallots) -> None:
    size = ceil(len(found.ballots) / ceil(len(found.ballots) / BALLOTS_PER_JOB)) if found.ballots else 1
    parts = [found.ballots[at : at + size] for at in range(0, len(found.ballots), size)]
    checks = [asyncio.create_task(compute(check_ballots, found.election, part)) for part in parts]
    try:
        await asyncio.gather(*checks)
    finally:
        for check in checks:
            check.cancel()  # a refused transaction needs no further checks
    transaction.checked_for = found.election.fingerprint
