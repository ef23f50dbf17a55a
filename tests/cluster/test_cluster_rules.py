"""Tests how `psephos rules withdraw` chooses the decision to withdraw."""

import pytest

from chain.contracts.upgrade import Upgrade
from cluster.network import ClusterError
from psephos.rules import select_decision

PENDING = [Upgrade(2, 300), Upgrade(2, 500), Upgrade(3, 500)]


def test_the_only_decision_needs_no_name() -> None:
    assert select_decision(PENDING[:1], None, None) == PENDING[0]


def test_one_of_several_is_withdrawn_by_its_name_alone() -> None:
    assert select_decision(PENDING, 3, None) == select_decision(PENDING, 3, 500) == PENDING[2]
    assert select_decision(PENDING, None, 300) == PENDING[0]
    for version, height in ((None, None), (2, None), (None, 500), (3, 300)):
        with pytest.raises(ClusterError, match="with --version and --height") as refusal:
            select_decision(PENDING, version, height)
        assert "\n  version 3 of the rules from height 500 on" in str(refusal.value)


def test_without_a_decision_there_is_nothing_to_withdraw() -> None:
    with pytest.raises(ClusterError, match="nothing to withdraw"):
        select_decision([], 2, None)
