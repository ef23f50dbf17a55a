"""Repeats a request, at the same gateway or at another, until it has an outcome or the call's time is over.

A gateway may be dead, busy or cut off, and a response may get lost. A caller should not have to handle any of this.
Repeating is safe because a record carries its own id: the chain counts it once, however many copies arrive. The
exceptions are a vote that could replace a newer one, and the creation of a random key. Those stay with their gateway.

This module has the loop. It waits until an attempt is due, makes the attempt, and hands the result to the request's
`Delivery`. The rules for what a result means, and for which gateway is next, are in `delivery`. `deliver` runs the loop
for one request, and `deliver_votes` runs it for the many votes of `submit_votes`.

For example, a client has the gateways A and B, and the default timeout of 60 s. A refuses the connection, so the vote
goes to B at once. If B is down too, the client keeps trying both. The pause before it asks the same gateway again
begins at up to 0.1 s, and doubles with each attempt to at most 2 s. If neither gateway is back within the 60 s, the
call raises `OutcomeUnknown`.
"""

from collections.abc import Sequence
from typing import Any

from psephos_client import preference, shapes, sharing
from psephos_client.batching import BATCH_VOTES_MAX, BatchSizes, as_response, batch_request, bisect
from psephos_client.delivery import POLL_WAIT_S, Delivery, election_path, query, status_query
from psephos_client.errors import Refused
from psephos_client.pool import GATEWAY_WAIT_S, Call, Gateway, GatewayResponse, NoResponse, Pause, Steps

# With these HTTP statuses, a gateway refuses a request that it cannot read. A single vote can cause that for its whole
# batch, for example with text that is not valid Unicode.
_UNREADABLE = (400, 413, 422)


def deliver(call: Call, delivery: Delivery, *, reconsiders: bool = True) -> Steps[Any]:
    """Send one request until it has an outcome, and return the response's JSON. Raises Refused or OutcomeUnknown.

    If the response comes from a gateway that is cut off from the validators, a better gateway may be asked as well (see
    `preference`). `reconsiders=False` turns that off, for a caller that asks the other gateways itself.
    """
    while due := (yield from _wait_for_turn(call, [delivery])):
        gateway, _ = due
        if not delivery.claim(call, gateway):
            continue
        skipped = preference.skipped_for(call, gateway)
        result = yield from sharing.attempt(call, gateway, delivery)
        _back_off(call, gateway, [delivery], result)
        delivery.note(call, gateway, result, skipped)
        if reconsiders:
            yield from preference.reconsider(call, gateway, [delivery])
    if delivery.error is not None:
        raise delivery.error
    return delivery.response


def deliver_votes(call: Call, votes: Sequence[Delivery]) -> Steps[dict[str, Any]]:
    """Send votes in batches until each has ended. Returns the last successful response to a batch, or {} if none came.

    Each vote's own outcome is left in its `Delivery`.

    The votes are sent in rounds. A round queues the votes that are due, those with the fewest attempts first, and gives
    each one attempt. To make a batch, it looks only at the first 1,000 of the queue. Looking at all votes for each
    batch would take quadratic time: 100,000 votes in 100 batches would be examined 100 times each.
    """
    last: dict[str, Any] = {}
    sizes = BatchSizes()
    while turn := (yield from _wait_for_turn(call, votes)):
        gateway, due = turn
        queue = sorted(due, key=lambda vote: vote.attempts)
        turn = gateway, queue[:BATCH_VOTES_MAX]
        while turn:
            gateway, due = turn
            last = (yield from _deliver_batch(call, gateway, sizes.take(due, call.left_s), queue, sizes)) or last
            turn = yield from _wait_for_turn(call, queue[:BATCH_VOTES_MAX])
    return last


def _deliver_batch(
    call: Call, gateway: Gateway, batch: list[Delivery], queue: list[Delivery], sizes: BatchSizes
) -> Steps[dict[str, Any]]:
    """Make one attempt with a batch, and tell each vote its result. Returns a successful response, or else {}.

    The batch's votes leave the round's `queue`. But if the gateway could not read a batch of several votes, they stay
    in the queue, and are sent again in two halves.
    """
    skipped = preference.skipped_for(call, gateway)
    result = yield from _send_batch(call, gateway, batch, sizes)
    if isinstance(result, GatewayResponse) and result.status in _UNREADABLE and not result.is_foreign and batch[1:]:
        bisect(batch)
        return {}
    is_busy = isinstance(result, GatewayResponse) and result.retry_after_s
    _back_off(call, gateway, queue if is_busy else batch, result)  # `Retry-After` also holds for the unsent votes
    sent = set(batch)
    queue[:BATCH_VOTES_MAX] = [vote for vote in queue[:BATCH_VOTES_MAX] if vote not in sent]
    success = result.document if isinstance(result, GatewayResponse) and result.status < 300 else {}
    results = [as_response(outcome) for outcome in success["results"]] if success else [result] * len(batch)
    for vote, own in zip(batch, results, strict=True):
        vote.note(call, gateway, own, skipped)
    yield from preference.reconsider(call, gateway, batch)
    return success


