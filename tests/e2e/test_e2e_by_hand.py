"""Commands find a network whose processes were started by hand, from its folder or from that of one process."""

import json
import subprocess
from contextlib import ExitStack, chdir
from pathlib import Path

import pytest

from cluster.network import COMMANDS, require
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, command, until

pytestmark = pytest.mark.e2e


def test_status_and_results(cluster: Cluster, tmp_path: Path) -> None:
    cluster.validators = 1
    other = Cluster(tmp_path / "other", 1, cluster.first_port)
    with ExitStack() as stack:
        stack.callback(other.destroy)
        for one in (cluster, other):
            in_process(None, "init", *one.up_arguments[1:])
        for process in require(cluster.data_dir):
            verb = COMMANDS[process.kind]
            line = command(verb, "--config", f"{cluster.data_dir}/{process.name}/{verb}.toml")
            stack.callback(stack.enter_context(subprocess.Popen(line)).kill)
        until(lambda: cluster.status()["gateway"]["level"] == 1, 120, "status finds the gateway")
        Organiser(cluster, 1).post("/api/elections", election_id=1, title="Tree", options=["ash", "elm"])
        assert "elm" in in_process(cluster, "election", "results", "1")
        assert "belongs to another network" in in_process(other, "election", "results", "1", code=1)
        assert other.status()["gateway"]["state"] == "stopped"
        for name in ("validator-1", "gateway"):
            with chdir(cluster.data_dir / name):
                rows = json.loads(in_process(None, "status", "--json"))["processes"]
                assert {name, "validator-1"} <= {row["name"] for row in rows if row["ready"]}
                assert "gateway" in {row["name"] for row in rows}, "the genesis names a member that is not asked"
                assert "psephos up" not in in_process(None, "validators", "list", code=1)

    with chdir(cluster.data_dir / "validator-1"):
        printed = in_process(None, "status", code=1)
        assert ("quorum unknown" in printed, "unreachable" in printed, "psephos up" in printed) == (True, True, False)
        assert json.loads(in_process(None, "status", "--json", code=1))["has_quorum"] is None
