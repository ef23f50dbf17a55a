"""Lets concurrent votes share one request, as transactions share a sync in group commit. `groups` gathers them.

A vote is shared as an item of `POST /api/votes/batch`. Its call gets the response that
`POST /api/votes/submit` would have given, and goes on by itself. Where a batch does not tell that response, as after a
refusal, the call sends its vote again alone.
"""

import math
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from psephos_client.batching import BATCH_BYTES_MAX, as_response, batch_request
from psephos_client.delivery import Delivery, may_have_kept
from psephos_client.pace import Pace
from psephos_client.pool import (
    ELECTIONS_MAX,
    GATEWAY_WAIT_S,
    IDLE_TIMEOUT_S_MIN,
    Call,
    Gateway,
    GatewayResponse,
    NoResponse,
    Pool,
    Request,
    SendAlone,
    Share,
    SharedResult,
    Steps,
)

SHARED_VOTES_MAX = 100
SHARED_VOTES_FIRST = 10  # until a response has shown how long the election's votes take
SHARED_VOTES_MIN = 2  # only a shared request can show that votes have become quick again
SHARED_S = IDLE_TIMEOUT_S_MIN / 2  # the time to aim at. A gateway encrypts two batches at once, so it may double
SIMILAR_RATIO = 1.25  # of the times that two calls have left when they join a request
VOTE_BYTES_MAX = BATCH_BYTES_MAX // SHARED_VOTES_MAX


def attempt(call: Call, gateway: Gateway, delivery: Delivery) -> Steps[GatewayResponse | NoResponse]:
    """Make a delivery's next attempt: together with other calls if it can, and else alone."""
    if not _may_share(gateway, delivery):
        return (yield from call.attempt(gateway, delivery.request_for(gateway), delivery.setback))
    result: SharedResult = yield _share(call, gateway, delivery)
    if not isinstance(result, SendAlone):
        return result
    if result.may_be_kept:
        delivery.holders.add(gateway)
    return (yield from call.attempt(gateway, delivery.request))


def _may_share(gateway: Gateway, delivery: Delivery) -> bool:
    """After a gateway's failure, one call finds out whether it is back. That call must not take others along."""
    is_new_there = delivery.vote is not None and gateway is not delivery.acknowledged_by
    return is_new_there and len(delivery.request.body) <= VOTE_BYTES_MAX and not gateway.failures


def _share(call: Call, gateway: Gateway, delivery: Delivery) -> Share:
    """The request has the time limits of its first call. So calls share it only if they come with similar time left."""
    left_s = call.left_s
    key = gateway, delivery.election_id, round(math.log(max(left_s, 0.001), SIMILAR_RATIO))
    pace = _pace(call.pool, delivery.election_id)
    fitting = pace.votes * min(left_s / 4 / SHARED_S, 1)  # an attempt may get only half of the remaining time
    votes_max = min(max(int(fitting), SHARED_VOTES_MIN), SHARED_VOTES_MAX)
    send = partial(_send, call, gateway, pace, delivery.request)
    return Share(gateway, key, delivery.request.body, votes_max, left_s, send, delivery.setback)


def _pace(pool: Pool, election_id: str) -> Pace:
    if len(pool.paces) >= ELECTIONS_MAX:
        pool.paces.clear()
    return pool.paces.setdefault(election_id, Pace(SHARED_VOTES_FIRST, SHARED_S))


def _send(
    call: Call, gateway: Gateway, pace: Pace, first: Request, votes: Sequence[bytes]
) -> Steps[list[SharedResult]]:
    """Make one attempt with the votes of a group, and return a result for each. `first` has the first vote alone."""
    is_alone = len(votes) == 1
    request = first if is_alone else batch_request(votes, GATEWAY_WAIT_S, pace.expected_s(len(votes)))
    result = yield from call.attempt(gateway, request)
    if len(votes) <= SHARED_VOTES_MIN and isinstance(result, GatewayResponse) and result.status < 300:
        pace.least_s = result.took_s
    if is_alone:
        return [result]
    if isinstance(result, NoResponse):
        if result.was_sent:
            pace.note_no_response(len(votes))
        return [result] * len(votes)
    if result.is_foreign and result.status >= 500:  # a proxy has got no response
        pace.note_no_response(len(votes))
        return [result] * len(votes)
    if result.status >= 300:
        # A busy server must not get more requests. Any other error may be due to one vote, or to the route.
        own = result if result.retry_after_s else SendAlone(may_have_kept(result))
        return [own] * len(votes)
    results: list[SharedResult] = [_as_if_alone(outcome, result.document) for outcome in result.document["results"]]
    pace.note_response(sum(isinstance(one, GatewayResponse) for one in results), result.took_s)
    return results


def _as_if_alone(outcome: dict[str, Any], batch: Mapping[str, Any]) -> GatewayResponse | SendAlone:
    """The single route's response to a vote. A refused item lacks fields of that route's problem, like `status`."""
    response = as_response(outcome)
    if response.status >= 300:
        return SendAlone(may_have_kept(response))
    document = {name: value for name, value in outcome.items() if name not in ("index", "standing")}
    document |= {name: batch[name] for name in ("level", "warning") if name in batch}
    if batch.get("warning") and outcome.get("warning"):  # one about the gateway, and one about this vote
        document["warning"] = f"{batch['warning']}; {outcome['warning']}"
    if outcome["status"] == "repeated":  # another call has put the same vote into this request
        document["status"] = outcome.get("standing", {}).get("status", "pending")
    return GatewayResponse(response.status, document)
