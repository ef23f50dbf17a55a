"""Accepts votes: checks that the election takes them now, tells a retry from another vote, and stores the ballots.

A vote arrives alone (`cast_vote`), in a batch (`cast_votes`) or in the fast lane (`cast_at_once`). The same rules
decide in all three cases. They are checked in this order, and the first row that applies gives the response.

| step              | if                                                                  | then                  |
|-------------------|---------------------------------------------------------------------|-----------------------|
| `_election`       | the gateway is catching up (*)                                      | no-validator          |
|                   | the election is being created again after a rewind                  | rewinding             |
|                   | the election needs a newer program                                  | no-validator          |
|                   | the election does not exist, and this gateway is not creating it    | unknown-election      |
|                   | the gateway is voted out (*)                                        | not-gateway           |
| `_check_caller`   | the election is unread (**), and the API key has a limited list     | no-validator          |
|                   | the API key does not act for the election's organiser               | not-organiser         |
| `_check_election` | the gateway has another key than the election                       | key-mismatch          |
|                   | the election names registrars, but not this gateway                 | not-registrar         |
|                   | the election has not opened, or waits for its trustees' key         | election-not-open     |
|                   | the election is unread, and is secret or has codes                  | no-validator          |
| `plain`, `signed` | the vote does not fit the election, or the voter is not on the roll | `Invalid`             |
|                   | the vote cannot be made without a definition or roll that is unread | no-validator          |
|                   | the voter has exceeded the rate limit                               | too-many-requests     |
| `store`           | the gateway is voted out, and does not know the vote's id           | not-gateway           |
|                   | the vote is a retry of a ballot that the gateway knows              | that ballot's outcome |
|                   | the definition is unknown, and the voter or the id has a ballot     | no-validator          |
|                   | the voter has another ballot, and may not vote again                | already-cast          |
|                   | the gateway is catching up                                          | no-validator          |
|                   | the definition is unknown, and `auto_create` is off                 | no-validator          |
|                   | the election is unread, and its end has passed                      | no-validator          |
|                   | the election has a roll, and its creation is pending                | no-validator          |
|                   | the election has ended, and the chain has this ballot               | confirmed             |
|                   | the election has ended, and the chain has the voter's other ballot  | already-cast          |
|                   | the election has ended                                              | election-not-open     |
|                   | the transaction id belongs to another voter's ballot                | record-id-taken       |
|                   | a caller without a key repeats the content of a ballot              | that ballot's outcome |
|                   | a caller without a key has too many ballots (`voter_limits`)        | too-many-requests     |
|                   | the gateway is voted out                                            | not-gateway           |
|                   | none of the above                                                   | the ballot is stored  |

(*) Unless a ballot of the election is pending in this gateway. The vote may be a retry of that ballot, so `store`
decides. `cast_at_once` skips the step `_election`, and so takes only the votes that this step would pass at once.

(**) An election is unread if this gateway has never had it from the chain. Its definition is still known if this
gateway's journal holds its creation (`gateway.elections.creations`), and the vote is then checked against that.

Another gateway may just have created the election, or added the voter. So these two refusals stand only behind the read
barrier (`_has_changed`), and become `no-validator` if it fails. Other votes are stored without waiting for it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, TypeVar

from chain.contracts.elections.records import Outcome
from chain.election.content import KIND_SECRET, KIND_SIGNED, Paper
from chain.election.definition import Definition
from chain.election.state import ElectionState
from gateway.config import ApiKeyConfig
from gateway.elections.ballots import KEY_CHECKED, REPEATS
from gateway.elections.contents import Content, checked_age_ms, signed_content, weight_of
from gateway.elections.creations import digest_of
from gateway.elections.nullifier import ElectionKey
from gateway.elections.registry import READ_S, state_name, state_now
from gateway.elections.voter_limits import require_room
from gateway.health.catching_up import CATCHING_UP
from gateway.messages.problems import Conflict, Invalid, Problem, Unavailable, key_mismatch, refused, unknown_election
from gateway.messages.requests import VoteRequest
from gateway.messages.responses import Repetition, VoteResponse
from gateway.messages.timestamps import format_time
from gateway.outbox.entry import Entry, wait_until_final
from gateway.service import Gateway
from gateway.votes.views import is_superseded, standing_view, vote_response
from light.checking.identifiers import show_election_id
from light.checking.records import Ballot, Refusal, same_ballot
from light.following.pool import NewerElection, NoValidator
from light.reading.definitions import ProvenElection
from light.reading.finding import Consistency
from light.reading.reads import ChainRecord
from serving.admission.overload import THREAD_WEIGHT_MAX, Overloaded
from serving.process.workers import compute

T = TypeVar("T")

CREATE_S = 1.0  # if `auto_create` is set, a vote waits at most this long for its election to be created
ROLL_S = 5.0  # a vote waits at most this long for the roll. After that, only the chain checks a `voter_id`
VOTE_BYTES = 100  # what storing a vote of a batch costs, in the weights of `serving.admission.overload`
NO_ELECTION = -1  # in the place of a number of roll entries, and less than any
ALREADY_CAST = "This voter has already cast a different ballot in this election; only the first counts."
MAY_BE_THIS = (
    "A ballot of this voter stands in this election, and only that counts. It is encrypted: without a transaction_id "
    "that matches, the gateway cannot tell whether this is it."
)
NOT_FINAL = " That ballot is not final yet, and one at another gateway may still overtake it."
UNREAD = "This gateway has not read the election, and cannot read it now. Try again, or another gateway."
MAY_BE_HELD = (
    " If this vote was sent to another gateway before the end, that gateway may hold it, and it may still count: send "
    "it again once the election's state is `closed`."
)


class Cast(NamedTuple):
    """A vote whose ballot is in the outbox. If it `is_retry`, `entry` is that of the first attempt."""

    entry: Entry[Ballot]
    transaction_id: str
    is_retry: bool
    is_first: bool = False  # whether the gateway had not read the election when the vote arrived


async def cast_vote(
    gateway: Gateway, vote: VoteRequest, caller: ApiKeyConfig | None = None, *, is_keyless: bool = False
) -> Cast:
    """Add a vote's ballot to the outbox. Await the entry before answering the client.

    `caller` is the request's API key, if it needs one. A vote that `is_keyless` is subject to `voter_limits`.
    Raises Problem if the vote is refused, or what `WorkQueue.wait` raises. Then nothing is stored.
    """
    try:
        try:
            return await _cast_without_barrier(gateway, vote, caller, is_keyless)
        except Problem as refusal:
            if (seen := _roll_seen_by(refusal)) is None or not await _has_changed(gateway, vote.election_id, seen):
                raise
        return await _cast(gateway, vote, caller, is_keyless, doubt_roll=False)
    except ElectionOver as late:
        return await _find_recorded_ballot(gateway, late)
    except EarlierBallot as conflict:
        raise await conflict.confirm() from None


async def _cast_without_barrier(
    gateway: Gateway, vote: VoteRequest, caller: ApiKeyConfig | None, is_keyless: bool
) -> Cast:
    try:
        return cast_at_once(gateway, vote, caller) or await _cast(gateway, vote, caller, is_keyless, doubt_roll=False)
    except NotListed:  # one validator may show that the voter was added, even without a quorum
        return await _cast(gateway, vote, caller, is_keyless, doubt_roll=True)


def _roll_seen_by(refusal: Problem) -> int | None:
    """The number of roll entries on which a refusal rests, or NO_ELECTION. None if no newer block could undo it."""
    if isinstance(refusal, NotListed):
        return refusal.roll_entries
    return NO_ELECTION if refusal.code == "unknown-election" else None


async def _has_changed(gateway: Gateway, id_: int, seen_entries: int) -> bool:
    """Whether an election was created, or its roll has grown, beyond `_roll_seen_by` a refusal. Raises Unavailable."""
    try:
        election = await gateway.elections.current(id_)
    except NoValidator as error:
        missing = "election" if seen_entries == NO_ELECTION else "voter"
        detail = f"The {missing} is not known here, but {error}. Try again, or another gateway."
        raise Unavailable("no-validator", detail) from None
    return election is not None and election.roll.entries > seen_entries


async def _cast(
    gateway: Gateway, vote: VoteRequest, caller: ApiKeyConfig | None, is_keyless: bool, *, doubt_roll: bool
) -> Cast:
    is_first = gateway.elections.known(vote.election_id) is None
    election = await _election(gateway, vote.election_id, doubt_roll)
    _check_caller(gateway, caller, vote, election)
    box = _BallotBox(gateway, vote.election_id, election, is_first=is_first)
    if not box.is_signed:
        return box.store(box.plain(vote), is_keyless)
    async with gateway.overload.threads(box.weight(vote), is_batch=False):
        made = await box.signed(vote)
        age_ms = None if vote.signed_age is None else await compute(checked_age_ms, box.paper, made, vote.signed_age)
        return box.store(made, is_keyless, age_ms)


def cast_at_once(gateway: Gateway, vote: VoteRequest, caller: ApiKeyConfig | None = None) -> Cast | None:
    """Cast a vote that needs no waiting, for `cast_vote` and for the fast lane.

    Returns None if a validator or a worker thread may be needed, to accept the vote or to answer it. Raises Problem,
    which only `cast_vote` may report, since it may have to be confirmed. In both cases, nothing is stored.
    """
    if gateway.catch_up.is_on:
        return None
    election = gateway.elections.cached(vote.election_id)
    if election is None or not _is_open(election, gateway.follower.now_s()):
        return None
    definition = election.definition
    if definition.has_credentials or definition.revote:
        return None
    membership = gateway.membership
    if not (membership.is_gateway or (definition.registrars and membership.may_send)):
        return None
    if definition.roll and gateway.elections.known_voters(election) is None:
        return None
    _check_caller(gateway, caller, vote, election)
    box = _BallotBox(gateway, vote.election_id, election)
    return box.store(box.plain(vote))


def _is_open(election: ProvenElection, now_s: float) -> bool:
    if election.state is ElectionState.OPEN:  # the usual case, and quicker
        return not 0 < election.stored.closes_at <= now_s
    return state_now(election, now_s) is ElectionState.OPEN


async def _election(gateway: Gateway, id_: int, doubt_roll: bool) -> ProvenElection | None:
    """Fetch an election and its roll. If it would refuse votes, or with `doubt_roll`, catch up with the chain first.

    Returns None if it has never been read, and no validator can provide it now, or it is still being created.
    The same holds while ballots wait for a refused creation to be repeated, so that their retries are not refused.
    """
    elections = gateway.elections
    if gateway.catch_up.is_on:
        if not elections.pending_ballots(id_):
            _require_caught_up(gateway)
        return elections.known(id_)  # enough to recognise the retry of a pending vote; `store` refuses all others
    try:
        election = await elections.get(id_)
        if election is None and gateway.outbox.delivery.newer is not None and elections.pending_ballots(id_):
            raise Unavailable("rewinding", "The election is being created again after a loss of blocks: try again.")
        if election is None and elections.auto_create:
            async with asyncio.timeout(CREATE_S):
                await elections.ensure(id_)
            election = await elections.get(id_)
    except NewerElection as error:  # a stored ballot would wait for an upgrade, while another gateway can take it now
        raise Unavailable("no-validator", f"This gateway cannot read the election: {error}.") from None
    except (NoValidator, TimeoutError):
        return None
    if election is None:
        if elections.auto_create or elections.creations.is_pending(id_) or elections.pending_ballots(id_):
            return None
        raise unknown_election(id_)
    is_refusing = election.awaits_key or not _is_open(election, gateway.follower.now_s())
    may_grow = doubt_roll and election.definition.roll and not election.is_frozen
    if (is_refusing or may_grow) and election.state <= ElectionState.OPEN:
        election = await elections.catch_up(election)
    await _check_membership(gateway, election)
    if election.definition.roll:
        await elections.read_voters(election, READ_S if gateway.pool.level() == 3 else ROLL_S)
    return election


async def _check_membership(gateway: Gateway, election: ProvenElection) -> None:
    """Raise Forbidden if this gateway is voted out, unless the vote may be a retry: `_BallotBox.store` tells that."""
    await gateway.membership.await_proof(election.definition.registrars)
    if not gateway.elections.pending_ballots(election.stored.id):
        gateway.membership.require(election.definition.registrars)


def _check_caller(
    gateway: Gateway, caller: ApiKeyConfig | None, vote: VoteRequest, election: ProvenElection | None
) -> None:
    """Raise Problem if a vote has an id that this caller may not name. A code's ballot needs no id, and no API key."""
    if caller is not None and (vote.voter_id is not None or vote.transaction_id is not None):
        gateway.gatekeeper.admit_to_election(caller, election)


