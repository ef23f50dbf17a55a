"""Four real validators with a planted bug go on, and the bug costs no ballot."""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.chain.planted_bug import DETAIL, DOOMED, MARK, trigger
from tests.support.cluster.contained_bugs import check_logs
from tests.support.cluster.kept_network import CHOOSE, done
from tests.support.cluster.organiser import Organiser
from tests.support.cluster.processes import ENVIRONMENT, PYTHONPATH, Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

WITH_BUG = ENVIRONMENT | {"PYTHONPATH": f"{Path(__file__).with_name('planted_bug')}{os.pathsep}{PYTHONPATH}"}
WITHIN_S = 120


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    one = Cluster(tmp_path / "data", validators=4)
    one.environment = WITH_BUG
    one.has_planted_bug = True
    with one:
        yield one


def send(cluster: Cluster, validator: int, strangers: range) -> list[object]:
    """Send a transaction of each stranger that meets the bug. Returns the error of each, or None."""
    raws = ["0x" + trigger(number).raw.hex() for number in strangers]
    calls = [{"jsonrpc": "2.0", "id": 1, "method": "eth_sendRawTransaction", "params": [raw]} for raw in raws]
    return [response.get("error") for response in cluster.http.post(cluster.rpc_url(validator), json=calls).json()]


def restart(cluster: Cluster, name: str, environment: dict[str, str]) -> None:
    cluster.environment = environment
    cluster.kill(name)  # which fails if the process has ended by itself
    cluster.start(name)
    ready = f"{cluster.gateway_url}/ready?max_level=1"
    until(lambda: cluster.http.get(ready).is_success, WITHIN_S, f"{name} takes part")


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.data_dir / "logs" / f"{name}.log").read_text()


def findings(cluster: Cluster) -> set[str]:
    shown = cluster.psephos("status", "--json", "--data-dir", str(cluster.data_dir), check=False)
    return {finding["code"] for finding in json.loads(shown.stdout)["findings"]} & {"bug-contained", "ballots-kept"}


def sealed_election(cluster: Cluster) -> Organiser:
    election = Organiser(cluster, 10)
    done(election.post("/api/elections", election_id=election.id, kinds="sealed", **CHOOSE), 201)
    return election


def cast(election: Organiser, votes: list[dict[str, object]]) -> None:
    rows = [{"election_id": election.id, "voter_id": f"v{number}", **vote} for number, vote in enumerate(votes)]
    url = f"{election.cluster.gateway_url}/api/votes/batch"
    summary = election.cluster.http.post(url, json={"votes": rows}, headers={"prefer": "wait=0"}).json()["summary"]
    assert (summary["rejected"], summary["not_taken"]) == (0, 0), summary


def test_each_ballot_counts_once_the_bug_is_taken_out(cluster: Cluster) -> None:
    sealed = sealed_election(cluster)
    secret = Organiser(cluster, DOOMED).create()
    for first in range(0, 2_000, 100):
        assert send(cluster, 1, range(first, first + 100)) == [None] * 100
    cast(secret, [{"choice": number % 3} for number in range(6)])
    cast(sealed, [{"encrypted_vote": MARK.decode() if number in (3, 15) else "innocent"} for number in range(20)])
    until(lambda: sealed.results()["total"] == 18, WITHIN_S, "the innocent ballots count")
    until(lambda: f"ballot of election {DOOMED}" in log_of(cluster, "gateway"), WITHIN_S, "secret ballots are kept")
    assert findings(cluster) == {"bug-contained", "ballots-kept"}
    assert send(cluster, 1, range(1)) == [{"code": -32000, "message": "transaction met a bug in this node: KeyError"}]
    assert cluster.call(1, "eth_getTransactionReceipt", "0x" + trigger(0).hash.hex()) is None
    metrics = cluster.http.get(cluster.status()["validator-1"]["metrics"]).text
    assert float(metrics.split("\npsephos_contained_bugs_total ")[1].split()[0]) > 2_000
    with pytest.raises(AssertionError, match=DETAIL):  # as any other test would fail
        check_logs(cluster.data_dir)
    until(
        lambda: not any(int(count, 16) for count in cluster.call(1, "txpool_status").values()), WITHIN_S, "all refused"
    )

    for number in range(1, 5):
        restart(cluster, f"validator-{number}", ENVIRONMENT)
    assert findings(cluster) == {"ballots-kept"}
    restart(cluster, "gateway", ENVIRONMENT)
    results = [election.final() for election in (sealed, secret)]
    assert [(result["delivery"], result["total"]) for result in results] == [("complete", 20), ("complete", 6)]
    assert [row["count"] for row in results[1]["results"]] == [2, 2, 2]
    assert findings(cluster) == set()


def test_a_dishonest_validator_stops_nobody_by_proposals_or_forged_bodies(cluster: Cluster) -> None:
    election = sealed_election(cluster)
    restart(cluster, "validator-4", WITH_BUG | {"DISHONEST": "1"})
    cluster.environment = WITH_BUG
    assert send(cluster, 4, range(1)) == [None]
    for voter in range(8):
        done(election.vote(voter_id=f"before {voter}", encrypted_vote="innocent"))
    assert "is not valid: block" in log_of(cluster, "validator-1")

    cluster.kill("validator-1")
    for voter in range(4):
        done(election.vote(voter_id=f"after {voter}", encrypted_vote="innocent"))
    honest = "validator-2", "validator-3"
    for name in honest:
        cluster.pause(name)
    seen = len(log_of(cluster, "validator-1"))
    cluster.start("validator-1")
    until(lambda: "do not match its header" in log_of(cluster, "validator-1")[seen:], WITHIN_S, "a forged body arrives")
    for name in honest:
        cluster.resume(name)
    assert election.final()["total"] == 12
    cluster.catch_up(WITHIN_S, 1, 2, 3)


def test_chaos_fails_for_a_contained_bug(cluster: Cluster) -> None:
    send(cluster, 1, range(1))
    ended = cluster.psephos("chaos", "--duration", "5", "--data-dir", str(cluster.data_dir), check=False, timeout_s=300)
    assert (ended.returncode, "no transaction meets a bug" in ended.stdout) == (1, True), ended.stdout + ended.stderr
