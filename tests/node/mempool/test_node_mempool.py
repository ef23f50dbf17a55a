"""Tests the mempool's error texts, fairness and limits, and compares the mempool with a simple model."""

from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.errors import InvalidTransaction
from chain.signing import SigningKey
from chain.transaction import Transaction
from node.mempool.pool import REPLACEMENTS_MAX, SENDERS_MAX, Mempool
from tests.support.chain.memory_chain import GATEWAY, KEYS, NON_MEMBER, POOR, RICH
from tests.support.node.mempools import GAS_MAX, NEWCOMER, Accounts, make, outsiders, pool, select

SENDERS = [GATEWAY, RICH, NEWCOMER]


def refusal(mempool: Mempool, transaction: Transaction, accounts: Accounts) -> str:
    before = list(mempool)
    with pytest.raises(InvalidTransaction) as error:
        mempool.add(transaction, state=accounts)
    assert list(mempool) == before
    return str(error.value)


def test_add_drops_the_senders_stale_transactions_after_missed_blocks() -> None:
    accounts = Accounts()
    mempool = pool(nonce_gap_max=3, sender_transactions_max=2)
    for nonce in (0, 1):
        mempool.add(make(nonce=nonce), state=accounts)
    accounts.nonces[RICH.address] = 2
    mempool.add(make(nonce=2), state=accounts)
    assert [transaction.nonce for transaction in select(mempool, accounts)] == [2]
    assert (len(mempool), mempool.ready_count) == (1, 1)
    accounts.nonces[RICH.address] = 9  # nonces below 9 are used now
    mempool.add(make(nonce=10), state=accounts)
    assert select(mempool, accounts) == []
    mempool.add(make(nonce=9), state=accounts)
    assert [transaction.nonce for transaction in select(mempool, accounts)] == [9, 10]


def test_a_members_later_transactions_cannot_keep_out_the_one_that_they_wait_for() -> None:
    accounts = Accounts()
    mempool = pool(transactions_max=1)
    mempool.members = frozenset([GATEWAY.address])
    for nonce in (2, 0):
        mempool.add(make(GATEWAY, nonce), state=accounts)
    assert "transactions_max" in refusal(mempool, make(GATEWAY, 1), accounts)


def test_refusals_are_worded_as_geth_does() -> None:
    accounts = Accounts(balance=100_000)
    accounts.nonces[RICH.address] = 5
    mempool = pool(nonce_gap_max=3)
    mempool.add(make(nonce=5, tip=1), state=accounts)
    assert refusal(mempool, make(nonce=5, tip=1), accounts) == "already known"
    assert refusal(mempool, make(nonce=3), accounts) == "nonce too low: next nonce 5, tx nonce 3"
    assert refusal(mempool, make(nonce=10), accounts) == "nonce too high: next nonce 6, tx nonce 10"
    underpriced = "replacement transaction underpriced"
    assert refusal(mempool, make(nonce=5, tip=1, value=1), accounts).startswith(underpriced)
    assert refusal(mempool, make(nonce=5, tip=0), accounts).startswith(underpriced)
    assert refusal(mempool, make(nonce=6, tip=4), accounts) == (
        "insufficient funds for gas * price + value: balance 100000, queued cost 21000, tx cost 84000"
        ". Gas is free here: offer the gas price 0"
    )
    assert refusal(mempool, make(POOR, gas_limit=20_999), accounts) == (
        "intrinsic gas too low: gas 20999, minimum needed 21000"
    )
    assert refusal(mempool, make(POOR, gas_limit=GAS_MAX + 1), accounts).startswith("exceeds block gas limit")
    assert refusal(mempool, make(POOR, chain_id=1), accounts) == "invalid chain id for signer: have 1 want 7770"
    assert refusal(mempool, make(POOR, to=b""), accounts).startswith("contract creation is not supported")
    forged = make(POOR)
    forged._sender = None
    forged.signature = bytes(65)
    assert refusal(mempool, forged, accounts).startswith("invalid sender")


