"""Finds a ballot's status, in this gateway's memory or on the chain, and formats it for callers."""

import contextlib
from functools import lru_cache

from chain.contracts.elections.records import read_cast_event
from chain.election.content import KIND_SECRET
from gateway.access import acts_for, acts_for_all
from gateway.config import ApiKeyConfig
from gateway.elections.ballots import UNLOGGED
from gateway.elections.contents import KIND_CHOICE
from gateway.messages import responses
from gateway.messages.problems import key_mismatch, refused
from gateway.outbox.entry import Entry
from gateway.service import Gateway
from light.checking.identifiers import hash_or_none, show_election_id
from light.checking.proofs import receipt_at
from light.checking.records import Ballot, Location, ballots_of
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection
from light.reading.finding import Consistency
from light.reading.reads import ChainRecord
from serving.admission.reads import is_for_reader, take_small_slot

UNKNOWN = (
    "Neither the chain nor this gateway has a ballot with this id. Another gateway may still hold it. If the voter "
    "sent the same ballot earlier under another id, only the earlier id was recorded. To get the recorded ballot's "
    "status, send the ballot again."
)
_NO_LOCATION: responses.LogPlace = {
    "transaction_hash": None,
    "block_number": None,
    "block_hash": None,
    "ballot_index": None,
}


@lru_cache(maxsize=64)  # all ballots of a batch have the same place
def location_view(location: Location) -> responses.BlockPlace:
    """Format a record's transaction hash and block. The result is cached, so do not change it."""
    return {
        "transaction_hash": "0x" + location.transaction_hash.hex(),
        "block_number": location.block_number,
        "block_hash": "0x" + location.block_hash.hex(),
    }


def _record_view(known: Entry[Ballot] | ChainRecord) -> responses.BallotPlace:
    """Format a ballot's record id and its location on the chain. The ballot's content is left out."""
    record = known.record
    location = known.proven if isinstance(known, Entry) else known.location
    assert isinstance(record, Ballot)
    record_id = "0x" + record.record_id.hex()
    if location is None:
        return {"record_id": record_id, **_NO_LOCATION}
    is_logged = not isinstance(known, Entry) or known.outcome not in UNLOGGED
    return {"record_id": record_id, **location_view(location), "ballot_index": known.index if is_logged else None}


def _tracker(gateway: Gateway, ballot: Ballot) -> str | None:
    """A ballot's tracker; None if that needs its election, and the election is not known."""
    if ballot.kind not in (KIND_CHOICE, KIND_SECRET):
        return ballot.tracker(None)
    election = gateway.elections.known(ballot.election)
    ballot = gateway.ballots.as_sent(ballot)
    return None if election is None or ballot.kind == KIND_CHOICE else ballot.tracker(election.paper.form) or None


async def is_superseded(gateway: Gateway, known: Entry[Ballot] | ChainRecord, *, ask_chain: bool = True) -> bool:
    """Whether a later ballot of the same voter counts instead, or will, as far as this gateway can find out now."""
    ballot = known.record
    if not isinstance(ballot, Ballot):
        return False
    election = gateway.elections.known(ballot.election)
    last = gateway.ballots.last_of(*ballot[:2])
    if election is None or not election.definition.revote:
        return False
    if isinstance(known, Entry) and known.outcome in UNLOGGED:
        return True
    if last is not None and last is not known:
        if last.pending and last.is_durable and last.record.cast_at > ballot.cast_at:
            return True
        if last.outcome == "accepted" and (known.location is None or last.index > known.index):
            return last.record.cast_at > ballot.cast_at or known.location is not None
    if ask_chain and known.location is not None and gateway.health.level_for_new_records() != 3:
        with contextlib.suppress(NoValidator):
            await take_small_slot()
            async with contextlib.nullcontext() if is_for_reader() else gateway.late_lookup_slots.borrow(1, None):
                current = await gateway.chain.find_current_ballot(election, ballot.nullifier, Consistency.BEST_EFFORT)
            return current is not None and current.index > known.index
    return False


def standing_view(known: Entry[Ballot] | ChainRecord) -> responses.StandingBallot:
    """The ballot that counts for a voter who has voted more than once."""
    place = _record_view(known)
    return {"status": "pending" if place["block_number"] is None else "confirmed", **place}


def vote_view(gateway: Gateway, entry: Entry[Ballot], transaction_id: str) -> responses.CastBallot:
    """A pending or confirmed ballot."""
    place = _record_view(entry)
    return {
        "status": "pending" if place["block_number"] is None else "confirmed",
        "transaction_id": transaction_id,
        "election_id": show_election_id(entry.record.election),
        "tracker": _tracker(gateway, entry.record),
        **place,
        "validator": entry.taken_by,
    }


