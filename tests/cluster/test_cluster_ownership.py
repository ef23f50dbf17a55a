"""A process belongs to the folder that it was started for: with or without /proc."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from chain.errors import CommandError
from cluster import processes
from cluster.fault_injection import LinkFault
from cluster.network import Ports, Process, local_network
from cluster.processes import SUPERVISOR, ProcessTable, identify
from cluster.supervisor import sole_supervisor
from tests.support.cluster.ports import free_ports
from tests.support.cluster.processes import until
from tests.support.harness.system import needs_linux

NAME = "validator-1"
NETWORK = local_network(2, Ports(), chain_id=7770, dev=True, block_interval_ms=100)


@pytest.fixture(params=["with /proc", "without /proc"])
def data(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A data directory with one live process, which was started as a validator is."""
    if "without /proc" in request.param:
        if shutil.which("ps") is None:
            pytest.skip("this machine has no ps")
        monkeypatch.setattr(processes, "_stat", processes._stat_by_ps)
        monkeypatch.setattr(processes, "works_in", lambda _pid, _folder: None)
    data = tmp_path / "my data[old]"
    (data / NAME).mkdir(parents=True)
    words = ["sh", "-c", "read -r _", "node", "--config", str(data / NAME / "node.toml")]
    with subprocess.Popen(words, cwd=data / NAME, stdin=subprocess.PIPE) as child:
        identity = identify(child.pid)
        assert identity is not None
        ProcessTable(data).record(NAME, identity)
        yield data


def owns(folder: Path) -> bool:
    return ProcessTable(folder).state(NAME) == "running"


def test_a_copy_owns_nothing_but_a_link_and_a_moved_folder_do(data: Path, tmp_path: Path) -> None:
    copy = shutil.copytree(data, tmp_path / "copy")
    hard_links = shutil.copytree(data, tmp_path / "hard", copy_function=os.link)
    (link := tmp_path / "link").symlink_to(data)
    assert [owns(folder) for folder in (data, link, copy, hard_links)] == [True, True, False, False]
    assert ProcessTable(copy).stop([NAME]) == []
    assert owns(data.rename(tmp_path / "moved"))


def test_a_copy_does_not_inherit_by_taking_the_place_of_the_original(data: Path, tmp_path: Path) -> None:
    moved = data.rename(tmp_path / "moved")
    shutil.copytree(moved, data)
    assert (owns(moved), owns(data)) == (True, False)
    shutil.rmtree(moved)
    assert not owns(data)


@pytest.fixture
def other_disk(tmp_path: Path) -> Iterator[Path]:
    memory = Path("/dev/shm")
    if not os.access(memory, os.W_OK) or memory.stat().st_dev == tmp_path.stat().st_dev:
        pytest.skip("this machine has no second file system")
    with tempfile.TemporaryDirectory(dir=memory) as folder:
        yield Path(folder)


def test_a_folder_that_was_moved_to_another_disk_owns_its_processes(data: Path, other_disk: Path) -> None:
    moved = shutil.copytree(data, other_disk / "moved")
    assert not owns(moved)
    shutil.rmtree(data)
    assert owns(moved)


@needs_linux
@pytest.mark.parametrize("data", ["with /proc"], indirect=True)
def test_a_copy_on_another_disk_does_not_inherit_when_the_original_is_renamed(data: Path, other_disk: Path) -> None:
    with sole_supervisor(ProcessTable(data)):
        copy = shutil.copytree(data, other_disk / "copy")
        moved = data.rename(data.with_name("moved"))
        assert (owns(moved), owns(copy), ProcessTable(copy).alive(SUPERVISOR)) == (True, False, None)


@pytest.mark.parametrize("data", ["with /proc"], indirect=True)
def test_a_supervisor_keeps_its_processes_and_spares_a_new_network_at_its_path(data: Path, tmp_path: Path) -> None:
    table, outsider = ProcessTable(data), identify(os.getppid())
    assert outsider is not None
    with sole_supervisor(table):
        own = table.alive(NAME)
        data.rename(tmp_path / "moved")
        ProcessTable(data).record(NAME, outsider)
        assert table.alive(NAME) == own
        table.forget(NAME)
    assert ProcessTable(data).alive(NAME) == outsider


@pytest.mark.parametrize("data", ["with /proc"], indirect=True)
def test_a_cut_that_moved_nodes_would_not_see_is_refused(data: Path, tmp_path: Path) -> None:
    table = ProcessTable(data.rename(tmp_path / "moved"))
    with pytest.raises(CommandError, match="look for cuts only there"):
        table.set_link_faults(NETWORK, [LinkFault("partition", (NAME,))])


def test_a_process_that_was_not_recorded_never_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    table, trace = ProcessTable(tmp_path), tmp_path / "has run"
    (tmp_path / NAME).mkdir()
    (tmp_path / NAME / "node.toml").touch()
    monkeypatch.setattr(table, "command", lambda *_: [sys.executable, "-S", "-c", f"open({str(trace)!r}, 'w')"])
    (tmp_path / "run" / f"{NAME}.json" / "in the way").mkdir(parents=True)
    monkeypatch.setattr(table, "_own_run_file", lambda _: None)
    with pytest.raises(IsADirectoryError):
        table.start(Process(NAME, "validator", "127.0.0.1", "127.0.0.1", free_ports()))
    (child,) = table._children.values()
    until(lambda: child.poll() is not None, 60, "the process ends")
    assert not trace.exists()
