"""Lets the single votes of concurrent calls share one HTTP request.

A backend usually casts one vote in each call, from many threads or tasks. An HTTP request costs the client much CPU
time: with a request for each vote, one process managed only about 800 votes a second. So votes that are ready at the
same moment travel together in one `POST /api/votes/batch`, much as a database commits several transactions with one
write to disk. This module decides which votes may share a request, and what its response means for each of them.
`groups` gathers the votes.

Each call must end as it would have ended alone. So it gets the response that `POST /api/votes/submit` would have given,
and then does its own waiting, retries and failover. A batch's response says too little about a refused vote, so the
call sends such a vote once more, alone.

For example, 100 threads vote in one election at the same moment, and one of the voters has voted before. Once the
client has seen that this election's votes are quick, one request can carry all 100. Then 99 calls return. The last call
sends a second request, and raises `Refused` with the gateway's full explanation. That makes 2 requests instead of 100.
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

# The most votes in a shared request. The value is a guess.
SHARED_VOTES_MAX = 100
# The limit until a response has shown how long an election's votes take (see `pace`). The value is a guess.
SHARED_VOTES_FIRST = 10
# The limit never falls to one vote, because only a shared request can show that votes have become quick again.
SHARED_VOTES_MIN = 2
# How long a gateway should work on a shared request. It may encrypt two batches at once, and then each takes twice as
# long. Twice this time still fits into the shortest idle timeout.
SHARED_S = IDLE_TIMEOUT_S_MIN / 2
# Calls share a request only if their remaining times differ by less than this factor (see `_share`). It is a guess.
SIMILAR_RATIO = 1.25
# A larger vote is sent alone, so that the votes of a full request never exceed BATCH_BYTES_MAX.
VOTE_BYTES_MAX = BATCH_BYTES_MAX // SHARED_VOTES_MAX


def attempt(call: Call, gateway: Gateway, delivery: Delivery) -> Steps[GatewayResponse | NoResponse]:
    """Make a delivery's next attempt: in a shared request if that is allowed, and otherwise alone."""
    if not _may_share(gateway, delivery):
        return (yield from call.attempt(gateway, delivery.request_for(gateway), delivery.setback))
    result: SharedResult = yield _share(call, gateway, delivery)
    if not isinstance(result, SendAlone):
        return result
    if result.may_be_kept:
        delivery.holders.add(gateway)
    return (yield from call.attempt(gateway, delivery.request))


def _may_share(gateway: Gateway, delivery: Delivery) -> bool:
    """Whether the delivery is a small vote that this gateway has not yet acknowledged, and the gateway is healthy.

    After a gateway has failed, one call tries it again to find out whether it is back. That attempt may well fail too,
    so it must not carry the votes of other calls.
    """
    is_new_there = delivery.vote is not None and gateway is not delivery.acknowledged_by
    return is_new_there and len(delivery.request.body) <= VOTE_BYTES_MAX and not gateway.failures


def _share(call: Call, gateway: Gateway, delivery: Delivery) -> Share:
    """Build the step with which this call joins others that have the same gateway, election and similar time left.

    A shared request has the time limits of its first call. A call with 60 s left must not lose its attempt because the
    first call had only 1 s. So the remaining times are sorted into classes, each SIMILAR_RATIO times as long as the one
    before. One class reaches from about 50 to 62 s, for example, and only calls of one class share a request.
    """
    left_s = call.left_s
    key = gateway, delivery.election_id, round(math.log(max(left_s, 0.001), SIMILAR_RATIO))
    pace = _pace(call.pool, delivery.election_id)
    # An attempt may get only half of the remaining time, so the request is sized for at most a quarter.
    fitting = pace.votes * min(left_s / 4 / SHARED_S, 1)
    votes_max = min(max(int(fitting), SHARED_VOTES_MIN), SHARED_VOTES_MAX)
    send = partial(_send, call, gateway, pace, delivery.request)
    return Share(gateway, key, delivery.request.body, votes_max, left_s, send, delivery.setback)


def _pace(pool: Pool, election_id: str) -> Pace:
    """The estimate for an election's shared requests. When the pool holds too many estimates, all begin anew."""
    if len(pool.paces) >= ELECTIONS_MAX:
        pool.paces.clear()
    return pool.paces.setdefault(election_id, Pace(SHARED_VOTES_FIRST, SHARED_S))


def _send(
    call: Call, gateway: Gateway, pace: Pace, first: Request, votes: Sequence[bytes]
) -> Steps[list[SharedResult]]:
    """Make one attempt with the votes of a group, and return a result for each vote, in their order.

    `call` is the call that opened the group. `first` is its ordinary request, which is sent if nobody else has joined.
    """
    is_alone = len(votes) == 1
    request = first if is_alone else batch_request(votes, GATEWAY_WAIT_S, pace.expected_s(len(votes)))
    result = yield from call.attempt(gateway, request)
    if len(votes) <= SHARED_VOTES_MIN and isinstance(result, GatewayResponse) and result.status < 300:
        pace.least_s = result.took_s  # so few votes are little work: their time is mostly waiting
    if is_alone:
        return [result]
    if isinstance(result, NoResponse):
        if result.was_sent:
            pace.note_no_response(len(votes))
        return [result] * len(votes)
    if result.is_foreign and result.status >= 500:  # a proxy says that the gateway has not answered it
        pace.note_no_response(len(votes))
        return [result] * len(votes)
    if result.status >= 300:
        # With `Retry-After`, the server is busy, and a request for each vote would make that worse. Any other error may
        # be due to just one of the votes, or to a proxy that does not pass batches on. Then each vote is sent alone.
        own = result if result.retry_after_s else SendAlone(may_have_kept(result))
        return [own] * len(votes)
    results: list[SharedResult] = [_as_if_alone(outcome, result.document) for outcome in result.document["results"]]
    pace.note_response(sum(isinstance(one, GatewayResponse) for one in results), result.took_s)
    return results


def _as_if_alone(outcome: dict[str, Any], batch: Mapping[str, Any]) -> GatewayResponse | SendAlone:
    """Turn a vote's item in a batch's response into the response that `POST /api/votes/submit` would have given.

    That is impossible if the vote was not accepted, because its item lacks fields of the full error, such as the HTTP
    status. The result is then `SendAlone`.
    """
    response = as_response(outcome)
    if response.status >= 300:
        return SendAlone(may_have_kept(response))
    document = {name: value for name, value in outcome.items() if name not in ("index", "standing")}
    document |= {name: batch[name] for name in ("level", "warning") if name in batch}
    if batch.get("warning") and outcome.get("warning"):  # the first is about the gateway, the second about this vote
        document["warning"] = f"{batch['warning']}; {outcome['warning']}"
    if outcome["status"] == "repeated":  # another call has put the same vote into this request
        document["status"] = outcome.get("standing", {}).get("status", "pending")
    return GatewayResponse(response.status, document)
