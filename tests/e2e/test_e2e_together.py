"""Runs the optional features at once, as they are deployed: pruning, the EVM, API keys, mirror and publisher."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from node.storage.pruning import KEEP_MIN
from tests.support.cluster.deployment import BATCH, WITHIN_S, Start, deploy, vote
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def check_documents(cluster: Cluster, folder: Path) -> None:
    """Fetch old and new receipts, the heads of logs and the record, and verify them with the command line."""
    api, file = Organiser(cluster, 5), folder / "document"
    for words, path in (
        (["verify"], "/api/votes/receipt?election_id=5&transaction_id=old"),
        (["verify"], "/api/votes/receipt?election_id=5&transaction_id=new"),
        (["verify"], "/api/votes/receipt?election_id=1&transaction_id=v0&choice=0"),
        (["verify"], f"/v1/anchor/{BATCH}/receipt"),
        (["verify"], "/log/5/head"),
        (["verify"], "/log/anchors/head"),
        (["election", "verify"], "/api/elections/5/record"),
    ):
        found = api.get(path)
        assert found.status_code == 200, (path, found.text)
        file.write_bytes(found.content)
        in_process(None, *words, str(file), "--genesis", str(cluster.data_dir / "genesis.json"))
    assert api.get("/api/elections/5/archive").content in file.read_bytes()
    assert api.get(f"/v1/verify/{BATCH}").json()["valid"]
    assert api.post("/api/votes/verify-blockchain", election_id=5).json()["valid"]


def mirrored(file: Path) -> list[list[tuple[object, ...]]]:
    """The counts of both elections, the anchors, and the number of publications in a mirror."""
    queries = (
        "SELECT votes FROM results WHERE option < 3 ORDER BY election, option",
        "SELECT merkle_root FROM anchors",
        "SELECT count(*) FROM publications",
    )
    with closing(sqlite3.connect(file, timeout=WITHIN_S)) as database:
        return [database.execute(query).fetchall() for query in queries]


def test_all_features_work_together(cluster: Cluster, public_url: str, start: Start, tmp_path: Path) -> None:
    deploy(cluster, tmp_path, public_url)
    reading = "--gateway", cluster.gateway_url, "--api-key-file", str(tmp_path / "api.key")
    start("mirror", f"sqlite:///{tmp_path / 'old.db'}", *reading)
    secret, plain = Organiser(cluster, 5).create(), Organiser(cluster, 1)
    secret.post("/v1/anchor", batch_id=BATCH, merkle_root="ab" * 32, product_count=7, algorithm="rfc6962-sha256")
    vote(secret, "old", 2)
    start("publish", "--config", str(tmp_path / "publish.toml"))
    published = "/api/votes/receipt?election_id=5&transaction_id=old&checkpoint=published"
    until(lambda: secret.get(published).status_code == 200, WITHIN_S, "a block with the ballot is published")
    for change in ("add", "remove"):
        in_process(cluster, "validators", "propose", change, "0x" + "ab" * 20, "--yes")

    votes = KEEP_MIN + 10  # each has its own block, so all that came before will be pruned
    for number in range(votes):
        vote(plain, f"v{number}", 0)
    cluster.verb("kill", "validator-2")
    vote(secret, "meanwhile", 1)
    cluster.verb("start", "validator-2")
    for name in ("validator-1", "validator-3"):
        cluster.verb("kill", name)
        cluster.verb("start", name)
    cluster.verb("kill", "gateway")
    (cluster.data_dir / "gateway" / "verified.json").unlink()  # it follows the chain from block 0, as a new one does
    cluster.verb("start", "gateway")
    until(lambda: secret.get(secret.path).status_code == 200, WITHIN_S, "the gateway has caught up")
    vote(secret, "new", 2)
    assert secret.count() == [0, 1, 2]

    check_documents(cluster, tmp_path)
    refused = secret.get(published).json()
    assert (refused["code"], "keep_states" in refused["detail"]) == ("state-pruned", True)
    assert len(json.loads(secret.get("/log/5/head").text)["validatorSets"]) == 3
    cluster.verb("mirror", f"sqlite:///{tmp_path / 'new.db'}", "--until", "head", *reading)
    counts, anchors, publications = expected = mirrored(tmp_path / "new.db")
    assert (counts[0], counts[-3:]) == ((votes,), [(0,), (1,), (2,)])
    assert (["ab" * 32 in str(root) for root in anchors], publications) == ([True], [(1,)])
    until(lambda: mirrored(tmp_path / "old.db") == expected, WITHIN_S, "the first mirror has the same rows")
