"""Tests what `psephos rules` refuses to vote for."""

from argparse import Namespace
from typing import Any, cast

import pytest

from chain.errors import CommandError
from chain.rules import NEWEST
from psephos.commands.rules import _propose, _withdraw


def test_without_a_decision_there_is_nothing_to_withdraw() -> None:
    with pytest.raises(CommandError, match="nothing to withdraw"):
        _withdraw(cast(Any, Namespace(decided=None)))


@pytest.mark.parametrize(("in_force", "words"), [(1, "--rules-version 1: expected a later"), (NEWEST, "no later one")])
def test_an_old_version_is_refused_with_the_true_reason(in_force: int, words: str) -> None:
    with pytest.raises(CommandError, match=words):
        _propose(Namespace(rules_version=1), cast(Any, None), cast(Any, Namespace(version=in_force)))
