"""Reads from the chain; each response is checked against the gateway's own verified head before it is used.

The methods named `find_…` look an item up by its id (`light.reading.finding`), and may keep what they prove
(`light.reading.facts`). Their `Consistency` says what None means; those that take none are FRESH.
"""

import asyncio
import contextlib
import logging
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from hashlib import sha256
from itertools import groupby
from typing import Any, NamedTuple, TypeVar

from chain import hexes
from chain.block import Header
from chain.contracts.addresses import ANCHORS, ELECTIONS, VALIDATORS
from chain.contracts.anchors import SIZE_SLOT
from chain.contracts.contract import Abi
from chain.contracts.elections import counting, storage
from chain.contracts.elections.roll import ENTRY, next_hash
from chain.contracts.elections.storage import IDS_SLOT, Election, Roll
from chain.contracts.elections.views import ROLL_PAGE_MAX
from chain.contracts.layout import data_slot
from chain.contracts.trustees import document_parts, group_of, read_ceremony
from chain.election.state import ElectionState
from chain.finality import quorum, tolerance
from chain.rules import NEWEST, VERSION_SLOT, UnknownRules
from chain.secret.ballot import BallotForm, Ciphertext
from chain.secret.ceremony import trustees_text
from chain.secret.trustees import (
    InvalidDecryption,
    InvalidTrustees,
    TrusteeGroup,
    check_counts,
    check_factors,
    read_trustees,
    unpack_decryption,
)
from chain.state import EMPTY_CODE_HASH
from light.checking.proofs import (
    FinalBlock,
    NotProven,
    ProvenAccount,
    account_from_proof,
    check_final,
    receipt_at,
    slot_from_proof,
)
from light.checking.records import ANCHORS_ABI, ELECTIONS_ABI, Anchor, Ballot, Location
from light.following.barrier import ReadBarrier
from light.following.follower import BLOCKS_MAX, HEAD_WAIT_S, Follower
from light.following.hedging import TICK_S
from light.following.pool import REVERTED, NewerElection, NoValidator, Pool, Validator
from light.following.rpc_client import (
    RpcFailure,
    ValidatorRefusal,
    as_list,
    field_of,
    hex_bytes,
    hex_int,
    hex_list,
    in_parts,
)
from light.following.verdict import FinalityVerdict
from light.reading.contents import accepted_ballots, read_anchored
from light.reading.definitions import ProvenElection, ProvenSlots, ProvenTally, read_election, read_tally
from light.reading.facts import FACTS_BYTES_MAX, ProvenFacts
from light.reading.finding import Consistency, Lookup
from light.reading.rolls import Voters
from merkle.keccak import keccak256
from serving.admission.fairness import Allowance
from serving.admission.pacing import Pace
from serving.admission.reads import is_for_reader, keep_slot_for, without_slot
from serving.process.tasks import mark_retrieved
from serving.process.workers import compute

log = logging.getLogger(__name__)

T = TypeVar("T")

BLOCKS_KEPT = 16
BLOCK_BYTES_KEPT = 40 << 20  # of all of them together: BLOCKS_AT_ONCE full blocks fit
BLOCKS_AT_ONCE = 4
ELECTIONS_AT_ONCE = 20  # a page of the default size, so that it takes no more round trips than one election
PROOF_SLOTS_MAX = 64
ROLL_ENTRIES_KEPT = 2_000_000  # of all rolls together, at about 200 bytes each
_BY_NULLIFIER = "ballotByNullifier"
_BY_RECORD = "ballotByRecordId"
RUN_BALLOTS_MAX = 1_024  # keeping or hashing so many takes the event loop a few milliseconds


@dataclass(frozen=True, slots=True)
class ChainRecord:
    """A ballot or anchor found in a verified final block. `index` is the record's position in its log."""

    record: Ballot | Anchor
    index: int
    location: Location
    timestamp: int
    gas_used: int
    gas_price: int  # in wei for a unit of gas
    sender: bytes = b""  # the account that signed an anchor's transaction; empty for a ballot

    @classmethod
    def at(cls, block: FinalBlock, position: int, record: Ballot | Anchor, index: int) -> "ChainRecord":
        """The record that the block's transaction at `position` added to a log."""
        header = block.header
        transaction = block.transaction_at(position)
        _, gas_used = receipt_at(block, position)
        location = Location(header.number, header.hash, transaction.hash)
        gas_price = transaction.effective_gas_price(header.base_fee_per_gas)
        sender = transaction.sender if isinstance(record, Anchor) else b""  # recovering it hashes all bytes again
        return cls(record, index, location, header.timestamp, gas_used, gas_price, sender)


