"""Ballots as a kind of record: packs an election's ballots into batches, and reads each ballot's outcome."""

import asyncio
import logging
import math
from collections import Counter, OrderedDict
from collections.abc import Sequence
from functools import partial

from chain.block import Header
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.ballots import batch_gas_max
from chain.contracts.elections.records import CAST_BATCH, RECORD_HEAD_BYTES, Outcome, read_cast_event
from chain.election.content import KIND_OPEN, KIND_SEALED, KIND_SECRET, KIND_SIGNED, kinds_taken
from chain.election.state import ElectionState
from chain.rules import NEWEST, rules
from chain.transaction import TRANSACTION_BYTES_MAX
from gateway.config import BatchConfig
from gateway.elections.contents import KIND_CHOICE, completed
from gateway.elections.creations import DIGEST_BYTES, ID_TAKEN, is_orphan
from gateway.elections.registry import Elections
from gateway.elections.secret_pace import SecretPace
from gateway.messages.problems import refused
from gateway.outbox.entry import Entry
from gateway.outbox.kind import ENTRY_BYTES, Kind, Queue, TooMuchGas
from gateway.outbox.linger import Linger
from gateway.outbox.membership import Membership
from gateway.outbox.queries import ASK_AGAIN_S
from gateway.outbox.sender import Included, PendingTransaction
from gateway.outbox.steps import Amend, Enqueue, FindRefusal, Hold, Later, Reject, Resend, Settle, Split, Step
from light.checking.records import (
    Ballot,
    Location,
    Refusal,
    call_gas,
    cast_batch,
    cast_batch_gas,
    placeholder_call,
    same_ballot,
    unpack_ballots,
)
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection
from light.reading.finding import Consistency
from light.reading.reads import ChainReader, ChainRecord

log = logging.getLogger(__name__)

OPENING_S = 15.0  # tolerated clock skew: even early ballots are retried if their election opens within this time
DEFERRED_S_MAX = 30.0  # a ballot that is ahead of its block waits at most this long before it is sent again
GAS_MAX = 960_000_000  # for the ballots of one transaction: more would not fit in a block with the default gas limit
# Why a ballot is kept: the values of its entry's `failed`.
REFUSED = "refused"
TOO_MUCH_GAS = "too much gas"
ALIASES_MAX = 50_000
# Besides "accepted", a settled ballot has one of these outcomes:
#   repeated    it was in the log already
#   superseded  a later ballot of its voter came first, so it is not in the log
#   replayed    its signed content was seen under another record id, and has been replaced since
REPEATS = ("repeated", "replayed")
UNLOGGED = ("superseded", "replayed")
KEY_CHECKED = b"k"  # the note of a ballot whose key was compared with its election on the chain
_ACCEPTED = int(Outcome.ACCEPTED)
_SECRET_STANDS = Refusal(
    Outcome.NULLIFIER_USED.name, "a ballot of this voter stands under another transaction_id, and may have this choice"
)

_Voter = tuple[int, bytes]  # an election and a nullifier


