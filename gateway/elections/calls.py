"""Contract calls as a kind of record, such as the calls that create or close an election."""

import hashlib
from functools import partial

from chain.block import Header
from chain.contracts.elections.storage import Flag, read_election
from gateway.outbox.entry import Entry
from gateway.outbox.kind import ENTRY_BYTES, Kind
from gateway.outbox.sender import PendingTransaction
from gateway.outbox.steps import Resend, Settle, Step
from light.checking.records import ELECTIONS_ABI, CallRecord, Location, Refusal, call_gas, election_call
from light.reading.definitions import ProvenSlots
from light.reading.reads import ChainReader


class CallKind(Kind[CallRecord]):
    """Sends each call in a transaction of its own. Calls with the same address and calldata are the same record."""

    name = "callrecord"
    record_type = CallRecord
    is_barrier = True

    def __init__(self, chain: ChainReader) -> None:
        super().__init__()
        self._chain = chain
        # The calls that were pending at the start, so that an earlier process may have sent them.
        self._recovered: set[Entry[CallRecord]] = set()

    def on_added(self, entry: Entry[CallRecord]) -> None:
        if entry.pending and entry.sequence >= 0:
            self._recovered.add(entry)

    def on_dropped(self, entry: Entry[CallRecord]) -> None:
        self._recovered.discard(entry)

    def describe(self, record: CallRecord) -> tuple[bytes, None, int]:
        return hashlib.sha256(self.encode(record)).digest(), None, ENTRY_BYTES + len(record.data)

    def encode(self, record: CallRecord) -> bytes:
        return record.to + record.data

    @staticmethod
    def decode(data: bytes) -> CallRecord:
        return CallRecord(data[:20], data[20:])

    def pack(self, entries: list[Entry[CallRecord]]) -> PendingTransaction:
        call = entries[0].record
        return PendingTransaction(call.to, call.data, call_gas(call.data), entries)

    async def on_reverted(self, pending: PendingTransaction, refusal: Refusal, header: Header) -> list[Step]:
        """Settle a recovered call as "repeated" if its effect is proven. A rewind would leave out a rejected one.

        Its location is then a block at or after that of the effect, and names no transaction.
        """
        (entry,) = pending.entries
        is_done = partial(self._chain.read_storage, partial(_is_done, entry.record))
        if refusal.name == "UnknownFunction" and (id_ := election_of(entry.record, "closeAt")) is not None:
            pending.data = election_call("close", id_).data  # the change of the rules was in lost blocks
            return [Resend(pending, refusal)]
        if entry in self._recovered and await self.queries.ask(is_done):
            return [Settle([entry], Location(header.number, header.hash, bytes(32)), "repeated")]
        return self.on_refused(entry, refusal)


def _is_done(call: CallRecord, slots: ProvenSlots) -> bool:
    """Whether an election is as this call would leave it, for the calls whose repeat the chain refuses."""
    id_ = election_of(call, "create", "close", "closeAt", "cancel")
    if id_ is None or (election := read_election(slots, id_)) is None:
        return False
    if election_of(call, "create") is not None:
        return election.definition_hash == hashlib.sha256(document_of(call)).digest()
    return (Flag.CLOSED_EARLY if election_of(call, "cancel") is None else Flag.CANCELLED) in election.flags


def document_of(create: CallRecord) -> bytes:
    """The definition's document in a call of `create`."""
    begin, end = ELECTIONS_ABI.tail_bytes(create.data, 2)
    return create.data[begin:end]


def election_of(call: CallRecord, *functions: str) -> int | None:
    """The election that a call concerns, if it calls one of these functions of the Elections contract."""
    is_named = any(call.data[:4] == ELECTIONS_ABI.functions[name].id for name in functions)
    return int.from_bytes(call.data[4:36], "big") if is_named else None