@dataclass(frozen=True, slots=True)
class BallotRun:
    """Ballots that one transaction has added to a log, in order. `first` is the first of them, with its place.

    A run never crosses an index that is a multiple of RUN_BALLOTS_MAX, so a large transaction has several.
    """

    first: ChainRecord
    ballots: Sequence[Ballot]
    record_ids: Sequence[bytes]

    def at(self, index: int) -> ChainRecord | None:
        """The ballot with this index in the log; None if it is not in this run."""
        offset = index - self.first.index
        return (
            replace(self.first, record=self.ballots[offset], index=index) if 0 <= offset < len(self.ballots) else None
        )

    def by_id(self, record_id: bytes) -> ChainRecord:
        """The ballot with this record id, which must be one of `record_ids`."""
        offset = self.record_ids.index(record_id)
        return replace(self.first, record=self.ballots[offset], index=self.first.index + offset)


class Decryptions(NamedTuple):
    """A secret election's encrypted sums, and the trustees' decryptions of them so far, by the trustees' numbers.

    Each has its second proof: see `chain.secret.trustees.unpack_decryption`.
    """

    sums: list[Ciphertext]
    packed: dict[int, bytes]


class ChainReader:
    """Verified reads of the chain. Each read raises NoValidator when no validator gives a valid response."""

    def __init__(self, pool: Pool, follower: Follower, facts_bytes_max: int = FACTS_BYTES_MAX) -> None:
        self._pool = pool
        self._follower = follower
        self.barrier = ReadBarrier(pool, follower)
        self.facts = ProvenFacts(pool, facts_bytes_max)
        self._blocks: OrderedDict[int, FinalBlock] = OrderedDict()
        self._fetches: dict[int, asyncio.Task[FinalBlock]] = {}  # under way, by height
        # Validators build a response before we learn its length, so readers must not ask for many blocks at once.
        self._reader_fetches = Allowance(BLOCKS_KEPT)
        self._reads: dict[Hashable, asyncio.Future[Any]] = {}  # under way: see `read_once`
        self._rolls: OrderedDict[int, tuple[Voters, asyncio.Lock]] = OrderedDict()  # the one read longest ago is first
        self._roll_entries = 0  # in all of them
        self._trustees: dict[int, tuple[TrusteeGroup, str]] = {}  # by ceremony
        self._has_met_newer = False

    @property
    def block_time_s(self) -> float:
        """The network's fixed time between blocks, or 0. Any wait for a transaction must allow for it."""
        return self._pool.block_time_s

    @property
    def round_trip_s(self) -> float:
        """The usual time of a round trip between two validators, as they report it, or to them if that is longer."""
        return max(self._pool.round_trip_s, self._pool.own_round_trip_s)

    @property
    def head(self) -> Header:
        """The header of the newest verified block."""
        return self._follower.head.header

    def seconds_until(self, time_s: float) -> float:
        """The seconds until most validators' clocks reach a Unix time; 0 if they may have, or are unknown."""
        return max(time_s - self._pool.time_s(time_s), 0.0)

    def pending_timestamp(self, asked_from_s: float) -> float:
        """See `Pool.pending_timestamp`."""
        return self._pool.pending_timestamp(asked_from_s)

    def allow_s(self, quick_s: float) -> float:
        """See `Pool.allow_s`."""
        return self._pool.allow_s(quick_s)

    @property
    def verdict(self) -> FinalityVerdict:
        """Says which of the blocks that were verified earlier may still be called final."""
        return self._pool.verdict

    async def election(self, id_: int, known: ProvenElection | None = None) -> ProvenElection | None:
        """An election at the verified head; None if it is proven not to exist.

        If `known` holds what was proven earlier, only the mutable fields are read.
        Raises NoValidator if a validator reports the election, but its block does not arrive within HEAD_WAIT_S and no
        quorum denies it; and its subclass NewerElection.
        """
        loop = asyncio.get_running_loop()
        end_s = loop.time() + self.allow_s(HEAD_WAIT_S)
        while True:
            header = self._follower.head.header
            found = await read_election(id_, header, ProvenSlots(partial(self._slots, header)), self._document, known)
            if found is not None:
                return found
            if known is None and not await self._is_election_reported(id_):
                break
            # Another gateway may have made the election in a block that has not arrived here yet.
            if not await self._follower.wait_for(header.number + 1, end_s - loop.time()):
                # Else one Byzantine validator could keep a lost id taken.
                if known is None and await self._is_election_denied(id_):
                    break
                raise NoValidator(f"election {id_} is reported by a validator, but its block has not arrived yet")
        self._pool.require()  # it may have been created in a block that the validators lack
        return None

    async def has_election(self, id_: int, header: Header) -> bool:
        """Whether the state of a verified header has an election, by a storage proof."""
        read = partial(self.read_storage, lambda slots: storage.read_election(slots, id_) is not None, header)
        return await self.read_once(("has election", id_, header.hash), read)

    async def _document(self, election: Election) -> bytes:
        """Fetch the document of an election's definition, and check it against its proven hash."""
        if election.version > NEWEST:
            reason = UnknownRules(election.version)
            if not self._has_met_newer:
                self._has_met_newer = True
                log.error("election %d cannot be read, so its pending records wait: %s", election.id, reason)
            raise NewerElection(str(reason))

        async def ask(validator: Validator) -> bytes:
            (document,) = await self.view_at(validator, ELECTIONS_ABI, "definition", election.id)
            if sha256(document).digest() != election.definition_hash:
                raise NotProven("the served definition does not match the hash on the chain")
            return bytes(document)

        return await self._pool.first_proof("the election's definition", ask)

    async def _is_election_reported(self, id_: int) -> bool:
        """Ask a validator whether the election exists, or all if our head may be old. The response is not proven."""
        call = _call(ELECTIONS, ELECTIONS_ABI.encode_call("election", id_))
        if not self._follower.caught_up:  # the first to answer may lag, too
            return not all(map(_denies_election, await self._pool.ask_all("eth_call", (call, "latest"))))
        try:
            result = await self._pool.ask("eth_call", (call, "latest"), read=hex_bytes)
        except ValidatorRefusal as error:
            if error.code != REVERTED:
                raise NoValidator(f"a validator refuses the call: {error}") from None
            return False
        return not _denies_election(hexes.data(result))

    async def _is_election_denied(self, id_: int) -> bool:
        """Whether a quorum of validators says that the election does not exist."""
        call = _call(ELECTIONS, ELECTIONS_ABI.encode_call("election", id_))
        responses = await self._pool.ask_all("eth_call", (call, "latest"))
        return sum(map(_denies_election, responses)) >= quorum(self._pool.set_size)

    async def anchor_count(self) -> int:
        """Return the number of anchors at the verified head, checked with a storage proof."""
        return (await self._slots(self._follower.head.header, ANCHORS, [SIZE_SLOT]))[0]

    async def rules_version(self) -> int:
        """Return the rules version that applies to the next block, checked with a storage proof."""
        return (await self._slots(self._follower.head.header, VALIDATORS, [VERSION_SLOT]))[0]

    async def anchors(self, first: int, count: int) -> list[ChainRecord]:
        """Read `count` anchors starting at log index `first`, and verify each against its block. All must exist."""

        async def check(height: int, listed: list[Any], at_once: asyncio.Semaphore) -> list[ChainRecord]:
            async with at_once:
                records = await _find_anchors(await self.block(height), [bytes(anchor[1]) for anchor in listed])
            if [record.index for record in records] != [int(anchor[0]) for anchor in listed]:
                raise NoValidator("a validator lists an anchor under a wrong index")
            return records

        async def ask(validator: Validator) -> list[ChainRecord]:
            (stored,) = await self.view_at(validator, ANCHORS_ABI, "anchors", first, count)
            if [int(anchor[0]) for anchor in stored] != list(range(first, first + count)):
                raise NoValidator("the validator did not list exactly the requested anchors")
            at_once = asyncio.Semaphore(BLOCKS_AT_ONCE)
            by_block = groupby(stored, lambda anchor: int(anchor[5]))
            parts = await asyncio.gather(*(check(height, list(listed), at_once) for height, listed in by_block))
            return [record for part in parts for record in part]

        return await self._pool.first_proof("these anchors", ask)

    async def election_page(
        self, first: int, count: int, known: Mapping[int, ProvenElection]
    ) -> tuple[int, list[ProvenElection]]:
        """Return the total number of elections and one page of them, in order of creation. Both are proven."""
        total, ids = await self.election_ids(lambda total: range(first, min(first + count, total)))
        found: list[ProvenElection | None] = []
        for begin in range(0, len(ids), ELECTIONS_AT_ONCE):
            part = ids[begin : begin + ELECTIONS_AT_ONCE]
            found += await asyncio.gather(*(self.election(id_, known.get(id_)) for id_ in part))
        return total, [election for election in found if election is not None]

    async def election_ids(self, places: Callable[[int], Sequence[int]]) -> tuple[int, list[int]]:
        """Return the total number of elections and the ids of selected elections. Both are proven.

        `places` receives the total, and returns the positions to read. Positions follow the order of creation.
        """
        header = self._follower.head.header
        (total,) = await self._slots(header, ELECTIONS, [IDS_SLOT])
        return total, await self._slots(header, ELECTIONS, [data_slot(IDS_SLOT) + place for place in places(total)])

    async def reported_elections_with(self, record_ids: Mapping[int, bytes]) -> list[int]:
        """Ask one validator which elections contain a given ballot. The response is not proven.

        `record_ids` maps each election id to the record id to look for.
        """
        requests = [
            ("eth_call", (_call(ELECTIONS, ELECTIONS_ABI.encode_call(_BY_RECORD, *ids)), "latest"))
            for ids in record_ids.items()
        ]

        async def ask(validator: Validator) -> list[bool]:
            return [
                not isinstance(response, ValidatorRefusal)
                and _decoded(ELECTIONS_ABI, _BY_RECORD, hex_bytes(response))[0]
                for response in await in_parts(partial(self._pool.batch, validator), requests)
            ]

        told = await self._pool.first_proof("which elections have the ballot", ask)
        return [election for election, is_there in zip(record_ids, told, strict=True) if is_there]

    async def find_ballot(self, election: int, record_id: bytes, consistency: Consistency) -> ChainRecord | None:
        """The ballot with this record id (32 bytes), even if a later one has replaced it."""

        async def read(block: FinalBlock) -> BallotRun:
            # Another reader of this block may keep the run: before the search, or while the search yields.
            positions = [] if self.kept_run(election, record_id) else await _positions_with(block, record_id)
            if (kept := self.kept_run(election, record_id)) is not None:
                return kept
            position, index, accepted = await _locate_ballot(block, positions, election, b"", record_id)
            return self._keep_run(block, position, accepted, index)

        run = self.kept_run(election, record_id)
        run = run or await self._view_lookup(ELECTIONS_ABI, _BY_RECORD, (election, record_id), read).find(consistency)
        return None if run is None else run.by_id(record_id)

    async def find_ballot_at(self, election: int, transaction_hash: bytes, index: int) -> ChainRecord | None:
        """The ballot that a transaction has added to an election's log at this index."""
        key = _place_key(election, transaction_hash, index)
        if (run := self.facts.find(BallotRun, key)) is not None:
            return run.at(index)
        if (located := await self.find_transaction(transaction_hash)) is None:
            return None
        if (run := self.facts.find(BallotRun, key)) is not None:  # kept by another reader of that block
            return run.at(index)
        accepted = dict(accepted_ballots(*located, election))
        return self._keep_run(*located, accepted, index).at(index) if index in accepted else None

    async def find_current_ballot(
        self, election: ProvenElection, nullifier: bytes, consistency: Consistency
    ) -> ChainRecord | None:
        """The ballot of a voter that counts. It is not kept, since a later one may replace it.

        With `revote`, no slot proves that a ballot is its voter's last. FRESH makes sure of it (`Lookup.find_latest`).
        The other levels return the latest ballot that a validator shows.
        """

        async def read(block: FinalBlock) -> ChainRecord:
            positions = await _positions_with(block, nullifier)
            position, index, accepted = await _locate_ballot(block, positions, election.id, nullifier, b"")
            return ChainRecord.at(block, position, accepted[index], index)

        lookup = self._view_lookup(ELECTIONS_ABI, _BY_NULLIFIER, (election.id, nullifier), read)
        if election.definition.revote and consistency is Consistency.FRESH:
            self._pool.require()
            is_closed = election.state == ElectionState.CLOSED  # then no block above our head has a ballot of it
            newest = self.head if is_closed else await self.barrier.wait()
            return await lookup.find_latest(newest.number)
        return await lookup.find(consistency, is_replaceable=election.definition.revote)

    def kept_run(self, election: int, record_id: bytes) -> BallotRun | None:
        """The run that has this ballot, if it is among the `facts`."""
        return self.facts.find(BallotRun, (election, record_id))

    def _keep_run(self, block: FinalBlock, position: int, accepted: dict[int, Ballot], index: int) -> BallotRun:
        """Keep the run around `index`, of the `accepted` ballots of a transaction by their indexes."""
        begin = index - index % RUN_BALLOTS_MAX
        lowest = next(iter(accepted))
        indexes = range(max(begin, lowest), min(begin + RUN_BALLOTS_MAX, lowest + len(accepted)))
        ballots = [accepted[at] for at in indexes]
        first = ChainRecord.at(block, position, ballots[0], indexes[0])
        run = BallotRun(first, ballots, [ballot.record_id for ballot in ballots])
        election = ballots[0].election
        keys = [_place_key(election, first.location.transaction_hash, index)]
        keys += [(election, record_id) for record_id in run.record_ids]
        ids_bytes = [32, 32] * len(ballots)
        self.facts.keep(run, keys, block.header.number, ids_bytes + [len(ballot.content) for ballot in ballots])
        return run

    async def find_anchor(self, batch_id: bytes, consistency: Consistency) -> ChainRecord | None:
        """The anchor of a batch, by its id (32 bytes).

        Only FRESH uses the `facts`: whether an anchor is accepted must not depend on what readers have looked up.
        """

        async def read(block: FinalBlock) -> ChainRecord:
            return (await _find_anchors(block, [batch_id]))[0]

        key = "anchor", batch_id
        uses_facts = consistency is Consistency.FRESH
        if uses_facts and (kept := self.facts.find(ChainRecord, key)) is not None:
            return kept
        found = await self._view_lookup(ANCHORS_ABI, "anchorOf", (batch_id,), read).find(consistency)
        if uses_facts and found is not None:
            self.facts.keep(found, [key], found.location.block_number, ())
        return found

    async def find_transaction(self, transaction_hash: bytes) -> tuple[FinalBlock, int] | None:
        """A transaction's verified block, and its position there."""

        async def read(block: FinalBlock) -> tuple[FinalBlock, int]:
            pace = Pace()
            for position in range(len(block.transactions)):
                if block.hash_at(position) == transaction_hash:
                    return block, position
                await pace.yield_to_loop()
            raise NoValidator(f"a validator wrongly claims that the transaction is in block {block.header.number}")

        request = "eth_getTransactionReceipt", (hexes.data(transaction_hash),)
        return await Lookup(self._pool, self, request, partial(_height_in, "blockNumber"), read).find(Consistency.FRESH)

    async def find_block(self, block_hash: bytes) -> FinalBlock | None:
        """The verified block with this hash. Block 0 is not found, since it has no certificate."""

        async def read(block: FinalBlock) -> FinalBlock:
            if block.header.hash != block_hash:
                raise NoValidator(f"a validator wrongly claims that block {block.header.number} has this hash")
            return block

        if block_hash == self._follower.first_header.hash:
            return None
        request = "eth_getBlockByHash", (hexes.data(block_hash), False)
        return await Lookup(self._pool, self, request, partial(_height_in, "number"), read).find(Consistency.FRESH)

    async def find_block_at(self, height: int) -> FinalBlock | None:
        """The verified block at a height. Block 0 is not found, since it has no certificate."""
        if height > self.head.number:
            await self.barrier.wait()
        return await self.block(height) if 1 <= height <= self.head.number else None

    def _view_lookup(
        self, abi: Abi, name: str, arguments: Sequence[object], read: Callable[[FinalBlock], Awaitable[T]]
    ) -> Lookup[T]:
        """A lookup by a contract's view of a record, whose last field is the height of the record's block."""

        def read_height(response: Any) -> int | None:
            try:
                is_found, stored = _decoded(abi, name, hex_bytes(response))
            except NoValidator as error:
                raise RpcFailure(str(error)) from None
            return int(stored[-1]) if is_found else None

        request = "eth_call", (_call(abi.address, abi.encode_call(name, *arguments)), "latest")
        return Lookup(self._pool, self, request, read_height, read)

    async def reported_failure(self, transaction_hash: bytes) -> tuple[str, bytes]:
        """Why a transaction failed, as most validators say: the EVM's reason, and the revert data. It is not proven."""
        said: Counter[tuple[str, bytes]] = Counter()
        for response in await self._pool.ask_all("poa_getFailure", (hexes.data(transaction_hash),)):
            if response is None:
                said["", b""] += 1
                continue
            with contextlib.suppress(RpcFailure):
                said[str(field_of(response, "reason")), hex_bytes(field_of(response, "revertData"))] += 1
        return max(said, key=said.__getitem__, default=("", b""))

    async def reported_filled_heights(self, last: int, count: int) -> list[int]:
        """Heights up to `last`, descending, among which are the newest `count` blocks that have transactions.

        All validators are asked, so one that is honest and has block `last` is enough. The caller must check the
        blocks, since each of the others may add `count` heights of empty ones.
        """
        lists = []
        for response in await self._pool.ask_all("poa_getFilledHeights", (count, hex(last))):
            if isinstance(response, list):
                with contextlib.suppress(RpcFailure):
                    lists.append([hex_int(height) for height in response[:count]])
        if not lists:
            raise NoValidator("no validator lists the blocks that have transactions")
        return sorted({height for heights in lists for height in heights if 1 <= height <= last}, reverse=True)

    async def account(self, address: bytes, header: Header) -> tuple[ProvenAccount, bytes]:
        """An account and its code, both proven against `header`, a verified header."""
        account, _ = await prove_account(self._pool, header, address)

        async def ask(validator: Validator) -> bytes:
            code = hex_bytes(await self._pool.call(validator, "eth_getCode", (hexes.data(address), hex(header.number))))
            if keccak256(code) != account.code_hash:
                raise NotProven("the served code does not match the hash on the chain")
            return code

        return account, b"" if account.code_hash == EMPTY_CODE_HASH else await self._pool.first_proof("the code", ask)

    async def reported_height(self) -> int:
        """The height of one validator's newest block, but at least what the probes have found. It is not proven."""
        try:
            return max(await self._pool.ask("eth_blockNumber", (), read=hex_int), self._pool.best_height())
        except ValidatorRefusal as error:
            raise NoValidator(f"a validator refuses to tell its height: {error}") from None

    async def tally(self, election: ProvenElection) -> ProvenTally:
        """The sums at the verified head, from storage proofs. Concurrent callers share one read."""
        return (await self.election_and_tally(election))[1]

    async def election_and_tally(self, known: ProvenElection) -> tuple[ProvenElection, ProvenTally]:
        """Like `tally`, with the election as it is in the same block. That needs no further proof."""
        header = self._follower.head.header
        return await self.read_once(("tally", known.id, header.hash), partial(self._tally, known, header))

    async def once_stored(self, read: Callable[[], Awaitable[T]]) -> T:
        """Await a `read` at the head, and repeat it for a while if it fails before a quorum has stored that block.

        The barrier lets readers go on as soon as one validator has served the block. That one may then fail, or lie.
        """
        loop = asyncio.get_running_loop()
        end_s = loop.time() + self.allow_s(HEAD_WAIT_S)
        while 0 <= self._pool.quorum_height() < self.head.number and loop.time() < end_s:
            with contextlib.suppress(NoValidator):
                return await read()
            async with without_slot():
                await asyncio.sleep(TICK_S)
        return await read()

    async def read_once(self, key: Hashable, read: Callable[[], Awaitable[T]]) -> T:
        """Await `read()`, or join the read with the same key that is under way ("single flight")."""
        reading: asyncio.Future[T] | None = self._reads.get(key)
        if reading is None:
            reading = self._reads[key] = asyncio.ensure_future(read())
            reading.add_done_callback(lambda _: self._reads.pop(key))
            reading.add_done_callback(mark_retrieved)
            keep_slot_for(reading)
            return await asyncio.shield(reading)
        async with without_slot():  # any number of readers may join a read
            return await asyncio.shield(reading)

    async def _tally(self, known: ProvenElection, header: Header) -> tuple[ProvenElection, ProvenTally]:
        slots = ProvenSlots(partial(self._slots, header))
        tally = await read_tally(known, header, slots)
        election = await read_election(known.id, header, slots, self._document, known)
        if election is None or tally is None:
            raise NoValidator(f"the block that created election {known.id} has not arrived yet")
        return election, tally

    async def read_storage(self, reading: Callable[[ProvenSlots], T], header: Header | None = None) -> T:
        """Call `reading`, a function that reads contract storage, and return its result.

        Every slot that the function reads is proven against the state root of `header`, a verified header
        (default: the head).
        """
        return await ProvenSlots(partial(self._slots, header or self._follower.head.header)).read(reading)

    async def trustees(self, ceremony: int) -> tuple[TrusteeGroup, str]:
        """A confirmed ceremony's trustees, and the document which shows that their shares belong to their key.

        Both come from proven slots, and never change. A served document would not do: anybody can add to it two
        trustees whose keys cancel out. Raises NoValidator, also if the document does not hold.
        """

        def reading(slots: ProvenSlots) -> tuple[TrusteeGroup, list[list[str]]] | None:
            found = read_ceremony(slots, ceremony)
            return None if found is None else (group_of(slots, found), document_parts(slots, found))

        if ceremony not in self._trustees:
            if (read := await self.read_storage(reading)) is None:
                raise NoValidator(f"the block that began ceremony {ceremony} has not arrived yet")
            self._trustees[ceremony] = read[0], await asyncio.to_thread(_trustees_document, *read)
        return self._trustees[ceremony]

    async def decryptions(self, election: ProvenElection) -> Decryptions:
        """The sums of a secret election at the verified head, and the decryptions that `election` knows of.

        These are checked against their proven hashes, but their proofs are not checked: see `check_count`.
        """
        stored = election.stored

        def reading(slots: ProvenSlots) -> tuple[list[Ciphertext], dict[int, bytes]]:
            places = {number: counting.decryption_slot(stored, number) for number in counting.decrypters(stored)}
            return storage.read_encrypted(slots, stored), {n: storage.read_hash(slots, at) for n, at in places.items()}

        async def ask(validator: Validator) -> dict[int, bytes]:
            served = dict(zip(*await self.view_at(validator, ELECTIONS_ABI, "decryptions", stored.id), strict=False))
            if any(sha256(served.get(number, b"")).digest() != hash_ for number, hash_ in hashes.items()):
                raise NotProven("the served decryptions do not match the hashes on the chain")
            return {number: served[number] for number in hashes}

        sums, hashes = await self.read_storage(reading)
        return Decryptions(sums, await self._pool.first_proof("the trustees' decryptions", ask) if hashes else {})

    async def check_count(self, election: ProvenElection, counts: Sequence[int]) -> None:
        """Verify a secret election's counts against both proofs of each trustee, without trusting the validators.

        Raises NoValidator if no validator serves the proofs, InvalidDecryption if they are invalid.
        """
        if not election.is_counted:  # it was read before its tally, and may not know all decryptions
            election = await self.election(election.id, election) or election
        if (form := election.paper.form) is None:
            raise InvalidDecryption(f"election {election.id} has no trustees' key")
        group, _ = await self.trustees(election.stored.ceremony)
        await compute(_check_count, form, group, await self.decryptions(election), tuple(counts))

    def known_voters(self, id_: int) -> Voters | None:
        """An election's roll as far as `voters` has read it, without asking anybody; None if it has not."""
        return self._rolls[id_][0] if id_ in self._rolls else None

    async def voters(self, id_: int, roll: Roll) -> Voters:
        """An election's roll, with at least the entries of `roll`, which must be proven (`ProvenElection.roll`).

        Only entries that are new since the last call are fetched. They are checked against the roll's hash.
        """
        voters, lock = self._rolls[id_] = self._rolls.pop(id_, (Voters(), asyncio.Lock()))

        async def ask(validator: Validator) -> bytes:
            pages = []
            hash_ = voters.hash
            at = len(voters)
            while count := min(roll.entries - at, ROLL_PAGE_MAX):
                (page,) = await self.view_at(validator, ELECTIONS_ABI, "rollEntries", id_, at, count)
                if len(page) != count * ENTRY.size:
                    raise NotProven(f"it does not serve the roll's entries from {at} on")
                pages.append(page)
                hash_ = next_hash(hash_, page)
                at = at + count
            if hash_ != roll.hash:
                raise NotProven("the served roll does not match the hash on the chain")
            return b"".join(pages)

        if len(voters) < roll.entries:
            async with lock:
                if len(voters) < roll.entries:
                    voters.extend(packed := await self._pool.first_proof("the roll", ask), roll.hash)
                    if self.known_voters(id_) is voters:  # else it was forgotten meanwhile
                        self._roll_entries += len(packed) // ENTRY.size
            while len(self._rolls) > 1 and self._roll_entries > ROLL_ENTRIES_KEPT:
                self._roll_entries -= len(self._rolls.popitem(last=False)[1][0])
        return voters

    async def revert_data(self, sender: bytes, to: bytes, data: bytes, height: int) -> bytes | None:
        """Repeat a call on a block's state. Returns the revert data, or None if the call succeeds.

        Nothing proves that, and records are rejected on it. So more validators must agree than may lie.
        """
        call = _call(to, data) | {"from": hexes.data(sender)}
        told: Counter[bytes | None] = Counter()
        for response in await self._pool.ask_all("eth_call", (call, hex(height))):
            if not isinstance(response, ValidatorRefusal):
                told[None] += 1
            elif response.code == REVERTED:
                with contextlib.suppress(RpcFailure):
                    told[hex_bytes(response.data)] += 1
        needed = min(tolerance(self._pool.set_size) + 1, len(self._pool.validators))
        if max(told.values(), default=0) < needed:
            raise NoValidator(f"too few validators agree on why a call fails in block {height}: {needed} are needed")
        return max(told, key=told.__getitem__)

    async def blocks(self, first: int, last: int) -> AsyncIterator[FinalBlock]:
        """Yield the checked blocks from `first` to `last`, in order. `last` is at most the verified head's height.

        They are fetched as they are needed, since all of them together may take hundreds of megabytes.
        """

        async def ask(height: int, validator: Validator) -> list[FinalBlock]:
            served = await self._follower.blocks(validator, height, min(last - height + 1, BLOCKS_MAX))
            if not served:
                raise NotProven(f"it does not serve block {height}")
            for block in served:
                check_final(block, self._follower.validators_at(block.header.number), self._follower.domain)
                await asyncio.sleep(0)  # let other tasks run
            return served

        while first <= last:
            for block in await self._pool.first_proof(f"blocks {first} to {last}", partial(ask, first)):
                yield block
                first += 1

    async def view_at(self, validator: Validator, abi: Abi, name: str, *arguments: object) -> tuple[Any, ...]:
        """Call a contract's view function at one validator. Returns the decoded, unproven results."""
        call = _call(abi.address, abi.encode_call(name, *arguments))
        return _decoded(abi, name, hex_bytes(await self._pool.call(validator, "eth_call", (call, "latest"))))

    async def _slots(self, header: Header, contract: bytes, slots: Sequence[int]) -> list[int]:
        """Read a contract's storage slots, and verify their values against the state root in `header`."""
        values: list[int] = []
        for begin in range(0, len(slots), PROOF_SLOTS_MAX):
            _, part = await prove_account(self._pool, header, contract, slots[begin : begin + PROOF_SLOTS_MAX])
            values += part
        return values

    async def block(self, height: int) -> FinalBlock:
        """A checked block at or below the verified head."""
        if self.verdict.is_forked or height in self._blocks:
            self._pool.require(height)
        cached = self._blocks.get(height)
        if cached is not None:
            self._blocks.move_to_end(height)
            return cached
        # A validator may be a block ahead of us. That block is final, too, and will arrive here soon.
        if not await self._follower.wait_for(height, self.allow_s(HEAD_WAIT_S)):
            raise NoValidator(f"block {height} has not been seen here yet")
        if is_for_reader() and height not in self._fetches:
            async with self._reader_fetches.borrow(1, None):
                return await self._share_fetch(height)
        return await self._share_fetch(height)

    async def _share_fetch(self, height: int) -> FinalBlock:
        # Callers share a fetch. It outlasts them, or an impatient one would begin a large block again and again.
        if height not in self._fetches:
            if height in self._blocks or len(self._fetches) >= BLOCKS_KEPT:
                return self._blocks.get(height) or await self._fetch(height)
            self._fetches[height] = asyncio.create_task(self._fetch(height))
            self._fetches[height].add_done_callback(partial(self._end_fetch, height))
            keep_slot_for(self._fetches[height])
        return await asyncio.shield(self._fetches[height])

    def _end_fetch(self, height: int, fetch: asyncio.Task[FinalBlock]) -> None:
        del self._fetches[height]
        mark_retrieved(fetch)

    async def _fetch(self, height: int) -> FinalBlock:
        block = await self._follower.fetch(height)
        self._blocks[height] = block
        size = sum(kept.bytes_count for kept in self._blocks.values())
        while len(self._blocks) > BLOCKS_KEPT or size > BLOCK_BYTES_KEPT:
            size -= self._blocks.popitem(last=False)[1].bytes_count
        return block


