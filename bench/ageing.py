"""Makes a stopped network years older within minutes: appends real blocks, sealed with its validators' keys."""

import contextlib
import os
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.contracts.elections.records import pack_record
from chain.contracts.elections.storage import ABI
from chain.election.content import KIND_OPEN, KIND_SECRET
from chain.election.definition import Definition, uuid_of, write_definition
from chain.election.question import Option, Question
from chain.errors import CommandError
from chain.finality import Certificate, proposer, quorum, seal_digest
from chain.secret.packed import encrypt_and_pack
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from cluster.creation import KEY_FILES
from laboratory.bench.testbed import Testbed
from light.checking.records import cast_batch
from node.rpc.methods.common.dev_accounts import MNEMONIC, derive
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from serving.disk.keyfiles import load_key, random_scalar
from serving.settings import load_genesis

QUESTION = Question("Benchmark", (Option("yes"), Option("no")))
SECRET_EVERY = 10  # every tenth election is secret, and stays open
CALLS_A_BLOCK = 10
BALLOTS_A_CALL = 500
GAS = 20_000_000
OPEN_S = 86_400
PROGRESS_EVERY = 1_000
(REGISTRAR,) = derive(MNEMONIC, 1)


@dataclass(slots=True)
class AddedBlocks:
    """The ids of the elections that were added, each with one ballot, and the disk that an empty block takes."""

    elections: list[int] = field(default_factory=list)
    secret: list[int] = field(default_factory=list)
    empty_block_bytes: float = 0.0


class _Sealer:
    """Appends blocks to one database, as a quorum of validators would."""

    def __init__(self, database: LevelDB, ledger: Ledger, keys: Sequence[SigningKey]) -> None:
        self._database = database
        self.ledger = ledger
        self._keys = keys[: quorum(len(keys))]

    def append(self, calls: Sequence[bytes] = ()) -> None:
        """Append a block with these calls of the Elections contract. Raises CommandError if one fails."""
        ledger = self.ledger
        nonce = ledger.state().nonce(REGISTRAR.address) if calls else 0
        transactions = [signed_call(ledger.domain.chain_id, nonce + at, data) for at, data in enumerate(calls)]
        height = ledger.head.number + 1
        miner = proposer(ledger.next_validators, height, 0)
        executed = ledger.build(transactions, miner=miner, timestamp=int(time.time())).executed
        if sum(receipt.succeeded for receipt in executed.receipts) != len(calls):
            raise CommandError(f"a call in block {height} has failed")
        digest = seal_digest(ledger.domain, height, 0, executed.block.hash)
        certificate = Certificate(height, 0, executed.block.hash, tuple(key.sign(digest) for key in self._keys))
        self._database.write(ledger.prepare_writes(executed, certificate), synced=False)
        ledger.advance(executed)

    def create(self, ids: Sequence[int]) -> None:
        """Append one block that creates these elections, and one with a ballot for each."""
        self.append([ABI.encode_call("create", id_, write_definition(self._definition(id_))) for id_ in ids])
        self.append([cast_batch(id_, [self._ballot(id_)]) for id_ in ids])

    def _definition(self, id_: int) -> Definition:
        is_secret = id_ % SECRET_EVERY == 0
        return Definition(
            uuid_of(self.ledger.domain, id_),
            f"Election {id_}",
            (QUESTION,),
            kinds="secret" if is_secret else "open",
            ballots_min=int(is_secret),
            closes_at=int(time.time()) + OPEN_S,
            delivery_grace_s=0,
            registrars=(REGISTRAR.address,),
        )

    def _ballot(self, id_: int) -> bytes:
        state = self.ledger.state()
        marks = QUESTION.marks_of([0])
        form = storage.read_paper(state, storage.require_election(state, id_)).form
        if form is None:
            return pack_record(os.urandom(32), os.urandom(32), 0, KIND_OPEN, marks)
        packed = encrypt_and_pack(form, random_scalar(), marks, random_scalar)
        return pack_record(packed[:32], os.urandom(32), 0, KIND_SECRET, packed)


def signed_call(chain_id: int, nonce: int, data: bytes) -> Transaction:
    """A call of the Elections contract by the registrar of all added elections."""
    return sign_transaction(REGISTRAR, chain_id=chain_id, nonce=nonce, to=ELECTIONS, gas_limit=GAS, data=data)


def add_blocks(bed: Testbed, ids: range, blocks: int, on_progress: Callable[[str], None]) -> AddedBlocks:
    """Add elections with these ids, and then empty blocks, until at least `blocks` were added.

    All validators must be stopped, and the trustees must have a key. Afterwards, all have the same chain.
    """
    with _appending(bed) as (sealer, database):
        last = sealer.ledger.head.number + blocks
        for group in _groups(ids):
            sealer.create(group)
            on_progress(f"election {group[-1] - ids.start + 1:,} of {len(ids):,}")
        empty = max(last - sealer.ledger.head.number, 1)
        before = database.compact()
        for number in range(empty):
            sealer.append()
            if number % PROGRESS_EVERY == 0:
                on_progress(f"empty block {number:,} of {empty:,}")
        grown = database.compact() - before
    return AddedBlocks(list(ids), [id_ for id_ in ids if id_ % SECRET_EVERY == 0], grown / empty)


def add_ballots(bed: Testbed, id_: int, count: int) -> None:
    """Add an election with `count` open ballots, of as many voters. It stays open, and REGISTRAR is its registrar.

    All validators must be stopped. Afterwards, all have the same chain.
    """
    marks = [QUESTION.marks_of([choice]) for choice in (0, 0, 1)]
    with _appending(bed) as (sealer, _):
        for _step in sealer.ledger.rebuild_index_filters():  # without filters, each new id costs milliseconds
            pass
        uuid = uuid_of(sealer.ledger.domain, id_)
        definition = Definition(uuid, f"Election {id_}", (QUESTION,), registrars=(REGISTRAR.address,))
        sealer.append([ABI.encode_call("create", id_, write_definition(definition))])
        ballots = (pack_record(os.urandom(32), os.urandom(32), 0, KIND_OPEN, marks[at % 3]) for at in range(count))
        for calls in _groups(range(0, count, BALLOTS_A_CALL)):
            sealer.append([cast_batch(id_, list(islice(ballots, BALLOTS_A_CALL))) for _ in calls])


@contextlib.contextmanager
def _appending(bed: Testbed) -> Iterator[tuple[_Sealer, LevelDB]]:
    """Open the longest chain of the stopped validators. After the `with` block, copy it to the others."""
    network, table = bed.own
    folders = sorted((table.folder(process) for process in network.of_kind("validator")), key=_height, reverse=True)
    keys = [load_key(folder / KEY_FILES["validator"], None) for folder in folders]
    with contextlib.closing(LevelDB(folders[0] / "chain")) as database:
        yield _Sealer(database, Ledger(database, load_genesis(folders[0] / "genesis.json")), keys), database
    for folder in folders[1:]:
        shutil.rmtree(folder / "chain")
        shutil.copytree(folders[0] / "chain", folder / "chain")


def _height(folder: Path) -> int:
    with contextlib.closing(LevelDB(folder / "chain")) as database:
        return Ledger(database, load_genesis(folder / "genesis.json")).head.number


def _groups(ids: range) -> Iterator[list[int]]:
    rest = iter(ids)
    while group := list(islice(rest, CALLS_A_BLOCK)):
        yield group