def _send_batch(
    call: Call, gateway: Gateway, batch: list[Delivery], sizes: BatchSizes
) -> Steps[GatewayResponse | NoResponse]:
    """Send a batch once, and adjust `sizes` to the time that it took, or to the lack of a response."""
    wait_s = POLL_WAIT_S if all(vote.acknowledged_by is gateway for vote in batch) else GATEWAY_WAIT_S
    request = batch_request([vote.request.body for vote in batch], wait_s, sizes.expected_s(batch))
    result = yield from call.attempt(gateway, request, next((vote.setback for vote in batch if vote.setback), None))
    if isinstance(result, GatewayResponse) and result.status < 300:
        outcomes = zip(batch, result.document["results"], strict=True)
        taken = [vote for vote, outcome in outcomes if outcome["status"] not in ("rejected", "not_taken")]
        sizes.note_response(taken, result.took_s)
    elif result.was_sent if isinstance(result, NoResponse) else result.is_foreign:  # a proxy's error may be a timeout
        sizes.note_no_response(batch)
    return result


def _back_off(call: Call, gateway: Gateway, sent: Sequence[Delivery], result: GatewayResponse | NoResponse) -> None:
    """Set when these deliveries may next go to this gateway: after its `Retry-After`, plus a growing pause."""
    asked_s = result.retry_after_s if isinstance(result, GatewayResponse) else 0
    at_s = call.pool.clock() + asked_s + call.backoff_s(sent[0].attempts)
    for delivery in sent:
        delivery.not_before_s[gateway] = at_s


def _wait_for_turn(call: Call, deliveries: Sequence[Delivery]) -> Steps[tuple[Gateway, list[Delivery]] | None]:
    """Wait until the next attempt is due. Returns its gateway, and the deliveries that are due there.

    Returns None once all deliveries have ended. If no further attempt can begin before the call's deadline, this ends
    the open deliveries with `Delivery.give_up`. A vote is held back until the same voter's earlier vote (`after`) has a
    response or is refused.
    """
    waiting = [delivery for delivery in deliveries if delivery.is_open]
    ready = [
        delivery
        for delivery in waiting
        if delivery.after is None or delivery.after.response or isinstance(delivery.after.error, Refused)
    ]
    yield from _release_stranded(call, ready)
    if any(delivery.follows_preference(call) for delivery in ready):
        yield from preference.refresh_abilities(call)
    while ready:
        now_s = call.pool.clock()
        plans = [delivery.next_attempt(call, now_s) for delivery in ready]
        at_s, gateway = first = min(plans, key=lambda plan: plan[0])
        if at_s >= call.end_s:
            break
        if at_s <= now_s:
            return gateway, [delivery for delivery, plan in zip(ready, plans, strict=True) if plan == first]
        yield Pause(at_s - now_s)
    for delivery in waiting:
        delivery.give_up(call, f"There is no outcome within {call.timeout_s:g} s.")
    return None


def _release_stranded(call: Call, deliveries: Sequence[Delivery]) -> Steps[None]:
    """Let votes that are pending at a dead gateway go to another gateway, where that is safe.

    The danger is an election with `revote`, in which a late copy of a vote could replace the voter's newer vote. So
    this asks the other gateways, and releases a vote in two cases: its election has no `revote`; or the chain already
    has the vote, and will therefore ignore any copy. Otherwise the vote keeps waiting for its gateway.
    """
    stranded: dict[str, list[tuple[Delivery, str]]] = {}
    for delivery in deliveries:
        if delivery.vote and delivery.is_stranded:
            stranded.setdefault(delivery.vote.election_id, []).append((delivery, delivery.vote.transaction_id))
    for election_id, votes in stranded.items():
        dead = votes[0][0].home
        others = call.others(dead) or [gateway for gateway in call.pool.gateways if gateway is not dead]
        is_harmless = call.pool.movable.get(election_id)
        if not is_harmless:
            election = yield from call.ask_once(others, query(election_path(election_id), shapes.election))
            is_harmless = election.get("revote") is False
        for delivery, transaction_id in votes:
            if not is_harmless:
                status = yield from call.ask_once(others, status_query(election_id, transaction_id))
                if status.get("status") != "confirmed":
                    break
            delivery.may_move = True
