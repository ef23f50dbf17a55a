"""On a running network, listings have JSON, `status` tells whether there is a quorum, and advice fits the state."""

import json
from typing import Any

import pytest

from psephos.cli import main
from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e


def test_listings_exit_codes_and_advice(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    def run(line: str) -> tuple[int, str]:
        return main([*line.split(), "--data-dir", str(cluster.data_dir)]), "".join(capsys.readouterr())

    def listed(line: str) -> Any:
        return json.loads(run(f"{line} --json")[1])

    cluster.up("--evm")
    until(lambda: run("status")[0] == 0, 30, "there is a quorum")
    assert {one["name"] for one in listed("validators list")["validators"]} == {f"validator-{n}" for n in (1, 2, 3)}
    assert listed("validators votes") == {"proposals": []}
    assert "gateway" in [one["name"] for one in listed("gateways list")["gateways"]]
    newcomer = "0x" + "12" * 20
    assert run(f"gateways propose add {newcomer} --key {cluster.data_dir}/validator-1/node.key")[0] == 0
    (proposal,) = listed("gateways votes")["proposals"]
    assert (proposal["kind"], proposal["address"], proposal["status"]) == ("add_gateway", newcomer, "open")
    assert (len(proposal["votes"]), proposal["votes_needed"]) == (1, 2)
    assert [one["newest_version"] for one in listed("rules")["validators"]] == [listed("rules")["version"]] * 3
    until(lambda: listed("trustees list")["in_force"], 120, "the trustees have a key")
    assert listed("trustees list")["in_force"]["phase"] == "confirmed"

    for verb, advice in (("pause", "psephos resume gateway"), ("kill", "psephos start gateway")):
        run(f"{verb} gateway")
        until(lambda: cluster.status()["gateway"]["state"] != "running", 10, "the signal arrives")
        assert advice in run("election list")[1]

    assert "was not paused" in run("resume validator-1")[1]
    run("pause validator-1")
    until(lambda: run("status")[0] == 0, 30, "two of three are a quorum")
    run("kill validator-2")
    resume, start = "psephos resume validator-1 --data-dir", "psephos start validator-2 --data-dir"
    run("pause validator-3")
    for line, parts in [
        ("status", (resume, start, "no quorum")),
        ("status --json", (resume, start, '"has_quorum": false')),
        ("start validator-1", (resume,)),
        ("resume validator-2", (start,)),
        ("chaos", (resume, start)),
        ("validators list", (resume, start)),
    ]:
        code, told = run(line)
        assert code == 1, line
        assert all(part in told for part in parts), told
        assert "start validator-1" not in told

    run("resume validator-3")
    assert run("status")[0] == 1, "validator-3 may not have noticed yet that it is alone"
    run("resume validator-1")
    until(lambda: run("status")[0] == 0, 60, "the quorum is back")
