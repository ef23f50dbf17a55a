"""Checks signed and secret ballots ahead of execution, in worker threads, once for each transaction."""

import asyncio
from contextlib import nullcontext
from functools import partial
from math import ceil

from chain.contracts.elections.proofs import SignedBallots, check_ballots
from chain.election.content import Paper
from chain.secret import edwards
from chain.secret.batch import FAST_SUM_BALLOTS_MIN
from serving.process.tasks import mark_retrieved
from serving.process.workers import compute

# A job of a worker thread takes about 0.1 s, and other work can run between jobs. The time of a secret ballot grows
# with its length, and that of a signed one does not. A ballot is never split.
BALLOTS_PER_JOB = 200
BYTES_PER_JOB = 340_000
MEMBER_CHECKS_MAX = 2  # checks at once for one validator or gateway; a gateway has two transactions in flight


class BallotChecks:
    """Checks secret ballots in threads. Marks each transaction that passes, so that it is not checked again."""

    def __init__(self) -> None:
        self._running: dict[tuple[bytes, str], asyncio.Task[None]] = {}  # by transaction and election's fingerprint
        self._queues: dict[bytes, asyncio.Semaphore] = {}

    async def check(self, found: SignedBallots, queue: bytes | None) -> None:
        """Check the ballots of one transaction. Raises InvalidTransaction. A check that has begun is always finished.

        `queue` is a member's address, b"" for all other senders together, or None to begin at once. A queue lets only
        a few checks into the threads, so a flood delays its own queue, but not a block or another member.
        """
        if queue is not None and queue not in self._queues:
            self._queues[queue] = asyncio.Semaphore(MEMBER_CHECKS_MAX if queue else 1)
        async with nullcontext() if queue is None else self._queues[queue]:
            if found.transaction.checked_for == found.election.fingerprint:
                return
            key = found.transaction.hash, found.election.fingerprint
            if key not in self._running:
                self._running[key] = asyncio.create_task(_check(found))
                self._running[key].add_done_callback(partial(self._on_check_done, key))
            await asyncio.shield(self._running[key])
            found.mark_checked()  # the check may have begun with another copy of the transaction

    def _on_check_done(self, key: tuple[bytes, str], task: asyncio.Task[None]) -> None:
        del self._running[key]
        mark_retrieved(task)


def _check_part(election: Paper, ballots: tuple[bytes, ...]) -> None:
    check_ballots(election, ballots)
    if election.form is not None and len(ballots) >= FAST_SUM_BALLOTS_MIN:
        edwards.is_available()  # compiles once (0.1 s); else the sum of these ballots would do that on the event loop


async def _check(found: SignedBallots) -> None:
    jobs = max(ceil(len(found.ballots) / BALLOTS_PER_JOB), ceil(sum(map(len, found.ballots)) / BYTES_PER_JOB))
    size = ceil(len(found.ballots) / jobs) if jobs else 1
    parts = [found.ballots[at : at + size] for at in range(0, len(found.ballots), size)]
    checks = [asyncio.create_task(compute(_check_part, found.election, part)) for part in parts]
    try:
        await asyncio.gather(*checks)
    finally:
        for check in checks:
            check.cancel()  # a refused transaction needs no further checks
    found.mark_checked()
