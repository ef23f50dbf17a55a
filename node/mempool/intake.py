"""Adds raw transactions to the mempool. A cache avoids decoding a transaction or recovering its sender twice."""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Sequence

from chain.block import Header
from chain.contracts.elections.proofs import SignedBallots, unchecked_ballots
from chain.errors import InvalidTransaction, NotAdmitted, PeerError
from chain.state import State
from chain.transaction import Transaction, decode_transaction, usable_gas
from node.mempool.bugs import TransactionBugs
from node.mempool.pool import Mempool
from node.storage.ledger import Ledger
from serving.admission.fairness import Budget, FairLock, FairQueue
from serving.admission.pacing import PAUSE_PASSES, SMALL_BATCH_MAX, Pace, Turn, Turns
from serving.process.tasks import call_later

SMALL_SLICE_S = 0.0001  # time budget for small batches per event loop pass; kept low so consensus is not delayed
# While transactions from members (validators and gateways) are pending, checking other senders' signatures may use only
# this fraction of a core. Executing and storing those transactions then takes about twice as long as checking them.
SHARE_BESIDE_MEMBERS = 0.05
COUNT_MAX = 65_536  # maximum number of cached transactions; more than the mempool holds by default
BYTES_MAX = 12 << 20  # maximum raw size of the cached transactions; their decoded form doubles the memory use
# The state object caches every sender's account. To limit its memory, it is replaced after this many transactions.
STATE_USES_MAX = 65_536
# Call data is cheap to decode, but other fields are not: the access lists of one request could take seconds. After this
# many bytes of those fields, a submission queues for a later pass of the event loop.
STRUCTURE_BYTES_AT_ONCE = 256 << 10


class SenderRecovery:
    """Recovers senders from signatures in advance. An invalid signature raises an error only when `sender` is read."""

    def __init__(
        self,
        has_member_transactions: Callable[[], bool] = lambda: False,
        is_pending_from_member: Callable[[Transaction], bool] = lambda transaction: False,
    ) -> None:
        """The two callbacks give priority to members, that is, to validators and gateways.

        `has_member_transactions` says whether any member's transaction is pending. If so, other senders get less
        CPU time.

        `is_pending_from_member` says whether a transaction was sent by a member and is not final yet. It is called
        only with transactions whose sender is known.
        """
        self._turns = Turns(Budget(SHARE_BESIDE_MEMBERS, 0.0, has_member_transactions))
        self._member_turns = Turns()
        self._small: FairQueue[tuple[Sequence[Transaction], asyncio.Future[None]]] = FairQueue()
        self._small_s = 0.0  # time spent on small batches in this pass of the event loop
        self._is_pending_from_member = is_pending_from_member

    async def of_block(self, transactions: Sequence[Transaction]) -> None:
        """Recover the senders of a proposed or fetched block. This work does not queue behind other recoveries."""
        await _recover(transactions, Pace())

    async def of_submitted(self, transactions: Sequence[Transaction]) -> None:
        """Recover the senders of submitted transactions. Works in short time slices, so as not to delay blocks."""
        unknown = [transaction for transaction in transactions if not transaction.is_sender_known]
        if not unknown:
            return
        if len(unknown) <= SMALL_BATCH_MAX:
            await self._schedule_small(unknown)
            return
        rest = iter(unknown)
        if self._is_from_member(next(rest)):  # a gateway's transactions must not wait behind those of non-members
            async with self._member_turns.take() as turn:
                for transaction in rest:
                    if not self._is_from_member(transaction):
                        break
                    await turn.yield_to_loop()
                else:
                    return
        async with self._turns.take() as turn:
            await _recover(rest, turn)

    def _is_from_member(self, transaction: Transaction) -> bool:
        _learn_sender(transaction)
        return transaction.is_sender_known and self._is_pending_from_member(transaction)

    async def _schedule_small(self, transactions: Sequence[Transaction]) -> None:
        """Recover the senders of a small batch. Defer the work if this pass of the event loop has no time left."""
        if not self._small and self._small_s < SMALL_SLICE_S:
            self._recover_small(transactions)
            return
        if not self._small:
            call_later(0, self._recover_queued)
        done = asyncio.get_running_loop().create_future()
        self._small.put((transactions, done))
        await done

    def _recover_small(self, transactions: Sequence[Transaction]) -> None:
        began_s = time.monotonic()
        for transaction in transactions:
            _learn_sender(transaction)
        self._small_s += time.monotonic() - began_s

    def _recover_queued(self) -> None:
        """Spend about SMALL_SLICE_S on queued batches. Any remaining batches wait for the event loop's next pass."""
        self._small_s = 0.0
        while self._small and self._small_s < SMALL_SLICE_S:
            transactions, done = self._small.take()
            if not done.done():  # the caller still waits
                self._recover_small(transactions)
                done.set_result(None)
        if self._small:
            call_later(0, self._recover_queued)


