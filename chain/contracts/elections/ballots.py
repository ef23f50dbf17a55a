"""Casts ballots: decides which of them count, appends these to the election's log, and updates the sums.

There is one rule for numbers and for ciphertexts: sums += weight × (new marks − this voter's previous marks).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import replace
from hashlib import sha256

from chain.contracts import flatlog
from chain.contracts.addresses import ELECTIONS
from chain.contracts.context import Appended, BlockContext, Call
from chain.contracts.elections import lifecycle, roll, storage
from chain.contracts.elections.records import (
    BATCH_ARGUMENTS,
    CAST_AT,
    KIND_AT,
    RECORD_HEAD_BYTES,
    CastOutcome,
    Outcome,
    cast_event,
    leaf_prefix,
    single_record,
    unpack_records,
)
from chain.contracts.elections.storage import ABI, Election, Flag, Turnout
from chain.contracts.elections.voters import Standing, Voters, names_of
from chain.contracts.flatlog import INDEX_BYTES
from chain.contracts.layout import data_slot
from chain.election.content import KIND_OPEN, KIND_SEALED, kinds_taken
from chain.election.state import ElectionState
from chain.rules import Rules
from chain.secret.batch import add_weighted

CAST_GAS = 30_000
RECORD_GAS = 2_000
# These two cover a small election. Nodes pace their blocks by gas, so a higher price would delay the commonest ballots.
_MARKS_INCLUDED, _BYTES_INCLUDED = 8, 1_024
_MARK_GAS = 20_000  # for each mark of the ballot paper, once in a call: its sum is written
_OPEN_MARK_GAS = 500  # for each mark of each open ballot
_ROLL_GAS = 20_000  # for each ballot: the voter is looked up on the roll
_REVOTE_GAS = 100_000  # for each ballot: more records are read and written
_SIGNATURE_GAS = 1_200_000
_WEIGHT_MARK_GAS = 1_000_000  # for each mark: its ciphertext is multiplied by a weight
_REPLACED_MARK_GAS = 250_000  # for each mark of a secret ballot that is replaced: its ciphertext is added up again
_CASTABLE = (ElectionState.OPEN, ElectionState.DELIVERING)


def batch_gas(election: Election, rules: Rules, count: int, bytes_count: int) -> int:
    """The gas that a call pays before any of its `count` records, of `bytes_count` bytes in all, is checked."""
    flags, marks = election.flags, max(0, election.marks_count - _MARKS_INCLUDED)
    each = RECORD_GAS + _ROLL_GAS * (Flag.ROLL in flags) + _REVOTE_GAS * (Flag.REVOTE in flags)
    once = CAST_GAS + _MARK_GAS * marks + storage.PAPER_BYTE_GAS * max(0, election.definition_bytes - _BYTES_INCLUDED)
    if election.is_secret:
        return once + each * count + rules.secret_gas(bytes_count)
    return once + (each + _OPEN_MARK_GAS * marks + _SIGNATURE_GAS * (Flag.CODES in flags)) * count


def batch_gas_max(election: Election, rules: Rules, count: int, bytes_count: int) -> int:
    """The most gas that such a call can use, besides the intrinsic gas: secret ballots also pay for their weights."""
    replaced = count * (Flag.REVOTE in election.flags)
    weights = count + replaced if Flag.ROLL in election.flags else min(replaced, 1)
    return batch_gas(election, rules, count, bytes_count) + _weights_gas(election, weights, replaced)


def _weights_gas(election: Election, weights: int, replaced: int) -> int:
    """The gas for multiplying ciphertexts by this many different weights, and for taking replaced ballots out."""
    has_sums = election.is_secret and not election.is_shuffled
    return has_sums * election.marks_count * (_WEIGHT_MARK_GAS * weights + _REPLACED_MARK_GAS * replaced)


def cast_batch(call: Call) -> bytes:
    """Cast packed records. Each is accepted or refused on its own, and one event has all outcomes."""
    call.charge(CAST_GAS)
    begin, end = ABI.tail_bytes(call.data, BATCH_ARGUMENTS)
    packed = call.data[begin:end]
    places = unpack_records(packed)
    box = _open_box(call, len(places), len(packed))
    box.flush(box.put(packed, places, begin))
    return b""


def cast(call: Call) -> bytes:
    """Cast one open or sealed ballot at the block's time, or revert with the reason."""
    call.charge(CAST_GAS)
    record = single_record(call.data, 1000 * call.block.timestamp % (1 << 48))
    box, kind = _open_box(call, 1, len(record)), record[KIND_AT]
    # Validators check signatures and proofs only in `castBatch`.
    if box.election.is_signed or kind not in box.kinds:
        raise ABI.revert("KindNotAllowed", kind)
    (outcome,) = box.put(record, ((0, len(record)),), None)
    if outcome in (Outcome.REPEATED, Outcome.NULLIFIER_USED):
        raise ABI.revert("AlreadyCast", record[:32], box.existing_index)
    if outcome:
        raise ABI.revert("BallotRefused", outcome)
    box.flush(b"\0")
    return b""