class BallotKind(Kind[Ballot]):
    """A ballot's key is its voter and its `cast_at`, so a voter can have several. Its group is its election.

    An entry's note lists its former record ids. Until it has any, it may be KEY_CHECKED, or a digest: see
    `creations`.
    """

    name = "ballot"
    record_type = Ballot
    version = 2

    def __init__(self, chain: ChainReader, elections: Elections, membership: Membership, config: BatchConfig) -> None:
        super().__init__()
        self._chain = chain
        self._elections = elections
        self._membership = membership
        self._ballots_max = config.ballots_max
        self._bytes_max = config.bytes_max
        self._linger = Linger(config.gather_ms / 1000)
        self._secret_pace = SecretPace()
        self._last_received_ms = 0
        self._lookups: set[int] = set()  # unknown elections whose lookup is in progress
        self._missing: set[int] = set()  # elections that were not found: see `pack`
        self._aliases: OrderedDict[bytes, Entry[Ballot]] = OrderedDict()  # by additional record id: see `alias`
        self._last: dict[_Voter, Entry[Ballot]] = {}  # each voter's latest entry
        self._earlier: dict[_Voter, dict[bytes, Entry[Ballot]]] = {}  # a voter's other entries, by their keys
        self._later_at: dict[_Voter, int] = {}  # `cast_at` of a ballot on the chain that is later than that entry
        self.kept: dict[int, list[Entry[Ballot]]] = {}  # by election: see `on_refused`
        self.by_record_id: dict[bytes, Entry[Ballot]] = {}
        # Accepted ballots that this process has rejected, by reason. An alert watches the two that missed the end.
        self.rejected = Counter({"election-closed": 0, "too-late": 0})

    def alias(self, record_id: bytes, entry: Entry[Ballot]) -> None:
        """Register a second record id for a ballot that its voter has sent again with a different transaction id.

        The chain records only one of the two copies. A lookup by either record id must find that copy.
        """
        if record_id not in self.by_record_id:
            self._aliases[record_id] = entry
            if len(self._aliases) > ALIASES_MAX:
                self._aliases.popitem(last=False)

    def by_alias(self, record_id: bytes) -> Entry[Ballot] | None:
        """Find a ballot by its record id, or by an id registered with `alias`."""
        return self.by_record_id.get(record_id) or self._aliases.get(record_id)

    def last_of(self, election: int, nullifier: bytes) -> Entry[Ballot] | None:
        """The latest ballot of a voter that is still in memory. It may have been refused."""
        return self._last.get((election, nullifier))

    def all_of(self, election: int, nullifier: bytes) -> list[Entry[Ballot]]:
        """The ballots of a voter that are still in memory, in no order."""
        last = self._last.get(voter := (election, nullifier))
        return [*self._earlier.get(voter, {}).values(), *(() if last is None else (last,))]

    def last_cast_at(self, election: int, nullifier: bytes) -> int:
        """The latest `cast_at` of the voter's ballots that this gateway knows; 0 if it knows none."""
        last = self._last.get(voter := (election, nullifier))
        return 0 if last is None else max(last.record.cast_at, self._later_at.get(voter, 0))

    def is_plain(self, entry: Entry[Ballot]) -> bool:
        """Whether a ballot is its voter's latest here, and the chain has not said that it knows it or a later one."""
        return entry.outcome in ("", "accepted") and self._last.get(entry.record[:2]) is entry

    def as_sent(self, ballot: Ballot) -> Ballot:
        """A ballot as it will be sent, as far as that is known. See `contents.completed`."""
        paper = self._elections.paper(ballot.election) if ballot.kind == KIND_CHOICE else None
        return ballot if paper is None else completed(paper, ballot) or ballot

    async def recorded(self, election: ProvenElection, ballot: Ballot) -> ChainRecord | None:
        """This ballot in the log, or else its voter's ballot that counts; None if no block up to the head has one.

        A final refusal needs no read barrier: it rests on a verified block that refused the ballot, or showed the end.
        Raises NoValidator.
        """
        if election.definition.revote:
            found = await self._chain.find_ballot(ballot.election, ballot.record_id, Consistency.AT_HEAD)
            if found is not None and isinstance(found.record, Ballot) and found.record.nullifier == ballot.nullifier:
                return found
        return await self._chain.find_current_ballot(election, ballot.nullifier, Consistency.AT_HEAD)

    def on_added(self, entry: Entry[Ballot]) -> None:
        ballot = entry.record
        last = self._last.setdefault(ballot[:2], entry)
        if last is not entry:  # a journal's records may be in another order
            earlier = entry
            if last.record.cast_at <= ballot.cast_at:
                earlier = last
                self._last[ballot[:2]] = entry
            self._earlier.setdefault(ballot[:2], {})[earlier.key] = earlier
        named = self.by_record_id.setdefault(ballot.record_id, entry)
        if named.refusal is not None or entry.refusal is None:
            self.by_record_id[ballot.record_id] = entry
        self._last_received_ms = entry.received_at_ms
        if len(entry.note) > DIGEST_BYTES:
            for at in range(0, len(entry.note), 32):
                self.alias(entry.note[at : at + 32], entry)

    def on_ended(self, entries: Sequence[Entry[Ballot]]) -> None:
        if (refusal := entries[0].refusal) is not None:  # entries that end together have the same outcome
            self.rejected[_reason(refusal)] += len(entries)

    def on_dropped(self, entry: Entry[Ballot]) -> None:
        ballot = entry.record
        if self.by_record_id.get(ballot.record_id) is entry:
            del self.by_record_id[ballot.record_id]
        if self._last.get(voter := ballot[:2]) is entry:
            del self._last[voter]
            self._later_at.pop(voter, None)
        elif (earlier := self._earlier.get(voter, {})).get(entry.key) is entry:
            del earlier[entry.key]
            if not earlier:
                del self._earlier[voter]

    def describe(self, record: Ballot) -> tuple[bytes, int, int]:
        key = b"%b%x:%x" % (record.nullifier, record.cast_at, record.election)
        return key, record.election, ENTRY_BYTES + len(record.content)

    def shrink(self, record: Ballot) -> Ballot:
        if record.kind not in (KIND_SEALED, KIND_SECRET):  # the rules allow an open ballot only MARKS_MAX marks
            return record
        election = self._elections.known(record.election) if record.kind == KIND_SECRET else None
        return record.with_digest(None if election is None else election.paper.form)

    def encode(self, record: Ballot) -> bytes:
        return record.election.to_bytes(32, "big") + record.packed()

    @staticmethod
    def decode(data: bytes) -> Ballot:
        (ballot,) = unpack_ballots(int.from_bytes(data[:32], "big"), data[32:])
        return ballot

    def due(self, in_flight: int) -> Queue[Ballot] | float | list[Step]:
        now_s = asyncio.get_running_loop().time()
        wait_s = math.inf
        waiting_count = sum(map(len, self.queues.values()))
        for queue in self.queues.values():
            if queue[0].record.kind == KIND_SECRET:
                left_s = self._secret_pace.due_s(queue.since_s, len(queue)) - now_s
            elif len(queue) < self._ballots_max:
                left_s = self._linger.due_s(queue.since_s, waiting_count, in_flight) - now_s
            else:
                left_s = 0
            if left_s > 0:
                wait_s = min(wait_s, left_s)
            elif steps := self._prepare(queue):
                return steps
            elif queue.group in self._missing or self._elections.known(queue[0].record.election) is not None:
                return queue
        return wait_s

    def _prepare(self, queue: Queue[Ballot]) -> list[Step]:
        """The steps that a due queue needs first: a lookup of its election, fitting its ballots to that, or a hold."""
        first = queue[0].record
        election = self._elections.known(first.election)
        if election is None:
            if first.election in self._missing and not self._membership.may_send:  # so `pack` cannot cause a block
                self._missing.discard(first.election)
                return [Reject(self.queues.pop(queue.group), Refusal.of_error("UnknownElection", first.election))]
            if first.election in self._missing or first.election in self._lookups:
                return []
            self._lookups.add(first.election)
            return [Later([partial(self._look_up_election, first.election)])]
        if not self._is_sendable(election, queue[0]):
            return [step for entry in self.queues.pop(queue.group) for step in self._complete(election, entry)]
        if self._membership.allows(election.definition.registrars):
            return []
        return [self._hold_or_end(election, self.queues.pop(queue.group))]

    def _hold_or_end(self, election: ProvenElection, entries: Queue[Ballot]) -> Step:
        """Handle ballots that cannot be sent, because this gateway was voted out.

        That says nothing about the ballots. They stay pending as long as they could still count if it were voted in
        again. Once their election is over, they are rejected, unless a copy has reached the chain in another way.
        """
        if self._excludes_this_gateway(election):
            return Reject(entries, Refusal.of_error("NotRegistrar", self._membership.address))
        if self._is_over(election):
            return self._end_too_late(election, entries)
        return Hold(entries, partial(self._await_membership, election))

    def _end_too_late(self, election: ProvenElection, entries: Sequence[Entry[Ballot]]) -> Step:
        refusal = Refusal.of_error("ElectionNotOpen", election.id, election.state)
        return Later([partial(self._settle_or_reject, entry, refusal) for entry in entries])

    def _excludes_this_gateway(self, election: ProvenElection) -> bool:
        """Whether the election names only other registrars. No vote of the validators can change that."""
        registrars = election.definition.registrars
        return bool(registrars) and self._membership.address not in registrars

    def _is_over(self, election: ProvenElection) -> bool:
        return election.state >= ElectionState.CLOSED and self._chain.verdict.may_confirm()

    async def _await_membership(self, election: ProvenElection) -> None:
        while not (self._membership.allows(election.definition.registrars) or self._is_over(election)):
            await asyncio.sleep(ASK_AGAIN_S)
            newer = await self.queries.ask(partial(self._elections.get, election.id))
            election = newer or election

    def on_refused(self, entry: Entry[Ballot], refusal: Refusal) -> list[Step]:
        """Keep the ballot pending, since no rule of its election has judged it: it may have met a validator's bug.

        The refusal's words decide nothing, because one validator can choose them. Only the gateway's next start sends
        the ballot again, because each attempt delays all later nonces. While it is pending, the gateway does not say
        `delivered`. So if the election closes first, its result says `timed-out`.

        A ballot that needs more gas than a block has is kept likewise.
        """
        entry.queued = False
        entry.failed = TOO_MUCH_GAS if isinstance(refusal, TooMuchGas) else REFUSED
        id_ = entry.record.election
        kept = self.kept.setdefault(id_, [])
        kept.append(entry)
        if len(kept) > 1:
            return []
        if entry.failed == TOO_MUCH_GAS:
            log.warning("a ballot of election %d cannot be sent: %s", id_, refusal.words)
        else:
            log.warning(
                "the validators have refused a ballot of election %d; one of them says %.500r", id_, str(refusal)
            )
        return [Later([partial(self._end_kept, id_)])]

    async def _end_kept(self, id_: int) -> list[Step]:
        """Wait until an election is over, and then end its kept ballots."""
        while True:
            election = await self.queries.ask(partial(self._elections.get, id_))
            if election is not None and self._is_over(election):
                return [self._end_too_late(election, self.kept.pop(id_))]
            await asyncio.sleep(ASK_AGAIN_S)

    def on_sender_refused(self, entries: list[Entry[Ballot]], refusal: Refusal) -> list[Step]:
        return [Enqueue(entries)]

    def _is_sendable(self, election: ProvenElection, entry: Entry[Ballot]) -> bool:
        """Whether a ballot may go to the chain as it is. An open one in a secret election would make a vote public."""
        definition = election.definition
        if entry.record.kind not in kinds_taken(definition) or is_orphan(entry, definition):
            return False
        return self._has_right_nullifier(election, entry)

    def _has_right_nullifier(self, election: ProvenElection, entry: Entry[Ballot]) -> bool:
        """Whether a ballot that is no orphan was made with its election's key. Else its voter could count twice.

        A journaled ballot is complete, so the key itself may be gone by now.
        """
        return _was_made_with_key(entry) or self._elections.key_fits(election)

    def _complete(self, election: ProvenElection, entry: Entry[Ballot]) -> list[Step]:
        """Fit a ballot to its election, which may have been unknown when it was accepted; or reject it."""
        if is_orphan(entry, election.definition):
            return [Reject([entry], ID_TAKEN)]
        kind = entry.record.kind
        if not self._has_right_nullifier(election, entry):
            words = "this gateway lacks the key that the election was created with"
            return [Reject([entry], Refusal("KeyMismatch", words))]
        if (KIND_OPEN if kind == KIND_CHOICE else kind) not in kinds_taken(election.definition):
            if not election.definition.is_secret:
                return [Reject([entry], Refusal.of_outcome(Outcome.NOT_ALLOWED))]
            words = "the gateway did not know yet that this election is secret; send the vote again"
            return [Reject([entry], Refusal("KindNotAllowed", words))]
        if (ballot := completed(election.paper, entry.record)) is None:
            return [Reject([entry], Refusal.of_outcome(Outcome.CHOICE_OUTSIDE))]
        if ballot is entry.record:
            return [Enqueue([entry])]
        return [Amend(entry, ballot, entry.note), Enqueue([entry])]

    async def _look_up_election(self, election: int) -> list[Step]:
        if not await self.queries.ask(partial(self._elections.ensure, election)):
            self._missing.add(election)
        self._lookups.discard(election)
        return []

    def take(self, queue: Queue[Ballot]) -> list[Entry[Ballot]]:
        """Take one batch, within the limits of ballots, bytes and gas."""
        first = queue[0].record
        election = self._elections.known(first.election)
        entries = list[Entry[Ballot]]()
        size = 0
        ballots_max = self._ballots_max
        if first.kind == KIND_SECRET:
            ballots_max = min(ballots_max, self._secret_pace.ballots_max)
        if election is not None:
            # Only the gas of secret ballots depends on their bytes, and these all have the same length.
            record_bytes = RECORD_HEAD_BYTES + len(first.content)
            gas = partial(batch_gas_max, election.stored)
            ballots_max = min(ballots_max, len(queue))
            while ballots_max > 1 and gas(self._elections.rules, ballots_max, ballots_max * record_bytes) > GAS_MAX:
                ballots_max = ballots_max * 7 // 8
        self._missing.discard(first.election)
        while queue and len(entries) < ballots_max:
            ballot = queue[0].record
            size += RECORD_HEAD_BYTES + len(ballot.content)
            if entries and size > self._bytes_max:
                break
            if entries and election is not None and not self._is_sendable(election, queue[0]):
                break
            entries.append(queue.popleft())
        self._linger.sent(len(entries))
        return entries

    def pack(self, entries: list[Entry[Ballot]]) -> PendingTransaction:
        """Ballots are sent only to an election that is known to take them.

        For one that was not found, a call that always fails goes in their place. It follows this gateway's earlier
        calls, one of which may create the election, and its block is one at which the election can be looked up again.
        """
        id_ = entries[0].record.election
        ballots = [entry.record for entry in entries]
        election = self._elections.known(id_)
        if election is None or not all(self._is_sendable(election, entry) for entry in entries):
            call = placeholder_call(id_)
            return PendingTransaction(call.to, call.data, call_gas(call.data), entries)
        calldata = cast_batch(id_, [ballot.packed() for ballot in ballots])
        gas = cast_batch_gas(calldata, len(entries), election.stored, self._elections.rules)
        return PendingTransaction(ELECTIONS, calldata, gas, entries)

    def on_sent(self, pending: PendingTransaction) -> None:
        self._secret_pace.sent(pending, asyncio.get_running_loop().time())

    def on_returned(self, pending: PendingTransaction) -> None:
        now_s = asyncio.get_running_loop().time()
        # Neither waiting for the period nor the distance between validators is slowness.
        self._secret_pace.ended(pending, now_s - self._chain.block_time_s, self._chain.round_trip_s)
        self._linger.answered(pending.entries, self.queues, self._last_received_ms, now_s)

    def settle(self, included: Included) -> list[Step]:
        receipt = included.receipt
        entries = included.pending.entries
        if not receipt.succeeded:
            return [FindRefusal(included)]
        cast = read_cast_event(receipt)
        location = included.location
        if cast is None or len(cast.outcomes) != len(entries):
            raise RuntimeError(f"block {location.block_number}: a batch of ballots has no matching BallotsCast event")
        accepted: list[Entry[Ballot]] = []
        steps: list[Step] = []
        for entry, code in zip(entries, cast.outcomes, strict=True):
            if code == _ACCEPTED:
                accepted.append(entry)
            elif code in (Outcome.REPEATED, Outcome.SUPERSEDED):
                steps.append(Later([partial(self._settle_seen, entry, location)]))
            elif code == Outcome.DEFERRED:
                due_s = (entry.record.cast_at - self._elections.rules.cast_ahead_ms_max) // 1000 + 1
                steps.append(self._retry_at(due_s, [entry]))
            elif code == Outcome.NULLIFIER_USED and entry.record.kind in (KIND_SECRET, KIND_SIGNED):
                # The voter's ballot on the chain may be from an earlier attempt, which was made with other randomness.
                refusal = Refusal.of_outcome(Outcome.NULLIFIER_USED)
                steps.append(Later([partial(self._settle_or_reject, entry, refusal)]))
            else:
                steps.append(_reject(entry, Outcome(code)))
        if accepted:
            steps.append(Settle(accepted, location, first_index=cast.first_index))
        return steps

    async def infer_refusal(self, pending: PendingTransaction, header: Header) -> Refusal | None:
        id_ = pending.entries[0].record.election
        election = await self.queries.ask(partial(self._elections.reread, id_))
        if election is None or not pending.data.startswith(CAST_BATCH):  # `on_reverted` looks the election up again
            return Refusal.of_error("UnknownElection", id_)
        if self._excludes_this_gateway(election) or not self._membership.allows(election.definition.registrars):
            return Refusal.of_error("NotRegistrar", self._membership.address)
        if self._is_over(election):
            return Refusal.of_error("ElectionNotOpen", id_, election.state)
        if header.timestamp < election.stored.opens_at:
            return Refusal.of_error("ElectionNotOpen", id_, ElectionState.SCHEDULED)
        return None

    async def on_reverted(self, pending: PendingTransaction, refusal: Refusal, header: Header) -> list[Step]:
        entries = pending.entries
        election = pending.entries[0].record.election
        was_cast = pending.data.startswith(CAST_BATCH)  # else another call stood in for the ballots: see `pack`
        if not was_cast or refusal.name == "UnknownElection":
            if not await self.queries.ask(partial(self._elections.ensure, election)):
                if self._elections.creations.is_unjudged(election):  # the organiser can repeat it after a fix
                    return [step for entry in entries for step in self.on_refused(entry, refusal)]
                return [Reject(entries, Refusal.of_error("UnknownElection", election))]
            return [Resend(pending, refusal) if was_cast else Enqueue(entries)]
        if refusal.name == "ElectionNotOpen":
            if refusal.arguments[1] == ElectionState.SCHEDULED:
                return await self._wait_for_opening(entries, header.timestamp, refusal)
            # Too late, but an earlier attempt may have arrived in time.
            return [Later([partial(self._settle_or_reject, entry, refusal) for entry in entries])]
        if refusal.name == "NotRegistrar":
            if self._excludes_this_gateway(await self.queries.ask(partial(self._election, entries[0].record))):
                return [Reject(entries, refusal)]
            await self._membership.await_refresh()
            return [Enqueue(entries, ASK_AGAIN_S)]  # `due` holds them, unless the gateway is voted in again by then
        return [Split(pending, refusal)]

    async def _wait_for_opening(self, entries: list[Entry[Ballot]], block_s: int, refusal: Refusal) -> list[Step]:
        """Retry or reject ballots that a block with the timestamp `block_s` has refused as too early.

        That block may be backdated by any amount. So a ballot that was accepted after the opening is always retried.
        An earlier one was accepted without its election's definition. It is retried only if the opening is near.
        """
        opens_at = (await self.queries.ask(partial(self._election, entries[0].record))).stored.opens_at
        if opens_at <= block_s:  # the time was not the reason: the trustees' key for these ballots was in lost blocks
            return [Reject(entries, refusal)]
        from_ms = 0 if opens_at - block_s <= OPENING_S else 1000 * opens_at
        timely = [entry for entry in entries if entry.record.cast_at >= from_ms]
        early = [entry for entry in entries if entry.record.cast_at < from_ms]
        return [self._retry_at(opens_at, timely), Reject(early, refusal)]

    def _retry_at(self, time_s: int, entries: list[Entry[Ballot]]) -> Step:
        """Send ballots again when an honest proposer's block would have this Unix time.

        The pause does not depend on a block's timestamp. Otherwise backdating could delay them beyond the grace.
        """
        return Enqueue(entries, min(max(self._chain.seconds_until(time_s), ASK_AGAIN_S), DEFERRED_S_MAX))

    async def _election(self, sent: Ballot) -> ProvenElection:
        """The election of a ballot that was sent. Raises NoValidator."""
        election = self._elections.known(sent.election) or await self._elections.get(sent.election)
        if election is None:
            raise NoValidator(f"election {sent.election} has not been seen here yet")
        return election

    async def _settle_seen(self, entry: Entry[Ballot], location: Location) -> list[Step]:
        """Settle a ballot that changed nothing at `location`: the chain has it already, or a later one of its voter."""
        ballot = entry.record

        async def query() -> tuple[ChainRecord, Ballot, bool]:
            election = await self._election(ballot)
            found = await self.recorded(election, ballot)
            if found is None or not isinstance(found.record, Ballot):
                raise NoValidator("the ballot is in a final block, but no reachable validator has it")
            return found, found.record, same_ballot(found.record, ballot, revote=election.definition.revote)

        found, recorded, is_same = await self.queries.ask(query)
        if is_same:
            return self._settle_as_repeated(entry, found)
        self._note_time(recorded)
        return [Settle([entry], location, "superseded" if recorded.cast_at >= ballot.cast_at else "replayed")]

    async def _settle_or_reject(self, entry: Entry[Ballot], refusal: Refusal) -> list[Step]:
        """Settle a refused ballot if the chain already has an identical ballot. Otherwise, reject it."""
        ballot = self.as_sent(entry.record)
        election = await self.queries.ask(partial(self._election, ballot))
        on_chain = await self.queries.ask(partial(self.recorded, election, ballot))
        revote = election.definition.revote
        if on_chain is not None and same_ballot(on_chain.record, ballot, revote=revote):
            return self._settle_as_repeated(entry, on_chain)
        if on_chain is None or revote:
            return [Reject([entry], refusal)]
        if ballot.kind == KIND_SECRET:
            return [Reject([entry], _SECRET_STANDS, "nullifier_used")]
        return [_reject(entry, Outcome.NULLIFIER_USED)]

    def _settle_as_repeated(self, entry: Entry[Ballot], on_chain: ChainRecord) -> list[Step]:
        """Settle an entry as the chain's copy of its ballot. If that has another record id, both ids stay valid."""
        own = entry.record
        recorded = on_chain.record
        assert isinstance(recorded, Ballot)
        self._note_time(recorded)
        settle = Settle([entry], on_chain.location, "repeated", on_chain.index)
        recorded = recorded._replace(cast_at=own.cast_at)  # the entry's key must stay
        if recorded == own:
            return [settle]
        if self.by_record_id.get(own.record_id) is entry:
            del self.by_record_id[own.record_id]
        self.by_record_id.setdefault(recorded.record_id, entry)
        self.alias(own.record_id, entry)
        former_ids = entry.note if len(entry.note) > DIGEST_BYTES else b""
        return [Amend(entry, recorded, former_ids + own.record_id), settle]

    def _note_time(self, recorded: Ballot) -> None:
        """Make sure that the voter's next ballot is later than one that was seen on the chain."""
        if 0 < self.last_cast_at(*recorded[:2]) < recorded.cast_at:
            self._later_at[recorded[:2]] = recorded.cast_at


def _was_made_with_key(entry: Entry[Ballot]) -> bool:
    """Whether a ballot's key was compared with its election's definition, when it was accepted or first sent.

    Only a sealed ballot or an option's number can be accepted without the definition, and then has no note. Release
    2.0.0 did not write KEY_CHECKED, so its sealed ballots cannot be told from those.
    """
    return bool(entry.note) or entry.is_rewound or entry.record.kind not in (KIND_CHOICE, KIND_SEALED)


def _reason(refusal: Refusal) -> str:
    """The API's code for a refusal. `election-not-open` is split by state: only a closed election misses a ballot."""
    match refusal:
        case Refusal(name="ElectionNotOpen", arguments=(_, int(state))) if state in tuple(ElectionState):
            return f"election-{ElectionState(state).name.lower()}"
    return refused(refusal).code


def _reject(entry: Entry[Ballot], outcome: Outcome) -> Reject:
    return Reject([entry], Refusal.of_outcome(outcome), outcome.name.lower())


# One sealed ballot of the largest size always fits into a transaction.
assert rules(NEWEST).sealed_bytes_max + 4096 < TRANSACTION_BYTES_MAX
