"""HTTP routes that submit, show, list and retry anchors, and that report statistics on them."""

from collections.abc import Sequence

from aiohttp import web

from gateway.anchors.kind import has_lost
from gateway.anchors.service import CURSOR_PATTERN, STATUSES, status_of
from gateway.api.common import GATEWAY, Json, caller_of, number_of, read_body, respond
from gateway.api.operations import Admission, Parameter, Reply, in_path, in_query, number, operation
from gateway.messages import responses
from gateway.messages.problems import Problem, anchor_exists, not_valid
from gateway.messages.requests import AnchorBody, parse_batch_id
from gateway.outbox.entry import Entry
from gateway.service import Gateway
from light.checking.identifiers import UUID_PATTERN, anchor_id, batch_text, job_id, parse_hash
from light.checking.records import Anchor
from light.reading.finding import Consistency
from light.reading.reads import ChainRecord

LOOK_UP_S = 0.03  # timeout of the chain lookup: a new anchor must be acknowledged within 60 ms
_ON_ITS_WAY = "Anchor request received. Processing in background."
_MESSAGES: dict[responses.AnchorStatus, str] = {
    "pending": _ON_ITS_WAY,
    "processing": _ON_ITS_WAY,
    "completed": "This anchor is completed already. Nothing has changed.",
    "failed": "This anchor has failed. It is tried again later, or at once by its `retry`.",
}

BATCH_PATH = in_path("batch_id", UUID_PATTERN, responses.BATCH, "the batch")
_ANCHOR_PATH = in_path("anchor_id", UUID_PATTERN, responses.BATCH, "the anchor id or the batch id")
_STATUS = Parameter("status", {"type": "string", "enum": list(STATUSES)}, "completed", "filter anchors by status")
_LIMIT = number("limit", (1, 100), 20, "maximum number of anchors to return")
_CURSOR = in_query("cursor", CURSOR_PATTERN, "c.42", "`next_cursor` of the previous page")
_RECEIVED = {
    200: Reply(
        responses.AnchorReceived,
        "The same anchor is already known.",
        {"status": "completed", "message": _MESSAGES["completed"]},
    ),
    202: Reply(responses.AnchorReceived, "The anchor is durable, and on its way to the chain."),
}
_EXAMPLE = {
    "batch_id": responses.BATCH,
    "merkle_root": responses.ROOT,
    "product_count": 250,
    "algorithm": "rfc6962-sha256",
}
_PAGE = Reply(responses.AnchorPage, "One page.")


@operation(
    "POST /v1/anchor",
    "anchor",
    "anchors",
    _RECEIVED,
    problems=(409, 503),
    body=AnchorBody,
    example=_EXAMPLE,
    admission=Admission.RECORD,
)
async def submit(request: web.Request) -> Json[responses.AnchorReceived]:
    """Submit an anchor. The status is 202 if the anchor is new, and 200 if the same anchor is already known.

    If the batch already has a different anchor, the status is 409, and the response includes the existing anchor.
    """
    gateway = request.app[GATEWAY]
    body = await read_body(request, AnchorBody)
    anchor = anchor_of(body)
    if body.callback_url is not None:
        gateway.callbacks.check(body.callback_url)
    known = gateway.anchors.entry(anchor.batch_id)
    # Unless this gateway has seen its own anchor become final, another gateway may have anchored the batch.
    is_reported = (known is None or known.location is None) and bool(await look_up(gateway, [anchor.batch_id]))
    return respond(*await store(request, anchor, is_reported, body.callback_url))


def anchor_of(body: AnchorBody) -> Anchor:
    """The anchor that a request body describes."""
    return Anchor(parse_batch_id(body.batch_id), parse_hash(body.merkle_root), body.product_count, body.algorithm or "")


async def look_up(gateway: Gateway, batch_ids: Sequence[bytes]) -> set[bytes]:
    """Return the batch ids for which a validator reports an anchor.

    If no validator answers in time, the result is empty. This is safe: the chain refuses a batch's second anchor.
    """
    await gateway.membership.await_proof()
    return await gateway.anchors.lookups.find_anchored(batch_ids, LOOK_UP_S)


async def store(
    request: web.Request, anchor: Anchor, is_reported: bool, callback_url: str | None = None
) -> tuple[responses.AnchorReceived, int]:
    """Store an anchor after its batch has been looked up, unless it is known. Returns the response and its HTTP status.

    Set `is_reported` if `look_up` returned this batch's id.
    """
    status, is_new = await request.app[GATEWAY].anchors.submit(anchor, is_reported, callback_url, _key_name(request))
    return acknowledgement(anchor, status), 202 if is_new else 200


def _key_name(request: web.Request) -> str | None:
    key = caller_of(request)
    return None if key is None else key.name


