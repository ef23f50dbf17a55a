"""Leads requests away from a gateway that answers, but cannot deliver.

A gateway that is cut off from the validators never fails: it journals each record and says `pending`, and it answers
reads from its last proven state. So failover alone would stay with it, while a healthy gateway stands idle.

The `level` and `stale` of each response give a gateway its `Ability`. Requests prefer the ablest gateway. If a less
able one has answered anyway, `reconsider` decides whether that response is enough. When no gateway is abler, as without
a quorum, nothing changes. A gateway that is avoided gets no requests, so `/ready` tells when it has recovered.

Preference must never reverse a voter's votes. Suppose that an election has `revote`, vote A is pending at the first
gateway, and the voter's newer vote B is confirmed at the second. The first gateway knows a repeat of A for what it is.
The second would take it for a new vote, which replaces B. So a vote follows the preference only once its election is
known not to have `revote` (`Delivery.follows_preference`).
"""

from collections.abc import Sequence

from psephos_client import shapes
from psephos_client.delivery import Delivery, election_path, query
from psephos_client.pool import Ability, Call, Gateway, Steps


def refresh_abilities(call: Call) -> Steps[None]:
    """While some gateway is impaired, keep the knowledge of all up to date. Otherwise this sends nothing."""
    gateways = call.others(None)
    if len(gateways) > 1 and any(gateway.ability < Ability.DELIVERS for gateway in gateways):
        for gateway in gateways:
            yield from call.check_ability(gateway)


def skipped_for(call: Call, chosen: Gateway) -> list[Gateway]:
    """The gateways that come before the chosen one in the caller's list, and are passed over as less able."""
    earlier = call.pool.gateways[: call.pool.gateways.index(chosen)]
    return [gateway for gateway in earlier if gateway.ability < chosen.ability and gateway in call.others(None)]


def reconsider(call: Call, gateway: Gateway, answered: Sequence[Delivery]) -> Steps[None]:
    """Ask an abler gateway, if there is one, wherever this gateway's response may be due to its being cut off."""
    doubtful = [delivery for delivery in answered if delivery.is_doubtful]
    if not doubtful or not call.others(gateway):
        return
    yield from call.check_ability(gateway)  # anchors and refusals come without a level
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
