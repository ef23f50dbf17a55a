"""Finds the metrics used by the alerts and dashboards in deploy/."""

import json
import re
from collections.abc import Iterator
from typing import Any

import yaml  # type: ignore[import-untyped]

from scripts.reference.metrics import EVERY
from tests.support.docs.documents import ROOT

FOLDER = ROOT / "deploy" / "observability"
CHART = FOLDER.with_name("helm")


# Metrics that Prometheus, its client library and its exporters add, with their labels.
GIVEN = {
    "up": {"job", "instance"},
    "process_cpu_seconds_total": set(),
    "process_resident_memory_bytes": set(),
    "process_start_time_seconds": set(),
    "probe_success": {"route"},
    "probe_ssl_earliest_cert_expiry": set(),
    "psephos_backup_success_timestamp_seconds": set(),
}


WORDS = {"by", "without", "on", "ignoring", "group_left", "group_right", "and", "or", "unless", "bool", "offset"}


TOKEN = re.compile(
    r"""(?P<space>\s+)|(?P<string>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')|(?P<duration>\d+(?:ms|[smhdwy]))
    |(?P<number>\d+(?:\.\d+)?(?:e[+-]?\d+)?)|(?P<name>[A-Za-z_:][A-Za-z0-9_:]*)
    |(?P<symbol>=~|!~|!=|==|<=|>=|[-+*/%^<>=(){}\[\],])""",
    re.VERBOSE,
)


def tokens(expression: str) -> list[tuple[str, str]]:
    """Return the kind and text of each token in a PromQL expression. Fails if any text is not a valid token."""
    found, at = [], 0
    while at < len(expression):
        match = TOKEN.match(expression, at)
        assert match is not None, f"no PromQL at {expression[at:]!r}"
        at = match.end()
        if match.lastgroup != "space":
            found.append((str(match.lastgroup), match[0]))
    return found


def names_in(expression: str) -> tuple[set[str], set[str]]:
    """Return the metric names and the label names in a PromQL expression.

    A name followed by `(` is a function. A name inside braces, or in the list after `by`, is a label.
    """
    metrics: set[str] = set()
    labels: set[str] = set()
    found = tokens(expression)
    depth, listing = 0, False
    for position, (kind, text) in enumerate(found):
        following = found[position + 1][1] if position + 1 < len(found) else ""
        if text in "{}" and kind == "symbol":
            depth += 1 if text == "{" else -1
        elif kind == "symbol" and text == ")":
            listing = False
        elif kind == "name" and text in ("by", "without", "on", "ignoring"):
            listing = True
        elif kind == "name" and (depth or listing):
            labels.add(text)
        elif kind == "name" and text not in WORDS and following not in ("(", "by", "without"):
            metrics.add(text)
    assert depth == 0, f"braces do not match in {expression!r}"
    opened = sum(text == "(" for _, text in found)
    assert opened == sum(text == ")" for _, text in found), f"parentheses do not match in {expression!r}"
    return metrics, labels


def alerts() -> list[dict[str, Any]]:
    document = yaml.safe_load((CHART / "alerts.yml").read_text())
    return [rule for group in document["groups"] for rule in group["rules"]]


def panels() -> list[dict[str, Any]]:
    document: dict[str, Any] = json.loads((CHART / "dashboard.json").read_text())
    return [panel for panel in document["panels"] if panel["type"] != "row"]


def expressions() -> Iterator[tuple[str, str]]:
    """The expressions of all alerts and panels, each with the name of its alert or panel."""
    for rule in alerts():
        yield rule["alert"], rule["expr"]
    for panel in panels():
        for target in panel["targets"]:
            yield panel["title"], target["expr"]


def base_of(name: str) -> str:
    """The metric that a time series belongs to; a histogram has three kinds of series."""
    for suffix in ("_bucket", "_sum", "_count"):
        base = name.removesuffix(suffix)
        if base != name and base in EVERY and EVERY[base].kind == "histogram":
            return base
    return name


def metrics_in_use() -> set[str]:
    """Every metric in alerts and dashboards, except those that Prometheus and its client library add."""
    return {base_of(name) for _, expression in expressions() for name in names_in(expression)[0]} - set(GIVEN)