class _BallotBox:
    """Makes and stores the ballots that one request casts in one election."""

    __slots__ = (
        "_admit",
        "_election",
        "_gateway",
        "_id",
        "_is_first",
        "_key",
        "_note",
        "_plain",
        "_voters",
        "is_signed",
    )

    def __init__(self, gateway: Gateway, id_: int, election: ProvenElection | None, *, is_first: bool = False) -> None:
        """`election` is None if it is unread. Raises Problem if this gateway cannot cast ballots in it yet."""
        elections = gateway.elections
        election = election or elections.known(id_)  # it may have been read while a batch waited for its turn
        self._gateway = gateway
        self._id = id_
        self._election = election
        self._admit = gateway.gatekeeper.admit_voter
        self._is_first = is_first
        self._key = elections.key(id_)
        self._plain = elections.plain_contents(self._key, election)
        self._voters = None
        self._note = b""
        self.is_signed = False
        if election is not None:
            _check_election(gateway, election)
            self._note = KEY_CHECKED
            self.is_signed = election.definition.has_credentials
            if election.definition.roll:  # a backend vouches for its voter, but anybody can invent a code
                self._voters = elections.known_voters(election, whole=not election.definition.has_codes)
        elif (own := elections.paper(id_)) is not None:
            _check_own_definition(gateway, self._key, own.definition)
            self._note = digest_of(own.definition)

    @property
    def paper(self) -> Paper:
        """The ballot paper of an election that `is_signed`."""
        assert self._election is not None
        return self._election.paper

    def plain(self, vote: VoteRequest) -> Content:
        """The content of a vote in an election that is not `is_signed`. Raises Problem."""
        return self._plain.make(vote, self._admit if self._voters is None else partial(self._admit_listed, vote))

    async def signed(self, vote: VoteRequest) -> Content:
        """The content of a vote in an election that `is_signed`. Raises Problem."""
        checks = self._gateway.elections.packed_checks
        return await signed_content(self._key, self.paper, checks, vote, partial(self._admit_listed, vote))

    def weight(self, vote: VoteRequest) -> int:
        """The work that `signed` gives the worker threads, as `weight_of` counts it."""
        return weight_of(self.paper, vote)

    def _admit_listed(self, vote: VoteRequest, key: bytes, signature: bytes) -> None:
        if self._voters is not None and not self._voters.weight_of(key):
            assert self._election is not None
            entries = self._election.roll.entries
            # Every roll is empty when its election is created. In an outage, that would refuse all voters.
            may_be_filled = entries == 0 and self._gateway.pool.level() == 3
            if len(self._voters) >= entries and not may_be_filled:
                _require_caught_up(self._gateway)
                raise NotListed(vote, self._election, is_revoked=self._voters.is_revoked(key))
            if self._election.definition.has_codes:
                raise Unavailable("no-validator", "No validator can provide the election's roll now: try again.")
        self._admit(key, signature)

    def store(self, made: Content, is_keyless: bool = False, age_ms: int | None = None) -> Cast:
        """Accept a ballot now, unless it is stored already. Raises Problem, such as EarlierBallot or ElectionOver.

        Nothing is awaited between reading the election's state and storing. So no ballot can follow `delivered`.
        With `revote`, the ballot is dated `age_ms` earlier, but only after all checks: they go by the real time.
        """
        gateway = self._gateway
        ballots = self._gateway.ballots
        nullifier, transaction_id, kind, content = made
        election = gateway.elections.known(self._id) or self._election
        now_s = gateway.follower.now_s()
        cast_at = max(int(1000 * now_s), ballots.last_cast_at(self._id, nullifier) + 1)
        ballot = Ballot(self._id, nullifier, self._key.record_id(transaction_id), kind, content, cast_at)
        paper = gateway.elections.paper(self._id) if election is None else election.paper
        definition = None if paper is None else paper.definition
        # A gateway that is voted out still answers the retries of its ballots. They may yet count, and a refusal would
        # send the caller to another gateway, where the copy could replace the voter's newer vote.
        if not gateway.membership.is_gateway and ballots.by_alias(ballot.record_id) is None:
            _require_right_to_cast(gateway, definition)
        if (earlier := _earlier_attempt(gateway, ballot, definition)) is not None:
            return Cast(earlier, transaction_id, is_retry=True)
        _require_caught_up(gateway)
        if self._election is None:
            _require_own_election(gateway, ballot)
        if election is not None and not _is_open(election, cast_at / 1000):
            raise ElectionOver(election, state_name(election, cast_at / 1000), ballot, transaction_id)
        other = ballots.by_record_id.get(ballot.record_id)
        if other is not None and other.refusal is None:
            raise EarlierBallot(other, "record-id-taken", "This transaction_id belongs to another voter's ballot.")
        if is_keyless:
            known = [entry for entry in ballots.all_of(self._id, nullifier) if entry.refusal is None]
            if (original := next((entry for entry in known if entry.record.has_content(content)), None)) is not None:
                ballots.alias(ballot.record_id, original)  # a copy is free, so it must take no room
                return Cast(original, transaction_id, is_retry=True)
            require_room(known, has_own_rate=gateway.config.rates.voter_per_minute > 0)
        if not gateway.membership.is_gateway:  # the id may be that of a rejected ballot, so this is no retry
            _require_right_to_cast(gateway, definition)
        if age_ms is not None and election is not None and election.definition.revote:
            ballot = ballot._replace(cast_at=max(int(1000 * now_s) - age_ms, 1000 * election.stored.opens_at, 1))
            while gateway.outbox.find(ballot) is not None:  # the date is part of an entry's key
                ballot = ballot._replace(cast_at=ballot.cast_at + 1)
        gateway.upkeep.touched.add(self._id)
        return Cast(gateway.outbox.add(ballot, self._note), transaction_id, is_retry=False, is_first=self._is_first)


