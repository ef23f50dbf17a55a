"""The record of an election: one file that proves, from the genesis hash, what was asked, cast and counted.

A record is a tar file with these entries, in this order (`docs/reference/protocol.md` has the details):

    PSEPHOS           the format and its version
    head.json         the head of the election's log (`receipt`): proves a final block, and its storage root
    storage.rlp       the trie nodes that prove the slots which `read_facts` reads
    definition.json   the definition's document
    roll              the roll's entries
    ballots           the log's packed records
    decryptions       the trustees' decryptions, each with its second proof
    board, uploads    instead, in a shuffled election: the list of complete uploads, and those that the rule wants
    UUID.bel          Belenios' archive; only in a secret election that has its key

This module has what writing (`light.reading.record_writer`) and checking (`record_check`) have in common.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from chain.block import Header
from chain.contracts import trustees
from chain.contracts.elections import board, counting, storage
from chain.contracts.elections.board import Board, Upload
from chain.contracts.elections.storage import Election, Roll
from chain.contracts.layout import StorageReader
from chain.election.result import Sums
from chain.election.state import ElectionState
from chain.rules import NEWEST, UnknownRules
from chain.secret.archive import BLOCK_BYTES, Event, InvalidArchive, owned_event, result_event, tally_event
from chain.secret.ballot import BallotForm, Ciphertext, UnsupportedElection
from chain.secret.board import Count, unpack_shuffles
from chain.secret.shuffle import shuffles_text
from chain.secret.trustees import Decryption, TrusteeGroup, decryption_text
from light.checking.proofs import account_from_proof, slot_from_proof
from merkle import patricia, rlp
from merkle.keccak import keccak256

FIRST_NAME = "PSEPHOS"
FORMAT = b'{"format":"psephos-election-record","version":1}'
HEAD = "head.json"
STORAGE = "storage.rlp"
DEFINITION = "definition.json"
ROLL = "roll"
BALLOTS = "ballots"
DECRYPTIONS = "decryptions"
BOARD = "board"
UPLOADS = "uploads"
END = bytes(2 * BLOCK_BYTES)
_SLOTS_MAX = 4_096  # an election at every limit has about a thousand


class Facts(NamedTuple):
    """All that the state of one block says about an election. Everything else in a record is checked against this.

    A secret election has `encrypted` sums, and `trustees` once they have a key. `decryptions` has the SHA-256 of each
    trustee's decryption, by the trustee's number, in ascending order. A shuffled election has only a `board`.
    """

    stored: Election
    state: ElectionState
    roll: Roll
    log_size: int
    log_root: bytes
    sums: Sums
    trustees: TrusteeGroup | None = None
    encrypted: tuple[Ciphertext, ...] = ()
    decryptions: tuple[tuple[int, bytes], ...] = ()
    board: Board | None = None
    trustee_addresses: tuple[bytes, ...] = ()

    @property
    def key(self) -> bytes | None:
        """The key to which ballots are encrypted."""
        return None if self.trustees is None else self.trustees.key

    @property
    def is_closed(self) -> bool:
        """Whether the ballots are final. Only then are they in the archive, too."""
        return self.state is ElectionState.CLOSED


def read_facts(slots: StorageReader, id_: int, timestamp: int) -> Facts | None:
    """Read an election with the contract's own code; None if it does not exist. `timestamp` is that of the block."""
    stored = storage.read_election(slots, id_)
    if stored is None:
        return None
    roll = storage.read_roll(slots, stored)
    log = storage.read_log(slots, id_)
    sums = storage.read_sums(slots, stored)
    facts = Facts(stored, stored.state_at(timestamp), roll, *log, sums)
    if not stored.is_secret:
        return facts
    key = trustees.read_ceremony(slots, stored.ceremony) if stored.ceremony else None
    places = [(number, counting.decryption_slot(stored, number)) for number in counting.decrypters(stored)]
    return facts._replace(
        trustees=None if key is None else trustees.group_of(slots, key),
        trustee_addresses=() if key is None else tuple(key.members),
        encrypted=tuple(storage.read_encrypted(slots, stored)),
        decryptions=tuple((number, storage.read_hash(slots, slot)) for number, slot in places),
        board=board.read_board(slots, stored) if stored.is_shuffled else None,
    )


class Disputed(InvalidArchive):
    """The board does not give the count that the trustees have attested. The message says why."""


