"""A LevelDB log with a torn tail is cut after its last whole batch. Earlier damage is left for the operator."""

import asyncio
import os
import shutil
import time
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.storage.leveldb import DatabaseError, LevelDB, watch_database
from node.storage.torntail import find_torn_tail

BATCHES = 6


def _value(number: int) -> bytes:
    """Return a value of either 50 or 40,050 bytes. The larger size does not fit into one block of the log."""
    return b"abcdef"[number : number + 1] * (50 + (number % 3 == 2) * 40_000)


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, list[int]]:
    """A database of six batches, and the length of its log after each batch."""
    folder = tmp_path_factory.mktemp("written") / "chain"
    database = LevelDB(folder)
    ends = []
    for number in range(BATCHES):
        database.write({b"key %d" % number: _value(number), b"head": b"%d" % number})
        ends.append(max(folder.glob("*.log")).stat().st_size)
    shutil.copytree(folder, folder.parent / "image", ignore=shutil.ignore_patterns("LOCK"))
    database.close()
    return folder.parent / "image", ends


@settings(max_examples=60, deadline=None)
@given(data=st.data())
def test_any_damage_to_the_last_batch_is_cut_off(written: tuple[Path, list[int]], data: st.DataObject) -> None:
    image, ends = written
    log = max(image.glob("*.log")).read_bytes()
    count = data.draw(st.integers(2, BATCHES), label="batches")
    begin, end = ends[count - 2], ends[count - 1]
    torn = bytearray(log[:end])
    where = data.draw(st.integers(begin, end - 1), label="from")
    until = data.draw(st.integers(where + 1, end), label="to")
    torn[where:until] = bytes(until - where)
    ends_early = data.draw(st.booleans(), label="ends early")
    if ends_early:
        del torn[where:]
    found = find_torn_tail(bytes(torn))
    assert found in (None, begin)
    if found is None:  # the log is either unchanged or merely truncated, and LevelDB accepts both
        assert ends_early or torn == log[:end]


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(data=st.data())
def test_damage_before_the_last_batch_is_no_torn_tail(written: tuple[Path, list[int]], data: st.DataObject) -> None:
    image, ends = written
    log = bytearray(max(image.glob("*.log")).read_bytes())
    where = data.draw(st.integers(0, ends[-2] - 1), label="byte")
    log[where] ^= data.draw(st.integers(1, 255), label="bits")
    assert find_torn_tail(bytes(log)) is None


@pytest.mark.parametrize("lost", [1, 40, 40_020])
def test_the_database_opens_with_all_but_the_torn_batch(
    written: tuple[Path, list[int]], tmp_path: Path, lost: int, caplog: pytest.LogCaptureFixture
) -> None:
    shutil.copytree(written[0], tmp_path / "chain")
    log = max((tmp_path / "chain").glob("*.log"))
    log.write_bytes(log.read_bytes()[:-lost] + bytes(lost))
    database = LevelDB(tmp_path / "chain")
    assert database.get(b"head") == b"%d" % (BATCHES - 2)
    assert database.get(b"key %d" % (BATCHES - 2)) == _value(BATCHES - 2)
    assert database.get(b"key %d" % (BATCHES - 1)) is None
    database.write({b"head": b"again"})
    database.close()
    assert "was torn or damaged" in caplog.text
    database = LevelDB(tmp_path / "chain")
    assert database.get(b"head") == b"again"
    database.close()


def test_a_corrupt_middle_is_refused(written: tuple[Path, list[int]], tmp_path: Path) -> None:
    shutil.copytree(written[0], tmp_path / "chain")
    log = max((tmp_path / "chain").glob("*.log"))
    damaged = bytearray(log.read_bytes())
    damaged[written[1][3] + 60] ^= 1
    log.write_bytes(damaged)
    with pytest.raises(DatabaseError, match="is damaged"):
        LevelDB(tmp_path / "chain")
    assert log.read_bytes() == bytes(damaged)


@pytest.fixture
def flushed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    """Return a LevelDB folder whose first log file was flushed into a table, and a copy of that log file."""
    monkeypatch.setattr("node.storage.leveldb.WRITE_BUFFER_BYTES", 1 << 16)
    database = LevelDB(tmp_path / "origin")
    (log,) = (tmp_path / "origin").glob("*.log")
    os.link(log, tmp_path / log.name)
    for number in range(12):
        database.write({b"key %d" % number: os.urandom(10_000), b"head": b"%d" % number})
    deadline_s = time.monotonic() + 30
    while log.exists():
        assert time.monotonic() < deadline_s
        time.sleep(0.01)
    shutil.copytree(tmp_path / "origin", tmp_path / "chain", ignore=shutil.ignore_patterns("LOCK"))
    database.close()
    return tmp_path / "chain", tmp_path / log.name


def _tear(manifest: Path) -> bytes:
    torn = bytearray(manifest.read_bytes())
    torn[-3] ^= 1
    manifest.write_bytes(torn)
    return bytes(torn)


def test_damaged_manifest_is_not_cut_once_its_log_is_deleted(flushed: tuple[Path, Path]) -> None:
    """LevelDB deletes a log only after syncing the manifest. With the log gone, the damage cannot be a torn write."""
    folder, _ = flushed
    (manifest,) = folder.glob("MANIFEST-*")
    torn = _tear(manifest)
    with pytest.raises(DatabaseError, match="is damaged"):
        LevelDB(folder)
    assert manifest.read_bytes() == torn


def test_a_torn_manifest_is_cut_while_the_log_is_there(flushed: tuple[Path, Path]) -> None:
    folder, log = flushed
    shutil.copy(log, folder)
    (manifest,) = folder.glob("MANIFEST-*")
    _tear(manifest)
    database = LevelDB(folder)
    assert database.get(b"head") == b"11"
    assert all(database.get(b"key %d" % number) for number in range(12))
    database.close()


async def test_corruption_found_at_runtime_stops_the_node_with_advice(flushed: tuple[Path, Path]) -> None:
    """The node stops when any read finds corruption, even if the code that made the read ignores the error."""
    (table, *_) = sorted(flushed[0].glob("*.ldb"))
    damaged = bytearray(table.read_bytes())
    damaged[5_000] ^= 1
    table.write_bytes(damaged)
    database = LevelDB(flushed[0])
    watch = asyncio.create_task(watch_database(database))
    await asyncio.sleep(0)
    remedy = "is damaged .*; move it away and start again: the node fetches the chain from its peers"
    with pytest.raises(DatabaseError, match=remedy):
        await asyncio.to_thread(lambda: [database.get(b"key %d" % number) for number in range(12)])
    async with asyncio.timeout(10):
        with pytest.raises(DatabaseError, match=remedy):
            await watch
    database.close()


@pytest.mark.parametrize("has_log", [True, False])
def test_a_missing_table_is_made_anew_only_while_its_log_exists(tmp_path: Path, has_log: bool) -> None:
    folder = tmp_path / "chain"
    database = LevelDB(folder)
    database.write({b"key": b"value"})
    log = max(folder.glob("*.log"))
    logged = log.read_bytes()
    database.compact()
    database.close()
    (table,), (manifest,) = folder.glob("*.ldb"), folder.glob("MANIFEST-*")
    table.unlink()
    before = manifest.read_bytes()
    if has_log:
        log.write_bytes(logged)
        database = LevelDB(folder)
        assert database.get(b"key") == b"value"
        database.close()
    else:
        with pytest.raises(DatabaseError, match="missing files"):
            LevelDB(folder)
        assert manifest.read_bytes() == before
