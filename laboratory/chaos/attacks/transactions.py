"""Attacks with transactions that are cheap to send but costly to handle.

Depending on the attack, each has a nonce gap, a new sender, large calldata, a huge gas limit, or a bad signature.
"""

import os
from collections.abc import Iterator
from itertools import count, islice

import orjson

from chain.contracts.addresses import ELECTIONS
from chain.signing import SigningKey
from chain.transaction import TRANSACTION_BYTES_MAX, TRANSACTION_GAS, intrinsic_gas_of, sign_transaction
from laboratory.chaos.attacks.target import AttackTarget
from light.checking.records import cast_batch
from light.following.rpc_client import rpc_call

BATCH = 250  # transactions per request
LANES = 4
CALLDATA_BYTES = TRANSACTION_BYTES_MAX - 1_024
GREEDY_GAS = 1_000_000_000
GREEDY_NONCES = 1_000


async def send_transactions(target: AttackTarget, raws: Iterator[bytes], *, batch: int = BATCH) -> None:
    """Submit an endless series of transactions to the validators in turn, `batch` in each request."""

    def body() -> bytes:
        target.sent["transactions"] += batch
        calls = [
            rpc_call("eth_sendRawTransaction", "0x" + raw.hex(), number=number)
            for number, raw in enumerate(islice(raws, batch))
        ]
        return orjson.dumps(calls)

    await target.post_to_nodes((body() for _ in count()), lanes=LANES)


def from_new_account(
    target: AttackTarget, *, nonce: int = 0, to: bytes | None = None, gas: int = TRANSACTION_GAS, data: bytes = b""
) -> bytes:
    """A transaction signed by a new account. By default, the account sends 0 wei to itself."""
    key = SigningKey(os.urandom(32))
    to = key.address if to is None else to
    return sign_transaction(key, chain_id=target.domain.chain_id, nonce=nonce, to=to, gas_limit=gas, data=data).raw


async def send_future_nonces(target: AttackTarget) -> None:
    """Send transfers with nonce 1 from accounts that never send nonce 0."""
    await send_transactions(target, (from_new_account(target, nonce=1) for _ in count()))


async def send_from_new_accounts(target: AttackTarget) -> None:
    """Send valid transfers of 0 wei, each from a new account."""
    await send_transactions(target, (from_new_account(target) for _ in count()))


async def send_large_calldata(target: AttackTarget) -> None:
    """Send transactions of the maximum size. Each holds a batch of ballots that its sender has no right to cast."""
    data = cast_batch(1, [os.urandom(CALLDATA_BYTES - 256)])
    gas = min(target.gas_max, 2 * intrinsic_gas_of(data))
    raws = (from_new_account(target, to=ELECTIONS, gas=gas, data=data) for _ in count())
    await send_transactions(target, raws, batch=1)


async def send_greedy_gas(target: AttackTarget) -> None:
    """Send valid transfers that each request a whole block's gas, but use only 21,000 gas."""
    gas = min(GREEDY_GAS, target.gas_max)
    keys = (SigningKey(os.urandom(32)) for _ in count())
    raws = (
        sign_transaction(key, chain_id=target.domain.chain_id, nonce=nonce, to=key.address, gas_limit=gas).raw
        for key in keys
        for nonce in range(GREEDY_NONCES)
    )
    await send_transactions(target, raws)


async def send_bad_signatures(target: AttackTarget) -> None:
    """Send transfers with a corrupted signature. Recovering the sender either fails or yields a random account."""
    raw = from_new_account(target)
    # The transaction ends with the signature values r and s. Each has a length byte followed by 32 bytes.
    at = len(raw) - 64
    await send_transactions(target, (raw[:at] + os.urandom(1 + 30) + raw[at + 31 :] for _ in count()))
