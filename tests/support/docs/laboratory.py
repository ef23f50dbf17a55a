"""The commands of docs/guides/laboratory.md and docs/reference/plans.md, and the files that they write."""

import json
import re
import shlex
from pathlib import Path
from typing import Any

from tests.support.docs.documents import section

TOUR = section("The laboratory") + section("Plans of faults")


def commands(verb: str) -> list[list[str]]:
    """The arguments of each `psephos VERB` in the tour."""
    return [shlex.split(line) for line in re.findall(rf"(?m)^psephos ({verb} .*)", TOUR)]


def read_run(folder: Path) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """A run's report, and the lines of its history."""
    history = [json.loads(line) for line in (folder / "history.jsonl").read_text().splitlines()]
    return json.loads((folder / "report.json").read_text()), history


def fault_times(history: list[dict[str, Any]]) -> dict[tuple[str, str], float]:
    """The time of each (kind of fault, event)."""
    return {(line["fault"], line["event"]): line["at_s"] for line in history if "fault" in line}


def check_split(folder: Path) -> None:
    """Check a run of the plan `split`, whichever runner played it."""
    report, history = read_run(folder)
    assert (report["violations"], report["beyond_tolerance"], report["validators"]) == ([], False, 4)
    assert history == sorted(history, key=lambda line: line["at_s"])
    at = fault_times(history)
    assert at["partition", "begin"] < at["kill", "begin"] < at["kill", "end"] <= at["kill", "back"]
    assert all(line["asked_at_s"] <= line["at_s"] for line in history if "fault" in line)
    sent: set[str] = set()
    for line in (line for line in history if line.get("kind") == "submit"):
        is_inside = at["partition", "begin"] < line["at_s"] and line["ended_s"] < at["partition", "end"]
        assert not (is_inside and line["outcome"] == "ok" and line["record_id"] not in sent), line
        sent.add(line["record_id"])
    assert report["longest_wait_for_a_block_s"] > 4
    assert report["slowest_heights"][0]["duration_ms"] > 4_000
    assert any(line.get("outcome") == "ok" and line["at_s"] > at["partition", "end"] for line in history)
    assert f'height {report["slowest_heights"][0]["height"]}"' in (folder / "report.html").read_text()


def check_low_bandwidth_links(folder: Path) -> None:
    """Check a run of the plan `thin-links`, whichever runner played it."""
    report, history = read_run(folder)
    assert (report["violations"], report["faults"]) == ([], {"throttle": 1})
    assert report["slowest_heights"][0]["duration_ms"] > 1_000, "the load fills the links"
    at = fault_times(history)
    confirmed = [line for line in history if line.get("outcome") == "ok" and line["at_s"] > at["throttle", "begin"] + 2]
    assert any(line["ended_s"] < at["throttle", "end"] for line in confirmed), "blocks go on meanwhile"
