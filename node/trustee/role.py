"""Runs a node's trustee: plans after each block, stores the secrets, sends the transactions, and runs the slow jobs."""

import asyncio
import logging
import threading
import time
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import TypeVar

from chain.contracts.addresses import ELECTIONS, TRUSTEES
from chain.contracts.trustees import key_in_force, newest, read_ceremony
from chain.errors import InvalidTransaction
from chain.receipt import TransactionReceipt
from chain.signing import SigningKey
from chain.state import Reader, State
from chain.transaction import intrinsic_gas_of, sign_transaction, usable_gas
from node.consensus.link_quality import Link
from node.mempool.pool import Mempool
from node.storage.ledger import Ledger
from node.trustee.concerns import HELD_BY_FORK, NO_SECRETS
from node.trustee.duties import Duty
from node.trustee.planner import RETRY_AFTER_S, Job, Planner, elections_in, has_only_records
from node.trustee.secretsfile import read_trustee_secrets, write_trustee_secrets
from serving.disk.keyfiles import random_scalar
from serving.monitoring.conditions import Condition
from serving.process.tasks import BackgroundTasks, call_later, in_thread, wait_at_most

log = logging.getLogger(__name__)

# Jobs run in three lanes: for elections of up to these sizes, and for larger ones. So none waits for a much larger one.
LANE_SIZES = (200, 2_000)
HELD_POLL_S = 1.0  # how often to check whether the node has caught up, or a pending transaction was dropped
Submit = Callable[[Sequence[bytes]], Awaitable[list[bytes | InvalidTransaction]]]
T = TypeVar("T")


class Trustee:
    """Carries out what the `Planner` decides. All reading and computing happens off the event loop."""

    def __init__(
        self,
        path: Path,
        key: SigningKey,
        ledger: Ledger,
        mempool: Mempool,
        submit: Submit,
        is_behind: Callable[[], bool],
        link: Callable[[], Link] = Link,
        has_fork: Callable[[], bool] = lambda: False,
    ) -> None:
        """Load the trustee's secrets from `path`.

        `submit` sends raw transactions to the mempool. `is_behind` says whether the node is still catching up.
        `link` tells the figures of the links to a quorum. `has_fork` says whether the node has an open fork. The
        trustee then decrypts nothing: the other side may lack one ballot, which the two counts together would reveal.

        Raises SecretError.
        """
        self._path = path
        self._is_behind = is_behind
        self._has_fork = has_fork
        self._key = key
        self._ledger = ledger
        self._mempool = mempool
        self._submit = submit
        self._kept = read_trustee_secrets(path)
        self._planner = Planner(key.address, random_scalar, link)
        self._reader = _ClosingReader(ledger)
        # The smallest election goes first, and then the oldest, so that few are half done, and in memory, at a time.
        self._lanes: list[asyncio.PriorityQueue[Job]] = [asyncio.PriorityQueue() for _ in range(len(LANE_SIZES) + 1)]
        self._changed: set[int] = set()  # these two collect the planner's next arguments
        self._ended: set[int] = set()
        self._woken = asyncio.Event()
        self._timestamp = ledger.head.timestamp

    @property
    def conditions(self) -> tuple[Condition, ...]:
        """The reasons why this trustee cannot count. Each has been logged, by the planner or with its fork."""
        held = (HELD_BY_FORK,) if self._has_fork() and self._kept.shares else ()
        return (*held, *self._planner.conditions)

    def head_advanced(self, receipts: Sequence[TransactionReceipt]) -> None:
        """Plan again, since a block with these receipts is final. Must be called for every block."""
        self._changed.update(elections_in(receipts))
        before, self._timestamp = self._timestamp, self._ledger.head.timestamp
        if before != self._timestamp or not has_only_records(receipts):  # else no duty can have become due
            self._woken.set()

    async def run(self) -> None:
        """Work until cancelled. Failures are retried, since a trustee's error must not stop the whole node."""
        tasks = BackgroundTasks()
        for lane in self._lanes:
            tasks.spawn(self._run_jobs(lane), forever=True)
        try:
            while True:
                self._woken.clear()
                try:
                    wait_s = await self._work()
                except Exception:
                    log.exception("the trustee failed, and will try again in %.0f s", RETRY_AFTER_S)
                    await asyncio.sleep(RETRY_AFTER_S)
                else:
                    await wait_at_most(wait_s, self._woken.wait())
        finally:
            self._reader.close()
            await tasks.stop()

    async def _work(self) -> float | None:
        """Make a plan and carry it out. Returns the seconds until the next one is due; None to wait for an event."""
        state = self._ledger.state()
        head = self._ledger.head
        nonce = state.nonce(self._key.address)
        # The outcome of a pending transaction may change the next duty.
        if self._is_behind() or self._mempool.pending_nonce(self._key.address, nonce) > nonce:
            return HELD_POLL_S
        changed, ended, self._changed, self._ended = self._changed, self._ended, set(), set()
        may_count = not self._has_fork()
        plan_next = partial(
            self._planner.plan, now_s=time.monotonic(), changed=changed, ended=ended, may_count=may_count
        )
        plan = await in_thread(plan_next, state, head.timestamp, self._kept)
        for job in plan.jobs:
            self._lanes[bisect_left(LANE_SIZES, job.size)].put_nowait(job)
        if plan.kept != self._kept:
            await in_thread(write_trustee_secrets, self._path, plan.kept)
            self._kept = plan.kept
        await self._send(plan.duties, nonce)
        deadline_s = self._planner.deadline_s
        return None if deadline_s is None else max(0.0, deadline_s - time.monotonic())

    async def _send(self, duties: Sequence[Duty], nonce: int) -> None:
        if self._has_fork():  # it may have been noticed while the plan was made or saved
            duties = [duty for duty in duties if duty.to != ELECTIONS]
        most = usable_gas(self._ledger.head.gas_limit)
        sent = [duty for duty in duties if duty.to]
        raws = [
            sign_transaction(
                self._key,
                chain_id=self._ledger.domain.chain_id,
                nonce=nonce + place,
                to=duty.to,
                gas_limit=most if duty.gas is None else min(most, intrinsic_gas_of(duty.data) + duty.gas),
                data=duty.data,
            ).raw
            for place, duty in enumerate(sent)
        ]
        outcomes = iter(await self._submit(raws) if raws else ())
        for duty in duties:
            if duty.to and isinstance(outcome := next(outcomes), InvalidTransaction):
                log.warning("the trustee %s, but its transaction was refused: %s", duty.description, outcome)
            else:
                log.info("the trustee %s", duty.description)

    async def _run_jobs(self, lane: asyncio.PriorityQueue[Job]) -> None:
        while True:
            job = await lane.get()
            try:
                await _in_daemon_thread(partial(job.work, State(self._reader, self._ledger.head.state_root)))
            except Exception:
                log.exception("the trustee failed at election %d, and will try again in %.0f s", job.id, RETRY_AFTER_S)
                call_later(RETRY_AFTER_S, partial(self._job_ended, job.id))
            else:
                self._job_ended(job.id)

    def _job_ended(self, id_: int) -> None:
        self._ended.add(id_)
        self._woken.set()


