"""HTTP routes that show an election, and that give a voter's credential."""

from aiohttp import web
from pydantic import Field

from chain.election.state import ElectionState
from gateway.api.common import GATEWAY, Json, caller_of, election_id_of, read_body, respond
from gateway.api.operations import Admission, election_in, operation
from gateway.elections.contents import voter_key
from gateway.elections.registry import state_name
from gateway.elections.views import shown_election
from gateway.messages import responses
from gateway.messages.bodies import Body
from gateway.messages.problems import Conflict, Invalid, key_mismatch
from gateway.messages.requests import TextId
from gateway.service import Gateway
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection
from light.reading.rolls import Voters
from serving.admission.reads import take_slot

ELECTION_PARAMETER = election_in("path")


class CredentialBody(Body):
    """A request for a voter's credential."""

    voter_id: TextId = Field(description="1 to 256 bytes in UTF-8")


def election_named(request: web.Request) -> tuple[Gateway, int]:
    """The gateway, and the id of the election that the path names. Raises Problem 400 or 422."""
    return request.app[GATEWAY], election_id_of(request.match_info["election_id"])


async def election_for_voter(gateway: Gateway, id_: int) -> ProvenElection:
    """An election as a voter's page needs it. Raises NotFound, NoValidator, or as `take_slot`.

    Normally it is read at the verified head. But voters must not queue behind a flood of lookups, and any priority for
    them would serve the flood as well. So while all slots are taken, a copy that is a few seconds old will do; or any
    copy, if no validator could give a newer one.
    """
    elections = gateway.elections
    known = elections.known(id_)
    is_usable = elections.is_recent(id_) or not gateway.pool.reachable_count()
    if known is not None and is_usable and gateway.overload.lookups.is_full:
        return known
    await take_slot()
    return await elections.require(id_)


async def roll_for(gateway: Gateway, election: ProvenElection, voter: bytes) -> Voters:
    """An election's roll, so recent that a caller may be told if it lacks this voter's key. Raises NoValidator."""
    voters = await gateway.chain.voters(election.id, election.roll)
    if voters.weight_of(voter) or voters.is_revoked(voter) or election.is_frozen:
        return voters
    election = await gateway.elections.current(election.id) or election
    return await gateway.chain.voters(election.id, election.roll)


@operation(
    "GET /api/elections/{election_id}",
    "read",
    "elections",
    responses.ShownElection,
    ELECTION_PARAMETER,
    problems=(404, 503),
    admission=Admission.READ,
)
async def show(request: web.Request) -> Json[responses.ShownElection]:
    """One election's definition and state, and its translated texts for voters."""
    gateway, id_ = election_named(request)
    election = await election_for_voter(gateway, id_)
    shown = shown_election(gateway.elections, election, gateway.follower.now_s())
    pages = gateway.config.pages
    registrars = election.definition.registrars
    if pages.shared_url and (registrars or shown["voter_key"] in ("random", "elsewhere")):
        can_serve = shown["voter_key"] != "elsewhere" and (not registrars or gateway.address in registrars)
        shown["own_url"] = pages.url if can_serve else None
    return respond(shown)


@operation(
    "POST /api/elections/{election_id}/credential",
    "vote",
    "elections",
    responses.Credential,
    ELECTION_PARAMETER,
    problems=(404, 409, 503),
    body=CredentialBody,
    example={"voter_id": "voter-17"},
)
async def credential(request: web.Request) -> Json[responses.Credential]:
    """Get the code that a voter's device needs to encrypt a ballot. Available only while the election is open."""
    gateway, id_ = election_named(request)
    body = await read_body(request, CredentialBody)
    if gateway.elections.creations.is_pending(id_):
        gateway.gatekeeper.admit_to_election(caller_of(request), await gateway.elections.get(id_))
    election = await gateway.elections.require(id_)
    gateway.gatekeeper.admit_to_election(caller_of(request), election)
    key = gateway.elections.key(id_)
    definition = election.definition
    if definition.has_codes:
        raise Conflict("has-codes", "The voters of this election have codes, which the gateway does not know.")
    if not definition.is_secret:
        raise Conflict("not-secret", "This election is not secret.")
    if not gateway.elections.key_fits(election):
        raise key_mismatch()
    if election.state <= ElectionState.OPEN and 0 < election.stored.closes_at <= gateway.follower.now_s():
        election = await gateway.elections.current(id_) or election  # another gateway may have extended it
    if (state := state_name(election, gateway.follower.now_s())) != "open":
        raise Conflict("election-not-open", "The election is not accepting ballots now.", state=state)
    if definition.roll:
        voter = voter_key(key, election.paper, body.voter_id)
        try:
            await gateway.chain.voters(id_, election.roll)
        except NoValidator:
            pass  # the ballot is checked later
        else:
            if not (await roll_for(gateway, election, voter)).weight_of(voter):
                raise Invalid("not-on-roll", "This voter is not on the election's roll.")
    return respond(
        {"credential": key.voter_code(body.voter_id), "uuid": definition.uuid, "election": election.paper.text}
    )
