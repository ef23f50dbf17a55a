"""Caches proven elections, manages their keys, and reads their proven results."""

import asyncio
import contextlib
import heapq
import logging
import math
import time
from collections import deque
from collections.abc import Coroutine
from dataclasses import replace
from functools import lru_cache, partial
from typing import NamedTuple, cast, get_args

from chain.block import Header
from chain.contracts.elections import storage
from chain.election.content import Paper
from chain.election.definition import Definition, InvalidDefinition, uuid_of, write_definition
from chain.election.state import ElectionState
from chain.receipt import bloom_bits
from chain.rules import NEWEST, Rules, rules
from chain.secret.trustees import InvalidDecryption
from gateway.config import ElectionsConfig
from gateway.elections.boards import Boards
from gateway.elections.contents import PackedChecks, PlainContents
from gateway.elections.creations import Creations
from gateway.elections.demos import demo_elections
from gateway.elections.keys import ElectionKeys
from gateway.elections.nullifier import ElectionKey
from gateway.elections.overdue import OverdueTrustees
from gateway.messages.problems import Conflict, Invalid, Problem, election_exists, key_mismatch, unknown_election
from gateway.messages.requests import ElectionBody
from gateway.messages.responses import ElectionStateName, VoterKey
from gateway.outbox.outbox import Outbox
from light.checking.completeness import DeliveryOutcome, delivery_outcome
from light.checking.proofs import FinalBlock
from light.checking.records import Ballot, CallRecord, create_call
from light.following.follower import Follower
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection, ProvenTally
from light.reading.reads import ChainReader
from light.reading.rolls import Voters
from light.reading.state import ELECTIONS_KEPT, VerifiedState
from serving.admission.reads import keep_slot_for, take_slot
from serving.process.batcher import Batcher
from serving.process.tasks import cancel_and_wait, mark_retrieved, wait_at_most

log = logging.getLogger(__name__)

FRESH_S = 2.0  # a definition older than this is refreshed in the background
STALE_S = 5.0  # if a definition is older than this, callers wait up to READ_S for a refresh before using it
READ_S = 0.5
REFRESHED_AT_ONCE = 16
ERASED_AT_ONCE = 16
ROLL_ENTRIES_SAVED = 100_000  # a larger roll is only in memory
# A random key whose election was never created is erased this long after it was last requested.
UNUSED_S = 3_600.0
CREATE_WAIT_S = 10.0
AUTO_CREATED_KEPT = 1_024
CLOSED_BITS = bloom_bits(storage.ABI.events["ElectionClosed"].id)
CANCELLED_BITS = bloom_bits(storage.ABI.events["ElectionCancelled"].id)
_STATE_NAMES: dict[ElectionState, ElectionStateName] = {
    ElectionState[name.upper()]: name for name in get_args(ElectionStateName)
}


class TallyResult(NamedTuple):
    """A tally. `fresh`: whether it is known to reflect every block that was final when it was asked for.

    `verified` is False until a secret election has been counted, and this gateway has checked the trustees' proofs.
    A shuffled election has no marks or rows, and is not `verified`, until that check. `error` says why it has failed.
    `waiting_for` has the addresses of the trustees whose part is overdue.
    """

    election: ProvenElection
    tally: ProvenTally
    fresh: bool
    verified: bool
    error: str | None = None
    waiting_for: tuple[bytes, ...] = ()

    @property
    def delivery(self) -> DeliveryOutcome | None:
        """How the delivery of ballots ended; None unless the election is closed at the tally's block."""
        return delivery_outcome(self.election.stored, self.election.definition, self.tally.state)


