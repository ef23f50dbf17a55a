"""`psephos partition`, `heal` and `trace` on real processes, and that a production network cannot be cut."""

import json
from typing import Any

import pytest

from cluster.network import require
from serving.experiments.link_faults import FILE, LinkFault, encode_faults
from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e


def status(cluster: Cluster) -> Any:
    return json.loads(cluster.psephos("status", "--json", "--data-dir", str(cluster.data_dir), check=False).stdout)


def vote(cluster: Cluster, voter: str) -> int:
    body, headers = {"voter_id": voter, "election_id": 1, "choice": 0}, {"prefer": "wait=25"}
    response = cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=body, headers=headers)
    return int(response.json()["block_number"])


def test_a_cut_survives_a_restart_and_ends_with_heal_or_down(cluster: Cluster) -> None:
    cluster.up()
    for wrong in (
        ["bootnode"],
        ["gateway", "validator-1", "validator-2", "validator-3"],
        ["validator-1", "validator-2", "validator-3"],
    ):
        refused = cluster.psephos("partition", *wrong, "--data-dir", str(cluster.data_dir), check=False)
        assert (refused.returncode, wrong[0] in refused.stderr) == (1, True)
    for verb in ("partition", "kill", "start"):
        cluster.verb(verb, "validator-3")
    until(lambda: cluster.height(3) >= 0, 60, "validator-3 answers")
    height = max(vote(cluster, voter) for voter in "abc")
    assert cluster.call(3, "net_peerCount") == "0x0"
    assert cluster.height(3) < height
    assert "a partition cuts validator-3 off" in cluster.verb("status")
    trace = json.loads(cluster.verb("trace", str(height), "--json"))
    assert [one["has_trace"] for one in trace["validators"]] == [True, True, False]
    assert {one["node"] for one in trace["events"] if one["kind"] == "final"} == {"validator-1", "validator-2"}
    cluster.verb("heal")
    until(lambda: cluster.height(3) >= height, 60, "validator-3 catches up")
    for name in ("validator-1", "validator-2"):
        cluster.verb("partition", name)
    assert not status(cluster)["has_quorum"]
    assert " in round " in cluster.verb("trace", "pending")
    cluster.verb("down")
    assert status(cluster)["link_faults"] == []


def test_nobody_cuts_a_link_of_a_production_network(cluster: Cluster) -> None:
    """No port leads to the switch. So try what even an untrusted client cannot: the command, and writing the file."""
    cluster.validators = 2
    cluster.psephos("init", *cluster.up_arguments[1:])
    refused = cluster.psephos("partition", "validator-1", "--data-dir", str(cluster.data_dir), check=False)
    assert "not a development network" in refused.stderr
    file, addresses = cluster.data_dir / FILE, {one.name: one.address for one in require(cluster.data_dir)}
    file.parent.mkdir(exist_ok=True)
    file.write_text(encode_faults([LinkFault("partition", ("validator-1",))], addresses))
    for name in ("bootnode", "validator-1", "validator-2"):
        cluster.verb("start", name)
    until(lambda: cluster.height(1) >= 1, 60, "the two validators make a block")
    assert file.exists()
