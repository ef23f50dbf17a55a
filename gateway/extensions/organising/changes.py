"""Creates, extends, closes and cancels elections, and changes their rolls. Each returns the response for its caller."""

import contextlib
import unicodedata
from collections.abc import Iterable
from dataclasses import replace
from typing import Literal

from chain.contracts import trustees
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.roll import call_slot
from chain.contracts.elections.storage import Flag
from chain.election.definition import Definition, write_definition
from chain.election.state import ElectionState
from chain.rules import NEWEST, UnknownRules
from chain.secret.group import point_text, read_point
from gateway.access import Need
from gateway.config import ApiKeyConfig
from gateway.elections.calls import election_of
from gateway.elections.contents import voter_key
from gateway.elections.registry import state_name
from gateway.elections.views import election_view
from gateway.extensions.organising.organisers import is_anothers, organiser_for, require_organiser
from gateway.messages import responses
from gateway.messages.problems import (
    Conflict,
    Invalid,
    Problem,
    Unavailable,
    election_exists,
    key_mismatch,
    refused,
)
from gateway.messages.requests import ElectionBody, RollBody
from gateway.messages.texts import NO_TRUSTEES, UNEQUAL_WEIGHTS
from gateway.messages.timestamps import quote_time
from gateway.outbox.entry import Entry, require_responsive_disk
from gateway.service import Gateway
from gateway.votes.views import location_view
from light.checking.identifiers import show_election_id
from light.checking.records import CallRecord, Refusal, create_call, election_call, roll_call
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection
from serving.process.workers import compute

# The refusals whose first argument is the place of an entry in the call.
_OF_AN_ENTRY = (
    "InvalidCredential",
    "NotOnRoll",
    "VoterHasVoted",
    "VoterNamedTwice",
    "VoterRevoked",
    "WeightFixed",
    "WeightNotAllowed",
)
_ENDED = {"close": (ElectionState.DELIVERING, ElectionState.CLOSED), "cancel": (ElectionState.CANCELLED,)}


async def create(
    gateway: Gateway, body: ElectionBody, wait_s: float, caller: ApiKeyConfig | None = None
) -> tuple[responses.ElectionChanged, bool]:
    """Create an election. Returns the response, and False if the same election existed already. Raises Problem.

    The response says `repeated` if an earlier request has made the same election, even if that is not final yet.
    """
    elections = gateway.elections
    id_ = body.election_id
    await gateway.membership.await_proof()
    if elections.rules.version < NEWEST:
        with contextlib.suppress(NoValidator):
            await elections.reread(id_)  # also learns whether newer rules are in force by now
    definition = elections.definition_of(body, organiser_for(caller, elections.rules))
    require_responsive_disk(gateway.journal.writes)  # a random key is written before the election's record
    key = await elections.random_key(id_) if body.voter_key == "random" else elections.keys.derived(id_)
    definition = replace(definition, key_check=key.check)
    shown, is_new = await _create(gateway, body, definition, wait_s, caller)
    _add_warning(shown, _misleading_number(definition))
    if definition.is_secret and not shown.get("takes_ballots"):
        with contextlib.suppress(NoValidator):
            if not await gateway.chain.read_storage(trustees.newest):
                _add_warning(shown, NO_TRUSTEES)
    return shown, is_new


def _misleading_number(definition: Definition) -> str | None:
    """A warning if one option's name is another option's number, as with the options "1" to "5"."""
    for question in definition.questions:
        for name in question.names:
            if name.isdecimal() and int(name) < len(question.names) and (counted := question.names[int(name)]) != name:
                return (
                    f'options are numbered from 0, so the number {int(name)} in a vote counts for "{counted}", not for '
                    f'"{name}": to choose an option by its name, send the name as a string'
                )
    return None


def _add_warning(shown: responses.ElectionChanged, warning: str | None) -> None:
    if warning:
        shown["warning"] = "; ".join(filter(None, (shown.get("warning"), warning)))


