"""The table of metrics in docs/reference/metrics.md, made from the metrics' definitions.

`python -m tests.support.metrics_document` writes the table, and a test checks that it is up to date.
"""

import re
import sys
from collections.abc import Sequence
from pathlib import Path

from bootnode.server import METRICS as BOOTNODE
from connectors.metrics import AFFORDABLE, MIRRORED
from gateway.api.metrics import METRICS as GATEWAY
from node.monitoring.metrics import METRICS as NODE
from serving.monitoring.metrics import COMMON, FORK_DETECTED, Metric

PATH = Path(__file__).resolve().parents[2] / "docs/reference/metrics.md"
BEGIN, END = "<!-- metrics: written by tests/support/metrics_document.py -->\n", "<!-- end of metrics -->\n"
GROUPS: tuple[tuple[str, Sequence[Metric]], ...] = (
    ("every process", COMMON),
    ("a node, a gateway, `psephos publish` and `mirror`", [FORK_DETECTED]),
    ("a node", [metric for metric in NODE if metric not in (*COMMON, FORK_DETECTED)]),
    ("a gateway", [metric for metric in GATEWAY if metric not in (*COMMON, FORK_DETECTED)]),
    ("a bootnode", [metric for metric in BOOTNODE if metric not in COMMON]),
    ("`psephos publish`", [AFFORDABLE]),
    ("`psephos mirror`", [MIRRORED]),
)
EVERY = {metric.name: metric for _, metrics in GROUPS for metric in metrics}


def render() -> str:
    """The table, with a line for each metric."""
    lines = ["| process | metric | type | labels | meaning |", "|---|---|---|---|---|"]
    lines += [
        f"| {group} | `{metric.name}` | {metric.kind} | {', '.join(metric.labels)} | {metric.help} |"
        for group, metrics in GROUPS
        for metric in metrics
    ]
    return "\n".join(lines) + "\n"


def between(text: str) -> str:
    """The table that the document contains now."""
    found = re.search(re.escape(BEGIN) + "(.*?)" + re.escape(END), text, re.DOTALL)
    assert found is not None, f"{PATH} has no place for the table"
    return found[1]


if __name__ == "__main__":
    document = PATH.read_text()
    PATH.write_text(document.replace(BEGIN + between(document) + END, BEGIN + render() + END))
    sys.stdout.write(f"{PATH} written\n")
