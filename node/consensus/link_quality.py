"""The figures of a link to a peer, and of those to the fastest quorum. `node.p2p.link_meter` measures them."""

from collections.abc import Sequence
from dataclasses import dataclass

from serving.link_estimate import SLOWEST_BYTES_PER_S

SATURATED_MS = 2_000  # a busy process does not hold up transfers for so long without a quick one between them
LATELY_MS = 60_000
UNLIMITED_BYTES_PER_S = 1 << 40
PORTION_MS = 500
PORTION_BYTES_MIN = 256 << 10


@dataclass(frozen=True, slots=True)
class Link:
    """A link's figures, for its slower direction. The defaults describe a link of which nothing is known."""

    round_trip_ms: int = 0
    bytes_per_s: float = SLOWEST_BYTES_PER_S  # unless `saturated_ms` is set, the link may well carry more
    saturated_ms: int = 0  # how long the latest transfers have taken together, of which each was limited by the link
    quiet_ms: int | None = None  # the time since a large frame was last under way; None if none ever was
    has_backlog: bool = False  # whether gossip waits to be sent
    is_opening: bool = False  # whether the peer's first messages may still be on their way

    @property
    def is_low_bandwidth(self) -> bool:
        """Whether `bytes_per_s` is beyond doubt all that the link carries."""
        return self.saturated_ms >= SATURATED_MS

    @property
    def saturated_bytes_per_s(self) -> int:
        """The rate to tell people: `bytes_per_s` if the link's low bandwidth has lately held up transfers.

        Otherwise 0.
        """
        return int(self.bytes_per_s) if self.is_low_bandwidth and (self.quiet_ms or 0) < LATELY_MS else 0

    def transfer_ms(self, bytes_count: int) -> int:
        """How long these bytes take, without the round trip. 0 unless the link has limited the latest transfer."""
        return int(1000 * bytes_count / self.bytes_per_s) if self.saturated_ms else 0

    @property
    def portion_bytes(self) -> int:
        """The size of a block or an answer that holds up the link briefly, yet is worth its round trips."""
        return max(PORTION_BYTES_MIN, int(self.bytes_per_s * (PORTION_MS + self.round_trip_ms) / 1000))


def slowest_needed(links: Sequence[Link], count: int) -> Link:
    """The figures that the best `count` of these links reach. No link outside of those can make them worse."""
    if count == 0:
        return Link(bytes_per_s=UNLIMITED_BYTES_PER_S)
    if count > len(links):
        return Link()
    saturated = sorted(links, key=lambda link: (link.saturated_ms > 0, -link.bytes_per_s))[count - 1]
    round_trip_ms = sorted(link.round_trip_ms for link in links)[count - 1]
    bytes_per_s = (
        saturated.bytes_per_s if saturated.saturated_ms else sorted(link.bytes_per_s for link in links)[-count]
    )
    return Link(round_trip_ms, bytes_per_s, saturated.saturated_ms)
