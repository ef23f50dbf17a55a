"""Gets transactions into blocks: assigns nonces, signs, sends to every validator, and resends when needed."""

import asyncio
import contextlib
import logging
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import heappop, heappush
from operator import attrgetter
from typing import Any, Protocol

from chain.domain import Domain
from chain.errors import NotAdmitted
from chain.finality import proposer, quorum
from chain.hexes import data
from chain.receipt import TransactionReceipt, decode_receipt
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction, usable_gas
from gateway.outbox.entry import Entry
from light.checking.proofs import FinalBlock, receipt_at
from light.checking.records import Location, Refusal
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool, Validator
from light.following.rpc_client import RequestTooLarge, RpcFailure, ValidatorRefusal, hex_int
from light.reading.reads import prove_account
from serving.network.link_estimate import SAMPLE_BYTES_MIN
from serving.process.tasks import call_later, cancel_and_wait, spawn, wait_at_most

log = logging.getLogger(__name__)

RESEND_S_MAX = 30.0
POST_BYTES_MAX = 4 << 20
POST_COUNT_MAX = 500
SIZE_LIMIT_S = 60.0  # how long the requests to a validator stay small after it has refused one as too large
REPEAT_BYTES_MAX = SAMPLE_BYTES_MIN  # before it sends more again, the sender asks what a validator still has
BUSY_PAUSE_S = 0.3
BUSY_GROWTH_MAX = 8
# After a request with several transactions, wait this long to collect transactions for the next request.
# Fewer, larger requests save CPU time.
LINGER_S = 0.01
LINGER_BUSY_S = 0.025  # the longer wait that applies if BUSY_COUNT or more transactions are in flight
BUSY_COUNT = 256
# A lone transaction is first sent only to the next proposer. The other validators get it after this delay.
BROADCAST_DELAY_S = 0.1
# with two blocks, that is far more than a lone transaction takes
STALLED_S = 5.0
STALLED_ROUND_TRIPS = 4
_TRANSIENT_CODES = (-32603, -32002, -32005, -32029)  # -32603: internal error; the others: a limit was exceeded
# How a closed network refuses a sender. That says nothing about the transaction: `set_exclusion` acts on the proof.
_NOT_AUTHORIZED = "sender account not authorized"
_NONCE = attrgetter("transaction.nonce")


@dataclass(eq=False, slots=True)
class PendingTransaction:
    """A transaction without nonce and signature. `data` is calldata for `to`, and encodes the records of `entries`."""

    to: bytes
    data: bytes
    gas_limit: int
    entries: list[Entry[Any]] = field(default_factory=list)
    attempts: int = 0


def empty_transfer(address: bytes, entries: Iterable[Entry[Any]] = ()) -> PendingTransaction:
    """A transfer of nothing from the account `address` to itself. It only takes a nonce, and causes a block."""
    return PendingTransaction(address, b"", 21_000, list(entries))


@dataclass(slots=True)
class Included:
    """A transaction that was found in a verified final block, as it was before and after signing."""

    pending: PendingTransaction
    transaction: Transaction
    block: FinalBlock
    position: int

    @property
    def location(self) -> Location:
        header = self.block.header
        return Location(header.number, header.hash, self.transaction.hash)

    @property
    def encoded_receipt(self) -> bytes:
        """The receipt's bytes in the block."""
        return self.block.receipts[self.position]

    @property
    def receipt(self) -> TransactionReceipt:
        """The receipt, decoded at each use."""
        return decode_receipt(self.encoded_receipt, is_certified=True)

    @property
    def gas_used(self) -> int:
        """Gas that this transaction alone used."""
        return receipt_at(self.block, self.position)[1]


@dataclass(eq=False, slots=True)
class _Sent:
    """A signed transaction that is not final."""

    pending: PendingTransaction
    transaction: Transaction
    signed_at: float
    text: str  # the transaction's JSON-RPC parameter, encoded once for all validators
    taken: bool = False  # whether a validator has accepted it
    is_too_large: bool = False  # whether a request with only this transaction was refused for its size
    refused: dict[Validator, str] = field(default_factory=dict)


