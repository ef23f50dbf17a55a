"""Formats elections, records, tallies and audits for callers."""

import contextlib
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import cast

from chain.contracts.elections.records import read_cast_event
from chain.contracts.elections.storage import Flag, Roll
from chain.election.content import KIND_SECRET
from chain.election.definition import question_document, write_definition
from chain.election.question import Question
from chain.election.result import OptionResult, Result, percentage
from chain.election.state import ElectionState
from chain.transaction import decode_transaction
from gateway.elections.ballots import UNLOGGED
from gateway.elections.contents import KIND_CHOICE
from gateway.elections.counts import CountedTally
from gateway.elections.registry import TallyResult, state_name
from gateway.messages import responses
from gateway.messages.problems import key_mismatch, refused
from gateway.messages.texts import known_texts
from gateway.messages.timestamps import format_time
from gateway.outbox.entry import Entry
from gateway.service import Gateway
from light.checking.identifiers import hash_or_none, show_election_id
from light.checking.proofs import receipt_at
from light.checking.records import Ballot, Location, ballots_of
from light.following.pool import NoValidator, Pool, Validator
from light.reading.definitions import ProvenElection
from light.reading.reads import ChainRecord
from light.reading.recount import Audit, WholeChain
from serving.admission.reads import is_for_reader, take_small_place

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
    if ask_chain and known.location is not None and gateway.level_for_new_records() != 3:
        with contextlib.suppress(NoValidator):
            await take_small_place()
            async with contextlib.nullcontext() if is_for_reader() else gateway.late_lookup_slots.borrow(1, None):
                current = await gateway.chain.current_ballot(election, ballot.nullifier)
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


def vote_answer(gateway: Gateway, entry: Entry[Ballot], transaction_id: str) -> responses.VoteAnswer:
    """The answer to a vote whose ballot is durable and was not refused."""
    return {**vote_view(gateway, entry, transaction_id), **gateway.level_fields()}


def confirmations(gateway: Gateway, height: int) -> int:
    """The number of final blocks at or above this height."""
    return max(gateway.follower.head.header.number - height + 1, 1)


async def vote_status(gateway: Gateway, election: int, transaction_id: str) -> responses.VoteStatus:
    """A ballot's status by its transaction id or record id, or a chain transaction's status by its hash.

    Raises what `chain_status` raises.
    """
    named: responses.VoteName = {"transaction_id": transaction_id, "election_id": show_election_id(election)}
    found = await local_status(gateway, election, transaction_id, named)
    if found is not None:
        return found
    await take_small_place()
    if (transaction_hash := hash_or_none(transaction_id)) is not None:
        found = await _status_by_hash(gateway, election, transaction_hash, named)
    return found or await chain_status(gateway, election, transaction_id, named)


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
    return {"status": "pending", **named, **place, "source": "journal", "confirmations": 0, "level": gateway.level()}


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
    transaction = decode_transaction(block.transactions[position])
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


def record_ids_of(gateway: Gateway, election: int, transaction_id: str) -> list[bytes]:
    """The record ids to look up for a caller's id, which may be a transaction id or a record id.

    The list always has the record id derived from `transaction_id`. If `transaction_id` is itself a hash, it may
    already be a record id, so it is added as a second entry.
    """
    own = gateway.elections.key(election).record_id(transaction_id)
    given = hash_or_none(transaction_id)
    return [own] if given is None else [own, given]


async def own_ballot(
    gateway: Gateway, election: int, record_id: bytes, *, by_quorum: bool = False
) -> Entry[Ballot] | None:
    """The ballot in this gateway's memory that has this record id, or whose copy had it.

    A copy does not take up its id. So once its ballot is final, this is None if another one has that id on the chain.
    Unless `by_quorum` is set, it is enough that no validator shows such a ballot; else this raises NoValidator.
    """
    entry = gateway.ballots.by_alias(record_id)
    if entry is None or entry.record.record_id == record_id or entry.proven is None:
        return entry
    if by_quorum or gateway.pool.reachable_count():
        await take_small_place()
        try:
            if await gateway.chain.ballot(election, record_id=record_id, by_quorum=by_quorum) is not None:
                return None
        except NoValidator:
            if by_quorum:
                raise
    return entry


async def local_status(
    gateway: Gateway, election: int, transaction_id: str, named: responses.VoteName
) -> responses.VoteStatus | None:
    """Look up a ballot's status in this gateway's memory. Returns None if it is not there.

    Raises InvalidId; and NoValidator for a refused ballot, since another gateway may have cast one with its id.
    """
    for record_id in record_ids_of(gateway, election, transaction_id):
        entry = await own_ballot(gateway, election, record_id)
        if entry is not None and entry.is_durable and entry.record.election == election:
            if entry.refusal is None:
                return await _with_standing(gateway, entry, _entry_status(gateway, entry, named))
            await take_small_place()
            on_chain = await gateway.chain.ballot(election, record_id=record_id)
            if on_chain is None:
                return _entry_status(gateway, entry, named)
            return {**await _recorded_status(gateway, on_chain, named), "refused": {"reason": str(entry.refusal)}}
    return None