class Elections:
    """The definitions, keys and results of elections, by election id."""

    def __init__(
        self,
        chain: ChainReader,
        follower: Follower,
        state: VerifiedState,
        keys: ElectionKeys,
        outbox: Outbox,
        creations: Creations,
        config: ElectionsConfig,
        ballots_min: int,
        boards: Boards,
    ) -> None:
        """`ballots_min` is the default for the minimum number of ballots that a secret election needs to be counted."""
        self._chain = chain
        self._follower = follower
        self._state = state
        self._outbox = outbox
        self.keys = keys
        self.creations = creations
        self._boards = boards
        self._overdue = OverdueTrustees(chain)
        self.packed_checks = PackedChecks()
        self._ballots_min = ballots_min
        self.auto_create = config.auto_create
        self.auto_created: deque[int] = deque(maxlen=AUTO_CREATED_KEPT)  # the last ids that `auto_create` has used
        self._auto_options = config.auto_create_options
        self._demos = demo_elections(time.time()) if config.auto_create and config.demos else {}
        self._asked_at: dict[int, float] = {}  # the monotonic time at which each random key was last requested
        self._making_key = asyncio.Lock()
        self._errors: dict[int, str | None] = {}  # in the proofs of each secret election's sums that were checked
        self._read_at: dict[int, float] = {}  # the loop time at which each election was last found up to date
        self._heights: dict[int, int] = {}  # the height of the head at which it was read
        self._rules_height = -1  # the same for the version of the rules
        self._plain: dict[int, PlainContents] = {}
        self._heads: Batcher[None, None] = Batcher(self._await_newest_block)
        self._reading: dict[int, asyncio.Task[ProvenElection | None]] = {}
        self._reading_rolls: dict[tuple[int, int], asyncio.Task[None]] = {}  # by election and number of entries
        self._making: dict[int, asyncio.Task[bool]] = {}
        self._rereading: set[asyncio.Task[None]] = set()  # see `_read_in_background`
        creations.on_final = lambda id_: self._read_in_background(self._read_created(id_))
        follower.watchers.append(self._note_block)

    async def stop(self) -> None:
        """Cancel the reads that are under way."""
        if self._note_block in self._follower.watchers:
            self._follower.watchers.remove(self._note_block)
        await cancel_and_wait(*self._rereading)
        await self._heads.stop()
        await self._boards.stop()
        await cancel_and_wait(*self._making.values(), *self._reading.values(), *self._reading_rolls.values())

    def key(self, id_: int) -> ElectionKey:
        """Return the election's key. Falls back to the derived key if this gateway has no matching random key."""
        paper = self.paper(id_)
        return self.keys.matching(id_, None if paper is None else paper.definition.key_check)

    def paper(self, id_: int) -> Paper | None:
        """The ballot paper of an election that is `known`, or whose creation is in this gateway's journal."""
        known = self._state.elections.find(id_)
        return self.creations.paper(id_) if known is None else known.paper

    @property
    def rules(self) -> Rules:
        """Return the network's current rules, or the newest supported rules if this program is out of date."""
        return rules(min(self._state.rules, NEWEST))

    def pending_ballots(self, id_: int) -> int:
        """The number of an election's ballots that this gateway has accepted, and that are not final yet."""
        return self._outbox.kind(Ballot).pending_in(id_)

    def with_pending_ballots(self) -> set[int]:
        """The ids of the elections that have `pending_ballots`."""
        return cast("set[int]", set(self._outbox.kind(Ballot).pending_counts))  # a ballot's group is its election

    def known(self, id_: int) -> ProvenElection | None:
        """The election as it was last read from the chain, however long ago; None if it was not."""
        return self._state.elections.find(id_)

    def known_voters(self, election: ProvenElection, *, whole: bool = True) -> Voters | None:
        """The election's roll, if all the entries that `election` knows of have been read; or any, unless `whole`."""
        voters = self._chain.known_voters(election.id) or self._state.rolls.find(election.id) or Voters()
        return voters if len(voters) >= election.roll.entries or not whole else None

    async def voters(self, election: ProvenElection) -> Voters:
        """Read an election's roll. Raises NoValidator.

        Anybody may send a code. So a roll of codes is saved, to know the voters after a restart in an outage.
        """
        id_ = election.id
        voters = await self._chain.voters(election.id, election.roll)
        if self._saves_roll(election) and id_ in self._state.elections:
            self._state.rolls[id_] = voters
        elif id_ in self._state.rolls and not self._state.has_room_for_roll(id_, len(voters)):  # it has grown
            del self._state.rolls[id_]
        return voters

    def _saves_roll(self, election: ProvenElection) -> bool:
        if not election.definition.has_codes or election.state > ElectionState.OPEN:
            return False
        entries = election.roll.entries
        return entries <= ROLL_ENTRIES_SAVED and self._state.has_room_for_roll(election.id, entries)

    async def read_voters(self, election: ProvenElection, wait_s: float) -> None:
        """Read the roll for `known_voters`. Callers share one read, which goes on if it takes longer than `wait_s`."""

        async def read() -> None:
            with contextlib.suppress(NoValidator):
                await self.voters(election)

        if self.known_voters(election) is None or (election.id not in self._state.rolls and self._saves_roll(election)):
            key = election.id, election.roll.entries
            if key not in self._reading_rolls:
                self._reading_rolls[key] = asyncio.create_task(read())
                self._reading_rolls[key].add_done_callback(lambda _: self._reading_rolls.pop(key))
            await asyncio.wait((self._reading_rolls[key],), timeout=wait_s)

    def plain_contents(self, key: ElectionKey, election: ProvenElection | None) -> PlainContents:
        """The maker of an election's unsigned ballots. It is kept, since it remembers the marks of each choice."""
        if election is None:
            return PlainContents(key, self.creations.paper(key.election), self.rules)
        kept = self._plain.get(key.election)
        in_force = self.rules
        if kept is None or not kept.is_for(key, election.paper, in_force):
            kept = self._plain[key.election] = PlainContents(key, election.paper, in_force)
        return kept

    def is_recent(self, id_: int) -> bool:
        """Whether the `known` election was up to date at most STALE_S ago. Unlike `cached`, this starts no read."""
        if self._heights.get(id_) == self._follower.head.header.number:
            return True
        return asyncio.get_running_loop().time() - self._read_at.get(id_, -math.inf) <= STALE_S

    def cached(self, id_: int) -> ProvenElection | None:
        """Return the cached definition, or None if it is missing or older than STALE_S.

        If the returned definition is older than FRESH_S, a refresh starts in the background.
        """
        age_s = asyncio.get_running_loop().time() - self._read_at.get(id_, -math.inf)
        if age_s > STALE_S:
            return None
        if age_s >= FRESH_S:
            self._refresh(id_)
        return self._state.elections.find(id_)

    def _refresh(self, id_: int) -> asyncio.Task[ProvenElection | None]:
        """Start to read an election from the chain, unless that is under way. Returns the task that reads it."""
        reading = self._reading.get(id_)
        if reading is None:
            reading = self._reading[id_] = asyncio.create_task(self._read(id_))
            reading.add_done_callback(lambda _: self._reading.pop(id_, None))
            reading.add_done_callback(mark_retrieved)
            keep_slot_for(reading)
        return reading

    def expire(self) -> None:
        """Treat all cached elections as older than STALE_S, because they were read at old blocks. They are kept."""
        self._read_at.clear()

    def _note_block(self, _: FinalBlock) -> None:
        """Refresh at once the cached elections that a new block may have closed or cancelled.

        Until that ends, votes are judged by the last proven state. Anybody can fill a bloom filter, so the number of
        these reads is limited, and the elections in use come first. `Endings` and FRESH_S take care of the rest.
        """
        may_have_logged = self._follower.may_have_logged
        if not (may_have_logged(CLOSED_BITS) or may_have_logged(CANCELLED_BITS)):
            return
        ids = [id_ for id_ in self._read_at.keys() | self._reading.keys() if may_have_logged(election_bits(id_))]
        room = REFRESHED_AT_ONCE - len(self._rereading)
        for id_ in heapq.nlargest(room, ids, key=lambda id_: self._read_at.get(id_, math.inf)):
            self._read_in_background(self._try_reread(id_))

    def _read_in_background(self, reading: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(reading)
        self._rereading.add(task)
        task.add_done_callback(self._rereading.discard)

    async def _read_created(self, id_: int) -> None:
        """Read and save an election that this gateway has just created, so that it can take votes in any outage."""
        await self._try_reread(id_)
        with contextlib.suppress(OSError):  # `Upkeep` tries again, and reports it
            await self._state.save()

    async def _try_reread(self, id_: int) -> None:
        with contextlib.suppress(NoValidator):
            await self.reread(id_)

    async def get(self, id_: int) -> ProvenElection | None:
        """An election's definition, or None if the election does not exist.

        The definition must be recent, because the gateway uses it to decide whether the election still accepts ballots.
        A cached definition older than STALE_S is returned only during an outage. Raises NoValidator if the election is
        not cached and no validator answers.
        """
        if (known := self.cached(id_)) is not None:
            return known
        known = self._state.elections.find(id_)
        reading = self._refresh(id_)
        if known is None:
            return await asyncio.shield(reading)
        await asyncio.wait((reading,), timeout=READ_S)
        return self.known(id_) or known  # an unfinished read will update the cache for later calls

    async def reread(self, id_: int) -> ProvenElection | None:
        """An election at the verified head; None if it does not exist there. Unlike `current`, this passes no barrier.

        If no validator answers, this returns the cached election, or raises NoValidator if there is none.
        """
        if (earlier := self._reading.get(id_)) is not None:  # it may have begun at an older head
            await asyncio.wait((earlier,))
        known = self._state.elections.find(id_)
        reading = self._refresh(id_)
        try:
            return await asyncio.shield(reading)
        except NoValidator:
            if known is None:
                raise
            return known

    async def current(self, id_: int, *, absent_at: int = -1) -> ProvenElection | None:
        """An election with every change that was final when the request began; None if it did not exist then.

        This passes the read barrier, so use it only before a refusal or an erasure. Raises NoValidator. `absent_at` is
        a height at which the election is already proven not to exist.
        """
        newest = await self._chain.barrier.wait()
        if newest.number <= absent_at:
            return None
        return await self._chain.once_stored(partial(self._read_since, id_, newest))

    async def _read_since(self, id_: int, newest: Header) -> ProvenElection | None:
        """An election in this verified block, or in a later one. Unlike `get`, this never settles for an older copy."""
        if self.known(id_) is None and not await self._chain.has_election(id_, newest):
            return None
        if self._heights.get(id_, -1) < newest.number:
            await self.reread(id_)
        if self._heights.get(id_, -1) < newest.number:
            raise NoValidator(f"no validator proves election {id_} in block {newest.number}")
        return self.known(id_)

    async def find(self, id_: int) -> ProvenElection | None:
        """Like `reread`, but a caller may be told that the election is unknown if this returns None."""
        height = self._follower.head.header.number
        return await self.reread(id_) or await self.current(id_, absent_at=height)

    async def require(self, id_: int) -> ProvenElection:
        """An election at the verified head, if a validator answers. Raises NotFound or NoValidator."""
        election = await self.find(id_)
        if election is None:
            raise unknown_election(id_)
        return election

    async def catch_up(self, election: ProvenElection) -> ProvenElection:
        """Read an election again before refusing a vote, since another gateway may just have changed it.

        Waits at most READ_S, and what slow links add. Concurrent callers share the requests to the validators.
        """

        async def read() -> None:
            await self._heads.add().result()
            await self.reread(election.id)

        with contextlib.suppress(NoValidator):
            await wait_at_most(self._chain.allow_s(READ_S), read())
        return self.known(election.id) or election

    async def _await_newest_block(self, _: list[None]) -> None:
        with contextlib.suppress(NoValidator):
            await self._follower.wait_for(await self._chain.reported_height(), self._chain.allow_s(READ_S))

    async def page(self, first: int, limit: int) -> tuple[int, list[ProvenElection]]:
        """Return the total number of elections, and up to `limit` elections starting at `first`. Raises NoValidator."""
        return await self._chain.election_page(first, limit, self._state.elections)

    async def _read_rules(self) -> None:
        """Learn whether newer rules are in force by now. Raises NoValidator."""
        height = self._follower.head.header.number
        if self._state.rules < NEWEST and height != self._rules_height:
            version = await self._chain.rules_version()
            self._state.rules = max(self._state.rules, version)
            self._rules_height = height

    async def _read(self, id_: int) -> ProvenElection | None:
        try:
            await self._read_rules()
            height = self._follower.head.header.number
            election = self.known(id_)
            if election is None or self._heights.get(id_) != height:
                election = await self._chain.election(id_, election)
        except NoValidator:
            if (known := self.known(id_)) is not None:
                return known
            raise
        if election is not None:
            election = self._keep(election, height)
            self._read_at[id_] = asyncio.get_running_loop().time()
            await self._erase_mismatched_key(election)
        return election

    def _keep(self, election: ProvenElection, height: int) -> ProvenElection:
        """Remember an election that was read at a height, unless a later read has ended first. Returns the newer."""
        id_ = election.id
        if self._heights.get(id_, -1) <= height:
            self.creations.forget(id_)
            for forgotten in self._state.keep(election):
                for kept in (self._read_at, self._heights, self._plain, self._errors):
                    kept.pop(forgotten, None)
            self._heights[id_] = height
        return self.known(id_) or election

    async def random_key(self, id_: int) -> ElectionKey:
        """Create and store a random key for a new election, or return the existing random key.

        Raises Conflict if the election already exists, or has pending ballots made with the shared key. A new key
        would give those voters new nullifiers, so they could vote twice. Raises Unavailable if the key cannot be
        stored.
        """
        made = self.keys.random(id_) or await self._new_random_key(id_)
        self._asked_at[id_] = time.monotonic()
        return made

    async def _new_random_key(self, id_: int) -> ElectionKey:
        known: ProvenElection | None = None
        with contextlib.suppress(NoValidator):
            known = await self.get(id_)
        if known is not None:
            raise election_exists(id_) if self.key_fits(known) else key_mismatch()
        async with self._making_key:
            if (made := self.keys.random(id_)) is not None:  # by a concurrent request, so ballots may use it already
                return made
            if not self.pending_ballots(id_):
                made = await self.keys.make(id_)
                if not self.pending_ballots(id_):  # no ballot came while the key was being written
                    return made
                await self.keys.erase(id_)
        detail = "This election cannot have a random key: ballots accepted with the shared key are still pending."
        raise Conflict("ballots-wait", detail)

    async def _erase_mismatched_key(self, election: ProvenElection) -> None:
        """Erase the random key if the election was created with a different key and has no pending ballots."""
        key = self.keys.random(election.id)
        if key is not None and key.check != election.definition.key_check and not self.pending_ballots(election.id):
            with contextlib.suppress(OSError):  # the next check tries again
                await self.keys.erase(election.id)
                log.info("erased the random key of election %d: the election uses a different key", election.id)

    def key_fits(self, election: ProvenElection) -> bool:
        """Whether this gateway's key matches the election's check value (`key_check`).

        If the check value is all zeros, the derived key counts as a match.
        """
        random = self.keys.random(election.id)
        if random is not None and random.check != election.definition.key_check:
            return False  # `_erase_mismatched_key` erases this key once the election has no pending ballots
        return election.definition.key_check in (bytes(32), self.key(election.id).check)

    def voter_key(self, election: ProvenElection) -> VoterKey:
        """The kind of key that the election was made with, as the API names it."""
        if election.definition.key_check == bytes(32):
            return "none"
        if election.definition.key_check == self.keys.derived(election.id).check:
            return "shared"
        return "random" if self.key_fits(election) else "elsewhere"

    def definition_of(self, body: ElectionBody, organiser: str | None = None) -> Definition:
        """The definition that a request asks for, with the shared key. Raises Invalid."""
        id_ = body.election_id
        definition = body.definition(uuid_of(self._follower.domain, id_), self._ballots_min)
        definition = replace(definition, organiser=organiser)
        too_old = (
            f" This network has version {self.rules.version} of the rules. Its validators can vote for version "
            f"{NEWEST}, which allows this: see `psephos rules --help`."
        )
        for allowed, remedy in ((rules(NEWEST), ""), (self.rules, too_old)):
            try:
                write_definition(definition, allowed)
            except InvalidDefinition as error:
                error_text = str(error) if body.questions is not None else str(error).removeprefix("questions[0].")
                raise Invalid("not-valid", f"The body is not valid: {error_text}.{remedy}") from None
        return replace(definition, key_check=self.keys.derived(id_).check)

    async def erase_old_keys(self) -> None:
        """Erase the random keys of elections that are over, and random keys that no election uses.

        Each call checks only some of the keys, because each check may need a request to a validator.
        """
        missing = []
        for id_ in self.keys.next_random_ids(ERASED_AT_ONCE):
            with contextlib.suppress(NoValidator):
                election = await self.get(id_)
                if election is None:
                    missing.append(id_)
                elif election.state in (ElectionState.CLOSED, ElectionState.CANCELLED):
                    await self._erase_unless_ballots_wait(id_)
        with contextlib.suppress(NoValidator):  # wait for a failing read barrier once, and not for each key
            for id_ in missing:
                if await self._is_abandoned(id_):
                    await self._erase_unless_ballots_wait(id_)

    async def _erase_unless_ballots_wait(self, id_: int) -> None:
        if self.keys.random(id_) is not None and not self.pending_ballots(id_):
            await self.keys.erase(id_)
            self._asked_at.pop(id_, None)
            log.info("erased the random key of election %d", id_)

    async def _is_abandoned(self, id_: int) -> bool:
        """Whether a random key has no election, and none is on its way. Raises NoValidator.

        The order matters: a creation that is pending when a read of the chain begins may be final when it ends.
        """
        if not self._is_unused(id_) or await self.current(id_) is not None:
            return False
        return self._is_unused(id_)  # the key may have been requested again during the read

    def _is_unused(self, id_: int) -> bool:
        """Whether there is a random key that was not requested for UNUSED_S, and to which no pending call refers."""
        key = self.keys.random(id_)
        now_s = time.monotonic()
        if key is None or now_s - self._asked_at.setdefault(id_, now_s) < UNUSED_S:
            return False
        check = key.check.hex().encode()
        return not any(check in entry.record.data for entry in self._outbox.kind(CallRecord).pending())

    async def ensure(self, id_: int) -> bool:
        """Whether the election exists. In development networks, it is created first if it is missing."""
        if not self.auto_create:
            return await self.reread(id_) is not None
        making = self._making.get(id_)
        if making is None:
            making = self._making[id_] = asyncio.create_task(self._make(id_))
            making.add_done_callback(lambda _: self._making.pop(id_, None))
            making.add_done_callback(mark_retrieved)
        return await asyncio.shield(making)

    async def make_demos(self) -> None:
        """Create the demonstration elections that are missing, once validators answer. Never raises."""
        for id_ in self._demos:
            while self.known(id_) is None:
                with contextlib.suppress(NoValidator, Problem):
                    await self.ensure(id_)
                    break  # its call is in the journal, even if it is not final yet
                await asyncio.sleep(READ_S)

    async def _make(self, id_: int) -> bool:
        if await self.reread(id_) is not None:
            return True
        options = [f"Option {number}" for number in range(self._auto_options)]
        plain = {"election_id": str(id_), "title": f"Election {id_}", "options": options}
        body = ElectionBody.read(self._demos.get(id_) or plain)
        creation = self._outbox.add(create_call(id_, self.definition_of(body)))
        self.auto_created.append(id_)
        await creation.final(CREATE_WAIT_S + 2 * self._chain.block_time_s)
        log.info("election %d did not exist and was created (elections.auto_create)", id_)
        return await self.reread(id_) is not None

    async def result(self, id_: int, *, with_barrier: bool = True) -> TallyResult | None:
        """Return the proven tally at the verified head, or None if the election does not exist. Raises NoValidator.

        The tally is `fresh` if the read barrier was passed first, or if it is final. If no validator answers, this
        returns the last tally that was read, which is not fresh. A read has a slot afterwards: see `take_slot`.
        """
        if (election := self.known(id_)) is None:
            await take_slot()
            election = await self.find(id_)
        if election is None:
            return None
        needs_barrier = with_barrier and not _is_final(election, self._state.tallies.find(id_))
        has_passed = needs_barrier and await self._chain.barrier.passes()
        await take_slot()
        tally = self._state.tallies.find(id_)
        head = self._chain.head
        is_at_head = tally is not None and tally.block_hash == head.hash and self._heights.get(id_) == head.number
        if tally is None or not (is_at_head and needs_barrier):  # without the barrier, only a read reveals an outage
            read = partial(self._chain.election_and_tally, self.known(id_) or election)
            reading = self._chain.once_stored(read) if has_passed else read()
            try:
                election, tally = await reading
            except NoValidator:
                if tally is None:
                    raise
                tally = await self._state.save_tally(id_, tally)
                return await self._tally_result(self.known(id_) or election, tally, fresh=False)
            # Only the election tells how its delivery ended. So a closed tally is never saved or shown without it.
            self._keep(election, tally.block_number)
        tally = await self._state.save_tally(id_, tally)
        election = self.known(id_) or election
        if election.stored.is_secret and tally.sums.marks is not None and id_ not in self._errors:
            # It is shared, or callers who hang up could start it again and again, in the threads that check ballots.
            await self._chain.read_once(("count", id_), partial(self._verify, election, tally.sums.marks))
        return await self._tally_result(election, tally, fresh=has_passed or _is_final(election, tally))

    async def _tally_result(self, election: ProvenElection, tally: ProvenTally, *, fresh: bool) -> TallyResult:
        late = await self._overdue.find(election, tally, self._follower.now_s())
        if election.stored.is_shuffled:
            is_final = election.is_counted and tally.state is ElectionState.CLOSED
            sums, error = (is_final and await self._boards.verdict(election, tally)) or (None, None)
            return TallyResult(election, replace(tally, sums=sums or tally.sums), fresh, sums is not None, error, late)
        is_counted = tally.sums.marks is not None
        error = self._errors.get(election.id)
        is_verified = not election.stored.is_secret or (is_counted and election.id in self._errors and not error)
        return TallyResult(election, tally, fresh, is_verified, error, late)

    async def _verify(self, election: ProvenElection, counts: tuple[int, ...]) -> None:
        """Verify the trustees' proofs of a secret election's result. Remember the verdict."""
        id_ = election.id
        try:
            await self._chain.check_count(election, counts)
        except NoValidator:
            return
        except InvalidDecryption as error:
            log.error("the trustees' proofs for the counts of election %d are invalid: %s", id_, error)
            self._errors[id_] = str(error)
        else:
            self._errors[id_] = None


def _is_final(election: ProvenElection, tally: ProvenTally | None) -> bool:
    """Whether no later block can change the result. A secret election's count comes after its end."""
    if tally is None or tally.state < ElectionState.CLOSED:
        return False
    if tally.state is ElectionState.CANCELLED or not election.stored.is_secret:
        return True
    is_counted = election.is_counted if election.stored.is_shuffled else tally.sums.marks is not None
    return is_counted or tally.sums.voters < election.definition.ballots_min


@lru_cache(maxsize=ELECTIONS_KEPT)
def election_bits(id_: int) -> int:
    """The bits that each event of this election sets in its block's bloom filter."""
    return bloom_bits(id_.to_bytes(32, "big"))


def state_now(election: ProvenElection, now_s: float) -> ElectionState:
    """The election's state at `now_s` (from `Follower.now_s`). No clock can undo a state that a block has shown."""
    return max(election.state, election.state_at(now_s))


def state_name(election: ProvenElection, now_s: float) -> ElectionStateName:
    """`state_now` as the API names it. A secret election opens only once its trustees have a key."""
    state = state_now(election, now_s)
    return _STATE_NAMES[ElectionState.SCHEDULED if state is ElectionState.OPEN and election.awaits_key else state]
