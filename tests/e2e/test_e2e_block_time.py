"""`psephos up --block-time`: transactions wait for the next block, and the gateway's callers wait with them."""

import pytest

from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e

PERIOD_S = 3  # longer than the gateway's usual wait


def test_blocks_keep_their_period_and_a_vote_is_confirmed(cluster: Cluster) -> None:
    cluster.validators = 1
    assert "expected seconds" in cluster.psephos(*cluster.up_arguments, "--block-time=-1", check=False).stderr
    cluster.up("--block-time", str(PERIOD_S))
    before = cluster.height(1)
    until(lambda: cluster.height(1) > before, 60, "a period begins")
    vote = {"election_id": 1, "voter_id": "ann", "choice": 0}
    response = cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=vote)
    assert (response.status_code, response.json()["status"]) == (200, "confirmed")
    blocks = [cluster.call(1, "eth_getBlockByNumber", hex(one), False) for one in range(1, cluster.height(1) + 1)]
    times_s = [int(block["timestamp"], 16) for block in blocks]
    assert min(map(int.__sub__, times_s[1:], times_s)) >= PERIOD_S
