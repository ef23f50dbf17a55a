"""On a network with the lowest gas limit, a gateway sends only what a block has room for, and says what it cannot."""

from functools import partial

import pytest

from chain.genesis import GAS_LIMIT_MIN, Genesis
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e

REASON = f"a block of this network has only {GAS_LIMIT_MIN // 2}"


def test_what_needs_too_much_gas_is_split_kept_or_refused(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.creation.Genesis", partial(Genesis, gas_limit=GAS_LIMIT_MIN))
    in_process(cluster, "init", "--dev", "--validators", "3")
    cluster.up()

    def concerns() -> str:
        return str(cluster.http.get(f"{cluster.gateway_url}/ready").json()["concerns"])

    large = Organiser(cluster, 10).create(options=list("abcdefghij"))
    vote = {"election_id": large.id, "voter_id": "ann", "choice": 0}
    kept = cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=vote, headers={"prefer": "wait=0"})
    assert kept.json()["status"] == "pending"
    for _ in range(2):
        until(lambda: "need more gas than a block" in concerns(), 60, "the gateway says why it keeps the ballot")
        assert "validators have refused" not in concerns()
        cluster.kill("gateway")
        cluster.start("gateway")
    assert REASON in (cluster.data_dir / "logs" / "gateway.log").read_text()

    small = Organiser(cluster, 11).create(options=["yes", "no"])
    votes = [{"election_id": small.id, "voter_id": f"v{number}", "choice": number % 2} for number in range(20)]
    assert small.post("/api/votes/batch", votes=votes).json()["summary"]["confirmed"] == 20
    assert small.count() == [10, 10]

    listed = Organiser(cluster, 12)
    assert listed.post("/api/elections", election_id=12, title="t", options=["a", "b"], roll=True).status_code == 201
    voters = [{"voter_id": f"v{number}"} for number in range(200)]
    refused = listed.post(f"{listed.path}/roll", add=voters)
    assert (refused.is_client_error, REASON in refused.text) == (True, True), refused.text
    assert listed.post(f"{listed.path}/roll", add=voters[:100]).status_code == 200

    assert large.post(f"{large.path}/cancel").status_code == 200
    until(lambda: "gas" not in concerns(), 60, "the ballot is given up with its election")
