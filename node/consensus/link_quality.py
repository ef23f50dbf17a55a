"""The figures of a link to a peer, and of those to the fastest quorum. `node.p2p.link_meter` measures them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from serving.network.link_estimate import SLOWEST_BYTES_PER_S

SATURATED_MS = 2_000  # a busy process does not hold up transfers for so long without a quick one between them
LATELY_MS = 60_000  # evidence of a slow link or disk expires after this time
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
    saturated_ago_ms: int = 0  # the time since the latest transfer that was limited by the link
    earlier_ms: int = 0  # the part of `saturated_ms` from before a gap of LATELY_MS between such transfers
    earlier_ago_ms: int = 0  # the time since that gap began
    faster_direction: "Link | None" = None  # the figures of the other direction, if that was saturated, too

    def expire(self, height_age_ms: int) -> "Link":
        """These figures, without a low bandwidth that was out of date when the height began, `height_age_ms` ago.

        Small messages cannot show that a link has become fast again, so a low bandwidth has to expire. But it must not
        do so during a height: a link can be idle for minutes while the round's block crosses another one.

        The transfers before a long gap expire on their own. Otherwise one brief delay would bring them all back.
        """
        if not self.saturated_ms or self.saturated_ago_ms - height_age_ms < LATELY_MS:
            if self.earlier_ms and self.earlier_ago_ms - height_age_ms >= LATELY_MS:
                return replace(self, saturated_ms=self.saturated_ms - self.earlier_ms, earlier_ms=0)
            return self
        if self.faster_direction is not None:
            return self.faster_direction.expire(height_age_ms)
        return replace(self, saturated_ms=0, earlier_ms=0)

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
        """The size of a block or a response that holds up the link briefly, yet is worth its round trips."""
        return max(PORTION_BYTES_MIN, int(self.bytes_per_s * (PORTION_MS + self.round_trip_ms) / 1000))


def slowest_needed(links: Sequence[Link], count: int) -> Link:
    """The figures that the best `count` of these links reach. No link outside of those can make them worse."""
    if count == 0:
        return Link(bytes_per_s=UNLIMITED_BYTES_PER_S)
    if count > len(links):
        return Link()
    # Each figure is ranked on its own. Otherwise a peer could earn its rank by one figure, and then dictate another.
    round_trip_ms = sorted(link.round_trip_ms for link in links)[count - 1]
    saturated_ms = sorted(link.saturated_ms for link in links)[count - 1]
    if saturated_ms:  # a link that was never saturated may be much faster than its figure, so it ranks first
        bytes_per_s = sorted(links, key=lambda link: (link.saturated_ms > 0, -link.bytes_per_s))[count - 1].bytes_per_s
    else:
        bytes_per_s = sorted(link.bytes_per_s for link in links)[-count]
    return Link(round_trip_ms, bytes_per_s, saturated_ms)
