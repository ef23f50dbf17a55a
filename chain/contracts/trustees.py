"""The Trustees contract: the trustees who decrypt the sums of secret elections, and the ceremonies for their keys.

Validators vote for a whole set of trustees and its threshold. Their decision starts a key ceremony with three rounds
(see `chain.secret.ceremony`). A round ends when every trustee has sent one message. The old key stays in use until the
new key is confirmed. Storage, in Solidity's layout:

    slot 0  uint256 ceremonyCount
    slot 1  uint256 keyInForce              number of the newest ceremony whose key is confirmed, 0 for none
    slot 2  uint256 firstKey                number of the first ceremony whose key was confirmed;
                                            elections that were created when no key existed use this key
    slot 3  mapping(bytes32 => address[]) votes        keyed by the hash of the proposed set
    slot 4  mapping(uint256 => Ceremony) ceremonies    keyed by ceremony number, starting at 1
    slot 5  mapping(address => uint256) kept           since version 2: how many unfinished elections need a trustee
    slot 6  uint256 waiting                            how many such elections wait for the first key

    struct Ceremony {
        uint8 phase; uint8 threshold; uint240 sent;    // +0; one bit per trustee, set by its message in this round
        address[] members;                             // +1
        bytes32 key;                                   // +2
        bytes[] certificates; bytes32[] commitments;   // +3, +4, indexed by the member's position
        bytes[] points; bytes[] shares;                // +5, +6
        bytes[] confirmations; bytes32[] shareKeys;    // +7, +8
        uint256 complaints;                            // +9, two 4-bit counters per member: complaints made (in the
                                                       //     low 128 bits) and complaints received (in the high bits)
    }
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import TypeVar

from chain.contracts.addresses import TRUSTEES
from chain.contracts.context import Call
from chain.contracts.contract import Abi, NativeContract
from chain.contracts.layout import (
    Slots,
    StorageReader,
    data_slot,
    mapping_slot,
    read_addresses,
    read_bytes,
    write_addresses,
    write_bytes,
)
from chain.contracts.members import changes, is_validator
from chain.contracts.proposals import votes_needed
from chain.secret import ceremony
from chain.secret.ceremony import SHARE_BYTES, Dealing
from chain.secret.trustees import InvalidTrustees, TrusteeGroup
from merkle.keccak import keccak256

_COUNT, _IN_FORCE, _FIRST, _VOTES, _CEREMONIES, _KEPT, _WAITING = range(7)
_HEAD, _MEMBERS, _KEY, _CERTIFICATES, _COMMITMENTS = range(5)
_POINTS, _SHARES, _CONFIRMATIONS, _SHARE_KEYS, _COMPLAINTS = range(5, 10)
MEMBERS_MAX = 32
COMPLAINTS_MAX = 3  # complaints allowed per trustee; the count is reset when validators elect trustees
# A trustee may connect and send transactions if it belongs to one of the last RECENT_CEREMONIES ceremonies.
RECENT_CEREMONIES = 16
PART_BYTES_MAX = 8_192  # size limit for a certificate, a confirmation or a polynomial's points
_VIEW_GAS = 5_000
_MESSAGE_GAS = 2_000_000  # pays for checking a message: at most a few hundred point multiplications
_POINT_GAS = 20_000  # for each point of each trustee's polynomial, in the calls that use all of them
_BYTE_GAS = 700  # for each stored byte; on Ethereum, storing 32 bytes costs 20,000 gas

ABI = Abi("Trustees", TRUSTEES)
_Result = TypeVar("_Result")


class Phase(IntEnum):
    """The phase of a ceremony. COMMIT, DEAL and CONFIRM are its rounds; every trustee sends one message in each."""

    UNKNOWN = 0
    COMMIT = 1
    DEAL = 2
    CONFIRM = 3
    CONFIRMED = 4
    ABANDONED = 5  # another ceremony has begun in its place


@dataclass(frozen=True, slots=True)
class Ceremony:
    """The state of a ceremony. `sent_bits` has bit n set if the member at position n has sent this round's message."""

    number: int
    phase: Phase
    threshold: int
    sent_bits: int
    members: tuple[bytes, ...]
    key: bytes

    @property
    def awaited(self) -> tuple[bytes, ...]:
        """The members that have not yet sent their message for this round."""
        if self.phase not in (Phase.COMMIT, Phase.DEAL, Phase.CONFIRM):
            return ()
        return tuple(member for place, member in enumerate(self.members) if not self.sent_bits >> place & 1)


