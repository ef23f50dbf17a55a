"""The fixture `psephos_network` and `psephos_client.testing.Network`, as the author of a backend uses them."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import psutil
import pytest

from psephos_client.testing import Network, NetworkError
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, until

pytestmark = pytest.mark.e2e

FAILING = """
import sys, gateway

def test_fails(psephos_network):
    assert gateway.IS_MINE and not {"chain", "cluster", "serving", "node"} & sys.modules.keys()
    assert len(set(psephos_network.rpc_urls)) == 3
    failover(psephos_network)
    psephos_network.pause("gateway")
    psephos_network.resume("gateway")
    psephos_network.pause("validator-1")
    raise KeyError("all went " + "well")
"""
KILLED = """
import os, sys
from psephos_client.testing import Network

with Network(sys.argv[1], validators=1) as network:
    url = network.gateway_url
    network.up()
    assert network.gateway_url == url
    if not os.fork():
        sys.stdin.read()  # this child outlives the test
    os._exit(7)
"""
FORGOTTEN = """
import gc, sys
from psephos_client.testing import Network

network = Network(validators=1)
network.up()
if sys.argv[1] == "dropped":
    del network
    gc.collect()
"""


def processes_in(folder: Path) -> list[psutil.Process]:
    return [one for one in psutil.process_iter(["cmdline"]) if str(folder) in " ".join(one.info["cmdline"] or ())]


def test_documented_test_runs_in_a_project_with_its_own_gateway_and_a_failure_shows_the_logs(tmp_path: Path) -> None:
    (tmp_path / "gateway").mkdir()
    (tmp_path / "gateway" / "__init__.py").write_text("IS_MINE = True\n")
    (example,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/testing.md").read_text(), re.DOTALL)[:1]
    (tmp_path / "test_mine.py").write_text(example.replace("def test_failover", "def failover") + FAILING)
    project = tomllib.loads((ROOT / "client/pyproject.toml").read_text())["project"]
    (plugin,) = project["entry-points"]["pytest11"].values()
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", plugin, "-W", "error", "--basetemp", tmp_path / "temp"],
        cwd=tmp_path,
        env=ENVIRONMENT | {"PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "KeyError: 'all went well'" in done.stdout, done.stdout + done.stderr
    assert " 1 failed in " in done.stdout
    assert "validator-3.log" in done.stdout.partition("logs of psephos_network")[2]
    assert processes_in(tmp_path) == []


def test_documented_test_of_two_gateways_passes() -> None:
    section = (ROOT / "docs/guides/testing.md").read_text().partition("\n## Two gateways\n")[2]
    program: dict[str, Any] = {}
    exec(re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0], program)
    program["test_two_gateways"]()


def test_network_stops_even_if_its_test_is_killed_and_leaves_a_child(tmp_path: Path) -> None:
    with subprocess.Popen([sys.executable, "-c", KILLED, tmp_path], env=ENVIRONMENT, stdin=subprocess.PIPE) as test:
        assert test.wait() == 7
        only_child = [[KILLED]]
        until(
            lambda: [one.info["cmdline"][2:3] for one in processes_in(tmp_path)] == only_child, 60, "the network ends"
        )
    assert (tmp_path / "cluster.json").exists(), "a folder that the test has named is kept"


@pytest.mark.parametrize("is_alone", [True, False], ids=["alone", "with its group"])
def test_network_stops_even_if_its_test_is_killed_during_the_start(tmp_path: Path, is_alone: bool) -> None:
    def is_due() -> bool:
        if is_alone:  # `up` lives on, and has not even made the network yet
            return any("up" in one.info["cmdline"] for one in processes_in(tmp_path))
        return (tmp_path / "logs" / "validator-1.log").exists()

    with subprocess.Popen([sys.executable, "-c", KILLED, tmp_path], env=ENVIRONMENT, start_new_session=True) as test:
        until(is_due, 100, "the start is under way")
        (os.kill if is_alone else os.killpg)(test.pid, 9)
    until(lambda: not processes_in(tmp_path), 180, "all processes have ended")


@pytest.mark.parametrize("how", ["kept", "dropped"])
def test_network_that_is_never_destroyed_ends_with_its_python(tmp_path: Path, how: str) -> None:
    subprocess.run([sys.executable, "-c", FORGOTTEN, how], env=ENVIRONMENT | {"TMPDIR": str(tmp_path)}, check=True)
    try:
        until(lambda: not processes_in(tmp_path), 40, "all processes have ended")
    finally:
        for process in processes_in(tmp_path):
            process.kill()
    assert list(tmp_path.iterdir()) == []


def test_network_that_fails_to_start_leaves_no_folder(tmp_path: Path) -> None:
    script = "from psephos_client.testing import Network; Network(options=['--nonsense']).up()"
    environment = ENVIRONMENT | {"TMPDIR": str(tmp_path)}
    done = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=False)
    assert "NetworkError" in done.stderr
    until(lambda: not list(tmp_path.iterdir()), 40, "the folder is deleted")


def test_status_is_read_although_the_servers_python_prints(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("import atexit\nprint({'a': 1})\natexit.register(print, {'b': 2})\n")
    with Network(validators=1, environment={"PYTHONPATH": str(tmp_path)}) as network:
        assert network.status()["gateway"]["state"] == "running"
    assert not network.data_dir.exists()


def test_network_stops_only_what_it_has_started(cluster: Cluster) -> None:
    cluster.validators = 1
    cluster.up()
    cluster.kill("bootnode")
    before = {name: row["pid"] for name, row in cluster.status().items()}
    with Network(cluster.data_dir, validators=1) as network:
        assert network.status()["bootnode"]["state"] == "running"
        with pytest.raises(NetworkError, match="which this test has not started"):
            network.up("--block-time", "9")
    assert {name: row["pid"] for name, row in cluster.status().items()} == before
