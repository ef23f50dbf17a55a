"""Routes for ballots: submit votes, query a vote's status, and read the tally."""

import asyncio
from collections.abc import Sequence
from typing import Any

from aiohttp import web

from gateway.api.common import (
    BODIES,
    GATEWAY,
    LOGS,
    Json,
    as_read,
    caller_of,
    election_id_of,
    hash_in,
    hold_bytes,
    read_body,
    read_raw,
    reader_of,
    respond,
    wait_left_s,
    wait_s,
)
from gateway.api.elections import ELECTION_PARAMETER
from gateway.api.operations import Admission, Parameter, Reply, election_in, in_query, operation
from gateway.elections.contents import AGE_PATTERN
from gateway.messages import responses
from gateway.messages.problems import Problem, not_valid, unknown_election
from gateway.messages.requests import BallotBody, VoteBatchBody, VoteBody, VoteRequest, read_vote, read_votes
from gateway.service import Gateway
from gateway.votes.casting import (
    Cast,
    Casting,
    cast_vote,
    cast_votes,
    creation_warning,
    rejection,
    repetition,
    response_for,
)
from gateway.votes.results import FinalResults
from gateway.votes.views import (
    standing_view,
    vote_status,
    vote_view,
)
from light.checking.identifiers import HASH_PATTERN, parse_hash, show_election_id
from light.checking.receipt import receipt_document
from light.following.pool import NoValidator
from serving.admission.overload import TICKET, Overloaded
from serving.admission.reads import take_slot

PROBLEM_BYTES = 1 << 10  # about the memory that the error of one vote in a batch takes
_ID = "7d0c4b1e-6d0f-4a36-9a53-0b6f9b1f2f11"
ELECTION_QUERY = election_in("query")
_TRANSACTION = Parameter(
    "transaction_id",
    {"type": "string", "minLength": 1, "maxLength": 256},
    _ID,
    "the caller's own id, the record_id of a ballot, or the hash of a chain transaction",
)
RECORD_QUERY = in_query("record_id", HASH_PATTERN, responses.HASH, "the ballot, if no `transaction_id` is given")
_FINAL = Parameter("final", {"type": "boolean"}, False, "whether to wait until the results can no longer change")
_AGE_TEXT = "for a retry with `revote`: the ballot's age in milliseconds, and the voter's signature of that age"
_AGE = Parameter("Ballot-Age", {"type": "string", "pattern": AGE_PATTERN}, "900 31 41", _AGE_TEXT, where="header")
FINAL_RESULTS: web.AppKey[FinalResults] = web.AppKey("final_results", FinalResults)
PENDING = {
    "status": "pending",
    "transaction_hash": None,
    "block_number": None,
    "block_hash": None,
    "ballot_index": None,
    "level": 3,
    "warning": "no quorum of validators: records wait in the journal",
}
_CAST = {
    200: Reply(responses.VoteResponse, "The ballot is in a final block, which the gateway has verified."),
    202: Reply(responses.VoteResponse, "The ballot is durable and not final yet: ask again.", PENDING),
}
_CAST_BY_CODE = {
    200: Reply(responses.CodedVoteResponse, "The ballot is in a final block, which the gateway has verified."),
    202: Reply(
        responses.CodedVoteResponse, "The ballot is stored but not final. Resend it to get its outcome.", PENDING
    ),
}
_OUTCOMES = Reply(responses.VoteBatch, "An outcome for each vote.")
_VOTE = {"voter_id": "voter-17", "election_id": 1, "choice": 0, "transaction_id": _ID}


@operation(
    "POST /api/votes/submit",
    "vote",
    "votes",
    _CAST,
    problems=(404, 409, 503),
    body=VoteBody,
    example=_VOTE,
    waits=True,
    admission=Admission.RECORD,
)
async def submit(request: web.Request) -> Json[responses.VoteResponse]:
    """Cast one vote. The response is 200 `confirmed`, 202 `pending`, or an error that says why the vote was refused."""
    vote = read_vote(VoteBody.parse(await read_raw(request)))
    return respond(*await cast(request, vote))