# --- reading -----------------------------------------------------------------------------------------------------


def newest(state: StorageReader) -> int:
    """The number of the ceremony that began last; 0 if there was none."""
    return state.storage(TRUSTEES, _COUNT)


def key_in_force(state: StorageReader) -> int:
    """The number of the ceremony that made the current key; 0 if there is no key yet. New elections use this key."""
    return state.storage(TRUSTEES, _IN_FORCE)


def first_key(state: StorageReader) -> int:
    """The number of the ceremony that made the network's first key; 0 if there is no key yet."""
    return state.storage(TRUSTEES, _FIRST)


def key_slots(number: int) -> tuple[int, int]:
    """The slot of `first_key`, and the slot with the key of a ceremony, for `eth_getProof`."""
    return _FIRST, _base(number) + _KEY


def read_ceremony(state: StorageReader, number: int) -> Ceremony | None:
    """Read a key ceremony by its number. Numbers start at 1. Returns None if there is no such ceremony."""
    if not 1 <= number <= newest(state):
        return None
    base = _base(number)
    head = state.storage(TRUSTEES, base + _HEAD)
    phase = Phase(head & 0xFF)
    if phase not in (Phase.CONFIRMED, Phase.ABANDONED) and number != newest(state):
        phase = Phase.ABANDONED
    members = read_addresses(state, TRUSTEES, base + _MEMBERS)
    key = state.storage(TRUSTEES, base + _KEY).to_bytes(32, "big")
    return Ceremony(number, phase, head >> 8 & 0xFF, head >> 16, members, key)


def certificates(state: StorageReader, found: Ceremony) -> list[str]:
    """The certificates that the trustees sent in the first round, in the order of `found.members`."""
    return [part.decode() for part in _parts(state, found, _CERTIFICATES)]


def commitment(state: StorageReader, found: Ceremony, place: int) -> bytes:
    """The commitment (a hash) that the member at index `place` sent in the first round."""
    return state.storage(TRUSTEES, data_slot(_base(found.number) + _COMMITMENTS) + place).to_bytes(32, "big")


def dealings(state: StorageReader, found: Ceremony) -> list[Dealing]:
    """The dealings that the trustees sent in the second round, in the order of `found.members`."""
    texts, shares = _parts(state, found, _POINTS), _parts(state, found, _SHARES)
    cut = [tuple(row[at : at + SHARE_BYTES] for at in range(0, len(row), SHARE_BYTES)) for row in shares]
    return [Dealing(text.decode(), row) for text, row in zip(texts, cut, strict=True)]


def share_keys(state: StorageReader, found: Ceremony) -> tuple[bytes, ...]:
    """The public key of each trustee's share. Call this only for a confirmed ceremony."""
    first = data_slot(_base(found.number) + _SHARE_KEYS)
    return tuple(state.storage(TRUSTEES, first + place).to_bytes(32, "big") for place in range(len(found.members)))


def group_of(state: StorageReader, found: Ceremony) -> TrusteeGroup:
    """The threshold, the key and the shares' keys of a confirmed ceremony."""
    return TrusteeGroup(found.threshold, found.key, share_keys(state, found))


def document(state: StorageReader, found: Ceremony) -> str:
    """Build the document that proves how the ceremony's confirmed key was made. Election archives include it."""
    return ceremony.trustees_text(*document_parts(state, found))


def document_parts(state: StorageReader, found: Ceremony) -> list[list[str]]:
    """The arguments of `ceremony.trustees_text`: each member's certificate, points and confirmation."""
    kinds = (_CERTIFICATES, _POINTS, _CONFIRMATIONS)
    return [[part.decode() for part in _parts(state, found, which)] for which in kinds]