def _open_box(call: Call, count: int, bytes_count: int) -> "_BallotBox":
    """Charge for the records, and open the election in the call's first argument. Reverts if nobody may cast now."""
    election = lifecycle.require_own(call, int.from_bytes(call.data[4:36], "big"))
    call.charge(batch_gas(election, call.block.rules, count, bytes_count) - CAST_GAS)
    lifecycle.require_state(call, election, _CASTABLE)
    box = _BallotBox(call, election)
    if election.is_secret and box.paper.form is None:  # the trustees have no key yet
        raise ABI.revert("ElectionNotOpen", election.id, int(ElectionState.SCHEDULED))
    return box


def end_block(block: BlockContext) -> None:
    """Write the new tree nodes and the root of every election log that grew in this block."""
    state = block.state
    for number in sorted(block.appended):
        if number != flatlog.ANCHORS_LOG:
            id_ = state.storage(ELECTIONS, data_slot(storage.IDS_SLOT) + number - 1)
            storage.write_hash(state, storage.log_slots(id_)[1], flatlog.append(state, number, block.appended[number]))


class _BallotBox:
    """Collects the ballots of one call.

    `put` checks records and buffers the accepted ballots. `flush` then adds these ballots to the sums and the block.
    """

    def __init__(self, call: Call, election: Election) -> None:
        self._state = state = call.block.state
        self._call = call
        self.election = election
        self.paper = storage.read_paper(state, election)
        self.kinds = kinds_taken(self.paper.definition)
        self._content_bytes = self.paper.signed_bytes or election.marks_count
        self._leaf_prefix = b"\0" + leaf_prefix(call.block.domain, election.id)
        self._first = state.storage(ELECTIONS, election.base + storage.LOG_SIZE)
        self._voters = Voters(call, election) if Flag.REVOTE in election.flags else None
        self._turnout = storage.read_turnout(state, election)
        # How many more voters a shuffled election takes.
        self._room = None if election.voters_max is None else election.voters_max - self._turnout.voters
        self._late_ms = late_ms = election.refuses_from_ms
        self._too_late = b"" if late_ms is None else min(late_ms, (1 << 48) - 1).to_bytes(6, "big")  # as in a record
        self._entries: list[bytes] = []  # the new entries of the log
        self._leaf_hashes: list[bytes] = []
        self._open: dict[bytes, bytes] = {}  # plain marks that were found to obey the rules
        # Each ballot's marks and weight. A ballot that is replaced comes again, with a negative weight.
        self._terms: list[tuple[bytes, int]] = []
        # When a nullifier or record id is already in use, this is the log index of the ballot that uses it.
        self.existing_index = 0

    def put(self, data: bytes, places: Iterable[tuple[int, int]], offset: int | None) -> bytes:
        """Check the packed records at `places` in `data`, and collect the accepted ones. Returns the Outcome of each.

        `offset` is the position of `data` in the calldata. It is None for `cast`, whose calldata has no packed record.

        This is deliberately one long loop that uses local variables. Function calls and attribute lookups would
        double its run time for the commonest ballot: open, without a roll, and the voter's first.
        """
        state, election, block = self._state, self.election, self._call.block
        record, known_open, prefix = state.record, self._open.get, self._leaf_prefix
        by_nullifier, by_record_id = flatlog.id_prefix(election.number), flatlog.record_id_prefix(election.number)
        has_roll, voters, too_late = Flag.ROLL in election.flags, self._voters, self._too_late
        roll_entries = storage.read_roll(state, election).entries if has_roll else 0
        entries, leaf_hashes, terms = self._entries, self._leaf_hashes, self._terms
        new: dict[bytes, bytes] = {}  # maps the lookup keys of this call's ballots to their log indexes
        index = self._first
        full_at = None if self._room is None else index + self._room
        place = block.number.to_bytes(INDEX_BYTES, "big") + block.position.to_bytes(3, "big")
        outcomes = bytearray()
        for begin, end in places:
            nullifier = data[begin : begin + 32]
            marks: bytes | Outcome | None = known_open(data[begin + KIND_AT : end])
            if marks is None:
                marks = self._marks(nullifier, data[begin + KIND_AT : end])
            if not isinstance(marks, bytes):
                outcomes.append(marks)
                continue
            weight = roll.weight_of(state, election, roll_entries, nullifier) if has_roll else 1
            if not weight:
                outcomes.append(Outcome.NOT_ON_ROLL)
                continue
            record_key = by_record_id + data[begin + 32 : begin + 64]
            packed_index = index.to_bytes(INDEX_BYTES, "big")
            if voters is not None:
                if outcome := self._replace(voters, data[begin:end], marks, weight, index):
                    outcomes.append(outcome)
                    continue
                new[record_key] = packed_index
            else:
                key = by_nullifier + nullifier
                stored = new.get(key) or record(key)
                if stored is not None and self._exists(stored, key in new):
                    outcomes.append(self._compare(data[begin + KIND_AT : end]))
                    continue
                stored = new.get(record_key) or record(record_key)
                if stored is not None and self._exists(stored, record_key in new):
                    outcomes.append(Outcome.RECORD_ID_TAKEN)
                    continue
                if too_late and data[begin + CAST_AT : begin + KIND_AT] >= too_late:
                    outcomes.append(Outcome.TOO_LATE)
                    continue
                if index == full_at:
                    outcomes.append(Outcome.FULL)
                    continue
                new[key] = new[record_key] = packed_index
            where = b"\0\0\0" if offset is None else (offset + begin).to_bytes(3, "big")
            entries.append(data[begin : begin + KIND_AT] + place + where)
            leaf_hashes.append(sha256(prefix + data[begin:end]).digest())
            terms.append((marks, weight))
            outcomes.append(0)
            index += 1
        state.add_records(new)
        return bytes(outcomes)

    def _marks(self, nullifier: bytes, tail: bytes) -> bytes | Outcome:
        """The bytes that a ballot adds to the sums, or why it is refused. `tail` is its record from the kind on."""
        kind, content = tail[0], tail[RECORD_HEAD_BYTES - KIND_AT :]
        if kind not in self.kinds:
            return Outcome.NOT_ALLOWED
        if kind == KIND_SEALED:
            return b"" if 1 <= len(content) <= self._call.block.rules.sealed_bytes_max else Outcome.NOT_ALLOWED
        if len(content) != self._content_bytes or (kind != KIND_OPEN and self.paper.signer(content) != nullifier):
            return Outcome.NOT_ALLOWED
        if self.election.is_shuffled:
            return b""
        marks = self.paper.marks(kind, content)
        if marks is None:
            return Outcome.CHOICE_OUTSIDE
        if kind == KIND_OPEN:
            self._open[tail] = marks
        return marks

    def _replace(self, voters: Voters, record: bytes, marks: bytes, weight: int, index: int) -> Outcome:
        """Apply the rules of `revote` to a packed record. If it is accepted at `index`, take out the ballot before."""
        election, block = self.election, self._call.block
        nullifier, cast_at = record[:32], int.from_bytes(record[CAST_AT:KIND_AT], "big")
        names = names_of(record[32:64], record[RECORD_HEAD_BYTES:] if election.is_signed else None)
        before, seen = voters.standing(nullifier), list(map(voters.seen_from, names))
        if seen[0] not in (None, nullifier):
            return Outcome.RECORD_ID_TAKEN
        if any(seen):
            if before is None or not (names[0] == before.names[:32] or names[1] == before.names[32:]):
                return Outcome.SUPERSEDED
            self.existing_index = before.at
            return Outcome.REPEATED
        if self._late_ms is not None and cast_at >= self._late_ms:
            return Outcome.TOO_LATE
        if cast_at > 1000 * block.timestamp + block.rules.cast_ahead_ms_max:
            return Outcome.DEFERRED
        if before is None and self._room is not None:
            if not self._room:
                return Outcome.FULL
            self._room -= 1
        voters.mark_seen(nullifier, names)
        if before is not None:
            if cast_at <= before.cast_at:
                return Outcome.SUPERSEDED
            self._terms.append((before.marks, -weight))
        ballot = Standing(index, 0 if before is None else before.earlier + 1, cast_at, b"".join(names), marks)
        voters.accept(nullifier, ballot)
        return Outcome.ACCEPTED

    def _exists(self, stored: bytes, is_new: bool) -> bool:
        """Decode `stored` into `existing_index`, and return whether that ballot is this call's or came before it.

        This matters when a call runs at a past height: the lookup by id also finds ballots cast after that height.
        """
        self.existing_index = int.from_bytes(stored, "big")
        return is_new or self.existing_index < self._first

    def _compare(self, tail: bytes) -> Outcome:
        """Whether a record repeats the ballot at `existing_index`. `tail` is the record from its kind on.

        A repeat may have another record id and time, so it is hashed with those of the stored ballot.
        """
        index, log = self.existing_index, self.election.number
        appended = self._call.block.appended.get(log)
        if index >= self._first:
            entry, leaf_hash = self._entries[index - self._first], self._leaf_hashes[index - self._first]
        elif appended is not None and index >= appended.first_index:
            here = index - appended.first_index
            entry, leaf_hash = appended.entries[here], appended.leaf_hashes[here]
        else:
            entry = flatlog.entry_at(self._state, log, index)
            leaf_hash = flatlog.node_reader(self._state, log)(0, index)
        is_equal = sha256(self._leaf_prefix + entry[:KIND_AT] + tail).digest() == leaf_hash
        return Outcome.REPEATED if is_equal else Outcome.NULLIFIER_USED

    def flush(self, outcomes: bytes) -> None:
        """Add the accepted ballots to the sums and to the block, and emit the event.

        The contract call must not fail after this, because additions to the block cannot be rolled back.
        """
        election, count = self.election, len(self._entries)
        if self._voters is not None:
            self._voters.write()
        if count:
            terms = Counter(self._terms)
            if not election.is_shuffled:
                (self._add_encrypted if election.is_secret else self._add_plain)(terms)
            self._add_turnout(terms)
            is_late = election.state_at(self._call.block.timestamp) is ElectionState.DELIVERING
            if is_late and election.rules.watches_late_ballots:
                storage.write_election(self._state, replace(election, late=election.late + count))
            self._state.set_storage(ELECTIONS, election.base + storage.LOG_SIZE, self._first + count)
            appended = self._call.block.appended.setdefault(election.number, Appended(self._first))
            appended.entries += self._entries
            appended.leaf_hashes += self._leaf_hashes
        self._call.event_logs.append(cast_event(CastOutcome(election.id, self._first, count, outcomes)))

    def _add_plain(self, terms: Counter[tuple[bytes, int]]) -> None:
        slots = storage.count_slots(self.election)
        changes = [0] * len(slots)
        for (marks, weight), times in terms.items():
            for position, mark in enumerate(marks):
                if mark:
                    changes[position] += mark * weight * times
        for slot, change in zip(slots, changes, strict=True):
            if change:
                self._state.set_storage(ELECTIONS, slot, self._state.storage(ELECTIONS, slot) + change)

    def _add_encrypted(self, terms: Counter[tuple[bytes, int]]) -> None:
        by_weight = defaultdict(list)
        for marks, weight in terms.elements():
            by_weight[weight].append(marks)
        replaced = len(self._terms) - len(self._entries)
        self._call.charge(_weights_gas(self.election, len(by_weight.keys() - {1}), replaced))
        if self._call.block.is_simulated:  # nobody has checked a simulated call's ballots: they may be no points
            return
        sums = add_weighted(storage.read_encrypted(self._state, self.election), by_weight)
        storage.write_encrypted(self._state, self.election, sums)

    def _add_turnout(self, terms: Counter[tuple[bytes, int]]) -> None:
        count, total, sealed_count, sealed_total = self._turnout
        for (marks, weight), times in terms.items():
            people = times if weight > 0 else -times
            count, total = count + people, total + weight * times
            if not marks and not self.election.is_secret:
                sealed_count, sealed_total = sealed_count + people, sealed_total + weight * times
        storage.write_turnout(self._state, self.election, Turnout(count, total, sealed_count, sealed_total))
        if self._turnout.voters < self.election.ballots_min <= count:
            storage.add_due(self._state, self.election)
