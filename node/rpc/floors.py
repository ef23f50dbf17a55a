"""Raises the limits under which a node could not serve the gateways, mirrors and publishers of its own network.

Those callers split what is too large. So a limit has a floor only if a single block, transaction or call needs one.
"""

from dataclasses import replace
from typing import Any

from chain.genesis import Genesis
from chain.transaction import TRANSACTION_BYTES_MAX
from light.following.rpc_client import block_response_bytes
from node.rpc.limits import Limits
from node.rpc.methods.eth_state import PROOF_SLOTS_MAX
from node.rpc.working_memory import BODY_COPIES
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S
from serving.settings import at_least

_ENVELOPE = 256  # room for the rest of a call, such as its method and id: enough in bytes, and in JSON values
_TRANSACTION_CALL_BYTES = 2 * TRANSACTION_BYTES_MAX + _ENVELOPE  # in hex
_CONNECTIONS = 16, "a gateway that polls, probes, sends and reads at once"
_ROUND_TRIP = SLOWEST_ROUND_TRIP_S, "one call on a slow link"


def with_floors(limits: Limits, genesis: Genesis) -> Limits:
    """The limits that a node uses in place of the configured ones. Logs a warning for each limit that it raises."""
    floors: dict[str, tuple[Any, str]] = {
        "body_bytes_max": (_TRANSACTION_CALL_BYTES, "one transaction"),
        "working_bytes_max": (BODY_COPIES * _TRANSACTION_CALL_BYTES, "one transaction"),
        "response_bytes_max": (block_response_bytes(genesis), "one full block with its receipts"),
        "json_depth_max": (4, "one call in a batch"),
        "json_values_max": (PROOF_SLOTS_MAX + _ENVELOPE, "one call of eth_getProof"),
        "call_timeout_s": (limits.poll_wait_ms_max / 1000 + 1, "one poll that waits for poll_wait_ms_max"),
        "sender_timeout_s": _ROUND_TRIP,
        "idle_timeout_s": _ROUND_TRIP,
        "connections_max": _CONNECTIONS,
        "connections_per_address_max": _CONNECTIONS,
    }
    used = {name: at_least(f"rpc.limits.{name}", getattr(limits, name), *floor) for name, floor in floors.items()}
    return replace(limits, **used)