async def prove_account(
    pool: Pool, header: Header, address: bytes, slots: Sequence[int] = ()
) -> tuple[ProvenAccount, list[int]]:
    """Fetch an account and the values of its `slots`, and verify them against `header`. Raises NoValidator."""
    parameters = proof_parameters(address, slots, header.number)

    async def ask(validator: Validator) -> tuple[ProvenAccount, list[int]]:
        response = await pool.call(validator, "eth_getProof", parameters)
        account = account_from_proof(header.state_root, address, hex_list(field_of(response, "accountProof")))
        proofs = [
            hex_list(field_of(entry, "proof")) for entry in as_list(field_of(response, "storageProof"), len(slots))
        ]
        return account, [slot_from_proof(account.storage_root, *proven) for proven in zip(slots, proofs, strict=True)]

    return await pool.first_proof("an answer to eth_getProof", ask)


def proof_parameters(address: bytes, slots: Sequence[int], height: int) -> tuple[object, ...]:
    """The parameters of `eth_getProof`."""
    return hexes.data(address), [hexes.data(slot.to_bytes(32, "big")) for slot in slots], hex(height)


def _denies_election(response: Any) -> bool:
    """Whether a validator's response to the view `election` says that there is none. An unreadable one does not."""
    if isinstance(response, ValidatorRefusal):
        return response.code == REVERTED
    try:
        return int(_decoded(ELECTIONS_ABI, "election", hex_bytes(response))[0]) == ElectionState.UNKNOWN
    except (NoValidator, RpcFailure):
        return False


