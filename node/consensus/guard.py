"""The sign guard: a durable record of what this validator has signed. It survives kill -9 and power loss.

The guard keeps the validator from ever signing contradictory statements. A signed statement is also called a promise.
"""

import zlib
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgpack

from chain.block import Block, pack_block, unpack_block
from chain.domain import Domain
from chain.errors import OperatorError, PeerError
from chain.finality import MessageKind, Statement
from chain.formats import FORMAT
from node.consensus.codec import pack_signed, pack_statement, unpack_bytes, unpack_signed, unpack_statement
from node.consensus.events import Ready
from node.consensus.messages import SignedStatement, Unsigned

MAGIC = b"PSG1"
_HEADER_BYTES = 12  # magic or mark (4) ‖ payload length (u32) ‖ CRC-32 of the payload (u32), big-endian

# A guard file is a sequence of records. `replay` treats damage in the middle of the file as corruption. Damage in the
# last record is taken for a torn write, which is harmless: its sync never finished, so no signature that depends on
# this record was sent. A clean stop leaves a single record, in which any damage is corruption.
# Each record holds entries of the following kinds.
_BIND, _SIGNED, _PREPARED, _LOST, _FLOOR, _OVERRIDE, _RESUMPTION = range(7)

# The order in which a validator signs within one round.
_RANK = {MessageKind.ROUND_CHANGE: 0, MessageKind.PROPOSAL: 1, MessageKind.PREPARE: 2, MessageKind.COMMIT: 4}
_RANK_PREPARED = 3


class GuardCorrupt(OperatorError):
    """The guard is damaged by more than a torn write, or belongs to another validator: signing would be unsafe."""


@dataclass(frozen=True)
class Prepared:
    """A block that a quorum prepared in `round` of the current height, and the PREPAREs that prove it."""

    round: int
    block: Block
    prepares: tuple[SignedStatement, ...]


@dataclass(frozen=True)
class Overridden:
    """The guard's record of an override of the validator set. At `height`, signing resumes in `first_round`."""

    height: int
    first_round: int
    digest: bytes


@dataclass(frozen=True)
class Resumption:
    """An operator's permission to sign the block after the validators' highest head, although the guard was lost.

    `above` is that head if the operator has named it. In that case, the node does not wait for absent validators.
    """

    above: int | None = None