def _require_caught_up(gateway: Gateway) -> None:
    if gateway.catch_up.is_on:
        raise Unavailable("no-validator", f"The vote was not accepted: {CATCHING_UP}. Try again, or another gateway.")


def _require_own_election(gateway: Gateway, ballot: Ballot) -> None:
    """Raise Unavailable unless this gateway's own creation of an unread election lets it accept a new ballot.

    Without a definition, the ballot may never count, although the result will say `complete`: the election may have a
    random key, for example. So another gateway must get the vote. Only a development network takes that risk.
    """
    own = gateway.elections.creations.paper(ballot.election)
    if own is None:
        is_allowed = gateway.elections.auto_create
    else:
        definition = own.definition
        has_ended = 0 < definition.closes_at <= ballot.cast_at / 1000  # unless it was extended
        lacks_roll = definition.roll and gateway.elections.creations.is_pending(ballot.election)
        is_allowed = not (has_ended or lacks_roll)
    if not is_allowed:
        raise Unavailable("no-validator", UNREAD)


def _require_right_to_cast(gateway: Gateway, definition: Definition | None) -> None:
    """Raise Problem if this gateway is not voted in, unless the election is known not to need that."""
    if definition is not None:
        gateway.membership.require(definition.registrars)
    elif not gateway.membership.allows():
        detail = "This gateway is not voted in, and cannot read whether the election names it as a registrar."
        raise Unavailable("no-validator", detail)