def is_trustee(state: StorageReader, address: bytes) -> bool:
    """Whether the address is a trustee in one of the last RECENT_CEREMONIES ceremonies, or is kept (`keep`)."""
    if state.storage(TRUSTEES, _kept_slot(address)):
        return True
    last = newest(state)
    found = (read_ceremony(state, number) for number in range(last, max(last - RECENT_CEREMONIES, 0), -1))
    return any(one is not None and address in one.members for one in found)


def keep(state: Slots, number: int, elections: int) -> None:
    """Keep the trustees of a ceremony for so many more elections, or fewer. Number 0 is the coming first key."""
    found = read_ceremony(state, number)
    for slot in map(_kept_slot, found.members) if found else (_WAITING,):
        state.set_storage(TRUSTEES, slot, state.storage(TRUSTEES, slot) + elections)


def _kept_slot(address: bytes) -> int:
    return mapping_slot(int.from_bytes(address, "big"), _KEPT)


def complaints(state: StorageReader, found: Ceremony) -> tuple[list[int], list[int]]:
    """Return two lists: the number of complaints made by each member, and the number received by each member.

    The counts are reset when the validators elect trustees.
    """
    counters = state.storage(TRUSTEES, _base(found.number) + _COMPLAINTS)
    made, received = (
        [counters >> 4 * (first + place) & 15 for place in range(len(found.members))] for first in (0, MEMBERS_MAX)
    )
    return made, received


def _base(number: int) -> int:
    return mapping_slot(number, _CEREMONIES)


def _parts(state: StorageReader, found: Ceremony, which: int) -> list[bytes]:
    first = data_slot(_base(found.number) + which)
    return [read_bytes(state, TRUSTEES, first + place) for place in range(len(found.members))]


# --- sets --------------------------------------------------------------------------------------------------------


def begin(state: Slots, members: Sequence[bytes], threshold: int) -> int:
    """Begin a new ceremony and return its number. If the previous ceremony is unfinished, it is abandoned."""
    number = newest(state) + 1
    state.set_storage(TRUSTEES, _COUNT, number)
    base = _base(number)
    state.set_storage(TRUSTEES, base + _HEAD, Phase.COMMIT | threshold << 8)
    write_addresses(state, TRUSTEES, base + _MEMBERS, tuple(sorted(members)))
    return number


def check_set(members: Sequence[bytes], threshold: int) -> str:
    """Validate a set of trustees and its threshold. Returns an error message, or "" if they are valid."""
    if not 1 <= len(members) <= MEMBERS_MAX or len(set(members)) != len(members):
        return f"the trustee list must have 1 to {MEMBERS_MAX} different addresses"
    least = min(2, len(members))  # with a threshold of 1, any trustee could decrypt ballots alone
    if not least <= threshold <= len(members):
        return f"with {len(members)} trustees, the threshold must be {least} to {len(members)}, not {threshold}"
    return ""


def _propose(call: Call, members: tuple[bytes, ...], threshold: int) -> tuple[object, ...]:
    """Vote for a set of trustees. Once more than half of the validators have done so, a ceremony begins.

    Every ceremony makes a new key, so validators can rotate the key by voting for the current set again.
    A vote counts only for the next ceremony. Since version 3, it also lapses when the members or the rules change.
    """
    state = call.block.state
    if not is_validator(state, call.sender):
        raise ABI.revert("NotValidator", call.sender)
    if fault := check_set(members, threshold):
        raise ABI.revert("InvalidSet", fault)
    chosen = tuple(sorted(members))
    number = newest(state) + 1
    proposal = number.to_bytes(32, "big") + bytes((threshold,)) + b"".join(chosen)
    if call.block.rules.voids_trustee_votes:
        proposal += changes(state).to_bytes(8, "big")
    digest = keccak256(proposal)
    slot = mapping_slot(int.from_bytes(digest, "big"), _VOTES)
    voters = dict.fromkeys((*read_addresses(state, TRUSTEES, slot), call.sender))
    counted = tuple(voter for voter in voters if is_validator(state, voter))
    needed = votes_needed(state)
    write_addresses(state, TRUSTEES, slot, counted)
    ABI.emit(call, "Proposed", call.sender, chosen, threshold, len(counted), needed)
    if len(counted) < needed:
        return (0,)
    _start_ceremony(call, chosen, threshold)
    return (number,)


