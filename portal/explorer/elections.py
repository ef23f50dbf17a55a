"""Routes from which the pages read an election's trustees, their board, and the entries of its roll."""

from typing import Annotated
from urllib.parse import urlsplit

from aiohttp import web
from pydantic import Field

from chain.contracts import trustees
from chain.contracts.elections import board
from chain.contracts.elections.roll import unpack_entries
from chain.election.content import tracker
from chain.secret.group import point_text, read_point
from gateway.api.common import GATEWAY, Json, election_id_of, number_of, respond
from gateway.api.elections import ELECTION_PARAMETER, election_for_voter, roll_for
from gateway.api.operations import Admission, election_in, in_path, number, operation
from gateway.messages.problems import Problem, not_valid
from gateway.messages.responses import Hash, Response
from gateway.service import Gateway
from light.checking.records import Ballot
from light.reading.definitions import ProvenElection
from light.reading.finding import Consistency
from portal.explorer.lookups import EXPLORER
from serving.admission.reads import take_slot, take_small_slot
from serving.http.hosts import is_loopback

ENTRIES_AT_ONCE = 5_000
ENTRIES_PER_TOKEN = 1_000  # of the caller's budget for lookups
_POINT = "6666666666666666666666666666666666666666666666666666666666666658"
_FIRST = number("from", (0, 9_999_999), 0, "the position of the first entry, from 0")
_CREDENTIAL = in_path("credential", "^[0-9a-f]{64}$", _POINT, "the public credential of a code, in Belenios' format")
_ELECTION = election_in("query", required=False)


class TrusteesResponse(Response):
    """The trustees who can decrypt secret ballots."""

    names: Annotated[list[str], Field(description="a validator's name, or else an address", examples=[["validator-1"]])]
    needed: Annotated[int, Field(description="how many of them can decrypt together", examples=[1])]
    on_this_computer: Annotated[
        bool, Field(description="whether that many run on the gateway's computer", examples=[False])
    ]


class RollEntry(Response):
    """An entry of a roll. It adds a voter, or revokes one."""

    credential: Annotated[str, Field(description="the voter's key, in Belenios' format", examples=[_POINT])]
    weight: Annotated[int, Field(description="0 revokes the voter", examples=[1])]


class RollPage(Response):
    """A part of a roll, which the gateway has checked against the roll's proven hash."""

    entries: list[RollEntry]
    total: Annotated[int, Field(description="the number of all entries", examples=[1])]
    hash: Annotated[Hash, Field(description="the roll's hash, over all `total` entries")]
    revoked_after_opening: Annotated[
        int, Field(description="how many of the election's `roll_changes` revoke a voter", examples=[0])
    ]


class VoterResponse(Response):
    """The state of one code on the chain."""

    weight: Annotated[int, Field(description="0 if the code is not on the roll, or was revoked", examples=[1])]
    revoked: Annotated[bool, Field(examples=[False])]
    tracker: Annotated[
        str | None, Field(description="of the ballot that counts; null if there is none", examples=[None])
    ]


class PostedUpload(Response):
    """A complete upload. With `trustees_needed` t, steps 1 to t are shuffles, and step t + 1 is a decryption."""

    trustee: Annotated[int, Field(description="the trustee's number, from 1", examples=[1])]
    step: Annotated[int, Field(examples=[1])]


class BoardResponse(Response):
    """The uploads on an election's board, in the order of their completion. Some of them may be false."""

    uploads: list[PostedUpload]


CEREMONIES: web.AppKey[dict[int, trustees.Ceremony]] = web.AppKey("ceremonies", dict)  # those that have made a key


@operation(
    "GET /api/trustees", "read", "elections", TrusteesResponse, _ELECTION, problems=(404, 503), admission=Admission.READ
)
async def trustees_of(request: web.Request) -> Json[TrusteesResponse]:
    """The trustees of a secret election. Without `election_id`, those that one would have if it were created now."""
    gateway = request.app[GATEWAY]
    known = request.app[CEREMONIES]
    ceremony = 0
    if "election_id" in request.query:
        ceremony = (await election_for_voter(gateway, election_id_of(request.query["election_id"]))).stored.ceremony
    if ceremony not in known:
        await take_slot()
    found = known.get(ceremony) or await gateway.chain.read_storage(
        lambda slots: trustees.read_ceremony(slots, ceremony or trustees.key_in_force(slots) or trustees.newest(slots))
    )
    if found is None:
        return respond({"names": [], "needed": 0, "on_this_computer": False})
    if ceremony:
        known[ceremony] = found
    return respond(_trustees_view(gateway, found))