def _check_definition(gateway: Gateway, definition: Definition, *, is_scheduled: bool) -> None:
    """Raise Problem if this gateway is no registrar, or if an election that `is_scheduled` has not opened yet."""
    if definition.registrars and gateway.address not in definition.registrars:
        raise refused(Refusal.of_error("NotRegistrar", gateway.address))
    if is_scheduled and gateway.follower.now_s() < definition.opens_at:
        detail = f"The election has not opened yet: it opens at {format_time(definition.opens_at)}."
        raise Conflict("election-not-open", detail, state="scheduled", opens_at=definition.opens_at)


def _check_own_definition(gateway: Gateway, key: ElectionKey, definition: Definition) -> None:
    """`_check_election` for an unread election whose creation is in this gateway's journal."""
    if definition.key_check not in (bytes(32), key.check):  # a random key is erased when its election is over
        raise key_mismatch()
    _check_definition(gateway, definition, is_scheduled=True)
    if definition.has_credentials:  # such a ballot needs the trustees' key, or the roll of codes
        raise Unavailable("no-validator", UNREAD)


def _check_election(gateway: Gateway, election: ProvenElection) -> None:
    """Raise Problem if this gateway may not cast ballots in the election, or not yet."""
    if not gateway.elections.key_fits(election):
        raise key_mismatch()
    _check_definition(gateway, election.definition, is_scheduled=election.state is ElectionState.SCHEDULED)
    if election.definition.is_secret and election.awaits_key:
        state = state_name(election, gateway.follower.now_s())
        detail = "The election opens once the trustees have made their key."
        raise Conflict("election-not-open", detail if state == "scheduled" else _why_over(state), state=state)