def _start_ceremony(call: Call, members: tuple[bytes, ...], threshold: int, complaints: int = 0) -> None:
    number = begin(call.block.state, members, threshold)
    call.block.state.set_storage(TRUSTEES, _base(number) + _COMPLAINTS, complaints)
    ABI.emit(call, "CeremonyBegun", number, members, threshold)


# --- the rounds --------------------------------------------------------------------------------------------------


def _require_awaited_sender(call: Call, number: int, phase: Phase) -> tuple[Ceremony, int]:
    """Return the ceremony and the sender's position in it. Reverts unless the sender's message is expected now."""
    found = read_ceremony(call.block.state, number)
    if found is None or found.phase is not phase:
        raise ABI.revert("NotNow", number, int(found.phase if found else Phase.UNKNOWN))
    if call.sender not in found.members:
        raise ABI.revert("NotTrustee", call.sender)
    if call.sender not in found.awaited:
        raise ABI.revert("AlreadySaid", number, call.sender)
    return found, found.members.index(call.sender)


def _store_part(call: Call, found: Ceremony, place: int, which: int, part: bytes) -> None:
    if len(part) > PART_BYTES_MAX:
        raise ABI.revert("InvalidPart", f"{len(part)} bytes, expected at most {PART_BYTES_MAX}")
    call.charge(_BYTE_GAS * len(part))
    write_bytes(call.block.state, TRUSTEES, data_slot(_base(found.number) + which) + place, part)


def _mark_sent(call: Call, found: Ceremony, place: int) -> bool:
    """Record that a member has sent its message. If this completes the round, advance the phase and return True."""
    sent_bits = found.sent_bits | 1 << place
    is_last = sent_bits == (1 << len(found.members)) - 1
    phase, bits = (found.phase + 1, 0) if is_last else (found.phase, sent_bits)
    call.block.state.set_storage(TRUSTEES, _base(found.number) + _HEAD, phase | found.threshold << 8 | bits << 16)
    return is_last


def _commit(call: Call, number: int, certificate: bytes, committed: bytes) -> None:
    found, place = _require_awaited_sender(call, number, Phase.COMMIT)
    _check(ceremony.check_certificate, _text(certificate), place + 1, len(found.members), found.threshold)
    _store_part(call, found, place, _CERTIFICATES, certificate)
    slot = data_slot(_base(number) + _COMMITMENTS) + place
    call.block.state.set_storage(TRUSTEES, slot, int.from_bytes(committed, "big"))
    _mark_sent(call, found, place)


def _deal(call: Call, number: int, points: bytes, shares: bytes) -> None:
    state = call.block.state
    found, place = _require_awaited_sender(call, number, Phase.DEAL)
    committed = commitment(state, found, place)
    cut = tuple(shares[at : at + SHARE_BYTES] for at in range(0, len(shares), SHARE_BYTES))
    certificate = certificates(state, found)[place]
    _check(ceremony.check_dealing, Dealing(_text(points), cut), certificate, place + 1, committed)
    _store_part(call, found, place, _POINTS, points)
    _store_part(call, found, place, _SHARES, shares)
    _mark_sent(call, found, place)


def _confirm(call: Call, number: int, confirmation: bytes) -> None:
    """Store a trustee's confirmation. Once all trustees have confirmed, activate the new key."""
    state = call.block.state
    found, place = _require_awaited_sender(call, number, Phase.CONFIRM)
    call.charge(_POINT_GAS * len(found.members) * found.threshold)
    points = [part.decode() for part in _parts(state, found, _POINTS)]
    share_key = _check(ceremony.check_confirmation, _text(confirmation), place + 1, certificates(state, found), points)
    _store_part(call, found, place, _CONFIRMATIONS, confirmation)
    base = _base(number)
    state.set_storage(TRUSTEES, data_slot(base + _SHARE_KEYS) + place, int.from_bytes(share_key, "big"))
    if _mark_sent(call, found, place):
        key = ceremony.common_key_of(points)
        state.set_storage(TRUSTEES, base + _KEY, int.from_bytes(key, "big"))
        state.set_storage(TRUSTEES, _IN_FORCE, number)
        if not first_key(state):
            state.set_storage(TRUSTEES, _FIRST, number)
            if waiting := state.storage(TRUSTEES, _WAITING):
                keep(state, 0, -waiting)
                keep(state, number, waiting)
        ABI.emit(call, "KeyConfirmed", number, key)


