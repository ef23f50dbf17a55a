"""Creates an election, moves its end, closes or cancels it, and ends its delivery. It belongs to its registrars."""

from collections.abc import Iterable
from dataclasses import replace
from hashlib import sha256

from chain.contracts import flatlog, layout, members, trustees
from chain.contracts.addresses import ELECTIONS
from chain.contracts.context import Call
from chain.contracts.elections import storage
from chain.contracts.elections.storage import ABI, Countdown, Election, Flag, account_slot
from chain.contracts.layout import Slots
from chain.election.definition import (
    DEFINITION_BYTES_MAX,
    TIME_MAX,
    Definition,
    InvalidDefinition,
    read_definition,
    uuid_of,
)
from chain.election.state import ElectionState
from chain.rules import Rules
from chain.secret.ballot import Ciphertext
from chain.secret.group import IDENTITY
from chain.state import State
from merkle.log import EMPTY_ROOT

BALLOTS_MIN = 5
ELECTIONS_MAX = (1 << 32) - 2
CHANGE_GAS = 500_000
_CREATE_GAS = 2_000_000
_DEFINITION_BYTE_GAS = 1_500  # a document can name a mark, or a registrar, in a few dozen bytes: each takes two slots
VOTING = (ElectionState.SCHEDULED, ElectionState.OPEN)
"""The states before an election's end."""


def initialise(state: Slots, ballots_min: int = BALLOTS_MIN, clients: Iterable[bytes] = ()) -> None:
    """Write the contract's initial storage: the least `ballots_min` of secret elections, and the clients' accounts."""
    state.set_storage(ELECTIONS, storage.BALLOTS_MIN_SLOT, ballots_min)
    for account in clients:
        state.set_storage(ELECTIONS, account_slot(account, storage.CLIENTS_SLOT), 1)


def create_gas(document_bytes: int) -> int:
    """The gas that `create` charges for a definition of this length, besides the intrinsic gas."""
    return _CREATE_GAS + _DEFINITION_BYTE_GAS * min(document_bytes, DEFINITION_BYTES_MAX)


def create(call: Call) -> bytes:
    """Create an election from the canonical document of its definition."""
    begin, end = ABI.tail_bytes(call.data, 2)
    call.charge(create_gas(end - begin))
    state, sender, id_ = call.block.state, call.sender, int.from_bytes(call.data[4:36], "big")
    by_gateway = members.is_gateway(state, sender)
    by_validator = call.block.rules.validators_create and members.is_validator(state, sender)
    if not (by_gateway or members.anyone_creates_elections(state) or by_validator):
        raise ABI.revert("NotAllowedToCreate", sender)
    if storage.read_election(state, id_) is not None:
        raise ABI.revert("ElectionExists", id_)
    document = call.data[begin:end]
    definition = _require_definition(call, id_, document)
    only_clients = definition.registrars and all(storage.is_client(state, one) for one in definition.registrars)
    grace_s = 0 if only_clients else definition.delivery_grace_s
    facts = {
        Flag.SECRET: definition.is_secret,
        Flag.CODES: definition.has_codes,
        Flag.ROLL: definition.roll,
        Flag.REVOTE: definition.revote,
        Flag.BY_GATEWAY: by_gateway,
        Flag.COUNTS_DOWN: grace_s > 0 and call.block.rules.grace_steps > 0,
    }
    election = Election(
        id=id_,
        number=storage.append(state, storage.IDS_SLOT, id_),
        creator=sender,
        flags=Flag(sum(flag for flag, holds in facts.items() if holds)),
        opens_at=definition.opens_at,
        closes_at=definition.closes_at,
        delivery_grace_s=grace_s,
        definition_hash=sha256(document).digest(),
        definition_bytes=len(document),
        shape=bytes(len(question.options) - 1 + 128 * question.blank for question in definition.questions),
        ceremony=trustees.key_in_force(state) if definition.is_secret else 0,
        ballots_min=definition.ballots_min,
        shuffled=_shuffled(definition),
        version=definition.version,
    )
    _store(state, election, definition, document)
    _request_blocks(call, election)
    # The version follows the event's data, where ABI decoders ignore it. A second event would make web3.py warn.
    event = ABI.encode_event("ElectionCreated", id_, sender, definition.title)
    later = election.version.to_bytes(32, "big") if election.version > 1 else b""
    call.event_logs.append(event._replace(data=event.data + later))
    return b""


def version_created(data: bytes) -> int:
    """An election's version of the rules, from the data of its event ElectionCreated."""
    title_words = (int.from_bytes(data[32:64], "big") + 31) // 32
    return int.from_bytes(data[64 + 32 * title_words :], "big") or 1


def _shuffled(definition: Definition) -> int:
    """How many answers of each ballot the trustees will shuffle."""
    return definition.is_secret * sum(not question.is_summed for question in definition.questions)


