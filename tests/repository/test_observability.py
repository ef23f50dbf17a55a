"""Checks that the metrics, the files in deploy/observability and docs/reference/alerts.md match each other."""

import re
import shlex
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from psephos.cli import build_parser
from scripts.reference.metrics import EVERY, PATH, page
from serving.monitoring.conditions import Code
from tests.support.docs.documents import section
from tests.support.docs.promql import FOLDER, GIVEN, alerts, base_of, expressions, names_in, panels

TARGET_LABELS = {"job", "instance", "le"}


@pytest.mark.parametrize(
    ("expression", "metrics", "labels"),
    [
        ("up == 0", {"up"}, set()),
        ('sum by (a, b) (rate(x_total{c=~"y|z", d!="by"}[5m])) > 1e3', {"x_total"}, {"a", "b", "c", "d"}),
        ("time() - max(x) > 30 and on (i) group_left (j) y unless z", {"x", "y", "z"}, {"i"}),
        ("histogram_quantile(0.9, sum by (le) (rate(x_bucket[1m] offset 5m)))", {"x_bucket"}, {"le"}),
    ],
)
def test_the_tokenizer_tells_metrics_from_functions_and_labels(
    expression: str, metrics: set[str], labels: set[str]
) -> None:
    found_metrics, found_labels = names_in(expression)
    assert found_metrics - {"j"} == metrics
    assert found_labels == labels


@pytest.mark.parametrize(("where", "expression"), list(expressions()))
def test_every_metric_and_label_in_use_exists(where: str, expression: str) -> None:
    metrics, labels = names_in(expression)
    assert metrics, f"{where}: no metric in {expression!r}"
    known = set(TARGET_LABELS)
    for name in metrics:
        base = base_of(name)
        assert base in EVERY or base in GIVEN, f"{where}: there is no metric {name}"
        if base in EVERY:
            metric = EVERY[base]
            assert (metric.kind == "histogram") == (base != name), f"{where}: {name} of a {metric.kind}"
            known |= set(metric.labels)
        else:
            known |= GIVEN[base]
    assert labels <= known, f"{where}: {labels - known} are labels of none of {metrics}"


RUNBOOK = section("Alerts, and what to do")


def test_counters_are_queried_as_rates() -> None:
    """Counters grow with uptime, so queries must use `rate` or `increase`. Exempt are those that must stay 0."""
    for where, expression in expressions():
        for name in names_in(expression)[0]:
            if name.endswith("_total") and name not in ("psephos_equivocations_total", "psephos_contained_bugs_total"):
                assert re.search(rf"(rate|increase)\({name}\b", expression), f"{where}: {expression}"


@pytest.mark.parametrize("rule", alerts(), ids=lambda rule: rule["alert"])
def test_each_alert_is_well_formed_and_has_a_section_in_the_runbook(rule: dict[str, Any]) -> None:
    assert set(rule) <= {"alert", "expr", "for", "labels", "annotations"}
    assert rule["labels"]["severity"] in ("warning", "critical")
    assert rule["annotations"]["summary"]
    assert re.fullmatch(r"\d+[smh]", rule.get("for", "0s"))
    assert rule["annotations"]["runbook"] == f"docs/reference/alerts.md#{rule['alert'].lower()}"
    (command,) = re.findall(rf"## {rule['alert']}\n\n(?:.+\n)+\nFirst run `(.+?)`", RUNBOOK)
    program, *words = shlex.split(command)
    if program == "psephos":
        build_parser(words).parse_args(words)


def test_runbook_lists_exactly_the_defined_alerts() -> None:
    told = set(re.findall(r"^## (Psephos\w+)", RUNBOOK, re.MULTILINE))
    assert told == {rule["alert"] for rule in alerts()}


def test_documented_conditions_are_exactly_those_of_the_code() -> None:
    table = section("Conditions")
    assert sorted(re.findall(r"^\| `([a-z-]+)` \|.+\|.+\|.+\|$", table, re.MULTILINE)) == sorted(Code)


def test_documented_metrics_table_matches_the_code() -> None:
    assert PATH.read_text() == page(), "run: make reference"


@pytest.mark.parametrize("metric", EVERY.values(), ids=lambda metric: metric.name)
def test_metric_names_follow_prometheus_conventions(metric: Any) -> None:
    assert re.fullmatch(r"psephos_[a-z_]+", metric.name)
    assert (metric.kind == "counter") == metric.name.endswith("_total")
    if metric.kind == "histogram":
        assert metric.name.endswith(("_seconds", "_rounds"))
    assert not {"voter", "nullifier", "record", "election"} & set(metric.labels)
    # OpenMetrics ignores the suffix `_total`, so two names must not differ only by it.
    assert metric.name.removesuffix("_total") not in set(EVERY) - {metric.name}
    assert metric.help.endswith(".")


def test_prometheus_and_grafana_configurations_are_complete() -> None:
    prometheus = yaml.safe_load((FOLDER / "prometheus.yml").read_text())
    assert prometheus["rule_files"] == ["alerts.yml"]
    jobs = {job["job_name"]: job for job in prometheus["scrape_configs"]}
    assert set(jobs) == {"psephos-node", "psephos-observer", "psephos-gateway", "psephos-bootnode", "psephos-beside"}
    targets = [
        target for job in jobs.values() for group in job.get("static_configs", ()) for target in group["targets"]
    ]
    assert all(target.endswith(":9700") for target in targets)
    provisioning = FOLDER / "grafana" / "provisioning"
    (source,) = yaml.safe_load((provisioning / "datasources" / "prometheus.yml").read_text())["datasources"]
    assert {panel["datasource"]["uid"] for panel in panels()} == {source["uid"]}
    assert yaml.safe_load((provisioning / "dashboards" / "psephos.yml").read_text())["providers"]
    identities = [panel["id"] for panel in panels()]
    assert len(set(identities)) == len(identities)
