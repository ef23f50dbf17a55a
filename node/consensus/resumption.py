"""Decides when, and in which round, a validator that has lost its sign guard may sign the very next block.

**The problem.** The sign guard records what a validator has signed, so that it never contradicts itself. A validator
that loses it has *amnesia*. Normally it stays silent until the others have decided every height at which it may have
signed (`Engine._recover_guard`). But if so many have amnesia that the rest are no quorum, as after a restore from
backups, those blocks never come. An operator then runs `psephos guard resume`. The *resumed* guard may sign at a height
at which it may have signed before, and must learn from its peers where that is safe. This resembles the recovery
protocol of Viewstamped Replication (Liskov and Cowling, 2012, section 4.3), but up to f peers may be Byzantine.

Peers tell two things. A *report* is a STATUS: the peer's head and current round, without proof. An *echo* is the newest
statement with this validator's signature that the peer holds.

**Why the simple rules fail.**

- "Start once a quorum has reported." The one validator that is late may be the only one with the newest final block.
  The others would decide another block at that height. No timeout can rule this out. Only the operator can, by naming
  the highest final block with `--above HEIGHT`.
- "Start in round 0." A peer may have prepared block X in round 5, with the help of PREPAREs that are now forgotten. If
  block Y becomes final in round 1, QBFT still prefers X in round 6, because it was prepared in the higher round.
- "Start above the highest reported round." One Byzantine validator reports round 2^31. A validator can never return to
  a lower round, so this one is lost to the quorum, and the chain is stalled for good.

**Invariants.**

1. Without `--above`, the guard signs only once every validator has reported, and none has a higher head. So it
   contradicts no final block that some validator still has.
2. Without `--above`, it starts above every round in which an honest validator can hold its forgotten PREPAREs.
3. It starts at most ROUNDS_NEAR + 1 rounds above the *credible round*: the highest that an honest validator has
   certainly reached, since more than f peers report it or a higher one, or since this validator was there itself.

A round more than ROUNDS_NEAR (two) above the credible one is a *far claim*. Following it would break invariant 3, and
ignoring it might break 2. So the guard waits, and the node tells the operator who makes the claim. The claim is
dismissed once more than f peers have resumed in near rounds, since one of them is honest and has kept invariant 2.

A *recovery point* is an entry in genesis.json by which operators declare all older blocks above a height invalid.

**Decision table** of `find_start`. The first row that fits applies.

       what is known                                      without --above     with --above
    1  the guard or an echo shows a later height          wait                wait
    2  too few have reported                              wait for all        wait for a quorum, counting this node
    3  more than f peers report a higher head             wait, and catch up  wait, and catch up
    4  --above names the height of a recovery point       (does not occur)    start above the credible round
    5  1 to f peers report a higher head                  wait                start after 20 s
    6  the head is already above the named height         (does not occur)    start
    7  there is a far claim                               wait                start after 20 s
    8  the others say that they are a quorum without it   (does not occur)    start after 20 s
    9  none of these                                      start               start

In rows 5 to 9, the guard starts one round above the highest claim that is not far. The 20 s give an honest peer time to
deliver a block which shows that the operator has named too low a height. In row 8, they give the others time to decide
the block, so that this guard need not risk signing. Without `--above`, the engine recovers in the normal way there.

**Example.** Of four validators (f = 1), A and B have lost their guards, and all have head 100. A is resumed. B reports
round 0, C round 3, and D round 4. Two peers have reached round 3, so that is credible. Round 4 is near it, so A starts
height 101 in round 5 (row 9). Had D reported round 50, A would wait and name D (row 7). With `--above 100`, it would
then start in round 4 after 20 s.

docs/adr/0012 weighs the alternatives, and says why resuming beside a Byzantine validator needs a recovery point.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from chain.finality import ROUND_MAX
from node.consensus.events import PeerStatus
from node.consensus.guard import GuardState
from node.consensus.justification import Committee
from node.consensus.peers import PeerTable

# The rounds of honest validators usually differ by no more than this. If a guard started further ahead, the others
# would have to reach it through rounds that a Byzantine validator can make ever longer.
ROUNDS_NEAR = 2
OVERRULE_AFTER_MS = 20_000  # the wait before `--above` overrules a peer that disputes it

Position = tuple[int, int]  # a height and a round


@dataclass(frozen=True, slots=True)
class Start:
    """The decision: the guard may sign from `round` on, once it has waited `after_ms` at this head.

    If `round` is None, it must wait for new information. `claims` is for the operator: the peers that hold the guard
    back, each with the height and round that it claims.
    """

    round: int | None = None
    after_ms: int = 0
    claims: Mapping[bytes, Position] = field(default_factory=dict)


NO_START = Start()


@dataclass(frozen=True, slots=True)
class _Rounds:
    """The peers' claims about the rounds of the next height, in the terms of the module's docstring."""

    credible: int
    highest_near: int
    far_claims: dict[bytes, Position]


def named_height(guard: GuardState) -> int | None:
    """The height above which the operator has let this guard sign, by `--above`. None if there is none.

    It holds at every later head, too. Otherwise a Byzantine validator could help to decide a single block, and then
    stall the chain until the operator gives the command again.
    """
    return None if guard.resumption is None else guard.resumption.above


def others_can_go_on(guard: GuardState, committee: Committee, peers: PeerTable) -> bool:
    """Whether a quorum of the other validators report that they may sign, and no head above this node's.

    If this guard is resumed, peers that were resumed at this head do not count. Together with a Byzantine validator
    that offers to sign and never does, they would look like a quorum, and this node would stay out while they need it.
    """
    head = committee.parent.number
    offers = [report for report in _reports(guard, committee, peers) if report.may_sign and report.height <= head]
    if guard.resumption is not None:
        offers = [offer for offer in offers if not peers.has_resumed(offer.peer, head)]
    return len(offers) >= committee.quorum


def find_start(guard: GuardState, committee: Committee, peers: PeerTable, forgotten: Mapping[bytes, Position]) -> Start:
    """Apply the module's decision table to a resumed guard, for the height that `committee` decides.

    `forgotten` maps each peer to the position of its highest echo that the guard has no record of. An entry under this
    node's own address does not rest on a single peer: it comes from a certificate, or from more than f echoes.
    """
    reports = _reports(guard, committee, peers)
    head = committee.parent.number
    ahead = {report.peer: (report.height + 1, report.round) for report in reports if report.height > head}
    if (wait := _wait_for_head(guard, committee, reports, ahead, forgotten)) is not None:
        return wait

    rounds = _weigh_rounds(guard, committee, peers, forgotten)
    named = named_height(guard)
    if named is None:  # rows 7 and 9
        return Start(claims=rounds.far_claims) if rounds.far_claims else Start(_next(rounds.highest_near))
    if any(named == point.height for point in committee.domain.recoveries):
        return Start(_next(rounds.credible))  # row 4: the point rules out every block that was prepared before
    # Rows 5 to 9. Once the head is above the named height, this validator cannot have signed and forgotten anything.
    is_disputed = ahead or (head == named and (rounds.far_claims or others_can_go_on(guard, committee, peers)))
    return Start(_next(rounds.highest_near), OVERRULE_AFTER_MS if is_disputed else 0, ahead | rounds.far_claims)


def _wait_for_head(
    guard: GuardState,
    committee: Committee,
    reports: list[PeerStatus],
    ahead: Mapping[bytes, Position],
    forgotten: Mapping[bytes, Position],
) -> Start | None:
    """The decision to wait, if this node may lack a final block; else None. The peers `ahead` report a higher head."""
    later = {peer: position for peer, position in forgotten.items() if position[0] > committee.height}
    if later or committee.parent.number < guard.floor or guard.height > committee.height:
        return Start(claims=later)  # row 1: a later block is final, even if no validator has reported it
    waits_for_all = named_height(guard) is None
    if len(reports) < (len(committee.validators) if waits_for_all else committee.quorum) - 1:
        return NO_START  # row 2
    if len(ahead) > committee.tolerance:
        return NO_START  # row 3: one of them is honest
    if ahead and waits_for_all:
        return Start(claims=ahead)  # row 5
    return None


def _weigh_rounds(
    guard: GuardState, committee: Committee, peers: PeerTable, forgotten: Mapping[bytes, Position]
) -> _Rounds:
    """Sort the rounds that are reported or echoed for this height into credible, near and far."""
    level = [report for report in _reports(guard, committee, peers) if report.height == committee.parent.number]
    echoed = {peer: round_ for peer, (height, round_) in forgotten.items() if height == committee.height}
    own_round = max(guard.round if guard.height == committee.height else 0, echoed.get(guard.address, 0))
    credible = _credible_round(level, echoed, committee.tolerance, own_round)
    near = credible + ROUNDS_NEAR
    # Only a peer's first report can be a far claim: rounds that it has entered since then hold no forgotten PREPAREs.
    claimed = [*((report.peer, peers.lowest_round(report.peer)) for report in level), *echoed.items()]
    rounds = [credible, *(report.round for report in level), *(round_ for _, round_ in claimed)]
    highest_near = max(round_ for round_ in rounds if round_ <= near)
    # More than f peers that have resumed in a near round refute all far claims. One of them is honest, and by
    # invariant 2 has started above every round that matters.
    witnesses = sum(peers.has_resumed(report.peer, report.height) and report.round <= near for report in level)
    if witnesses > committee.tolerance:
        return _Rounds(credible, highest_near, {})
    far_claims = {peer: (committee.height, round_) for peer, round_ in sorted(claimed) if round_ > near}
    return _Rounds(credible, highest_near, far_claims)


def _reports(guard: GuardState, committee: Committee, peers: PeerTable) -> list[PeerStatus]:
    return peers.reports([validator for validator in committee.validators if validator != guard.address])


def _credible_round(level: list[PeerStatus], echoed: Mapping[bytes, int], tolerated: int, own_round: int) -> int:
    """The highest round that an honest validator has certainly reached.

    `level` are the reports of this node's head. The `tolerated` highest may be lies, and are left out. A single peer's
    echo may stem from a history that was given up, so it counts only in a network that tolerates no Byzantine peer.
    """
    rounds = [report.round for report in level] + ([] if tolerated else list(echoed.values()))
    return max([own_round, *sorted(rounds, reverse=True)[tolerated:]])


def _next(round_: int) -> int:
    return min(round_ + 1, ROUND_MAX)
