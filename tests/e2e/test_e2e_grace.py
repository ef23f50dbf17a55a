"""On real processes, a halt of the chain does not use up an election's grace, and a dead gateway does."""

import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.cluster.organiser import COUNTED_S, Organiser
from tests.support.cluster.processes import Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(420)]

GRACE_S = 20
DEAD_GATEWAY = "0x" + "11" * 20


@pytest.mark.parametrize("halt", ["lost quorum", "down"])
def test_secret_votes_outlast_a_halt(cluster: Cluster, tmp_path: Path, halt: str) -> None:
    cluster.up()
    Organiser(cluster, 100).create()  # it waits for the trustees' key
    (gateway,) = cluster.http.get(f"{cluster.gateway_url}/genesis.json").json()["gateways"]
    end = int(time.time()) + 30
    usual = Organiser(cluster, 101).create(closes_at=end, delivery_grace_s=GRACE_S)
    waiting = Organiser(cluster, 102).create(
        closes_at=end, delivery_grace_s=GRACE_S, registrars=[gateway, DEAD_GATEWAY]
    )
    assert [one.vote(voter_id="first", choice=0).status_code for one in (usual, waiting)] == [200, 200]
    cluster.kill("validator-1")
    cluster.kill("validator-2")
    votes = [{"election_id": id_, "voter_id": str(n), "choice": 1} for id_ in (101, 102) for n in range(5)]
    for vote in votes:
        response = cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=vote, headers={"prefer": "wait=0"})
        assert response.status_code == 202, response.text
    if halt == "down":
        cluster.verb("down")
    until(lambda: time.time() > end + GRACE_S + 1, 60, "the grace has passed by the clock")
    if halt == "down":
        cluster.up()
    else:
        cluster.verb("start", "validator-1")
    until(lambda: all(one.results().get("counted") for one in (usual, waiting)), 2 * COUNTED_S, "both are counted")
    for election, delivery in ((usual, "complete"), (waiting, "timed-out")):
        results = election.results()
        assert (results["delivery"], [row["count"] for row in results["results"]]) == (delivery, [1, 5, 0])

    cluster.verb("mirror", f"sqlite:///{tmp_path / 'mirror.db'}", "--until", str(cluster.catch_up(COUNTED_S, 1, 3)))
    with closing(sqlite3.connect(tmp_path / "mirror.db")) as database:
        query = "SELECT voters, counts, rules_version FROM elections WHERE voters > 0"
        assert database.execute(query).fetchall() == [(6, "[1, 5, 0]", 3)] * 2