def _trustees_document(group: TrusteeGroup, parts: Sequence[Sequence[str]]) -> str:
    with contextlib.suppress(InvalidTrustees, ValueError, KeyError):
        if read_trustees(text := trustees_text(*parts)) == (group,):
            return text
    raise NoValidator("the chain's ceremony does not show that the trustees' shares belong to their key")


def _check_count(form: BallotForm, group: TrusteeGroup, found: Decryptions, counts: Sequence[int]) -> None:
    parts = {}
    for number, packed in found.packed.items():
        parts[number], second = unpack_decryption(packed, len(found.sums))
        check_factors(form, group.shares[number - 1], found.sums, parts[number].factors, second)
    check_counts(form, [group], found.sums, parts, counts)


async def _positions_with(block: FinalBlock, id_: bytes) -> list[int]:
    """The positions of the transactions whose bytes contain an id. The others need not be decoded."""
    positions = []
    pace = Pace()
    for position, raw in enumerate(block.transactions):
        await pace.yield_to_loop()
        if id_ in raw:
            positions.append(position)
    return positions


async def _locate_ballot(
    block: FinalBlock, positions: Sequence[int], election: int, nullifier: bytes, record_id: bytes
) -> tuple[int, int, dict[int, Ballot]]:
    """Find the last accepted ballot with these ids (one may be empty) at a block's `positions`. Raises NoValidator.

    Returns its transaction's position, its index in the log, and all that the transaction has logged, by index.
    """
    pace = Pace()
    for position in reversed(positions):
        accepted = dict(accepted_ballots(block, position, election))
        for index, ballot in reversed(accepted.items()):
            if record_id in (b"", ballot.record_id) and nullifier in (b"", ballot.nullifier):
                return position, index, accepted
        await pace.yield_to_loop()  # anybody can send transactions that contain the id
    raise NoValidator(f"a validator wrongly claims that the ballot is in block {block.header.number}")


