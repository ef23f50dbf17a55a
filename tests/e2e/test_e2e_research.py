"""Runs every code block of docs/guides/research.md in order, against a test network. Only the ports are changed."""

import re
import sys
from pathlib import Path
from typing import Any

import httpx
import pytest

from cluster.network import Process, require
from tests.support.cluster.processes import ROOT, Cluster, run, until, with_cluster_ports

pytestmark = pytest.mark.e2e


def has_proposed(node: Process) -> bool:
    """Cause another block, and return whether `node` has proposed any so far."""

    def call(method: str, *params: object) -> Any:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        return httpx.post(node.url, json=body, timeout=30, trust_env=False).json()["result"]

    account = call("eth_accounts")[0]
    call("eth_sendTransaction", {"from": account, "to": account})
    return node.address in [
        row["address"] for row in call("qbft_getSignerMetrics") if row["proposedBlockCount"] != "0x0"
    ]


def test_every_code_block_of_the_research_guide_runs(cluster: Cluster, tmp_path: Path) -> None:
    text = (ROOT / "docs/guides/research.md").read_text()
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert {language for language, _ in blocks} == {"sh", "python", "toml"}
    cluster.up()
    *commands, stop = (body for language, body in blocks if language == "sh")
    try:
        for body in commands:
            run(["bash", "-euo", "pipefail", "-c", with_cluster_ports(cluster, body)], tmp_path)
        (observer,) = require(tmp_path / "observed").of_kind("observer")
        assert f'"{observer.url}"' in (tmp_path / "observed" / "gateway" / "gateway.toml").read_text()
        until(lambda: has_proposed(observer), 120, "the former observer proposes a block")
    finally:
        run(["bash", "-euo", "pipefail", "-c", stop], tmp_path)
    script = tmp_path / "tour.py"  # a single script, because each code block depends on the earlier ones
    script.write_text(with_cluster_ports(cluster, "\n".join(body for language, body in blocks if language == "python")))
    shown = run([sys.executable, "-W", "error::DeprecationWarning", str(script)], tmp_path)
    assert "seals of 3 validators" in shown
    assert shown.count("proposals") == 3