@operation(
    "GET /api/elections/{election_id}/voters",
    "read",
    "elections",
    RollPage,
    ELECTION_PARAMETER,
    _FIRST,
    problems=(404, 503),
    admission=Admission.BULK_READ,
)
async def voters(request: web.Request) -> Json[RollPage]:
    """Up to 5,000 entries of an election's roll, in the chain's order. They hold public keys, and no names."""
    first = number_of(request, _FIRST, 0)
    election = await _election(request)
    roll = election.roll
    end = min(first + ENTRIES_AT_ONCE, roll.entries)
    request.app[EXPLORER].charge(request, max(1, (end - first) // ENTRIES_PER_TOKEN))
    listed = await request.app[GATEWAY].chain.voters(election.id, roll)
    entries: list[RollEntry] = [
        {"credential": point_text(key), "weight": weight} for key, weight in unpack_entries(listed.packed(end, first))
    ]
    revoked = listed.count_revocations(roll.entries - roll.changes, roll.entries)
    return respond(
        {"entries": entries, "total": roll.entries, "hash": "0x" + roll.hash.hex(), "revoked_after_opening": revoked}
    )


@operation(
    "GET /api/elections/{election_id}/voters/{credential}",
    "read",
    "elections",
    VoterResponse,
    ELECTION_PARAMETER,
    _CREDENTIAL,
    problems=(404, 409, 503),
    admission=Admission.READ,
)
async def voter(request: web.Request) -> Json[VoterResponse]:
    """Whether a code is on the roll, and whether it has voted. The code itself stays on the voter's device.

    It takes a quorum of validators to say that a code has no ballot, or is not on a roll that can still grow. If
    voters may vote again, it also takes one to say which ballot counts, until the election is closed.
    """
    text = request.match_info["credential"]
    chain = request.app[GATEWAY].chain
    try:
        key = read_point(text)
    except ValueError:
        raise not_valid("credential", text, "64 lower-case hex digits") from None
    await take_small_slot()
    request.app[EXPLORER].charge(request, 1, is_voter=True)
    election = await _election(request)
    if not election.definition.has_codes:
        raise Problem(409, "no-codes", "The voters of this election have no codes.")
    if len(chain.known_voters(election.id) or ()) < election.roll.entries:
        await take_slot()  # a roll may be large
    listed = await roll_for(request.app[GATEWAY], election, key)
    found = await chain.find_current_ballot(election, key, Consistency.FRESH) if listed.weight_of(key) else None
    request.app[GATEWAY].pool.require()
    tracked = None
    if found is not None and isinstance(ballot := found.record, Ballot):
        tracked = tracker(election.paper.form, key, ballot.record_id, ballot.kind, ballot.content)
    return respond({"weight": listed.weight_of(key), "revoked": listed.is_revoked(key), "tracker": tracked})


@operation(
    "GET /api/elections/{election_id}/board",
    "read",
    "elections",
    BoardResponse,
    ELECTION_PARAMETER,
    problems=(404, 503),
)
async def posted(request: web.Request) -> Json[BoardResponse]:
    """How far the trustees are with shuffling and opening secret rankings. Other elections have no uploads."""
    election = await _election(request)
    request.app[EXPLORER].charge(request, 1 + election.trustees.needed)
    uploads = await request.app[GATEWAY].chain.read_storage(lambda slots: board.completed(slots, election.stored))
    return respond({"uploads": [{"trustee": one.trustee, "step": one.step} for one in uploads]})


async def _election(request: web.Request) -> ProvenElection:
    return await request.app[GATEWAY].elections.require(election_id_of(request.match_info["election_id"]))


def _is_here(gateway: Gateway, url: str) -> bool:
    """Whether a node runs on the gateway's computer. Under compose, a name without a dot is a container there."""
    host = urlsplit(url).hostname or ""
    return is_loopback(host) or (gateway.config.started_by == "compose" and not set(host) & set(".:"))


def _trustees_view(gateway: Gateway, found: trustees.Ceremony) -> TrusteesResponse:
    named = {one.address: one.node.node_id for one in gateway.pool.validators}
    local = [one for one in gateway.pool.validators if _is_here(gateway, one.node.rpc_url)]
    here = sum(one.address in found.members or not one.address for one in local)  # no address: it has not answered yet
    names = [named.get(one, "0x" + one.hex()) for one in found.members]
    return {"names": names, "needed": found.threshold, "on_this_computer": here >= found.threshold}


def setup(app: web.Application) -> None:
    """Add the cache of trustees to the application."""
    app[CEREMONIES] = {}
