"""The guard file: appended records survive every crash, and damaged ones are never trusted."""

import fcntl
import os
import zlib
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.domain import Domain
from chain.finality import MessageKind, Statement
from node.consensus.guard import MAGIC, replay
from node.storage import guardfile
from node.storage.guardfile import GuardError, GuardFile, check_guard_format, create

DOMAIN = Domain(7770, b"\x07" * 32)
ADDRESS = b"\x01" * 20


def prepare(height: int, round_: int = 0) -> Statement:
    return Statement(MessageKind.PREPARE, height, round_, height.to_bytes(32, "big"))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    create(tmp_path / "guard", DOMAIN, ADDRESS)
    return tmp_path / "guard"


def sign(guard: GuardFile, height: int) -> None:
    guard.state.note_signed((prepare(height),))
    guard.append(guard.state.flush())


@pytest.mark.parametrize("payload", [b"\xc1", b"\x90"], ids=["no msgpack", "an empty list"])
def test_an_unreadable_first_record_is_reported_as_damage_and_not_as_another_format(path: Path, payload: bytes) -> None:
    path.write_bytes(MAGIC + len(payload).to_bytes(4, "big") + zlib.crc32(payload).to_bytes(4, "big") + payload)
    check_guard_format(path)
    with pytest.raises(GuardError, match=r"record at byte 0: .*move it away"):
        GuardFile(path, DOMAIN, ADDRESS)


def test_appended_records_survive_reopening(path: Path) -> None:
    guard = GuardFile(path, DOMAIN, ADDRESS)
    for height in range(1, 20):
        sign(guard, height)
    guard.close()
    state = GuardFile(path, DOMAIN, ADDRESS).state
    assert state.height == 19
    assert not state.may_sign(Statement(MessageKind.PREPARE, 19, 0, bytes(32)))
    assert state.may_sign(prepare(20))


def test_damage_to_the_last_signature_of_a_clean_stop_is_refused(path: Path) -> None:
    guard = GuardFile(path, DOMAIN, ADDRESS)
    sign(guard, 1)
    guard.seal()
    guard.close()
    data = path.read_bytes()
    assert replay(data, DOMAIN, ADDRESS)[0].height == 1
    path.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    with pytest.raises(GuardError, match="a torn write cannot explain it"):
        GuardFile(path, DOMAIN, ADDRESS)


def test_guard_file_has_mode_0600(path: Path) -> None:
    assert path.stat().st_mode & 0o777 == 0o600


def test_create_never_overwrites_a_guard_file(path: Path) -> None:
    with pytest.raises(FileExistsError):
        create(path, DOMAIN, ADDRESS)


