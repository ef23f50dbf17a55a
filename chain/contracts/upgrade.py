"""Reads the validators' decisions to upgrade the rules.

A decision ("version V from height H") is encoded as a special address, called a marker. The validators vote to add the
marker to the gateway list. Every rules version supports such a vote. Nobody has a marker's private key, so the entry
is harmless to older programs. Newer programs read the decision from the marker.

The rules change in an empty block at or above height H, as soon as a proposer sees that a quorum supports the new
version. See docs/adr/0008 for the reasons behind this design.
"""

from typing import NamedTuple

from chain.contracts import members, proposals
from chain.contracts.layout import Slots
from chain.contracts.members import Role
from chain.contracts.proposals import NOBODY, ProposalKind

NOTICE_BLOCKS = 20
"""New rules take effect at least this many blocks after the decision, even if the marker names an earlier height."""
HEIGHT_MAX = (1 << 40) - 1
_PREFIX = b"psephos rules"


class Upgrade(NamedTuple):
    """A decision to upgrade: the new rules version, and the earliest height at which it may be activated."""

    version: int
    height: int


def marker(upgrade: Upgrade) -> bytes:
    """Encode an upgrade as a marker address: "psephos rules" ‖ version (u16) ‖ height (u40)."""
    return _PREFIX + upgrade.version.to_bytes(2, "big") + upgrade.height.to_bytes(5, "big")


def read_marker(address: bytes) -> Upgrade | None:
    """Decode the upgrade from a marker address. Returns None if the address is not a marker."""
    if not address.startswith(_PREFIX):
        return None
    return Upgrade(int.from_bytes(address[13:15], "big"), int.from_bytes(address[15:], "big"))


def without_markers(gateways: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """Filter the upgrade markers out of a gateway list, leaving only real gateways."""
    return tuple(address for address in gateways if not address.startswith(_PREFIX))


def decided(state: Slots, version: int) -> Upgrade | None:
    """Find the next upgrade beyond `version` that the validators have approved. Returns None if there is none.

    The result includes the earliest height at which the upgrade may be activated.
    """
    found = []
    for address in members.gateways(state):
        upgrade = read_marker(address)
        if upgrade is None or upgrade.version <= version:
            continue
        proposal = proposals.latest(state, ProposalKind.ADD_GATEWAY, address, NOBODY)
        if proposal is not None and proposal.decided_at:  # a marker counts only if validators voted to add it
            found.append(Upgrade(upgrade.version, max(upgrade.height, proposal.decided_at + NOTICE_BLOCKS)))
    return min(found, key=lambda each: (each.height, -each.version), default=None)


def clear_markers(state: Slots, version: int) -> None:
    """Remove obsolete upgrade markers from the gateway list.

    Once `version` is active, the markers for that version and for older versions are no longer needed.
    """
    done = [each for each in members.gateways(state) if (read := read_marker(each)) and read.version <= version]
    members.change_members(state, Role.GATEWAY, done, ())