@operation(
    "POST /api/elections/{election_id}/ballot",
    "code",
    "votes",
    _CAST_BY_CODE,
    ELECTION_PARAMETER,
    _AGE,
    problems=(404, 409, 503),
    body=BallotBody,
    example={"code": "7KQ4R-2MXWPA-9TCHD-3VNEJF", "transaction_id": _ID, "answers": [["Ada"]]},
    waits=True,
    admission=Admission.RECORD,
)
async def ballot(request: web.Request) -> Json[responses.CodedVoteResponse]:
    """Cast the ballot of a voter who has a code. This needs no API key. A retry returns that ballot's outcome."""
    id_ = election_id_of(request.match_info["election_id"])
    body = await read_body(request, BallotBody)
    if await _is_unknown(request, id_):  # a mistyped id must not create an election
        raise unknown_election(id_)
    vote = body.vote(id_, code=body.code)._replace(signed_age=request.headers.get(_AGE.name))
    if body.code is None:  # anybody can copy such a ballot from the chain, and must not take up an id with it
        vote = vote._replace(transaction_id=None)
    shown, status = await cast(request, vote, is_keyless=True)
    if body.receipt and shown["status"] == "confirmed":
        return respond({**shown, "receipt": await _receipt(request, id_, shown)}, status)
    return respond({**shown}, status)


async def _is_unknown(request: web.Request, election: int) -> bool:
    """Whether an election does not exist. Anybody can make up ids, so asking validators for one is a lookup."""
    elections = request.app[GATEWAY].elections
    if elections.known(election) is not None:
        return False
    async with as_read(request):
        await take_slot()
        height = request.app[GATEWAY].chain.head.number
        try:
            found = await elections.reread(election)
        except NoValidator:
            return False  # `cast` still recognises a retry. It refuses any other ballot, since it cannot check it
        return found is None and await elections.current(election, absent_at=height) is None


async def _receipt(request: web.Request, election: int, place: responses.BallotPlace) -> dict[str, Any] | None:
    """The receipt of a ballot that its voter has just cast, with its content; None if the lookup is shed."""
    logs = request.app[LOGS]
    transaction = place["transaction_hash"]
    index = place["ballot_index"]
    if transaction is None or index is None:
        return None
    try:
        async with as_read(request):
            await take_slot()
            on_chain = await request.app[GATEWAY].chain.find_ballot_at(election, parse_hash(transaction), index)
            return None if on_chain is None else receipt_document(await logs.receipt(on_chain))
    except Overloaded:  # that error would tell the voter that the ballot was not kept
        return None


async def cast(
    request: web.Request, body: VoteRequest, *, is_keyless: bool = False
) -> tuple[responses.VoteResponse, int]:
    """Cast one vote. Returns the response and its HTTP status. Raises Problem if the vote does not count."""
    gateway = request.app[GATEWAY]
    caller = None if is_keyless else caller_of(request)
    made = await cast_vote(gateway, body, caller, is_keyless=is_keyless)
    await made.entry.final(wait_left_s(request.headers, gateway, TICKET.get()))
    return with_status(await response_for(gateway, made))


def with_status(shown: responses.VoteResponse) -> tuple[responses.VoteResponse, int]:
    """A vote's response and its HTTP status."""
    return shown, 202 if shown["status"] == "pending" else 200


@operation(
    "POST /api/votes/batch",
    "vote",
    "votes",
    _OUTCOMES,
    problems=(503,),
    body=VoteBatchBody,
    example={"votes": [_VOTE]},
    waits=True,
    admission=Admission.RECORD,
)
async def batch(request: web.Request) -> Json[responses.VoteBatch]:
    """Cast up to 1,000 votes. Each is accepted or refused on its own, and the response has an outcome for each."""
    gateway = request.app[GATEWAY]
    rows = read_votes(VoteBatchBody.parse(await read_raw(request)))
    votes = [row for row in rows if isinstance(row, VoteRequest)]

    def left_s(refused_count: int) -> float:
        # A row of three bytes can become an error that is kept during the wait. Without room for those, answer now.
        has_room = hold_bytes(request, BODIES, PROBLEM_BYTES * (refused_count + len(rows) - len(votes)))
        return wait_left_s(request.headers, gateway, TICKET.get()) if has_room else 0.0

    castings = await cast_votes(gateway, votes, caller_of(request), left_s)
    results = await _outcomes(gateway, rows, castings)
    summary: responses.VoteSummary = {
        "total": len(results),
        "confirmed": 0,
        "pending": 0,
        "repeated": 0,
        "rejected": 0,
        "not_taken": 0,
    }
    for result in results:
        summary[result["status"]] += 1
    if summary["not_taken"] == len(results):
        # `not-durable` comes first, since the other codes would tell the caller that no vote can have been kept.
        shown = next((result for result in results if result["code"] == "not-durable"), results[0])
        raise Problem(503, shown["code"], shown["reason"], level=gateway.health.level())
    return respond({"results": results, "summary": summary, **gateway.health.level_fields()})


