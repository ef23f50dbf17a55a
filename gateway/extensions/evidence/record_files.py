"""Keeps elections' records (`light.checking.record_format`) as files in the gateway's data folder, within a set size.

Anybody may ask for a record, and a large one takes hundreds of megabytes. So the work is bounded. A record is written
only if its election has changed, and all who wait for it share it. Records are written one at a time, with a rest after
each that is as long as the writing took. Small ones have a lane of their own, so that they never wait for a large one.
"""

import asyncio
import contextlib
import os
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from hashlib import file_digest, sha256
from pathlib import Path

from chain.contracts.elections.roll import ENTRY
from chain.contracts.elections.storage import Election
from chain.election.state import ElectionState
from chain.secret.archive import BLOCK_BYTES, read_entry
from light.checking.record_format import END, FORMAT
from light.reading.definitions import ProvenElection, ProvenTally
from light.reading.record_writer import RecordWriter, Snapshot
from serving.admission.fairness import Allowance
from serving.admission.reads import leave_slot, take_slot
from serving.disk.files import sync_file
from serving.process.tasks import cancel_and_wait, in_thread, mark_retrieved

SMALL_BYTES_MAX = 4 << 20  # of the ballots and the roll of a record in the lane for small ones
PART_BYTES = 1 << 18
_FILE_BYTES_MIN = 1 << 14  # what a file counts at least, so that the number of files is bounded, too
_SHUFFLED_ANSWER_BYTES = 4_096  # verifying the board takes as long, for each answer, as writing so much
_VOTER_BYTES = 500  # of memory, while Belenios' list of credentials is made
_ENDING = ".record"
_UNFINISHED = ".partial"


