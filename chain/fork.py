"""A fork: two blocks of one height, each certified by the validators in force there.

It takes a third of the validators, retired keys, or a recovery that has lost blocks. So a fork is evidence, and never
just wrong data from a bad peer.
"""

from dataclasses import dataclass, field
from typing import Any

from chain import hexes
from chain.errors import short_repr
from chain.finality import Certificate, InvalidCertificate, unpack_certificate


@dataclass(frozen=True, slots=True)
class Fork:
    """At `height`, whoever saw the fork had the block `ours`, and was shown `theirs`. Each is a hash of 32 bytes.

    `certificates` are those that were at hand: of both blocks, of one, or none.
    """

    height: int
    ours: bytes
    theirs: bytes
    certificates: tuple[Certificate, ...] = field(default=(), compare=False)

    def __str__(self) -> str:
        return (
            f"fork at height {self.height}: validators have certified both block {hexes.data(self.ours)} (ours) "
            f"and block {hexes.data(self.theirs)}"
        )

    def is_same(self, other: "Fork") -> bool:
        """Whether both are about the same two blocks, seen from either side."""
        return {self.ours, self.theirs} == {other.ours, other.theirs}


def fork_document(fork: Fork) -> dict[str, object]:
    """The JSON object that `parse_fork` reads back."""
    return {
        "height": fork.height,
        "ours": hexes.data(fork.ours),
        "theirs": hexes.data(fork.theirs),
        "certificates": [
            {"round": each.round, "block_hash": hexes.data(each.block_hash), "seals": list(map(hexes.data, each.seals))}
            for each in fork.certificates
        ],
    }


def parse_fork(document: Any) -> Fork:
    """Parse the JSON object of a fork. Checks its form, but no seals. Raises ValueError."""
    match document:
        case {"height": int(height), "ours": ours, "theirs": theirs, "certificates": [*certificates]}:
            parsed = tuple(_parse_certificate(height, each) for each in certificates)
            return Fork(height, hexes.parse_data(ours, length=32), hexes.parse_data(theirs, length=32), parsed)
    raise ValueError(f"a fork is {short_repr(document)}; expected an object with height, ours, theirs and certificates")


def _parse_certificate(height: int, document: Any) -> Certificate:
    try:
        seals = list(map(hexes.parse_data, document["seals"]))
        return unpack_certificate([height, document["round"], hexes.parse_data(document["block_hash"]), seals])
    except (InvalidCertificate, KeyError, TypeError):
        raise ValueError(f"a certificate is {short_repr(document)}; expected round, block_hash and seals") from None