def vote_response(gateway: Gateway, entry: Entry[Ballot], transaction_id: str) -> responses.VoteResponse:
    """The response to a vote whose ballot is durable and was not refused."""
    return {**vote_view(gateway, entry, transaction_id), **gateway.health.level_fields()}


def confirmations(gateway: Gateway, height: int) -> int:
    """The number of final blocks at or above this height."""
    return max(gateway.follower.head.header.number - height + 1, 1)


async def vote_status(
    gateway: Gateway,
    election: int,
    transaction_id: str,
    caller: ApiKeyConfig | None = None,
    *,
    is_record_id: bool = False,
) -> responses.VoteStatus:
    """A ballot's status by its transaction id or record id, or a chain transaction's status by its hash.

    Set `is_record_id` if the caller has said that the id is a record id. Raises what `may_name_transaction` and
    `chain_status` raise.
    """
    named: responses.VoteName = {"transaction_id": transaction_id, "election_id": show_election_id(election)}
    may_name = await may_name_transaction(gateway, caller, election, transaction_id)
    record_ids = record_ids_of(gateway, election, transaction_id, may_name)
    found = await local_status(gateway, election, record_ids, named)
    if found is not None:
        return found
    await take_small_slot()
    if (transaction_hash := hash_or_none(transaction_id)) is not None:
        # Only the meaning that comes first may skip the others: a ballot's transaction id may be another's record id.
        record_id = transaction_hash if is_record_id else record_ids[0]
        found = await _kept_status(gateway, election, record_id, named)
        found = found or await _status_by_hash(gateway, election, transaction_hash, named)
    return found or await chain_status(gateway, election, transaction_id, named, may_name)


async def _kept_status(
    gateway: Gateway, election: int, record_id: bytes, named: responses.VoteName
) -> responses.VoteStatus | None:
    """The status of a ballot that is among the proven facts; None for any other."""
    run = gateway.chain.kept_run(election, record_id)
    if run is None or await _election_for_status(gateway, election) is None:
        return None
    return await _recorded_status(gateway, run.by_id(record_id), named)


async def _election_for_status(gateway: Gateway, election: int) -> ProvenElection | None:
    known = gateway.elections.known(election)
    if known is None or known.awaits_key:  # nothing else that a status needs of it can change
        return await gateway.elections.find(election)
    return known


def _confirmed(
    gateway: Gateway, named: responses.VoteName, place: responses.LogPlace, height: int
) -> responses.VoteStatus:
    return {"status": "confirmed", **named, **place, "source": "poa", "confirmations": confirmations(gateway, height)}


async def _with_standing(
    gateway: Gateway, known: Entry[Ballot] | ChainRecord, shown: responses.VoteStatus
) -> responses.VoteStatus:
    """Add a ballot's tracker to its status, and whether a later ballot counts instead."""
    if isinstance(known.record, Ballot):
        shown["tracker"] = _tracker(gateway, known.record)
        if await is_superseded(gateway, known):
            shown["superseded"] = True
    return shown


def _entry_status(gateway: Gateway, entry: Entry[Ballot], named: responses.VoteName) -> responses.VoteStatus:
    """The outcome of a ballot that went through this gateway."""
    place = _record_view(entry)
    if (location := entry.proven) is not None:
        return _confirmed(gateway, named, place, location.block_number)
    if entry.refusal is not None:
        problem = refused(entry.refusal)
        shown: responses.VoteStatus = {"status": "rejected", **named, **place, "source": "poa", "confirmations": 0}
        shown["reason"] = str(entry.refusal)
        shown["code"] = problem.code
        if "final" in problem.extra:
            shown["final"] = problem.extra["final"]
        return shown
    return {
        "status": "pending",
        **named,
        **place,
        "source": "journal",
        "confirmations": 0,
        "level": gateway.health.level(),
    }


async def _status_by_hash(
    gateway: Gateway, election: int, transaction_hash: bytes, named: responses.VoteName
) -> responses.VoteStatus | None:
    """Get a chain transaction's status. Returns None if it is unknown, or has no ballots of this election."""
    located = await gateway.chain.find_transaction(transaction_hash)
    if located is None:
        return None
    block, position = located
    receipt, _ = receipt_at(block, position)
    event = read_cast_event(receipt)
    transaction = block.transaction_at(position)
    if event is None or event.election != election:
        tried = ballots_of(transaction.to, transaction.data, block.header.timestamp)
        if not tried or tried[0].election != election:
            return None
    location = Location(block.header.number, block.header.hash, transaction_hash)
    shown = _confirmed(gateway, named, {**location_view(location)}, location.block_number)
    if event is None:
        return {**shown, "status": "rejected", "reason": "the transaction failed in its block", "ballots": 0}
    if len(event.outcomes) == 1 and event.count == 1:
        shown["ballot_index"] = event.first_index
    return {**shown, "ballots": event.count}


