"""Saves the last verified head and proven data in a file, so that a restarted gateway can resume from there.

The file is a log of changes. Each line is the JSON array [checksum, name, value], and the last line with a name counts.
The value null deletes the name. The checksum is the CRC-32 of the line after it, so a line that a crash has torn is
ignored. When the file has grown to twice the size of the lines that count, it is replaced by these.
"""

import json
import logging
import os
import sys
import zlib
from collections import OrderedDict
from collections.abc import Callable, Iterator, MutableMapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from chain.block import decode_header
from chain.contracts.elections.roll import ENTRY
from chain.contracts.elections.storage import Election, Flag, Roll, parse_paper
from chain.domain import Domain
from chain.election.definition import write_definition
from chain.election.result import Sums
from chain.election.state import ElectionState
from chain.genesis import Genesis, build_genesis
from chain.override import Override, override_after
from light.checking.proofs import VerifiedHead, check_validators
from light.checking.validator_sets import ValidatorSets
from light.reading.definitions import ProvenElection, ProvenTally, TrusteeProgress
from light.reading.rolls import Voters
from serving.disk.files import sync_file, write_atomically
from serving.monitoring.warnings import DISK_STALLED, SLOW_WRITE_S, WriteTimer
from serving.process.batcher import Batcher
from serving.process.tasks import in_thread, wait_at_most

log = logging.getLogger(__name__)

T = TypeVar("T")

ELECTIONS_KEPT = 10_000
# Both count bytes in the file. With their decoded forms, they take about three times as much memory.
DEFINITION_BYTES_KEPT = 24 << 20
ROLL_BYTES_KEPT = 32 << 20
SLACK_BYTES = 1 << 20  # a small file is not replaced before it has this many outdated bytes
_CHECKED_FROM = len('["01234567",')


class Watch(NamedTuple):
    """How far a gateway has looked for the ends of elections.

    It has seen the events up to block `height`, and the elections at the positions from `first` to before `end`.
    """

    height: int
    first: int
    end: int


class Table(MutableMapping[int, T]):
    """Values by election id, in the order in which they were added. A saved value is decoded at its first use.

    `sizes` has about the bytes of each value in the file, and `bytes_count` is their sum. `size` estimates them.
    """

    def __init__(
        self, name: str, encode: Callable[[T], Any], decode: Callable[[Any], T], size: Callable[[T], int] = lambda _: 0
    ) -> None:
        self.name = name
        self._encode = encode
        self._decode = decode
        self._size = size
        self.sizes: dict[int, int] = {}
        self.bytes_count = 0
        self._values: OrderedDict[int, T | None] = OrderedDict()
        self._undecoded: dict[int, bytes] = {}
        self.changed: dict[int, None] = {}  # an ordered set: the ids that `take_changes` has not returned yet

    def load(self, id_: int, line: bytes) -> None:
        """Add a value by its line in the file."""
        self._values[id_] = None
        self._undecoded[id_] = line
        self._resize(id_, len(line))

    def _resize(self, id_: int, size: int) -> None:
        self.bytes_count += size - self.sizes.pop(id_, 0)
        if size:
            self.sizes[id_] = size

    def find(self, id_: int) -> T | None:
        """The value, or None if there is none. A line that cannot be decoded is dropped."""
        if id_ in self._undecoded:
            try:
                self._values[id_] = self._decode(_value(self._undecoded.pop(id_)))
            except (ValueError, LookupError, TypeError) as error:
                log.warning("the saved %s %d cannot be used (%r), and will be read again", self.name, id_, error)
                del self[id_]
        return self._values.get(id_)

    def take_changes(self) -> dict[str, Any]:
        """The JSON values of all that changed since the last call, by their names in the file."""
        changed, self.changed = self.changed, {}
        values = {id_: self._values.get(id_) for id_ in changed}
        return {f"{self.name} {id_}": None if value is None else self._encode(value) for id_, value in values.items()}

    def __getitem__(self, id_: int) -> T:
        if (value := self.find(id_)) is None:
            raise KeyError(id_)
        return value

    def __setitem__(self, id_: int, value: T) -> None:
        self._values[id_] = value
        self._resize(id_, self._size(value))
        self.changed[id_] = None
        self._undecoded.pop(id_, None)

    def __delitem__(self, id_: int) -> None:
        del self._values[id_]
        self._resize(id_, 0)
        self.changed[id_] = None
        self._undecoded.pop(id_, None)

    def __contains__(self, id_: object) -> bool:
        return id_ in self._values

    def __iter__(self) -> Iterator[int]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)


