"""examples/backend.mts compiles, fails over between real gateways, and takes only their callbacks."""

import json
import subprocess
import time
import uuid
from contextlib import ExitStack
from pathlib import Path

import pytest

from gateway.anchors.callbacks import sign
from tests.clients.run import FOLDER, NODE_MAJOR_MIN, install, node_major
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, free_ports, run, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def test_the_typescript_backend(tmp_path: Path) -> None:
    if node_major() < NODE_MAJOR_MIN:
        pytest.skip(f"NOT RUN: it needs Node.js {NODE_MAJOR_MIN} with npm")
    install()
    compiler = "npx tsc --strict --skipLibCheck --module nodenext --types node --outDir"
    run([*compiler.split(), str(tmp_path), str(ROOT / "examples/backend.mts")], FOLDER)
    cluster = Cluster(tmp_path / "data", validators=1)
    port = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    log = tmp_path / "backend.log"
    with ExitStack() as stack:
        stack.callback(cluster.destroy)
        in_process(None, "init", *cluster.up_arguments[1:], "--gateways", "2")
        key = in_process(cluster, "api-key", "backend", "--scope=vote", "--scope=anchor").split()[0]
        cluster.environment = ENVIRONMENT | {"PSEPHOS_GATEWAY_CALLBACKS__HOSTS": f'["127.0.0.1:{port}"]'}
        cluster.up()
        cluster.http.headers["X-API-Key"] = key
        Organiser(cluster, 1).post("/api/elections", election_id=1, title="?", options=["a", "b"]).raise_for_status()
        secret = (cluster.data_dir / "gateway/callback.secret").read_text()
        settings = {"GATEWAYS": ",".join(cluster.gateway_urls), "API_KEY": key, "PORT": str(port)}
        settings |= {"CALLBACK_URL": f"{url}/anchored", "CALLBACK_SECRET": secret}
        with log.open("w") as output:
            backend = subprocess.Popen(["node", tmp_path / "backend.mjs"], env=ENVIRONMENT | settings, stdout=output)
        stack.callback(stack.enter_context(backend).kill)
        until(lambda: "listening" in log.read_text(), 60, "the backend listens")

        def vote(voter: str, choice: str) -> object:
            ballot = {"election_id": 1, "voter_id": voter, "choice": choice}
            return cluster.http.post(f"{url}/votes", json=ballot, timeout=90).json()["status"]

        until(lambda: vote("ada", "a") == "confirmed", 60, "a vote counts")
        cluster.kill("gateway")
        assert vote("bob", "b") in ("pending", "confirmed")
        until(lambda: vote("ada", "b") == 409, 60, "a second vote is refused")

        anchor = {"batch_id": str(uuid.UUID(int=1)), "merkle_root": "ab" * 32, "product_count": 2}
        cluster.http.post(f"{url}/batches", json=anchor).raise_for_status()
        until(lambda: f"anchor.completed {anchor['batch_id']}" in log.read_text(), 60, "the callback arrives")
        body = json.dumps({"event": "forged"}).encode()
        now_s = int(time.time())
        right = bytes.fromhex(secret[2:])
        for signature in ("", sign(b"", body, now_s), sign(right, b"{}", now_s), sign(right, body, now_s - 600)):
            response = cluster.http.post(f"{url}/anchored", content=body, headers={"Psephos-Signature": signature})
            assert response.status_code == 401
        assert "forged" not in log.read_text()
