"""Contract calls as a kind of record, such as the calls that create or close an election.

A `close` needs care. The contract takes the election's end from the block's timestamp, which a Byzantine proposer can
backdate. Ballots that gateways had accepted before the request would then be too late, and the grace would be shorter.
But no block is older than its parent. So a `close` is journaled at once, as `closeAt` with the second of the request,
and is held until a final block has reached that second. Whichever block then includes it cannot be any earlier.

That second may be far away: this gateway's clock was ahead, or the validators' clocks were set back. So the `close` is
also released once the head is as new as the blocks that most validators would have made well after the request. No
timer may release it: after an outage, the head is old, and a Byzantine proposer could end the grace in the past.

Example: the head is dated 12:00:00, and all clocks are set back to 11:00. A `close` is requested for 12:00:03, which no
block will reach for an hour. Ten seconds later, the validators' pending blocks still say 12:00:00, so it is sent.

Meanwhile, each gateway's time runs on from 12:00:00, and falls back whenever it reads the validators' clocks. So a
pending ballot from before the request may be dated 12:00:08. For its sake, such a `close` asks for the latest end that
the contract grants, here 12:00:15. That covers every ballot that a block could take at this time.

Version 1 of the rules grants no end after the block. So there, the `close` of an election with `revote` waits until the
clocks have reached 12:00:03 again. Without `revote`, a `close` makes no ballot too late, whatever its date.
Since version 3, no `close` does. It is still held, since a backdated block would record too early an end.

An idle chain makes few blocks, so empty transfers are sent meanwhile. The `close` itself gets a nonce only when it is
sent, and so delays no ballot. Since the second is part of the record, it survives restarts and rewinds.
"""

import hashlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from chain.block import Header
from chain.contracts.elections.storage import Flag, read_election
from chain.election.definition import TIME_MAX
from chain.rules import Rules
from gateway.elections.creations import SHRUNK_BYTES, Creations, document_of
from gateway.outbox.entry import FOREVER_S, Entry
from gateway.outbox.kind import ENTRY_BYTES, Kind, Queue
from gateway.outbox.queries import ASK_AGAIN_S
from gateway.outbox.sender import Included, PendingTransaction, empty_transfer
from gateway.outbox.steps import Enqueue, Later, Settle, Step
from light.checking.records import ELECTIONS_ABI, CallRecord, Location, Refusal, call_gas, election_call
from light.following.follower import CLOCK_SKEW_S_MAX
from light.reading.definitions import ProvenElection, ProvenSlots
from light.reading.reads import ChainReader
from serving.process.clock import since_boot_s

CHANGES = ("changeRoll", "extend", "close", "closeAt", "cancel")  # an organiser's calls for an existing election


@dataclass(slots=True)
class _Hold:
    """A `close` waits for a block of the Unix time `until`. It was requested by `requested_s` (of `since_boot_s`)."""

    until: float
    requested_s: float


