"""Reads an election and its tally from proven storage slots, with the contract's own code."""

import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from chain.block import Header
from chain.contracts import trustees
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.contracts.elections.storage import Election, Flag, Roll
from chain.election.content import Paper
from chain.election.definition import Definition
from chain.election.result import Result, Sums
from chain.election.state import ElectionState
from chain.election.verdicts import shown_result
from light.checking.identifiers import normalise_name

T = TypeVar("T")

_DIGITS = re.compile(r"\d{1,3}", re.ASCII)

# Takes a contract and slots, and returns the slots' proven values. Raises NoValidator.
Prove = Callable[[bytes, Sequence[int]], Awaitable[list[int]]]


class TrusteeProgress(NamedTuple):
    """A secret election has `members` trustees, and `needed` of them must decrypt. All zeros if there are none.

    `done` counts those who have decrypted. While there is no key, it counts those who have completed the current round
    of the key ceremony.
    """

    members: int = 0
    needed: int = 0
    done: int = 0


@dataclass(frozen=True, slots=True)
class ProvenElection:
    """An election at the block where it was read. `state` is its state at that block's time.

    `stored` has what can change, such as the end in force. `paper` has the definition, which was checked against its
    proven hash, and the trustees' key once there is one.
    """

    stored: Election
    paper: Paper
    state: ElectionState
    roll: Roll = Roll()  # noqa: RUF009 # a tuple
    trustees: TrusteeProgress = TrusteeProgress()  # noqa: RUF009 # a tuple

    @property
    def id(self) -> int:
        return self.stored.id

    @property
    def definition(self) -> Definition:
        return self.paper.definition

    @property
    def is_frozen(self) -> bool:
        """Whether the roll can never change again."""
        return Flag.FROZEN in self.stored.flags

    @property
    def is_counted(self) -> bool:
        """Whether this is a secret election whose counts are known, or whose count the trustees have attested."""
        return Flag.COUNTED in self.stored.flags

    @property
    def awaits_key(self) -> bool:
        """Whether this is a secret election that takes no ballots yet, because its trustees have no key."""
        return self.stored.is_secret and self.paper.form is None

    def state_at(self, timestamp: float) -> ElectionState:
        """The election's state at a Unix time, if nobody has changed the election since it was read."""
        return self.stored.state_at(timestamp)


@dataclass(frozen=True, slots=True)
class ProvenTally:
    """An election's sums, roll, log and state, all proven by the state root of one block.

    `log_size` counts ballots, replaced ones too; `sums.voters` counts voters.
    """

    sums: Sums
    roll: Roll
    log_size: int
    log_root: bytes
    state: ElectionState
    block_number: int
    block_hash: bytes
    timestamp: int

    def result(self, definition: Definition) -> Result:
        """The result of the election with this definition, as of the tally's block."""
        return shown_result(definition, self.sums, self.roll.weight, cancelled=self.state == ElectionState.CANCELLED)


def option_number(options: Sequence[str], choice: int | str) -> int | None:
    """Return the chosen option's number, or None if no option matches. `choice` is a name or a zero-based number.

    A string of digits is treated as an option number, unless one of the options has a numeric name.
    """
    if isinstance(choice, str):
        if choice in options:
            return options.index(choice)
        if not choice.isascii():
            wanted = normalise_name(choice)
            alike = [number for number, option in enumerate(options) if normalise_name(option) == wanted]
            return alike[0] if len(alike) == 1 else None
        if not _DIGITS.fullmatch(choice) or any(option.isdecimal() for option in options):
            return None
        choice = int(choice)
    return choice if 0 <= choice < len(options) else None


class ProvenSlots:
    """The proven slots of contracts. A slot that is not proven yet reads as 0, and is added to `missing`."""

    def __init__(self, prove: Prove) -> None:
        self._prove = prove
        self.known: dict[tuple[bytes, int], int] = {}
        self.missing: dict[bytes, list[int]] = {}

    def storage(self, address: bytes, slot: int) -> int:
        """The slot's value, or 0 until it is proven."""
        if (address, slot) not in self.known:
            self.missing.setdefault(address, []).append(slot)
        return self.known.get((address, slot), 0)

    def expect(self, address: bytes, slots: Sequence[int]) -> None:
        """Let the next `read` prove these slots together, unless they are proven already."""
        for slot in slots:
            self.storage(address, slot)

    async def read(self, reading: Callable[["ProvenSlots"], T]) -> T:
        """Run the contract code `reading` on proven slots, and return its result.

        If the code reads unproven slots, their proofs are fetched and the code runs again.
        """
        while True:
            wanted, self.missing = self.missing, {}
            for address, slots in wanted.items():
                values = await self._prove(address, slots)
                self.known.update(zip([(address, slot) for slot in slots], values, strict=True))
            found = reading(self)
            if not self.missing:
                return found


async def read_election(
    id_: int,
    header: Header,
    slots: ProvenSlots,
    fetch_document: Callable[[Election], Awaitable[bytes]],
    known: ProvenElection | None = None,
) -> ProvenElection | None:
    """Read an election from the state of `header`, which `slots` has. Returns None if it is proven not to exist.

    `fetch_document` returns the definition's document, checked against its hash. What cannot have changed since `known`
    was read is not read again. Raises NoValidator.
    """
    slots.expect(ELECTIONS, storage.head_slots(id_))
    stored = await slots.read(lambda proven: storage.read_election(proven, id_))
    if stored is None:
        return None
    if known is not None and not known.awaits_key:
        paper = known.paper
        progress = known.trustees._replace(done=stored.decrypted.bit_count())
    else:
        key, progress = await slots.read(lambda proven: _read_trustees(proven, stored))
        if known is not None and key is None:
            paper = known.paper
        else:
            paper = storage.parse_paper(await fetch_document(stored), key, stored.version)
    if stored.is_shuffled:  # only a reader of its board can tell whose decryption counts
        progress = progress._replace(done=progress.needed) if Flag.COUNTED in stored.flags else progress
    return ProvenElection(stored, paper, stored.state_at(header.timestamp), storage.read_roll(slots, stored), progress)


def _read_trustees(proven: ProvenSlots, stored: Election) -> tuple[bytes | None, TrusteeProgress]:
    """The key of a secret election, if it has one yet, and how far its trustees are."""
    found = trustees.read_ceremony(proven, stored.ceremony or trustees.newest(proven)) if stored.is_secret else None
    if found is None:
        return None, TrusteeProgress()
    key, done = (found.key, stored.decrypted) if stored.ceremony else (None, found.sent_bits)
    return key, TrusteeProgress(len(found.members), found.threshold, done.bit_count())


async def read_tally(election: ProvenElection, header: Header, slots: ProvenSlots) -> ProvenTally | None:
    """Read a tally from the state of `header`. Returns None if the election is younger. Raises NoValidator."""
    counts = storage.count_slots(election.stored) if election.stored.has_counts else ()
    slots.expect(ELECTIONS, [*storage.head_slots(election.id), *counts])
    stored = await slots.read(lambda proven: storage.read_election(proven, election.id))
    if stored is None:
        return None
    sums = await slots.read(lambda proven: storage.read_sums(proven, stored))
    roll = storage.read_roll(slots, stored)
    log = storage.read_log(slots, stored.id)
    state = stored.state_at(header.timestamp)
    return ProvenTally(sums, roll, *log, state, header.number, header.hash, header.timestamp)
