"""The records that the gateway delivers to the chain: ballots, anchors and other calls, with their encodings."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from chain.contracts import anchors
from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.context import Revert
from chain.contracts.elections import lifecycle, records, roll, storage
from chain.contracts.elections.ballots import batch_gas_max
from chain.contracts.elections.records import CAST_BATCH, RECORD_HEAD, RECORD_HEAD_BYTES, Outcome
from chain.contracts.refusals import describe_error
from chain.election.content import KIND_SEALED, KIND_SECRET, KIND_SIGNED, open_marks, tracker
from chain.election.definition import Definition, write_definition
from chain.rules import Rules
from chain.secret.ballot import BallotForm, InvalidBallot
from chain.transaction import OTHER_BYTE_GAS, TRANSACTION_GAS


class Location(NamedTuple):
    """A record's location on the chain: its block's number and hash, and its transaction's hash."""

    block_number: int
    block_hash: bytes
    transaction_hash: bytes


UNSPECIFIED = "unspecified"  # an anchor's algorithm if its owner names none


class MalformedRecord(ValueError):
    """The packed ballots are truncated: the data ends in the middle of a ballot."""


class ContentDigest(bytes):
    """Stands for a content that is too large to keep: a hash of it, a space, and the ballot's tracker."""

    __slots__ = ()


class Ballot(NamedTuple):
    """A ballot as it is sent to the chain. `election` is a uint256. `nullifier` and `record_id` are 32 bytes each.

    `cast_at` is the date that a gateway gives the ballot when it accepts it, in Unix milliseconds; 0 until then.
    This is a named tuple for speed: creating a frozen dataclass takes three times as long.
    """

    election: int
    nullifier: bytes
    record_id: bytes
    kind: int
    content: bytes
    cast_at: int = 0

    def packed(self) -> bytes:
        """Encode the ballot for `castBatch`: see `chain.contracts.elections.records`."""
        _, nullifier, record_id, kind, content, cast_at = self
        return RECORD_HEAD.pack(nullifier, record_id, cast_at.to_bytes(6, "big"), kind, len(content)) + content

    def tracker(self, form: BallotForm | None) -> str:
        """The ballot's tracker. `form` is the election's `Paper.form`. Raises InvalidBallot if it is malformed."""
        if isinstance(self.content, ContentDigest):
            return self.content.partition(b" ")[2].decode()
        return tracker(form, self.nullifier, self.record_id, self.kind, self.content)

    def with_digest(self, form: BallotForm | None) -> "Ballot":
        """This sealed or secret ballot, with a `ContentDigest` for its content. It must not be sent or stored.

        `tracker` and `has_content` answer as before. Only a secret ballot that does not fit `form` has the tracker "".
        """
        digest = self._hash(self.content)
        try:
            shown = digest if self.kind == KIND_SEALED else self.tracker(form)
        except (InvalidBallot, ValueError):
            shown = ""
        return self._replace(content=ContentDigest(f"{digest} {shown}".encode()))

    def has_content(self, content: bytes) -> bool:
        """Whether these bytes are the ballot's content, even if only its digest is kept."""
        if isinstance(self.content, ContentDigest):
            return self.content.startswith(self._hash(content).encode())
        return self.content == content

    def _hash(self, content: bytes) -> str:
        """A SHA-256 that doubles as the tracker of a sealed ballot, whose content is then hashed only once."""
        return tracker(None, self.nullifier, self.record_id, KIND_SEALED, content)


@dataclass(frozen=True, slots=True)
class Anchor:
    """A Merkle root to anchor. `leaf_count` is the API's `product_count`.

    `batch_id` is a 16-byte UUID followed by 16 zero bytes. An empty `algorithm` means UNSPECIFIED.
    """

    batch_id: bytes
    merkle_root: bytes
    leaf_count: int
    algorithm: str


@dataclass(frozen=True, slots=True)
class CallRecord:
    """An outgoing call other than a ballot or an anchor. `to` is a 20-byte address, and `data` is the calldata."""

    to: bytes
    data: bytes


Record = Ballot | Anchor | CallRecord


def same_ballot(record: Record, ballot: Ballot, *, revote: bool = False) -> bool:
    """Whether `ballot` repeats a record of the same voter.

    Encrypting or signing the same choice twice gives different bytes, so two such ballots are also the same if their
    record ids match, unless their marks are seen to differ. With `revote`, the record id always tells, and equal marks
    with a new id are a new ballot.
    """
    if not isinstance(record, Ballot):
        return False
    same_id = record.record_id == ballot.record_id
    same_content = record.kind == ballot.kind and record.has_content(ballot.content)
    if record.kind == ballot.kind and ballot.kind in (KIND_SECRET, KIND_SIGNED):
        may_be_equal = open_marks(record.kind, record.content) == open_marks(ballot.kind, ballot.content)
        return same_content or (same_id and (revote or may_be_equal))
    return same_id if revote else same_content