class AbsentTrustee:
    """Stands in on a node whose configuration names no secrets. It only says so if the node is one of the trustees."""

    def __init__(self, address: bytes, ledger: Ledger) -> None:
        self._address = address
        self._ledger = ledger
        self._look()

    def head_advanced(self, receipts: Sequence[TransactionReceipt]) -> None:
        """Look again if the block with these receipts may have begun or ended a ceremony."""
        if any(receipt.event_logs and receipt.event_logs[0].address == TRUSTEES for receipt in receipts):
            self._look()

    def _look(self) -> None:
        state = self._ledger.state()
        ceremonies = (read_ceremony(state, number) for number in (key_in_force(state), newest(state)))
        is_member = any(one is not None and self._address in one.members for one in ceremonies)
        self.conditions = (NO_SECRETS,) if is_member else ()
        for condition in self.conditions:
            log.warning("%s", condition.message)


class _ClosingReader:
    """Lets threads read the database until `close`. A thread that runs on after that can no longer touch it."""

    def __init__(self, reader: Reader) -> None:
        self._reader: Reader | None = reader
        self._lock = threading.Lock()

    def get(self, key: bytes) -> bytes | None:
        with self._lock:
            if self._reader is None:
                raise asyncio.CancelledError
            return self._reader.get(key)

    def close(self) -> None:
        with self._lock:
            self._reader = None


async def _in_daemon_thread(function: Callable[[], T]) -> T:
    """Like `in_thread`, but a node that stops does not wait for the thread: a shuffle takes many seconds."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="trustee", daemon=True).start()
    return await asyncio.wrap_future(future)
