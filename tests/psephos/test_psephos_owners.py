"""A command that meets another user's files or processes names that user, and says what to do."""

import codecs
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster.network import require
from cluster.processes import ProcessTable, identify
from psephos.cli import build_parser, main

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="only root can be two users")]

USER = 12345


@pytest.fixture
def data() -> Iterator[Path]:
    """A network's folder, which belongs to USER."""
    # USER may be unable to read the modules, so load them first.
    build_parser()
    codecs.lookup("utf-8-sig")
    with tempfile.TemporaryDirectory() as name:  # other users cannot enter `tmp_path`
        folder = Path(name).resolve()
        assert main(["init", "--data-dir", name, "--validators", "1"]) == 0
        for path in (folder, *folder.rglob("*")):
            os.chown(path, USER, USER)
        yield folder


@contextmanager
def as_user() -> Iterator[None]:
    os.setresuid(USER, USER, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


def refusal(capsys: pytest.CaptureFixture[str], command: str, data: Path) -> str:
    with as_user():
        assert main([*command.split(), "--data-dir", str(data)]) == 1
    return capsys.readouterr().err


@pytest.mark.parametrize("command", ["up --detach", "start validator-1"])
@pytest.mark.parametrize("left", ["validator-1/guard", "validator-1", "run"])
def test_roots_files_are_named(data: Path, capsys: pytest.CaptureFixture[str], command: str, left: str) -> None:
    if left == "run":
        (data / left).mkdir()
    elif left != "validator-1":
        (data / left).touch(0o600)
    os.chown(data / left, 0, 0)
    said = refusal(capsys, command, data)
    assert f"{data / left} belongs to user root" in said
    assert f"`sudo chown -R {USER}:0 {data}`" in said


def test_what_root_leaves_in_a_working_network_is_no_obstacle(data: Path) -> None:
    """Root has edited a configuration, mounted a volume, and rotated a log."""
    os.chown(data / "validator-1/node.toml", 0, 0)
    (data / "validator-1/lost+found").mkdir(0o700)
    (data / "logs").mkdir(exist_ok=True)
    os.chown(data / "logs", USER, USER)
    (data / "logs/gateway.log.1.gz").touch(0o600)
    with as_user():
        ProcessTable(data).check_owner(require(data))


@pytest.mark.parametrize("command", ["down", "kill gateway", "pause gateway"])
def test_roots_process_is_named(data: Path, capsys: pytest.CaptureFixture[str], command: str) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True) as process:
        identity = identify(process.pid)
        assert identity is not None
        ProcessTable(data).record("gateway", identity)
        assert f"process {process.pid} belongs to user root: run this as that user" in refusal(capsys, command, data)


@pytest.mark.parametrize(("owner", "name"), [(0, "root"), (USER + 1, str(USER + 1))])
def test_the_owner_of_a_closed_folder_is_named(
    data: Path, capsys: pytest.CaptureFixture[str], owner: int, name: str
) -> None:
    os.chown(data, owner, owner)
    assert f"{data}/cluster.json: {data} belongs to user {name}. Check its" in refusal(capsys, "down", data)
