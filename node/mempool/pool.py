"""The mempool admits and replaces pending transactions, and selects the transactions for the next block.

Its rules are each node's own policy. They never affect whether a block is valid.

Transactions and accounts cost nothing, so a sender must not gain priority by paying more or by using many accounts.
Senders have one of four ranks: members (validators and gateways), other trustees, accounts known to the chain, and new
accounts. Each rank has its own capacity and its own queue, in which senders take turns. Transactions that wait for an
earlier nonce are "queued", as in geth: they have a small capacity of their own, and expire after a time.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Set
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice
from typing import Protocol

from chain.contracts.addresses import ELECTIONS, TRUSTEES
from chain.contracts.trustees import is_trustee
from chain.errors import InvalidTransaction, NotAdmitted
from chain.evm.budget import check_contract_transaction, runs_evm_code
from chain.processing import check_sender, check_static, cost_max
from chain.transaction import Transaction
from node.mempool.queue import QueuedTransactions

REPLACEMENTS_MAX = 8  # how many times a transaction may be replaced without offering a tip
# The maximum number of senders per block, for each rank except MEMBER. Each additional sender means another account to
# update, which costs as much as ten transfers.
SENDERS_MAX = 250
LARGE_BYTES = 16 << 10  # a transaction above this size is "large": it takes milliseconds to check, even if refused
LARGE_BYTES_SHARE = 64 << 10  # average bytes per block for the large transactions of each `_Ration`
LARGE_BACKLOG_BYTES_MAX = 64 * LARGE_BYTES_SHARE  # for each rank: the share of 64 blocks, which take some seconds
_TRANSACTION_GAS_MIN = 21_000


class Rank(IntEnum):
    """A sender's priority class. Each rank has its own queue."""

    MEMBER = 0
    TRUSTEE = 1  # a trustee who is no member, at work on a key or a count
    KNOWN = 2  # the account has a balance or a final transaction
    NEW = 3  # the chain does not know the account; anybody can make thousands of these


class _Ration(IntEnum):
    """The non-members who share one budget for large transactions. A flood must not use up that of a count."""

    TRUSTEES = 0
    OTHERS = 1


def _ration_of(rank: Rank) -> _Ration:
    return _Ration.TRUSTEES if rank is Rank.TRUSTEE else _Ration.OTHERS


_GAS_SHARES = (8, 1, 1, 1)  # if a block cannot hold all transactions, the ranks share its gas in this ratio


def weighed_bytes(transaction: Transaction) -> int:
    """The size that counts against limits on memory: a decoded transaction's contents take about twice as much.

    It is the encoded size, and more for an access list, in which each address and slot becomes an object of its own.
    """
    if not transaction.access_list:
        return len(transaction.raw)
    return len(transaction.raw) + 48 * sum(1 + len(slots) for _, slots in transaction.access_list)


class AccountView(Protocol):
    """The methods with which the mempool reads the current state of accounts."""

    def nonce(self, address: bytes) -> int:
        """The nonce that the account's next transaction must have."""

    def balance(self, address: bytes) -> int:
        """The account's balance in wei."""

    def storage(self, address: bytes, slot: int) -> int:
        """The value of a contract's slot; 0 where nothing was stored."""

    def has_code(self, address: bytes) -> bool:
        """Whether the account has code."""


@dataclass(frozen=True, kw_only=True)
class MempoolLimits:
    """The mempool's capacity: in total, per rank, per sender, and for queued transactions.

    Members may use all free capacity. Each other rank is limited to its share. Part of each share is reserved for
    senders with few pending transactions, so that a few busy senders cannot lock everybody else out.
    """

    transactions_max: int = 50_000
    bytes_max: int = 128 << 20
    rank_shares: tuple[float, ...] = (1.0, 0.1, 0.4, 0.2)  # each rank's share of the two limits above
    sender_transactions_max: int = 16_384
    sender_bytes_max: int = 48 << 20
    nonce_gap_max: int = 1_024
    reserved_share: float = 0.1
    reserved_transactions: int = 16  # a sender with this many pending transactions cannot use the reserved share
    # Transactions that wait for an earlier nonce may fill this fraction of a non-member rank's capacity.
    queued_share: float = 0.25


