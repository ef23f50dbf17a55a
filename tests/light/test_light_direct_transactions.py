"""A direct transaction can hold far more than the HTTP API sends. Readers decode only what they use."""

from typing import Any
from unittest.mock import Mock

import pytest
from eth_account import Account

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import RECORD_HEAD_BYTES, RECORDS_MAX
from light.checking.proofs import FinalBlock
from light.checking.records import ELECTIONS_ABI, ballots_of

ADDRESS = "0x" + "11" * 20
ACCESSES = {"accessList": [{"address": ADDRESS, "storageKeys": ["0x" + "22" * 32]}] * 3}


@pytest.mark.parametrize(
    "fields", [{"gasPrice": 1}, {"gasPrice": 1, **ACCESSES}, {"maxFeePerGas": 1, "maxPriorityFeePerGas": 1, **ACCESSES}]
)
def test_hash_and_sender_are_right_without_the_access_list(fields: dict[str, Any]) -> None:
    account = Account.from_key(b"\1" * 32)
    signed = account.sign_transaction({"chainId": 7, "nonce": 5, "gas": 99_000, "to": ADDRESS, "data": b"hi", **fields})
    read = FinalBlock(Mock(), (bytes(signed.raw_transaction),), (), Mock()).transaction_at(0)
    assert (read.access_list, read.nonce, read.data) == ((), 5, b"hi")
    assert read.hash == signed.hash
    assert "0x" + read.sender.hex() == account.address.lower()


@pytest.mark.parametrize(("sent", "read"), [(RECORDS_MAX, RECORDS_MAX), (RECORDS_MAX + 1, 0)])
def test_a_batch_that_is_too_long_for_the_contract_has_no_ballots(sent: int, read: int) -> None:
    call = ELECTIONS_ABI.encode_call("castBatch", 1, bytes(RECORD_HEAD_BYTES * sent))
    assert len(ballots_of(ELECTIONS, call, 0)) == read
