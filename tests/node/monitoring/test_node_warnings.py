"""The warnings that a node reports to its operator: plain sentences with the relevant numbers, each reported once."""

import logging
from dataclasses import replace
from pathlib import Path

import pytest

from node.consensus.events import EngineStatus
from node.monitoring.warnings import (
    describe_claims,
    describe_failed_round,
    describe_guards,
    describe_overdue,
    describe_unreached,
    list_warnings,
)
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


@pytest.mark.parametrize(
    ("heads", "is_known"), [((), False), ((69, 69), False), ((137, 137, 137), False), ((69, 69, 69), True)]
)
def test_a_restored_validator_suggests_only_a_height_that_it_knows(heads: tuple[int, ...], is_known: bool) -> None:
    peers = (OTHER, b"\x33" * 20, b"\x44" * 20)
    reported = dict(zip(peers, heads, strict=False))
    lost = EngineStatus(70, 0, "waiting", OWN, (OWN, *peers), None, False, True, 0, {}, reported, None, due_since_ms=0)
    folder = Path("validator")
    assert ("--above 69" in describe_overdue(lost, OWN, folder, 60_000)) == is_known
    assert ("--above 69" in describe_claims(lost, OWN, folder)) == is_known
    assert "--above 69" not in describe_guards(replace(lost, is_resuming=True), OWN, folder)
    assert ("Leave the validators running" in describe_guards(lost, OWN, folder)) == (len(heads) < 3)


def test_a_node_without_a_bootnode_is_told_to_list_one() -> None:
    told = describe_unreached([OTHER], {"http://a": False})
    assert told.startswith(f"this node cannot reach 0x{OTHER.hex()}, the bootnode http://a ")
    assert "list a running bootnode" in told
    assert "list a running bootnode" not in describe_unreached([OTHER], {"http://a": False, "http://b": True})
