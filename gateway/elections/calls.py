"""Contract calls as a kind of record, such as the calls that create or close an election."""

import hashlib

from gateway.outbox.entry import Entry
from gateway.outbox.kind import ENTRY_BYTES, Kind
from gateway.outbox.sender import PendingTransaction
from light.records import ELECTIONS_ABI, CallRecord, call_gas


class CallKind(Kind[CallRecord]):
    """Sends each call in a transaction of its own. Calls with the same address and calldata are the same record."""

    name = "callrecord"
    record_type = CallRecord
    is_barrier = True

    def describe(self, record: CallRecord) -> tuple[bytes, None, int]:
        return hashlib.sha256(self.encode(record)).digest(), None, ENTRY_BYTES + len(record.data)

    def encode(self, record: CallRecord) -> bytes:
        return record.to + record.data

    def decode(self, data: bytes) -> CallRecord:
        return CallRecord(data[:20], data[20:])

    def pack(self, entries: list[Entry[CallRecord]]) -> PendingTransaction:
        call = entries[0].record
        return PendingTransaction(call.to, call.data, call_gas(call.data), entries)


def election_of(call: CallRecord, *functions: str) -> int | None:
    """The election that a call concerns, if it calls one of these functions of the Elections contract."""
    is_named = any(call.data[:4] == ELECTIONS_ABI.functions[name].id for name in functions)
    return int.from_bytes(call.data[4:36], "big") if is_named else None
