"""Tests trustees that run on their own computers, from setup to counting ballots that validators cannot decrypt."""

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import httpx
import pytest

from tests.support.cluster.organiser import COUNTED_S, Organiser
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(420)]

Process = subprocess.Popen[bytes]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[[Path], Process]]:
    """Starts a node in a trustee's folder."""
    running = []

    def start(folder: Path) -> Process:
        with (tmp_path / f"{folder.name}.log").open("w") as log:
            arguments = command("node", "--config", str(folder / "node.toml"))
            running.append(subprocess.Popen(arguments, env=ENVIRONMENT, stdout=log, stderr=subprocess.STDOUT))
        return running[-1]

    yield start
    for process in running:
        process.terminate()
        process.wait(30)


def test_two_external_trustees_take_over_from_the_validators(
    cluster: Cluster, tmp_path: Path, start: Callable[[Path], Process]
) -> None:
    """The validators' disks are below the reserve all along. That keeps outsiders out, but not these trustees."""
    cluster.environment = ENVIRONMENT | {"PSEPHOS_NODE_CHAIN__DISK_RESERVE_BYTES": str(1 << 62)}
    cluster.up()
    assert "disk-low" in cluster.http.get(cluster.rpc_url(1) + "/ready").text
    account = cluster.call(1, "eth_accounts")[0]
    with pytest.raises(AssertionError, match="disk is nearly full"):
        cluster.call(1, "eth_sendTransaction", {"from": account, "to": account})
    genesis, bootnode = cluster.data_dir / "genesis.json", f"http://127.0.0.1:{cluster.first_port + 15}"
    folders, addresses, computers = [tmp_path / "ada", tmp_path / "bob"], [], []
    for number, folder in enumerate(folders):
        ports = (
            "--rpc-port",
            str(cluster.first_port + 16 + number),
            "--p2p-port",
            str(cluster.first_port + 18 + number),
        )
        arguments = ("--folder", str(folder), "--genesis", str(genesis), "--bootnode", bootnode)
        said = cluster.psephos("trustee", "init", *arguments, *ports).stdout
        addresses += re.findall(r"^  (0x[0-9a-f]{40})$", said, re.M)
        computers.append(start(folder))
    until(lambda: "Key 1 is in force" in cluster.verb("trustees", "list"), COUNTED_S, "the validators have a key")
    own = ("--key", str(cluster.data_dir / "validator-1" / "node.key"))  # one vote decides nothing
    old = json.loads(genesis.read_text())["trustees"]["members"][0]
    assert "is also a trustee" in cluster.verb("validators", "propose", "replace", old, addresses[0], *own, "--yes")
    assert "ceremony 2 has begun" in cluster.verb("trustees", "propose", *addresses)
    until(lambda: "Key 2 is in force" in cluster.verb("trustees", "list"), 2 * COUNTED_S, "the trustees have a key")
    for folder in folders:
        assert "its share of key 2" in cluster.psephos("trustee", "status", "--folder", str(folder)).stdout
    copy = tmp_path / "stick"
    cluster.psephos("trustee", "backup", "--folder", str(folders[0]), "--out", str(copy))
    cluster.psephos("trustee", "rehearse", "--folder", str(copy), "--rpc", cluster.rpc_url(1))
    assert json.loads(cluster.psephos("trustee", "rehearse", "--folder", str(copy), "--json").stdout)["valid"] is True
    shown = json.loads(cluster.psephos("trustee", "status", "--folder", str(copy), "--json").stdout)
    assert (shown["shares"], shown["in_force"]["number"]) == ([2], 2)
    assert '"ceremonies": {}' in (copy / "trustee.json").read_text()
    share = (copy / "trustee.json").read_text()
    (copy / "trustee.json").write_text((folders[1] / "trustee.json").read_text())
    assert cluster.psephos("trustee", "rehearse", "--folder", str(copy), check=False).returncode == 1
    (copy / "trustee.json").write_text(share)
    election = Organiser(cluster, 5).create()
    assert election.vote(voter_id="ada", choice="elm").status_code == 200
    computers[0].kill()  # this computer and its disk are permanently lost
    computers[0].wait(30)
    (copy / "trustee.json").rename(tmp_path / "forgotten")
    without, ready = start(copy), f"http://127.0.0.1:{cluster.first_port + 16}/ready"
    until(lambda: "lacks its share of key 2" in (tmp_path / "stick.log").read_text(), COUNTED_S, "the log says so")
    status = cluster.psephos("trustee", "status", "--folder", str(copy), check=False)
    assert (status.returncode, status.stdout.count("lacks its share of key 2")) == (1, 1)
    assert "lacks its share of key 2" in httpx.get(ready, trust_env=False).json()["concerns"][0]
    assert (
        "psephos_trustee_share_missing 1" in httpx.get((copy / "metrics.url").read_text().strip(), trust_env=False).text
    )
    without.kill()
    without.wait(30)
    (tmp_path / "forgotten").rename(copy / "trustee.json")
    start(copy)
    assert election.count() == [0, 0, 1]
