"""The storage of the Elections contract, and functions that read it. In Solidity's layout:

slot 0  uint256[] ids                           in the order of creation
slot 1  mapping(uint256 => Election) elections
slot 2  uint256[] secretIds                     the secret elections among `ids`
slot 3  uint256 ballotsMin                      the lowest `ballots_min` that a secret election may have
slot 4  mapping(address => bool) clients        accounts without a journal, for which no election waits
slot 5  uint256[] dueIds                        secret elections with enough voters, until counted or cancelled

struct Election {                               // fields of one slot are listed from the lowest byte on
    uint256 logSize;                            // +0
    bytes32 logRoot;                            // +1, written at most once per block
    uint64 opensAt; uint64 closesAt;            // +2, seconds
    uint32 deliveryGrace; uint16 flags;         //     see `Flag`
    uint32 extensions;                          //     how often the end was moved
    uint48 late;                                //     since version 2: the ballots that were delivered after the end
    address creator; uint32 number;             // +3; number: 1-based position in `ids`, used as the log number
    uint32 definitionBytes; uint8 questions;
    uint16 laterRules;                          //     the version of the rules at its creation, minus 1
    bytes32 definitionHash;                     // +4, SHA-256 of the canonical document
    uint8[32] shape;                            // +5, for each question: its options minus 1, plus 128 if blank
    uint64 ceremony; uint32 ballotsMin;         // +6; ceremony 0 means: the network's first key
    uint128 decrypted;                          //     a bit for each trustee who has decrypted
    uint8 shuffled;                             //     how many of its questions rank or score
    uint16 laterRulesAgain;                     //     the same as in +3, since a receipt proves only +4 and +6
    uint64 voters; uint64 weight;               // +7, of the ballots that count
    uint64 sealedVoters; uint64 sealedWeight;
    uint64 rollEntries; uint64 rollVoters;      // +8, see `Roll`
    uint64 rollWeight; uint64 rollChanges;
    bytes32 rollHash;                           // +9
    uint256[] counts;                           // +10, the weight of each mark; empty until a secret one is counted
    bytes32[] sums;                             // +11, secret: alpha and beta of each mark's encrypted weight
    address[] registrars;                       // +12
    mapping(address => bool) registrar;         // +13
    mapping(address => bool) delivered;         // +14
    mapping(bytes32 => bool) rollCalls;         // +15, by the SHA-256 of the calldata of `changeRoll`
    uint256 seen;                               // +16, with `revote`: how many calls have brought unseen ballots
    mapping(uint256 => bytes32) decryptions;    // +17, the SHA-256 of each trustee's, by the trustee's number
    bytes32 opened;                             // +18, the SHA-256 of the decrypted sums, as points
    uint256 dueAt;                              // +19, 1-based position in `dueIds`; 0 if it is not there
    uint256[] completed;                        // +20, 256 × trustee + step of each upload, in the order of completion
    bytes32 boardHash;                          // +21, see `board.board_hash`
    bytes32 attested;                           // +22, the hash on which enough trustees agree
    mapping(uint256 => Upload) uploads;         // +23, by 256 × trustee + step: {uint256 size; bytes32 hash}
    mapping(uint256 => bytes32) attestations;   // +24, by the trustee's number
    uint64 countedAt; uint8 steps;              // +25, since version 3: see `Countdown`
}
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntFlag
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple

from chain.contracts import flatlog, layout, members, trustees
from chain.contracts.addresses import ELECTIONS
from chain.contracts.contract import Abi
from chain.contracts.layout import Slots, StorageReader, data_slot, mapping_slot
from chain.election.content import Paper, paper_of
from chain.election.definition import InvalidDefinition, read_definition
from chain.election.result import Sums
from chain.election.state import ElectionState
from chain.rules import NEWEST, Rules, rules
from chain.secret.ballot import Ciphertext
from chain.state import State

IDS_SLOT, ELECTIONS_SLOT, SECRET_IDS_SLOT, BALLOTS_MIN_SLOT, CLIENTS_SLOT, DUE_IDS_SLOT = range(6)
LOG_SIZE, LOG_ROOT, _SCHEDULE, _ORIGIN, _DEFINITION_HASH, _SHAPE, _SECRECY, _TURNOUT, _ROLL, _ROLL_HASH = range(10)
COUNTS, SUMS, REGISTRARS, REGISTRAR, DELIVERED, ROLL_CALLS, SEEN, DECRYPTIONS, OPENED = range(10, 19)
DUE_AT, COMPLETED, BOARD_HASH, ATTESTED, UPLOADS, ATTESTATIONS, _COUNTDOWN = range(19, 26)
_SCHEDULE_BITS = (64, 64, 32, 16, 32, 48)
_ORIGIN_BITS = (160, 32, 32, 8, 16)
_SECRECY_BITS = (64, 32, 128, 8, 16)
_COUNTDOWN_BITS = (64, 8)
_QUARTERS = (64, 64, 64, 64)

SHUFFLED_ANSWERS_MAX = 10_000  # voters × rank or score questions of a secret election
PAPER_BYTE_GAS = 150  # for each byte of a definition that `read_paper` may have to parse again

ABI = Abi("Elections", ELECTIONS)


class Flag(IntFlag):
    """Facts about an election. The first four repeat its definition, so that a call need not parse that."""

    SECRET = 1
    CODES = 2
    ROLL = 4
    REVOTE = 8
    BY_GATEWAY = 16  # its creator was a gateway
    FROZEN = 32  # the roll cannot change any more
    CLOSED_EARLY = 64
    DELIVERED = 128  # all registrars have delivered their ballots
    CANCELLED = 256
    COUNTED = 512  # a secret election's counts are known, or its trustees have attested the count on the board
    COUNTS_DOWN = 1024  # its grace runs out in steps, and never by the time alone: see `Countdown`
    TIMED_OUT = 2048  # the last step has closed it while a registrar was awaited; never together with DELIVERED


_DELIVERY_ENDED = int(Flag.DELIVERED | Flag.TIMED_OUT)


def _is_closed(flags: int, closes_at: int, grace_s: int, timestamp: float) -> bool:
    """Whether an election's delivery is over at a Unix time."""
    if flags & _DELIVERY_ENDED:
        return True
    return 0 < closes_at <= timestamp - grace_s and not flags & Flag.COUNTS_DOWN