class VerifiedState:
    """The verified head and validator sets, and what is proven of elections. Losing their file loses no record."""

    def __init__(self, path: Path | None, domain: Domain, head: VerifiedHead, sets: ValidatorSets, rules: int) -> None:
        """`rules` is the rules version in the genesis document. If `path` is None, the state is never saved."""
        self._path = path
        self._domain = domain
        self.head = head
        self.first_header = head.header  # the header of block 0, even if the file has a later head
        self.checked = head.header  # every block from block 0 up to this one has been verified, with its contents
        self.sets = sets
        self.rules = rules  # the highest rules version that is known to have been in force
        self.watch: Watch | None = None
        self.is_gateway: bool | None = None  # whether this process's account is voted in; None until that is proven
        self._documents: Table[str] = Table("definition", str, str, sys.getsizeof)  # apart: large, and never changed
        self.elections = Table("election", _election_item, lambda item: _election(item, self._documents))
        self.tallies: Table[ProvenTally] = Table("tally", asdict, _tally)
        self.rolls = Table(
            "roll", lambda roll: (roll.packed(len(roll)), roll.hash), _voters, lambda roll: _roll_bytes(len(roll))
        )
        self.ends: Table[int] = Table("end", int, int)  # of the elections that may still wait for this gateway
        self._tables: list[Table[Any]] = [self._documents, self.elections, self.tallies, self.rolls, self.ends]
        self._lines: dict[str, bytes] = {}  # the lines that count, by name
        self._unsaved: dict[str, bytes] = {}  # the lines that the file still lacks
        self._lines_bytes = 0
        self._file_bytes = 0
        self.writes = WriteTimer()
        self.save_error: str | None = None  # why the last write has failed, if it has
        self._saves: Batcher[None, OSError | None] = Batcher(self._save)

    def keep(self, election: ProvenElection) -> list[int]:
        """Remember an election. Returns the ids of the elections that were forgotten to make room for it."""
        id_ = election.id
        if (known := self.elections.find(id_)) is None:
            self._documents[id_] = write_definition(election.definition).decode()
        if election is not known and election != known:
            self.elections[id_] = election
        if election.state > ElectionState.OPEN and id_ in self.rolls:
            del self.rolls[id_]
        forgotten = []
        while len(self.elections) > ELECTIONS_KEPT or self._documents.bytes_count > DEFINITION_BYTES_KEPT:
            oldest = next((other for other in self.elections if other != id_), None)
            if oldest is None:
                break
            forgotten.append(oldest)
            for table in (self._documents, self.elections, self.tallies, self.rolls):
                if oldest in table:
                    del table[oldest]
        return forgotten

    def has_room_for_roll(self, id_: int, entries: int) -> bool:
        """Whether an election's roll of this size fits into `rolls`. No other roll is given up for it."""
        return self.rolls.bytes_count - self.rolls.sizes.get(id_, 0) + _roll_bytes(entries) <= ROLL_BYTES_KEPT

    async def save_tally(self, id_: int, tally: ProvenTally) -> ProvenTally:
        """Save a tally to disk, and return the tally to show: this one, or a newer one that was shown earlier.

        Saving first ensures that the gateway never shows an older tally after a crash, even if the validators are
        unreachable or its head is behind. If the write fails, the tally is still returned, because it is proven.
        """
        known = self.tallies.find(id_)
        if known is not None and known.block_number >= tally.block_number:
            tally = known
        else:
            self.tallies[id_] = tally
        if id_ in self.tallies.changed or f"tally {id_}" in self._unsaved:
            try:
                await self.save()
            except OSError as error:
                log.warning("%s cannot be written: %s", self._path, error)
        return tally

    async def save(self) -> None:
        """Make all changes durable. Raises OSError if the disk fails or stalls.

        Calls that arrive during a write are combined into a single follow-up write.
        """
        if self._path is None:
            for table in self._tables:
                table.changed.clear()
            return
        saving = self._saves.add()
        has_ended = False
        while not has_ended:
            if self.writes.is_stalled():  # the write goes on, but readers must not pile up behind it
                raise TimeoutError(DISK_STALLED)
            has_ended = await wait_at_most(SLOW_WRITE_S, saving.result())
        if (error := await saving.result()) is not None:
            raise error

    async def _save(self, _: list[None]) -> OSError | None:
        # The order matters if a crash cuts the write short: nothing may be newer than the head, or older than `watch`.
        header = self.head.header
        # The follower may be ahead of this head already: leave out the validator sets of later heights.
        sets = [entry for entry in self.sets.entries() if entry[0] <= header.number + 1]
        values = {"network": self._domain.genesis_hash, "head": (header.encoded, sets, self.rules)}
        for table in self._tables:
            values |= table.take_changes()
        last = {"is_gateway": self.is_gateway, "watch": self.watch, "checked": self.checked.encoded}
        for name, value in (values | last).items():
            self._change(name, value)
        if self._unsaved:
            try:
                await in_thread(self.writes.run, self._write)
            except OSError as error:
                self.save_error = error.strerror or str(error)
                return error
            self.save_error = None
            self._unsaved = {}
        return None

    def _change(self, name: str, value: object) -> None:
        line = _line(name, value)
        before = self._lines.get(name, b"")
        if line == before or (value is None and not before):
            return
        self._lines_bytes -= len(before)
        if value is None:
            del self._lines[name]
        else:
            self._lines[name] = line
            self._lines_bytes += len(line)
        self._unsaved.pop(name, None)
        self._unsaved[name] = line

    def _write(self) -> None:
        """Append the unsaved lines, or replace the file. Raises OSError."""
        if self._path is None:
            return
        if 0 < self._file_bytes < 2 * self._lines_bytes + SLACK_BYTES and self._path.exists():
            with self._path.open("ab") as file:
                file.write(b"\n" + b"\n".join(self._unsaved.values()))  # the file may end with a torn line
                file.flush()
                sync_file(file.fileno(), only_data=True)
                self._file_bytes = os.fstat(file.fileno()).st_size
        else:
            write_atomically(self._path, content := b"\n".join(self._lines.values()))
            self._file_bytes = len(content)

    def _load(self, content: bytes) -> None:
        """Take over the content of a file. Raises ValueError, LookupError or TypeError, and then changes nothing."""
        lines, bad_count = _read_lines(content)
        if bad_count:  # a line may have held the end of an election, which would then never be reported
            lines.pop("watch", None)
        if _value(lines["network"]) != self._domain.genesis_hash.hex():
            raise ValueError("it belongs to another network")
        header, entries, rules = _value(lines["head"])
        overrides = self.sets.overrides
        sets = ValidatorSets(
            [(height, tuple(map(bytes.fromhex, addresses))) for height, addresses in entries], overrides
        )
        head = VerifiedHead(decode_header(bytes.fromhex(header)), sets.latest)
        # Skip this check if an override follows the head: the override replaces the header's validator set.
        if override_after(head.header, overrides) is None:
            check_validators(head.header, head.validators)
        checked = decode_header(bytes.fromhex(_value(lines["checked"]))) if "checked" in lines else self.checked
        self.is_gateway = _value(lines["is_gateway"]) if "is_gateway" in lines else None
        self.watch = Watch(*_value(lines["watch"])) if "watch" in lines else None
        self.head = head
        self.sets = sets
        self.rules = max(self.rules, rules)
        self.checked = checked
        tables = {table.name: table for table in self._tables}
        for name, line in lines.items():
            kind, _, id_ = name.partition(" ")
            if kind in tables:
                tables[kind].load(int(id_), line)
        self._lines = lines
        self._lines_bytes = sum(map(len, lines.values()))
        self._file_bytes = len(content)
        if bad_count:
            log.warning("%s has %d torn or damaged lines; what they said will be read again", self._path, bad_count)
            self._file_bytes = 0  # so that the next save replaces the file


