"""A transaction that arrives several times is decoded only once. The cache of decoded transactions has a size limit."""

import pytest

from chain.errors import InvalidTransaction
from chain.signing import SigningKey
from chain.transaction import Transaction, decode_transaction, sign_transaction
from node.mempool.intake import KnownTransactions
from node.p2p.kinds import FrameKind
from node.p2p.payloads import GOSSIP_BATCH, GOSSIP_RAW_BYTES_MAX, pack_gossip, unpack_hashes, unpack_transactions

KEY = SigningKey(b"\1" * 32)


def make(nonce: int, data: bytes = b"") -> Transaction:
    return sign_transaction(KEY, chain_id=1, nonce=nonce, to=b"\2" * 20, gas_limit=21_000, data=data)


def test_equal_bytes_decode_to_the_same_cached_transaction() -> None:
    known = KnownTransactions()
    raw = make(0).raw
    first = known.decode(raw)
    assert first == decode_transaction(raw)
    assert first.sender == KEY.address
    again = known.decode(bytes(bytearray(raw)))  # an equal bytes object, as from another socket
    assert again is first
    assert again.is_sender_known


def test_invalid_transaction_is_not_cached() -> None:
    known = KnownTransactions()
    for _ in range(2):
        with pytest.raises(InvalidTransaction):
            known.decode(b"\x05rubbish")
    assert len(known) == 0


def test_oldest_transactions_are_evicted_by_count_and_by_bytes() -> None:
    raws = [make(nonce).raw for nonce in range(4)]
    few = KnownTransactions(count_max=3)
    objects = [few.decode(raw) for raw in raws]
    assert len(few) == 3
    assert few.decode(raws[3]) is objects[3]
    assert few.decode(raws[0]) is not objects[0]
    small = KnownTransactions(bytes_max=2 * len(raws[0]))
    for raw in raws:
        small.decode(raw)
    assert len(small) == 2
    large = make(9, bytes(1_000))
    assert small.decode(large.raw) is small.decode(large.raw)  # one transaction is always kept, however large
    assert len(small) == 1


def test_gossip_sends_small_transactions_and_announces_large_ones() -> None:
    small = [make(nonce) for nonce in range(GOSSIP_BATCH + 1)]
    large = make(0, bytes(GOSSIP_RAW_BYTES_MAX))
    messages = list(pack_gossip([*small, large]))
    assert [kind for kind, _ in messages] == [
        FrameKind.TRANSACTIONS,
        FrameKind.TRANSACTIONS,
        FrameKind.TRANSACTION_HASHES,
    ]
    sent = [raw for _, payload in messages[:2] for raw in unpack_transactions(payload)]
    assert sent == [transaction.raw for transaction in small]
    assert unpack_hashes(messages[2][1]) == [large.hash]
    assert list(pack_gossip([])) == []