async def _recorded_status(gateway: Gateway, on_chain: ChainRecord, named: responses.VoteName) -> responses.VoteStatus:
    shown = _confirmed(gateway, named, _record_view(on_chain), on_chain.location.block_number)
    return await _with_standing(gateway, on_chain, shown)


async def chain_status(
    gateway: Gateway, election: int, transaction_id: str, named: responses.VoteName
) -> responses.VoteStatus:
    """Ask a quorum of validators for a ballot's status, by transaction id or record id.

    Raises InvalidId or NoValidator. Raises Conflict if nothing is found and this gateway lacks the election's key,
    because a lookup by transaction id needs that key.
    """
    definition = await gateway.elections.get(election)
    fits = definition is None or gateway.elections.key_fits(definition)
    record_ids = record_ids_of(gateway, election, transaction_id)
    for record_id in record_ids if fits else record_ids[1:]:
        on_chain = await gateway.chain.ballot(election, record_id=record_id, by_quorum=True)
        if on_chain is not None:
            return await _recorded_status(gateway, on_chain, named)
    if not fits:
        raise key_mismatch()
    return {"status": "unknown", **named, "reason": UNKNOWN, "source": "poa", "confirmations": 0}


def election_view(gateway: Gateway, election: ProvenElection) -> responses.ElectionAnswer:
    """An election as callers see it."""
    definition = election.definition
    stored = election.stored
    first = election.definition.questions[0]
    return {
        "election_id": show_election_id(election.id),
        "title": definition.title,
        "description": definition.description,
        "options": list(first.names),
        "min": first.min,
        "max": first.max,
        "blank": first.blank,
        "questions": list(map(_question_view, definition.questions)),
        "uuid": definition.uuid,
        "definition_hash": "0x" + election.paper.hash.hex(),
        "fingerprint": None if election.awaits_key else election.paper.fingerprint,
        "kinds": cast("responses.ElectionKinds", definition.kinds),
        "credentials": "codes" if definition.has_codes else "derived",
        "roll": _roll_view(election, election.roll),
        "roll_changes": election.roll.changes,
        "revote": definition.revote,
        "quorum": definition.quorum,
        "opens_at": stored.opens_at or None,
        "closes_at": stored.closes_at or None,
        "planned_closes_at": definition.closes_at or None,
        "closed_by_hand": Flag.CLOSED_EARLY in stored.flags,
        "delivered_after_end": stored.late if stored.rules.watches_late_ballots else None,
        "rules_version": stored.version,
        "organiser": definition.organiser,
        "extensions": stored.extensions,
        "delivery_grace_s": stored.delivery_grace_s,
        "state": state_name(election, gateway.follower.now_s()),
        "creator": "0x" + stored.creator.hex(),
        "registrars": ["0x" + registrar.hex() for registrar in definition.registrars],
        "voter_key": gateway.elections.voter_key(election),
        "codes_issued": election.roll.voters if definition.has_codes else 0,
        **_secret_view(election),
    }


def shown_election(gateway: Gateway, election: ProvenElection) -> responses.ShownElection:
    """An election with its canonical document, and the texts that voters read."""
    document = write_definition(election.definition).decode()
    texts = known_texts(election.definition.texts)
    return {**election_view(gateway, election), "definition": document, "texts": texts}


def _question_view(question: Question) -> responses.QuestionAnswer:
    return cast("responses.QuestionAnswer", question_document(question))


def _roll_view(election: ProvenElection, roll: Roll) -> responses.RollAnswer | None:
    if not election.definition.roll:
        return None
    return {"voters": roll.voters, "weight": roll.weight, "frozen": election.is_frozen}


def _secret_view(election: ProvenElection) -> responses.SecretFields:
    """The additional fields of a secret election. `encryption` is null until the trustees have made their key."""
    definition = election.definition
    if not definition.is_secret:
        return {}
    return {
        "ballots_min": definition.ballots_min,
        "credential_count": election.roll.voters if definition.has_codes else None,
        "credentials_final": election.is_frozen if definition.has_codes else None,
        "takes_ballots": not election.awaits_key,
        "counted": election.is_counted,
        "trustees": election.trustees.members,
        "trustees_needed": election.trustees.needed,
        "trustees_done": election.trustees.done,
        "encryption": election.paper.text or None,
    }