async def _create(
    gateway: Gateway, body: ElectionBody, definition: Definition, wait_s: float, caller: ApiKeyConfig | None
) -> tuple[responses.ElectionChanged, bool]:
    elections = gateway.elections
    id_ = body.election_id
    with contextlib.suppress(NoValidator):  # if no validator answers, the chain refuses a duplicate later
        if await elections.reread(id_) is not None:
            return await _existing(gateway, body, definition, caller), False  # in doubt, this raises NoValidator
        now_s = int(gateway.follower.now_s())
        if body.closes_at and body.closes_at <= now_s:
            times = f"given: {quote_time(body.closes_at)}; this gateway's time: {quote_time(now_s)}"
            raise Invalid("not-valid", f"closes_at: expected a time in the future ({times}).")
        if (version := await gateway.chain.rules_version()) > NEWEST:
            raise Unavailable("no-validator", f"This gateway could not serve a new election: {UnknownRules(version)}.")
    call = create_call(id_, definition)
    earlier = gateway.outbox.find(call)
    is_repeat = elections.known(id_) is not None or (earlier is not None and earlier.refusal is None)
    if not is_repeat:
        require_sound(definition)
    if not _may_create(gateway):
        raise refused(Refusal.of_error("NotAllowedToCreate", gateway.address), election_id=show_election_id(id_))
    entry = gateway.outbox.add(call)
    await entry.final(wait_s)
    if entry.refusal is None:
        return await _changed(gateway, id_, entry, is_repeat=is_repeat), entry.outcome != "repeated"
    if entry.refusal.name == "ElectionExists":
        return await _existing(gateway, body, definition, caller), False
    raise refused(entry.refusal, election_id=show_election_id(id_))


def _may_create(gateway: Gateway) -> bool:
    """False if the chain is certain to refuse a new election from this gateway's account."""
    is_entitled = gateway.genesis.anyone_creates_elections or gateway.address in gateway.follower.head.validators
    return gateway.membership.allows() or (is_entitled and gateway.membership.may_send)


def require_sound(definition: Definition) -> None:
    """Refuse settings that are sound alone, and elect the wrong option together. Raises Invalid.

    Only new elections are held to this. The chain accepts these settings, and release 1.1.0 has created such elections.
    """
    for number, question in enumerate(definition.questions):
        if question.unranked == "ignored" and question.none_of_the_above is not None:
            raise Invalid(
                "not-valid",
                f"The body is not valid: questions[{number}].unranked: 'ignored', expected 'last', since the question "
                'has none_of_the_above. Ballots that leave out "none of the above" would not count against it, so a '
                "single ballot could drop the option that all others rank first.",
            )


async def _existing(
    gateway: Gateway, body: ElectionBody, wanted: Definition, caller: ApiKeyConfig | None
) -> responses.ElectionChanged:
    """Answer a request to create an election whose id is taken. Raises Conflict unless it repeats a gateway's."""
    election = await gateway.elections.reread(body.election_id)
    if election is None:
        raise election_exists(body.election_id, final=False)  # it cannot be read yet, and may be this one
    found = election.definition
    # What the request leaves to a gateway's defaults is not compared.
    defaults = {
        name: getattr(found, name) for name in ("delivery_grace_s", "ballots_min") if getattr(body, name) is None
    }
    if not is_anothers(caller, found.organiser):
        defaults["organiser"] = found.organiser
    is_ours = Flag.BY_GATEWAY in election.stored.flags or election.stored.creator == gateway.address
    if is_ours and wanted.kinds == found.kinds and _comparable(replace(wanted, **defaults)) == _comparable(found):
        if found.key_check in (bytes(32), wanted.key_check):
            return _confirmed(gateway, election, {}, is_repeat=True)
        if not gateway.elections.key_fits(election):
            raise key_mismatch()
    raise election_exists(body.election_id, election_view(gateway.elections, election, gateway.follower.now_s()))


def _comparable(definition: Definition) -> str:
    """A definition's document, without its key, the order of its registrars, and the Unicode form of its letters."""
    plain = replace(definition, key_check=bytes(32), registrars=tuple(sorted(definition.registrars)))
    return unicodedata.normalize("NFC", write_definition(plain).decode())