async def _recover(transactions: Iterable[Transaction], pace: Pace | Turn) -> None:
    for transaction in transactions:
        if not transaction.is_sender_known:
            _learn_sender(transaction)
            await pace.yield_to_loop()


def _learn_sender(transaction: Transaction) -> None:
    try:
        _ = transaction.sender
    except InvalidTransaction:  # faster than `contextlib.suppress` by 0.5 µs
        return  # the next read of `sender` raises the error again


class KnownTransactions:
    """A cache of decoded transactions, keyed by their raw bytes. The oldest entries are evicted first.

    The same transaction may arrive from a client, by gossip, in a proposal and in a fetched block. A cache lookup costs
    0.2 µs; decoding the transaction and recovering its sender again would cost 50 µs.
    """

    def __init__(self, *, count_max: int = COUNT_MAX, bytes_max: int = BYTES_MAX) -> None:
        """Keep at most `count_max` transactions and `bytes_max` raw bytes. The newest transaction is never evicted."""
        self._count_max = count_max
        self._bytes_max = bytes_max
        self._by_raw: OrderedDict[bytes, Transaction] = OrderedDict()
        self._bytes_count = 0

    def __len__(self) -> int:
        return len(self._by_raw)

    def decode(self, raw: bytes) -> Transaction:
        """Decode a transaction, or return it from the cache. Raises the same errors as `decode_transaction`."""
        known = self._by_raw.get(raw)
        if known is not None:
            return known
        transaction = decode_transaction(raw)
        self._by_raw[raw] = transaction
        self._bytes_count += len(raw)
        while len(self._by_raw) > 1 and (len(self._by_raw) > self._count_max or self._bytes_count > self._bytes_max):
            oldest, _ = self._by_raw.popitem(last=False)
            self._bytes_count -= len(oldest)
        return transaction


def _without_frames(refusal: InvalidTransaction) -> InvalidTransaction:
    """Drop a refusal's tracebacks, which would keep its whole submission in memory until a garbage collection."""
    refusal.__context__ = None
    return refusal.with_traceback(None)


class GarbledTransaction(PeerError):
    """A peer passed on bytes that no honest node accepts."""


RecoverSenders = Callable[[Sequence[Transaction]], Awaitable[None]]
CheckBallots = Callable[[SignedBallots, bytes | None], Awaitable[None]]  # see `BallotChecks.check`


async def check_no_ballots(_found: SignedBallots, _queue: bytes | None) -> None:
    """A `CheckBallots` that refuses nothing. Secret ballots are still checked when their transactions are executed."""


