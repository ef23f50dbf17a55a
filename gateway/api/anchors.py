"""Routes of anchors: submit, show, list, statistics, and retry."""

import time
from typing import Any

from aiohttp import web

from gateway.anchors import STATUSES, BadCursor, status_of
from gateway.api import answers
from gateway.api.common import GATEWAY, answer, number_of, read_body
from gateway.api.operations import Parameter, Reply, in_path, in_query, number, operation
from gateway.api.requests import AnchorBody, parse_batch_id, show_batch_id
from gateway.api.views import format_time
from gateway.problems import Problem, anchor_exists, not_valid
from gateway.service import Gateway
from light.identifiers import UUID_PATTERN, anchor_id, job_id, parse_hash
from light.pool import NoValidator
from light.reads import ChainRecord
from light.records import Anchor, anchor_difference

LOOK_UP_S = 0.03  # timeout of the chain lookup: a new anchor must be acknowledged within 60 ms
MESSAGE = "Anchor request received. Processing in background."

BATCH_PATH = in_path("batch_id", UUID_PATTERN, answers.BATCH, "the batch")
_ANCHOR_PATH = in_path("anchor_id", UUID_PATTERN, answers.BATCH, "the anchor id or the batch id")
_STATUS = Parameter("status", {"type": "string", "enum": list(STATUSES)}, "completed", "filter anchors by status")
_LIMIT = number("limit", (1, 100), 20, "maximum number of anchors to return")
_CURSORS = r"^(c\.[0-9]{1,15}|w\.[0-9]{1,15}\.[0-9a-f]{64})$"
_CURSOR = in_query("cursor", _CURSORS, "c.42", "`next_cursor` of the previous page")
_RECEIVED = {
    200: Reply(answers.AnchorReceived, "The same anchor is known already.", {"status": "completed"}),
    202: Reply(answers.AnchorReceived, "The anchor is durable, and on its way to the chain."),
}
_EXAMPLE = {"batch_id": answers.BATCH, "merkle_root": answers.ROOT, "product_count": 250, "algorithm": "rfc6962-sha256"}
_PAGE = Reply(answers.AnchorPage, "One page.", {"anchors": [answers.example_of(answers.AnchorAnswer)]})


@operation("POST /v1/anchor", "anchor", "anchors", _RECEIVED, problems=(409, 503), body=AnchorBody, example=_EXAMPLE)
async def submit(request: web.Request) -> web.Response:
    """Submit an anchor: 202 if it is new, 200 if it is known, 409 with the existing anchor if any field differs."""
    gateway = request.app[GATEWAY]
    body = await read_body(request, AnchorBody)
    anchor = anchor_of(body)
    if body.callback_url is not None:
        gateway.callbacks.check(body.callback_url)
    return answer(*await take(gateway, anchor, body.callback_url))


def anchor_of(body: AnchorBody) -> Anchor:
    """The anchor that a request body describes."""
    return Anchor(parse_batch_id(body.batch_id), parse_hash(body.merkle_root), body.product_count, body.algorithm or "")


async def take(gateway: Gateway, anchor: Anchor, callback_url: str | None = None) -> tuple[dict[str, Any], int]:
    """Store an anchor durably, unless it is known. Returns the answer and its HTTP status. Raises Problem."""
    known = gateway.book.anchor(anchor.batch_id)
    # Ask the chain if the batch is unknown here, or if its last anchor was rejected.
    # In both cases, the chain may already have a different anchor for this batch.
    unknown = known is None or known.reason is not None
    if unknown:
        await gateway.check_gateway()
    if unknown and (standing := await _find_on_chain(gateway, anchor)) is not None:
        if callback_url is not None:
            await gateway.anchorage.notify_completed(standing, callback_url)
        return _receipt(anchor, gateway.anchorage.status(standing)), 200
    item, is_new = await gateway.anchorage.submit(anchor, callback_url)
    return _receipt(anchor, "pending" if is_new else gateway.anchorage.status(item)), 202 if is_new else 200


async def _find_on_chain(gateway: Gateway, anchor: Anchor) -> ChainRecord | None:
    """Look up this anchor on the chain. Returns None if it is not there, or if no validator answers in time.

    Raises Problem 409 if the chain has a different anchor for the batch.
    """
    try:
        is_reported = await gateway.anchorage.is_reported(anchor.batch_id, LOOK_UP_S)
        # If a validator reports the anchor, fetch and verify its record. LOOK_UP_S does not limit this step.
        standing = await gateway.chain.anchor(anchor.batch_id) if is_reported else None
    except NoValidator:
        return None  # skipping the lookup is safe: the chain refuses a second anchor for the same batch
    if standing is not None and anchor_difference(standing.record, anchor) is not None:
        raise anchor_exists(standing.record, anchor, standing.place)
    return standing


