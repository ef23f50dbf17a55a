"""Helpers for mempool tests: a mempool, fake account state, and signed transactions."""

from typing import Any

from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.mempool.pool import Mempool, MempoolLimits
from tests.support.chain.memory_chain import KEYS, POOR, RICH

GAS_MAX = 10**9


NEWCOMER = KEYS[0]


class Accounts:
    """Account nonces and balances in two dicts."""

    def __init__(self, balance: int = 10**24) -> None:
        self.nonces: dict[bytes, int] = {}
        self.balances: dict[bytes, int] = {}
        self.default = balance

    def nonce(self, address: bytes) -> int:
        return self.nonces.get(address, 0)

    def balance(self, address: bytes) -> int:
        return self.balances.get(address, self.default)

    def storage(self, address: bytes, slot: int) -> int:
        return 0  # every storage slot is 0, as on a network that lets any account send transactions

    def has_code(self, address: bytes) -> bool:
        return False


def make(key: SigningKey = RICH, nonce: int = 0, tip: int = 0, **fields: Any) -> Transaction:
    values: dict[str, Any] = {"chain_id": 7770, "to": POOR.address, "gas_limit": 21_000} | fields
    return sign_transaction(key, nonce=nonce, max_fee_per_gas=tip, max_priority_fee_per_gas=tip, **values)


def pool(**limits: Any) -> Mempool:
    return Mempool(MempoolLimits(**limits), chain_id=7770, gas_max=GAS_MAX)


def select(mempool: Mempool, accounts: Accounts, gas_max: int = GAS_MAX, bytes_max: int = 1 << 23) -> list[Transaction]:
    return list(mempool.select(gas_max=gas_max, bytes_max=bytes_max, next_nonce=accounts.nonce))


def outsiders(count: int, accounts: Accounts) -> list[SigningKey]:
    """Keys of new accounts without any balance."""
    keys = [SigningKey((1_000 + number).to_bytes(32, "big")) for number in range(count)]
    accounts.balances |= {key.address: 0 for key in keys}
    return keys