def acknowledgement(anchor: Anchor, status: responses.AnchorStatus) -> responses.AnchorReceived:
    """The body of the response to a submitted anchor."""
    batch_id = anchor.batch_id
    return {
        "anchor_id": anchor_id(batch_id),
        "batch_id": batch_text(batch_id),
        "merkle_root": anchor.merkle_root.hex(),
        "status": status,
        "job_id": job_id(batch_id),
        "message": _MESSAGES[status],
    }


def batch_in(request: web.Request, name: str) -> bytes:
    """The batch that the path names, by its own UUID or by that of a recent anchor. Raises Problem 422."""
    text = request.match_info[name]
    try:
        return request.app[GATEWAY].anchors.batch_id(parse_batch_id(text))
    except ValueError:
        raise not_valid(name, text, "a UUID") from None


def unknown_anchor(batch_id: bytes) -> Problem:
    """Build the error for a batch that has no anchor."""
    return Problem(404, "unknown-anchor", f"There is no anchor of batch {batch_text(batch_id)}.")


@operation("GET /v1/anchor/{batch_id}", "read", "anchors", responses.AnchorResponse, BATCH_PATH, problems=(404, 503))
async def show(request: web.Request) -> Json[responses.AnchorResponse]:
    """Show an anchor by its batch id. The anchor id also works if this gateway has seen the anchor recently."""
    gateway = request.app[GATEWAY]
    batch_id = batch_in(request, "batch_id")
    known = await gateway.anchors.find(batch_id)
    if known is None:
        raise unknown_anchor(batch_id)
    return respond(gateway.anchors.view(known))


@operation(
    "POST /v1/anchor/{anchor_id}/retry",
    "anchor",
    "anchors",
    responses.AnchorRetried,
    _ANCHOR_PATH,
    problems=(404, 409, 503),
)
async def retry(request: web.Request) -> Json[responses.AnchorRetried]:
    """Retry a failed anchor, or its failed callback, now.

    The status is 400 if neither has failed, and 409 if the anchor has lost to another root of its batch.
    """
    gateway = request.app[GATEWAY]
    batch_id = batch_in(request, "anchor_id")
    known: Entry[Anchor] | ChainRecord | None = gateway.anchors.entry(batch_id)
    if not isinstance(known, Entry) or not known.is_durable:
        known = await gateway.chain.find_anchor(batch_id, Consistency.FRESH)
    if known is None:
        raise Problem(404, "unknown-anchor", f"There is no anchor with the id {request.match_info['anchor_id']}.")
    status = status_of(known) if isinstance(known, Entry) else "completed"
    if isinstance(known, Entry):
        if known.failed is not None:
            gateway.anchors.retry(known)
        elif has_lost(known) and isinstance(standing := await gateway.anchors.find(batch_id), ChainRecord):
            # Only the callback, which says `failed`, can be tried again.
            if not await gateway.anchors.retry_callback(known, _key_name(request)):
                raise anchor_exists(standing.record, known.record, standing.location)
            return _retried(batch_id)
        elif known.refusal is not None:
            known = gateway.outbox.add(known.record)  # needs a new entry: the old one is marked as rejected
            await known.durable()
    if not await gateway.anchors.retry_callback(known, _key_name(request)) and status != "failed":
        raise Problem(400, "not-failed", f"This anchor is {status}.")
    return _retried(batch_id)


def _retried(batch_id: bytes) -> Json[responses.AnchorRetried]:
    message = "Retry started. Processing in background."
    return respond({"message": message, "anchor_id": anchor_id(batch_id), "job_id": job_id(batch_id)})


@operation(
    "GET /v1/anchors",
    "read",
    "anchors",
    _PAGE,
    _STATUS,
    _LIMIT,
    _CURSOR,
    problems=(503,),
    admission=Admission.BULK_READ,
)
async def listing(request: web.Request) -> Json[responses.AnchorPage]:
    """List anchors in pages, newest first. Anchors that are not on the chain come before final anchors.

    Each final anchor is checked against its block. An anchor that becomes final between two requests can appear on
    two pages: keep the last entry of each `batch_id`.
    """
    gateway = request.app[GATEWAY]
    status = request.query.get("status")
    if status is not None and status not in STATUSES:
        raise not_valid("status", status, f"one of {', '.join(STATUSES)}")
    limit = number_of(request, _LIMIT, 20)
    shown, cursor = await gateway.anchors.page(status, request.query.get("cursor"), limit)
    return respond({"anchors": shown, "next_cursor": cursor})


@operation("GET /v1/anchors/stats", "read", "anchors", responses.AnchorStats, admission=Admission.BULK_READ)
async def stats(request: web.Request) -> Json[responses.AnchorStats]:
    """Get anchor statistics: the count for each status, the time to finality, and the throughput."""
    return respond(await request.app[GATEWAY].anchors.stats())
