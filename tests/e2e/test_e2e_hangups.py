"""Servers and `up --detach` outlive their terminal and their output. In the foreground, `up` ends with its terminal."""

import os
import pty
import signal
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import httpx
import pytest

from cluster.network import require
from cluster.processes import ProcessTable
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command, until

pytestmark = pytest.mark.e2e


def start_unread(stack: ExitStack, *words: object, redirection: str = "") -> subprocess.Popen[bytes]:
    """Start `psephos` with its outputs in a pipe that has no reader."""
    reader, writer = os.pipe()
    os.close(reader)
    shell = ["sh", "-c", f'exec "$@" {redirection}', "sh", *command(*map(str, words))]
    process = stack.enter_context(subprocess.Popen(shell, env=ENVIRONMENT, stdout=writer, stderr=writer))
    stack.callback(process.kill)
    os.close(writer)
    return process


def states(cluster: Cluster) -> set[str]:
    return {ProcessTable(cluster.data_dir).state(process.name) for process in require(cluster.data_dir)}


def test_each_server_survives_sighup_and_a_closed_output(cluster: Cluster, tmp_path: Path) -> None:
    cluster.validators, data, first = 1, cluster.data_dir, cluster.first_port
    in_process(None, "init", "--dev", *cluster.up_arguments[1:])
    (publish := tmp_path / "publish.toml").write_text(
        f'chain_id = 137\nendpoints = ["{cluster.rpc_url(1)}"]\nmetrics = "127.0.0.1:{first + 17}"\n'
    )

    def all_answer() -> bool:
        assert [server.poll() for server in servers] == [None] * 5
        with suppress(httpx.TransportError):
            return all(cluster.http.get(f"http://127.0.0.1:{first + port}/health") for port in (0, 1, 15, 16, 17))
        return False

    with ExitStack() as stack:
        mirror = f"sqlite:///{tmp_path}/chain.db", "--metrics", f"127.0.0.1:{first + 16}"
        servers = [
            start_unread(stack, "node", "--config", data / "validator-1/node.toml", redirection="<&- >&- 2>&-"),
            start_unread(stack, "gateway", "--config", data / "gateway/gateway.toml"),
            start_unread(stack, "bootnode", "--config", data / "bootnode/bootnode.toml"),
            start_unread(stack, "mirror", *mirror, "--data-dir", data),
            start_unread(stack, "publish", "--config", publish, "--data-dir", data),
        ]
        until(all_answer, 120, "all five listen")
        for server in servers:
            server.send_signal(signal.SIGHUP)
        until(lambda: Organiser(cluster, 1).vote(voter_id="ada", choice=0).status_code == 200, 60, "a vote is final")
        assert all_answer()
        for server in servers:
            server.terminate()
        assert [server.wait(60) for server in servers] == [0] * 5


def test_up_leaves_its_network_running_only_if_it_is_detached(cluster: Cluster) -> None:
    cluster.validators = 1
    with ExitStack() as stack:
        assert start_unread(stack, *cluster.up_arguments, "--detach").wait(180) == 0
        assert states(cluster) == {"running"}
        window, terminal = pty.openpty()
        up = subprocess.Popen(command(*cluster.up_arguments), env=ENVIRONMENT, stdout=terminal, stderr=terminal)
        stack.callback(stack.enter_context(up).kill)
        os.close(terminal)
        with open(window, errors="replace") as lines:
            assert any("Ctrl-C stops everything" in line for line in lines)
        up.send_signal(signal.SIGHUP)  # as the shell does
        up.wait(120)
    assert states(cluster) == {"stopped"}
    assert "stopped at height" in cluster.logs()