def test_a_higher_price_replaces_and_the_old_one_is_gone() -> None:
    accounts = Accounts()
    mempool = pool()
    old, new, behind = make(tip=1), make(tip=2), make(nonce=1)
    for transaction in (old, behind, new):
        mempool.add(transaction, state=accounts)
    assert old.hash not in mempool
    assert mempool.get(new.hash) is new
    assert (len(mempool), mempool.bytes_count) == (2, len(new.raw) + len(behind.raw))
    assert select(mempool, accounts) == [new, behind]
    assert mempool.pending_nonce(RICH.address, 0) == 2


def test_light_sender_does_not_wait_behind_a_heavy_sender() -> None:
    accounts = Accounts()
    mempool = pool()
    flood = [make(RICH, nonce) for nonce in range(50)]
    for transaction in flood:
        mempool.add(transaction, state=accounts)
    modest = [make(POOR, nonce) for nonce in range(2)]
    paying = make(NON_MEMBER, tip=7)
    for transaction in (*modest, paying):
        mempool.add(transaction, state=accounts)
    chosen = select(mempool, accounts, gas_max=21_000 * 6)
    assert chosen == [flood[0], modest[0], paying, flood[1], modest[1], flood[2]]


@settings(max_examples=60, deadline=None)
@given(
    floods=st.lists(st.tuples(st.sampled_from([21_000, 400_000, GAS_MAX]), st.integers(0, 9)), min_size=1, max_size=12),
    flooders=st.integers(1, 3),
    gas_limit=st.sampled_from([21_000, GAS_MAX]),
    before=st.integers(0, 3),
)
def test_a_flood_from_one_account_does_not_delay_anothers(
    floods: list[tuple[int, int]], flooders: int, gas_limit: int, before: int
) -> None:
    """However many transactions a flooder sends, at most one of them goes before another account's transaction."""
    accounts, mempool = Accounts(), pool()
    for key in KEYS[:flooders]:
        for nonce, (gas, tip) in enumerate(floods):
            mempool.add(make(key, nonce, tip, gas_limit=gas), state=accounts)

    def finish_block() -> list[Transaction]:
        chosen = select(mempool, accounts)
        for transaction in chosen:
            accounts.nonces[transaction.sender] = transaction.nonce + 1
        mempool.remove_finalised(chosen, accounts.nonce)
        return chosen

    for _ in range(before):
        finish_block()
    modest = make(POOR, gas_limit=gas_limit)
    mempool.add(modest, state=accounts)
    blocks = [finish_block() for _ in range(flooders + 1)]
    assert modest in [transaction for block in blocks for transaction in block]


def test_transaction_that_does_not_fit_is_skipped_with_its_later_nonces() -> None:
    accounts = Accounts()
    mempool = pool()
    large, behind, small = make(RICH, 0, data=b"x" * 1_000, gas_limit=50_000), make(RICH, 1), make(POOR, 0)
    for transaction in (large, behind, small):
        mempool.add(transaction, state=accounts)
    assert select(mempool, accounts, gas_max=large.intrinsic_gas - 1) == [small]
    assert select(mempool, accounts, bytes_max=len(large.raw) - 1) == [small]
    assert select(mempool, accounts) == [large, small, behind]


def test_capacity_is_bounded_and_partly_reserved_for_light_senders() -> None:
    accounts = Accounts()
    shares: dict[str, Any] = {"rank_shares": (1.0, 1.0, 1.0, 1.0), "reserved_share": 0.25}
    mempool = pool(transactions_max=40, reserved_transactions=4, sender_transactions_max=35, **shares)
    for nonce in range(30):
        mempool.add(make(RICH, nonce), state=accounts)
    full = "txpool is full: 30 transactions (3090 bytes) are waiting (see transactions_max in [mempool])"
    assert refusal(mempool, make(RICH, 30), accounts).startswith(full)
    mempool.add(make(RICH, 3, tip=1), state=accounts)  # a replacement needs no extra capacity
    for nonce in range(4):
        mempool.add(make(POOR, nonce), state=accounts)
        mempool.add(make(NON_MEMBER, nonce), state=accounts)
    assert refusal(mempool, make(POOR, 4), accounts).startswith("txpool is full")
    for key in KEYS[:2]:
        mempool.add(make(key), state=accounts)
    assert len(mempool) == 40
    assert refusal(mempool, make(KEYS[2]), accounts).startswith("txpool is full: 40 transactions")


