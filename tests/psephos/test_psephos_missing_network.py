"""Advice fits how the network was started. scripts/compose_check.py tries it with real containers."""

import re
from pathlib import Path

import pytest

from cluster.network import Ports, local_network
from cluster.processes import ProcessTable
from psephos.cli import main
from psephos.helpers import missing_network
from tests.support.cluster.organiser import in_process


@pytest.mark.parametrize(
    ("place", "words", "advice"),
    [
        ("host", "status", "psephos up --data-dir data` makes one"),
        ("host", "status --compose", "needs the command `docker`"),
        ("host", "chaos --compose --attack all", "--attack does not work with --compose"),
        ("host", "election list", "runs elsewhere, give --gateway URL"),
        ("container", "validators list", "only one process: give --rpc URL"),
        ("container", "status", "the folder of the compose file"),
        ("pod", "start gateway", "use `kubectl`"),
    ],
)
def test_command_without_a_network(
    place: str,
    words: str,
    advice: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    if place != "host":
        monkeypatch.setattr(missing_network, "ROOT", str(tmp_path))
    if place == "pod":
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    assert main(words.split()) == 1
    assert advice in capsys.readouterr().err


@pytest.mark.parametrize(
    ("file", "words", "advice"),
    [
        ("gateway.toml", "election list", "give --gateway URL\n"),
        ("gateway.toml", "election codes 1 --count 1 --out slips.csv", "give --gateway URL --rpc URL --genesis FILE"),
        ("gateway.toml", "election codes 1 --count 1 --out slips.csv --gateway http://x", "give --rpc URL --genesis"),
        ("gateway.toml", "api-key shop --scope vote", "leave --data-dir out"),
        ("gateway.toml", "validators list", "give --rpc URL"),
        ("gateway.toml", "validators list --rpc http://127.0.0.1:1", "check the URL, and that the node runs"),
        ("gateway.toml", "down", "use `systemctl`"),
        ("gateway.toml", "inspect", "it has no node.toml"),
        ("gateway.toml", "up", "needs a new or empty folder"),
        ("gateway.toml", "init", "needs a new or empty folder"),
        ("cat.png", "logs", "A network's folder has cluster.json"),
    ],
)
def test_a_folder_with_other_files_gets_advice_that_is_safe_and_can_work(
    file: str, words: str, advice: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / file).touch()
    printed = in_process(None, *words.split(), "--data-dir", "folder", code=1)
    assert advice in printed
    assert not re.search("empty it|delete|psephos up", printed)


def test_network_of_other_hosts_is_not_told_to_come_up_here(tmp_path: Path) -> None:
    network = local_network(1, Ports(), chain_id=1, dev=False, block_interval_ms=1, containers=True)
    assert ProcessTable(tmp_path).advice(network, network.of_kind("validator")) == [
        "this network's processes are not run from here: see to them on validator-1"
    ]


def test_in_the_wrong_folder_the_full_path_is_shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert f"{Path.cwd() / 'data'} holds no network yet" in in_process(None, "status", code=1)


@pytest.mark.parametrize("words", ["backup b1 --node", "restore b1 --node", "guard show"])
@pytest.mark.parametrize("folder", ["validator-1", "/no-validator-1"], ids=["in a plain folder", "in a mount point"])
def test_a_wrong_path_is_suspected_before_a_loss(
    words: str, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    printed = in_process(None, *words.split(), folder, code=1)
    assert printed.index("check the path") < printed.index("restore it")
