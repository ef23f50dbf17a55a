"""Follows the guide's backup of a network from `make up`, and then pastes its blocks at the wrong moments."""

import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster.organiser import COUNTED_S, Organiser
from tests.support.cluster.processes import ROOT, Cluster, until
from tests.support.docs.shell_blocks import INTERACTIVE, blocks_under, paste, run_block
from tests.support.harness.system import tool

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

PACK, RESTORE = blocks_under("A network from `make up`")


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Cluster]:
    """A network that is not started yet, in a checkout whose `make down` is the real one."""
    tool("make")
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    for name in ("Makefile", "scripts", "requirements.lock", "requirements-dev.lock"):
        (checkout / name).symlink_to(ROOT / name)
    (checkout / ".venv").symlink_to(sys.prefix)
    cluster = Cluster(checkout / "data", validators=1)
    yield cluster
    cluster.destroy()


@pytest.fixture(params=INTERACTIVE)
def shell(request: pytest.FixtureRequest) -> str:
    tool(request.param)
    return str(request.param)


def vote(network: Cluster, voter: str) -> int:
    """Cast a ballot, and return the number of ballots that the election has then."""
    election = Organiser(network, 1)
    ballot = {"voter_id": voter, "choice": 0, "transaction_id": voter}
    until(lambda: election.vote(**ballot).status_code == 200, COUNTED_S, "the ballot is final")
    return int(election.results()["total"])


def restoring(archive: Path) -> str:
    """The block that restores this archive."""
    return RESTORE.replace("psephos-data-DATE.tgz", archive.name)


def wait_for_a_new_name() -> None:
    """The blocks name what they make by the second, and a test is quicker than a reader."""
    now_s = int(time.time())
    until(lambda: time.time() > now_s + 1.1, 60, "the next second has begun")


def test_a_local_network_is_copied_and_put_back(network: Cluster, tmp_path: Path) -> None:
    checkout = network.data_dir.parent
    network.up()
    vote(network, "before the copy")
    run_block(PACK, network, checkout)
    (archive,) = tmp_path.glob("*.tgz")
    assert archive.stat().st_mode & 0o777 == 0o600
    network.up()
    vote(network, "after the copy")
    run_block(restoring(archive), network, checkout)
    network.up()
    assert vote(network, "after the restore") == 2


@pytest.mark.parametrize("tar", ["tar", "bsdtar"])
def test_a_folder_outside_the_checkout_is_copied_and_put_back(network: Cluster, tar: str, tmp_path: Path) -> None:
    """The blocks are changed as the guide's text says. macOS has bsdtar."""
    tool(tar)
    checkout = network.data_dir.parent

    def follow(block: str) -> None:
        block = block.replace("make down", 'make down ARGS="--data-dir ../net"').replace("tar -", f"{tar} -")
        run_block(block, network, checkout)

    outside = Cluster(tmp_path / "net", validators=1)
    try:
        outside.up()
        vote(outside, "before the copy")
        follow(PACK.replace(" data)", " -C .. net)"))
        (archive,) = tmp_path.glob("*.tgz")
        outside.up()
        vote(outside, "after the copy")
        restore = restoring(archive).replace(" data/", " net/").replace(" data ", " ../net ")
        follow(restore.replace('-xzf "$copy"', '-xzf "$copy" -C ..'))
        outside.up()
        assert vote(outside, "after the restore") == 2
    finally:
        outside.destroy()


def test_a_backup_after_a_loss_replaces_no_archive(network: Cluster, shell: str, tmp_path: Path) -> None:
    checkout = network.data_dir.parent
    (elsewhere := tmp_path / "elsewhere").mkdir()
    network.data_dir.symlink_to(elsewhere)
    network.up()
    vote(network, "before the copy")
    assert paste(PACK, shell, checkout).returncode == 0
    assert network.height(1) == -1, "the network was stopped for the copy"
    (good,) = tmp_path.glob("*.tgz")
    content = good.read_bytes()

    network.data_dir.unlink()
    shutil.rmtree(elsewhere)
    wait_for_a_new_name()
    assert paste(PACK, shell, checkout).returncode != 0
    assert list(tmp_path.glob("*.tgz")) == [good]
    network.up()  # this makes an empty network
    assert paste(PACK, shell, checkout).returncode == 0
    assert good.read_bytes() == content

    assert paste(restoring(good), shell, checkout).returncode == 0
    network.up()
    assert vote(network, "after the restore") == 2


def test_a_restore_at_a_wrong_moment_loses_nothing(network: Cluster, shell: str, tmp_path: Path) -> None:
    checkout = network.data_dir.parent
    network.up()
    vote(network, "before the copy")
    paste(PACK, shell, checkout)
    (archive,) = tmp_path.glob("*.tgz")
    (cut := tmp_path / "cut.tgz").write_bytes(archive.read_bytes()[:-200])
    network.up()
    for mistake in (RESTORE, restoring(cut)):  # without the archive's name, and with a broken archive
        assert paste(mistake, shell, checkout).returncode != 0
    assert vote(network, "after the copy") == 2
    assert not list(tmp_path.glob("psephos-data.*"))

    (network.data_dir / "newer").touch()
    assert paste(restoring(archive), shell, checkout).returncode == 0
    assert network.height(1) == -1, "the old processes were stopped"
    assert not (network.data_dir / "newer").exists(), "the archive was not unpacked over the newer files"
    wait_for_a_new_name()
    assert paste(restoring(archive), shell, checkout).returncode == 0
    assert len(list(tmp_path.glob("psephos-data.*/newer"))) == 1, "a second paste keeps the folder of the first"

    (network.data_dir / "cluster.json").write_text("damaged")
    assert paste(restoring(archive), shell, checkout).returncode != 0
    network.data_dir.rename(tmp_path / "damaged")
    assert paste(restoring(archive), shell, checkout).returncode == 0
    network.up()
    assert vote(network, "after the restore") == 2