@dataclass(slots=True, eq=False)
class RecordFile:
    """A record on the disk, named ELECTION-VERSION-CONTENT.record: three hashes in hex.

    `archive` is the range of its bytes that is Belenios' archive; empty if it has none. `modified_ns` is the time at
    which the file was last changed, as of the check of its hash.
    """

    path: Path
    size: int
    archive: range
    modified_ns: int
    readers: int = 0

    @property
    def election(self) -> str:
        return self.path.stem.split("-")[0]

    @property
    def version(self) -> str:
        """Names the election's state. It is the same at all gateways, and so are the archive's bytes."""
        return self.path.stem.split("-")[1]

    @property
    def content(self) -> str:
        """The hash of the record's bytes, which also depend on the block that proves the state."""
        return self.path.stem.split("-")[2]

    def is_intact(self) -> bool:
        """Whether the file is still there, and has not been changed since its hash was checked."""
        try:
            status = self.path.stat()
        except FileNotFoundError:
            return False
        return (status.st_size, status.st_mtime_ns) == (self.size, self.modified_ns)

    async def send(self, wanted: range, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write these bytes of the file. Raises OSError if it is damaged or evicted: slow readers cannot fill the disk.

        Each part is a lookup of its own, so that many downloads at once take turns. Also raises as `take_slot`.
        """
        for at in wanted[::PART_BYTES]:
            await take_slot()
            part = await in_thread(self._read, at, min(PART_BYTES, wanted.stop - at))
            leave_slot()
            await write(part)
            del part  # or each of thousands of downloads would hold one while it queues

    def _read(self, at: int, size: int) -> bytes:
        with self.path.open("rb", buffering=0) as file:
            part = os.pread(file.fileno(), size, at)
        if not self.is_intact():
            raise OSError(f"{self.path} was changed during a download")
        return part


class RecordFiles:
    """The records in a folder. They take at most `bytes_max` bytes; the newest always stays, even if it is larger.

    Besides, each of the two lanes may be writing one. The folder can be emptied at any time.
    """

    def __init__(self, folder: Path, bytes_max: int, writer: RecordWriter, memory: Allowance) -> None:
        """Writing a large record borrows its bytes from `memory`."""
        self._memory = memory
        self._folder = folder
        self._bytes_max = bytes_max
        self._writer = writer
        self._files: dict[str, RecordFile] = {}  # by version; the one that was used longest ago comes first
        self._tasks: set[asyncio.Task[RecordFile]] = set()
        self._waiting: dict[int, asyncio.Task[RecordFile]] = {}  # those that have not read their election yet
        self._lanes = (asyncio.Lock(), asyncio.Lock())
        self._rest_until_s = [0.0, 0.0]
        self._loading = asyncio.Lock()
        self._is_loaded = False

    async def stop(self) -> None:
        await cancel_and_wait(*self._tasks)

    @contextlib.asynccontextmanager
    async def reading(self, election: ProvenElection, tally: ProvenTally) -> AsyncIterator[RecordFile]:
        """A record that shows the election as it was just read, or later. Raises NoValidator or OSError."""
        await self._load()
        files = self._files
        file = await self._find(_version(election.stored, tally.state, tally.roll.hash, tally.log_size))
        if file is None:
            size = tally.log_size * (election.paper.signed_bytes or 128) + tally.roll.entries * 128
            size += tally.sums.voters * election.stored.shuffled * _SHUFFLED_ANSWER_BYTES
            voters = max(tally.roll.entries, tally.sums.voters) if election.stored.is_secret else 0
            needed = min(voters * _VOTER_BYTES + tally.roll.entries * 2 * ENTRY.size, self._memory.total)
            file = await asyncio.shield(self._queue(election.id, size > SMALL_BYTES_MAX, needed))
        if file.version in files:
            files[file.version] = files.pop(file.version)
        file.readers += 1
        try:
            yield file
        finally:
            file.readers -= 1

    def _queue(self, id_: int, is_large: bool, memory_bytes: int) -> asyncio.Task[RecordFile]:
        """The task that will write an election's record next. It has not read the election's state yet."""
        if id_ not in self._waiting:
            task = self._waiting[id_] = asyncio.create_task(self._take_turn(id_, is_large, memory_bytes))
            self._tasks.add(task)
            task.add_done_callback(self._forget)
        return self._waiting[id_]

    def _forget(self, task: asyncio.Task[RecordFile]) -> None:
        self._tasks.discard(task)
        mark_retrieved(task)

    async def _take_turn(self, id_: int, lane: bool, memory_bytes: int) -> RecordFile:
        memory = self._memory.borrow(memory_bytes, None) if lane and memory_bytes else contextlib.nullcontext()
        async with self._lanes[lane], memory:
            await asyncio.sleep(self._rest_until_s[lane] - time.monotonic())
            del self._waiting[id_]
            began_s = time.monotonic()
            try:
                snapshot = await self._writer.snapshot(id_)
                facts = snapshot.facts
                version = _version(facts.stored, facts.state, facts.roll.hash, facts.log_size)
                return await self._find(version) or await self._write(snapshot, version)
            finally:
                self._rest_until_s[lane] = time.monotonic() + (time.monotonic() - began_s)

    async def _find(self, version: str) -> RecordFile | None:
        """The file of a version, unless it is missing or damaged. Writing the version again replaces such a file."""
        found = self._files.get(version)
        return found if found is not None and await in_thread(found.is_intact) else None

    async def _write(self, snapshot: Snapshot, version: str) -> RecordFile:
        election = snapshot.facts.stored.definition_hash[:16].hex()
        await in_thread(self._folder.mkdir, parents=True, exist_ok=True)
        descriptor, unfinished = await in_thread(tempfile.mkstemp, _UNFINISHED, dir=self._folder)
        try:
            with os.fdopen(descriptor, "w+b") as out:
                await self._writer.write(snapshot, out)
                await in_thread(sync_file, descriptor)
            content = await in_thread(_content_hash, Path(unfinished))
            path = self._folder / f"{election}-{version}-{content}{_ENDING}"
            await in_thread(os.replace, unfinished, path)
        except OSError:
            await self._evict(None, 0)  # the disk may be full of records, so make room for the next attempt
            raise
        finally:
            await in_thread(Path(unfinished).unlink, missing_ok=True)
        file = await in_thread(_examine, path)
        await self._evict(file, self._bytes_max)
        return file

    async def _evict(self, newest: RecordFile | None, bytes_max: int) -> None:
        """Add `newest`. Delete its older versions that nobody reads, and then what was used longest ago."""
        files = self._files
        room = bytes_max - (max(newest.size, _FILE_BYTES_MIN) if newest else 0)
        gone = []
        for file in sorted(files.values(), key=lambda file: file.readers > 0)[::-1]:  # the most wanted comes first
            is_outdated = newest and file.election == newest.election and not file.readers
            if not is_outdated and not (newest and file.version == newest.version):
                room -= max(file.size, _FILE_BYTES_MIN)
                if room >= 0:
                    continue
            gone.append(files.pop(file.version).path)
        if newest is not None:
            files[newest.version] = newest
        for path in gone:
            if newest is None or path != newest.path:
                await in_thread(path.unlink, missing_ok=True)

    async def _load(self) -> None:
        """At the first call, take over the records that an earlier process left in the folder."""
        async with self._loading:
            if not self._is_loaded:
                await in_thread(self._scan)
                await self._evict(None, self._bytes_max)

    def _scan(self) -> None:
        """Check the files' hashes. The result is kept even if the caller has hung up, so that this is done once."""
        files: dict[str, RecordFile] = {}
        for path in sorted(self._folder.glob("*" + _ENDING), key=lambda path: path.stat().st_mtime):
            if path.stem.count("-") != 2:
                continue
            is_damaged = not path.stem.endswith(_content_hash(path))
            if is_damaged or files.setdefault((file := _examine(path)).version, file) is not file:
                path.unlink()
        for path in self._folder.glob("*" + _UNFINISHED):
            path.unlink()
        self._files = files
        self._is_loaded = True


def _version(stored: Election, state: ElectionState, roll_hash: bytes, log_size: int) -> str:
    """A hash of all that can differ between two states of an election. The sums follow from the log."""
    changing = (int(stored.flags), stored.closes_at, stored.ceremony, stored.decrypted, int(state), log_size)
    return sha256(FORMAT + stored.definition_hash + roll_hash + repr(changing).encode()).hexdigest()[:32]


def _content_hash(path: Path) -> str:
    with path.open("rb") as file:
        return file_digest(file, sha256).hexdigest()[:32]


def _examine(path: Path) -> RecordFile:
    """Find the archive in a record, by its headers."""
    status = path.stat()
    at = 0
    archive = range(0)
    with path.open("rb", buffering=0) as file:
        while at != status.st_size - len(END):
            entry = read_entry(os.pread(file.fileno(), BLOCK_BYTES, at))
            if entry.name.endswith(".bel"):
                archive = range(at + BLOCK_BYTES, at + BLOCK_BYTES + entry.size)
            at += BLOCK_BYTES + entry.size + len(entry.padding)
    return RecordFile(path, status.st_size, archive, status.st_mtime_ns)
