"""Decides when, and in which round, a sign guard that an operator has resumed may sign the next block.

**When.** No final block is contradicted if every validator has reported its head, this node has the highest, and one
validator still had the newest block: a block is shown to nobody before it is on a validator's disk. No timer can
replace a report, since a host that is merely late may be the only one with that block. Only the operator can.

**In which round.** Above that of every honest validator, which may hold a block that was prepared there with the help
of forgotten PREPAREs. That block would outrank one that became final in a lower round. But a validator that begins far
above the others is lost to their quorum, and a claimed round has no proof. docs/adr/0012 weighs the two.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from chain.finality import ROUND_MAX
from node.consensus.events import PeerStatus
from node.consensus.guard import GuardState
from node.consensus.justification import Committee
from node.consensus.peers import PeerTable

# A claim is followed up to so many rounds above the highest that more than f validators have reported: honest ones
# differ by that much. Beyond, the others would have to count up through rounds that a liar can make ever longer.
ROUNDS_NEAR = 2
OVERRULE_AFTER_MS = 20_000  # so long, a validator may show by a block that the operator has named too low a head

Position = tuple[int, int]  # a height and a round


@dataclass(frozen=True, slots=True)
class Start:
    """The guard may sign from `round` on, once it has waited `after_ms` at this head. None if no wait is enough.

    `claims` has the peers whose word alone holds it back, each with the position at which it claims work.
    """

    round: int | None = None
    after_ms: int = 0
    claims: Mapping[bytes, Position] = field(default_factory=dict)


NO_START = Start()


def named_height(guard: GuardState) -> int | None:
    """The height above which the operator has let this guard sign, by `--above`. None if there is none.

    It holds at every later head, too. Otherwise a liar could use up the command by helping with a single block.
    """
    return None if guard.resumption is None else guard.resumption.above


def others_can_go_on(guard: GuardState, committee: Committee, peers: PeerTable) -> bool:
    """Whether a quorum of the other validators report that they may sign, and no head above this node's.

    For a resumed guard, those that were resumed at this head do not count: they may need it, whatever a liar offers.
    """
    head = committee.parent.number
    offers = [report for report in _reports(guard, committee, peers) if report.may_sign and report.height <= head]
    if guard.resumption is not None:
        offers = [offer for offer in offers if not peers.has_resumed(offer.peer, head)]
    return len(offers) >= committee.quorum


def find_start(guard: GuardState, committee: Committee, peers: PeerTable, forgotten: Mapping[bytes, Position]) -> Start:
    """Judge what the peers have told. `forgotten` has the highest statement of ours that each has sent back.

    Under this node's own address, it has what needs no further witness.
    """
    head = committee.parent.number
    tolerated = committee.tolerance
    named = named_height(guard)
    reports = _reports(guard, committee, peers)
    later = {peer: position for peer, position in forgotten.items() if position[0] > committee.height}
    if later or head < guard.floor or guard.height > committee.height:
        return Start(claims=later)  # a later block is final, even if no validator has reported it
    waits_for_all = named is None
    if len(reports) < (len(committee.validators) if waits_for_all else committee.quorum) - 1:
        return NO_START
    ahead = {report.peer: (report.height + 1, report.round) for report in reports if report.height > head}
    if len(ahead) > tolerated:
        return NO_START
    if ahead and named is None:
        return Start(claims=ahead)

    level = [report for report in reports if report.height == head]
    echoed = {peer: round_ for peer, (height, round_) in forgotten.items() if height == committee.height}
    own_round = max(guard.round if guard.height == committee.height else 0, echoed.get(guard.address, 0))
    credible = _credible_round(level, echoed, tolerated, own_round)
    if any(named == point.height for point in committee.domain.recoveries):
        return Start(_next(credible))  # all that was signed above the point is declared lost

    near = credible + ROUNDS_NEAR
    # Only a validator's first report can tell of forgotten PREPAREs. It may have followed a liar's claim since.
    claimed = [*((report.peer, peers.lowest_round(report.peer)) for report in level), *echoed.items()]
    rounds = [credible, *(report.round for report in level), *(round_ for _, round_ in claimed)]
    near_round = _next(max(round_ for round_ in rounds if round_ <= near))
    # One of more than f witnesses is honest. It has resumed above every honest validator's round, so we may, too.
    is_refuted = sum(peers.has_resumed(report.peer, head) and report.round <= near for report in level) > tolerated
    lone = {peer: (committee.height, round_) for peer, round_ in sorted(claimed) if round_ > near and not is_refuted}
    if named is not None:  # at a later head, there is nothing that this validator could have signed and forgotten
        is_disputed = ahead or (head == named and (lone or others_can_go_on(guard, committee, peers)))
        return Start(near_round, OVERRULE_AFTER_MS if is_disputed else 0, ahead | lone)
    return Start(claims=lone) if lone else Start(near_round)


def _reports(guard: GuardState, committee: Committee, peers: PeerTable) -> list[PeerStatus]:
    return peers.reports([validator for validator in committee.validators if validator != guard.address])


def _credible_round(level: list[PeerStatus], echoed: Mapping[bytes, int], tolerated: int, own_round: int) -> int:
    """The highest round that an honest validator has certainly reached."""
    rounds = [report.round for report in level] + ([] if tolerated else list(echoed.values()))
    return max([own_round, *sorted(rounds, reverse=True)[tolerated:]])


def _next(round_: int) -> int:
    return min(round_ + 1, ROUND_MAX)