class BoardCount(NamedTuple):
    """The rule, applied to a board: the count before and after its `uploads`, and the bytes of those that it wanted."""

    first: Count
    last: Count
    uploads: tuple[Upload, ...]
    contents: Mapping[Upload, bytes]

    def attested_sums(self, facts: Facts) -> Sums:
        """The decrypted ballots of a counted election. Raises Disputed."""
        count = self.last
        needed = self.last.trustees.threshold
        if not facts.is_closed or count.voters < facts.stored.ballots_min:
            raise Disputed("the ballots were decrypted although the election is not closed, or has too few voters")
        if not count.voters == facts.sums.voters == facts.sums.weight:
            raise Disputed(f"{count.voters} ballots count, but the chain has another number of voters, or weights")
        if not count.is_complete:
            errors = (
                f"; trustee {upload.trustee}'s upload for step {upload.step}: {error}"
                for upload, error in count.refused
            )
            raise Disputed(
                f"the trustees have attested a count, but the board has {count.step - 1} valid shuffles and "
                f"{len(count.decryptions)} valid decryptions, and needs {needed} of each{next(errors, '')}"
            )
        if facts.board is None or count.attested_hash() != facts.board.attested:
            raise Disputed("the trustees have attested another count than their shuffles and decryptions give")
        return count.sums()

    def events(self) -> Iterator[Event]:
        """The events that follow the ballots in the archive. Only uploads that count are among them."""
        count = self.last
        form = self.last.form
        yield Event("EndBallots")
        yield tally_event(form, self.first.tally, count.voters, count.voters)
        for upload, data in self.contents.items():
            if upload in count.accepted[: count.trustees.threshold]:
                yield owned_event("Shuffle", upload.trustee, shuffles_text(unpack_shuffles(form, count.voters, data)))
        if count.is_shuffled:
            yield Event("EndShuffles")
        for number, decryption in count.decryptions:
            yield owned_event("PartialDecryption", number, decryption_text(form, decryption))
        if count.opened is not None:
            yield result_event(form, count.sums().marks or (), count.opened)


class _TrieSlots:
    """Reads slots from trie nodes below a state root, and notes the nodes that it has used."""

    def __init__(self, root: bytes, nodes: Iterable[bytes]) -> None:
        self._root = root
        self._nodes = {keccak256(node): node for node in nodes}
        self._storage_roots: dict[bytes, bytes] = {}
        self._reads = 0
        self.used: set[bytes] = set()

    def storage(self, address: bytes, slot: int) -> int:
        self._reads += 1
        if self._reads > _SLOTS_MAX:  # a made-up state can give a list any length, and prove that its items are 0
            raise InvalidArchive(f"the election's state has more than {_SLOTS_MAX} slots")
        if address not in self._storage_roots:
            account = account_from_proof(self._root, address, self._path(self._root, address))
            self._storage_roots[address] = account.storage_root
        root = self._storage_roots[address]
        return slot_from_proof(root, slot, self._path(root, slot.to_bytes(32, "big")))

    def _path(self, root: bytes, key: bytes) -> list[bytes]:
        path = patricia.prove(self._nodes.get, root, keccak256(key))
        self.used.update(path)
        return path


def prove_facts(header: Header, id_: int, nodes: Iterable[bytes]) -> tuple[Facts, bytes]:
    """Read an election from trie nodes of the state of `header`. Raises InvalidArchive, UnsupportedElection.

    Also returns the entry `storage.rlp`: an RLP list of the nodes that were needed, in ascending order.
    """
    slots = _TrieSlots(header.state_root, nodes)
    try:
        stored = storage.read_election(slots, id_)
        if stored is not None and stored.version > NEWEST:
            raise UnsupportedElection(str(UnknownRules(stored.version)))
        facts = read_facts(slots, id_, header.timestamp)
    except patricia.MissingNode:
        raise InvalidArchive(f"the election's slots are not proven by the state of block {header.number}") from None
    if facts is None:
        raise InvalidArchive(f"block {header.number} has no election {id_}")
    return facts, rlp.encode(sorted(slots.used))


def archive_name(uuid: str) -> str:
    """The name of an election's archive, as Belenios gives it."""
    return f"{uuid}.bel"


def archive_weights(roll: Mapping[bytes, int] | None, voters: Iterable[bytes], facts: Facts) -> Mapping[bytes, int]:
    """The credentials that the archive lists. Without a roll, these are the voters, once the election is closed."""
    return dict.fromkeys(voters if facts.is_closed else (), 1) if roll is None else roll


def last_events(form: BallotForm, facts: Facts, decryptions: Mapping[int, Decryption]) -> Iterator[Event]:
    """The events that follow the ballots in the archive of a closed election that is not shuffled."""
    yield Event("EndBallots")
    yield tally_event(form, facts.encrypted, facts.sums.voters, facts.sums.weight)
    for number, decryption in sorted(decryptions.items()):
        yield owned_event("PartialDecryption", number, decryption_text(form, decryption))
    if facts.sums.marks is not None:
        yield result_event(form, facts.sums.marks)
