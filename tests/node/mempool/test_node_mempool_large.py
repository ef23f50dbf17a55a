"""Large transactions from unknown accounts: blocks stay small, and each transaction gets its turn."""

import contextlib

import pytest

from chain.errors import InvalidTransaction
from node.mempool.pool import LARGE_BYTES, LARGE_BYTES_SHARE
from tests.support.chain.memory_chain import GATEWAY, RICH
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