def _require_definition(call: Call, id_: int, document: bytes) -> Definition:
    state, now = call.block.state, call.block.timestamp
    least = state.storage(ELECTIONS, storage.BALLOTS_MIN_SLOT)
    try:
        definition = read_definition(document, call.block.rules)
        if definition.uuid != (uuid := uuid_of(call.block.domain, id_)):
            raise InvalidDefinition(f"uuid: {definition.uuid!a}, expected {uuid}")
        if definition.closes_at and definition.closes_at <= now:
            raise InvalidDefinition(f"closes_at: {definition.closes_at}, expected a time after this block's, {now}")
        if definition.is_secret and definition.ballots_min < least:
            raise InvalidDefinition(f"ballots_min: {definition.ballots_min}, expected at least {least}")
        if (shuffled := _shuffled(definition)) * definition.ballots_min > storage.SHUFFLED_ANSWERS_MAX:
            most = storage.SHUFFLED_ANSWERS_MAX // shuffled
            raise InvalidDefinition(f"ballots_min: {definition.ballots_min}, expected at most {most}: no more can vote")
        if state.storage(ELECTIONS, storage.IDS_SLOT) >= ELECTIONS_MAX:
            raise InvalidDefinition(f"the chain already has {ELECTIONS_MAX} elections, which is the maximum")
    except InvalidDefinition as fault:
        raise ABI.revert("InvalidElection", str(fault)) from None
    _require_near(call, definition.rules, definition.closes_at, definition.delivery_grace_s)
    return definition


def _require_near(call: Call, rules: Rules, closes_at: int, grace_s: int) -> None:
    """Revert if an election would last too long. Its trustees must keep their shares until it has ended."""
    if (most := rules.schedule_s_max) is None:
        return
    for name, value, limit in (
        ("closes_at", closes_at, call.block.timestamp + most),
        ("delivery_grace_s", grace_s, most),
    ):
        if value > limit:
            raise ABI.revert("InvalidElection", f"{name}: {value}, expected at most {limit}")


def _store(state: State, election: Election, definition: Definition, document: bytes) -> None:
    storage.write_election(state, election)
    state.set_record(storage.document_key(election), document)
    storage.write_hash(state, election.base + storage.LOG_ROOT, EMPTY_ROOT)
    layout.write_addresses(state, ELECTIONS, election.base + storage.REGISTRARS, definition.registrars)
    for registrar in definition.registrars:
        state.set_storage(ELECTIONS, account_slot(registrar, election.base + storage.REGISTRAR), 1)
    if definition.revote:
        flatlog.leave_ids_unindexed(state, election.number)
    if election.is_secret:
        storage.append(state, storage.SECRET_IDS_SLOT, election.id)
        if election.rules.keeps_trustees:
            trustees.keep(state, election.ceremony, 1)
        if not election.is_shuffled:
            storage.write_encrypted(state, election, [Ciphertext(IDENTITY, IDENTITY)] * election.marks_count)
    else:
        state.set_storage(ELECTIONS, election.base + storage.COUNTS, election.marks_count)


def _request_blocks(call: Call, election: Election) -> None:
    """Ask for a block at the opening, at the end, and after the first step of the grace, unless they have passed."""
    first_step_at = election.closes_at and Countdown().next_step_at(election)
    for time_s in (election.opens_at, election.closes_at, first_step_at):
        if time_s > call.block.timestamp:
            call.block.state.request_block(time_s)


def extend(call: Call, id_: int, closes_at: int) -> None:
    """Move the end of an election later, before that end has come. A repeat changes nothing."""
    election = require_own(call, id_)
    require_state(call, election, VOTING)
    if not election.closes_at or not election.closes_at <= closes_at <= TIME_MAX:
        raise ABI.revert("EndNotLater", id_, election.closes_at)
    if closes_at > election.closes_at:
        _require_near(call, election.rules, closes_at, election.delivery_grace_s)
        moved = replace(election, closes_at=closes_at, extensions=election.extensions + 1)
        storage.write_election(call.block.state, moved)
        _request_blocks(call, moved)
        ABI.emit(call, "ElectionExtended", id_, election.closes_at, closes_at)


def close(call: Call, id_: int, asked_at: int = 0) -> None:
    """End the voting now. Registrars may still deliver the ballots that they have accepted.

    `asked_at` is the registrar's time, in Unix seconds. It can make the end a little later than the block's time, so
    that a proposer who backdates the block drops no ballot. The end never comes after the planned one.
    """
    election, now = require_own(call, id_), call.block.timestamp
    require_state(call, election, VOTING)
    latest = min(now + election.rules.close_ahead_s_max, (election.closes_at or TIME_MAX) - 1)
    # A closing time of 0 would mean "never closes", so store 1 if the block's timestamp is 0.
    closed = replace(election, closes_at=max(now, min(asked_at, latest), 1), flags=election.flags | Flag.CLOSED_EARLY)
    if not _end_delivery_if_done(call.block.state, closed):
        _request_blocks(call, replace(closed, opens_at=0))
    ABI.emit(call, "ElectionClosed", id_)
    if closed.closes_at > max(now, 1):
        ABI.emit(call, "ElectionEnds", id_, closed.closes_at)


def close_at(call: Call) -> bytes:
    """`close` with the registrar's time. Under version 1 of the rules, there is no such function."""
    if not call.block.rules.close_ahead_s_max:
        raise ABI.revert("UnknownFunction", call.data[:4])
    return ABI.bind("closeAt", CHANGE_GAS, close)(call)


