"""Old blocks never execute differently: the blocks in tests/data/blocks give the results that were recorded."""

from pathlib import Path

import pytest

from chain.rules import NEWEST
from tests.chain.recorded.cases import FILES, FOLDER, first_difference, read_cases
from tests.chain.recorded.record import record


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.name)
def test_recorded_blocks_execute_as_they_did(path: Path) -> None:
    differences = list(filter(None, map(first_difference, read_cases(path))))
    if differences:
        advice = "Old blocks execute differently. Such a change needs a new version: see docs/guides/new-rules.md."
        pytest.fail("\n".join([advice, *differences]), pytrace=False)


def test_a_difference_names_the_case_the_transaction_and_the_field(monkeypatch: pytest.MonkeyPatch) -> None:
    name = "rules-1/scenarios/anchors[1]/1"
    case = next(case for case in read_cases(FOLDER / "2.0.0-scenarios.jsonl.xz") if case["name"] == name)
    gas = case["blocks"][0]["transactions"][0]["gasUsed"]
    monkeypatch.setattr("chain.contracts.anchors._ANCHOR_GAS", 40_001)
    assert first_difference(case) == f"{name}: blocks[0]: transaction 0: gasUsed is {gas + 1}, expected {gas}"


def test_each_version_has_recorded_blocks() -> None:
    assert {case["genesis"]["rules"] for path in FILES for case in read_cases(path)} == set(range(1, NEWEST + 1))


def test_recording_replaces_no_file() -> None:
    assert "never replaced" in str(record("2.0.0-scenarios"))
