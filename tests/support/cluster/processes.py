"""Runs test networks of real processes on free ports, using the `psephos` command."""

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx

from psephos_client.testing import Network
from psephos_client.testing import command as command
from tests.support.cluster.contained_bugs import check_logs
from tests.support.cluster.ports import free_ports as free_ports

ROOT = Path(__file__).resolve().parents[3]
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # lets commands from the documents find `psephos`
PYTHONPATH = os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))  # which may have plain_posix
# The command of this checkout, for `command` and `Network`. Another `psephos` may be on the PATH.
os.environ["PSEPHOS_COMMAND"] = shlex.quote(str(Path(sys.executable).with_name("psephos")))
ENVIRONMENT = {**os.environ, "PYTHONPATH": PYTHONPATH, "COLUMNS": "200", "PATH": PATH}


def until(condition: Callable[[], bool], within_s: float, what: str) -> None:
    """Wait for a condition; fail with `what` if it does not come true in time."""
    deadline = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < deadline, f"within {within_s} s: {what}"
        time.sleep(0.05)


class Cluster(Network):
    """The users' test network, with an HTTP client, and with ports that are known before it starts."""

    def __init__(self, data_dir: Path, validators: int = 3, first_port: int = 0) -> None:
        super().__init__(data_dir, validators)
        self.environment = ENVIRONMENT
        self.first_port = first = first_port or free_ports()
        self.ports = {"gateway": first, "rpc": first + 1, "p2p": first + 8, "bootnode": first + 15}
        self.http = self._closing.enter_context(httpx.Client(timeout=30, trust_env=False))
        self.has_planted_bug = False

    def destroy(self) -> None:
        """Stop the network. Fail if a node has contained a bug that the test did not plant."""
        super().destroy()
        if not self.has_planted_bug:
            check_logs(self.data_dir)

    @property
    def gateway_url(self) -> str:
        """The URL of the gateway."""
        return f"http://127.0.0.1:{self.first_port}"

    def rpc_url(self, number: int) -> str:
        """The JSON-RPC URL of validator `number`, counted from 1."""
        return f"http://127.0.0.1:{self.first_port + number}"

    @property
    def rpc_urls(self) -> list[str]:
        """The JSON-RPC URLs of all validators."""
        return [self.rpc_url(number) for number in range(1, self.validators + 1)]

    def call(self, number: int, method: str, *parameters: Any) -> Any:
        """Call a JSON-RPC method of validator `number`; return the result."""
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": list(parameters)}
        response = self.http.post(self.rpc_url(number), json=body).json()
        assert "error" not in response, f"{method}{parameters}: {response}"
        return response["result"]

    def height(self, number: int) -> int:
        """The final height of validator `number`, or -1 if it does not answer, or is still starting."""
        body = {"jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber", "params": []}
        try:
            return int(self.http.post(self.rpc_url(number), json=body).raise_for_status().json()["result"], 16)
        except (httpx.HTTPError, ValueError):
            return -1

    def catch_up(self, within_s: float, *numbers: int) -> int:
        """Wait until these validators have the gateway's newest block; return its height.

        A confirmation shows only that one validator has the block, and that may be any of them.
        """
        height = int(self.http.get(f"{self.gateway_url}/health").json()["height"])
        until(lambda: min(map(self.height, numbers)) >= height, within_s, f"validators {numbers} have block {height}")
        return height

    def pids(self) -> list[int]:
        """The process ids that this network has recorded."""
        return [json.loads(path.read_text())["pid"] for path in (self.data_dir / "run").glob("*.json")]


def with_cluster_ports(cluster: Cluster, text: str) -> str:
    """Replace the default ports in `text` with the ports of this test network."""
    for default in range(8003, 7999, -1):
        text = text.replace(f"127.0.0.1:{default}", f"127.0.0.1:{cluster.first_port + default - 8000}")
    return text


def until_it_succeeds(arguments: list[str], within_s: float) -> None:
    """Repeat a command until its exit code is 0, as a person would who waits for a process to be ready."""

    def succeeds() -> bool:
        return subprocess.run(arguments, capture_output=True, timeout=within_s, check=False).returncode == 0

    until(succeeds, within_s, f"{arguments} succeeds")


def run(arguments: list[str], folder: Path, within_s: float = 120) -> str:
    """Run a command, which must succeed; return its output."""
    done = subprocess.run(
        arguments, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, timeout=within_s, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
