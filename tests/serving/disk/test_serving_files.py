"""Files are synced by the strongest call that the system has."""

import errno
import fcntl
import os
import re
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.trustee.secretsfile import read_trustee_secrets
from serving.disk.files import exists, sync_file, write_atomically, writing_output
from tests.support.cluster.processes import ROOT

F_FULLFSYNC = 51  # its number on macOS


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The syncs that were made, on a system without F_FULLFSYNC."""
    made: list[str] = []
    monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)
    monkeypatch.setattr(os, "fsync", lambda _: made.append("fsync"))
    monkeypatch.setattr(os, "fdatasync", lambda _: made.append("fdatasync"), raising=False)
    return made


def test_fsync_stands_in_for_a_missing_fdatasync(calls: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    sync_file(0, only_data=True)
    monkeypatch.delattr(os, "fdatasync")
    sync_file(0, only_data=True)
    assert calls == ["fdatasync", "fsync"]


@pytest.mark.parametrize(("code", "expected"), [(0, ["full"]), (errno.ENOTSUP, ["fsync"]), (errno.EIO, ["error"])])
def test_macos_flushes_the_drive_and_hides_no_failure(
    calls: list[str], monkeypatch: pytest.MonkeyPatch, code: int, expected: list[str]
) -> None:
    def control(_descriptor: int, command: int) -> None:
        assert command == F_FULLFSYNC
        if code:
            raise OSError(code, os.strerror(code))
        calls.append("full")

    with monkeypatch.context() as macos:
        macos.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
        macos.setattr(fcntl, "fcntl", control)
        try:
            sync_file(0)
        except OSError:
            calls.append("error")
    assert calls == expected


def modules_with(pattern: str) -> set[str]:
    others = ("tests", "bench", "scripts")
    packages = [path.parent for path in ROOT.glob("*/__init__.py") if path.parent.name not in others]
    modules = [path for package in packages for path in package.rglob("*.py")]
    return {str(path.relative_to(ROOT)) for path in modules if re.search(pattern, path.read_text())}


def test_no_other_module_syncs_by_itself() -> None:
    assert modules_with(r"os\.f(data)?sync") == {"serving/disk/files.py"}


def test_no_other_module_makes_a_file_or_a_folder_that_must_last() -> None:
    calls = r'\.(write_text|write_bytes|mkdir|makedirs|rename)\b|shutil\.(copy(2|file|tree)?|move)\(|open\((.*, )?"[wx]'
    assert modules_with(calls) <= {
        "serving/disk/files.py",
        "node/storage/guardfile.py",  # locks its new file between the sync and the rename
        "gateway/outbox/repair.py",  # moves files from one folder to another, and syncs both
        *("node/service.py", "serving/monitoring/metrics.py"),  # the URL of a listener, at each start
        *("gateway/extensions/evidence/record_files.py", "node/p2p/tls.py"),  # a cache; a file in memory
        "laboratory/bench/machine.py",  # psutil's counter `write_bytes`
    }


@pytest.mark.parametrize("has_links", [True, False])
def test_a_new_file_never_replaces_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_links: bool) -> None:
    if not has_links:
        monkeypatch.setattr(os, "link", Mock(side_effect=PermissionError))
    write_atomically(tmp_path / "key", "first", exist_ok=False)
    with pytest.raises(FileExistsError):
        write_atomically(tmp_path / "key", "second", exist_ok=False)
    assert [path.read_text() for path in tmp_path.iterdir()] == ["first"]


def test_an_output_keeps_its_mode_and_links_and_may_be_a_pipe(tmp_path: Path) -> None:
    (out := tmp_path / "out").touch(0o600)
    (link := tmp_path / "link").symlink_to(out)
    reader, writer = os.pipe()
    for path in (out, link, Path(f"/dev/fd/{writer}")):
        with writing_output(path) as file:
            file.write(path.name.encode())
    os.close(writer)
    with open(reader) as pipe:
        assert pipe.read() == str(writer)
    with pytest.raises(KeyboardInterrupt), writing_output(out):
        raise KeyboardInterrupt
    assert (out.read_text(), out.stat().st_mode & 0o777, set(tmp_path.iterdir())) == ("link", 0o600, {out, link})


def test_a_file_that_cannot_be_examined_does_not_count_as_missing(tmp_path: Path) -> None:
    assert (exists(tmp_path), exists(tmp_path / "missing")) == (True, False)
    (tmp_path / "loop").symlink_to("loop")  # an error that even root gets
    with pytest.raises(OSError, match="symbolic links"):
        read_trustee_secrets(tmp_path / "loop")
