"""Tests `psephos up` as a user would run it: start, kill, resume, Ctrl-C, and its messages when it cannot start."""

import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path

import httpx
import pytest

from cluster.processes import identify
from psephos_client.testing import Network, NetworkError
from tests.support.cluster.processes import ENVIRONMENT, Cluster, until
from tests.support.harness.system import needs_curl

pytestmark = pytest.mark.e2e

Foreground = Callable[..., subprocess.Popen[str]]


def told(cluster: Cluster) -> str:
    return (cluster.data_dir.parent / "up.txt").read_text()


def is_up(cluster: Cluster) -> bool:
    return "Ctrl-C stops everything" in told(cluster)


def alive(pid: int) -> bool:
    return identify(pid) is not None


@needs_curl
def test_foreground_network_handles_kill_start_and_ctrl_c(cluster: Cluster, foreground: Foreground) -> None:
    up = foreground()
    until(lambda: is_up(cluster) or up.poll() is not None, 90, "psephos up introduces itself")
    assert up.poll() is None, told(cluster)

    assert "EVM: off" in told(cluster)
    assert "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266  1,000,000 ether  private key 0xac0974bec3" in told(cluster)

    # Each run of the printed curl command casts another vote.
    line = next(text for text in told(cluster).splitlines() if text.startswith("curl") and "submit" in text)
    responses = [
        subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=True).stdout for _ in range(2)
    ]
    assert all("transaction_id" in response for response in responses), responses
    results = f"{cluster.gateway_url}/api/votes/results?election_id=1"
    until(lambda: httpx.get(results, trust_env=False).json()["total"] == 2, 15, "two ballots are counted")

    status = cluster.status()
    assert {row["state"] for row in status.values()} == {"running"}
    assert all(row["healthy"] for row in status.values()), status
    pids = [row["pid"] for row in status.values()]

    # A killed process stays down until it is started again, and `psephos status` reports that.
    cluster.verb("kill", "validator-2")
    until(lambda: "validator-2 was ended by SIGKILL" in told(cluster), 15, "the death is reported")
    assert cluster.status()["validator-2"]["state"] == "stopped"
    subprocess.run(["sh", "-c", line], capture_output=True, check=True)
    until(lambda: httpx.get(results, trust_env=False).json()["total"] == 3, 15, "two of three go on")
    cluster.verb("start", "validator-2")
    until(lambda: "validator-2 runs again" in told(cluster), 15, "the return is reported")
    until(lambda: cluster.height(2) >= cluster.height(1) >= 0, 30, "the returned validator catches up")

    cluster.verb("pause", "validator-3")
    assert cluster.status()["validator-3"]["state"] == "paused"
    cluster.verb("resume", "validator-3")
    assert cluster.status()["validator-3"]["state"] == "running"

    height = cluster.height(1)
    genesis = cluster.call(1, "eth_getBlockByNumber", "0x0", False)["hash"]
    up.send_signal(signal.SIGINT)
    assert up.wait(40) == 0, told(cluster)
    assert not any(alive(pid) for pid in pids)
    assert not cluster.pids()

    # A second `up` resumes the same network.
    cluster.up()
    assert cluster.call(1, "eth_getBlockByNumber", "0x0", False)["hash"] == genesis
    assert cluster.height(1) >= height
    assert httpx.get(results, trust_env=False).json()["total"] == 3
    assert cluster.verb("down").startswith("stopped")
    assert cluster.verb("down") == "nothing runs\n"


def test_a_killed_supervisor_leaves_processes_that_the_next_one_adopts(
    cluster: Cluster, foreground: Foreground
) -> None:
    cluster.validators = 1
    first = foreground()
    until(lambda: is_up(cluster) or first.poll() is not None, 90, "psephos up introduces itself")
    before = {name: row["pid"] for name, row in cluster.status().items()}
    assert first.poll() is None, told(cluster)

    refused = cluster.psephos(*cluster.up_arguments, check=False)
    assert refused.returncode == 1
    assert f"another `psephos up` (pid {first.pid}) already manages" in refused.stderr

    assert cluster.psephos(*cluster.up_arguments, "--block-time", "9", check=False).returncode == 1
    with pytest.raises(NetworkError, match="already manages"), Network(cluster.data_dir, validators=1):
        pass
    assert first.poll() is None

    first.kill()
    first.wait()
    assert all(alive(pid) for pid in before.values())

    second = foreground()
    until(lambda: is_up(cluster) or second.poll() is not None, 60, "the second one introduces itself")
    assert told(cluster).count("adopted") == 3
    assert {name: row["pid"] for name, row in cluster.status().items()} == before
    second.send_signal(signal.SIGTERM)
    assert second.wait(40) == 0
    until(lambda: not any(alive(pid) for pid in before.values()), 5, "all are gone")