@dataclass(slots=True)
class GuardState:
    """The statements that this validator signed at its highest height so far, and whether any may be missing.

    Attributes:
        signed: for each message kind, the statement with the highest round.
        prepared: the most recently prepared block.
        carried: the prepared block that was attached to the latest ROUND-CHANGE.
        lost: true if signed statements may be missing from this guard. Nothing is signed in that case.
        floor: nothing is signed at or below this height.
        floor_round: at height `floor` + 1, nothing is signed below this round.
        asked: the hash of the validator set that was consulted to find the floor. None after a resumption.
        resumption: set from the operator's command until the engine has found a floor. Nothing is signed meanwhile.
        overridden: the newest override.
        mark: a secret random prefix of every record except the first. Records contain transactions, and the prefix
            prevents a crafted transaction from being mistaken for a record.
    """

    domain: Domain
    address: bytes
    height: int = 0
    signed: dict[MessageKind, Statement] = field(default_factory=dict)
    prepared: Prepared | None = None
    carried: Prepared | None = None
    lost: bool = False
    floor: int = 0
    floor_round: int = 0
    asked: bytes | None = None
    resumption: Resumption | None = None
    overridden: Overridden | None = None
    sequence: int = 0
    mark: bytes = MAGIC
    _pending: list[list[object]] = field(default_factory=list, repr=False, compare=False)

    @property
    def round(self) -> int:
        """The highest round in which this validator signed at `height`. After a restart, the engine resumes there."""
        return max([self._first_round(self.height), *(statement.round for statement in self.signed.values())])

    @property
    def has_recovered(self) -> bool:
        """Whether the guard was never lost, or this validator has signed again since."""
        return not self.needs_floor and (not self.floor or self.height > self.floor)

    @property
    def needs_floor(self) -> bool:
        """Whether it is still unknown at which height this validator may sign again."""
        return self.lost or self.resumption is not None

    def was_resumed_at(self, height: int) -> bool:
        """Whether an operator has let this validator sign at `height`, where it may have forgotten statements."""
        return self.floor_round > 0 and height == self.floor + 1

    def allows(self, height: int) -> bool:
        """Whether anything may be signed at this height."""
        return not self.needs_floor and height > self.floor and height >= self.height

    def has_signed(self, statement: Statement) -> bool:
        """Whether the guard holds exactly this statement. If so, it may be signed again."""
        return statement.height == self.height and self.signed.get(statement.kind) == statement

    def may_sign(self, statement: Statement, newly_prepared: Prepared | None = None) -> bool:
        """Whether this statement may be signed.

        The guard forbids:
        - any statement at or below the floor, or below the guard's current `height`;
        - a second, different statement for the same round and step;
        - any statement in a lower round than a signed ROUND-CHANGE;
        - a ROUND-CHANGE that omits the prepared block;
        - a COMMIT for a block that is neither recorded as prepared nor passed as `newly_prepared`.
        """
        if not self.allows(statement.height) or statement.round < self._first_round(statement.height):
            return False
        round_change = self.signed.get(MessageKind.ROUND_CHANGE) if statement.height == self.height else None
        if round_change is not None and statement.round < round_change.round:
            return False  # after a ROUND-CHANGE, statements of lower rounds may not even be re-signed
        if self.has_signed(statement):
            return True
        prepared = newly_prepared or (self.prepared if statement.height == self.height else None)
        if statement.kind is MessageKind.COMMIT and not _is_prepared(prepared, statement.round, statement.block_hash):
            return False
        if statement.kind is MessageKind.ROUND_CHANGE and not _carries(statement, prepared):
            return False
        if statement.height > self.height:
            return True
        if statement.kind is MessageKind.ROUND_CHANGE:  # its round must be above those of all signed statements
            return all(statement.round > earlier.round for earlier in self.signed.values())
        before = self.signed.get(statement.kind)
        return before is None or statement.round > before.round

    def covers(self, statement: Statement) -> bool:
        """Whether this guard accounts for a statement that bears our own signature.

        False means that the guard is stale (restored from an old copy), or that somebody else uses the key.
        """
        if statement.height <= self.floor or statement.height < self.height:
            return True
        if statement.round < self._first_round(statement.height):
            return True
        before = self.signed.get(statement.kind) if statement.height == self.height else None
        return before is not None and (statement.round < before.round or statement == before)

    def note_signed(self, statements: Sequence[Statement], prepared: Prepared | None = None) -> None:
        """Record statements that are about to be signed at one height, and the block just prepared, if any.

        Raises GuardCorrupt if a rule forbids one of the statements. To avoid this, call `may_sign` first.
        """
        if prepared is not None:
            self._note(_pack_prepared(statements[0].height, prepared), prepared)
        for statement in statements:
            self._note([_SIGNED, *pack_statement(statement)])

    def note_lost(self) -> None:
        """Record that this validator may have signed statements that are missing from this guard."""
        self._note([_LOST])

    def note_floor(self, height: int, asked: bytes | None = None, floor_round: int = 0) -> None:
        """Record that this validator signs only above `height` from now on. This also clears `needs_floor`."""
        self._note([_FLOOR, max(height, self.floor), asked, floor_round])

    def note_resumption(self, above: int | None = None) -> None:
        """Record an operator's `Resumption`. It replaces `lost`, and any floor that the chain has not reached."""
        self._note([_RESUMPTION, above])

    def note_override(self, height: int, digest: bytes) -> None:
        """Record that an override names the validators of `height`, unless this node has signed at a later height.

        The guard forgets the block that the replaced validators prepared at `height`. It also forgets the statements
        that this node signed at `height`. That is safe, because signing resumes in a higher round, where no statement
        can contradict them.
        """
        known = self.overridden is not None and self.overridden.digest == digest
        if not known and self.height <= height:
            first_round = self.round + 1 if self.height == height and self.signed else 0
            if self.overridden is not None and self.overridden.height == height:
                first_round = max(first_round, self.overridden.first_round)
            self._note([_OVERRIDE, height, first_round, digest])

    def flush(self) -> bytes:
        """Return one record with all entries added since the last call, or no bytes if there are none.

        The caller must sync the record to disk before it sends any new signature, and before it writes the next record.
        If two records were unsynced, a power loss could destroy only the first, which would look like corruption.
        """
        if not self._pending:
            return b""
        self.sequence += 1
        record = _frame(self.mark, self.sequence, self._pending)
        self._pending = []
        return record

    def snapshot_records(self) -> bytes:
        """Serialise the whole state as the content of a new guard file. Used for compaction."""
        ranked: list[tuple[int, int, list[object]]] = [
            (statement.round, _RANK[kind], [_SIGNED, *pack_statement(statement)])
            for kind, statement in self.signed.items()
        ]
        prepared = {held.round: held for held in (self.carried, self.prepared) if held is not None}
        ranked.extend((round_, _RANK_PREPARED, _pack_prepared(self.height, held)) for round_, held in prepared.items())
        ranked.sort(key=lambda item: item[:2])
        entries: list[list[object]] = [
            _pack_bind(self.domain, self.address, self.mark),
            *([[_OVERRIDE, over.height, over.first_round, over.digest]] if (over := self.overridden) else []),
            *(entry for _, _, entry in ranked),
            [_FLOOR, self.floor, self.asked, self.floor_round],
        ]
        if self.resumption is not None:
            entries.append([_RESUMPTION, self.resumption.above])
        if self.lost:
            entries.append([_LOST])
        return _frame(MAGIC, self.sequence, entries)

    def _note(self, entry: list[object], prepared: Prepared | None = None) -> None:
        self._apply(entry, prepared)
        self._pending.append(entry)

    def _apply(self, entry: list[object], noted: Prepared | None = None) -> None:
        """Apply an entry to the state. Raises GuardCorrupt or PeerError.

        For a _PREPARED entry, pass the block as `noted` to avoid decoding it again.
        """
        if not entry:
            raise GuardCorrupt("an empty entry")
        if entry[0] == _SIGNED and len(entry) == 6:
            self._apply_signed(unpack_statement(entry[1:]))
        elif entry[0] == _PREPARED and len(entry) == 5:
            height, round_, block, prepares = entry[1:]
            if type(height) is not int or type(round_) is not int or not isinstance(prepares, list):
                raise GuardCorrupt("a prepared entry must be [height, round, block, prepares]")
            self._move_to(height)
            self.prepared = noted or Prepared(round_, unpack_block(block), tuple(map(unpack_signed, prepares)))
        elif entry[0] == _LOST and len(entry) == 1:
            self.lost = True
            self.resumption = None
        elif entry[0] == _FLOOR and len(entry) == 4:
            self._apply_floor(*entry[1:])
        elif entry[0] == _RESUMPTION and len(entry) == 2 and (entry[1] is None or type(entry[1]) is int):
            self._apply_resumption(entry[1])
        elif entry[0] == _OVERRIDE and len(entry) == 4:
            self._apply_override(*entry[1:])
        else:
            raise GuardCorrupt(f"unknown entry {entry[0]!r} of {len(entry)} parts")

    def _apply_floor(self, height: object, asked: object, floor_round: object) -> None:
        if type(height) is not int or height < self.floor or not (asked is None or isinstance(asked, bytes)):
            raise GuardCorrupt(f"a floor entry must be [height, asked, round] with a height of at least {self.floor}")
        if type(floor_round) is not int:
            raise GuardCorrupt(f"a floor entry's round must be a number, not {floor_round!r}")
        self.lost = False
        self.resumption = None
        self.floor = height
        self.asked = asked
        self.floor_round = floor_round
        if floor_round:  # so that consensus begins in this round, even after a restart
            self._move_to(max(self.height, height + 1))

    def _apply_resumption(self, above: int | None) -> None:
        self.lost = False
        self.resumption = Resumption(above)
        self.floor = above or 0
        self.asked = None
        self.floor_round = 0

    def _apply_override(self, height: object, first_round: object, digest: object) -> None:
        if type(height) is not int or type(first_round) is not int or not isinstance(digest, bytes):
            raise GuardCorrupt("an override entry must be [height, first round, digest]")
        self._move_to(height)
        self.prepared = None
        self.carried = None
        self.signed.clear()
        self.overridden = Overridden(height, first_round, digest)

    def _first_round(self, height: int) -> int:
        """The lowest round in which this validator may sign at `height`. Above 0 after an override or a resumption."""
        over = self.overridden
        after_override = over.first_round if over is not None and over.height == height else 0
        return max(after_override, self.floor_round if height == self.floor + 1 else 0)

    def _apply_signed(self, statement: Statement) -> None:
        if not self.may_sign(statement):
            raise GuardCorrupt(f"{statement} breaks an earlier promise at height {self.height}")
        self._move_to(statement.height)
        self.signed[statement.kind] = statement
        if statement.kind is MessageKind.ROUND_CHANGE:
            self.carried = self.prepared

    def _move_to(self, height: int) -> None:
        if height < self.height:
            raise GuardCorrupt(f"an entry of height {height} follows one of height {self.height}")
        if height > self.height:
            self.height = height
            self.prepared = None
            self.carried = None
            self.signed.clear()