def cancel(call: Call, id_: int) -> None:
    """Cancel an election while nobody can know its result. Its ballots stay in the log.

    An open or sealed one can be cancelled until voting ends, and a secret one until its trustees may decrypt.
    """
    election = require_own(call, id_)
    require_state(call, election, (*VOTING, ElectionState.DELIVERING) if election.is_secret else VOTING)
    storage.write_election(call.block.state, replace(election, flags=election.flags | Flag.CANCELLED))
    storage.release_trustees(call.block.state, election)
    ABI.emit(call, "ElectionCancelled", id_)


def delivered(call: Call, id_: int, closes_at: int) -> None:
    """Record that a registrar has delivered all its ballots for the end `closes_at`.

    When every registrar with a journal has said so, the election is closed at once. The call names the end, so that it
    cannot close an election that was extended without the registrar's knowledge.

    If the grace of a secret election ran out by the time alone, with too few voters, one such call releases its
    trustees.
    """
    state, election = call.block.state, require_own(call, id_)
    released = account_slot(bytes(20), election.base + storage.DELIVERED)  # no sender has this address
    if closes_at == election.closes_at and _has_lapsed(call, election) and not state.storage(ELECTIONS, released):
        state.set_storage(ELECTIONS, released, 1)
        storage.release_trustees(state, election)
        return
    require_state(call, election, (ElectionState.DELIVERING,))
    if closes_at != election.closes_at:
        raise ABI.revert("OtherEnd", id_, election.closes_at)
    state.set_storage(ELECTIONS, account_slot(call.sender, election.base + storage.DELIVERED), 1)
    ABI.emit(call, "Delivered", id_, call.sender, _end_delivery_if_done(state, election))


def _has_lapsed(call: Call, election: Election) -> bool:
    """Whether an election that keeps its trustees has ended by the time alone, and is never decrypted."""
    return (
        election.rules.keeps_trustees
        and election.is_secret
        and not election.flags & (Flag.DELIVERED | Flag.TIMED_OUT)
        and election.state_at(call.block.timestamp) is ElectionState.CLOSED
        and storage.read_turnout(call.block.state, election).voters < election.ballots_min
    )


def _end_delivery_if_done(state: State, election: Election) -> bool:
    """Store the election; as closed, if no registrar can have a ballot left. Returns whether it is closed."""
    registrars = layout.read_addresses(state, ELECTIONS, election.base + storage.REGISTRARS) or members.gateways(state)
    is_done = all(storage.has_delivered(state, election, one) or storage.is_client(state, one) for one in registrars)
    if is_done:
        _end_delivery(state, election, Flag.DELIVERED)
    else:
        storage.write_election(state, election)
    return is_done


def _end_delivery(state: State, election: Election, ending: Flag) -> None:
    storage.write_election(state, replace(election, flags=election.flags | ending))
    if storage.read_turnout(state, election).voters < election.ballots_min:  # it is never decrypted
        storage.release_trustees(state, election)


def count_down(call: Call) -> bytes:
    """Count a step of an election's grace, if one is due. Anybody may call this, since version 3 of the rules."""
    if not call.block.rules.grace_steps:
        raise ABI.revert("UnknownFunction", call.data[:4])
    return ABI.bind("countDown", CHANGE_GAS, _count_step)(call)


def _count_step(call: Call, id_: int) -> None:
    """A call without a due step changes nothing, and does not revert: all gateways send each step."""
    state = call.block.state
    now = call.block.timestamp
    election = storage.require_election(state, id_)
    if Flag.COUNTS_DOWN not in election.flags or election.state_at(now) is not ElectionState.DELIVERING:
        return
    before = storage.read_countdown(state, election)
    if now < before.next_step_at(election):
        return
    countdown = Countdown(now, before.steps + 1)
    storage.write_countdown(state, election, countdown)
    is_complete = _end_delivery_if_done(state, election)
    is_last = is_complete or countdown.steps == election.grace_steps
    if not is_last:
        state.request_block(countdown.next_step_at(election))
    elif not is_complete:
        _end_delivery(state, election, Flag.TIMED_OUT)
    ABI.emit(call, "CountedDown", id_, is_last)


def mark_client(call: Call, is_client: bool) -> None:
    """Mark the sender as an account without a journal, for which no election waits; or take the mark away."""
    call.block.state.set_storage(ELECTIONS, account_slot(call.sender, storage.CLIENTS_SLOT), int(is_client))


def require_own(call: Call, id_: int) -> Election:
    """The election, if the caller is one of its registrars. Reverts otherwise."""
    election = storage.require_election(call.block.state, id_)
    if not storage.is_registrar(call.block.state, election, call.sender):
        raise ABI.revert("NotRegistrar", call.sender)
    return election


def require_state(call: Call, election: Election, states: tuple[ElectionState, ...]) -> None:
    """Revert with ElectionNotOpen unless the election is in one of these states."""
    now = election.state_at(call.block.timestamp)
    if now not in states:
        raise ABI.revert("ElectionNotOpen", election.id, int(now))
