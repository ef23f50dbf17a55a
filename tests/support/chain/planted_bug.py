"""A bug in the native contracts, which strikes after a call has made all its changes."""

from collections.abc import Callable
from typing import Any

from chain.contracts.addresses import ELECTIONS
from chain.contracts.context import Call
from chain.contracts.contract import NativeContract
from chain.contracts.elections.records import CAST_BATCH
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.p2p import payloads

MARK = b"this meets the bug"  # in a call's data
DOOMED = 666  # all ballots of this election meet the bug
DETAIL = "only for the log"
Patch = Callable[[Any, str, Any], None]  # `setattr`, or that of `monkeypatch`


def plant(patch: Patch, error: Callable[[], Exception] = lambda: KeyError(DETAIL)) -> None:
    genuine = NativeContract.call

    def call(contract: NativeContract, call: Call) -> bytes:
        try:
            return genuine(contract, call)
        finally:
            if MARK in call.data or call.data.startswith(CAST_BATCH + DOOMED.to_bytes(32)):
                raise error()

    patch(NativeContract, "call", call)


def trigger(number: int) -> Transaction:
    """The first transaction of stranger `number`. Without the bug, it reverts."""
    key = SigningKey((1_000 + number).to_bytes(32))
    return sign_transaction(key, chain_id=7770, nonce=0, to=ELECTIONS, gas_limit=100_000, data=MARK)


def forge_bodies(patch: Patch) -> None:
    """Serve each block with its true header and certificate, and with a transaction that meets the bug."""
    genuine = payloads.pack_blocks
    body = [trigger(-1).raw]
    patch(payloads, "pack_blocks", lambda items: genuine([(header, body, seals) for header, _, seals in items]))
