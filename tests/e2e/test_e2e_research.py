"""Runs every code block of docs/research.md in order, against a test network. Only the ports are changed."""

import re
import sys
from pathlib import Path

import pytest

from tests.support.processes import ROOT, Cluster, run, with_cluster_ports

pytestmark = pytest.mark.e2e


def test_every_code_block_of_the_research_guide_runs(cluster: Cluster, tmp_path: Path) -> None:
    text = (ROOT / "docs" / "research.md").read_text()
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert {language for language, _ in blocks} == {"sh", "python"}
    cluster.up()
    for language, body in blocks:
        if language == "sh":
            run(["bash", "-euo", "pipefail", "-c", with_cluster_ports(cluster, body)], tmp_path)
    script = tmp_path / "tour.py"  # a single script, because each code block depends on the earlier ones
    script.write_text(with_cluster_ports(cluster, "\n".join(body for language, body in blocks if language == "python")))
    shown = run([sys.executable, "-W", "error::DeprecationWarning", str(script)], tmp_path)
    assert "seals of 3 validators" in shown
    assert shown.count("proposals") == 3
