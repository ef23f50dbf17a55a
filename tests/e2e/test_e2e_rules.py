"""Upgrades the validators of a version 0.1.0 network, which vote to adopt newer rules. No ballot may be lost."""

import lzma
import re
import tarfile
from pathlib import Path

import httpx
import pytest

from chain.rules import NEWEST
from tests.support.processes import Cluster, until
from tests.support.voters import ELECTION, Voters, restart

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

OLD = Path(__file__).parents[1] / "data" / "rules-1" / "network.tar.xz"
OLD_BALLOTS = 60  # number of ballots that election 5 already has in the old network
OLD_ANCHORS = [f"6a1f0f5e-52f1-4c4c-8d5e-0c0b7b1f6f1{number}" for number in range(3)]  # in the old gateway's journal


def unpack(cluster: Cluster) -> None:
    """Unpack the old network into the cluster's folder, and change its ports to free ones."""
    cluster.data_dir.mkdir()
    with lzma.open(OLD) as file, tarfile.open(fileobj=file) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python before 3.11.4 has no filters
        archive.extractall(cluster.data_dir)
    for path in (cluster.data_dir / "cluster.json", *cluster.data_dir.rglob("*.toml")):
        moved = re.sub(r"\b211(\d\d)\b", lambda port: str(cluster.first_port + int(port[1])), path.read_text())
        path.write_text(moved)


def version(cluster: Cluster, number: int) -> int:
    return int(cluster.call(number, "poa_status")["rules"]["version"], 16)


def submit_large(cluster: Cluster) -> httpx.Response:
    """Send a sealed ballot of 200 KB."""
    ballot = {"election_id": ELECTION, "voter_id": "large", "transaction_id": "large", "encrypted_vote": "x" * 200_000}
    url = f"{cluster.gateway_url}/api/votes/submit"
    return httpx.post(url, json=ballot, headers={"prefer": "wait=20"}, timeout=30, trust_env=False)


def test_a_network_of_0_1_0_changes_its_rules_and_loses_no_vote(cluster: Cluster) -> None:
    unpack(cluster)
    cluster.up()
    assert {version(cluster, number) for number in (1, 2, 3)} == {1}
    refused = submit_large(cluster)
    assert refused.status_code == 422
    assert "at most 65,536 are allowed until the network's rules change" in refused.json()["detail"]
    voters = Voters(cluster)
    voters.start()
    try:
        for number in (1, 2, 3):
            restart(cluster, number)
        assert f"version {NEWEST} can be proposed" in cluster.verb("rules")
        assert "decided" in cluster.verb("rules", "propose", "--version", "2")
        shown = cluster.verb("rules")  # on a slow machine, the new rules may take effect before this command runs
        assert "version 2 is decided" in shown or "version 2 of the rules is in force" in shown
        until(lambda: {version(cluster, number) for number in (1, 2, 3)} == {2}, 120, "version 2 is in force")
        until(lambda: submit_large(cluster).is_success, 30, "a large ballot is taken")
    finally:
        voters.stop()
    assert not voters.refused
    assert "version 2 of the rules is in force" in cluster.verb("rules")
    url = f"{cluster.gateway_url}/api/votes/results?election_id={ELECTION}"
    total = OLD_BALLOTS + len(voters.acknowledged) + 1
    until(lambda: httpx.get(url, trust_env=False).json()["total"] == total, 30, f"{total} ballots are counted")
    for anchor in OLD_ANCHORS:
        found = httpx.get(f"{cluster.gateway_url}/v1/anchor/{anchor}", trust_env=False)
        assert found.json()["status"] == "completed", found.text
