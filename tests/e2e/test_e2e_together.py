"""Runs the optional features at once, as they are deployed: pruning, the EVM, API keys, mirror and publisher."""

import json
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from gateway.access import new_api_key
from node.storage.pruning import KEEP_MIN
from tests.support.organiser import Organiser, in_process
from tests.support.processes import ENVIRONMENT, Cluster, command, until
from tests.support.publishing import KEY

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
WITHIN_S = 120
Start = Callable[..., None]


@pytest.fixture
def start(cluster: Cluster) -> Iterator[Start]:
    """Starts a command beside the network. It must still run when the test ends."""
    started: list[subprocess.Popen[bytes]] = []

    def run(*words: str) -> None:
        with (cluster.data_dir / "logs" / f"{words[0]}.log").open("ab") as log:
            line = command(*words, "--data-dir", str(cluster.data_dir))
            started.append(subprocess.Popen(line, env=ENVIRONMENT, stdout=log, stderr=log))

    yield run
    ended = [process.poll() for process in started]
    for process in started:
        process.kill()
        process.wait()
    assert ended == [None] * len(started), cluster.logs()


def deploy(cluster: Cluster, folder: Path, public_url: str) -> None:
    """Start a network with pruning, the EVM and API keys. Write the publisher's files into `folder`."""
    in_process(None, "init", *cluster.up_arguments[1:], "--dev", "--evm")
    for file in cluster.data_dir.glob("validator-*/node.toml"):
        file.write_text(file.read_text().replace("keep_states = 0", f"keep_states = {KEEP_MIN}"))
    key, digest = new_api_key()
    with (cluster.data_dir / "gateway" / "gateway.toml").open("a") as settings:
        settings.write(f'\n[[api_keys]]\nname = "all"\nsha256 = "{digest}"\nscopes = ["admin"]\n')
    for name, secret in (("api.key", key), ("publisher.key", "0x" + KEY.secret.hex())):
        (folder / name).write_text(secret)
        (folder / name).chmod(0o600)
    (folder / "publish.toml").write_text(
        f'endpoints = ["{public_url}"]\nchain_id = 137\ngateways = ["{cluster.gateway_url}"]\napi_key = "api.key"\n'
    )
    cluster.up()
    assert Organiser(cluster, 1).vote(voter_id="stranger", choice=0).status_code == 401
    cluster.http.headers["X-API-Key"] = key


def vote(election: Organiser, voter: str, choice: int) -> None:
    def is_confirmed() -> bool:
        return election.vote(voter_id=voter, choice=choice, transaction_id=voter).status_code == 200

    until(is_confirmed, WITHIN_S, f"the vote of {voter} is confirmed")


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
