"""Runs a real network whose gateway has `[pages] enabled = false`."""

import re

import pytest

from tests.support.cluster.processes import ENVIRONMENT, Cluster, until

pytestmark = pytest.mark.e2e

BATCH = "/v1/anchor/6f1c2a34-5b6d-4e7f-8a9b-0c1d2e3f4a5b"


def test_backends_are_served_and_none_of_the_portal_is_loaded(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(ENVIRONMENT, "PSEPHOS_GATEWAY_PAGES__ENABLED", "false")
    monkeypatch.setitem(ENVIRONMENT, "PYTHONPROFILEIMPORTTIME", "1")  # logs each module that a process imports
    assert "browser" not in cluster.psephos(*cluster.up_arguments, "--detach").stdout
    http, url = cluster.http, cluster.gateway_url
    cluster.verb("kill", "validator-1")

    vote = {"voter_id": "ann", "election_id": 1, "choice": 0}
    assert http.post(f"{url}/api/votes/submit", json=vote).is_success
    anchor = {"batch_id": BATCH.rpartition("/")[2], "merkle_root": "ab" * 32, "product_count": 3}
    assert http.post(f"{url}/v1/anchor", json=anchor).is_success
    until(lambda: http.get(f"{url}/api/votes/results?election_id=1").json()["total"] == 1, 30, "the vote is counted")
    until(lambda: http.get(url + BATCH).json()["status"] == "completed", 30, "the batch is anchored")

    documented = http.get(f"{url}/openapi.json").json()["paths"]
    for path in ("/", "/check.html", "/web/lib/base.css", "/api/blocks", "/api/search"):
        assert http.get(url + path).status_code == 404
        assert path not in documented
    log = (cluster.data_dir / "logs" / "gateway.log").read_text()
    assert log.count("gateway is ready") == 1
    assert "Front page" not in log + http.get(f"{url}/docs").text
    imported = re.findall(r"\| +([\w.]+)$", log, re.MULTILINE)
    assert "gateway.server" in imported
    assert not [name for name in imported if name.partition(".")[0] == "portal"]