async def may_name_transaction(gateway: Gateway, caller: ApiKeyConfig | None, election: int, given: str) -> bool:
    """Whether the id `given` in a lookup may be taken for a transaction id. If not, it is only taken for a hash.

    Raises NoValidator, or as `Gatekeeper.admit_to_election`, but a hash is never Forbidden: hashes are public.
    """
    if acts_for_all(caller):
        return True
    elections = gateway.elections
    if (found := elections.known(election)) is None:
        await take_small_slot()
        found = await elections.find(election)
    if found is None and not (elections.creations.is_pending(election) or elections.pending_ballots(election)):
        return False  # there is no such election
    if found is not None and hash_or_none(given) is not None:
        return acts_for(caller, found.definition.organiser)
    gateway.gatekeeper.admit_to_election(caller, found)
    return True


def record_ids_of(gateway: Gateway, election: int, given: str, as_transaction_id: bool) -> list[bytes]:
    """The record ids to look up for a caller's id, which may be a transaction id or a record id.

    With `as_transaction_id`, the first one is derived from `given`. If `given` is a hash, it is itself the last one.
    """
    derived = [gateway.elections.key(election).record_id(given)] if as_transaction_id else []
    itself = hash_or_none(given)
    return derived if itself is None else [*derived, itself]


async def own_ballot(
    gateway: Gateway, election: int, record_id: bytes, consistency: Consistency
) -> Entry[Ballot] | None:
    """The ballot in this gateway's memory that has this record id, or whose copy had it.

    A copy does not take up its id. So once its ballot is final, this is None if another one has that id on the chain.
    With BEST_EFFORT, it is enough that no validator shows such a ballot; else this may raise NoValidator.
    """
    entry = gateway.ballots.by_alias(record_id)
    if entry is None or entry.record.record_id == record_id or entry.proven is None:
        return entry
    must_know = consistency is not Consistency.BEST_EFFORT
    if must_know or gateway.pool.reachable_count():
        await take_small_slot()
        try:
            if await gateway.chain.find_ballot(election, record_id, consistency) is not None:
                return None
        except NoValidator:
            if must_know:
                raise
    return entry


async def local_status(
    gateway: Gateway, election: int, record_ids: list[bytes], named: responses.VoteName
) -> responses.VoteStatus | None:
    """Look up a ballot's status in this gateway's memory. Returns None if it is not there.

    Raises NoValidator for a refused ballot, since another gateway may have cast one with its id.
    """
    for record_id in record_ids:
        entry = await own_ballot(gateway, election, record_id, Consistency.BEST_EFFORT)
        if entry is not None and entry.is_durable and entry.record.election == election:
            if entry.refusal is None:
                return await _with_standing(gateway, entry, _entry_status(gateway, entry, named))
            await take_small_slot()
            on_chain = await gateway.chain.find_ballot(election, record_id, Consistency.FRESH)
            if on_chain is None:
                return _entry_status(gateway, entry, named)
            return {**await _recorded_status(gateway, on_chain, named), "refused": {"reason": str(entry.refusal)}}
    return None


async def _recorded_status(gateway: Gateway, on_chain: ChainRecord, named: responses.VoteName) -> responses.VoteStatus:
    shown = _confirmed(gateway, named, _record_view(on_chain), on_chain.location.block_number)
    return await _with_standing(gateway, on_chain, shown)


async def chain_status(
    gateway: Gateway, election: int, transaction_id: str, named: responses.VoteName, may_name: bool
) -> responses.VoteStatus:
    """A ballot's status on the chain, by record id, or by transaction id if the caller `may_name` one.

    Raises InvalidId or NoValidator. Raises Conflict if nothing is found and this gateway lacks the election's key,
    because a lookup by transaction id needs that key.
    """
    unknown: responses.VoteStatus = {
        "status": "unknown",
        **named,
        "reason": UNKNOWN,
        "source": "poa",
        "confirmations": 0,
    }
    definition = await _election_for_status(gateway, election)
    if definition is None:
        return unknown
    fits = gateway.elections.key_fits(definition)
    for record_id in record_ids_of(gateway, election, transaction_id, may_name and fits):
        on_chain = await gateway.chain.find_ballot(election, record_id, Consistency.FRESH)
        if on_chain is not None:
            return await _recorded_status(gateway, on_chain, named)
    if may_name and not fits:
        raise key_mismatch()
    return unknown