@dataclass(frozen=True, slots=True)
class Election:
    """An election's schedule and settings as they are in force. Times are Unix seconds, and 0 if not set.

    `ceremony` names the trustees' key of a secret election. It is 0 until the network has its first key.
    `shuffled` is the number of a secret election's questions that rank or score. `version` is that of the rules at
    its creation. `late` counts the ballots that were delivered after its end, if its rules watch them.
    """

    id: int
    number: int
    creator: bytes
    flags: Flag
    opens_at: int
    closes_at: int
    delivery_grace_s: int
    definition_hash: bytes
    definition_bytes: int
    shape: bytes
    extensions: int = 0
    ceremony: int = 0
    ballots_min: int = 0
    decrypted: int = 0
    shuffled: int = 0
    version: int = 1
    late: int = 0

    @property
    def rules(self) -> Rules:
        """The rules that this election keeps. Raises UnknownRules."""
        return rules(self.version)

    @property
    def base(self) -> int:
        """The election's first storage slot."""
        return mapping_slot(self.id, ELECTIONS_SLOT)

    @property
    def is_secret(self) -> bool:
        return Flag.SECRET in self.flags

    @property
    def is_shuffled(self) -> bool:
        """Whether it is counted on the `board`. The contract then keeps neither sums nor counts."""
        return self.shuffled > 0

    @property
    def voters_max(self) -> int | None:
        """How many voters a shuffled election can have; None for any other."""
        return SHUFFLED_ANSWERS_MAX // self.shuffled if self.shuffled else None

    @property
    def has_counts(self) -> bool:
        """Whether the slots of `count_slots` hold the weight of each mark."""
        return not self.is_secret or (Flag.COUNTED in self.flags and not self.is_shuffled)

    @property
    def is_signed(self) -> bool:
        """Whether voters sign their ballots. A voter's key is then a public credential."""
        return bool(self.flags & (Flag.SECRET | Flag.CODES))

    @property
    def marks_count(self) -> int:
        """How many marks a ballot has."""
        return sum(options + blank for options, blank in self.questions())

    @property
    def end_ms(self) -> int:
        """The first millisecond at which no ballot may be accepted any more; 0 if there is no end.

        Blocks tell the time in whole seconds. So if an election is closed by hand, the rest of that second counts.
        """
        return 1000 * (self.closes_at + (Flag.CLOSED_EARLY in self.flags))

    @property
    def refuses_from_ms(self) -> int | None:
        """The first `cast_at` for which a new ballot is refused as too late; None if no date is."""
        if Flag.CLOSED_EARLY in self.flags and self.rules.close_ignores_dates:
            return None
        is_planned = self.rules.watches_late_ballots and Flag.CLOSED_EARLY not in self.flags
        return self.end_ms if self.closes_at and (is_planned or Flag.REVOTE in self.flags) else None

    @property
    def grace_steps(self) -> int:
        """In how many steps the grace runs out. A grace that runs out by the time alone is one step."""
        return self.rules.grace_steps if Flag.COUNTS_DOWN in self.flags else 1

    @property
    def step_s(self) -> int:
        """The length of one step of the grace, rounded up to whole seconds."""
        return -(-self.delivery_grace_s // self.grace_steps)

    def questions(self) -> Iterator[tuple[int, bool]]:
        """Yield for each question how many options it has, and whether it allows a blank answer."""
        return ((byte % 128 + 1, byte >= 128) for byte in self.shape)

    def state_at(self, timestamp: float) -> ElectionState:
        """The election's state at a time, in Unix seconds."""
        if Flag.CANCELLED in self.flags:
            return ElectionState.CANCELLED
        if _is_closed(int(self.flags), self.closes_at, self.delivery_grace_s, timestamp):
            return ElectionState.CLOSED
        if self.closes_at and timestamp >= self.closes_at:
            return ElectionState.DELIVERING
        if Flag.CLOSED_EARLY in self.flags and self.rules.close_ahead_s_max:  # its end may be some seconds ahead
            return ElectionState.DELIVERING
        return ElectionState.SCHEDULED if timestamp < self.opens_at else ElectionState.OPEN


class Countdown(NamedTuple):
    """How many `steps` of an election's grace have been counted, and the Unix time of the latest one's block.

    Each step begins only when the one before it has been counted in a block. So a halt of the chain, however long,
    uses up one step. For example, voting ends at 12:00 with a grace of an hour, and there is no block until 18:00.
    The first step is counted at 18:00, and the fourth at 18:45.
    """

    counted_at: int = 0
    steps: int = 0

    def next_step_at(self, election: Election) -> int:
        """The Unix time from which the next step is due. The election must have an end."""
        return (self.counted_at or election.closes_at) + election.step_s


class Roll(NamedTuple):
    """The state of a roll. `hash` commits to its `entries`, which add or revoke a voter each (`roll.next_hash`).

    `voters` and `weight` leave out the revoked. `changes` counts the entries that came after the opening.
    """

    entries: int = 0
    voters: int = 0
    weight: int = 0
    changes: int = 0
    hash: bytes = bytes(32)


class Turnout(NamedTuple):
    """The voters who have voted and their weight; and those of them whose ballot is sealed."""

    voters: int
    weight: int
    sealed_voters: int
    sealed_weight: int


# --- an election -------------------------------------------------------------------------------------------------


def read_election(state: StorageReader, id_: int) -> Election | None:
    """The election with this id, or None if it does not exist. Reads only slots of `head_slots`, and the first key."""
    base = mapping_slot(id_, ELECTIONS_SLOT)
    creator, number, size, questions, later_rules = _read_fields(state, base + _ORIGIN, _ORIGIN_BITS)
    if not number:
        return None
    opens_at, closes_at, grace_s, flags, extensions, late = _read_fields(state, base + _SCHEDULE, _SCHEDULE_BITS)
    ceremony = ballots_min = decrypted = shuffled = 0
    if flags & Flag.SECRET:
        ceremony, ballots_min, decrypted, shuffled, _ = _read_fields(state, base + _SECRECY, _SECRECY_BITS)
        ceremony = ceremony or trustees.first_key(state)
    return Election(
        id=id_,
        number=number,
        creator=creator.to_bytes(20, "big"),
        flags=Flag(flags),
        opens_at=opens_at,
        closes_at=closes_at,
        delivery_grace_s=grace_s,
        definition_hash=read_hash(state, base + _DEFINITION_HASH),
        definition_bytes=size,
        shape=state.storage(ELECTIONS, base + _SHAPE).to_bytes(32, "little")[:questions],
        extensions=extensions,
        ceremony=ceremony,
        ballots_min=ballots_min,
        decrypted=decrypted,
        shuffled=shuffled,
        version=1 + later_rules,
        late=late,
    )


def read_awaited_end(state: StorageReader, id_: int, timestamp: int) -> int | None:
    """An election's end (0 if it has none), from a single slot. None if it is closed or cancelled at this time."""
    slot = mapping_slot(id_, ELECTIONS_SLOT) + _SCHEDULE
    _, closes_at, grace_s, flags, *_ = _read_fields(state, slot, _SCHEDULE_BITS)
    is_over = flags & Flag.CANCELLED or _is_closed(flags, closes_at, grace_s, timestamp)
    return None if is_over else closes_at


def write_election(state: Slots, one: Election) -> None:
    """Store what `read_election` reads."""
    schedule = (one.opens_at, one.closes_at, one.delivery_grace_s, one.flags, one.extensions, one.late)
    origin = (int.from_bytes(one.creator, "big"), one.number, one.definition_bytes, len(one.shape), one.version - 1)
    _write_fields(state, one.base + _SCHEDULE, _SCHEDULE_BITS, schedule)
    _write_fields(state, one.base + _ORIGIN, _ORIGIN_BITS, origin)
    secrecy = (one.ceremony, one.ballots_min, one.decrypted, one.shuffled, one.version - 1)
    _write_fields(state, one.base + _SECRECY, _SECRECY_BITS, secrecy)
    write_hash(state, one.base + _DEFINITION_HASH, one.definition_hash)
    state.set_storage(ELECTIONS, one.base + _SHAPE, int.from_bytes(one.shape, "little"))


def read_countdown(state: StorageReader, election: Election) -> Countdown:
    """The steps of the grace so far. Their slot is not among `head_slots`, so records and receipts do not have it."""
    return Countdown(*_read_fields(state, election.base + _COUNTDOWN, _COUNTDOWN_BITS))


def write_countdown(state: Slots, election: Election, countdown: Countdown) -> None:
    _write_fields(state, election.base + _COUNTDOWN, _COUNTDOWN_BITS, countdown)


def require_election(state: StorageReader, id_: int) -> Election:
    """The election with this id. Reverts with UnknownElection if it does not exist."""
    election = read_election(state, id_)
    if election is None:
        raise ABI.revert("UnknownElection", id_)
    return election


def head_slots(id_: int) -> list[int]:
    """The slots of an election's log, settings, turnout and roll, for `eth_getProof`."""
    base = mapping_slot(id_, ELECTIONS_SLOT)
    return list(range(base, base + _ROLL_HASH + 1))


def paper_slots(id_: int) -> tuple[int, int]:
    """The slot of the definition's hash, and the slot whose lowest 64 bits are `ceremony`, for `eth_getProof`."""
    base = mapping_slot(id_, ELECTIONS_SLOT)
    return base + _DEFINITION_HASH, base + _SECRECY


def version_in(secrecy: int) -> int:
    """An election's version of the rules, from the value of the second of its `paper_slots`."""
    return 1 + (secrecy >> sum(_SECRECY_BITS[:-1]))


def election_ids(state: StorageReader, first: int = 0) -> Iterator[int]:
    """The ids of all elections, in the order of their creation, from position `first` on."""
    for position in range(first, state.storage(ELECTIONS, IDS_SLOT)):
        yield state.storage(ELECTIONS, data_slot(IDS_SLOT) + position)


def secret_count(state: StorageReader) -> int:
    """How many secret elections there are."""
    return state.storage(ELECTIONS, SECRET_IDS_SLOT)


def secret_at(state: StorageReader, position: int) -> Election:
    """The secret election at a position (from 0) in the order of creation. Its `ceremony` never falls along it."""
    return require_election(state, state.storage(ELECTIONS, data_slot(SECRET_IDS_SLOT) + position))


def due_ids(state: StorageReader) -> list[int]:
    """The secret elections that have `ballots_min` voters and are neither counted nor cancelled, in no fixed order.

    These are all that trustees have to watch, however many elections the chain has.
    """
    return layout.read_array(state, ELECTIONS, DUE_IDS_SLOT)


def is_due(state: StorageReader, id_: int) -> bool:
    """Whether an election is among `due_ids`."""
    return bool(state.storage(ELECTIONS, mapping_slot(id_, ELECTIONS_SLOT) + DUE_AT))


def add_due(state: State, election: Election) -> None:
    """Add an election to `due_ids`."""
    state.set_storage(ELECTIONS, election.base + DUE_AT, append(state, DUE_IDS_SLOT, election.id))


def release_trustees(state: State, election: Election) -> None:
    """Note, once, that an election needs no trustee any more. If it is in `due_ids`, the last one takes its place."""
    if election.is_secret and election.rules.keeps_trustees:
        trustees.keep(state, election.ceremony, -1)
    if position := state.storage(ELECTIONS, election.base + DUE_AT):
        length, before_first = state.storage(ELECTIONS, DUE_IDS_SLOT), data_slot(DUE_IDS_SLOT) - 1
        last = state.storage(ELECTIONS, before_first + length)
        state.set_storage(ELECTIONS, before_first + position, last)
        state.set_storage(ELECTIONS, mapping_slot(last, ELECTIONS_SLOT) + DUE_AT, position)
        state.set_storage(ELECTIONS, before_first + length, 0)
        state.set_storage(ELECTIONS, DUE_IDS_SLOT, length - 1)
        state.set_storage(ELECTIONS, election.base + DUE_AT, 0)


def document_key(election: Election) -> bytes:
    """The database key of the definition's document."""
    return flatlog.key(election.number, b"d")


def trustees_key(state: StorageReader, election: Election) -> bytes | None:
    """The key to which a secret election's ballots are encrypted. None if it is not secret, or has no key yet."""
    ceremony = trustees.read_ceremony(state, election.ceremony) if election.ceremony else None
    return None if ceremony is None else ceremony.key


def read_paper(state: State, election: Election) -> Paper:
    """The election's definition, with all that is needed to check its ballots."""
    return parse_paper(state.record(document_key(election)) or b"", trustees_key(state, election), election.version)


@lru_cache(maxsize=128)
def parse_paper(document: bytes, key: bytes | None, version: int) -> Paper:
    """The ballot paper for a definition's document, the trustees' key, and the election's version of the rules.

    Raises InvalidDefinition.
    """
    if version > NEWEST:
        raise InvalidDefinition(f"rules: version {version}, expected at most {NEWEST}: run a newer psephos")
    return paper_of(read_definition(document, rules(version)), sha256(document).digest(), key)


# --- who may act -------------------------------------------------------------------------------------------------


def is_registrar(state: StorageReader, election: Election, account: bytes) -> bool:
    """Whether an account may cast ballots in the election, and change it. If it names no registrars, gateways may."""
    if state.storage(ELECTIONS, election.base + REGISTRARS) == 0:
        return members.is_gateway(state, account)
    return bool(state.storage(ELECTIONS, account_slot(account, election.base + REGISTRAR)))


def has_delivered(state: StorageReader, election: Election, account: bytes) -> bool:
    """Whether a registrar has said that it has no more ballots for the election."""
    return bool(state.storage(ELECTIONS, account_slot(account, election.base + DELIVERED)))


def is_client(state: StorageReader, account: bytes) -> bool:
    """Whether an account is marked as one that keeps no journal, and so never has ballots left to deliver."""
    return bool(state.storage(ELECTIONS, account_slot(account, CLIENTS_SLOT)))


def account_slot(account: bytes, mapping: int) -> int:
    """The slot of an account in a mapping by address."""
    return mapping_slot(int.from_bytes(account, "big"), mapping)


# --- the log, the roll and the sums ------------------------------------------------------------------------------


def read_log(state: StorageReader, id_: int) -> tuple[int, bytes]:
    """The size and the root of an election's log. The size counts replaced ballots, too."""
    size_slot, root_slot = log_slots(id_)
    return state.storage(ELECTIONS, size_slot), read_hash(state, root_slot)


def log_slots(id_: int) -> tuple[int, int]:
    """The slots of an election's log size and log root, for `eth_getProof`."""
    base = mapping_slot(id_, ELECTIONS_SLOT)
    return base + LOG_SIZE, base + LOG_ROOT


def read_roll(state: StorageReader, election: Election) -> Roll:
    """The state of the election's roll; all zeros if it has none."""
    entries, voters, weight, changes = _read_fields(state, election.base + _ROLL, _QUARTERS)
    return Roll(entries, voters, weight, changes, read_hash(state, election.base + _ROLL_HASH))


def write_roll(state: Slots, election: Election, roll: Roll) -> None:
    _write_fields(state, election.base + _ROLL, _QUARTERS, roll[:4])
    write_hash(state, election.base + _ROLL_HASH, roll.hash)


def read_turnout(state: StorageReader, election: Election) -> Turnout:
    return Turnout(*_read_fields(state, election.base + _TURNOUT, _QUARTERS))


def write_turnout(state: Slots, election: Election, turnout: Turnout) -> None:
    _write_fields(state, election.base + _TURNOUT, _QUARTERS, turnout)


def count_slots(election: Election) -> range:
    """The slots of the marks' weights. They are all 0 until a secret election is counted."""
    first = data_slot(election.base + COUNTS)
    return range(first, first + election.marks_count)


def read_sums(state: StorageReader, election: Election) -> Sums:
    """The sums from which `chain.election.result` makes the result."""
    marks = tuple(state.storage(ELECTIONS, slot) for slot in count_slots(election)) if election.has_counts else None
    return Sums(marks, *read_turnout(state, election))


def encrypted_slots(election: Election) -> range:
    """The slots of a secret election's encrypted sums. A shuffled election has none."""
    first = data_slot(election.base + SUMS)
    return range(first, first if election.is_shuffled else first + 2 * election.marks_count)


def read_encrypted(state: StorageReader, election: Election) -> list[Ciphertext]:
    """The encrypted weight of each mark, which the trustees decrypt."""
    points = [read_hash(state, slot) for slot in encrypted_slots(election)]
    return list(map(Ciphertext, points[::2], points[1::2]))


def write_encrypted(state: Slots, election: Election, sums: Sequence[Ciphertext]) -> None:
    words = [int.from_bytes(point, "big") for one in sums for point in one]
    layout.write_array(state, ELECTIONS, election.base + SUMS, words)


# --- words -------------------------------------------------------------------------------------------------------


def read_hash(state: StorageReader, slot: int) -> bytes:
    """A slot's value as 32 bytes."""
    return state.storage(ELECTIONS, slot).to_bytes(32, "big")


def write_hash(state: Slots, slot: int, value: bytes) -> None:
    state.set_storage(ELECTIONS, slot, int.from_bytes(value, "big"))


def append(state: State, slot: int, word: int) -> int:
    """Append to the dynamic array at `slot`, and return its new length."""
    length = state.storage(ELECTIONS, slot)
    state.set_storage(ELECTIONS, data_slot(slot) + length, word)
    state.set_storage(ELECTIONS, slot, length + 1)
    return length + 1


def _read_fields(state: StorageReader, slot: int, widths: Sequence[int]) -> list[int]:
    word, values = state.storage(ELECTIONS, slot), []
    for bits in widths:
        values.append(word & (1 << bits) - 1)
        word >>= bits
    return values


def _write_fields(state: Slots, slot: int, widths: Sequence[int], values: Sequence[int]) -> None:
    word = at = 0
    for bits, value in zip(widths, values, strict=True):
        word, at = word | int(value) << at, at + bits
    state.set_storage(ELECTIONS, slot, word)
