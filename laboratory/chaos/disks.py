"""Reads a stopped validator's database, and checks that its indexes and logs match its blocks.

`history.py` uses the contents for its own checks.
"""

from collections import Counter
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

from chain.block import Block, Header
from chain.contracts.elections import records
from chain.contracts.elections.storage import read_election, read_log, read_sums
from chain.domain import Domain
from chain.election.content import KIND_OPEN
from chain.errors import LedgerError, PeerError
from chain.finality import verify_certificate
from chain.genesis import Genesis, domain_of
from chain.receipt import TransactionReceipt
from chain.state import State
from laboratory.history import DiskContents, LoggedAnchor, LoggedBallot
from light.reading.contents import read_anchored, read_cast
from merkle import log
from node.storage.leveldb import DatabaseError, LevelDB
from node.storage.recordindex import RecordIndex
from node.storage.store import Store

_PROBLEMS_MAX = 20


@dataclass(slots=True)
class _DiskScan:
    """Collects the findings during one pass over the chain."""

    store: Store
    domain: Domain
    election: int
    hashes: list[bytes] = field(default_factory=list)
    ballots: list[LoggedBallot] = field(default_factory=list)
    anchors: list[LoggedAnchor] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    def add_problem(self, text: str) -> None:
        if len(self.problems) < _PROBLEMS_MAX:
            self.problems.append(text)


def read_disk(name: str, folder: Path, genesis: Genesis, election: int) -> DiskContents:
    """Read the chain and one election's ballots from the LevelDB `folder`. The validator `name` must be stopped.

    This checks every certificate, every link from block to block, and the log's root. In the result, `problems` lists
    the errors found.
    """
    try:
        database = LevelDB(folder)
    except DatabaseError as error:
        return DiskContents(name, (), (), (), (str(error),))
    try:
        return _read(name, _DiskScan(Store(database), domain_of(genesis), election))
    except (LedgerError, PeerError) as error:
        return DiskContents(name, (), (), (), (f"the chain cannot be read: {error}",))
    finally:
        database.close()


def count_record_ids(folder: Path, election: int) -> Counter[bytes]:
    """How often the blocks in a LevelDB folder accept each record id of an election. It suits very many ballots.

    It checks nothing: `read_disk` reports what cannot be read.
    """
    counts: Counter[bytes] = Counter()
    with suppress(DatabaseError, LedgerError, PeerError), closing(LevelDB(folder)) as database:
        store = Store(database)
        for height in range(store.head_height() + 1):
            if (block := store.block(height)) is None:
                break
            for transaction, receipt in zip(block.transactions, store.receipts(height) or (), strict=False):
                cast = read_cast(transaction, receipt, block.header.timestamp)
                if cast is not None and cast.election == election:
                    counts.update(ballot.record_id for _, ballot in cast.accepted())
    return counts


def _read(name: str, scan: _DiskScan) -> DiskContents:
    store = scan.store
    parent: Header | None = None
    for height in range(store.head_height() + 1):
        block = store.block(height)
        receipts = store.receipts(height)
        if block is None or receipts is None:
            scan.add_problem(f"block {height} is missing below the head")
            break
        _check_block(scan, block, parent)
        _collect_ballots(scan, block, receipts)
        anchored = (one for receipt in receipts if receipt.event_logs for one in read_anchored(receipt))
        scan.anchors.extend(LoggedAnchor(one.batch_id, one.merkle_root) for one in anchored)
        scan.hashes.append(block.hash)
        parent = block.header
    counts = _check_log(scan, parent) if parent is not None else ()
    found = tuple(scan.hashes), tuple(scan.ballots), counts, tuple(scan.problems), tuple(scan.anchors)
    return DiskContents(name, *found)


def _check_block(scan: _DiskScan, block: Block, parent: Header | None) -> None:
    """Check a block's indexes, its certificate, and its link to its parent."""
    height = block.number
    store = scan.store
    if store.height_of(block.hash) != height:
        scan.add_problem(f"block {height} is not found by its hash")
    if parent is None:
        if block.hash != scan.domain.genesis_hash:
            scan.add_problem("block 0 is another network's")
        return
    if block.header.parent_hash != parent.hash or height != parent.number + 1:
        scan.add_problem(f"block {height} does not follow block {parent.number}")
    certificate = store.certificate(height)
    if certificate is None:
        scan.add_problem(f"block {height} has no certificate")
        return
    try:
        verify_certificate(certificate, block.header, store.validators(height), scan.domain)
    except PeerError as error:
        scan.add_problem(f"block {height}: {error}")


def _collect_ballots(scan: _DiskScan, block: Block, receipts: tuple[TransactionReceipt, ...]) -> None:
    """Collect a block's accepted ballots from its calldata and events. `_check_log` compares them with the log."""
    for index, (transaction, receipt) in enumerate(zip(block.transactions, receipts, strict=True)):
        if scan.store.locate(transaction.hash) != (block.number, index):
            scan.add_problem(f"transaction 0x{transaction.hash.hex()} of block {block.number} is not found by its hash")
        try:
            cast = read_cast(transaction, receipt, block.header.timestamp)
        except LedgerError as error:
            scan.add_problem(f"block {block.number}: {error}")
            continue
        if cast is None or cast.election != scan.election:
            continue
        if cast.first_index != len(scan.ballots):
            scan.add_problem(f"block {block.number}: ballot index {cast.first_index}, expected {len(scan.ballots)}")
        for _, ballot in cast.accepted():
            place = block.number, transaction.hash
            scan.ballots.append(
                LoggedBallot(ballot.nullifier, ballot.record_id, ballot.content, *place, ballot.cast_at)
            )


def _check_log(scan: _DiskScan, head: Header) -> tuple[int, ...]:
    """Compare the election's log with the ballots found in the blocks. Return the contract's tally."""
    ids = RecordIndex(scan.store.database)
    for _ in ids.rebuild_filters():  # load the whole index first: this detects corruption and speeds up lookups
        pass
    state = State(ids, head.state_root)
    election = read_election(state, scan.election)
    if election is None:
        scan.add_problem(f"there is no election {scan.election}")
        return ()
    size, root = read_log(state, election.id)
    if size != len(scan.ballots):
        scan.add_problem(f"the log has {size} ballots, the blocks have {len(scan.ballots)}")
    last = {ballot.nullifier: index for index, ballot in enumerate(scan.ballots)}
    leaves = []
    for index, ballot in enumerate(scan.ballots):
        record = records.Record(ballot.nullifier, ballot.record_id, ballot.cast_at, KIND_OPEN, ballot.content)
        stored = records.ballot_by_record_id(state, election, ballot.record_id)
        if stored != (index, *record, ballot.block_number):
            scan.add_problem(f"ballot {index} differs between the log and block {ballot.block_number}")
        if last[ballot.nullifier] == index and records.ballot_by_nullifier(state, election, ballot.nullifier) != stored:
            scan.add_problem(f"ballot {index} is its voter's last, but the contract finds another one for this voter")
        leaves.append(log.leaf_hash(records.leaf(scan.domain, election.id, records.pack_record(*record))))
    if leaves and log.root(leaves) != root:
        scan.add_problem("the log's root does not match its ballots")
    return read_sums(state, election).marks or ()