def test_loss_and_recovery_of_the_guard_are_logged(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    guard = GuardFile(path, DOMAIN, ADDRESS)
    sign(guard, 1)
    assert caplog.text == ""
    for _ in range(2):  # only the first loss is logged
        guard.state.note_lost()
        guard.append(guard.state.flush())
    assert caplog.text.count("is lost or out of date") == 1
    guard.close()
    guard = GuardFile(path, DOMAIN, ADDRESS)
    assert caplog.text.count("is lost or out of date") == 2
    guard.state.note_floor(9)
    guard.append(guard.state.flush())
    assert "signs above height 9" in caplog.text
    guard.close()


def test_a_missing_guard_is_a_lost_one_and_stays_lost(tmp_path: Path) -> None:
    path = tmp_path / "guard"
    for _ in range(2):
        guard = GuardFile(path, DOMAIN, ADDRESS)
        assert guard.state.lost
        assert not guard.state.may_sign(prepare(1))
        guard.close()


def test_two_processes_cannot_share_a_guard_file(path: Path) -> None:
    first = GuardFile(path, DOMAIN, ADDRESS)
    with pytest.raises(GuardError, match="another process"):
        GuardFile(path, DOMAIN, ADDRESS)
    first.compact()
    with pytest.raises(GuardError, match="another process"):
        GuardFile(path, DOMAIN, ADDRESS)
    first.close()


def test_opening_syncs_the_guard_file_and_its_folder(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted validator syncs the records that it reads. Otherwise, a power failure could still erase them."""
    guard = GuardFile(path, DOMAIN, ADDRESS)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    sign(guard, 1)
    guard.close()
    synced: list[tuple[int, int]] = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(_identity(os.fstat(descriptor))))
    guard = GuardFile(path, DOMAIN, ADDRESS)
    assert guard.state.has_signed(prepare(1))
    assert synced == [_identity(path.stat()), _identity(path.parent.stat())]
    guard.close()


def _identity(stat: os.stat_result) -> tuple[int, int]:
    return stat.st_dev, stat.st_ino


def test_a_file_that_was_compacted_away_while_it_was_opened_is_refused(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The old file is not locked any more, because the other process has replaced it with a new file."""
    other = GuardFile(path, DOMAIN, ADDRESS)

    def flock(descriptor: int, operation: int) -> None:
        monkeypatch.undo()
        other.compact()
        fcntl.flock(descriptor, operation)

    monkeypatch.setattr(fcntl, "flock", flock)
    with pytest.raises(GuardError, match="replaced"):
        GuardFile(path, DOMAIN, ADDRESS)
    other.close()


@pytest.mark.parametrize("domain", [Domain(7771, DOMAIN.genesis_hash), Domain(7770, bytes(32))])
def test_another_networks_guard_is_refused(path: Path, domain: Domain) -> None:
    with pytest.raises(GuardError, match="expected the guard of"):
        GuardFile(path, domain, ADDRESS)


@pytest.mark.slow
@settings(deadline=None)  # a sync may take long
@given(cut=st.integers(min_value=1, max_value=400))
def test_a_torn_tail_is_cut_and_only_the_last_record_goes(tmp_path_factory: pytest.TempPathFactory, cut: int) -> None:
    path = tmp_path_factory.mktemp("guard") / "guard"
    create(path, DOMAIN, ADDRESS)
    guard = GuardFile(path, DOMAIN, ADDRESS)
    sign(guard, 1)
    before = path.stat().st_size
    sign(guard, 2)
    after = path.stat().st_size
    guard.close()
    os.truncate(path, max(before, after - cut))
    torn = GuardFile(path, DOMAIN, ADDRESS)
    assert torn.state.height == 1
    assert replay(path.read_bytes(), DOMAIN, ADDRESS)[1] == path.stat().st_size
    sign(torn, 3)  # the file can be used again
    torn.close()
    assert GuardFile(path, DOMAIN, ADDRESS).state.height == 3


def test_a_corrupt_middle_is_refused(path: Path) -> None:
    guard = GuardFile(path, DOMAIN, ADDRESS)
    sign(guard, 1)
    middle = path.stat().st_size - 5
    sign(guard, 2)
    guard.close()
    data = bytearray(path.read_bytes())
    data[middle] ^= 1
    path.write_bytes(data)
    with pytest.raises(GuardError, match="move it away"):
        GuardFile(path, DOMAIN, ADDRESS)


def test_compaction_keeps_every_promise(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guardfile, "COMPACT_BYTES", 1_000)
    guard = GuardFile(path, DOMAIN, ADDRESS)
    for height in range(1, 50):
        sign(guard, height)
        if guard.needs_compaction:
            guard.compact()
    assert path.stat().st_size < 2_000
    guard.close()
    assert GuardFile(path, DOMAIN, ADDRESS).state.signed == {MessageKind.PREPARE: prepare(49)}


def test_a_crash_during_compaction_leaves_a_whole_guard(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    guard = GuardFile(path, DOMAIN, ADDRESS)
    sign(guard, 1)
    monkeypatch.setattr(os, "rename", lambda *_: (_ for _ in ()).throw(OSError("power is gone")))
    with pytest.raises(OSError, match="power is gone"):
        guard.compact()
    guard.close()
    monkeypatch.undo()
    assert GuardFile(path, DOMAIN, ADDRESS).state.height == 1


def test_opening_rewrites_the_guard_to_a_new_synced_file(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Opening the guard writes a new file, because after a failed sync the OS may treat unwritten pages as synced."""
    guard = GuardFile(path, DOMAIN, ADDRESS)
    sign(guard, 1)
    guard.close()
    before, synced, sync = path.stat().st_ino, set(), os.fsync

    def note(descriptor: int) -> None:
        synced.add(os.fstat(descriptor).st_ino)
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", note)
    opened = GuardFile(path, DOMAIN, ADDRESS)
    assert opened.state.height == 1
    assert path.stat().st_ino != before
    assert path.stat().st_ino in synced
