"""A simulated disk. Synced data survive a crash. An interrupted write may be complete, torn or missing.

After a process ends, the next one still reads unsynced data from the system's memory. A power loss removes them.
"""

from collections.abc import Callable, Iterator, Mapping
from random import Random
from typing import TypeAlias

from laboratory.sim.scheduler import Scheduler
from laboratory.sim.tasks import Resume, Suspension
from node.consensus.guard import GuardState

GUARD_COMPACT_BYTES = 6_000  # small, so that the sign guard is compacted even in short runs
GARBAGE = bytes(range(7, 71))


class DiskFailed(OSError):
    """A write or a sync failed; the process must end, since it cannot know what the disk holds."""


class SimDatabase:
    """The store's `Database` in memory. Every write is a synced batch, and is stored completely or not at all."""

    def __init__(self, image: Mapping[bytes, bytes] = {}) -> None:
        self._tables: dict[int, dict[bytes, bytes]] = {}
        self.write(image)

    def get(self, key: bytes) -> bytes | None:
        table = self._tables.get(key[0])
        return None if table is None else table.get(key)

    def write(self, puts: Mapping[bytes, bytes]) -> None:
        for key, value in puts.items():
            self._tables.setdefault(key[0], {})[key] = value

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        tables = [self._tables.get(prefix, {}) for prefix in range(start[0], stop[0] + 1)]
        keys = sorted((key for table in tables for key in table if start <= key < stop), reverse=reverse)
        return iter([(key, self._tables[key[0]][key]) for key in keys])

    def image(self) -> dict[bytes, bytes]:
        """All keys and their values."""
        return {key: value for table in self._tables.values() for key, value in table.items()}

    @property
    def head_height(self) -> int:
        """The height of the block that the last synced batch made final."""
        return int.from_bytes(self.get(b"mhead") or b"", "big")


class MachineStorage:
    """A machine's disk, which outlives its processes. `guard` is None if there is no guard file.

    `guard` is the file as processes read it; only the first `synced_bytes` are certain to survive a power loss.
    """

    def __init__(self, database: SimDatabase, guard: bytes | None) -> None:
        self.database = database
        self.guard = guard
        self.synced_bytes = len(guard or b"")
        self.guard_files = 0  # the number of times that the sign guard file has been replaced
        self.is_full = False
        self.fails_next = False  # if True, the next sync fails after a partial write

    @property
    def durable_guard(self) -> bytes:
        """The part of the sign guard file that is certain to survive a power loss."""
        return (self.guard or b"")[: self.synced_bytes]

    def replace_guard(self, guard: bytes | None) -> None:
        """Replace the guard file by another one, and sync it."""
        self.guard = guard
        self.guard_files += 1
        self.sync()

    def sync(self) -> None:
        """Mark the whole guard file as synced."""
        self.synced_bytes = len(self.guard or b"")

    def lose_power(self, random: Random) -> None:
        """Simulate a power loss, which destroys some or all of the unsynced bytes in the sign guard file.

        The file is either truncated or left with a gap of zeros, because a disk writes sectors in any order.
        """
        if self.guard is not None and len(self.guard) > self.synced_bytes:
            start, end = sorted(random.randint(self.synced_bytes, len(self.guard)) for _ in range(2))
            start = random.choice((self.synced_bytes, start))
            self.guard = self.guard[:start] + random.choice((b"", bytes(end - start) + self.guard[end:]))
            self.sync()


# (guard record, database writes). An operation has only one of the two; the other is empty.
Operation: TypeAlias = tuple[bytes, Mapping[bytes, bytes]]


class SimDisk:
    """The runtime's `DurableDisk` for one process. It runs one operation at a time, and each takes a while.

    `on_operation` is called before each operation; if it returns True, the process dies during the operation.
    """

    def __init__(
        self,
        storage: MachineStorage,
        scheduler: Scheduler,
        random: Random,
        *,
        sync_us: Callable[[], int],
        on_operation: Callable[[], bool],
        die: Callable[[], None],
        guard_state: Callable[[], GuardState | None],
    ) -> None:
        self.storage = storage
        self._scheduler = scheduler
        self._random = random
        self._sync_us = sync_us
        self._on_operation = on_operation
        self._die = die
        self._guard_state = guard_state
        self._running: Operation | None = None

    async def append_guard(self, record: bytes) -> None:
        await Suspension(lambda resume: self._begin((record, {}), resume))

    async def commit(self, writes: dict[bytes, bytes]) -> None:
        await Suspension(lambda resume: self._begin((b"", writes), resume))

    def crash(self) -> None:
        """End the process: the data that it was writing are complete, torn or missing."""
        if self._running is not None:
            self._write_partly(self._running)
            self._running = None

    def _begin(self, operation: Operation, resume: Resume) -> None:
        assert self._running is None, "the runtime writes one thing at a time"
        self._running = operation
        if self._on_operation():
            self._scheduler.after(0, self._die)
        elif self.storage.is_full or self.storage.fails_next:
            self._scheduler.after(self._sync_us(), lambda: self._fail(operation, resume))
        else:
            self._scheduler.after(self._sync_us(), lambda: self._finish(operation, resume))

    def _fail(self, operation: Operation, resume: Resume) -> None:
        if not (self.storage.is_full or self.storage.fails_next):  # the fault has ended meanwhile
            self._finish(operation, resume)
        elif self._running is operation:
            self.storage.fails_next = False
            self.crash()
            resume(DiskFailed("no space left on device" if self.storage.is_full else "input/output error"))

    def _finish(self, operation: Operation, resume: Resume) -> None:
        if self._running is not operation:
            return
        self._running = None
        record, writes = operation
        self.storage.database.write(writes)
        if record:
            self.storage.guard = (self.storage.guard or b"") + record
            self.storage.sync()
            self._compact()
        resume(None)

    def _compact(self) -> None:
        state = self._guard_state()
        if state is not None and len(self.storage.guard or b"") > GUARD_COMPACT_BYTES:
            self.storage.replace_guard(state.snapshot_records())

    def _write_partly(self, operation: Operation) -> None:
        record, writes = operation
        kept = self._random.choice((0.0, self._random.random(), 1.0))
        if writes:
            if kept > 0.5:
                self.storage.database.write(writes)
            return
        torn = record[: int(kept * len(record))]
        if kept < 1.0:  # the file may grow before its data are written
            rest = len(record) - len(torn)
            torn += self._random.choice((b"", bytes(rest), GARBAGE[:rest]))
        self.storage.guard = (self.storage.guard or b"") + torn
