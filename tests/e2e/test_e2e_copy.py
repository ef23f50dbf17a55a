"""A copy of a network has the original's keys, so it must never reach the original."""

import shutil
from pathlib import Path

import pytest

from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e


def total_after_vote(cluster: Cluster, voter: str) -> int:
    vote = {"voter_id": voter, "election_id": 1, "choice": 0}
    response = cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=vote, headers={"prefer": "wait=25"})
    assert response.json()["status"] == "confirmed", response.text
    return int(cluster.http.get(f"{cluster.gateway_url}/api/votes/results?election_id=1").json()["total"])


def test_a_copy_does_not_take_the_seat_of_a_node_that_is_down(cluster: Cluster, tmp_path: Path) -> None:
    cluster.up()
    until(lambda: len(list(cluster.data_dir.glob("*/peers.json"))) == 3, 60, "the nodes remember their peers")
    cluster.verb("down")
    shutil.copytree(cluster.data_dir, tmp_path / "copy")
    cluster.up()
    cluster.kill("validator-2")
    copy = Cluster(tmp_path / "copy")
    try:
        for _ in ("copied while stopped", "copied while running"):
            refused = copy.psephos("start", "validator-2", "--data-dir", str(copy.data_dir), check=False)
            assert (refused.returncode, "is a copy" in refused.stderr) == (1, True), refused.stdout
            shutil.copytree(cluster.data_dir / "run", copy.data_dir / "run", dirs_exist_ok=True)
        copy.up()
        assert total_after_vote(copy, "alice") == total_after_vote(cluster, "bob") == 1
        assert [cluster.call(number, "net_peerCount") for number in (1, 3)] == ["0x1"] * 2
    finally:
        copy.destroy()
