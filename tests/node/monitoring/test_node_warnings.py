"""The warnings that a node reports to its operator: plain sentences with the relevant numbers, each reported once."""

import logging

import pytest

from node.monitoring.warnings import describe_failed_round, list_warnings
from serving.monitoring.conditions import ConditionLog

OWN, OTHER = b"\x11" * 20, b"\x22" * 20


def test_warnings_name_what_is_wrong_and_how_much() -> None:
    assert list_warnings(0, OWN, []) == []
    assert "3600 s ahead of those of most validators" in list_warnings(3600, OWN, [])[0].message
    assert "7 s behind those" in list_warnings(-7, OWN, [])[0].message
    assert "3600 s behind the newest block" in list_warnings(0, OWN, [], head_ahead_s=3600)[0].message
    own, other = list_warnings(0, OWN, [OWN, OTHER])
    assert "two processes use this node's key" in own.message
    assert f"the key of 0x{OTHER.hex()}" in other.message


def test_a_warning_is_logged_when_it_begins_and_when_it_is_over(caplog: pytest.LogCaptureFixture) -> None:
    warnings = ConditionLog()
    with caplog.at_level(logging.INFO):
        for error_s in (0, 60, 61, 62, 0, 0):
            warnings.update(list_warnings(error_s, OWN, []))
    assert [record.levelname for record in caplog.records] == ["WARNING", "INFO"]


@pytest.mark.parametrize("step", ["waiting", "proposed", "prepared"])
def test_failed_round_description_names_the_round_and_its_proposer(step: str) -> None:
    sentence = describe_failed_round(step, 3, OTHER)
    assert f"0x{OTHER.hex()}" in sentence
    assert "round 3" in sentence
