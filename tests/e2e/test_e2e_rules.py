"""Updates a network under load to a later release, whose validators vote for newer rules. No ballot may be lost."""

import os
import time

import httpx
import pytest

from tests.support.chain.next_rules import NEXT, NOW
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, until
from tests.support.cluster.voters import ELECTION, Voters, restart
from tests.support.docs.shell_blocks import blocks_under, run_block

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

NEXT_RELEASE = os.pathsep.join((str(ROOT), str(ROOT / "tests/e2e/next_release")))


def version(cluster: Cluster, number: int) -> int:
    return int(cluster.call(number, "poa_status")["rules"]["version"], 16)


def submit_large(cluster: Cluster) -> httpx.Response:
    """Send a sealed ballot of 280 KB, which only the next version allows."""
    ballot = {"election_id": ELECTION, "voter_id": "large", "transaction_id": "large", "encrypted_vote": "x" * 280_000}
    url = f"{cluster.gateway_url}/api/votes/submit"
    return httpx.post(url, json=ballot, headers={"prefer": "wait=20"}, timeout=30, trust_env=False)


def test_a_network_changes_its_rules_and_loses_no_vote(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.up()
    election = {"election_id": ELECTION, "title": "Change", "options": ["a", "b"]}
    url = f"{cluster.gateway_url}/api/elections"
    assert cluster.http.post(url, json=election, headers={"prefer": "wait=20"}).status_code == 201
    monkeypatch.setitem(ENVIRONMENT, "PYTHONPATH", NEXT_RELEASE)  # for each process that starts from now on
    cluster.verb("kill", "gateway")
    cluster.verb("start", "gateway")
    refused = submit_large(cluster)
    assert refused.status_code == 422
    assert "at most 262,144 are allowed until the network's rules change" in refused.json()["detail"]
    voters = Voters(cluster)
    voters.start()
    try:
        restart(cluster, 1)
        early = cluster.psephos("rules", "propose", "--data-dir", str(cluster.data_dir), check=False)
        assert early.returncode != 0
        assert f"not ready: it knows only version {NOW}" in early.stderr
        restart(cluster, 2)
        restart(cluster, 3)
        assert {version(cluster, number) for number in (1, 2, 3)} == {NOW}
        until(lambda: cluster.verb("rules").count("  ready") == 3, 30, "all validators are ready")
        assert f"version {NEXT} can be proposed" in cluster.verb("rules")
        assert "decided" in cluster.verb("rules", "propose", "--height", "1000000")
        assert "takes effect at height 1000000" in cluster.verb("rules")
        assert "decided" in cluster.verb("rules", "withdraw")
        assert "nothing has been proposed" in cluster.verb("gateways", "votes")
        (block,) = blocks_under("Changing the rules of a network")
        assert "1 of 2 votes" in run_block(block.replace("validator/", "validator-1/"), cluster, cluster.data_dir)
        assert "decided" in cluster.verb("rules", "propose", "--rules-version", str(NEXT))
        shown = cluster.verb("rules")  # on a slow machine, the new rules may take effect before this command runs
        assert f"version {NEXT} is decided" in shown or f"version {NEXT} of the rules is in force" in shown
        until(lambda: {version(cluster, number) for number in (1, 2, 3)} == {NEXT}, 120, f"version {NEXT} is in force")
        until(lambda: submit_large(cluster).is_success, 30, "a large ballot is taken")
    finally:
        voters.stop()
    assert not voters.refused
    assert f"version {NEXT} of the rules is in force" in cluster.verb("rules")
    url = f"{cluster.gateway_url}/api/votes/results?election_id={ELECTION}"
    total = len(voters.acknowledged) + 1
    until(lambda: httpx.get(url, trust_env=False).json()["total"] == total, 30, f"{total} ballots are counted")
    monkeypatch.undo()
    check_programs_that_missed_the_upgrade(cluster)


def check_programs_that_missed_the_upgrade(cluster: Cluster) -> None:
    """They refuse an election of newer rules, and say why. A gateway goes on serving the older elections."""

    def post(path: str, **body: object) -> httpx.Response:
        return cluster.http.post(f"{cluster.gateway_url}/api/{path}", json=body, headers={"prefer": "wait=20"})

    def get(path: str) -> httpx.Response:
        return cluster.http.get(f"{cluster.gateway_url}/api/{path}")

    newer, end = ELECTION + 1, int(time.time()) + 20
    made = post("elections", election_id=newer, title="Newer", options=["a", "b"], closes_at=end)
    assert made.status_code == 201, made.text
    cluster.verb("kill", "gateway")
    cluster.verb("start", "gateway")
    until(lambda: "newer psephos" in get(f"elections/{newer}").text, 30, "the gateway has caught up")
    another = post("elections", election_id=newer + 1, title="Another", options=["a", "b"])
    votes = [{"election_id": id_, "voter_id": "late", "choice": 0} for id_ in (newer, ELECTION)]
    for response in (post("votes/submit", **votes[0]), get("elections"), another):
        assert response.status_code == 503, response.text
        assert f"run a newer psephos that knows version {NEXT}" in response.text
    assert [one["status"] for one in post("votes/batch", votes=votes).json()["results"]] == ["not_taken", "confirmed"]
    database = f"sqlite:///{cluster.data_dir}/mirror.db"
    mirror = cluster.psephos("mirror", database, "--data-dir", str(cluster.data_dir), "--until", "head", check=False)
    assert mirror.returncode == 1
    assert "run a newer psephos" in mirror.stderr
    assert "Traceback" not in mirror.stderr
    # The gateway reports the ends in their order, so it meets the newer election first.
    until(lambda: time.time() > end + 1, 30, "the newer election has ended")
    assert post(f"elections/{ELECTION}/close").is_success
    until(lambda: get(f"elections/{ELECTION}").json()["state"] == "closed", 30, "the older election is closed")
    # The log may also tell of a saved copy of the election, if the newer gateway had time to write one.
    assert cluster.verb("logs", "gateway", "--lines", "1000").count(f"election {newer} cannot be read") == 1
