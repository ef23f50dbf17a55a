"""The route that serves the plain ballots of a question that ranks or scores."""

import contextlib
import time
from collections.abc import Iterator

from aiohttp import hdrs, web

from chain.election.question import QUESTIONS_MAX
from chain.election.result import Rows
from chain.election.state import ElectionState
from gateway.api.common import GATEWAY, election_id_of, number_of
from gateway.api.elections import ELECTION_PARAMETER
from gateway.api.operations import Parameter, Reply, number, operation
from gateway.elections.counts import CountedTally
from gateway.extensions.evidence.ballot_files import PIECE_CHARACTERS, as_blt, as_csv
from gateway.messages.problems import Conflict, Unavailable, not_valid, unknown_election
from serving.admission.fairness import CLIENT, Budget, FairSlots
from serving.admission.reads import leave_slot
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER

DOWNLOADS_AT_ONCE = 8  # each may keep the ballots of a whole election in memory
DOWNLOADS: web.AppKey[FairSlots] = web.AppKey("ballot_downloads", FairSlots)
_TYPES = {"csv": "text/csv", "blt": "text/plain"}
_QUESTION = number(
    "question", (0, QUESTIONS_MAX - 1), 0, "the question's number, from 0; by default the first that ranks or scores"
)
_FORMAT = Parameter("format", {"type": "string", "enum": list(_TYPES)}, "csv", "by default `csv`")
_FILE = Reply(
    {"type": "string"},
    "The ballots: see docs/reference/counting-methods.md. The example is CSV.",
    media_type=", ".join(_TYPES.values()),
    example="Ada,Bo,Cy\r\n1,2,0\r\n2,1,3\r\n",
)


def install(app: web.Application) -> None:
    """Give an application its limit of downloads."""
    app[DOWNLOADS] = FairSlots(DOWNLOADS_AT_ONCE)


@operation(
    "GET /api/elections/{election_id}/ballots",
    "read",
    "elections",
    _FILE,
    ELECTION_PARAMETER,
    _QUESTION,
    _FORMAT,
    problems=(404, 409, 503),
)
async def ballots(request: web.Request) -> web.StreamResponse:
    """Download the ballots that count in a question that ranks or scores, sorted and without their voters.

    An open election gives its ballots so far. A secret one gives them once it is counted. Sealed ballots are left out:
    the file's name in `Content-Disposition` then says how many, and so does the title in a BLT file.
    """
    gateway = request.app[GATEWAY]
    id_ = election_id_of(request.match_info["election_id"])
    wanted = number_of(request, _QUESTION, None)
    format_ = request.query.get("format", "csv")
    if format_ not in _TYPES:
        raise not_valid("format", format_, " or ".join(_TYPES))
    if (found := await gateway.elections.result(id_)) is None:
        raise unknown_election(id_)
    questions = found.election.definition.questions
    numbers = [number for number, question in enumerate(questions) if not question.is_summed]
    if not numbers:
        raise Conflict("not-ranked", "No question of this election ranks or scores. Ask for its record.")
    if wanted not in (None, *numbers):
        raise not_valid("question", wanted, f"one that ranks or scores, from 0: {' or '.join(map(str, numbers))}")
    place = 0 if wanted is None else numbers.index(wanted)
    counted = await gateway.counts.result(found)
    gateway.pool.require(counted.found.tally.block_number)
    question = questions[numbers[place]]
    rows = _rows(counted)[place]
    tally = counted.found.tally
    sealed_count = tally.sums.sealed_voters
    remark = f"-without-{sealed_count}-sealed" if sealed_count else ""
    name = f"election-{id_}-question-{numbers[place]}{remark}.{format_}"
    weighted = tally.sums.weight != tally.sums.voters
    pieces = as_csv(question, rows, weighted=weighted) if format_ == "csv" else as_blt(question, rows, sealed_count)
    leave_slot()
    if not request.app[DOWNLOADS].take(client := CLIENT.get()):
        raise Unavailable("busy", "Too many downloads of ballots are under way: ask again.")
    try:
        return await _send(request, pieces, gateway.counts.lane(tally), _TYPES[format_], name)
    finally:
        request.app[DOWNLOADS].give_back(client)


def _rows(counted: CountedTally) -> tuple[Rows, ...]:
    """A file cannot say that it is stale. So it is served only if it has the newest ballots, or all of them."""
    found = counted.found
    if found.election.definition.is_secret and not found.tally.sums.rows:
        raise Conflict("not-counted", "The ballots of this secret election are not public: it has no verified count.")
    if not found.tally.sums.rows or not (found.fresh or found.tally.state > ElectionState.DELIVERING):
        raise Unavailable("counting", "The gateway has not read the election's newest ballots yet: ask again.")
    return found.tally.sums.rows


async def _send(request: web.Request, pieces: Iterator[str], lane: Budget, type_: str, name: str) -> web.StreamResponse:
    response = web.StreamResponse(
        headers={
            hdrs.CONTENT_TYPE: f"{type_}; charset=utf-8",
            hdrs.CONTENT_DISPOSITION: f'attachment; filename="{name}"',
            hdrs.CACHE_CONTROL: "no-cache",
            REQUEST_ID_HEADER: REQUEST_ID.get(),
        }
    )
    with contextlib.suppress(OSError):  # the caller has left
        await response.prepare(request)
        while request.method != hdrs.METH_HEAD and (text := await _next_part(pieces, lane)):
            await response.write(text.encode())
    return response


async def _next_part(pieces: Iterator[str], lane: Budget) -> str:
    async with lane:
        part = ""
        began_s = time.monotonic()
        while len(part) < PIECE_CHARACTERS and (piece := next(pieces, "")):
            part += piece
        lane.spend(time.monotonic() - began_s)
        return part