def _earlier_attempt(gateway: Gateway, ballot: Ballot, definition: Definition | None) -> Entry[Ballot] | None:
    """The entry of which `ballot` is a retry. Raises EarlierBallot if the voter has another, and only that counts.

    Without the `definition`, only an exact repeat can be judged. For any other second ballot, this raises Unavailable.
    """
    ballots = gateway.ballots
    last = ballots.last_of(ballot.election, ballot.nullifier)
    if last is None and definition is not None and not definition.revote:  # the usual case
        return None
    named = ballots.by_alias(ballot.record_id)
    if named is not None and named.refusal is not None:
        named = None
    if last is not None and last.refusal is not None:
        last = None
    if definition is None:
        if named is not None and named.record.nullifier == ballot.nullifier and same_ballot(named.record, ballot):
            return named
        if named is not None or last is not None:
            raise Unavailable("no-validator", UNREAD)
        return None
    if named is not None and named.record.nullifier == ballot.nullifier:
        if definition.revote:
            return named
        last = named  # not the latest, if an older release took several while it could not read the election
    if last is None:
        return None
    if same_ballot(ballots.as_sent(last.record), ballots.as_sent(ballot), revote=definition.revote):
        ballots.alias(ballot.record_id, last)
        return last
    if definition.revote:
        return None
    raise EarlierBallot(last, "already-cast")


class NotListed(Invalid):
    """A voter is not on the roll, as far as this gateway has read it.

    `roll_entries` says how far that is. It is None if the voter can never be added.
    """

    def __init__(self, vote: VoteRequest, election: ProvenElection, *, is_revoked: bool) -> None:
        self.roll_entries = None if is_revoked or election.is_frozen else election.roll.entries
        if vote.voter_id is not None:
            why = "was revoked from" if is_revoked else "is not on"
            super().__init__("not-on-roll", f"This voter {why} the election's roll.")
        else:
            why = "it was revoked, so ask the organiser for another" if is_revoked else "look for a mistyped letter"
            code = "unlisted-code" if vote.code is None else "unknown-code"
            super().__init__(code, f"This code is not valid for this election: {why}.")
        if is_revoked:  # such a voter has no ballot, and never returns
            self.extra["final"] = True


