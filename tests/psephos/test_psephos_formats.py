"""Each command refuses a data folder that is older, in whole or in part. It names a commit, and changes nothing."""

import json
import lzma
import shutil
import tarfile
from pathlib import Path

import pytest

from chain import formats
from chain.formats import FORMAT, FormatError, check_format
from node.storage.leveldb import FORMAT_FILE, DatabaseError, LevelDB
from psephos.cli import main

OLD = Path(__file__).parents[1] / "data" / "old-network" / "network.tar.xz"
READER = "5bed9779360bc051f16ca77521fab42e04cc6fe3"
UP = "up --data-dir {0} --detach"
NODE = "node --config {0}/validator-1/node.toml"
GATEWAY = "gateway --config {0}/gateway/gateway.toml"
OF_NODE = (
    UP,
    NODE,
    "start validator-1 --data-dir {0}",
    "inspect --data-dir {0}",
    "export --data-dir {0}",
    "guard show {0}/validator-1",
)
OF_GATEWAY = (UP, GATEWAY, "start gateway --data-dir {0}")
VERIFY_JOURNAL = "journal verify {0}/gateway"
BOOTNODE = "bootnode --config {0}/bootnode/bootnode.toml"


@pytest.fixture
def old(tmp_path: Path) -> Path:
    with lzma.open(OLD) as file, tarfile.open(fileobj=file) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python before 3.11.4 has no filters
        archive.extractall(tmp_path / "old")
    return tmp_path / "old"


@pytest.fixture
def new(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Path:
    assert main(["init", "--validators", "1", "--data-dir", str(tmp_path / "new")]) == 0
    capsys.readouterr()
    return tmp_path / "new"


def contents(folder: Path) -> dict[Path, tuple[int, bytes]]:
    paths = (folder, *folder.rglob("*"))
    return {path: (path.stat().st_mtime_ns, path.read_bytes() if path.is_file() else b"") for path in paths}


def check_refused(folder: Path, commands: tuple[str, ...], capsys: pytest.CaptureFixture[str], words: str) -> None:
    before = contents(folder)
    for command in commands:
        assert main([word.format(folder) for word in command.split()]) == 1, command
        assert words in capsys.readouterr().err, command
        assert contents(folder) == before, command


def test_an_old_folder_is_refused(old: Path, capsys: pytest.CaptureFixture[str]) -> None:
    others = (BOOTNODE, VERIFY_JOURNAL, "init --data-dir {0}", "status --data-dir {0}", "rules --data-dir {0}")
    check_refused(old, (*OF_NODE, *OF_GATEWAY, *others), capsys, READER)


def test_old_settings_do_not_hide_that_a_folder_is_old(old: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for path in (old / "validator-1" / "node.toml", old / "gateway" / "gateway.toml"):
        path.write_text("removed_long_ago = 1\n" + path.read_text())
    check_refused(old, (NODE, GATEWAY), capsys, READER)


@pytest.mark.slow
@pytest.mark.always
@pytest.mark.parametrize(
    ("source", "target", "commands"),
    [
        ("validator-1/chain", "validator-1/chain", OF_NODE),
        ("validator-1/guard", "validator-1/guard", OF_NODE),
        ("genesis.json", "validator-1/genesis.json", OF_NODE),
        ("genesis.json", "gateway/genesis.json", OF_GATEWAY),
        ("genesis.json", "bootnode/genesis.json", (UP, BOOTNODE)),
        ("gateway/journal", "gateway/journal", (*OF_GATEWAY, VERIFY_JOURNAL)),
        ("gateway/journal", "gateway/spool", (*OF_GATEWAY, VERIFY_JOURNAL)),
        ("cluster.json", "cluster.json", (UP,)),
    ],
)
def test_one_old_part_is_refused(
    old: Path, new: Path, source: str, target: str, commands: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    shutil.move(old / source, new / target)
    check_refused(new, commands, capsys, READER)


def test_a_newer_folder_asks_for_a_newer_program(new: Path, capsys: pytest.CaptureFixture[str]) -> None:
    LevelDB(new / "validator-1" / "chain").close()
    (new / "validator-1" / "chain" / FORMAT_FILE).write_text(str(FORMAT + 1))
    path = new / "gateway" / "genesis.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"format": FORMAT + 1}))
    check_refused(new, (UP, NODE, GATEWAY), capsys, "run the newer one")


def test_a_damaged_format_file_is_not_taken_for_an_old_database(tmp_path: Path) -> None:
    LevelDB(tmp_path / "chain").close()
    (tmp_path / "chain" / FORMAT_FILE).write_bytes(b"\0\0")
    with pytest.raises(DatabaseError, match="is damaged"):
        LevelDB(tmp_path / "chain")


def test_each_older_format_names_its_own_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(formats._LAST_READERS, FORMAT, "f" * 40)
    monkeypatch.setattr(formats, "FORMAT", FORMAT + 1)
    for found, commit in ((1, READER), (6, READER), (FORMAT, "f" * 40)):
        with pytest.raises(FormatError, match=commit):
            check_format(found, "it")
