"""A process that is stopping still answers calls, but reports that it is not ready, so that load balancers avoid it."""

import signal
import subprocess
from pathlib import Path

import httpx
import pytest

from tests.support.cluster.processes import ENVIRONMENT, Cluster, command, until

CALL = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId", "params": []}


@pytest.mark.parametrize(
    ("verb", "file", "prefix"),
    [("gateway", "gateway/gateway.toml", "PSEPHOS_GATEWAY"), ("node", "validator-1/node.toml", "PSEPHOS_NODE")],
)
def test_requests_are_served_during_the_drain_period(
    cluster: Cluster, tmp_path: Path, verb: str, file: str, prefix: str
) -> None:
    cluster.verb("init", *cluster.up_arguments[3:])
    url = cluster.gateway_url if verb == "gateway" else cluster.rpc_url(1)

    def get(path: str) -> tuple[int, str]:
        try:
            response = cluster.http.get(url + path)
        except httpx.TransportError:
            return 0, ""
        return response.status_code, response.text

    with (tmp_path / "log.txt").open("w") as log:
        process = subprocess.Popen(
            command(verb, "--config", str(cluster.data_dir / file)),
            env=ENVIRONMENT | {f"{prefix}_DRAIN_S": "300"},
            stdout=log,
            stderr=subprocess.STDOUT,
        )
    try:
        until(lambda: get("/health")[0] == 200, 60, (tmp_path / "log.txt").read_text())
        until(lambda: '"starting"' not in get("/ready")[1], 60, "its start is over")
        process.send_signal(signal.SIGTERM)
        until(lambda: "stopping" in get("/ready")[1], 20, "says that it is being stopped")
        assert get("/ready")[0] == 503
        assert get("/health")[0] == 200
        for call in (cluster.http.get(f"{url}/health"), cluster.http.post(url, json=CALL)):
            assert call.headers["connection"] == "close", "a connection left open could lose a call at shutdown"
        process.send_signal(signal.SIGTERM)  # a second signal ends the process at once
        assert process.wait(60) == 0
    finally:
        process.kill()
        process.wait()