async def end(
    gateway: Gateway, id_: int, how: Literal["close", "cancel"], wait_s: float, caller: ApiKeyConfig | None = None
) -> responses.ElectionChanged:
    """Close or cancel an election. A repeat changes nothing. Raises Problem or NoValidator."""
    election = await _own(gateway, id_, caller, "vote")
    is_sure = gateway.pool.verdict.may_confirm()  # else the block that has ended it may be lost: the chain decides
    if is_sure and election.state in _ENDED[how]:
        return _confirmed(gateway, election, {})
    last = ElectionState.DELIVERING if election.stored.is_secret else ElectionState.OPEN
    if is_sure and election.state > last:
        told = {"final": True} if how == "cancel" else {}  # an earlier `close` may have come before a `cancel`
        raise _refusal(gateway, election, Refusal.of_error("ElectionNotOpen", id_, election.state), **told)
    call = election_call(how, id_)
    if how == "close":  # `CallKind` holds it until a final block has reached this second
        call = election_call("closeAt", id_, int(gateway.follower.now_s()))
        pending = (entry.record for entry in gateway.outbox.kind(CallRecord).pending())
        call = next((call for call in pending if election_of(call, "closeAt") == id_), call)  # a repeat keeps its time
    entry = await _send(gateway, election, call, wait_s)
    if entry.refusal is None:
        return await _changed(gateway, id_, entry)
    election = await gateway.elections.require(id_)
    if election.state in _ENDED[how] and entry.refusal.name == "ElectionNotOpen":  # another request came first
        return _confirmed(gateway, election, {})
    raise _refusal(gateway, election, entry.refusal)


async def extend(
    gateway: Gateway, id_: int, closes_at: int, wait_s: float, caller: ApiKeyConfig | None = None
) -> responses.ElectionChanged:
    """Move an election's end to a later Unix second. A repeat changes nothing. Raises Problem or NoValidator."""
    election = await _own(gateway, id_, caller, "vote")
    if election.state > ElectionState.OPEN:
        raise _refusal(gateway, election, Refusal.of_error("ElectionNotOpen", id_, election.state))
    end = election.stored.closes_at
    if not 0 < end <= closes_at:
        raise _refusal(gateway, election, Refusal.of_error("EndNotLater", id_, quote_time(end) if end else 0))
    entry = await _send(gateway, election, election_call("extend", id_, closes_at), wait_s)
    if entry.refusal is not None:
        raise _refusal(gateway, await gateway.elections.require(id_), entry.refusal)
    return await _changed(gateway, id_, entry)


async def change_roll(
    gateway: Gateway, id_: int, body: RollBody, wait_s: float, caller: ApiKeyConfig | None = None
) -> responses.ElectionChanged:
    """Add and revoke voters, all or none, and perhaps freeze the roll. Raises Problem or NoValidator."""
    election = await _own(gateway, id_, caller, "admin")
    if not election.definition.roll:
        raise Conflict("no-roll", 'This election has no roll. To get one, create an election with "roll": true.')
    if not election.definition.has_codes and not gateway.elections.key_fits(election):
        raise key_mismatch()
    fields = [f"{name}.{place}" for name in ("add", "revoke") for place in range(len(getattr(body, name)))]
    key = gateway.elections.key(id_)
    needed = "credential" if election.definition.has_codes else "voter_id"
    names = [getattr(voter, needed) for voter in (*body.add, *body.revoke)]
    if None in names:
        how = "by their codes" if election.definition.has_codes else "by their ids"
        raise Invalid(
            "not-valid", f"{fields[names.index(None)]}: expected '{needed}': this election knows voters {how}."
        )
    if election.definition.has_codes:
        keys = list(map(read_point, names))
    else:
        keys = await compute(lambda: [voter_key(key, election.paper, name) for name in names])
    weights = [voter.weight for voter in body.add]
    wanted = list(zip(keys, weights + [0] * len(body.revoke), strict=True))
    # The roll is public, and the caller's order may be that of the voters' names. Our page and command sort the keys
    # as text, too, so their calls are the same at a gateway of release 2.1.0.
    order = sorted(range(len(keys)), key=lambda place: point_text(keys[place]))
    call = roll_call(id_, [wanted[place] for place in order], freeze=body.freeze)
    entry = await _send(gateway, election, call, wait_s)
    if (refusal := entry.refusal) is not None:
        if await _was_accepted_unsorted(gateway, election, roll_call(id_, wanted, freeze=body.freeze), refusal):
            return _confirmed(gateway, await gateway.elections.require(id_), {})
        place = refusal.arguments[0] if refusal.name in _OF_AN_ENTRY and refusal.arguments else None
        named = {"field": fields[order[place]]} if isinstance(place, int) and place < len(fields) else {}
        raise _refusal(gateway, await gateway.elections.require(id_), refusal, **named)
    shown = await _changed(gateway, id_, entry)
    if election.definition.kinds != "sealed" and len(set(await _weights(gateway, entry, id_, weights))) > 1:
        _add_warning(shown, UNEQUAL_WEIGHTS)
    return shown


