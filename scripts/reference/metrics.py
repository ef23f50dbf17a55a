"""The table of metrics in docs/reference/metrics.md, made from the metrics' definitions.

`make reference` writes the table, and a test checks that it is up to date.
"""

from collections.abc import Sequence
from pathlib import Path

from bootnode.server import METRICS as BOOTNODE
from connectors.metrics import AFFORDABLE, MIRRORED
from gateway.api.metrics import METRICS as GATEWAY
from node.monitoring.metrics import METRICS as NODE
from serving.monitoring.metrics import COMMON, FORK_DETECTED, Metric

PATH = Path(__file__).resolve().parents[2] / "docs/reference/metrics.md"
BEGIN, END = "<!-- metrics: written by `make reference` -->\n", "<!-- end of metrics -->\n"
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


def page() -> str:
    """The whole page: its hand-written text, around the table as it should be."""
    before, _, rest = PATH.read_text().partition(BEGIN)
    assert END in rest, f"{PATH} has no place for the table"
    return before + BEGIN + render() + END + rest.partition(END)[2]