def test_bytes_and_each_sender_are_bounded() -> None:
    accounts = Accounts()
    large: dict[str, Any] = {"data": b"x" * 1000, "gas_limit": 100_000}
    size = len(make(RICH, 1, **large).raw)
    mempool = pool(
        sender_transactions_max=3,
        sender_bytes_max=2 * size,
        bytes_max=3 * size,
        rank_shares=(1, 1, 1, 1),
        reserved_share=0,
    )
    for nonce in (0, 1):
        mempool.add(make(RICH, nonce, **large), state=accounts)
    assert refusal(mempool, make(RICH, 2), accounts).startswith("txpool is full: this sender already has 2 waiting")
    mempool.add(make(POOR, 0, **large), state=accounts)
    assert refusal(mempool, make(NON_MEMBER), accounts).startswith(
        "txpool is full: 3 transactions (3321 bytes) are waiting (see bytes_max in [mempool])"
    )
    mempool.remove(next(iter(mempool)).hash)
    for nonce in (0, 1, 2):
        mempool.add(make(NON_MEMBER, nonce), state=accounts)
    assert refusal(mempool, make(NON_MEMBER, 3), accounts).startswith(
        "txpool is full: this sender already has 3 waiting"
    )


def fill(mempool: Mempool, accounts: Accounts, transactions: list[Transaction]) -> int:
    """Try to add each transaction, ignoring refusals. Return by how many transactions the mempool grew."""
    count = len(mempool)
    for transaction in transactions:
        with suppress(InvalidTransaction):
            mempool.add(transaction, state=accounts)
    return len(mempool) - count


@pytest.mark.parametrize("nonce", [0, 1], ids=["can run", "cannot run"])
def test_new_accounts_crowd_out_nobody(nonce: int) -> None:
    accounts, mempool = Accounts(), pool(transactions_max=100)
    mempool.set_members({GATEWAY.address})
    flood = [make(key, nonce) for key in outsiders(200, accounts)]
    assert fill(mempool, accounts, flood) == (5 if nonce else 20)
    assert mempool.should_announce(flood[0].hash) == (nonce == 0)
    votes = [make(GATEWAY, each) for each in range(16)]
    ordinary = make(RICH), make(RICH, 2), make(RICH, 1)
    for transaction in (*votes, *ordinary):
        mempool.add(transaction, state=accounts)
    chosen = select(mempool, accounts, gas_max=21_000 * 20)
    assert chosen[0] == votes[0]
    assert set(chosen) >= {*votes, ordinary[0]}
    newcomer = make(NEWCOMER)
    accounts.balances[NEWCOMER.address] = 0
    if nonce:  # the flood's transactions cannot run yet, so they do not keep the newcomer out
        mempool.add(newcomer, state=accounts)
        assert newcomer in select(mempool, accounts)


def test_non_member_senders_per_block_are_limited_and_the_rest_go_next() -> None:
    accounts, mempool = Accounts(), pool()
    flood = [make(key) for key in outsiders(SENDERS_MAX + 1, accounts)]
    for transaction in flood:
        mempool.add(transaction, state=accounts)
    chosen = select(mempool, accounts)
    assert chosen == flood[:-1]
    accounts.nonces |= {transaction.sender: 1 for transaction in chosen}
    mempool.remove_finalised(chosen, accounts.nonce)
    assert select(mempool, accounts) == flood[-1:]