async def _outcomes(
    gateway: Gateway, rows: Sequence[VoteRequest | Problem], castings: Sequence[Casting]
) -> list[responses.VoteOutcome]:
    """The responses for all rows of a batch, in order. `castings` has one item for each row that is a valid vote."""
    results: list[responses.VoteOutcome] = []
    additions = []
    remaining = iter(castings)
    for index, row in enumerate(rows):
        result: responses.VoteOutcome
        if isinstance(row, Problem):
            result = {"index": index, "transaction_id": None, "election_id": None, "status": "rejected"}
            _add_problem(result, row)
        elif (made := (casting := next(remaining)).cast) and made.entry.refusal is None:
            result = {**vote_view(gateway, made.entry, made.transaction_id), "index": index}
            if (warning := creation_warning(gateway, made)) is not None:
                result["warning"] = warning
            if casting.repeats:
                result["status"] = "repeated"
                result["standing"] = standing_view(made.entry)
            if made.is_retry or not gateway.ballots.is_plain(made.entry):
                additions.append(_add_repetition(gateway, made, result))
        else:
            election = show_election_id(row.election_id)
            result = {
                "index": index,
                "transaction_id": casting.transaction_id,
                "election_id": election,
                "status": "rejected",
            }
            additions.append(_add_refusal(gateway, casting, result))
        results.append(result)
    await asyncio.gather(*additions)
    return results


async def _add_repetition(gateway: Gateway, made: Cast, result: responses.VoteOutcome) -> None:
    found = await repetition(gateway, made)
    for name in ("repeated", "superseded"):
        if name in found:
            result[name] = True


async def _add_refusal(gateway: Gateway, casting: Casting, result: responses.VoteOutcome) -> None:
    problem = casting.problem
    if casting.cast is not None:
        problem = await rejection(gateway, casting.cast.entry, {})
    if problem is None:
        raise RuntimeError("a refused vote must have `cast` or `problem` set")
    _add_problem(result, problem)


def _add_problem(result: responses.VoteOutcome, problem: Problem) -> None:
    result["code"] = problem.code
    result["reason"] = problem.detail
    if problem.status in (429, 503):
        result["status"] = "not_taken"
    for name in ("errors", "standing", "warning", "final"):
        if name in problem.extra:
            result[name] = problem.extra[name]


@operation(
    "GET /api/votes/transaction-status",
    "read",
    "votes",
    responses.VoteStatus,
    ELECTION_QUERY,
    _TRANSACTION,
    RECORD_QUERY,
    problems=(409, 503),
    admission=Admission.READ,
)
async def transaction_status(request: web.Request) -> Json[responses.VoteStatus]:
    """Get a ballot's status by its transaction id or record id, or get a chain transaction's status by its hash.

    The status is `unknown` only if no final block has the id. Without a quorum to tell that, the response is 503.
    """
    gateway = request.app[GATEWAY]
    election = election_id_of(request.query.get("election_id"))
    record_id = hash_in(request, "record_id")
    transaction_id = request.query.get("transaction_id") or (None if record_id is None else "0x" + record_id.hex())
    if not transaction_id:
        raise Problem(
            400, "missing-parameter", "The query parameter 'transaction_id' is missing: give it, or 'record_id'."
        )
    is_record_id = not request.query.get("transaction_id")
    caller = reader_of(request, request.path)
    return respond(await vote_status(gateway, election, transaction_id, caller, is_record_id=is_record_id))


@operation(
    "GET /api/votes/results",
    "read",
    "votes",
    responses.Results,
    ELECTION_QUERY,
    _FINAL,
    problems=(404, 503),
    waits=True,
    admission=Admission.READ,
)
async def results(request: web.Request) -> Json[responses.Results]:
    """Get an election's tally, proven at the latest verified block. Pending ballots are counted separately.

    With `final=true`, the response comes as soon as nothing can change any more: the result is final and verified, the
    election is cancelled, it has too few ballots, or its count is disputed. When the time of `Prefer: wait` is over,
    or at once if too many callers wait, the response has the tally as it stands.
    """
    id_ = election_id_of(request.query.get("election_id"))
    final = request.query.get("final", "false")
    if final.lower() not in ("true", "false"):
        raise not_valid("final", final, "true or false")
    within_s = wait_s(request.headers, request.app[GATEWAY]) if final.lower() == "true" else 0
    return respond(await request.app[FINAL_RESULTS].read(id_, within_s))


def install(app: web.Application, gateway: Gateway) -> None:
    """Let callers wait for results, until the server stops."""
    waiting = app[FINAL_RESULTS] = FinalResults(gateway)
    app.on_shutdown.append(lambda _: waiting.stop())