def results_view(
    counted: CountedTally, waiting: int, awaited: Sequence[bytes] | None, now_s: float
) -> responses.Results:
    """Format a tally for callers.

    `waiting` is the number of pending ballots, which is shown apart from the tally. `awaited` are the addresses of the
    gateways for which the election waits, or waited in vain; None if that is not known.
    """
    found, result = counted
    election = found.election
    tally = found.tally
    definition = found.election.definition
    sums = found.tally.sums
    first = result.questions[0]
    unsealed = sums.weight - sums.sealed_weight
    options = [
        option
        if option.count is None or first.working
        else option._replace(percentage=percentage(option.count, unsealed))
        for option in first.results
    ]
    sealed = sums.voters if definition.is_secret else sums.sealed_voters
    gateways = None if awaited is None else ["0x" + address.hex() for address in awaited]
    has_timed_out = found.delivery == "timed-out"
    shown: responses.Results = {
        "election_id": show_election_id(election.id),
        "title": definition.title,
        "state": state_name(replace(election, state=max(election.state, tally.state)), now_s),
        "results": _options_view(options),
        "open_count": sums.voters - sealed,
        "sealed_count": sealed,
        "sealed": definition.kinds == "sealed",
        "total": result.total,
        "total_weight": result.total_weight,
        "quorum_met": result.quorum_met,
        "questions": _questions_view(result),
        "roll": _roll_view(election, tally.roll),
        "roll_changes": tally.roll.changes,
        "pending": waiting,
        # Use the election's state at the tally's block, because later blocks may add ballots.
        "preliminary": tally.state < ElectionState.CLOSED or not (definition.is_summed or sums.rows),
        "as_of_block": tally.block_number,
        "block_number": tally.block_number,
        "block_hash": "0x" + tally.block_hash.hex(),
        "source": "poa" if found.fresh else "journal",
        "stale": not found.fresh,
        "verified": found.verified,
        "waiting_for": ["0x" + address.hex() for address in found.waiting_for],
        "waiting_for_gateways": [] if has_timed_out else gateways,
        "delivery": found.delivery,
        "undelivered_gateways": gateways if has_timed_out else [],
    }
    has_blank = definition.questions[0].blank or not definition.questions[0].is_summed
    if definition.is_secret or has_blank:
        shown["blank_count"] = first.blank_count if has_blank else None
    if definition.is_secret:
        reason = _why_never_counted(found)
        is_counted = sums.marks is not None
        shown["counted"] = is_counted
        shown["reason"] = reason
        shown["preliminary"] = not is_counted and reason is None
        shown["disputed"] = found.fault is not None
    return shown


def _why_never_counted(found: TallyResult) -> str | None:
    tally = found.tally
    least = found.election.definition.ballots_min
    if found.fault is not None and tally.sums.marks is None:
        return f"The count is disputed, so no result is shown: {found.fault}. Check the election's record."
    if tally.state is ElectionState.CANCELLED:
        return "The election was cancelled: its ballots are never opened."
    if tally.state is ElectionState.CLOSED and tally.sums.voters < least:
        return f"Fewer than {least} ballots were cast. The tally stays encrypted to keep the votes secret."
    return None


def _options_view(options: Sequence[OptionResult]) -> list[responses.OptionTally]:
    return [
        {"option": option.option, "name": option.name, "count": option.count, "percentage": option.percentage}
        for option in options
    ]


def _questions_view(result: Result) -> list[responses.QuestionTally]:
    return [cast("responses.QuestionTally", question.document()) for question in result.questions]


def audit_view(audit: Audit, whole: WholeChain) -> responses.ChainAudit:
    """Format an election audit for callers: its progress, and its findings so far."""
    questions = [] if audit.result is None else _questions_view(audit.result)
    sums = audit.sums
    return {
        "job_id": audit.id,
        "election_id": show_election_id(audit.election),
        "status": audit.status,
        "valid": audit.valid,
        "checks": audit.checks,
        "error": audit.fault,
        "blocks_checked": audit.blocks,
        "progress": round(min(audit.ballots / audit.log_size, 1), 4) if audit.log_size else 1.0,
        "whole_chain": {"checked_to": whole.walk.head.number, "target": whole.target, "error": whole.fault},
        "delivery": audit.delivery,
        "ballots_counted": audit.ballots,
        "results": [option["count"] or 0 for question in questions[:1] for option in question["results"]],
        "questions": questions,
        "sealed_count": 0 if sums is None else sums.voters if sums.marks is None else sums.sealed_voters,
        "block_hash": "0x" + audit.block_hash.hex() if audit.block_hash else None,
        "validators": audit.validators,
        "distrusted": audit.distrusted,
        "source": "poa",
        "started_at": format_time(audit.started_at.timestamp()),
    }


def validators_view(pool: Pool) -> list[responses.ValidatorHealth]:
    """Every validator of the pool."""
    best = pool.best_height()
    return [_validator(validator, best) for validator in pool.validators]


def _validator(validator: Validator, best_height: int) -> responses.ValidatorHealth:
    seen = validator.height >= 0
    return {
        "node_id": validator.node.node_id,
        "rpc_url": validator.node.rpc_url,
        "p2p_url": validator.node.p2p_url,
        "status": validator.status.value,
        "height": validator.height if seen else None,
        "lag": max(best_height - validator.height, 0) if seen else None,
        "latency_ms": None if validator.latency_ms is None else round(validator.latency_ms, 2),
        "last_error": validator.last_error,
        "last_seen_at": None if validator.last_seen_at is None else format_time(validator.last_seen_at),
        "address": "0x" + validator.address.hex() if validator.address else None,
    }