def create_records(domain: Domain, address: bytes, *, lost: bool = False, mark: bytes = MAGIC) -> bytes:
    """Return the content of a new guard file. Set `lost` if the validator may have signed with a guard that is gone.

    `mark` is the secret record prefix of four random bytes (see `GuardState`). Only tests may use the public default.
    """
    entries: list[list[object]] = [_pack_bind(domain, address, mark)]
    if lost:
        entries.append([_LOST])
    return _frame(MAGIC, 0, entries)


def replay(data: bytes, domain: Domain, address: bytes) -> tuple[GuardState, int]:
    """Read a guard file. Returns its state, and the length of its intact part.

    Any bytes after the intact part were left by a torn write, and the caller must cut them off.
    Raises GuardCorrupt when the damage is not at the end, or the file belongs to another validator or network.
    """
    state = GuardState(domain, address)
    position = 0
    while position < len(data):
        payload = _payload_at(data, position, state.mark if position else MAGIC)
        if payload is None:
            if position == 0 or _record_after(data, position, state):
                raise GuardCorrupt(f"the guard is damaged at byte {position}, and a torn write cannot explain it")
            break
        try:
            _replay_record(state, payload, first=position == 0)
        except (PeerError, GuardCorrupt) as error:
            raise GuardCorrupt(f"the guard's record at byte {position}: {error}") from None
        position += _HEADER_BYTES + len(payload)
    if position == 0:
        raise GuardCorrupt("the guard is empty")
    return state, position