class EarlierBallot(Conflict):
    """A ballot conflicts with an earlier one, which may not be durable yet.

    Do not report this error directly. Report the Problem that `confirm` returns. For the code `already-cast`, that
    finds its own words.
    """

    def __init__(self, earlier: Entry[Ballot], code: str, detail: str = "") -> None:
        super().__init__(code, detail)
        self._earlier = earlier

    async def confirm(self) -> Problem:
        """Wait until the earlier ballot is durable, and return the Problem to report.

        Without this wait, the voter could be told that the earlier ballot counts, and a crash could then lose it.
        Raises Unavailable if the earlier ballot could not be stored.
        """
        await self._earlier.durable()
        # Build the error only now, since the earlier ballot may have become final during the wait.
        if self.code == "already-cast":
            return _already_cast(self._earlier)
        return Conflict(self.code, self.detail + NOT_FINAL, final=False) if self._earlier.waits else self


def _already_cast(first: Entry[Ballot] | ChainRecord) -> Problem:
    """Build the error for a voter's second ballot. It shows where the first one is, but not its choice."""
    assert isinstance(first.record, Ballot)
    standing = {name: value for name, value in standing_view(first).items() if value is not None}
    detail = _why_second(first.record)
    if standing["status"] == "pending":
        detail += NOT_FINAL
    return Conflict("already-cast", detail, standing=standing, final=standing["status"] == "confirmed")


def _why_second(ballot: Ballot) -> str:
    """The words for a second ballot of this kind. Encrypting the same choice again gives other bytes."""
    return MAY_BE_THIS if ballot.kind == KIND_SECRET else ALREADY_CAST


def _why_over(state: str) -> str:
    if state == "cancelled":
        return "The election was cancelled."
    return "The election has closed." + (MAY_BE_HELD if state == "delivering" else "")


class ElectionOver(Conflict):
    """The election has ended. `_find_recorded_ballot` checks whether an earlier attempt recorded this ballot."""

    def __init__(self, election: ProvenElection, state: str, ballot: Ballot, transaction_id: str) -> None:
        is_final = election.state >= ElectionState.CLOSED  # by a block: `state` also goes by this gateway's clock
        super().__init__("election-not-open", _why_over(state), state=state, final=is_final)
        self.election = election
        self.ballot = ballot
        self.transaction_id = transaction_id


async def _find_recorded_ballot(gateway: Gateway, late: ElectionOver) -> Cast:
    """Check whether a late ballot is on the chain. The voter may be retrying because the first response was lost.

    Raises Conflict if the voter has no recorded ballot or a different one, and Unavailable without a quorum.
    """
    ballot = gateway.ballots.as_sent(late.ballot)
    revote = late.election.definition.revote
    try:
        async with gateway.late_lookup_slots.borrow(1, None):
            on_chain = await gateway.ballots.recorded(late.election, ballot)
    except NoValidator as error:
        detail = f"The election has ended, and no validator can confirm whether this ballot was recorded: {error}."
        raise Unavailable("no-validator", detail) from None
    if on_chain is None:
        raise late
    if not isinstance(on_chain.record, Ballot) or not same_ballot(on_chain.record, ballot, revote=revote):
        raise late if revote else _already_cast(on_chain)
    entry = Entry(gateway.ballots, on_chain.record, on_chain.timestamp * 1000)
    entry.location = on_chain.location
    entry.index = on_chain.index
    return Cast(entry, late.transaction_id, is_retry=True)


@dataclass(slots=True)
class Casting:
    """The result of one vote in a batch: a ballot that is durable, or a problem."""

    transaction_id: str | None
    cast: Cast | None = None
    problem: Problem | None = None
    repeats: bool = False  # True if this vote repeats an earlier vote in the same request