def genesis_state(
    path: Path | None, domain: Domain, genesis: Genesis, overrides: tuple[Override, ...] = ()
) -> VerifiedState:
    """The state of a gateway that has seen only the genesis document and the overrides that it was given."""
    built = build_genesis(genesis)
    head = VerifiedHead(built.block.header, built.next_validators)
    return VerifiedState(path, domain, head, ValidatorSets([(1, head.validators)], overrides), genesis.rules)


def load_state(path: Path, domain: Domain, genesis: Genesis, overrides: tuple[Override, ...] = ()) -> VerifiedState:
    """Load the state from the file at `path`. If the file is missing or unusable, return the state at block 0."""
    state = genesis_state(path, domain, genesis, overrides)
    try:
        state._load(path.read_bytes())
    except FileNotFoundError:
        pass
    except (ValueError, LookupError, TypeError) as error:
        log.warning("%s cannot be used (%r); verifying from block 0", path, error)
    return state


def _line(name: str, value: object) -> bytes:
    rest = json.dumps([name, value], default=bytes.hex, separators=(",", ":")).encode()[1:]
    return b'["%08x",%b' % (zlib.crc32(rest), rest)


def _value(line: bytes) -> Any:
    return json.loads(line)[2]


def _read_lines(content: bytes) -> tuple[dict[str, bytes], int]:
    """The lines that count, by name, and the number of lines with a wrong checksum."""
    lines: dict[str, bytes] = {}
    bad_count = 0
    for line in content.split(b"\n"):
        if line.startswith(b'["%08x","' % zlib.crc32(line[_CHECKED_FROM:])):
            end = line.index(b'"', _CHECKED_FROM + 1)
            name = line[_CHECKED_FROM + 1 : end].decode()
            if line.startswith(b'",null', end):
                lines.pop(name, None)
            else:
                lines[name] = line
        elif line:
            bad_count += 1
    return lines, bad_count


