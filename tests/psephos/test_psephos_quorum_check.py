"""Tests which validators count as active, and that a change that would halt the chain needs `--yes`."""

import re
from typing import Any

import pytest

from chain.errors import CommandError
from chain.finality import quorum
from psephos.helpers.quorum_check import absent_of, check_quorum

OWN, NEAR, FAR, NEW, GONE = ("0x" + digit * 40 for digit in "12345")


def status(**changes: Any) -> dict[str, Any]:
    peers = [
        {"address": NEAR, "name": "near", "endpoint": "", "height": hex(98)},
        {"address": FAR, "name": "far", "endpoint": "", "height": hex(97)},
        {"address": NEW, "name": "new", "endpoint": "", "height": None},
    ]
    return {"address": OWN, "name": "validator-1", "height": hex(100), "syncing": False, "peers": peers} | changes


def test_disconnected_or_lagging_validators_count_as_absent() -> None:
    absent = absent_of(status(), [OWN, NEAR, FAR, NEW, GONE], 98)
    assert absent == {
        FAR: "is connected but not synced: at height 97, while the chain is at 98",
        NEW: "is connected but not synced: at an unknown height, while the chain is at 98",
        GONE: "is not connected to validator-1",
    }
    assert absent_of(status(syncing={"highestBlock": "0x99"}), [OWN, NEAR], 98) == {OWN: "is catching up"}


@pytest.mark.parametrize("count", range(1, 8))
def test_change_without_an_active_quorum_requires_yes(count: int) -> None:
    for present in range(count + 1):
        if present >= quorum(count):
            assert check_quorum(count, present, is_sure=False) == ""
            continue
        numbers = re.escape(f"{quorum(count)} of {count} validators would have to take part, but only {present} do")
        with pytest.raises(CommandError, match=rf"{numbers}.*with --yes\. To bring the chain back, start"):
            check_quorum(count, present, is_sure=False)
        assert "To bring the chain back, start" in check_quorum(count, present, is_sure=True)