async def cast_votes(
    gateway: Gateway, votes: Sequence[VoteRequest], caller: ApiKeyConfig | None, wait_s: Callable[[int], float]
) -> list[Casting]:
    """Cast a batch of votes: store their ballots durably, and then wait for the outcomes.

    `wait_s` takes the number of votes that were refused, and returns the longest wait in seconds.
    Raises what `WorkQueue.wait` raises, but only before any ballot is stored.
    """
    castings = await _store_votes(gateway, votes, caller)
    await _recheck_refused(gateway, votes, castings, caller)
    await _find_late(gateway, castings)
    if entries := [casting.cast.entry for casting in castings if casting.cast is not None]:
        await wait_until_final(entries, wait_s(len(castings) - len(entries)))
    seen: set[bytes] = set()
    for casting in castings:
        if casting.cast is not None:
            entry = casting.cast.entry
            casting.repeats = entry.key in seen
            seen.add(entry.key)
            # Ballots are synced in groups, so one wait here usually covers the remaining ballots, too.
            if not entry.is_durable and (failure := await _or_problem(entry.durable)) is not None:
                casting.cast = None
                casting.problem = failure
        elif isinstance(casting.problem, EarlierBallot):
            casting.problem = await _or_problem(casting.problem.confirm)
    return castings


