"""Tests the stored form of a block's receipts, which has everything except the blooms."""

from functools import partial

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain import stored as module
from chain.errors import LedgerError
from chain.receipt import BLOOM_BYTES, EventLog, TransactionReceipt, make_receipt
from chain.stored import pack_receipts, read_event_logs, split_receipts, unpack_receipts

EVENT_LOGS = st.builds(
    EventLog,
    st.binary(min_size=20, max_size=20),
    st.lists(st.binary(min_size=32, max_size=32), max_size=4).map(tuple),
    st.binary(max_size=300),
)
GAS = st.integers(0, (1 << 64) - 1) | st.sampled_from([0, 127, 128, 255, 256, 0xB90100, 0xB90100B90100])
RECEIPTS = st.builds(make_receipt, st.sampled_from([0, 1, 2]), st.booleans(), GAS, st.lists(EVENT_LOGS, max_size=3))


@pytest.mark.slow
@given(st.lists(RECEIPTS, max_size=5))
def test_receipts_are_stored_without_blooms_and_survive_a_round_trip(receipts: list[TransactionReceipt]) -> None:
    encoded = [receipt.encoded() for receipt in receipts]
    stored = pack_receipts(encoded)
    assert unpack_receipts(stored) == encoded
    assert unpack_receipts(stored, [receipt.bloom for receipt in receipts]) == encoded
    for cut, receipt in zip(split_receipts(stored, len(receipts)), receipts, strict=True):
        assert make_receipt(*module.read_outcome(cut), read_event_logs(cut)) == receipt
        assert module.count_event_logs(cut) == len(receipt.event_logs)
        assert module.has_event_logs(cut) == bool(receipt.event_logs)
    assert len(stored) <= sum(map(len, encoded)) - (BLOOM_BYTES - 5) * len(encoded) + 5


def test_large_receipt_survives_a_round_trip() -> None:
    event_logs = [EventLog(b"\x11" * 20, (b"\xff" * 32,), bytes(1_000)) for _ in range(100)]
    encoded = [make_receipt(2, True, 21_000, event_logs).encoded()]
    assert unpack_receipts(pack_receipts(encoded)) == encoded


def test_blooms_are_computed_only_when_needed_and_not_given(monkeypatch: pytest.MonkeyPatch) -> None:
    receipts = [make_receipt(2, True, 21_000, [EventLog(bytes(20), (bytes(32),), b"")]) for _ in range(3)]
    stored = pack_receipts([receipt.encoded() for receipt in receipts])
    monkeypatch.delattr(module, "logs_bloom")
    assert len(unpack_receipts(stored, [receipt.bloom for receipt in receipts])) == 3


@pytest.mark.parametrize(
    "value", [b"", b"\xc1", b"\x05", msgpack.packb([b""]), msgpack.packb([b"\xf9"]), msgpack.packb([3])]
)
def test_damaged_receipts_raise_ledger_error(value: bytes) -> None:
    with pytest.raises(LedgerError, match="stored receipts are damaged"):
        unpack_receipts(value)
    with pytest.raises(LedgerError, match="stored receipts are damaged"):
        read_event_logs(split_receipts(value, 1)[0])


def test_wrong_number_of_receipts_is_reported_as_damage() -> None:
    value = pack_receipts([make_receipt(2, True, 21_000, []).encoded()] * 2)
    for read in (partial(unpack_receipts, value, [bytes(BLOOM_BYTES)]), partial(split_receipts, value, 3)):
        with pytest.raises(LedgerError, match="stored receipts are damaged"):
            read()