class Intake:
    """Decodes, checks and adds transactions.

    `known` is shared with all other sources of transactions, so that each transaction is decoded only once and its
    sender is recovered only once.

    Args:
        recover_senders: recovers the senders of all transactions with a valid signature, and raises nothing.
        on_added: called with each batch that entered the mempool, in order. Its second argument is True if a client
            sent the batch, and False if a peer did.
        check_ballots: checks the secret ballots of a transaction before execution; raises InvalidTransaction.
    """

    def __init__(
        self,
        ledger: Ledger,
        mempool: Mempool,
        bugs: TransactionBugs,
        recover_senders: RecoverSenders,
        on_added: Callable[[list[Transaction], bool], None],
        check_ballots: CheckBallots = check_no_ballots,
    ) -> None:
        self._ledger = ledger
        self._mempool = mempool
        self._bugs = bugs
        self.known = KnownTransactions()
        self._decoding = FairLock()
        self._recover_senders = recover_senders
        self._check_ballots = check_ballots
        self._on_added = on_added
        self._state_header: Header | None = None
        self._state: State = ledger.state()
        self._state_uses = 0

    def state(self) -> State:
        """Return the head block's state.

        The state object caches what it reads, so it is replaced when the head changes and after STATE_USES_MAX uses.
        """
        if self._state_header is not self._ledger.head or self._state_uses > STATE_USES_MAX:
            self._state_header = self._ledger.head
            self._state = self._ledger.state()
            self._state_uses = 0
        return self._state

    async def submit(self, raws: Sequence[bytes], *, from_client: bool) -> list[bytes | InvalidTransaction]:
        """Add raw transactions. Returns, in the same order, each one's hash or the reason why it was refused.

        If a peer sent malformed bytes or an invalid signature, this adds the valid transactions and then raises
        GarbledTransaction. An honest peer never sends these, because it forwards only what it has accepted.
        """
        garbled = ""
        outcomes: list[bytes | InvalidTransaction] = []
        fresh: list[tuple[int, Transaction]] = []
        structure_bytes = 0
        for raw in raws:
            if structure_bytes > STRUCTURE_BYTES_AT_ONCE:
                structure_bytes = 0
                await self._pause_decoding()
            structure_bytes += len(raw)
            try:
                transaction = self.known.decode(raw)
            except InvalidTransaction as refusal:
                outcomes.append(_without_frames(refusal))
                garbled = garbled or str(refusal)
                continue
            structure_bytes -= len(transaction.data)
            if transaction.hash in self._mempool:
                outcomes.append(InvalidTransaction(NotAdmitted.ALREADY_KNOWN))
            elif (banned := self._bugs.refusal(transaction.hash)) is not None:
                outcomes.append(banned)
            else:
                fresh.append((len(outcomes), transaction))
                outcomes.append(transaction.hash)
        unchecked = [transaction for _, transaction in fresh]
        await self._recover_senders(unchecked)
        refusals = await self._check_proofs(unchecked, from_client=from_client)
        added = []
        state = self.state()
        self._state_uses += len(fresh)
        for position, transaction in fresh:
            try:
                if refusals and transaction.hash in refusals:
                    raise refusals[transaction.hash]
                self._mempool.add(transaction, state=state)
            except InvalidTransaction as refusal:
                outcomes[position] = _without_frames(refusal)
                if not transaction.is_sender_known:
                    garbled = garbled or str(refusal)
            else:
                added.append(transaction)
        if added:
            self._on_added(added, from_client)
        if garbled and not from_client:
            raise GarbledTransaction(f"passed on an invalid transaction: {garbled}")
        return outcomes

    async def _pause_decoding(self) -> None:
        """Leave some passes of the event loop to other work. Submissions go on one at a time, in turns by client."""
        async with self._decoding:
            for _ in range(PAUSE_PASSES):
                await asyncio.sleep(0)

    async def _check_proofs(
        self, transactions: Sequence[Transaction], *, from_client: bool
    ) -> dict[bytes, InvalidTransaction]:
        """Check secret ballots, if the mempool would take their transactions. Returns the refusals by hash.

        A refused transaction pays no gas, so the work is bounded in another way: one submission gets at most a block's
        gas limit of checks, and clients wait in queues. Peers need no queue, since they are served one at a time.
        """
        refusals = {}
        gas_limit = gas_left = self._ledger.genesis.gas_limit
        for transaction in transactions:
            try:
                found = unchecked_ballots(self.state(), transaction, usable_gas(gas_limit))
                if found is None:
                    continue
                self._mempool.check(transaction, state=self.state())
                if found.gas > gas_left:
                    raise InvalidTransaction(
                        NotAdmitted.POOL_FULL, f"over {gas_limit} gas of secret ballots in one request"
                    )
                gas_left -= found.gas
                queue = transaction.sender if transaction.sender in self._mempool.members else b""
                await self._check_ballots(found, queue if from_client else None)
            except InvalidTransaction as refusal:
                refusals[transaction.hash] = refusal
            except Exception as error:
                self.state().clear_cache()
                refusals[transaction.hash] = self._bugs.contain_and_ban(transaction, error)
        return refusals
