"""Cuts the power at each sync of `init`, of `rewind`, and of a first start. What is left must work."""

import itertools
import multiprocessing
import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import httpx
import pytest

from chain.contracts import trustees
from psephos.cli import main
from serving.disk.files import delete, write_atomically
from tests.power.disk import Disk
from tests.power.tree import LOSSES, Loss
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = [
    pytest.mark.power,
    pytest.mark.timeout(1_200),
    pytest.mark.parametrize("loss", [pytest.param(one, marks=[pytest.mark.long] * (one != "bytes")) for one in LOSSES]),
]
STARTS = multiprocessing.get_context("forkserver")  # imports once, for hundreds of starts
STARTS.set_forkserver_preload(["__main__", "psephos.cli", "node.service", "gateway.server", "portal.mount"])


@pytest.fixture
def cluster(disk: Disk) -> Iterator[Cluster]:
    one = Cluster(disk.root / "data", validators=1)
    yield one
    one.http.close()


@contextmanager
def running(kind: str, folder: Path, works: Callable[[], bool]) -> Iterator[None]:
    """Start a process, wait until it `works`, and kill it after the block."""

    def is_up() -> bool:
        assert process.is_alive(), f"{folder} needs an operator"
        with suppress(httpx.TransportError):
            return works()
        return False

    process = STARTS.Process(target=main, args=([kind, "--config", str(folder / f"{kind}.toml")],))
    process.start()
    try:
        until(is_up, 60, f"{folder} works")
        yield
    finally:
        process.kill()
        process.join()


def has_made_a_key(cluster: Cluster) -> bool:
    """Whether the validator signs blocks, and has brought its ceremony to an end without losing its share."""
    call = {"to": "0x" + trustees.CONTRACT.address.hex(), "data": "0x" + trustees.ABI.encode_call("keyInForce").hex()}
    if cluster.height(1) < 0 or not int(cluster.call(1, "eth_call", call, "latest"), 16):
        return False
    shown = cluster.http.get(cluster.rpc_url(1) + "/ready").json()
    return bool(shown["ready"]) and not shown["concerns"]


def check_first_start(disk: Disk, loss: Loss, kind: str, name: str, works: Callable[[], bool]) -> None:
    disk.ask("record", f"data/{name}", [loss])
    with running(kind, disk.root / "data" / name, works):
        images = disk.ask("images", disk.root.with_name(name))
    assert len(images) > 3
    for image in images:
        with running(kind, Path(image), works):
            pass


def test_init_can_be_run_again(disk: Disk, cluster: Cluster, tmp_path: Path, loss: Loss) -> None:
    disk.ask("record", "", [loss])
    in_process(None, "init", *cluster.up_arguments[1:])
    for image in disk.ask("images", tmp_path / "images"):
        in_process(None, "init", "--if-missing", "--validators", "1", "--data-dir", f"{image}/data")
        for path in cluster.data_dir.rglob("*"):
            assert Path(image, path.relative_to(disk.root)).stat().st_size, image


def test_a_validator_starts_again(disk: Disk, cluster: Cluster, loss: Loss) -> None:
    in_process(None, "init", "--dev", *cluster.up_arguments[1:])
    check_first_start(disk, loss, "node", "validator-1", lambda: has_made_a_key(cluster))


def test_a_gateway_starts_again(disk: Disk, cluster: Cluster, loss: Loss) -> None:
    def confirms() -> bool:
        return Organiser(cluster, 1).vote(voter_id=str(next(voters)), choice=0).status_code == 200

    in_process(None, "init", "--dev", *cluster.up_arguments[1:])
    config = cluster.data_dir / "gateway" / "gateway.toml"
    delete(config.with_name("callback.secret"))  # with callbacks, the first start makes it again
    write_atomically(config, config.read_text() + '[callbacks]\nhosts = ["127.0.0.1:9"]\n')
    voters = itertools.count()
    with running("node", cluster.data_dir / "validator-1", lambda: has_made_a_key(cluster)):
        check_first_start(disk, loss, "gateway", "gateway", confirms)


@pytest.mark.long
def test_a_rewind_can_be_run_again(disk: Disk, cluster: Cluster, tmp_path: Path, loss: Loss) -> None:
    def node_from(backup: Path, copy: str) -> AbstractContextManager[None]:
        return running("node", shutil.copytree(backup, tmp_path / copy), lambda: has_made_a_key(cluster))

    in_process(None, "init", "--dev", *cluster.up_arguments[1:])
    gateway, election = cluster.data_dir / "gateway", Organiser(cluster, 1)
    with node_from(cluster.data_dir / "validator-1", "backup"):
        backup = tmp_path / "backup"
    with node_from(backup, "lost"), running("gateway", gateway, lambda: election.get("/ready").is_success):
        for voter in range(20):
            assert election.vote(voter_id=str(voter), choice=0).status_code == 200
    with node_from(backup, "restored"):
        disk.ask("settle")
        disk.ask("record", "data/gateway", [loss])
        assert "✓ rewound" in in_process(None, "rewind", str(gateway), "--yes")
        assert disk.ask("unsafe") == []
    for image in map(Path, disk.ask("images", tmp_path / "images")):
        with node_from(backup, image.name):
            in_process(None, "rewind", str(image), "--yes")
            with running(
                "gateway", image, lambda: election.results().get("total") == 20 and not election.results()["stale"]
            ):
                pass
