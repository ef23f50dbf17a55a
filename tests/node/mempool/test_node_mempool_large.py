"""Large transactions from unknown accounts: blocks stay small, and each transaction gets its turn."""

import contextlib

import pytest

from chain.contracts.addresses import ELECTIONS
from chain.errors import InvalidTransaction
from chain.signing import SigningKey
from chain.transaction import Transaction
from node.mempool.pool import LARGE_BYTES, LARGE_BYTES_SHARE, Mempool
from tests.support.chain.memory_chain import GATEWAY, RICH
from tests.support.chain.secret_chain import TRUSTED, SecretChain
from tests.support.node.mempools import GAS_MAX, NEWCOMER, Accounts, make, outsiders, pool, select


def test_large_non_member_transactions_are_rationed_but_all_get_selected() -> None:
    accounts, mempool = Accounts(), pool()
    mempool.set_members({GATEWAY.address})
    size = 4 * LARGE_BYTES_SHARE
    flood = [make(key, data=bytes(size), gas_limit=GAS_MAX // 4) for key in outsiders(5, accounts)]
    small = [make(key) for key in (RICH, NEWCOMER)]
    for transaction in (*flood, *small):
        mempool.add(transaction, state=accounts)
    sizes = []
    for nonce in range(21):
        vote = make(GATEWAY, nonce, data=bytes(2 * LARGE_BYTES), gas_limit=GAS_MAX // 4)
        mempool.add(vote, state=accounts)
        chosen = select(mempool, accounts)
        assert chosen[0] == vote
        assert nonce or set(chosen) >= set(small)
        sizes.append(sum(len(transaction.raw) for transaction in set(chosen).intersection(flood)))
        accounts.nonces |= {transaction.sender: transaction.nonce + 1 for transaction in chosen}
        mempool.remove_finalised(chosen, accounts.nonce)
    assert len(mempool) == 0
    assert max(sizes) < size + LARGE_BYTES
    assert all(sum(sizes[end - 4 : end]) < size + LARGE_BYTES for end in range(4, len(sizes)))


@pytest.mark.parametrize("is_vote_final", [False, True])
def test_a_flood_of_large_transactions_beside_votes_leaves_a_short_backlog(is_vote_final: bool) -> None:
    accounts = Accounts()
    mempool = pool()
    mempool.set_members({GATEWAY.address})
    vote = make(GATEWAY)
    mempool.add(vote, state=accounts)
    if is_vote_final:
        accounts.nonces[GATEWAY.address] = 1
        mempool.remove_finalised([vote], accounts.nonce)
    *flooders, modest = outsiders(10, accounts)
    *admitted, refused = (make(key, data=bytes(1 << 19), gas_limit=GAS_MAX // 4) for key in flooders)
    for transaction in admitted:
        mempool.add(transaction, state=accounts)
    with pytest.raises(InvalidTransaction, match=r"txpool is full.*again later"):
        mempool.add(refused, state=accounts)

    mempool.add(make(modest), state=accounts)
    for nonce in range(1, 11):
        mempool.add(make(GATEWAY, nonce, data=bytes(1 << 19), gas_limit=GAS_MAX // 4), state=accounts)

    accounts.nonces[GATEWAY.address] = 11
    mempool.remove_finalised([vote], accounts.nonce)
    mempool.remove_finalised([], accounts.nonce)  # the votes have ended, so blocks have room again
    mempool.add(refused, state=accounts)


def flooded(accounts: Accounts, flooders: list[SigningKey]) -> Mempool:
    """A mempool with a vote, in which each flooder has tried to leave twelve transactions of 500 kB."""
    mempool = pool()
    mempool.set_members({GATEWAY.address})
    mempool.add(make(GATEWAY), state=accounts)
    for key in flooders:
        with contextlib.suppress(InvalidTransaction):
            for nonce in range(12):
                mempool.add(make(key, nonce, data=bytes(500_000), gas_limit=GAS_MAX // 4), state=accounts)
    return mempool


def beside_votes(mempool: Mempool, accounts: Accounts, blocks: int) -> set[Transaction]:
    """The transactions of some blocks, each of which must begin with a vote."""
    final = set()
    for _ in range(blocks):
        chosen = select(mempool, accounts)
        assert chosen[0].sender == GATEWAY.address
        final.update(chosen)
        accounts.nonces |= {transaction.sender: transaction.nonce + 1 for transaction in chosen}
        mempool.remove_finalised(chosen, accounts.nonce)
        mempool.add(make(GATEWAY, accounts.nonce(GATEWAY.address)), state=accounts)
    return final


def test_one_account_does_not_lock_the_others_out() -> None:
    accounts = Accounts()
    mempool = flooded(accounts, [RICH])
    others = [make(key, data=bytes(20_000), gas_limit=GAS_MAX // 4) for key in outsiders(20, accounts)]
    accounts.balances.clear()  # so the chain knows them
    for transaction in others:
        mempool.add(transaction, state=accounts)
    assert mempool.bytes_count < 5 << 20
    assert beside_votes(mempool, accounts, 16).issuperset(others)


def test_a_trustee_passes_a_flood_at_its_own_pace(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = SecretChain()
    chain.propose(TRUSTED)
    accounts = Accounts()
    monkeypatch.setattr(accounts, "storage", chain.state().storage)
    flooders = outsiders(24, accounts)
    accounts.balances |= {key.address: 1 for key in flooders[::2]}
    mempool = flooded(accounts, flooders)
    beside_votes(mempool, accounts, 1)
    chunks = [make(TRUSTED[0], nonce, to=ELECTIONS, data=bytes(130_000), gas_limit=GAS_MAX // 4) for nonce in range(8)]
    for transaction in chunks:
        mempool.add(transaction, state=accounts)
    assert beside_votes(mempool, accounts, 7).intersection(chunks) == set(chunks[:4])


def test_a_block_is_never_empty_because_all_that_waits_is_large() -> None:
    accounts, mempool = Accounts(), pool()
    flood = [make(key, data=bytes(1 << 19), gas_limit=GAS_MAX // 4) for key in outsiders(3, accounts)]
    for transaction in flood:
        mempool.add(transaction, state=accounts)
    for transaction in flood:
        assert select(mempool, accounts) == [transaction]
        accounts.nonces[transaction.sender] = 1
        mempool.remove_finalised([transaction], accounts.nonce)


@pytest.mark.parametrize("limit", [{"transactions_max": 50}, {"bytes_max": 50 * 1_100}])
def test_new_accounts_that_become_known_cannot_take_the_members_share(limit: dict[str, int]) -> None:
    accounts = Accounts()
    mempool = pool(**limit)
    mempool.set_members({GATEWAY.address})
    for key in outsiders(8, accounts):
        flood = [make(key, nonce, data=bytes(1_000), gas_limit=50_000) for nonce in range(10)]
        with contextlib.suppress(InvalidTransaction):
            for transaction in flood:
                mempool.add(transaction, state=accounts)
        accounts.nonces[key.address] = 1
        mempool.remove_finalised(flood[:1], accounts.nonce)
    assert 25 <= len(mempool) <= 30
    mempool.add(make(GATEWAY), state=accounts)
