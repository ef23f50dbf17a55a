"""Asks one node which validators are active, and checks that a changed validator set would still have a quorum."""

import time
from collections.abc import Collection, Mapping
from typing import Any

from chain.errors import CommandError
from chain.finality import quorum
from psephos.helpers.nodeclient import NodeClient
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S

# A validator counts as active if it reaches the queried node's height within this time. It may have to ask for a block.
SYNCED_S = 3 * SLOWEST_ROUND_TRIP_S
REMEDY = (
    "To bring the chain back, start or resume the missing validators. If they are permanently lost, see "
    "`psephos override` (docs/guides/lost-quorum.md)"
)


def find_absent(node: NodeClient, validators: Collection[str]) -> dict[str, str]:
    """Map each inactive validator's address (0x-hex, lower case) to the reason why it is inactive."""
    status = node.ask("poa_status")
    deadline = time.monotonic() + SYNCED_S
    height = int(status["height"], 16)
    while (absent := absent_of(status, validators, height)) and time.monotonic() < deadline:
        time.sleep(0.2)
        status = node.ask("poa_status")
    return absent


def absent_of(status: Mapping[str, Any], validators: Collection[str], height: int) -> dict[str, str]:
    """Map each inactive validator's address to the reason why it is inactive, based on one `poa_status` response.

    A peer counts as inactive until it reaches `height`.
    """
    heights = {peer["address"]: peer["height"] for peer in status["peers"]}
    absent = {}
    for address in validators:
        if address == status["address"]:
            if status["syncing"]:
                absent[address] = "is catching up"
        elif address not in heights:
            absent[address] = f"is not connected to {status['name']}"
        elif heights[address] is None or int(heights[address], 16) < height:
            known = "an unknown height" if heights[address] is None else f"height {int(heights[address], 16)}"
            absent[address] = f"is connected but not synced: at {known}, while the chain is at {height}"
    return absent


def check_quorum(count: int, present: int, *, is_sure: bool) -> str:
    """Check that `present` active validators out of `count` form a quorum. Returns an empty string if they do.

    Without a quorum, the chain would halt, and no vote could undo the change. In that case, this function raises
    CommandError, or returns a warning if the operator has accepted the risk (`is_sure`).
    """
    needed = quorum(count)
    if present >= needed:
        return ""
    text = f"{needed} of {count} validators would have to take part, but only {present} do: the chain would halt"
    if not is_sure:
        raise CommandError(
            f"{text}, and no vote could undo the change. Nothing was sent: start the missing validators first "
            f"(or resume them, if they are paused), or repeat the command with --yes. {REMEDY}"
        )
    return f"{text}. {REMEDY}"
