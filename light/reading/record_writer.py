"""Writes an election's record (`light.checking.record_format`) from the chain into a file, as a stream.

The state is read only at the newest verified block, and logs are never pruned. So pruned validators can serve it all.
"""

import asyncio
import errno
import itertools
import os
import time
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import BinaryIO, NamedTuple

import orjson

from chain.block import Header
from chain.contracts.elections import board
from chain.contracts.elections.records import RECORD_HEAD_BYTES
from chain.contracts.elections.roll import unpack_entries
from chain.contracts.elections.storage import Flag
from chain.election.content import Paper
from chain.election.definition import write_definition
from chain.secret.archive import BLOCK_BYTES, Entry, Event, setup_event, write_archive, write_entry
from chain.secret.ballot import BallotForm
from chain.secret.board import Count, begin_checked
from chain.secret.packed import ciphertexts_in, packed_text
from chain.secret.trustees import TrusteeGroup, unpack_decryption
from light.checking import record_format
from light.checking.proofs import account_from_proof, slot_from_proof
from light.checking.receipt import head_document
from light.checking.record_format import Facts
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool, Validator
from light.following.rpc_client import as_list, field_of, hex_list
from light.reading.board import BoardReader
from light.reading.definitions import ProvenSlots
from light.reading.logs import Logs
from light.reading.reads import PROOF_SLOTS_MAX, ChainReader, proof_parameters
from serving.process.tasks import in_thread

PAGE_BYTES = 1 << 18  # how much is written at once
FREE_BYTES_MIN = 256 << 20  # no record takes the last of a disk: the journal may need it
SLICE_S = 0.002  # how long the writer computes before it lets other tasks run


class Snapshot(NamedTuple):
    """An election in one final block. `head` and `storage` are the record's entries that prove `facts`."""

    facts: Facts
    timestamp: int
    head: bytes
    storage: bytes


class RecordWriter:
    """Writes records. All that it writes is checked against the verified head. Its methods raise NoValidator."""

    def __init__(self, pool: Pool, follower: Follower, chain: ChainReader) -> None:
        self._pool = pool
        self._follower = follower
        self._chain = chain
        self._logs = Logs(pool, follower, chain, follower.domain)
        self._boards = BoardReader(pool, follower, chain)

    async def snapshot(self, id_: int) -> Snapshot:
        """Prove the state of an election that exists, at the verified head."""
        header = self._follower.head.header
        nodes: set[bytes] = set()

        async def prove(contract: bytes, slots: Sequence[int]) -> list[int]:
            parts = (slots[at : at + PROOF_SLOTS_MAX] for at in range(0, len(slots), PROOF_SLOTS_MAX))
            return [value for part in parts for value in await self._prove(header, contract, part, nodes)]

        head = await self._logs.head(id_, header.number)
        await ProvenSlots(prove).read(lambda slots: record_format.read_facts(slots, id_, header.timestamp))
        facts, storage = await in_thread(record_format.prove_facts, header, id_, nodes)
        return Snapshot(facts, header.timestamp, orjson.dumps(head_document(head)), storage)

    async def _prove(self, header: Header, contract: bytes, slots: Sequence[int], nodes: set[bytes]) -> list[int]:
        """The proven values of slots. The nodes of their proofs are added to `nodes`."""

        async def ask(validator: Validator) -> list[int]:
            response = await self._pool.call(
                validator, "eth_getProof", proof_parameters(contract, slots, header.number)
            )
            proofs = [
                hex_list(field_of(response, "accountProof")),
                *(
                    hex_list(field_of(slot, "proof"))
                    for slot in as_list(field_of(response, "storageProof"), len(slots))
                ),
            ]
            root = account_from_proof(header.state_root, contract, proofs[0]).storage_root
            values = [slot_from_proof(root, *proven) for proven in zip(slots, proofs[1:], strict=True)]
            nodes.update(*proofs)
            return values

        return await self._pool.first_proof("the election's state", ask)

    async def write(self, snapshot: Snapshot, file: BinaryIO) -> None:
        """Write the record into an empty file that is open for reading and writing. Raises OSError, too."""
        facts = snapshot.facts
        id_ = snapshot.facts.stored.id
        election = await self._chain.election(id_)
        if election is None:
            raise NoValidator(f"the block that created election {id_} has not arrived yet")
        roll = (await self._chain.voters(id_, facts.roll)).packed(facts.roll.entries)
        # The election was read later than the snapshot, so it may have a key and decryptions that the snapshot lacks.
        known = (await self._chain.decryptions(election)).packed if facts.decryptions else {}
        decryptions = {number: known[number] for number, _ in facts.decryptions}
        out = _Tar(file, snapshot.timestamp)
        await out.add(record_format.FIRST_NAME, record_format.FORMAT)
        await out.add(record_format.HEAD, snapshot.head)
        await out.add(record_format.STORAGE, snapshot.storage)
        await out.add(record_format.DEFINITION, write_definition(election.definition))
        await out.add(record_format.ROLL, roll)
        begin = await out.begin()
        voters = await self._copy_ballots(facts, out)
        await out.finish(record_format.BALLOTS, begin)
        form = None if facts.key is None else election.paper.form
        ballots = partial(_read_contents, file, begin, facts.log_size, election.paper.signed_bytes)
        if facts.stored.is_shuffled:
            last = await self._copy_board(form, facts, ballots(), out)
        else:
            await out.add(record_format.DECRYPTIONS, b"".join(decryptions.values()))
            parts = {
                number: unpack_decryption(packed, len(facts.encrypted))[0] for number, packed in decryptions.items()
            }
            last = () if form is None else record_format.last_events(form, facts, parts)
        if form is not None:
            _, trustees = await self._chain.trustees(facts.stored.ceremony)
            setup = await in_thread(_setup, election.paper, trustees, roll, voters, facts)
            cast = (Event("Ballot", (packed_text(form, packed),)) for packed in ballots())
            events = itertools.chain([setup], cast, last) if facts.is_closed else [setup]
            begin = await out.begin()
            await out.write_all(write_archive(facts.stored.closes_at, events))
            await out.finish(record_format.archive_name(form.uuid), begin)
        await out.write(record_format.END)

    async def _copy_board(
        self, form: BallotForm | None, facts: Facts, ballots: Iterable[bytes], out: "_Tar"
    ) -> Iterable[Event]:
        """Copy the board of a shuffled election, if it is counted. Returns the archive's events after the ballots."""
        found = None
        if form is not None and facts.trustees is not None and facts.is_closed:
            found = await self._boards.follow(await in_thread(_begin, form, facts.trustees, ballots), facts)
        uploads, contents = ((), ()) if found is None else (found.uploads, found.contents.values())
        await out.add(record_format.BOARD, b"".join(board.ENTRY.pack(*upload) for upload in uploads))
        await out.add(record_format.UPLOADS, b"".join(contents))
        return () if found is None else await in_thread(list, found.events())

    async def _copy_ballots(self, facts: Facts, out: "_Tar") -> set[bytes]:
        """Copy the log's records. Returns the voters, if the archive needs them."""
        needs_voters = facts.stored.is_secret and Flag.ROLL not in facts.stored.flags
        voters = set[bytes]()
        async for records in self._logs.records(facts.stored.id, facts.log_size, facts.log_root):
            voters.update(record[:32] for record in records if needs_voters)
            await out.write(b"".join(records))
        return voters