async def _find_anchors(block: FinalBlock, batch_ids: Sequence[bytes]) -> list[ChainRecord]:
    """Find anchors in one pass through a block. `batch_ids` must be in the log's order. Raises NoValidator."""
    found: list[ChainRecord] = []
    pace = Pace()
    for position, raw in enumerate(block.transactions):
        await pace.yield_to_loop()
        batch_id = batch_ids[len(found)]
        if batch_id not in raw:
            continue
        receipt, _ = receipt_at(block, position)
        for anchored in read_anchored(receipt):  # a transaction has at most one
            if anchored.batch_id == batch_id:
                record = Anchor(batch_id, anchored.merkle_root, anchored.leaf_count, anchored.algorithm)
                found.append(ChainRecord.at(block, position, record, anchored.index))
        if len(found) == len(batch_ids):
            return found
    raise NoValidator(f"a validator wrongly claims that the anchor is in block {block.header.number}")


def _place_key(election: int, transaction_hash: bytes, index: int) -> Hashable:
    """The key of the run that would have a transaction's ballot with this index."""
    return "run", election, transaction_hash, index // RUN_BALLOTS_MAX


def _height_in(name: str, response: Any) -> int | None:
    return None if response is None else hex_int(field_of(response, name))


def _call(to: bytes, data: bytes) -> dict[str, str]:
    return {"to": hexes.data(to), "data": hexes.data(data)}


def _decoded(abi: Abi, name: str, result: bytes) -> tuple[Any, ...]:
    try:
        return abi.decode_result(name, result)
    except ValueError as error:
        raise NoValidator(f"a validator's answer to {name} cannot be read: {error}") from None