def anchor_fields(anchor: Anchor) -> dict[str, str | int]:
    """Return all fields of an anchor except its batch id, keyed by their names in the API.

    Two anchors of the same batch conflict if any of these fields differ.
    """
    return {
        "merkle_root": anchor.merkle_root.hex(),
        "product_count": anchor.leaf_count,
        "algorithm": anchor.algorithm or UNSPECIFIED,
    }


def anchor_difference(existing: Record, anchor: Anchor) -> str | None:
    """Describe how `anchor` differs from the existing record for the same batch. Returns None if they are the same."""
    found = anchor_fields(existing) if isinstance(existing, Anchor) else {}
    given = anchor_fields(anchor)
    different = [name for name in given if given[name] != found.get(name)]
    words = [f"another {name.removeprefix('merkle_')} ({found.get(name)}, not {given[name]})" for name in different]
    return " and ".join(words) or None


def unpack_ballots(election: int, data: bytes) -> Iterator[Ballot]:
    """Decode the packed ballots in `data`, in order. Raises MalformedRecord if the last ballot is truncated."""
    offset = 0
    end = len(data)
    while offset < end:
        if end - offset < RECORD_HEAD_BYTES:
            raise MalformedRecord(f"the ballot header at offset {offset} is truncated to {end - offset} bytes")
        nullifier, record_id, cast_at, kind, length = RECORD_HEAD.unpack_from(data, offset)
        offset += RECORD_HEAD_BYTES
        if end - offset < length:
            raise MalformedRecord(f"the ballot content at offset {offset} has only {end - offset} of {length} bytes")
        yield Ballot(
            election, nullifier, record_id, kind, data[offset : offset + length], int.from_bytes(cast_at, "big")
        )
        offset += length


ELECTIONS_ABI = storage.ABI
ANCHORS_ABI = anchors.ABI
_ABIS = (ELECTIONS_ABI, ANCHORS_ABI)
_CREATE = ELECTIONS_ABI.functions["create"].id
_CHANGE_ROLL = ELECTIONS_ABI.functions["changeRoll"].id
_CAST = ELECTIONS_ABI.functions["cast"].id
_ANCHOR = ANCHORS_ABI.functions["anchor"].id
_ANCHORED = ANCHORS_ABI.events["Anchored"].id
_WORD = b"\xa0"  # in RLP: 32 bytes follow
# The start of an Anchored event in RLP: the contract's address, then the beginning of a list of three topics.
_ANCHORED_PREFIX = b"\x94" + ANCHORS + b"\xf8\x63" + _WORD + _ANCHORED + _WORD
_ANCHOR_BYTE_GAS = 650  # storing a slot of 32 bytes costs 20,000 gas
_ANCHOR_GAS = 300_000
_SPARE_GAS = 10_000


def cast_batch(election: int, packed: Sequence[bytes]) -> bytes:
    """Calldata of `castBatch(uint256, bytes)` for packed ballots."""
    data = b"".join(packed)
    padding = bytes(-len(data) % 32)
    words = (election, 64, len(data))
    return CAST_BATCH + b"".join(word.to_bytes(32, "big") for word in words) + data + padding


def cast_batch_gas(calldata: bytes, count: int, election: storage.Election, rules: Rules) -> int:
    """A gas limit that is enough for the `count` ballots in the calldata of `castBatch`, whatever their weights."""
    packed_bytes = int.from_bytes(calldata[68:100], "big")
    return _intrinsic_gas_max(calldata) + batch_gas_max(election, rules, count, packed_bytes)