async def _was_accepted_unsorted(
    gateway: Gateway, election: ProvenElection, unsorted: CallRecord, refusal: Refusal
) -> bool:
    """Whether a refused change of the roll repeats one that release 2.1.0 or older has sent. Raises NoValidator.

    The slot is a hash of the caller's order, which a validator could guess for a short list. So it is read only after
    a refusal that a repeat can get.
    """
    if refusal.name not in ("ElectionNotOpen", "RollFrozen", "VoterRevoked"):
        return False
    slot = call_slot(election.stored, unsorted.data)
    return await gateway.chain.read_storage(lambda slots: slots.storage(ELECTIONS, slot) != 0)


async def _weights(gateway: Gateway, entry: Entry[CallRecord], id_: int, added: list[int]) -> Iterable[int]:
    """The weights on the roll after a change; if these cannot be read yet, those that it adds."""
    election = gateway.elections.known(id_)
    if entry.location is not None and election is not None:
        with contextlib.suppress(NoValidator):  # votes can now be checked against the roll, even in an outage
            voters = await gateway.elections.voters(election)
            return () if election.roll.weight == election.roll.voters else (weight for _, weight in voters.listed())
    return added


async def _own(gateway: Gateway, id_: int, caller: ApiKeyConfig | None, otherwise: Need) -> ProvenElection:
    """An election that this gateway and the caller may change, by its definition. Raises Problem or NoValidator."""
    election = await gateway.elections.require(id_)
    require_organiser(caller, election.definition.organiser, otherwise)
    await gateway.membership.await_proof(election.definition.registrars)
    if election.definition.registrars and gateway.address not in election.definition.registrars:
        raise _refusal(gateway, election, Refusal.of_error("NotRegistrar", gateway.address))
    return election


async def _send(gateway: Gateway, election: ProvenElection, call: CallRecord, wait_s: float) -> Entry[CallRecord]:
    if not gateway.membership.allows(election.definition.registrars):
        raise _refusal(gateway, election, Refusal.of_error("NotRegistrar", gateway.address))
    # Ending an election frees a journal that is full of its held votes. At most two such calls of it are pending.
    is_ending = election_of(call, "closeAt", "cancel") is not None
    entry = gateway.outbox.add(call, is_limited=not is_ending)
    await entry.final(wait_s)
    return entry


def _refusal(gateway: Gateway, election: ProvenElection, refusal: Refusal, **extra: object) -> Problem:
    state = state_name(election, gateway.follower.now_s())
    return refused(refusal, election_id=show_election_id(election.id), state=state, **extra)


async def _changed(
    gateway: Gateway, id_: int, entry: Entry[CallRecord], *, is_repeat: bool = False
) -> responses.ElectionChanged:
    """The response to a call that was not refused. It shows the election if the call is final."""
    location = entry.proven
    place: responses.BlockPlace = {} if location is None or entry.outcome == "repeated" else location_view(location)
    with contextlib.suppress(NoValidator):  # the change is final all the same
        if location is not None and (election := await gateway.elections.reread(id_)) is not None:
            return _confirmed(gateway, election, place, is_repeat=is_repeat)
    change: responses.ElectionChange = {
        "status": "pending" if location is None else "confirmed",
        "election_id": show_election_id(id_),
        **place,
        **_repetition(is_repeat),
        **gateway.health.level_fields(),
    }
    return change


def _confirmed(
    gateway: Gateway, election: ProvenElection, place: responses.BlockPlace, *, is_repeat: bool = False
) -> responses.ChangedElection:
    """The response to a change that is final. `place` is empty if an earlier call has made it. Raises NoValidator."""
    gateway.pool.require()
    return {
        "status": "confirmed",
        **place,
        **_repetition(is_repeat),
        **gateway.health.level_fields(),
        **election_view(gateway.elections, election, gateway.follower.now_s()),
    }


def _repetition(is_repeat: bool) -> responses.RepeatedCreation:
    return {"repeated": True} if is_repeat else {}