class SendQueue:
    """The transactions to send to one validator, sorted by time, so that `due` need not search all of them."""

    def __init__(self, resend_s: float) -> None:
        """`resend_s`: seconds until a transaction is sent again for the first time."""
        self._resend_s = resend_s
        self._fresh: dict[_Sent, None] = {}  # transactions to send at once, in the order of signing
        # Maps each resend time to the (nonce, hash) pairs that are due then. Storing whole transactions here would keep
        # them in memory after they are final.
        self._again: dict[float, list[tuple[int, bytes]]] = {}
        self._times_s: list[float] = []  # the keys of `_again` as a heap; transactions sent in one request share a key
        self._intervals_s: dict[bytes, float] = {}  # the current back-off of each resent transaction, by hash
        self.posted_below = 0  # a transaction with a lower nonce counts as a repeat
        self.wake = asyncio.Event()  # set by `put`
        self._limit_bytes = 0  # see `limit_size`
        self._limited_until_s = -math.inf

    def limit_size(self, bytes_max: int, now_s: float) -> None:
        """For SIZE_LIMIT_S, let `due` return at most `bytes_max` bytes, but at least one transaction."""
        self._limit_bytes = bytes_max
        self._limited_until_s = now_s + SIZE_LIMIT_S

    def is_limited(self, now_s: float) -> bool:
        """Whether a limit of `limit_size` is in force."""
        return now_s < self._limited_until_s

    def put_back(self, portion: Iterable[_Sent]) -> None:
        """Return a batch that was not delivered to the queue. The lowest nonces go first."""
        self._fresh = dict.fromkeys(sorted((*portion, *self._fresh), key=_NONCE))

    def put(self, sent: _Sent) -> None:
        """Add a transaction to send."""
        self._fresh[sent] = None
        self.wake.set()

    def forget(self, sent: _Sent) -> None:
        """Drop a transaction that is no longer in flight."""
        self._fresh.pop(sent, None)
        if self._intervals_s:
            self._intervals_s.pop(sent.transaction.hash, None)

    def restart(self, in_flight: Iterable[_Sent]) -> None:
        """Send everything in flight again: the validator may have lost it."""
        self._fresh = dict.fromkeys(in_flight)
        self._again.clear()
        self._times_s.clear()
        self._intervals_s.clear()

    def due(self, in_flight: Mapping[int, _Sent], now_s: float, *, count_max: int, bytes_max: int) -> list[_Sent]:
        """Remove and return the next batch of due transactions, sorted by nonce.

        If any transaction is due, the batch has at least one, even if it exceeds `bytes_max`.
        After sending the batch, the caller must pass each transaction to `schedule_resend` or `put_back`, or else call
        `restart`.
        """
        while self._times_s and self._times_s[0] <= now_s:
            for nonce, hash_ in self._again.pop(heappop(self._times_s)):
                sent = in_flight.get(nonce)
                if sent is not None and sent.transaction.hash == hash_:
                    self._fresh[sent] = None
                    interval_s = self._intervals_s.get(hash_, self._resend_s)
                    self._intervals_s[hash_] = min(interval_s * 2, RESEND_S_MAX)
        if self.is_limited(now_s):
            bytes_max = min(bytes_max, self._limit_bytes)
        portion: list[_Sent] = []
        size = 0
        for sent in self._fresh:
            size += len(sent.transaction.raw)
            if portion and (size > bytes_max or len(portion) >= count_max):
                break
            portion.append(sent)
        for sent in portion:
            del self._fresh[sent]
        portion.sort(key=_NONCE)
        return portion

    def without_held(self, portion: list[_Sent], held_below: int, now_s: float) -> list[_Sent]:
        """Put off all repeats that the validator has, by their nonces. Returns the rest of `portion`."""
        below = min(held_below, self.posted_below)
        held = [sent for sent in (*portion, *self._fresh) if sent.transaction.nonce < below]
        for sent in held:
            self._fresh.pop(sent, None)
        self.schedule_resend(held, now_s)
        return [sent for sent in portion if sent.transaction.nonce >= below]

    def schedule_resend(self, group: Iterable[_Sent], now_s: float, pause_s: float | None = None) -> None:
        """Schedule a resend after each transaction's back-off; or after `pause_s`, which grows as that does."""
        for sent in group:
            transaction = sent.transaction
            interval_s = self._intervals_s.get(transaction.hash, self._resend_s)
            if pause_s is not None:
                interval_s = pause_s * min(interval_s / self._resend_s, BUSY_GROWTH_MAX)
            at_s = now_s + interval_s
            again = self._again.get(at_s)
            if again is None:
                again = self._again[at_s] = []
                heappush(self._times_s, at_s)
            again.append((transaction.nonce, transaction.hash))

    def next_s(self, now_s: float) -> float:
        """The time at which to send the next transaction, unless a new one is added earlier."""
        if self._fresh:
            return now_s
        return self._times_s[0] if self._times_s else now_s + 60