def call_gas(calldata: bytes) -> int:
    """A gas limit for an anchor, or for one of the calls that the three functions below make."""
    selector = calldata[:4]
    if selector == _CREATE:
        charged = lifecycle.create_gas(len(calldata))
    elif selector == _CHANGE_ROLL:
        charged = roll.change_gas(min(len(calldata) // roll.ENTRY.size, roll.ENTRIES_PER_CALL_MAX))
    elif selector == _ANCHOR:
        charged = _ANCHOR_GAS + _ANCHOR_BYTE_GAS * len(calldata)
    else:
        charged = lifecycle.CHANGE_GAS
    return _intrinsic_gas_max(calldata) + charged


def _intrinsic_gas_max(calldata: bytes) -> int:
    return TRANSACTION_GAS + OTHER_BYTE_GAS * len(calldata) + _SPARE_GAS


def election_call(name: str, *arguments: object) -> CallRecord:
    """A call of the Elections contract, such as ("extend", id, closes_at), ("close", id) or ("markClient", True)."""
    return CallRecord(ELECTIONS, ELECTIONS_ABI.encode_call(name, *arguments))


def placeholder_call(election: int) -> CallRecord:
    """The call that a gateway sends in the place of ballots whose election it has not found yet.

    It always fails, and so changes nothing: no election is `delivering` with an end of 0. Gateways before release 2.0
    also sent it while they held a `close`.
    """
    return election_call("delivered", election, 0)


def create_call(election: int, definition: Definition) -> CallRecord:
    """The call that creates an election. Raises InvalidDefinition."""
    return election_call("create", election, write_definition(definition))


def roll_call(election: int, entries: Iterable[tuple[bytes, int]], *, freeze: bool = False) -> CallRecord:
    """The call that changes a roll. Each entry is a voter's key and weight; the weight 0 revokes the key."""
    return election_call("changeRoll", election, freeze, roll.pack_entries(entries))


def anchor_call(anchor: Anchor) -> bytes:
    """Calldata of `anchor(bytes32,bytes32,uint64,string)`."""
    algorithm = anchor.algorithm.encode()
    packed = anchor.leaf_count.to_bytes(32, "big") + (4 * 32).to_bytes(32, "big") + len(algorithm).to_bytes(32, "big")
    return _ANCHOR + anchor.batch_id + anchor.merkle_root + packed + algorithm + bytes(-len(algorithm) % 32)


def anchored_index(receipt: bytes, batch_id: bytes) -> int | None:
    """Read an anchor's index in the anchor log from its encoded receipt. Returns None if the transaction failed.

    This searches the raw bytes, because decoding would take fourteen times as long. The search is safe: the receipt is
    certified, and the pattern occurs only at the start of the receipt's only event.
    """
    at = receipt.find(_ANCHORED_PREFIX + batch_id + _WORD)
    if at < 0:
        return None
    begin = at + len(_ANCHORED_PREFIX) + len(batch_id) + len(_WORD)
    return int.from_bytes(receipt[begin : begin + 32], "big")


def ballots_of(to: bytes, calldata: bytes, timestamp: int) -> list[Ballot]:
    """Decode the ballots of a `cast` or `castBatch` call, in order.

    `timestamp` is the time of the call's block, in Unix seconds: a ballot of `cast` has no time of its own.
    Returns [] if the call is to another function, or if its calldata is malformed or has too many ballots.
    """
    election = int.from_bytes(calldata[4:36], "big")
    try:
        if to == ELECTIONS and calldata[:4] == CAST_BATCH:
            begin, end = ELECTIONS_ABI.tail_bytes(calldata, 2)
            ballots = list(islice(unpack_ballots(election, calldata[begin:end]), records.RECORDS_MAX + 1))
            return ballots if len(ballots) <= records.RECORDS_MAX else []
        if to == ELECTIONS and calldata[:4] == _CAST:
            return list(unpack_ballots(election, records.single_record(calldata, 1000 * timestamp % (1 << 48))))
    except (Revert, MalformedRecord):  # malformed calldata: the contract rejected it, so no ballots were cast
        return []
    return []


_OUTCOME_WORDS = {
    Outcome.NULLIFIER_USED: "the voter has cast another ballot in this election",
    Outcome.RECORD_ID_TAKEN: "another voter's ballot has this transaction id",
    Outcome.CHOICE_OUTSIDE: "the choice is not one of the election's options, or breaks a question's rule",
    Outcome.NOT_ALLOWED: "the election does not take this kind of ballot, or the ballot is empty or too large",
    Outcome.NOT_ON_ROLL: "the voter is not on the election's roll, or was revoked",
    Outcome.SUPERSEDED: "a later ballot of this voter counts",
    Outcome.DEFERRED: "the ballot's time is ahead of the validators' clocks, so it must be sent again later",
    Outcome.TOO_LATE: (
        "the ballot was accepted after the election's end; if another gateway accepted this vote before the end, that "
        "copy may still count"
    ),
    Outcome.FULL: (
        f"the election has as many voters as its trustees can shuffle: {storage.SHUFFLED_ANSWERS_MAX:,} divided by "
        "the number of its questions that rank or score"
    ),
}


@dataclass(frozen=True, slots=True)
class Refusal:
    """The reason why a record is not on the chain. Code decides by `name` and `arguments`; `words` are for people.

    `name` is a contract's error ("ElectionNotOpen") or a ballot's outcome ("NULLIFIER_USED"). `arguments` are those of
    the contract's error; a refusal that was read from a journal has none.
    """

    name: str
    words: str
    arguments: tuple[object, ...] = field(default=(), compare=False)

    def __str__(self) -> str:
        """The refusal as the API shows it, such as "ElectionNotOpen: election 7 is closed"."""
        return f"{self.name}: {self.words}"

    @classmethod
    def of_error(cls, name: str, *arguments: object) -> "Refusal":
        """The refusal for a native contract's error."""
        return cls(name, describe_error(name, arguments), arguments)

    @classmethod
    def of_revert(cls, data: bytes) -> "Refusal":
        """Decode the revert data of a call."""
        found = next((error for abi in _ABIS if (error := abi.decode_error(data))), None)
        return cls.unnamed("the contract gave no reason") if found is None else cls.of_error(found[0], *found[1])

    @classmethod
    def of_outcome(cls, outcome: Outcome) -> "Refusal":
        """The refusal of one ballot in a batch."""
        return cls(outcome.name, _OUTCOME_WORDS[outcome])

    @classmethod
    def unnamed(cls, words: str) -> "Refusal":
        """A refusal that no contract has named."""
        return cls("Refused", words)