@dataclass(slots=True)
class _Entry:
    transaction: Transaction
    tip: int  # wei per gas
    cost: int  # wei
    # Hashes of the transactions that this one replaced without a tip. None of them may replace this one in turn.
    replaced: tuple[bytes, ...]


class _Sender:
    """One account's transactions by nonce. Those from `nonce` to `ready_end` - 1 can be executed in order."""

    __slots__ = ("bytes_count", "cost", "nonce", "queue", "rank", "ready_end")

    def __init__(self, nonce: int, rank: Rank) -> None:
        self.nonce = nonce
        self.ready_end = nonce
        self.rank = rank
        self.queue: dict[int, _Entry] = {}
        self.bytes_count = 0
        self.cost = 0


class Mempool:
    """The pending transactions. Each was valid when last checked, but may have become invalid since.

    Args:
        limits: the mempool's capacity.
        chain_id: the network's chain id (EIP-155).
        gas_max: the highest gas limit that a transaction may have.
        runs_code: whether the network runs contracts' code.
    """

    def __init__(self, limits: MempoolLimits, *, chain_id: int, gas_max: int, runs_code: bool = False) -> None:
        self._limits = limits
        self._chain_id = chain_id
        self._gas_max = gas_max
        self._runs_code = runs_code
        self.members: Set[bytes] = frozenset()  # addresses of validators and gateways
        # A further check for the transactions of non-members, which raises InvalidTransaction: see `disk_reserve`.
        self.check_non_member: Callable[[Transaction], None] | None = None
        self._now_ms = 0
        self._by_hash: dict[bytes, Transaction] = {}
        self._senders: dict[bytes, _Sender] = {}
        # For each rank, the senders that have executable transactions, in the order in which they began to wait.
        self._rank_queues: tuple[dict[bytes, _Sender], ...] = tuple({} for _ in Rank)
        self._counts = [0] * len(Rank)  # transactions of each rank
        self._bytes_counts = [0] * len(Rank)
        self._large_left = [LARGE_BYTES_SHARE] * len(_Ration)  # the next block's budgets in bytes; may be negative
        self._head_has_member_transactions = False
        self._queued = tuple(
            QueuedTransactions(
                count_max=int(limits.transactions_max * share * limits.queued_share),
                bytes_max=int(limits.bytes_max * share * limits.queued_share),
            )
            for share in limits.rank_shares
        )

    def __len__(self) -> int:
        return len(self._by_hash)

    def __contains__(self, transaction_hash: object) -> bool:
        return transaction_hash in self._by_hash

    def __iter__(self) -> Iterator[Transaction]:
        return iter(self._by_hash.values())

    @property
    def bytes_count(self) -> int:
        """The size of all waiting transactions."""
        return sum(self._bytes_counts)

    @property
    def ready_bytes_count(self) -> int:
        """The size of the transactions that do not wait for a missing nonce."""
        return self.bytes_count - sum(queued.bytes_count for queued in self._queued)

    @property
    def ready_count(self) -> int:
        """How many transactions can be executed now, as far as this pool knows. The rest wait for a missing nonce."""
        return sum(
            sender.ready_end - sender.nonce for rank_queue in self._rank_queues for sender in rank_queue.values()
        )

    def get(self, transaction_hash: bytes) -> Transaction | None:
        """The waiting transaction with this hash."""
        return self._by_hash.get(transaction_hash)

    def should_announce(self, transaction_hash: bytes) -> bool:
        """Whether to announce a waiting transaction now: only if it can run, or if a member sent it."""
        transaction = self._by_hash.get(transaction_hash)
        if transaction is None:
            return False
        sender = self._senders[transaction.sender]
        return transaction.nonce < sender.ready_end or sender.rank is Rank.MEMBER

    def set_members(self, members: Set[bytes]) -> None:
        """Update the members (the addresses of validators and gateways)."""
        changed = members ^ self.members
        self.members = members
        for address in sorted(changed):
            if (sender := self._senders.get(address)) is not None:
                self._set_rank(address, sender, Rank.MEMBER if address in members else Rank.KNOWN)

    def tick(self, now_ms: int) -> None:
        """Forget transactions that have waited too long for an earlier nonce. `now_ms` is monotonic."""
        self._now_ms = now_ms
        for queued in self._queued[Rank.TRUSTEE :]:  # those of members never expire
            for transaction_hash in queued.expired(now_ms):
                self.remove(transaction_hash)

    def add(self, transaction: Transaction, *, state: AccountView) -> None:
        """Add a transaction. It replaces a waiting transaction with the same sender and nonce if its tip is higher.

        A sender who cannot afford a tip (one wei per gas) may replace a transaction for free, up to REPLACEMENTS_MAX
        times. `state` is the head block's state. If the transaction is refused, this raises InvalidTransaction with
        geth's wording and leaves the mempool unchanged.
        """
        sender, entry = self.check(transaction, state=state)
        address = transaction.sender
        nonce = transaction.nonce
        if nonce > sender.ready_end and sender.rank is not Rank.MEMBER:
            for leaving in self._queued[sender.rank].make_room(weighed_bytes(transaction), now_ms=self._now_ms):
                self.remove(leaving)
        if (old := sender.queue.get(nonce)) is not None:
            self._forget(sender, old)
        self._senders[address] = sender
        self._put(address, sender, entry)

    def check(self, transaction: Transaction, *, state: AccountView) -> tuple[_Sender, _Entry]:
        """Run the checks of `add`, but add nothing. Raises InvalidTransaction. Only `add` needs the result."""
        if transaction.hash in self._by_hash:
            raise InvalidTransaction(NotAdmitted.ALREADY_KNOWN)
        check_static(transaction, chain_id=self._chain_id, gas_max=self._gas_max, may_create=self._runs_code)
        if self._runs_code and runs_evm_code(state, transaction.to):
            check_contract_transaction(state, transaction)
        address = transaction.sender
        nonce = transaction.nonce
        check_sender(state, address)
        next_nonce = state.nonce(address)
        if nonce < next_nonce:
            raise InvalidTransaction(NotAdmitted.NONCE_TOO_LOW, f"next nonce {next_nonce}, tx nonce {nonce}")
        if self.check_non_member is not None and address not in self.members:
            self.check_non_member(transaction)
        sender = self._senders.get(address)
        if sender is not None and sender.nonce < next_nonce:
            self._advance(address, next_nonce)
            sender = self._senders.get(address)
        if sender is None:
            sender = _Sender(next_nonce, self._rank_of(transaction, next_nonce, state))
        old = sender.queue.get(nonce)
        tip = transaction.effective_tip(0) if transaction.max_priority_fee_per_gas else 0
        replaced = () if old is None else _check_replacement(old, transaction, tip, state.balance(address))
        cost = cost_max(transaction)
        queued = sender.cost - (old.cost if old else 0)
        if cost and cost + queued > (balance := state.balance(address)):
            amounts = f"balance {balance}, queued cost {queued}, tx cost {cost}"
            raise insufficient_funds(amounts, transaction.max_fee_per_gas)
        self._check_capacity(transaction, sender, old)
        if old is None and len(transaction.raw) > LARGE_BYTES and sender.rank is not Rank.MEMBER:
            self._check_large_backlog(transaction, sender)
        return sender, _Entry(transaction, tip, cost, replaced)

    def select(self, *, gas_max: int, bytes_max: int, next_nonce: Callable[[bytes], int]) -> Iterator[Transaction]:
        """Yield the next block's transactions in execution order, up to a total of `gas_max` and `bytes_max`.

        Each sender's first transaction comes before any sender's second, and so on. In each rank, the senders who have
        waited longest come first. So a busy sender does not delay others, and members never queue behind non-members.
        `gas_max` limits the sum of the transactions' intrinsic gas, not of their gas limits.

        A transaction runs only if the gas left in the block covers its whole gas limit. A block therefore takes at most
        one transaction with a very high limit, and puts it first. Large transactions (above LARGE_BYTES) from
        non-members get LARGE_BYTES_SHARE bytes per block on average, for each `_Ration`. An otherwise empty block may
        take one of them beyond each budget. Do not change the mempool while you iterate.
        """
        budget = _BlockBudget(gas_max, bytes_max, self._gas_max // 2, self._large_left.copy())
        yield from self._fill(budget, next_nonce)
        if budget.gas_left == gas_max and min(budget.large_left) <= 0:
            budget.large_left = [1] * len(_Ration)
            yield from self._fill(budget, next_nonce)

    def _fill(self, budget: "_BlockBudget", next_nonce: Callable[[bytes], int]) -> Iterator[Transaction]:
        high_gas = self._find_high_gas(budget, next_nonce)
        if high_gas is not None and budget.reserve(*high_gas):
            yield high_gas[0]
        turns = {
            rank: _take_turns(rank_queue, rank, budget, next_nonce)
            for rank, rank_queue in zip(Rank, self._rank_queues, strict=True)
            if rank_queue
        }
        used = dict.fromkeys(turns, 0)  # each rank's gas so far, divided by its share
        while len(turns) > 1:
            rank = min(turns, key=used.__getitem__)
            transaction = next(turns[rank], None)
            if transaction is None:
                del turns[rank]
                continue
            used[rank] += transaction.intrinsic_gas // _GAS_SHARES[rank]
            yield transaction
        for rest in turns.values():
            yield from rest

    def _find_high_gas(
        self, budget: "_BlockBudget", next_nonce: Callable[[bytes], int]
    ) -> tuple[Transaction, Rank] | None:
        """Find a transaction with a gas limit so high that it fits only at the start of a block.

        Only the sender at the front of each rank's queue is considered.
        """
        for rank, rank_queue in zip(Rank, self._rank_queues, strict=True):
            for address, sender in rank_queue.items():
                transaction = sender.queue[sender.nonce].transaction
                if transaction.gas_limit > budget.gas_limit_max and next_nonce(address) == sender.nonce:
                    return transaction, rank
                break
        return None

    def remove_finalised(self, transactions: Collection[Transaction], next_nonce: Callable[[bytes], int]) -> None:
        """Drop the transactions of a final block, and any pending transactions whose nonces the block has used."""
        for transaction in transactions:
            if len(transaction.raw) > LARGE_BYTES and transaction.sender not in self.members:
                sender = self._senders.get(transaction.sender)
                ration = _Ration.OTHERS if sender is None else _ration_of(sender.rank)
                self._large_left[ration] -= len(transaction.raw)
        self._large_left = [min(LARGE_BYTES_SHARE, left + LARGE_BYTES_SHARE) for left in self._large_left]
        self._head_has_member_transactions = any(transaction.sender in self.members for transaction in transactions)
        for address in dict.fromkeys(transaction.sender for transaction in transactions):
            self._advance(address, next_nonce(address))
            sender = self._senders.get(address)
            if sender is None:
                continue
            if sender.rank is Rank.NEW:
                self._set_rank(address, sender, Rank.KNOWN)
            rank_queue = self._rank_queues[sender.rank]
            if rank_queue.pop(address, None) is not None:
                rank_queue[address] = sender  # move the sender to the back of the queue

    def remove(self, transaction_hash: bytes) -> None:
        """Drop one transaction. The sender's later transactions must then wait until the nonce gap is filled."""
        transaction = self._by_hash.get(transaction_hash)
        if transaction is None:
            return
        address = transaction.sender
        nonce = transaction.nonce
        sender = self._senders[address]
        self._forget(sender, sender.queue[nonce])
        if nonce < sender.ready_end:
            for later in range(nonce + 1, sender.ready_end):
                self._add_queued(sender, sender.queue[later].transaction)
            sender.ready_end = nonce
        self._reindex_sender(address, sender)

    def pending_nonce(self, sender: bytes, account_nonce: int) -> int:
        """The sender's next nonce, counting executable pending transactions. `account_nonce` is the on-chain nonce."""
        self._advance(sender, account_nonce)
        known = self._senders.get(sender)
        return account_nonce if known is None else known.ready_end

    @property
    def has_member_transactions(self) -> bool:
        """Whether the mempool holds a transaction from a validator or gateway, such as a batch of ballots."""
        return self._counts[Rank.MEMBER] > 0

    def has_work(self, next_nonce: Callable[[bytes], int]) -> bool:
        """Whether any transaction can be executed now."""
        return any(
            next_nonce(address) in sender.queue
            for rank_queue in self._rank_queues
            for address, sender in rank_queue.items()
        )

    # -- one sender's queue --------------------------------------------------------------------------------------

    def _rank_of(self, transaction: Transaction, nonce: int, state: AccountView) -> Rank:
        """The rank of a sender, by its first waiting transaction."""
        address = transaction.sender
        if address in self.members:
            return Rank.MEMBER
        if transaction.to in (ELECTIONS, TRUSTEES) and is_trustee(state, address):  # too slow for every transfer
            return Rank.TRUSTEE
        return Rank.KNOWN if nonce or state.balance(address) else Rank.NEW

    def _set_rank(self, address: bytes, sender: _Sender, rank: Rank) -> None:
        """Move a sender to another rank, together with its counts and queued transactions."""
        for position, sign in ((sender.rank, -1), (rank, 1)):
            self._counts[position] += sign * len(sender.queue)
            self._bytes_counts[position] += sign * sender.bytes_count
        self._rank_queues[sender.rank].pop(address, None)
        before, sender.rank = sender.rank, rank
        for nonce, entry in sender.queue.items():
            if nonce > sender.ready_end:
                self._queued[before].pop(entry.transaction.hash)
                self._add_queued(sender, entry.transaction)
        self._reindex_sender(address, sender)

    def _put(self, address: bytes, sender: _Sender, entry: _Entry) -> None:
        transaction = entry.transaction
        size = weighed_bytes(transaction)
        rank = sender.rank
        sender.queue[transaction.nonce] = entry
        sender.bytes_count += size
        sender.cost += entry.cost
        self._by_hash[transaction.hash] = transaction
        self._counts[rank] += 1
        self._bytes_counts[rank] += size
        if transaction.nonce > sender.ready_end:
            self._add_queued(sender, transaction)
        elif transaction.nonce == sender.ready_end:
            self._reindex_sender(address, sender)

    def _forget(self, sender: _Sender, entry: _Entry) -> None:
        transaction = entry.transaction
        size = weighed_bytes(transaction)
        del sender.queue[transaction.nonce]
        sender.bytes_count -= size
        sender.cost -= entry.cost
        del self._by_hash[transaction.hash]
        self._counts[sender.rank] -= 1
        self._bytes_counts[sender.rank] -= size
        self._queued[sender.rank].pop(transaction.hash)

    def _advance(self, address: bytes, nonce: int) -> None:
        """Drop the transactions below `nonce`, which is the account's next nonce now."""
        sender = self._senders.get(address)
        if sender is None or nonce <= sender.nonce:
            return
        few = nonce - sender.nonce > len(sender.queue)
        for old in [old for old in sender.queue if old < nonce] if few else range(sender.nonce, nonce):
            if (entry := sender.queue.get(old)) is not None:
                self._forget(sender, entry)
        sender.nonce = nonce
        sender.ready_end = max(sender.ready_end, nonce)
        self._reindex_sender(address, sender)

    def _reindex_sender(self, address: bytes, sender: _Sender) -> None:
        """Move `ready_end` to the sender's first missing nonce, and update the queue of the sender's rank.

        The sender belongs in that queue only while it has a transaction that can be executed.
        """
        end = sender.ready_end
        queue = sender.queue
        queued = self._queued[sender.rank]
        while (entry := queue.get(end)) is not None:
            queued.pop(entry.transaction.hash)
            end += 1
        sender.ready_end = end
        if end > sender.nonce:
            self._rank_queues[sender.rank].setdefault(address, sender)
        else:
            self._rank_queues[sender.rank].pop(address, None)
            if not queue:
                self._senders.pop(address, None)

    def _add_queued(self, sender: _Sender, transaction: Transaction) -> None:
        self._queued[sender.rank].put(transaction.hash, weighed_bytes(transaction), now_ms=self._now_ms)

    def _check_large_backlog(self, transaction: Transaction, sender: _Sender) -> None:
        """Refuse a non-member's large transaction if it would wait for long. Raises InvalidTransaction.

        While members send, each block takes only LARGE_BYTES_SHARE of large transactions. A mempool full of them would
        go on slowing the members' records for hundreds of blocks after the flood has ended.

        A sender always gets its equal share of the limit. Otherwise one account could lock all others out.
        """
        rank = sender.rank
        rank_queue = self._rank_queues[rank]
        sender_count = len(rank_queue) + (transaction.sender not in rank_queue)
        if sender.bytes_count + weighed_bytes(transaction) <= LARGE_BACKLOG_BYTES_MAX // sender_count:
            return
        members_send = self.has_member_transactions or self._head_has_member_transactions
        ready_bytes = self._bytes_counts[rank] - self._queued[rank].bytes_count
        if members_send and ready_bytes >= LARGE_BACKLOG_BYTES_MAX:
            detail = f"{ready_bytes} bytes wait behind ballots and anchors: send this large transaction again later"
            raise InvalidTransaction(NotAdmitted.POOL_FULL, detail)

    def _check_capacity(self, transaction: Transaction, sender: _Sender, old: _Entry | None) -> None:
        limits = self._limits
        size = weighed_bytes(transaction)
        count = len(sender.queue)
        count_bytes = sender.bytes_count
        if transaction.nonce > sender.ready_end + limits.nonce_gap_max:
            raise InvalidTransaction(
                NotAdmitted.NONCE_TOO_HIGH, f"next nonce {sender.ready_end}, tx nonce {transaction.nonce}"
            )
        more = 1
        more_bytes = size
        if old is not None:
            more = 0
            more_bytes = size - weighed_bytes(old.transaction)
        if count + more > limits.sender_transactions_max or count_bytes + more_bytes > limits.sender_bytes_max:
            raise InvalidTransaction(
                NotAdmitted.POOL_FULL, f"this sender already has {count} waiting transactions of {count_bytes} bytes"
            )
        rank = sender.rank
        total = self._counts[rank]
        total_bytes = self._bytes_counts[rank]
        if rank is Rank.MEMBER:
            if count and transaction.nonce == sender.nonce:
                return  # the member's later transactions may have filled the mempool, and they all wait for this one
            total = len(self._by_hash)
            total_bytes = self.bytes_count
        elif rank is Rank.NEW:
            # With its first final transaction, a new sender moves all its others to KNOWN, even if that rank is full.
            # The excess still counts here. Otherwise, one new account after another could grow the mempool without end.
            known_share = limits.rank_shares[Rank.KNOWN]
            total += max(0, self._counts[Rank.KNOWN] - int(limits.transactions_max * known_share))
            total_bytes += max(0, self._bytes_counts[Rank.KNOWN] - int(limits.bytes_max * known_share))
        share = limits.rank_shares[rank]
        if count >= limits.reserved_transactions:
            share *= 1.0 - limits.reserved_share
        if total + more > limits.transactions_max * share or total_bytes + more_bytes > limits.bytes_max * share:
            name = "transactions_max" if total + more > limits.transactions_max * share else "bytes_max"
            detail = f"{total} transactions ({total_bytes} bytes) are waiting (see {name} in [mempool])"
            raise InvalidTransaction(NotAdmitted.POOL_FULL, detail)


@dataclass(slots=True)
class _BlockBudget:
    """The gas and bytes still available in the block that is being filled."""

    gas_left: int
    bytes_left: int
    gas_limit_max: int  # only a block's first transaction may have a higher gas limit than this
    large_left: list[int]  # the bytes left for large transactions, by `_Ration`; the last one admitted may overdraw

    def allows_size(self, transaction: Transaction, rank: Rank) -> bool:
        """Whether the byte budget for large transactions permits `transaction`. Members are exempt from the budget."""
        return len(transaction.raw) <= LARGE_BYTES or rank is Rank.MEMBER or self.large_left[_ration_of(rank)] > 0

    def reserve(self, transaction: Transaction, rank: Rank) -> bool:
        """Reserve gas and bytes for a transaction; False if it does not fit."""
        gas = transaction.intrinsic_gas
        size = len(transaction.raw)
        if gas > self.gas_left or size > self.bytes_left or not self.allows_size(transaction, rank):
            return False
        if size > LARGE_BYTES and rank is not Rank.MEMBER:
            self.large_left[_ration_of(rank)] -= size
        self.gas_left -= gas
        self.bytes_left -= size
        return True


def _take_turns(
    rank_queue: dict[bytes, _Sender], rank: Rank, budget: _BlockBudget, next_nonce: Callable[[bytes], int]
) -> Iterator[Transaction]:
    """Yield transactions round-robin from the senders at the front of the queue, until the block is full."""
    able = (
        sender
        for address, sender in rank_queue.items()
        # Skip a sender whose nonce is out of date because the mempool has not processed the newest block yet.
        if next_nonce(address) == sender.nonce
        and (first := sender.queue[sender.nonce].transaction).gas_limit <= budget.gas_limit_max
        and budget.allows_size(first, rank)
    )
    waiting: Iterable[_Sender] = able if rank is Rank.MEMBER else islice(able, SENDERS_MAX)
    offset = 0
    while True:
        later = []
        for sender in waiting:
            nonce = sender.nonce + offset
            transaction = sender.queue[nonce].transaction
            if transaction.gas_limit > budget.gas_limit_max or not budget.reserve(transaction, rank):
                if budget.gas_left < _TRANSACTION_GAS_MIN:
                    return
                continue
            yield transaction
            if nonce + 1 < sender.ready_end:
                later.append(sender)
        if not later:
            return
        waiting = later
        offset += 1


def insufficient_funds(amounts: str, gas_price: int) -> InvalidTransaction:
    """geth's error for a sender who cannot pay. If it has offered a `gas_price` (wei), it learns that it need not."""
    advice = ". Gas is free here: offer the gas price 0" if gas_price else ""
    return InvalidTransaction("insufficient funds for gas * price + value", amounts + advice)


def _check_replacement(old: _Entry, transaction: Transaction, tip: int, balance: int) -> tuple[bytes, ...]:
    """Raise InvalidTransaction unless `transaction` may replace `old`. Returns the new `_Entry.replaced`."""
    if tip > old.tip:
        return ()
    can_offer = old.tip > 0 or balance >= transaction.gas_limit
    if can_offer or len(old.replaced) >= REPLACEMENTS_MAX or transaction.hash in old.replaced:
        raise InvalidTransaction(NotAdmitted.UNDERPRICED, f"tip {tip}, needs more than {old.tip}")
    return (*old.replaced, old.transaction.hash)