def test_queued_transactions_become_evictable_and_finally_expire() -> None:
    # The mempool holds 200 transactions. Of these, 10 may come from new accounts and wait for an earlier nonce.
    accounts, mempool = Accounts(), pool(transactions_max=200)
    early = [make(key, 1) for key in outsiders(12, accounts)]
    mempool.tick(5)
    assert fill(mempool, accounts, early) == 10
    mempool.tick(10_004)
    assert refusal(mempool, early[10], accounts) == (
        f"txpool is full: 10 transactions ({mempool.bytes_count} bytes in total) are waiting for earlier nonces"
        " (see transactions_max and bytes_max in [mempool])"
    )
    mempool.tick(10_005)
    assert fill(mempool, accounts, early[10:]) == 0, "as many have left"
    assert set(mempool) == set(early[2:])
    mempool.tick(600_005)
    assert set(mempool) == set(early[10:])
    mempool.add(make(outsiders(11, accounts)[10], 0), state=accounts)
    mempool.tick(10**9)
    assert sorted(transaction.nonce for transaction in mempool) == [0, 1], "what can run is kept"


def test_high_gas_limits_do_not_crowd_out_other_transactions() -> None:
    accounts, mempool = Accounts(), pool()
    greedy = [make(key, gas_limit=GAS_MAX) for key in outsiders(200, accounts)]
    modest = [make(key, gas_limit=GAS_MAX // 2) for key in (POOR, NON_MEMBER, RICH)]
    for transaction in (*greedy, *modest):
        mempool.add(transaction, state=accounts)
    for position in range(3):
        chosen = select(mempool, accounts)
        assert chosen == [greedy[position], *(modest if position == 0 else [])]
        for transaction in chosen:
            accounts.nonces[transaction.sender] = 1
        mempool.remove_finalised(chosen, accounts.nonce)


def test_transaction_without_a_tip_can_be_replaced_for_free_a_limited_number_of_times() -> None:
    accounts, mempool = Accounts(balance=20_999), pool()
    versions = [make(to=bytes([number]) * 20) for number in range(1, REPLACEMENTS_MAX + 3)]
    for transaction in versions[:-1]:
        mempool.add(transaction, state=accounts)
        assert list(mempool) == [transaction]
    underpriced = "replacement transaction underpriced"
    assert refusal(mempool, versions[-1], accounts).startswith(underpriced)
    assert refusal(mempool, versions[0], accounts).startswith(underpriced), "peers may offer it still"
    accounts.default = 21_000
    accounts.nonces[RICH.address] = 1
    mempool.add(make(nonce=1), state=accounts)
    assert refusal(mempool, make(nonce=1, to=bytes(20)), accounts).startswith(underpriced), "it can offer more"


def test_later_nonces_wait_after_a_transaction_is_removed() -> None:
    accounts = Accounts()
    mempool = pool()
    queue = [make(RICH, nonce) for nonce in range(4)]
    for transaction in queue:
        mempool.add(transaction, state=accounts)
    mempool.remove(queue[1].hash)
    assert mempool.pending_nonce(RICH.address, 0) == 1
    assert select(mempool, accounts) == queue[:1]
    mempool.remove(queue[0].hash)
    assert not mempool.has_work(accounts.nonce)
    for transaction in queue[:2]:
        mempool.add(transaction, state=accounts)
    assert mempool.pending_nonce(RICH.address, 0) == 4
    assert select(mempool, accounts) == queue


nonces = st.integers(0, 5)  # with so few nonces and senders, the queues often reach their limits
steps = st.one_of(
    st.tuples(st.just("add"), st.sampled_from(SENDERS), nonces, st.sampled_from([0, 0, 0, 1, 2]), st.integers(0, 2)),
    st.tuples(st.just("remove"), st.integers(0, 100)),
    st.tuples(st.just("finish"), st.integers(1, 6)),
    st.tuples(st.just("jump"), st.sampled_from(SENDERS), st.integers(1, 3)),
    st.tuples(st.just("follow"), st.frozensets(st.sampled_from(SENDERS), max_size=2)),
    st.tuples(st.just("wait"), st.sampled_from([1, 200_000, 400_000])),
)


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.lists(steps, max_size=60))
def test_mempool_agrees_with_a_slow_model(script: list[tuple[Any, ...]]) -> None:
    model = Model()
    for name, *arguments in script:
        getattr(model, name)(*arguments)
        model.check()


class Model:
    """A slow model of the mempool, which computes everything again after each step."""

    def __init__(self) -> None:
        self.accounts = Accounts()
        self.accounts.balances[NEWCOMER.address] = 0
        self.mempool = pool()
        self.waiting: dict[tuple[bytes, int], Transaction] = {}  # by sender and nonce
        # Maps a transaction's hash to the hashes of the transactions that it replaced without paying a higher fee.
        self.replaced: dict[bytes, list[bytes]] = {}
        self.members: set[bytes] = set()
        self.known = {key.address for key in SENDERS} - {NEWCOMER.address}
        self.queue: list[bytes] = []  # accounts that can run a transaction, oldest first
        self.queued: dict[bytes, int] = {}  # transaction hash → when it began to wait for an earlier nonce
        self.now_ms = 0

    def add(self, key: SigningKey, nonce: int, tip: int, variant: int) -> None:
        transaction = make(key, nonce, tip, data=bytes(variant), gas_limit=30_000)
        place = key.address, nonce
        old = self.waiting.get(place)
        refused = nonce < self.accounts.nonce(key.address) or (tip > 0 and key is NEWCOMER)
        replaced: list[bytes] = []
        if old is not None and not refused and tip <= old.max_fee_per_gas:
            replaced = [*self.replaced.get(old.hash, []), old.hash]
            is_poor = key is NEWCOMER
            refused = not is_poor or len(replaced) > REPLACEMENTS_MAX or transaction.hash in replaced
        if refused:
            with pytest.raises(InvalidTransaction):
                self.mempool.add(transaction, state=self.accounts)
            return
        self.mempool.add(transaction, state=self.accounts)
        if not self.has(key.address):
            self.forget_rank(key.address)
        self.waiting[place] = transaction
        self.replaced[transaction.hash] = replaced

    def has(self, address: bytes) -> bool:
        return any(sender == address for sender, _ in self.waiting)

    def forget_rank(self, address: bytes) -> None:
        """Re-rank an account that had nothing in the mempool: it counts as known if it has a final transaction."""
        if self.accounts.nonce(address):
            self.known.add(address)

    def remove(self, which: int) -> None:
        if self.waiting:
            place = sorted(self.waiting)[which % len(self.waiting)]
            self.mempool.remove(self.waiting.pop(place).hash)
        self.mempool.remove(bytes(32))

    def finish(self, count: int) -> None:
        self.finalise(select(self.mempool, self.accounts)[:count])

    def jump(self, key: SigningKey, by: int) -> None:
        """Raise the sender's nonce by `by`, by finalising a transaction that the mempool has never seen."""
        last = self.accounts.nonce(key.address) + by - 1
        self.finalise([make(key, last, 9)])

    def finalise(self, transactions: list[Transaction]) -> None:
        for transaction in transactions:
            self.accounts.nonces[transaction.sender] = transaction.nonce + 1
        self.mempool.remove_finalised(transactions, self.accounts.nonce)
        for place in [place for place in self.waiting if place[1] < self.accounts.nonce(place[0])]:
            del self.waiting[place]
        for address in dict.fromkeys(transaction.sender for transaction in transactions):
            if self.has(address) and address not in self.known:
                self.known.add(address)
                self.begin_anew(address)
            if address in self.queue:
                self.queue.remove(address)
                self.queue.append(address)

    def begin_anew(self, address: bytes) -> None:
        """Restart the waiting time of an account's queued transactions. This happens when its rank changes."""
        for place, transaction in self.waiting.items():
            if place[0] == address:
                self.queued.pop(transaction.hash, None)

    def follow(self, members: frozenset[SigningKey]) -> None:
        before, self.members = self.members, {key.address for key in members}
        self.mempool.set_members(self.members)
        self.known |= {address for address in before - self.members if self.has(address)}
        for address in before ^ self.members:
            self.begin_anew(address)
        for address in sorted(before ^ self.members):  # each account moves to the end of its new queue
            if address in self.queue:
                self.queue.remove(address)
                self.queue.append(address)

    def wait(self, ms: int) -> None:
        self.now_ms += ms
        self.mempool.tick(self.now_ms)
        for place, transaction in list(self.waiting.items()):
            if self.now_ms - self.queued.get(transaction.hash, self.now_ms) >= 600_000:
                del self.waiting[place]

    def end_of(self, address: bytes) -> int:
        nonce = self.accounts.nonce(address)
        while (address, nonce) in self.waiting:
            nonce += 1
        return nonce

    def check(self) -> None:
        mempool, accounts, waiting = self.mempool, self.accounts, self.waiting
        self.queue = [address for address in self.queue if self.end_of(address) > accounts.nonce(address)]
        for key in SENDERS:
            if self.end_of(key.address) > accounts.nonce(key.address) and key.address not in self.queue:
                self.queue.append(key.address)  # each step adds at most one account
        queued = [
            each.hash
            for (sender, nonce), each in waiting.items()
            if sender not in self.members and nonce > self.end_of(sender)
        ]
        self.queued = {digest: self.queued.get(digest, self.now_ms) for digest in queued}
        assert set(mempool) == set(waiting.values())
        assert len(mempool) == len(waiting)
        assert mempool.bytes_count == sum(len(transaction.raw) for transaction in waiting.values())
        ready = [transaction for (sender, nonce), transaction in waiting.items() if nonce < self.end_of(sender)]
        assert mempool.ready_bytes_count == sum(len(transaction.raw) for transaction in ready)
        assert mempool.ready_count == sum(self.end_of(each) - accounts.nonce(each) for each in self.queue)
        assert all(mempool.should_announce(each.hash) == (each.hash not in queued) for each in waiting.values())
        chosen = select(mempool, accounts)
        assert chosen == self.choose()
        assert mempool.has_work(accounts.nonce) == bool(chosen)
        for key in SENDERS:
            assert mempool.pending_nonce(key.address, accounts.nonce(key.address)) == self.end_of(key.address)

    def choose(self) -> list[Transaction]:
        """There are three queues: for members (validators and gateways), for known accounts, and for new accounts.
        The next transaction comes from the queue that has used the least gas relative to its share."""
        by_rank: list[list[Transaction]] = [[], [], []]
        for turn in range(max((nonce for _, nonce in self.waiting), default=0) + 1):
            for address in self.queue:
                nonce = self.accounts.nonce(address) + turn
                if nonce < self.end_of(address):
                    rank = 0 if address in self.members else 1 if address in self.known else 2
                    by_rank[rank].append(self.waiting[address, nonce])
        used = [0.0, 0.0, 0.0]
        chosen = []
        while any(by_rank):
            rank = min((rank for rank in range(3) if by_rank[rank]), key=used.__getitem__)
            transaction = by_rank[rank].pop(0)
            used[rank] += transaction.intrinsic_gas // (8, 1, 1)[rank]
            chosen.append(transaction)
        return chosen


def test_select_returns_nothing_stale_after_a_missed_block() -> None:
    accounts = Accounts()
    mempool = pool()
    for nonce in range(3):
        mempool.add(make(RICH, nonce), state=accounts)
    accounts.nonces[RICH.address] = 2
    assert all(transaction.nonce >= 2 for transaction in select(mempool, accounts))
    assert mempool.has_work(accounts.nonce)
    assert mempool.pending_nonce(RICH.address, 2) == 3
    assert [transaction.nonce for transaction in select(mempool, accounts)] == [2]
