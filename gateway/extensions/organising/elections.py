"""HTTP routes that create, list and change elections.

The name of this module begins the id of each of its operations, as in `elections_create`.
"""

import re
import time

from aiohttp import web

from gateway.api.common import GATEWAY, Json, caller_of, number_of, read_body, respond, wait_s
from gateway.api.elections import ELECTION_PARAMETER, election_named
from gateway.api.operations import Admission, Reply, in_query, number, operation
from gateway.elections.views import election_view
from gateway.extensions.organising import changes
from gateway.messages import responses
from gateway.messages.problems import not_valid
from gateway.messages.requests import ElectionBody, ExtendBody, RollBody

_CURSOR = re.compile(r"\d{1,10}", re.ASCII)

_LIMIT = number("limit", (1, 100), 20, "maximum number of elections to return")
_CURSOR_PARAMETER = in_query("cursor", r"^[0-9]{1,10}$", "0", "`next_cursor` of the previous page")
_WAITS = Reply(
    responses.ElectionChange,
    "The change is stored durably, but is not final yet.",
    {"status": "pending", "transaction_hash": None, "block_number": None, "block_hash": None},
)
_CREATED = {
    200: Reply(responses.ElectionChanged, "A gateway has already created the same election."),
    201: Reply(responses.ElectionChanged, "The election was created in a final block."),
    202: _WAITS,
}
_EXAMPLE = {"election_id": 1, "title": "Board 2026", "options": ["Ada", "Grace"], "kinds": "both"}


def _changed(**example: object) -> dict[int, Reply]:
    """The responses to a change. `example` has the fields that show this change in the documentation."""
    final = Reply(responses.ElectionChanged, "The change (by this or an earlier call) is final.", example)
    return {200: final, 202: _WAITS}


def _change(shown: responses.ElectionChanged, status: int = 200) -> Json[responses.ElectionChanged]:
    return respond(shown, 202 if shown["status"] == "pending" else status)


@operation(
    "POST /api/elections",
    "manage",
    "elections",
    _CREATED,
    problems=(409, 503),
    body=ElectionBody,
    example=_EXAMPLE,
    waits=True,
)
async def create(request: web.Request) -> Json[responses.ElectionChanged]:
    """Create an election. The status is 201 if it is final, 202 if it is pending, and 200 if it already exists.

    The response has a `warning` if one option's name is another option's number, as with the options "1" to "5".
    It also has one if the election is secret, and the network has no trustees yet.
    """
    gateway = request.app[GATEWAY]
    body = await read_body(request, ElectionBody)
    shown, is_new = await changes.create(gateway, body, wait_s(request.headers, gateway), caller_of(request))
    return _change(shown, 201 if is_new else 200)


@operation(
    "GET /api/elections",
    "read",
    "elections",
    responses.ElectionPage,
    _LIMIT,
    _CURSOR_PARAMETER,
    problems=(503,),
    admission=Admission.BULK_READ,
)
async def listing(request: web.Request) -> Json[responses.ElectionPage]:
    """Elections in the order of creation, in pages."""
    limit = number_of(request, _LIMIT, 20)
    cursor = request.query.get("cursor", "0")
    if not _CURSOR.fullmatch(cursor):
        raise not_valid("cursor", cursor, "`next_cursor` of the previous page")
    first = int(cursor)
    gateway = request.app[GATEWAY]
    total, found = await gateway.elections.page(first, limit)
    behind = first + limit
    shown = [election_view(gateway.elections, election, gateway.follower.now_s()) for election in found]
    return respond({"elections": shown, "total": total, "next_cursor": str(behind) if behind < total else None})


@operation(
    "POST /api/elections/{election_id}/roll",
    "organise",
    "elections",
    _changed(roll_changes=1),
    ELECTION_PARAMETER,
    problems=(404, 409, 503),
    body=RollBody,
    example={"add": [{"voter_id": "voter-17", "weight": 3}], "revoke": [], "freeze": False},
    waits=True,
)
async def roll(request: web.Request) -> Json[responses.ElectionChanged]:
    """Add and revoke voters, before or during the vote: all of them or none. A repeat changes nothing.

    A voter who has voted cannot be revoked, a revoked one never returns, and a weight never changes. `freeze` ends all
    changes. The response has a `warning` if the weights are unequal, since the result can then reveal a choice.
    """
    gateway, id_ = election_named(request)
    body = await read_body(request, RollBody)
    return _change(await changes.change_roll(gateway, id_, body, wait_s(request.headers, gateway), caller_of(request)))


@operation(
    "POST /api/elections/{election_id}/extend",
    "manage",
    "elections",
    _changed(extensions=1),
    ELECTION_PARAMETER,
    problems=(404, 409, 503),
    body=ExtendBody,
    example={"closes_at": int(time.time()) + 365 * 86_400},  # a fixed time would be refused once it has passed
    waits=True,
)
async def extend(request: web.Request) -> Json[responses.ElectionChanged]:
    """Move an election's end later, before that end has come. The chain records the move."""
    gateway, id_ = election_named(request)
    body = await read_body(request, ExtendBody)
    return _change(
        await changes.extend(gateway, id_, body.closes_at, wait_s(request.headers, gateway), caller_of(request))
    )


@operation(
    "POST /api/elections/{election_id}/close",
    "manage",
    "elections",
    _changed(state="delivering", takes_ballots=False, closed_by_hand=True),
    ELECTION_PARAMETER,
    problems=(404, 409, 503),
    waits=True,
)
async def close(request: web.Request) -> Json[responses.ElectionChanged]:
    """Close an election now. It is final once all gateways have delivered their ballots, or after the grace period."""
    gateway, id_ = election_named(request)
    return _change(await changes.end(gateway, id_, "close", wait_s(request.headers, gateway), caller_of(request)))


@operation(
    "POST /api/elections/{election_id}/cancel",
    "manage",
    "elections",
    _changed(state="cancelled", takes_ballots=False),
    ELECTION_PARAMETER,
    problems=(404, 409, 503),
    waits=True,
)
async def cancel(request: web.Request) -> Json[responses.ElectionChanged]:
    """Cancel an election: its ballots stay on the chain, but do not count.

    This is possible until voting ends; for a secret election, until its trustees may decrypt.
    """
    gateway, id_ = election_named(request)
    return _change(await changes.end(gateway, id_, "cancel", wait_s(request.headers, gateway), caller_of(request)))