def _complain(call: Call, number: int, dealer: int) -> None:
    """Restart the ceremony because of a trustee's complaint.

    A trustee complains if it has lost its secrets, or if its share does not match the dealer's points.

    The emitted event names both the sender and the dealer, because nobody else can tell which of them is lying.
    A trustee may complain COMPLAINTS_MAX times. Further complaints are refused. The ceremony then stalls until this
    trustee sends its message for the current round, or until the validators elect trustees again.
    """
    found = read_ceremony(call.block.state, number)
    if found is None or not found.awaited:
        raise ABI.revert("NotNow", number, int(found.phase if found else Phase.UNKNOWN))
    if call.sender not in found.members:
        raise ABI.revert("NotTrustee", call.sender)
    if not 1 <= dealer <= len(found.members):
        raise ABI.revert("InvalidPart", f"dealer {dealer}, expected 1 to {len(found.members)}")
    made, received = complaints(call.block.state, found)
    place = found.members.index(call.sender)
    if made[place] >= COMPLAINTS_MAX:
        raise ABI.revert("TooManyComplaints", call.sender, made[place])
    made[place] += 1
    received[dealer - 1] = min(received[dealer - 1] + 1, 15)
    counters = sum(count << 4 * at for at, count in enumerate(made))
    counters += sum(count << 4 * at for at, count in enumerate(received, MEMBERS_MAX))
    ABI.emit(call, "ShareRejected", number, call.sender, found.members[dealer - 1])
    _start_ceremony(call, found.members, found.threshold, counters)


def _text(data: bytes) -> str:
    if not data.isascii():
        raise ABI.revert("InvalidPart", "expected ASCII")
    return data.decode()


def _check(check: Callable[..., _Result], *arguments: object) -> _Result:
    """Call `check(*arguments)`, and turn an InvalidTrustees error into a revert with the same message."""
    try:
        return check(*arguments)
    except InvalidTrustees as error:
        raise ABI.revert("InvalidPart", str(error)) from None


# --- views -------------------------------------------------------------------------------------------------------


def _ceremony(call: Call, number: int) -> tuple[object, ...]:
    found = read_ceremony(call.block.state, number)
    if found is None:
        return (), 0, int(Phase.UNKNOWN), (), bytes(32)
    return found.members, found.threshold, int(found.phase), found.awaited, found.key


def _complaints(call: Call, number: int) -> tuple[object, ...]:
    found = read_ceremony(call.block.state, number)
    return ((), ()) if found is None else complaints(call.block.state, found)


def _document(call: Call, number: int) -> tuple[object, ...]:
    found = read_ceremony(call.block.state, number)
    if found is None or found.phase is not Phase.CONFIRMED:
        raise ABI.revert("NotNow", number, int(found.phase if found else Phase.UNKNOWN))
    call.charge(_POINT_GAS * len(found.members) * found.threshold)
    return (document(call.block.state, found),)


CONTRACT = NativeContract(
    ABI,
    {
        "propose": ABI.bind("propose", _MESSAGE_GAS, _propose),
        "commit": ABI.bind("commit", _MESSAGE_GAS, _commit),
        "deal": ABI.bind("deal", _MESSAGE_GAS, _deal),
        "confirm": ABI.bind("confirm", _MESSAGE_GAS, _confirm),
        "complain": ABI.bind("complain", _MESSAGE_GAS, _complain),
        "ceremonyCount": ABI.bind_getter("ceremonyCount", _VIEW_GAS, newest),
        "keyInForce": ABI.bind_getter("keyInForce", _VIEW_GAS, key_in_force),
        "ceremony": ABI.bind("ceremony", _VIEW_GAS, _ceremony),
        "complaints": ABI.bind("complaints", _VIEW_GAS, _complaints),
        "document": ABI.bind("document", _VIEW_GAS, _document),
    },
)