def format_of(data: bytes) -> int | None:
    """The format number in a guard file's first record. None if that record is damaged, which `replay` reports."""
    payload = _payload_at(data, 0, MAGIC)
    try:
        _, entries = (0, []) if payload is None else _unpack_payload(payload)
    except (PeerError, GuardCorrupt):
        return None
    match entries:
        case [[kind, int(number), *_], *_] if kind == _BIND:
            return number
    return None


def _replay_record(state: GuardState, payload: bytes, *, first: bool) -> None:
    sequence, entries = _unpack_payload(payload)
    if first:
        mark = _mark_of(entries)
        if mark is None or entries[0] != _pack_bind(state.domain, state.address, mark):
            raise GuardCorrupt(
                f"expected the guard of 0x{state.address.hex()} on chain {state.domain.chain_id} with genesis "
                f"0x{state.domain.genesis_hash.hex()}, found {_describe_bind(entries)}"
            )
        state.mark = mark
        entries = entries[1:]
    elif sequence != state.sequence + 1:
        raise GuardCorrupt(f"record {sequence} follows record {state.sequence}")
    state.sequence = sequence
    for entry in entries:
        state._apply(entry)


def _unpack_payload(payload: bytes) -> tuple[int, list[list[object]]]:
    unpacked = unpack_bytes(payload)
    if not isinstance(unpacked, list) or len(unpacked) != 2:
        raise GuardCorrupt("a record: expected [sequence, entries]")
    sequence, entries = unpacked
    if type(sequence) is not int or not isinstance(entries, list) or not all(isinstance(e, list) for e in entries):
        raise GuardCorrupt("a record: expected [sequence, entries]")
    return sequence, entries


def _mark_of(entries: list[list[object]]) -> bytes | None:
    """Read the record prefix (`mark`) from a file's first entry. None if it has none."""
    bind = entries[0] if entries else []
    mark = bind[5] if len(bind) == 6 else None
    return mark if isinstance(mark, bytes) and len(mark) == len(MAGIC) else None


def _describe_bind(entries: list[list[object]]) -> str:
    if entries and len(entries[0]) == 6 and entries[0][0] == _BIND:
        _, _, chain_id, genesis_hash, address = entries[0][:5]
        if isinstance(genesis_hash, bytes) and isinstance(address, bytes):
            return f"that of 0x{address.hex()} on chain {chain_id!r} with genesis 0x{genesis_hash.hex()}"
    return "no entry that names a validator"


