"""Leads requests away from a gateway that answers, but cannot deliver records to the validators.

A gateway that is cut off from the validators still answers. It stores each record in its journal and says `pending`,
and it answers reads from the last state that it has verified. So failover alone would stay with it, while a healthy
gateway stands idle.

The fields `level` and `stale` of its responses give each gateway an `Ability`, and requests prefer the ablest gateway.
If a less able one has answered anyway, `reconsider` decides whether that response is enough. If no gateway is abler, as
when the whole network lacks a quorum, nothing changes. A gateway that is avoided gets no requests that would show its
recovery, so calls ask its `/ready` about every 5 s.

The preference must never reverse a voter's votes. Suppose that an election has `revote`, vote A is pending at the first
gateway, and the voter's newer vote B is confirmed at the second. The first gateway would recognise a repeat of A. The
second would take it for a new vote, which replaces B. So a vote follows the preference only once its election is known
not to have `revote` (`Delivery.follows_preference`).
"""

from collections.abc import Sequence

from psephos_client import shapes
from psephos_client.delivery import Delivery, election_path, query
from psephos_client.pool import Ability, Call, Gateway, Steps


def refresh_abilities(call: Call) -> Steps[None]:
    """If some gateway may be unable to deliver, update the ability of all that are up. Otherwise send nothing."""
    gateways = call.others(None)
    if len(gateways) > 1 and any(gateway.ability < Ability.DELIVERS for gateway in gateways):
        for gateway in gateways:
            yield from call.check_ability(gateway)


def skipped_for(call: Call, chosen: Gateway) -> list[Gateway]:
    """The gateways that come before the chosen one in the caller's list, and are passed over as less able."""
    earlier = call.pool.gateways[: call.pool.gateways.index(chosen)]
    return [gateway for gateway in earlier if gateway.ability < chosen.ability and gateway in call.others(None)]


def reconsider(call: Call, gateway: Gateway, answered: Sequence[Delivery]) -> Steps[None]:
    """Send requests on to an abler gateway, if there is one, where this gateway's response is doubtful.

    A response is doubtful if a gateway that is cut off would give it: `pending`, a `stale` result, or a refusal such as
    `unknown-election`. Before a vote is moved, its election is looked up to see whether it has `revote`.
    """
    doubtful = [delivery for delivery in answered if delivery.is_doubtful]
    if not doubtful or not call.others(gateway):
        return
    yield from call.check_ability(gateway)  # responses to anchors, and refusals, have no `level`
    yield from refresh_abilities(call)
    abler = [other for other in call.others(gateway) if other.ability > gateway.ability]
    if not abler:
        return
    for election_id in dict.fromkeys(delivery.vote.election_id for delivery in doubtful if delivery.vote):
        if election_id not in call.pool.movable:
            election = yield from call.ask_once(abler, query(election_path(election_id), shapes.election))
            call.pool.note_election(election_id, election)
    for delivery in doubtful:
        if delivery.follows_preference(call):
            delivery.leave_for(abler)