class CallKind(Kind[CallRecord]):
    """Sends each call in a transaction of its own. Calls with the same address and calldata are the same record."""

    name = "callrecord"
    record_type = CallRecord
    is_barrier = True

    def __init__(
        self,
        chain: ChainReader,
        rules: Callable[[], Rules],
        known: Callable[[int], ProvenElection | None],
        address: bytes,
    ) -> None:
        """`rules` returns the newest rules that are known to be in force. `address` is this gateway's account.

        `known` returns the election with an id as it was last read, or None.
        """
        super().__init__()
        self._chain = chain
        self._rules = rules
        self._known = known
        self._address = address
        self.creations = Creations()
        self._closing: dict[int | None, Entry[CallRecord]] = {}  # by election: the `close` that is held or in flight
        self._holds: dict[Entry[CallRecord], _Hold] = {}  # for each of these
        # The calls that were pending at the start, so that an earlier process may have sent them.
        self._recovered: set[Entry[CallRecord]] = set()

    def on_added(self, entry: Entry[CallRecord]) -> None:
        if entry.pending and entry.sequence >= 0:
            self._recovered.add(entry)
        if (id_ := election_of(entry.record, "create")) is not None:
            self.creations.add(id_, entry)

    def on_dropped(self, entry: Entry[CallRecord]) -> None:
        self._recovered.discard(entry)
        if (id_ := election_of(entry.record, "create")) is not None:
            self.creations.drop(id_, entry)

    def describe(self, record: CallRecord) -> tuple[bytes, None, int]:
        return hashlib.sha256(self.encode(record)).digest(), None, ENTRY_BYTES + len(record.data)

    def shrink(self, record: CallRecord) -> CallRecord:
        """Keep what `election_of` reads. A repeated call is recognised by the entry's key."""
        return CallRecord(record.to, record.data[:SHRUNK_BYTES])

    def encode(self, record: CallRecord) -> bytes:
        return record.to + record.data

    @staticmethod
    def decode(data: bytes) -> CallRecord:
        return CallRecord(data[:20], data[20:])

    def due(self, in_flight: int) -> Queue[CallRecord] | list[Step]:
        """Send calls in order. A later change, such as `cancel`, must not overtake the held `close` of its election."""
        queue = self.queues[None]
        close = self._closing.get(election_of(queue[0].record, *CHANGES))
        if close is None or close is queue[0]:
            return queue
        if len(queue) == 1:
            del self.queues[None]
        return [Later([partial(_queue_after, close, queue.popleft())])]

    def pack(self, entries: list[Entry[CallRecord]]) -> PendingTransaction:
        (entry,) = entries
        call = entry.record
        if (id_ := election_of(call, "closeAt")) is not None:
            self._closing[id_] = entry
            if self._is_held(entry):
                return empty_transfer(self._address, entries)
            if not self._rules().close_ahead_s_max:  # version 1 has no `closeAt`, but by now `close` does the same
                call = election_call("close", id_)
            elif self._has_doubtful_time(call):
                call = election_call("closeAt", id_, TIME_MAX)
        return PendingTransaction(call.to, call.data, call_gas(call.data), entries)

    def _has_doubtful_time(self, close: CallRecord) -> bool:
        """Whether a `closeAt` is released before its second, or the wall clock is far behind the chain."""
        head_s = self._chain.head.timestamp
        return head_s < _requested_second(close) or time.time() + CLOCK_SKEW_S_MAX <= head_s

    def _is_held(self, close: Entry[CallRecord]) -> bool:
        """Whether a `closeAt` must still wait for a newer block. See the module's docstring.

        A gateway's clock may be CLOCK_SKEW_S_MAX ahead of the validators'. So only what they say that much later covers
        all ballots from before the request. It is remembered: on a slow link, their newest word is always ahead of the
        head. A `close` that needs its second waits for the latest one at which it can have been requested.
        """
        if close not in self._holds:
            self._holds[close] = _Hold(_requested_second(close.record), since_boot_s())
        hold = self._holds[close]
        if self._needs_its_second(close.record):
            latest = self._chain.pending_timestamp(hold.requested_s) + CLOCK_SKEW_S_MAX
        else:
            latest = self._chain.pending_timestamp(hold.requested_s + CLOCK_SKEW_S_MAX)
        hold.until = min(hold.until, latest)
        return self._chain.head.timestamp < hold.until

    def _needs_its_second(self, close: CallRecord) -> bool:
        """Whether an earlier block could make pending ballots too late: with `revote`, under version 1 of the rules.

        An election keeps the rules under which it was created.
        """
        id_ = election_of(close, "closeAt")
        if id_ is None or (election := self._known(id_)) is None:
            return not self._rules().close_ahead_s_max
        return Flag.REVOTE in election.stored.flags and not election.stored.rules.close_ahead_s_max

    def settle(self, included: Included) -> list[Step]:
        (entry,) = included.pending.entries
        if entry in self._holds and not included.pending.data:  # an empty transfer went in its place
            return [Enqueue([entry], ASK_AGAIN_S if self._is_held(entry) else None)]
        return super().settle(included)

    def on_ended(self, entries: Sequence[Entry[CallRecord]]) -> None:
        for entry in entries:
            if entry.location is not None and (created := election_of(entry.record, "create")) is not None:
                self.creations.on_final(created)
            if self._holds.pop(entry, None) is not None:
                del self._closing[election_of(entry.record, "closeAt")]

    async def on_reverted(self, pending: PendingTransaction, refusal: Refusal, header: Header) -> list[Step]:
        """Settle a recovered call as "repeated" if its effect is proven. A rewind would leave out a rejected one.

        Its location is then a block at or after that of the effect, and names no transaction.
        """
        (entry,) = pending.entries
        is_done = partial(self._chain.read_storage, partial(_is_done, entry.record))
        if entry in self._recovered and await self.queries.ask(is_done):
            return [Settle([entry], Location(header.number, header.hash, bytes(32)), "repeated")]
        return self.on_refused(entry, refusal)


def _requested_second(close: CallRecord) -> int:
    """The Unix time in a call of `closeAt`."""
    return int.from_bytes(close.data[36:68], "big")


async def _queue_after(close: Entry[CallRecord], later: Entry[CallRecord]) -> list[Step]:
    await close.final(FOREVER_S)
    return [Enqueue([later])]


def _is_done(call: CallRecord, slots: ProvenSlots) -> bool:
    """Whether an election is as this call would leave it, for the calls whose repeat the chain refuses."""
    id_ = election_of(call, "create", "close", "closeAt", "cancel")
    if id_ is None or (election := read_election(slots, id_)) is None:
        return False
    if election_of(call, "create") is not None:
        return election.definition_hash == hashlib.sha256(document_of(call)).digest()
    return (Flag.CLOSED_EARLY if election_of(call, "cancel") is None else Flag.CANCELLED) in election.flags


def election_of(call: CallRecord, *functions: str) -> int | None:
    """The election that a call concerns, if it calls one of these functions of the Elections contract."""
    is_named = any(call.data[:4] == ELECTIONS_ABI.functions[name].id for name in functions)
    return int.from_bytes(call.data[4:36], "big") if is_named else None