def _frame(mark: bytes, sequence: int, entries: list[list[object]]) -> bytes:
    payload = bytes(msgpack.packb([sequence, entries], use_bin_type=True))
    return mark + len(payload).to_bytes(4, "big") + zlib.crc32(payload).to_bytes(4, "big") + payload


def _payload_at(data: bytes, position: int, mark: bytes) -> bytes | None:
    """The payload of the record at `position`, or None if no whole record begins there."""
    header = data[position : position + _HEADER_BYTES]
    if len(header) < _HEADER_BYTES or header[:4] != mark:
        return None
    length = int.from_bytes(header[4:8], "big")
    end = position + _HEADER_BYTES + length
    # A real record is never empty, but zeros left by a torn write would look like an empty record.
    # The length is not capped, because a snapshot can hold two blocks of the maximum size.
    if length == 0 or end > len(data):
        return None
    payload = data[position + _HEADER_BYTES : end]
    return payload if zlib.crc32(payload) == int.from_bytes(header[8:], "big") else None


def _record_after(data: bytes, position: int, state: GuardState) -> bool:
    """Whether an intact, newer record follows the damaged record at `position`.

    If one does, the damage is not a torn write, because a torn write affects only the last record.
    """
    position = data.find(state.mark, position + 1)
    while position >= 0:
        payload = _payload_at(data, position, state.mark)
        if payload is not None and _has_later_sequence(payload, state.sequence):
            return True
        position = data.find(state.mark, position + 1)
    return False


def _has_later_sequence(payload: bytes, sequence: int) -> bool:
    try:
        return _unpack_payload(payload)[0] > sequence
    except (PeerError, GuardCorrupt):
        return False


def _pack_bind(domain: Domain, address: bytes, mark: bytes) -> list[object]:
    return [_BIND, FORMAT, domain.chain_id, domain.genesis_hash, address, mark]


def _pack_prepared(height: int, prepared: Prepared) -> list[object]:
    prepares = [pack_signed(signed) for signed in prepared.prepares]
    return [_PREPARED, height, prepared.round, pack_block(prepared.block), prepares]


def _is_prepared(prepared: Prepared | None, round_: int, block_hash: bytes | None) -> bool:
    return prepared is not None and prepared.round == round_ and prepared.block.hash == block_hash


def _carries(round_change: Statement, prepared: Prepared | None) -> bool:
    if prepared is None:
        return round_change.prepared_round is None
    return round_change.prepared_round is not None and _is_prepared(
        prepared, round_change.prepared_round, round_change.block_hash
    )


class Signer:
    """This node's address and guard; an observer has neither.

    This class holds no key. It requests signatures through `Ready`, and the engine's caller makes them.
    """

    def __init__(self, address: bytes | None, guard: GuardState | None) -> None:
        if address is not None and (guard is None or guard.address != address):
            raise ValueError("a node with an address needs the guard of that address")
        self.address = address
        self.guard = guard if address is not None else None
        self.enabled_for: Sequence[bytes] = ()
        """The validator set for which `Engine._enable_signing` has allowed signing. Empty at startup."""

    def active(self, height: int, validators: Sequence[bytes]) -> bool:
        """Whether this node may sign at `height`.

        The guard must be intact. It must also have been compared with this node's earlier statements, which the peers
        send back when they connect.
        """
        guard = self.guard
        return (
            guard is not None and self.address in validators and self.enabled_for == validators and guard.allows(height)
        )

    def promised(self, kind: MessageKind, height: int) -> Statement | None:
        """The latest statement of this kind that the guard has recorded at `height`, if any."""
        if self.guard is None or self.guard.height != height:
            return None
        return self.guard.signed.get(kind)

    def sign(self, out: Ready, unsigned: Sequence[Unsigned], prepared: Prepared | None = None) -> bool:
        """Request these signatures, and record `prepared` in the guard.

        If the guard forbids any of the statements, does nothing and returns False.
        """
        guard = self.guard
        if guard is None or not all(guard.may_sign(message.statement, prepared) for message in unsigned):
            return False
        new = [message.statement for message in unsigned if not guard.has_signed(message.statement)]
        if new:
            guard.note_signed(new, prepared)
        out.sign.extend(unsigned)
        return True
