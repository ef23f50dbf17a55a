"""Reads what a validator says of its own delays in `poa_status`. It is unproven, and only serves a diagnosis."""

import math
from statistics import median_low
from typing import Any, NamedTuple

from chain.transaction import TRANSACTION_BYTES_MAX
from light.following.rpc_client import hex_bytes, hex_int
from serving.network.link_estimate import SLOWEST_BYTES_PER_S

FIGURE_MAX = 10**9  # a Byzantine validator's figures must not make a sentence long


class PeerLink(NamedTuple):
    """A validator's link to the node with the address `peer`. `bytes_per_s` is 0 unless the link has low bandwidth."""

    peer: bytes
    bytes_per_s: int
    round_trip_s: float


class Delays(NamedTuple):
    """How long the validator's next block has been due, its slowest recent write, and its links.

    `slow_write_s` is 0 unless its disk is slow.
    """

    overdue_s: float = 0
    slow_write_s: float = 0
    links: tuple[PeerLink, ...] = ()

    @property
    def transfer_s(self) -> float:
        """How long the largest transaction takes on its usual link: 0 unless its bandwidth is low.

        It is at most the time on the slowest supported link.
        """
        rates = [max(link.bytes_per_s, SLOWEST_BYTES_PER_S) if link.bytes_per_s else math.inf for link in self.links]
        return TRANSACTION_BYTES_MAX / median_low(rates or [math.inf])


def read_delays(status: dict[str, Any], peers: list[dict[str, Any]]) -> Delays:
    """The delays in a response to `poa_status`, with the links to those of its `peers`. Raises RpcFailure."""
    links = tuple(
        PeerLink(hex_bytes(peer["address"]), _figure(peer, "thinBytesPerS"), _figure(peer, "roundTripMs") / 1000)
        for peer in peers
    )
    return Delays(_figure(status, "overdueMs") / 1000, _figure(status, "slowWriteMs") / 1000, links)


def _figure(told: dict[str, Any], name: str) -> int:
    return min(hex_int(told.get(name) or "0x0"), FIGURE_MAX)