async def _store_votes(gateway: Gateway, votes: Sequence[VoteRequest], caller: ApiKeyConfig | None) -> list[Casting]:
    """Store or refuse each vote. Raises what `WorkQueue.wait` raises, but only before any ballot is stored."""
    ids = list({vote.election_id: None for vote in votes})
    unread = {id_ for id_ in ids if gateway.elections.known(id_) is None}
    found = await asyncio.gather(*(_or_problem(_election, gateway, id_, True) for id_ in ids))
    # Without a second turn, all batches that have waited for the same election would be stored in one pass.
    await gateway.overload.wait_for_loop(VOTE_BYTES * len(votes), is_begun=True)
    boxes: dict[int, _BallotBox | Problem] = {}
    # Do not `await` anything while creating the boxes: an election's key could change during the wait.
    for id_, election in zip(ids, found, strict=True):
        try:
            if isinstance(election, Problem):
                raise election
            boxes[id_] = _BallotBox(gateway, id_, election, is_first=id_ in unread)
        except Problem as problem:
            boxes[id_] = problem
    elections = dict(zip(ids, found, strict=True))
    boxed: list[tuple[_BallotBox | Problem, VoteRequest]] = []
    for vote in votes:
        try:
            if not isinstance(election := elections[vote.election_id], Problem):
                _check_caller(gateway, caller, vote, election)
            boxed.append((boxes[vote.election_id], vote))
        except Problem as problem:
            boxed.append((problem, vote))
    weights = [box.weight(vote) for box, vote in boxed if isinstance(box, _BallotBox) and box.is_signed]
    async with gateway.overload.threads(sum(weights), is_batch=True):
        return await _store_ballots(boxed, at_once=max(1, THREAD_WEIGHT_MAX // max(weights, default=1)))


async def _recheck_refused(
    gateway: Gateway, votes: Sequence[VoteRequest], castings: list[Casting], caller: ApiKeyConfig | None
) -> None:
    """Replace the refusals in `castings` that do not stand behind the read barrier."""
    doubts = {
        place: (votes[place].election_id, seen)
        for place, casting in enumerate(castings)
        if casting.problem is not None and (seen := _roll_seen_by(casting.problem)) is not None
    }
    distinct = list(set(doubts.values()))
    checks = await asyncio.gather(*(_or_problem(_has_changed, gateway, *doubt) for doubt in distinct))
    outcomes = dict(zip(distinct, checks, strict=True))
    again = []
    for place, doubt in doubts.items():
        if isinstance(outcome := outcomes[doubt], Problem):
            castings[place].problem = outcome
        elif outcome:
            again.append(place)
    if not again:
        return
    try:
        recast = await _store_votes(gateway, [votes[place] for place in again], caller)
    except Overloaded:  # that error would tell the caller that no vote of the batch was kept
        problem = Unavailable("overloaded", "The gateway is overloaded, and has not kept this vote. Send it again.")
        recast = [Casting(votes[place].transaction_id, None, problem) for place in again]
    for place, casting in zip(again, recast, strict=True):
        castings[place] = casting


async def _store_ballots(votes: Sequence[tuple[_BallotBox | Problem, VoteRequest]], at_once: int) -> list[Casting]:
    """Make the ballots, and then date and store them in the order of their voters' keys.

    The chain shows the order and the dates of ballots, and the caller's order may be that of the voters' names. The
    sort is stable, so one voter's ballots keep their order. The result is in the caller's order.
    """
    signed = await _make_signed(votes, at_once)
    castings = [Casting(vote.transaction_id) for _, vote in votes]
    ballots: list[tuple[Content, _BallotBox, Casting]] = []
    for place, (box, vote) in enumerate(votes):
        try:
            if isinstance(box, Problem):
                raise box
            made = signed[place] if box.is_signed else box.plain(vote)
            if isinstance(made, Problem):
                raise made
            ballots.append((made, box, castings[place]))
        except Problem as problem:
            castings[place].problem = problem
    ballots.sort(key=lambda ballot: ballot[0][0])  # a content begins with its voter's key
    for made, box, casting in ballots:
        casting.transaction_id = made[1]
        try:
            casting.cast = box.store(made)
        except Problem as problem:
            casting.problem = problem
    return castings


async def _make_signed(
    votes: Sequence[tuple[_BallotBox | Problem, VoteRequest]], at_once: int
) -> dict[int, Content | Problem]:
    """Make or check the signed and secret ballots, `at_once` at a time. Returns them by their places in `votes`."""
    signed: dict[int, Content | Problem] = {}
    slots = asyncio.Semaphore(at_once)

    async def make(place: int, box: _BallotBox, vote: VoteRequest) -> None:
        async with slots:
            signed[place] = await _or_problem(box.signed, vote)

    async with asyncio.TaskGroup() as tasks:
        for place, (box, vote) in enumerate(votes):
            if isinstance(box, _BallotBox) and box.is_signed:
                tasks.create_task(make(place, box, vote))
    return signed


async def _or_problem(function: Callable[..., Awaitable[T]], *arguments: object) -> T | Problem:
    """Call a function, and return its Problem instead of raising it, so that the other votes of a batch go on."""
    try:
        return await function(*arguments)
    except Problem as problem:
        return problem


async def _find_late(gateway: Gateway, castings: Sequence[Casting]) -> None:
    """For each vote that arrived after its election ended, check whether the same ballot was recorded earlier."""

    async def find(casting: Casting, late: ElectionOver) -> None:
        try:
            casting.cast = await _find_recorded_ballot(gateway, late)
            casting.problem = None
        except Problem as problem:
            casting.problem = problem

    await asyncio.gather(
        *(find(casting, casting.problem) for casting in castings if isinstance(casting.problem, ElectionOver))
    )


async def response_for(gateway: Gateway, cast: Cast) -> VoteResponse:
    """Wait until a ballot is durable, and build the vote's response. Raises Problem if the ballot was refused."""
    entry = cast.entry
    transaction_id = cast.transaction_id
    await entry.durable()
    found = await repetition(gateway, cast)
    if entry.refusal is not None:
        named = {"transaction_id": transaction_id, "election_id": show_election_id(entry.record.election)}
        raise await rejection(gateway, entry, named)
    shown: VoteResponse = {**vote_response(gateway, entry, transaction_id), **found}
    if (warning := creation_warning(gateway, cast)) is not None:
        shown["warning"] = "; ".join(filter(None, (shown.get("warning"), warning)))
    return shown


def creation_warning(gateway: Gateway, cast: Cast) -> str | None:
    """The warning for a vote that has created its election by `auto_create`, since the id may be mistyped."""
    id_ = cast.entry.record.election
    if not cast.is_first or id_ not in gateway.elections.auto_created:
        return None
    return f"election {id_} did not exist, so this vote has created it (setting `elections.auto_create`): check the id"


async def repetition(gateway: Gateway, cast: Cast) -> Repetition:
    """Whether a vote is a retry, and whether a later ballot counts instead.

    A retry is marked only where its content may differ from that of the ballot which stands.
    """
    entry = cast.entry
    election = gateway.elections.known(entry.record.election)
    shown = Repetition()
    revote = election is not None and election.definition.revote
    is_retry = cast.is_retry or entry.outcome in REPEATS
    if is_retry and (revote or entry.record.kind in (KIND_SECRET, KIND_SIGNED)):
        shown["repeated"] = True
    if revote and await is_superseded(gateway, entry, ask_chain=is_retry):
        shown["superseded"] = True
    return shown


async def rejection(gateway: Gateway, entry: Entry[Ballot], shown: dict[str, Any]) -> Problem:
    """Build the Problem for a rejected ballot. If the voter has already voted, say where the earlier ballot is."""
    assert entry.refusal is not None
    if entry.refusal.name == "ElectionNotOpen":  # a repeat tells whether it came too early or too late
        shown["final"] = False
    if entry.refusal.name != Outcome.NULLIFIER_USED.name:
        return refused(entry.refusal, **shown)
    try:
        async with gateway.late_lookup_slots.borrow(1, None):  # a batch has up to 1,000, and each may fetch a block
            ballot = entry.record
            election = gateway.elections.known(ballot.election) or await gateway.elections.get(ballot.election)
            if election is None:
                raise NoValidator("the block that created its election has not arrived yet")
            on_chain = await gateway.chain.find_current_ballot(election, ballot.nullifier, Consistency.BEST_EFFORT)
        if on_chain is not None:
            shown["standing"] = standing_view(on_chain)
    except NoValidator as error:
        shown["warning"] = f"The voter's earlier ballot counts, but cannot be shown now: {error}."
    return Conflict("already-cast", _why_second(entry.record), **shown)