def _setup(paper: Paper, trustees: str, roll: bytes, voters: Iterable[bytes], facts: Facts) -> Event:
    listed = {key: weight for key, weight in dict(unpack_entries(roll)).items() if weight}
    weights = record_format.archive_weights(listed if paper.definition.roll else None, voters, facts)
    return setup_event(paper.text, trustees, weights)


def _begin(form: BallotForm, trustees: TrusteeGroup, ballots: Iterable[bytes]) -> Count:
    """The count before any upload. The ballots' proofs are left to the record's reader."""
    return begin_checked(
        form, trustees, list({ballot[:32]: ciphertexts_in(form, ballot) for ballot in ballots}.values())
    )


def _read_contents(file: BinaryIO, begin: int, count: int, size: int) -> Iterator[bytes]:
    """Yield the contents of `count` secret ballots of `size` bytes, which were just written from `begin` on."""
    for number in range(count):
        yield os.pread(file.fileno(), size, begin + number * (RECORD_HEAD_BYTES + size) + RECORD_HEAD_BYTES)


class _Tar:
    """Writes a tar file without blocking the event loop. `size` is where the next bytes go."""

    def __init__(self, file: BinaryIO, timestamp: int) -> None:
        self._file = file
        self._timestamp = timestamp
        self.size = 0

    async def add(self, name: str, data: bytes) -> None:
        await self.write(write_entry(name, data, self._timestamp))

    async def begin(self) -> int:
        """Leave room for the header of an entry whose size is not known yet. Returns where its content begins."""
        await self.write(bytes(BLOCK_BYTES))
        return self.size

    async def finish(self, name: str, begin: int) -> None:
        entry = Entry(name, self.size - begin, self._timestamp)
        await in_thread(self._put, entry.header, begin - BLOCK_BYTES)
        await self.write(entry.padding)

    async def write(self, data: bytes) -> None:
        await in_thread(self._put, data, self.size)
        self.size += len(data)

    async def write_all(self, parts: Iterator[bytes]) -> None:
        """Write what a generator computes. It runs here in short slices: a thread would fight for the GIL."""
        page = bytearray()
        pause_s = time.monotonic() + SLICE_S
        for part in parts:
            page += part
            if len(page) >= PAGE_BYTES:
                await self.write(bytes(page))
                page.clear()
            elif time.monotonic() < pause_s:
                continue
            await asyncio.sleep(0)
            pause_s = time.monotonic() + SLICE_S
        await self.write(bytes(page))

    def _put(self, data: bytes, at: int) -> None:
        disk = os.fstatvfs(self._file.fileno())
        if disk.f_bavail * disk.f_frsize < FREE_BYTES_MIN:
            raise OSError(errno.ENOSPC, f"the disk has less than {FREE_BYTES_MIN >> 20} MiB left")
        self._file.seek(at)
        self._file.write(data)
        self._file.flush()
