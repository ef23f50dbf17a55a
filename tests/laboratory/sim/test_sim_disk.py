"""Tests the simulated disk: its database behaves like LevelDB, and the guard survives its power losses."""

import shutil
import tempfile
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from laboratory.sim.disk import MachineStorage, Operation, SimDatabase, SimDisk
from laboratory.sim.faults import generate_plan
from laboratory.sim.tasks import Resume
from laboratory.sim.world import World
from node.consensus.guard import replay
from node.storage.leveldb import LevelDB

KEYS = st.binary(min_size=1, max_size=3)
BATCHES = st.dictionaries(KEYS, st.binary(max_size=40), min_size=1, max_size=6)


def _pairs(database: LevelDB | SimDatabase) -> dict[bytes, bytes]:
    return dict(database.scan(b"\0", b"\xff" * 4))


class DiskModel(RuleBasedStateMachine):
    """Writes every batch to LevelDB and to the simulated database, and checks that they match, even after a crash."""

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(tempfile.mkdtemp())
        self.crashes = 0
        self.real = LevelDB(self.folder / "chain")
        self.model = SimDatabase()
        self.before: dict[bytes, bytes] = {}  # the contents before the last batch

    @rule(batch=BATCHES)
    def write(self, batch: dict[bytes, bytes]) -> None:
        self.before = self.model.image()
        self.real.write(batch)
        self.model.write(batch)

    @rule(key=KEYS)
    def get(self, key: bytes) -> None:
        assert self.real.get(key) == self.model.get(key)

    @rule(start=KEYS, stop=KEYS, reverse=st.booleans())
    def scan(self, start: bytes, stop: bytes, reverse: bool) -> None:
        found = list(self.real.scan(start, stop, reverse=reverse))
        assert found == list(self.model.scan(start, stop, reverse=reverse))

    @rule()
    def restart(self) -> None:
        self.real.close()
        self.real = LevelDB(self.folder / "chain")

    @rule(lost=st.integers(0, 400), zeros=st.booleans())
    def crash(self, lost: int, zeros: bool) -> None:
        """The power fails during the last batch: the end of the newest log file is missing, or reads as zeros."""
        self.crashes += 1
        image = self.folder / f"crash {self.crashes}"
        for attempt in range(20):
            try:
                shutil.copytree(self.folder / "chain", image, ignore=shutil.ignore_patterns("LOCK"))
                break
            except shutil.Error:  # LevelDB has just deleted a file that was being copied
                assert attempt < 19
                shutil.rmtree(image)
        newest = max(image.glob("*.log"))
        data = newest.read_bytes()
        kept = max(len(data) - lost, self._synced_before(data))
        newest.write_bytes(data[:kept] + (bytes(len(data) - kept) if zeros else b""))
        database = LevelDB(image)
        try:
            assert _pairs(database) in (self.before, self.model.image())
        finally:
            database.close()
            shutil.rmtree(image)

    @staticmethod
    def _synced_before(data: bytes) -> int:
        """Return the offset of the last record in a LevelDB log file.

        All earlier records were synced, so a crash cannot remove them. Each batch in this test fits into one record.
        A record is checksum (4 bytes) ‖ length (u16, little-endian) ‖ type (1 byte) ‖ payload.
        """
        position = last = 0
        while position + 7 <= len(data):
            last = position
            position += 7 + int.from_bytes(data[position + 4 : position + 6], "little")
        return last

    @invariant()
    def same_pairs(self) -> None:
        assert _pairs(self.real) == self.model.image()

    def teardown(self) -> None:
        self.real.close()
        shutil.rmtree(self.folder)


TestDiskModel = DiskModel.TestCase
TestDiskModel.settings = settings(max_examples=25, stateful_step_count=20, deadline=None)


def test_scan_includes_the_lower_bound_in_both_directions(tmp_path: Path) -> None:
    """Here a key equals the lower bound of the range: plyvel's own reverse iterator would miss it."""
    real, model = LevelDB(tmp_path / "chain"), SimDatabase()
    for database in (real, model):
        database.write({b"b": b"", b"d": b"1"})
        for reverse in (False, True):
            assert list(database.scan(b"b", b"c", reverse=reverse)) == [(b"b", b"")]
            assert list(database.scan(b"d", b"e", reverse=reverse)) == [(b"d", b"1")]
            assert list(database.scan(b"c", b"d", reverse=reverse)) == []
    real.close()


@pytest.mark.slow
def test_the_guard_can_be_read_after_a_power_loss_during_any_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    """At each sync of the guard, this test simulates a power loss on copies of the disk.

    Random faults are not enough, because they rarely hit a sync that covers several signatures.
    """
    begin, random = SimDisk._begin, Random(0)

    def lose_power_on_copies(disk: SimDisk, operation: Operation, resume: Resume) -> None:
        record, state = operation[0], disk._guard_state()
        assert state is not None
        for _ in range(10 if record else 0):
            copy = MachineStorage(disk.storage.database, disk.storage.guard)
            copy.guard = copy.durable_guard + record
            copy.lose_power(random)
            assert replay(copy.durable_guard, state.domain, state.address)[1] >= disk.storage.synced_bytes
        begin(disk, operation, resume)

    monkeypatch.setattr(SimDisk, "_begin", lose_power_on_copies)
    World(replace(generate_plan(1, nodes=4), liars={}, faults=[], observers=0)).run()
