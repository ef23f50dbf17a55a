"""A running validator is backed up under load, wiped and restored. No vote is lost, and it signs again."""

import shutil
from pathlib import Path

import httpx
import pytest

from tests.support.cluster.processes import Cluster, until
from tests.support.cluster.voters import ELECTION, Voters, create_election

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]


def is_ready(cluster: Cluster, number: int) -> bool:
    return cluster.height(number) >= 0 and cluster.http.get(f"{cluster.rpc_url(number)}/ready").is_success


def test_a_validator_is_backed_up_under_load_wiped_and_restored(cluster: Cluster, tmp_path: Path) -> None:
    cluster.up()
    create_election(cluster)
    backup, second, third = tmp_path / "backup", cluster.data_dir / "validator-2", cluster.data_dir / "validator-3"
    assert httpx.get(f"{(third / 'operators.url').read_text().strip()}/snapshot", trust_env=False).status_code == 401
    assert cluster.http.get(f"{cluster.rpc_url(3)}/snapshot").status_code == 404
    voters = Voters(cluster)
    voters.start()
    try:
        until(lambda: len(voters.acknowledged) >= 20, 60, "votes arrive")
        cluster.psephos("backup", str(backup), "--node", str(third))
        running = cluster.psephos("restore", str(backup), "--node", str(third), check=False)
        assert (running.returncode, "stop it first" in running.stderr) == (1, True)
        cluster.verb("kill", "validator-3")
        shutil.rmtree(third / "chain")
        (third / "guard").unlink()
        cluster.psephos("restore", str(backup), "--node", str(third))
    finally:
        voters.stop()
    assert not voters.refused
    cluster.verb("start", "validator-3")  # on an idle network, which must make the blocks that the guard needs
    until(lambda: is_ready(cluster, 3), 60, "validator-3 may sign again")

    # Another node takes the same backup, as a pod does. While it is away, no block is final without validator-3.
    cluster.psephos("restore", str(backup), "--node", str(second), "--at-next-start")
    cluster.verb("kill", "validator-2")
    ballot = {"election_id": ELECTION, "voter_id": "last", "transaction_id": "last", "choice": 0}
    response = cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=ballot, headers={"prefer": "wait=25"})
    assert response.status_code == 200, response.text
    cluster.verb("start", "validator-2")
    until(lambda: is_ready(cluster, 2), 60, "validator-2 may sign again")
    assert (second / "chain.replaced-1").is_dir()

    total = hex(len(voters.acknowledged) + 1)
    until(lambda: {cluster.call(n, "poa_status")["ballots"] for n in (1, 2, 3)} == {total}, 60, "all have every ballot")
    assert cluster.call(1, "poa_getEvidence", "0x0", "latest") == []
    everything = b"".join(path.read_bytes() for path in backup.rglob("*") if path.is_file())
    for name in ("node.key", "jwt.hex"):
        secret = (third / name).read_text().strip().removeprefix("0x")
        assert secret.encode() not in everything
        assert bytes.fromhex(secret) not in everything
    assert {path.name for path in backup.iterdir()} == {"backup.json", "chain"}
