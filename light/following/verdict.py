"""May this process say "confirmed"? One pure function decides it, from what the validators have shown.

docs/concepts/way-of-a-ballot.md has the table of its states. `light.following.loss_watch` gathers the evidence.
"""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from chain.domain import RecoveryPoint
from chain.finality import quorum
from chain.fork import Fork

AHEAD_AFTER_S = 10.0
ALL_BLOCKS = math.inf
NO_BLOCK = -1


@dataclass(frozen=True, slots=True)
class FinalityVerdict:
    """Says which of its verified blocks a process may still call final. Callers ask `may_confirm`.

    `status` is "forked" if the process reads and sends nothing more, and "ahead" if a quorum has lacked its blocks for
    AHEAD_AFTER_S. `doubt` says why blocks above `held_height` may be lost; it is empty if nothing points to that.
    `is_backed`: the validators have just shown that nothing is lost, so records may be deleted from the journal.
    `lost_fork` is the fork on whose losing side the process is, until a quorum shows its blocks again.
    `missing_point` is a recovery point that the validators name, and that the process's genesis file lacks.
    `lacking_since_s` is the time since which a quorum has lacked the blocks, on the clock that `judge` is given.
    """

    status: Literal["", "ahead", "forked"] = ""
    held_height: float = ALL_BLOCKS
    doubt: str = ""
    is_backed: bool = False
    lost_fork: Fork | None = None
    lacking_since_s: float = math.inf
    missing_point: RecoveryPoint | None = None

    def may_confirm(self, height: float = ALL_BLOCKS) -> bool:
        """Whether the verified block at `height` may be called final; by default, whether all of them may."""
        return height <= self.held_height

    @property
    def is_forked(self) -> bool:
        return self.status == "forked"


class Testimony(NamedTuple):
    """The remembered blocks that a node which can be reached has shown. `address` is the one that it claims.

    Unless it `lacks` some, it has them all. It has those up to `shared_height`. With a `fork`, it has shown a certified
    other block in the place of one.
    """

    address: bytes
    lacks: bool
    shared_height: int
    fork: Fork | None = None


class PointsClaim(NamedTuple):
    """The address that a node has claimed last, and those of its recovery points that this process lacks."""

    address: bytes
    points: Collection[RecoveryPoint]


class Evidence(NamedTuple):
    """All that a verdict rests on, beside the previous one and the time."""

    testimonies: Sequence[Testimony]
    members: Collection[bytes]  # the addresses of the validators that decide the next height
    nodes: int  # how many nodes the process can ask
    all_probed: bool  # whether each of them has answered or failed at least once
    newest: int  # the height of the newest remembered block
    has_grown: bool = False  # whether this process has followed the chain beyond all that earlier ones left to it
    ruled_out: str = ""  # why the operator's own files rule the remembered blocks out, whoever answers
    claims: Sequence[PointsClaim] = ()  # also of nodes that have fallen silent since

    @property
    def blocking(self) -> int:
        """So many validators that the rest are no quorum."""
        return len(self.members) - quorum(len(self.members)) + 1

    def are_enough(self, nodes: Sequence[Testimony], needed: int) -> bool:
        """Whether these nodes claim the addresses of `needed` validators, or else are all that the process can ask."""
        addresses = {node.address for node in nodes}
        return len(addresses.intersection(self.members)) >= needed or len(nodes) == self.nodes


def judge(
    before: FinalityVerdict, now_s: float, evidence: Evidence, describe: Callable[[Fork], str] = str
) -> FinalityVerdict:
    """The verdict that follows on `before`. `now_s` is a monotonic time; `describe` puts a lost fork into words.

    In an outage nothing speaks against the remembered blocks, so they are believed, unless the process had stopped.
    """
    having = [node for node in evidence.testimonies if not node.lacks]
    lacking = [node for node in evidence.testimonies if node.lacks]
    needed = quorum(len(evidence.members))
    is_held = evidence.are_enough(having, needed)

    lost_fork = _lost_fork(before, evidence, is_held)
    since_s = _lacking_since_s(before, now_s, evidence, lacking)

    if point := _missing_point(evidence):
        doubt = (
            f"the validators name a recovery point ({point}) that this process's genesis.json lacks. It needs the new "
            "file: get that from the network's operators, and start it again (docs/guides/forks.md)"
        )
        return FinalityVerdict("forked", NO_BLOCK, doubt, False, lost_fork, since_s, missing_point=point)
    doubt = evidence.ruled_out or (describe(lost_fork) if lost_fork else "")
    if doubt:
        return FinalityVerdict("forked", NO_BLOCK, doubt, lost_fork=lost_fork, lacking_since_s=since_s)
    is_ahead = now_s - since_s >= AHEAD_AFTER_S
    if is_ahead or (lacking and not having):
        held_height = max((node.shared_height for node in lacking), default=before.held_height)
        doubt = f"the validators that answer lack block {evidence.newest}, which was verified here"
        return FinalityVerdict("ahead" if is_ahead else "", held_height, doubt, lacking_since_s=since_s)
    if evidence.newest > 0 and not having and not evidence.all_probed:
        return FinalityVerdict("", NO_BLOCK, "the validators have not answered yet", lacking_since_s=since_s)
    is_growing = evidence.has_grown and bool(having) and not lacking
    return FinalityVerdict(is_backed=is_held or is_growing, lacking_since_s=since_s)


def _lacking_since_s(before: FinalityVerdict, now_s: float, evidence: Evidence, lacking: Sequence[Testimony]) -> float:
    """The time since which a quorum has lacked the remembered blocks; infinite if none does."""
    if evidence.are_enough(lacking, quorum(len(evidence.members))):
        return min(before.lacking_since_s, now_s)
    if before.status and len(lacking) == len(evidence.testimonies):
        return before.lacking_since_s  # a process that has stopped does not resume just because validators fall silent
    return math.inf


def _lost_fork(before: FinalityVerdict, evidence: Evidence, is_held: bool) -> Fork | None:
    """A fork is lost once so many validators have the other block that the rest are no quorum.

    That outweighs a quorum for the remembered blocks, since addresses are only claimed.
    """
    forked = [node for node in evidence.testimonies if node.fork is not None]
    if forked and evidence.are_enough(forked, evidence.blocking):
        return forked[0].fork
    return None if is_held else before.lost_fork


def _missing_point(evidence: Evidence) -> RecoveryPoint | None:
    """A point that so many validators name that the rest are no quorum, or that all nodes name.

    An address counts only if all who claim it agree. So impostors cannot stop a process by an invented point. Byzantine
    validators can silence as many honest validators in this way, but enough remain.
    """
    for point in sorted({point for claim in evidence.claims for point in claim.points}):
        naming = [claim.address for claim in evidence.claims if point in claim.points]
        denying = {claim.address for claim in evidence.claims if point not in claim.points}
        undisputed = set(naming).intersection(evidence.members) - denying
        if len(undisputed) >= evidence.blocking or len(naming) == evidence.nodes:
            return point
    return None
