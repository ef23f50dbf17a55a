"""Advice fits how the network was started. scripts/compose_check.py tries it with real containers."""

from pathlib import Path

import pytest

from cluster.network import Ports, local_network
from cluster.processes import ProcessTable
from psephos.cli import main
from psephos.helpers import missing_network


@pytest.mark.parametrize(
    ("place", "words", "advice"),
    [
        ("host", "status", "`psephos up --data-dir data` makes one"),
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


def test_network_of_other_hosts_is_not_told_to_come_up_here(tmp_path: Path) -> None:
    network = local_network(1, Ports(), chain_id=1, dev=False, block_interval_ms=1, containers=True)
    assert ProcessTable(tmp_path).advice(network, network.of_kind("validator")) == [
        "this network's processes are not run from here: see to them on validator-1"
    ]