def _election_item(election: ProvenElection) -> dict[str, Any]:
    key = None if election.paper.form is None else election.paper.form.key
    stored = asdict(election.stored)
    return {"stored": stored, "key": key, "state": election.state, "roll": election.roll, "trustees": election.trustees}


def _election(item: dict[str, Any], documents: Table[str]) -> ProvenElection:
    """The inverse of `_election_item`. Raises KeyError or ValueError if the definition is lost or damaged."""
    fields = item["stored"] | _from_hex(item["stored"], "creator", "definition_hash", "shape")
    stored = Election(**fields | {"flags": Flag(fields["flags"])})
    paper = parse_paper(documents[stored.id].encode(), item["key"] and bytes.fromhex(item["key"]), stored.version)
    if paper.hash != stored.definition_hash:
        raise ValueError("its definition has another hash")
    progress = TrusteeProgress(*item["trustees"])
    return ProvenElection(stored, paper, ElectionState(item["state"]), _roll(item["roll"]), progress)


def _tally(item: dict[str, Any]) -> ProvenTally:
    marks, *turnout, _ = item["sums"]  # a tally that is read from the state has no rows
    sums = Sums(None if marks is None else tuple(marks), *turnout)
    parsed = {"sums": sums, "roll": _roll(item["roll"]), "state": ElectionState(item["state"])}
    return ProvenTally(**item | parsed | _from_hex(item, "block_hash", "log_root"))


def _roll_bytes(entries: int) -> int:
    return 2 * ENTRY.size * entries  # in hex


def _voters(item: list[str]) -> Voters:
    voters = Voters()
    voters.extend(*map(bytes.fromhex, item))
    return voters


def _roll(item: list[Any]) -> Roll:
    return Roll(*item)._replace(hash=bytes.fromhex(item[-1]))


def _from_hex(item: dict[str, Any], *names: str) -> dict[str, Any]:
    return {name: bytes.fromhex(item[name]) for name in names}