def _receipt(anchor: Anchor, status: str) -> dict[str, Any]:
    batch_id = anchor.batch_id
    return {
        "anchor_id": anchor_id(batch_id),
        "batch_id": show_batch_id(batch_id),
        "merkle_root": anchor.merkle_root.hex(),
        "status": status,
        "job_id": job_id(batch_id),
        "message": MESSAGE,
    }


def batch_in(request: web.Request, name: str) -> bytes:
    """The batch id or anchor id in the path, which is a UUID. Raises Problem 422."""
    text = request.match_info[name]
    try:
        return parse_batch_id(text)
    except ValueError:
        raise not_valid(name, text, "a UUID") from None


@operation("GET /v1/anchor/{batch_id}", "read", "anchors", answers.AnchorAnswer, BATCH_PATH, problems=(404, 503))
async def show(request: web.Request) -> web.Response:
    """Show an anchor by its batch id. The anchor id also works if this gateway has seen the anchor recently."""
    gateway = request.app[GATEWAY]
    batch_id = gateway.anchorage.batch_id(batch_in(request, "batch_id"))
    item = gateway.book.anchor(batch_id)
    if item is not None and item.durable and item.place is None and isinstance(item.record, Anchor):
        return answer(gateway.anchorage.view(item.record, item, None))
    standing = await gateway.chain.anchor(batch_id, by_quorum=True)
    if standing is None or not isinstance(standing.record, Anchor):
        raise Problem(404, "unknown-anchor", f"There is no anchor of batch {show_batch_id(batch_id)}.")
    return answer(gateway.anchorage.view(standing.record, item, standing))


@operation(
    "POST /v1/anchor/{anchor_id}/retry", "anchor", "anchors", answers.AnchorRetried, _ANCHOR_PATH, problems=(404, 503)
)
async def retry(request: web.Request) -> web.Response:
    """Retry a failed anchor now; 400 if it has not failed."""
    gateway = request.app[GATEWAY]
    batch_id = gateway.anchorage.batch_id(batch_in(request, "anchor_id"))
    item = gateway.book.anchor(batch_id)
    if item is None or not item.durable:
        if await gateway.chain.anchor(batch_id, by_quorum=True) is not None:
            raise Problem(400, "not-failed", "This anchor is completed.")
        raise Problem(404, "unknown-anchor", f"There is no anchor with the id {request.match_info['anchor_id']}.")
    if item.failed is not None:
        gateway.delivery.retry_anchor(item)
    elif item.reason is not None and isinstance(item.record, Anchor):
        await gateway.anchor(item.record)  # needs a new journal entry: the old entry is marked as rejected
    else:
        raise Problem(400, "not-failed", f"This anchor is {status_of(item)}.")
    message = "Retry started. Processing in background."
    return answer({"message": message, "anchor_id": anchor_id(batch_id), "job_id": job_id(batch_id)})


@operation("GET /v1/anchors", "read", "anchors", _PAGE, _STATUS, _LIMIT, _CURSOR, problems=(503,))
async def listing(request: web.Request) -> web.Response:
    """List anchors in pages, newest first. Anchors that are not on the chain come before final anchors.

    Each final anchor is checked against its block.
    """
    gateway = request.app[GATEWAY]
    status = request.query.get("status")
    if status is not None and status not in STATUSES:
        raise not_valid("status", status, f"one of {', '.join(STATUSES)}")
    limit = number_of(request, _LIMIT, 20)
    try:
        entries, cursor = await gateway.anchorage.page(status, request.query.get("cursor"), limit)
    except BadCursor as error:
        raise Problem(422, "not-valid", f"{error}.") from None
    shown = [gateway.anchorage.view(entry.anchor, entry.item, entry.standing) for entry in entries]
    return answer({"anchors": shown, "next_cursor": cursor})


@operation("GET /v1/anchors/stats", "read", "anchors", answers.AnchorStats)
async def stats(request: web.Request) -> web.Response:
    """Get anchor statistics: the count for each status, the time to finality, and the throughput."""
    found = await request.app[GATEWAY].anchorage.stats()
    waiting = found.pending + found.processing + found.failed
    return answer(
        {
            "pending": found.pending,
            "processing": found.processing,
            "completed": found.completed,
            "failed": found.failed,
            "total": None if found.completed is None else waiting + found.completed,
            "seconds_to_final": {"measured": found.measured, "median": found.median_s, "p95": found.p95_s},
            "completed_per_minute": found.completed_per_minute,
            "stale": found.stale,
            "timestamp": format_time(time.time()),
        }
    )
