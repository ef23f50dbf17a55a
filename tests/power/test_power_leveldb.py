"""Cuts the power at each sync while LevelDB is made, changes its log, and compacts."""

from contextlib import closing
from pathlib import Path

import pytest

from node.storage import leveldb
from node.storage.leveldb import LevelDB
from tests.power.disk import Disk
from tests.power.tree import LOSSES

pytestmark = pytest.mark.power


@pytest.mark.parametrize("batches", [20, pytest.param(100, marks=pytest.mark.long)])
def test_no_written_batch_is_lost(disk: Disk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, batches: int) -> None:
    monkeypatch.setattr(leveldb, "WRITE_BUFFER_BYTES", 64 << 10)  # a new log after every few batches
    disk.ask("record", "", LOSSES)
    images = []  # by the number of batches that had been written before
    with closing(LevelDB(disk.root / "chain")) as database:
        for number in range(batches):
            database.write({b"%03d" % number: b"x" * 12_000, b"count": b"%d" % (number + 1)})
            images.append(disk.ask("images", tmp_path / str(number)))
            disk.ask("record", "", LOSSES)
    assert list(disk.root.glob("chain/*.ldb"))
    for written, folders in enumerate(images):
        for folder in folders:
            with closing(LevelDB(Path(folder, "chain"))) as left:
                assert written <= int(left.get(b"count") or 0) == len(list(left.scan(b"0", b":"))), folder