class Listener(Protocol):
    """Learns what has become of each pending transaction that carries records."""

    def on_included(self, included: Included) -> None: ...

    def on_refused(self, pending: PendingTransaction, refusal: Refusal) -> None: ...

    def on_sender_refused(self, pending: PendingTransaction, refusal: Refusal) -> None: ...


class Sender:
    """Signs and sends transactions, and manages the nonces of the gateway's account.

    Each `PendingTransaction` is reported exactly once to the listener, as either included or refused.
    If a transaction's outcome is unclear, it is signed again, so that no record waits forever. This is
    harmless, because the chain accepts each record only once.
    """

    def __init__(
        self,
        key: SigningKey,
        domain: Domain,
        pool: Pool,
        follower: Follower,
        *,
        resend_s: float,
        in_flight_max: int,
        in_flight_bytes_max: int,
    ) -> None:
        self._key = key
        self._domain = domain
        self._pool = pool
        self._follower = follower
        self._in_flight_max = in_flight_max
        self._bytes_max = in_flight_bytes_max
        self.address = key.address
        self._in_flight: dict[int, _Sent] = {}
        self._by_raw: dict[bytes, _Sent] = {}
        self._bytes = 0
        self._next_nonce: int | None = None  # None until the account's nonce has been read and proven
        self._floor = 0  # lower bound for the next nonce: our highest nonce seen in a block, plus 1
        self._holes: list[int] = []  # unused nonces below `_next_nonce`
        self._moved_at = 0.0  # when a transaction of ours was last seen in a block
        self._proposer_only: _Sent | None = None  # the transaction that only the next proposer has
        self._proposer: Validator | None = None  # the one that has it
        self._resync = asyncio.Event()
        self._resync_at_next_block = False
        self._queues = {validator: SendQueue(resend_s) for validator in pool.validators}
        self._tasks: list[asyncio.Task[None]] = []
        self.may_begin = asyncio.Event()  # if this is cleared before `start`, nothing is sent until it is set again
        self.may_begin.set()
        self.capacity_freed = asyncio.Event()  # set when a transaction is no longer in flight
        self.exclusion: Refusal | None = None  # why a closed network takes no transaction of this account, if proven
        self.foreign_nonce = -1  # the highest nonce that surely went to a transaction which this process did not sign
        self.foreign_nonce_rose = asyncio.Event()
        self._unseen_below = 0  # our transactions with lower nonces may be in skipped blocks

    def start(self, listener: Listener) -> None:
        self._listener = listener
        self._resync.set()
        self._tasks = [spawn(self._push(validator), forever=True) for validator in self._pool.validators]
        self._tasks.append(spawn(self._resync_nonces(), forever=True))

    async def stop(self) -> None:
        await cancel_and_wait(*self._tasks)

    @property
    def has_capacity(self) -> bool:
        """Whether another transaction may be sent now."""
        count = len(self._in_flight)
        return self._next_nonce is not None and count < self._in_flight_max and self._bytes < self._bytes_max

    @property
    def gas_max(self) -> int:
        """The most gas that one transaction can use in a block of this network."""
        return usable_gas(self._follower.head.header.gas_limit)

    @property
    def in_flight_count(self) -> int:
        return len(self._in_flight)

    def oldest_age_s(self) -> float:
        """How long the oldest transaction has waited to become final."""
        oldest = next(iter(self._in_flight.values()), None)  # the dict keeps the order of signing
        return 0.0 if oldest is None else asyncio.get_running_loop().time() - oldest.signed_at

    @property
    def stalled(self) -> bool:
        """Whether the oldest transaction has waited far longer than links and block time explain, and none is final."""
        unmoved_s = asyncio.get_running_loop().time() - self._moved_at
        if unmoved_s <= STALLED_S or not self._in_flight:  # called for each record: the slower test is last
            return False
        pool = self._pool
        waited_s = min(unmoved_s, self.oldest_age_s())
        blocks_s = 2 * (pool.block_time_s + pool.block_s)
        return waited_s > STALLED_S + blocks_s + STALLED_ROUND_TRIPS * pool.own_round_trip_s

    @property
    def is_oversized(self) -> bool:
        """Whether no validator has taken the first transaction in flight, and one has refused it for its size."""
        first = self._in_flight.get(min(self._in_flight, default=-1))
        return first is not None and first.is_too_large and not first.taken

    def submit(self, pending: PendingTransaction) -> None:
        """Sign a transaction with the next nonce, and send it to every validator. Call this only if `has_capacity`.

        If no other transaction is in flight, the new transaction is first sent only to the next proposer.
        The other validators get it after BROADCAST_DELAY_S.
        """
        if self._next_nonce is None:
            raise RuntimeError("the account's nonce is not known yet")
        if self._holes:
            nonce = heappop(self._holes)
        else:
            nonce = self._next_nonce
            self._next_nonce += 1
        transaction = sign_transaction(
            self._key,
            chain_id=self._domain.chain_id,
            nonce=nonce,
            to=pending.to,
            gas_limit=pending.gas_limit,
            data=pending.data,
        )
        sent = _Sent(pending, transaction, asyncio.get_running_loop().time(), "0x" + transaction.raw.hex())
        self._in_flight[nonce] = sent
        self._by_raw[transaction.raw] = sent
        self._bytes += len(transaction.raw)
        first = self._next_proposer() if len(self._in_flight) == 1 else None
        if first is None:
            self._broadcast(sent)
        else:
            self._proposer_only = sent
            self._proposer = first
            self._queues[first].put(sent)
            call_later(BROADCAST_DELAY_S, lambda: self._broadcast_lone(sent))

    def offer(self, pending: PendingTransaction) -> None:
        """Submit a transaction without records, if there is room and no equal one is in flight. Nobody hears of it."""
        is_in_flight = any(sent.pending.data == pending.data for sent in self._in_flight.values())
        if self.has_capacity and self.exclusion is None and not is_in_flight:
            self.submit(pending)

    def _broadcast(self, sent: _Sent, but_to: Validator | None = None) -> None:
        for validator, queue in self._queues.items():
            if validator is not but_to:
                queue.put(sent)

    def _broadcast_lone(self, sent: _Sent) -> None:
        """Broadcast a transaction that was sent only to the proposer, if it is still in flight."""
        if self._proposer_only is sent:
            self._proposer_only = None
            self._broadcast(sent, self._proposer)

    def _next_proposer(self) -> Validator | None:
        """The proposer of the next block; None if it is unreachable."""
        head = self._follower.head
        turn = proposer(head.validators, head.header.number + 1, 0)
        return next(
            (validator for validator in self._pool.validators if validator.reachable and validator.address == turn),
            None,
        )

    @property
    def wants_blocks(self) -> bool:
        """Whether `on_block` needs to see the next block."""
        return bool(self._in_flight) or self._resync_at_next_block

    def on_block(self, block: FinalBlock) -> None:
        """Call `on_included` for each in-flight transaction that is in this verified block."""
        now = asyncio.get_running_loop().time()
        for position, raw in enumerate(block.transactions):
            sent = self._by_raw.get(raw)
            if sent is None:
                continue
            self._forget(sent)
            self._moved_at = now
            self._floor = max(self._floor, sent.transaction.nonce + 1)
            if sent.pending.entries:
                self._listener.on_included(Included(sent.pending, sent.transaction, block, position))
        if self._proposer_only is not None:  # the proposer's turn is over, and its block lacks the transaction
            self._broadcast_lone(self._proposer_only)
        if self._resync_at_next_block:
            self._resync_at_next_block = False
            self._resync.set()

    def set_exclusion(self, exclusion: Refusal | None) -> None:
        """Note the proof that a closed network excludes this account, or with None that it does not.

        While it is excluded, no block can include its transactions, whatever a mempool says of them. So all are handed
        back to the listener, and their nonces are free again.
        """
        self.exclusion = exclusion
        if exclusion is None:
            return
        self._unseen_below = self._next_nonce or 0  # a mempool may keep some until the account is voted in again
        for sent in list(self._in_flight.values()):
            self._forget(sent)
            heappush(self._holes, sent.transaction.nonce)
            if sent.pending.entries:
                self._listener.on_sender_refused(sent.pending, exclusion)

    def on_jump(self) -> None:
        """Re-check the in-flight transactions after the follower skipped blocks, which may contain some of them."""
        self._unseen_below = self._next_nonce or 0
        self._resync.set()

    def _forget(self, sent: _Sent) -> None:
        del self._in_flight[sent.transaction.nonce]
        del self._by_raw[sent.transaction.raw]
        self._bytes -= len(sent.transaction.raw)
        if self._proposer_only is sent:
            self._proposer_only = None
        for queue in self._queues.values():
            queue.forget(sent)
        self.capacity_freed.set()

    async def _resync_nonces(self) -> None:
        """On `_resync` or a stall, read the account's proven nonce, and re-sign transactions whose nonces are taken."""
        await self.may_begin.wait()
        while True:
            await wait_at_most(STALLED_S, self._resync.wait())
            if not self._resync.is_set() and self.oldest_age_s() <= STALLED_S:
                continue
            self._resync.clear()
            try:
                nonce = await self._final_nonce()
            except NoValidator as error:
                log.debug("the account's nonce cannot be read: %s", error)
                self._resync.set()
            else:
                self._apply_nonce(nonce)
            await asyncio.sleep(BUSY_PAUSE_S)

    async def _final_nonce(self) -> int:
        account, _ = await prove_account(self._pool, self._follower.head.header, self._key.address)
        return account.nonce

    def _apply_nonce(self, nonce: int) -> None:
        """Re-sign in-flight transactions whose nonces are below `nonce`, since the chain takes each nonce only once."""
        nonce = max(nonce, self._floor)  # `nonce` may be stale: newer blocks may have used more nonces
        dead = [sent for sent in self._in_flight.values() if sent.transaction.nonce < nonce]
        for sent in dead:
            self._forget(sent)
        lost = nonce - 1 if nonce > (self._next_nonce or 0) else max(map(_NONCE, dead), default=-1)
        if lost >= self._unseen_below and lost > self.foreign_nonce:
            self.foreign_nonce = lost
            self.foreign_nonce_rose.set()
        first = self._next_nonce is None
        self._next_nonce = max(nonce, max(self._in_flight, default=nonce - 1) + 1)
        self._holes = [hole for hole in range(nonce, self._next_nonce) if hole not in self._in_flight]
        if dead:
            log.info("re-signing %d transactions, starting at nonce %d", len(dead), nonce)
        for sent in dead:
            self.submit(sent.pending)
        self._fill_holes()
        if first:
            self.capacity_freed.set()

    def _fill_holes(self) -> None:
        """Send an empty transfer to this account for each unused nonce, because a gap blocks later transactions."""
        while self._holes:
            self.submit(empty_transfer(self._key.address))

    async def _push(self, validator: Validator) -> None:
        """Send and resend all in-flight transactions to one validator, until cancelled."""
        queue = self._queues[validator]
        link = validator.link
        loop = asyncio.get_running_loop()
        while True:
            # A validator that has lost blocks would keep a transaction until its nonce is reached again. It would then
            # run among the records that are delivered anew, and a `close` could overtake its ballots.
            if not validator.reachable or validator.lacks or not self._pool.verdict.may_confirm():
                queue.restart(self._in_flight.values())
                await self._pool.changed()
                continue
            now = loop.time()
            bytes_max = link.up.bytes_in(link.portion_s, 2 * POST_BYTES_MAX) // 2  # a byte takes two hex digits
            due = queue.due(self._in_flight, now, count_max=POST_COUNT_MAX, bytes_max=bytes_max)
            if not due:
                queue.wake.clear()
                await wait_at_most(max(queue.next_s(now) - now, 0.01), queue.wake.wait())
                continue
            height = self._follower.head.header.number
            try:
                due = await self._still_needed(validator, due)
                calls = [("eth_sendRawTransaction", (sent.text,)) for sent in due]
                responses = await self._pool.batch(validator, calls)
            except RequestTooLarge as failure:
                self._note_too_large(validator, due, failure)
                await asyncio.sleep(BUSY_PAUSE_S)
                continue
            except Exception as failure:
                if isinstance(failure, RpcFailure):
                    log.debug("%s: %s", validator.node.node_id, failure)
                else:  # our own bug, but an odd response may trigger it, and one validator must not end this process
                    log.exception("internal error while sending to %s", validator.node.node_id)
                queue.restart(self._in_flight.values())
                await asyncio.sleep(BUSY_PAUSE_S)
                continue
            if without_room := self._note_responses(validator, due, responses):
                # Only a block makes room. Later nonces wait too: they would fill that room, although they cannot run.
                queue.put_back(without_room)
                await asyncio.sleep(BUSY_PAUSE_S)
                await self._follower.wait_for(height + 1, BUSY_PAUSE_S * BUSY_GROWTH_MAX)
            elif len(due) > 1:
                await asyncio.sleep(LINGER_S if len(self._in_flight) < BUSY_COUNT else LINGER_BUSY_S)

    def _note_too_large(self, validator: Validator, due: Sequence[_Sent], failure: RequestTooLarge) -> None:
        """Halve the requests to a validator that has refused one for its size, by its own limits or a proxy's.

        A transaction that is too large even alone is sent again after its back-off, since an operator can raise the
        limit. Meanwhile, the other validators may take the transaction.
        """
        queue = self._queues[validator]
        now = asyncio.get_running_loop().time()
        waiting = [sent for sent in due if self._in_flight.get(sent.transaction.nonce) is sent]
        if len(due) == 1:
            outlook = "It had one transaction, which waits: raise the limit, or lower `batch.bytes_max` and restart"
            is_news = not due[0].is_too_large
            due[0].is_too_large = True
            queue.schedule_resend(waiting, now)
        else:
            outlook = "Smaller requests follow"
            is_news = not queue.is_limited(now)
            queue.limit_size(sum(len(sent.transaction.raw) for sent in due) // 2, now)
            queue.put_back(waiting)
        if is_news:
            log.warning("%s, or a proxy before it, %s. %s", validator.node.node_id, failure, outlook)

    async def _still_needed(self, validator: Validator, due: list[_Sent]) -> list[_Sent]:
        """Leave out large repeats of what the validator has, in its mempool or in a block. Raises RpcFailure."""
        queue = self._queues[validator]
        repeats = [sent.transaction.raw for sent in due if sent.transaction.nonce < queue.posted_below]
        if sum(map(len, repeats)) > REPEAT_BYTES_MAX:
            with contextlib.suppress(ValidatorRefusal):
                told = await self._pool.call(validator, "eth_getTransactionCount", (data(self.address), "pending"))
                due = queue.without_held(due, hex_int(told), asyncio.get_running_loop().time())
            if validator.lacks or not self._pool.verdict.may_confirm():
                raise RpcFailure("may have lost blocks meanwhile")
        if due:
            queue.posted_below = max(queue.posted_below, due[-1].transaction.nonce + 1)
        return due

    def _note_responses(self, validator: Validator, due: Sequence[_Sent], responses: Sequence[object]) -> list[_Sent]:
        """Schedule what follows from each response. Returns the transactions for which the mempool had no room."""
        without_room: list[_Sent] = []
        now = asyncio.get_running_loop().time()
        again: list[_Sent] = []
        for sent, response in zip(due, responses, strict=True):
            known = isinstance(response, ValidatorRefusal) and response.not_admitted is NotAdmitted.ALREADY_KNOWN
            refusal = response if isinstance(response, ValidatorRefusal) and not known else None
            if refusal is None and not sent.taken:
                sent.taken = True
                for entry in sent.pending.entries:
                    entry.taken_by = entry.taken_by or validator.node.node_id
            if self._in_flight.get(sent.transaction.nonce) is not sent:
                continue  # the transaction has become final, or was given up
            if refusal is None:
                again.append(sent)
            elif refusal.not_admitted is NotAdmitted.POOL_FULL:
                without_room.append(sent)
            else:
                self._note_refusal(validator, sent, refusal, now)
        self._queues[validator].schedule_resend(again, now)
        return without_room

    def _note_refusal(self, validator: Validator, sent: _Sent, refusal: ValidatorRefusal, now: float) -> None:
        pause_s: float | None = None
        reason = refusal.not_admitted
        if reason is NotAdmitted.NONCE_TOO_LOW:
            self._resync.set()  # the nonce was already used, in a block that we have not seen yet
        elif reason is NotAdmitted.UNDERPRICED:
            # The validator still holds another transaction with this nonce, which we sent before a restart.
            self._resync_at_next_block = True
        elif refusal.code in _TRANSIENT_CODES or reason is NotAdmitted.NONCE_TOO_HIGH:
            pause_s = BUSY_PAUSE_S
        elif not refusal.message.startswith(_NOT_AUTHORIZED):
            sent.refused[validator] = refusal.message
            if len(sent.refused) >= quorum(self._pool.set_size):
                self._refuse(sent, refusal.message)
                return
        self._queues[validator].schedule_resend((sent,), now, pause_s)

    def _refuse(self, sent: _Sent, words: str) -> None:
        self._forget(sent)
        heappush(self._holes, sent.transaction.nonce)
        # Later nonces have waited for this one, and their back-offs have grown. Only a resend shows their own refusals.
        for queue in self._queues.values():
            queue.restart(self._in_flight.values())
            queue.wake.set()
        if sent.pending.entries:
            self._listener.on_refused(sent.pending, Refusal.unnamed(words))
        # A refused empty transfer would only be refused again at once. `_resync_nonces` fills its hole later.
        if sent.pending.data and max(self._in_flight, default=-1) > sent.transaction.nonce:
            self._fill_holes()