def test_startup_errors_name_the_cause_and_the_remedy(cluster: Cluster, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", cluster.first_port + 2)):
        refused = cluster.psephos(*cluster.up_arguments, check=False)
        assert refused.returncode == 1
        assert f"port {cluster.first_port + 2}, which validator-2 needs" in refused.stderr
        assert "--rpc-port" in refused.stderr
        assert f"another program (pid {os.getpid()})" in refused.stderr
    assert not cluster.pids()

    (tmp_path / "foreign").mkdir()
    (tmp_path / "foreign" / "thesis.tex").write_text("")
    refused = cluster.psephos("up", "--data-dir", str(tmp_path / "foreign"), check=False)
    assert refused.returncode == 1
    assert "thesis.tex" in refused.stderr
    assert os.listdir(tmp_path / "foreign") == ["thesis.tex"]


def test_a_detached_up_succeeds_only_with_a_ready_network_and_stops_nothing(cluster: Cluster) -> None:
    def failure(*options: str) -> str:
        done = cluster.psephos(*cluster.up_arguments, "--detach", *options, check=False)
        assert done.returncode == 1, done.stdout
        return done.stdout + done.stderr

    cluster.validators = 2
    cluster.environment = ENVIRONMENT | {"PSEPHOS_GATEWAY_LIMITS__WAIT_S": "x"}
    assert "environment variable PSEPHOS_GATEWAY_LIMITS__WAIT_S" in failure().partition("is not ready")[2]
    before = {name: row["pid"] for name, row in cluster.status().items() if name != "gateway"}
    assert None not in before.values()

    cluster.environment = ENVIRONMENT | {"PSEPHOS_NODE_LOG__LEVEL": "DEBUG"}
    with socket.create_server(("127.0.0.1", cluster.first_port)):
        assert "validator-1 keeps its settings, and reads PSEPHOS_NODE_LOG__LEVEL only at" in failure()
    started = cluster.psephos("start", "gateway", "--data-dir", str(cluster.data_dir))
    assert "gateway last ran with PSEPHOS_GATEWAY_LIMITS__WAIT_S" in started.stderr

    cluster.verb("pause", "bootnode")
    cluster.verb("partition", "validator-2")
    reasons = failure("--ready-timeout-s", "1").partition("the network is not ready")[2]
    assert "bootnode is paused" in reasons
    assert "no quorum of the validators can sign" in reasons
    cluster.verb("resume", "bootnode")
    cluster.verb("heal")
    cluster.up()
    assert before.items() <= {name: row["pid"] for name, row in cluster.status().items()}.items()
    assert cluster.http.get(f"{cluster.gateway_url}/api/votes/results?election_id=1").json()["total"] == 0


def test_after_the_folder_was_deleted_the_pids_are_named_and_ctrl_c_still_stops_them(
    cluster: Cluster, foreground: Foreground
) -> None:
    cluster.validators = 1
    up = foreground()
    until(lambda: is_up(cluster) or up.poll() is not None, 90, "psephos up introduces itself")
    pids = sorted(row["pid"] for row in cluster.status().values())

    def names_the_pids() -> bool:
        shutil.rmtree(cluster.data_dir, ignore_errors=True)  # the gateway may write a file there again
        return f"`kill {' '.join(map(str, pids))}`" in cluster.psephos(*cluster.up_arguments, check=False).stderr

    until(names_the_pids, 60, "a new `up` names the processes that hold the ports")
    said = cluster.psephos("down", "--data-dir", str(cluster.data_dir)).stderr
    assert all(f"(pid {pid})" in said for pid in pids), said
    up.send_signal(signal.SIGINT)
    assert up.wait(60) == 0, told(cluster)
    assert not any(alive(pid) for pid in pids)


def test_every_subcommand_has_help(cluster: Cluster) -> None:
    overview = cluster.psephos("--help").stdout
    for verb in shlex.split("up down status init keys genesis kill start pause resume chaos node bootnode gateway"):
        assert verb in overview
        assert "--help" in cluster.psephos(verb, "--help").stdout


def test_advice_keeps_the_gateway_open_to_the_lan_and_a_start_that_closes_it_says_so(
    cluster: Cluster, foreground: Foreground
) -> None:
    closed = "the gateway is now closed to phones"
    cluster.validators = 1

    def run_in_foreground(*options: str) -> str:
        up = foreground(*options)
        until(lambda: is_up(cluster) or up.poll() is not None, 90, "psephos up introduces itself")
        up.send_signal(signal.SIGINT)
        assert up.wait(40) == 0, told(cluster)
        return told(cluster)

    def run_detached(*options: str) -> str:
        return cluster.psephos(*cluster.up_arguments, "--detach", *options).stdout

    printed = run_in_foreground("--lan")
    assert re.search(r"`.*psephos up --lan --data-dir .*` resumes this network", printed)
    assert closed not in printed
    assert (
        "psephos up --lan --data-dir"
        in cluster.psephos("status", "--data-dir", str(cluster.data_dir), check=False).stdout
    )

    last_lines = run_in_foreground().partition("\nlogs: ")[2]
    assert closed in last_lines
    assert re.search(r"to open it again: Ctrl-C, then `.*psephos up --lan --data-dir", last_lines)
    assert re.search(r"`.*psephos up --data-dir .*` resumes this network", last_lines)
    assert "--lan" not in run_detached(), "the gateway was closed already"

    assert closed not in run_detached("--lan")
    last_lines = run_detached().partition("\nlogs: ")[2]
    assert closed in last_lines
    assert re.search(r"to open it again: `.*psephos up --detach --lan --data-dir", last_lines)


def test_a_start_that_fails_still_says_that_it_has_closed_the_gateway(cluster: Cluster) -> None:
    cluster.validators = 1
    cluster.up("--lan")
    cluster.verb("down")
    with socket.create_server(("127.0.0.1", cluster.first_port + 1)):
        refused = cluster.psephos(*cluster.up_arguments, check=False)
    assert refused.returncode == 1
    assert "the gateway is now closed to phones" in refused.stdout
