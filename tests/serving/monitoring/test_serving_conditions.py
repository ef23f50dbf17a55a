"""Conditions are logged once, and are read from other processes."""

import logging
from typing import Any

import pytest

from gateway.health.conditions import OVERLOADED
from serving.monitoring.conditions import Code, Condition, ConditionLog, read_conditions


def test_each_subject_is_logged_when_it_begins_and_ends_but_not_when_its_figures_change(
    caplog: pytest.LogCaptureFixture,
) -> None:
    log = ConditionLog()
    with caplog.at_level(logging.INFO):
        for delay_s, peers in enumerate(["a", "ab", "ab", "b"]):
            log.update(Condition(Code.SLOW_LINK, f"{peer}: {delay_s} s", peer) for peer in peers)
    assert caplog.messages == ["a: 0 s", "b: 1 s", "no longer a concern: slow-link a"]


def test_the_code_decides_whatever_the_wording_and_may_be_of_a_later_release() -> None:
    listed = [{"code": "share-missing", "message": "reworded"}, {"code": "new", "message": OVERLOADED.message}]
    found = read_conditions({"conditions": listed, "concerns": [item["message"] for item in listed]})
    assert [condition.code for condition in found] == [Code.SHARE_MISSING, "new"]


@pytest.mark.parametrize("ready", [{}, {"conditions": 7}, {"conditions": None}, {"conditions": [1, {"code": "x"}]}])
def test_a_response_without_usable_conditions_has_none(ready: dict[str, Any]) -> None:
    assert read_conditions(ready) == ()
