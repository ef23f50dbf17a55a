"""Attacks with transactions that are cheap to send but costly to handle.

Depending on the attack, each has a nonce gap, a new sender, large calldata, a huge gas limit, or a bad signature.
"""

import os
from collections.abc import Callable

import orjson

from chain.contracts.addresses import ELECTIONS
from chain.signing import SigningKey
from chain.transaction import TRANSACTION_BYTES_MAX, TRANSACTION_GAS, intrinsic_gas_of, sign_transaction
from cluster.chaos.attacks.target import AttackTarget
from light.records import cast_batch

BATCH = 250  # transactions per request
LANES = 4
CALLDATA_BYTES = TRANSACTION_BYTES_MAX - 1_024
GREEDY_GAS = 1_000_000_000
GREEDY_NONCES = 1_000


def _batch(raws: list[bytes]) -> bytes:
    """The JSON-RPC batch that submits these transactions."""
    calls = [
        {"jsonrpc": "2.0", "id": number, "method": "eth_sendRawTransaction", "params": ["0x" + raw.hex()]}
        for number, raw in enumerate(raws)
    ]
    return orjson.dumps(calls)


async def send_transactions(target: AttackTarget, make: Callable[[], bytes], *, batch: int = BATCH) -> None:
    """Submit transactions to the validators in turn, `batch` in each request."""

    def body() -> bytes:
        target.sent["transactions"] += batch
        return _batch([make() for _ in range(batch)])

    await target.post(tuple(address.url for address in target.nodes), body, lanes=LANES)


def _transfer(target: AttackTarget, key: SigningKey, nonce: int, gas: int = TRANSACTION_GAS) -> bytes:
    return sign_transaction(key, chain_id=target.domain.chain_id, nonce=nonce, to=key.address, gas_limit=gas).raw


async def send_future_nonces(target: AttackTarget) -> None:
    """Send transfers with nonce 1 from accounts that never send nonce 0."""
    await send_transactions(target, lambda: _transfer(target, SigningKey(os.urandom(32)), 1))


async def send_from_new_accounts(target: AttackTarget) -> None:
    """Send valid transfers of 0 wei, each from a new account."""
    await send_transactions(target, lambda: _transfer(target, SigningKey(os.urandom(32)), 0))


async def send_large_calldata(target: AttackTarget) -> None:
    """Send transactions of the maximum size. Each holds a batch of ballots that its sender has no right to cast."""
    data = cast_batch(1, [os.urandom(CALLDATA_BYTES - 256)])
    gas = min(target.gas_max, 2 * intrinsic_gas_of(data))

    def make() -> bytes:
        key = SigningKey(os.urandom(32))
        return sign_transaction(
            key, chain_id=target.domain.chain_id, nonce=0, to=ELECTIONS, gas_limit=gas, data=data
        ).raw

    await send_transactions(target, make, batch=1)


async def send_greedy_gas(target: AttackTarget) -> None:
    """Send valid transfers that each request a whole block's gas, but use only 21,000 gas."""
    gas = min(GREEDY_GAS, target.gas_max)
    state = [SigningKey(os.urandom(32)), 0]  # an account, and its next nonce

    def make() -> bytes:
        if state[1] == GREEDY_NONCES:
            state[:] = SigningKey(os.urandom(32)), 0
        key, nonce = state
        assert isinstance(key, SigningKey)
        assert isinstance(nonce, int)
        state[1] = nonce + 1
        return _transfer(target, key, nonce, gas)

    await send_transactions(target, make)


async def send_bad_signatures(target: AttackTarget) -> None:
    """Send transfers with a corrupted signature. Recovering the sender either fails or yields a random account."""
    raw = _transfer(target, SigningKey(os.urandom(32)), 0)
    # The transaction ends with the signature values r and s. Each has a length byte followed by 32 bytes.
    at = len(raw) - 64

    def make() -> bytes:
        return raw[:at] + os.urandom(1 + 30) + raw[at + 31 :]

    await send_transactions(target, make)
