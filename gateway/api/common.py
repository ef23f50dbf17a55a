"""Helpers that all routes use for request bodies, responses, problem documents, request ids and waiting times."""

import asyncio
import logging
import math
import re
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import AbstractAsyncContextManager, contextmanager
from functools import lru_cache
from typing import Generic, TypeVar

import orjson
from aiohttp import hdrs, web
from multidict import CIMultiDictProxy, istr

from gateway.access import Need
from gateway.api.callers import address_of, api_key_of, has_proxys_password, key_settings_of, subscriber_of
from gateway.api.csrf import CORS, refuse_cross_site, require_json
from gateway.api.operations import Admission, Handler, Operation, Parameter
from gateway.config import ApiKeyConfig
from gateway.messages.bodies import Body
from gateway.messages.problems import (
    SHOWN_MAX,
    Forbidden,
    Problem,
    Unauthenticated,
    Unavailable,
    not_valid,
    unknown_name,
)
from gateway.service import Gateway
from light.checking.identifiers import ELECTION_ID_EXPECTED, HASH_EXPECTED, election_id_of_text, parse_hash
from light.following.pool import NoValidator
from light.reading.logs import Logs
from serving.admission.fairness import CLIENT, FairSlots
from serving.admission.overload import (
    LONG_QUEUE_TIMEOUT_S,
    REQUEST_BYTES,
    RETRY_AFTER_S,
    SMALL_BYTES_MAX,
    TICKET,
    Overloaded,
    Ticket,
)
from serving.admission.reads import reading, take_slot
from serving.http.bodies import ACCEPTED_ENCODINGS, UNKNOWN_ENCODING, BodyRefused, BodyTooLarge, skip_body
from serving.http.bodies import read_body as read_body_bytes
from serving.http.connections import ConnectionGuard, GuardedConnection
from serving.http.content_length import declared_bytes
from serving.http.fast_requests import bytes_after
from serving.monitoring.histogram import Calls
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER, new_request_id, read_request_id

log = logging.getLogger(__name__)

GATEWAY: web.AppKey[Gateway] = web.AppKey("gateway", Gateway)
LOGS: web.AppKey[Logs] = web.AppKey("logs", Logs)
OPERATIONS: web.AppKey[Mapping[object, Operation]] = web.AppKey("operations")  # by handler
GUARD: web.AppKey[ConnectionGuard] = web.AppKey("connections", ConnectionGuard)
CALLS: web.AppKey[Calls] = web.AppKey("calls", Calls)  # number and duration of responses, by route
UPLOADS: web.AppKey[Counter[str]] = web.AppKey("uploads")  # by caller: the declared bytes of bodies that are arriving
BODIES: web.AppKey[FairSlots] = web.AppKey("bodies", FairSlots)  # the bytes of complete bodies in progress
# The bytes of reads' responses that are being sent.
RESPONSES: web.AppKey[FairSlots] = web.AppKey("responses", FairSlots)

PROBLEM_JSON = "application/problem+json"

_NUMBER = re.compile(r"\d{1,16}", re.ASCII)
_PREFER = istr("Prefer")  # a plain `str` would be case-folded at each lookup
_WAIT = re.compile(r"(?:^|[,;\s])wait\s*=\s*\"?(\d{1,6}(?:\.\d{1,3})?)\"?\s*(?:$|[,;])", re.ASCII | re.IGNORECASE)

Default = TypeVar("Default", int, None)
Model = TypeVar("Model", bound=Body)
Document = TypeVar("Document")


class Json(web.Response, Generic[Document]):
    """A JSON response. A handler that returns `Json[VoteResponse]` has mypy check that it builds a `VoteResponse`."""


def respond(document: Document, status: int = 200, headers: dict[str, str] | None = None) -> Json[Document]:
    """A JSON response."""
    return Json(body=orjson.dumps(document), status=status, content_type="application/json", headers=headers)


async def read_body(request: web.Request, model: type[Model]) -> Model:
    """The request's JSON body, validated. Raises Problem 400, 408, 413, 415, 422 or 429."""
    raw = await read_raw(request)
    return model.read({} if model.is_optional and not raw else model.parse(raw))


async def read_raw(request: web.Request) -> bytes:
    """The body's bytes, within the limit of the route's model. Raises Problem 400, 408, 413, 415 or 429.

    This then waits for the request's turn, and may raise Overloaded or ConnectionError.
    """
    operation = request.app[OPERATIONS][request.match_info.handler]
    gateway = request.app[GATEWAY]
    raw = await _receive(request, operation.body or Body)
    if operation.admission is Admission.RECORD:
        if not (is_begun := TICKET.get() is not None):  # it is begun if it has had a turn in the fast lane
            TICKET.set(ticket_for(operation.path, request.headers, request.app[GUARD].connection_of(request), gateway))
        await gateway.overload.wait_for_loop(len(raw), is_begun=is_begun)
    else:
        await _take_turn(request, len(raw))
    return raw


async def _take_turn(request: web.Request, body_bytes: int = 0) -> None:
    """Wait for the turn on the event loop of a request that brings no record. Raises Overloaded or ConnectionError."""
    queue = request.app[GATEWAY].overload.other_requests
    weight = REQUEST_BYTES + body_bytes
    if not queue.take(weight):
        await queue.wait(_long_ticket(request), weight)


def as_read(request: web.Request) -> AbstractAsyncContextManager[None]:
    """Run an `async with` block as a read of this request's caller: see `serving.admission.reads.reading`."""
    return reading(request.app[GATEWAY].overload, _long_ticket(request))


def _long_ticket(request: web.Request) -> Ticket:
    """The ticket for work other than votes and anchors. A caller has one share of that, whichever routes it calls."""
    connection = request.app[GUARD].connection_of(request)
    return Ticket(_caller(request.headers, connection, request.app[GATEWAY]), connection, LONG_QUEUE_TIMEOUT_S)


def _caller(headers: CIMultiDictProxy[str], connection: GuardedConnection | None, gateway: Gateway) -> str:
    """The caller of a request: its API key, if that is one of ours, and else its address."""
    if (key := key_settings_of(headers, gateway.gatekeeper)) is not None:
        return key.sha256
    peer = "" if connection is None else connection.address
    return subscriber_of(address_of(peer, headers, gateway.config.trusted_proxies))


def hold_bytes(request: web.Request, budget: web.AppKey[FairSlots], count: int) -> bool:
    """Charge bytes to the caller's share of a budget until the request has ended. Returns False if that is used up.

    Small bodies and responses are free: the limit on connections bounds their sum.
    """
    # aiohttp runs each request in a task of its own, which ends when the response is sent.
    if count <= SMALL_BYTES_MAX or (task := asyncio.current_task()) is None:
        return True
    slots = request.app[budget]
    gateway = request.app[GATEWAY]
    caller = _caller(request.headers, request.app[GUARD].connection_of(request), gateway)
    if not slots.take(caller, count):
        return False
    task.add_done_callback(lambda _: slots.give_back(caller, count))
    return True


def ticket_for(
    route: str, headers: CIMultiDictProxy[str], connection: GuardedConnection | None, gateway: Gateway
) -> Ticket:
    """The ticket of a request that brings votes or anchors.

    Each route counts as a caller of its own, so that a backend's anchors do not have its votes refused.
    """
    config = gateway.config
    caller = route + _caller(headers, connection, gateway)
    wanted_s = _wanted_s(headers)
    if wanted_s is None or wanted_s <= config.limits.wait_s:
        return Ticket(caller, connection)
    return Ticket(caller, connection, min(wanted_s, config.limits.wait_s_max))


@contextmanager
def _announced(request: web.Request, count: int) -> Iterator[bool]:
    """Note the declared length of a body while it arrives. Yields False if this caller alone would fill BODIES.

    Without this, a caller's many large uploads would all fail half way, at the guard's limit. But a length is free
    to declare, so it counts only against its own caller. Otherwise, idle connections could shrink everybody's share.
    """
    if count <= SMALL_BYTES_MAX:
        yield True
        return
    gateway = request.app[GATEWAY]
    uploads = request.app[UPLOADS]
    caller = _caller(request.headers, request.app[GUARD].connection_of(request), gateway)
    if uploads[caller] >= request.app[BODIES].left_if_alone(caller):
        gateway.overload.refused_count += 1
        yield False
        return
    uploads[caller] += count
    try:
        yield True
    finally:
        uploads[caller] -= count
        if not uploads[caller]:
            del uploads[caller]


async def _receive(request: web.Request, model: type[Body]) -> bytes:
    guard = request.app[GUARD]
    bytes_max = min(model.bytes_max, request.client_max_size)
    declared = declared_bytes(request.headers) or 0
    try:
        with _announced(request, declared if declared <= bytes_max else 0) as has_room:
            if not has_room:
                await skip_body(request, guard)
                raise Overloaded
            raw = await read_body_bytes(request, guard, bytes_max)
        if not hold_bytes(request, BODIES, len(raw)):
            request.app[GATEWAY].overload.refused_count += 1
            raise Overloaded
        return raw
    except BodyTooLarge as refused:
        is_fixed = bytes_max == model.bytes_max
        source = "No setting raises it for this call." if is_fixed else "See the setting `limits.body_bytes_max`."
        raise Problem(refused.status, refused.code, f"{refused.reason} {source}") from None
    except BodyRefused as refused:
        source = " See the setting `limits.sender_s`." if refused.status == 408 else ""
        retry = {"retry_after_s": 1} if refused.status == 429 else {}
        raise Problem(refused.status, refused.code, refused.reason + source, **retry) from None


def election_id_of(text: str | None) -> int:
    """The election id in a path or query. Raises Problem 400 or 422."""
    if text is None:
        raise Problem(400, "missing-parameter", "The query parameter 'election_id' is missing.")
    try:
        return election_id_of_text(text)
    except ValueError:
        raise not_valid("election_id", text, ELECTION_ID_EXPECTED) from None


def hash_in(request: web.Request, name: str) -> bytes | None:
    """The hash or root in a query parameter; None if it is missing. Raises Problem 422."""
    text = request.query.get(name)
    return None if text is None else hash_of(text, name)


def hash_of(text: str, name: str, expected: str = HASH_EXPECTED) -> bytes:
    """Parse a hash or Merkle root from a request. Raises Problem 422."""
    try:
        return parse_hash(text)
    except ValueError:
        raise not_valid(name, text, expected) from None


def wait_s(headers: CIMultiDictProxy[str], gateway: Gateway) -> float:
    """Seconds that the caller is willing to wait (RFC 7240, `Prefer: wait=SECONDS`), within the configured bounds."""
    wanted_s = _wanted_s(headers)
    if wanted_s is None:
        return gateway.waits.default_s()
    return min(wanted_s, gateway.config.limits.wait_s_max)


def wait_left_s(headers: CIMultiDictProxy[str], gateway: Gateway, ticket: Ticket | None) -> float:
    """The rest of `wait_s`, after the request has queued.

    Without `Prefer: wait`, that time counts twice: a busy gateway is late, and its caller may be about to leave.
    """
    if ticket is None or not ticket.waited_s:
        return wait_s(headers, gateway)
    return max(0.0, wait_s(headers, gateway) - ticket.waited_s * (2 if _wanted_s(headers) is None else 1))


def _wanted_s(headers: CIMultiDictProxy[str]) -> float | None:
    preferences = headers.getall(_PREFER, None)
    return _preferred_s(",".join(preferences)) if preferences else None


@lru_cache(maxsize=64)  # a backend usually sends the same `Prefer` header with every request
def _preferred_s(preferences: str) -> float | None:
    found = _WAIT.search(preferences)
    return None if found is None else float(found[1])


def number_of(request: web.Request, parameter: Parameter, default: Default) -> int | Default:
    """Read an integer query parameter. Returns `default` if an optional one is missing. Raises Problem 400 or 422."""
    text = request.query.get(parameter.name)
    least = parameter.schema["minimum"]
    most = parameter.schema["maximum"]
    if text is None:
        if parameter.required:
            raise Problem(400, "missing-parameter", f"The query parameter '{parameter.name}' is missing.")
        return default
    if not _NUMBER.fullmatch(text) or not least <= int(text) <= most:
        raise not_valid(parameter.name, text, f"a whole number from {least} to {most}")
    return int(text)


def caller_of(request: web.Request) -> ApiKeyConfig | None:
    """The caller's API key, in a call that needs one; None if the gateway asks for no keys."""
    return key_settings_of(request.headers, request.app[GATEWAY].gatekeeper)


def reader_of(request: web.Request, path: str) -> ApiKeyConfig | None:
    """Like `caller_of`, but None if `GET path` is public: a key never sees less than a stranger does."""
    return None if request.app[GATEWAY].config.pages.is_public(path) else caller_of(request)


def has_scope(request: web.Request, need: Need) -> bool:
    """Whether the caller's API key has a scope, or the gateway asks for no keys."""
    gatekeeper = request.app[GATEWAY].gatekeeper
    return gatekeeper.permits(api_key_of(request.headers, gatekeeper), need)


def may_read(request: web.Request, path: str) -> bool:
    """Whether the caller may call `GET path`. A route that repeats what another route shows must ask this first."""
    return request.app[GATEWAY].config.pages.is_public(path) or has_scope(request, "read")


def _admit(request: web.Request) -> None:
    """Admit a request, or raise Problem 401, 403, 415 or 429. Requests for unknown paths are left to the router."""
    gatekeeper = request.app[GATEWAY].gatekeeper
    if not gatekeeper.requires_keys:
        refuse_cross_site(request)
    if request.match_info.http_exception is None:
        operation = request.app[OPERATIONS].get(request.match_info.handler)
        if operation is None:  # a static file of the web pages, which anybody may read
            return
        if gatekeeper.can_refuse:
            # Only reading is public: a POST to the same path may create records.
            public = operation.need == "read" and request.app[GATEWAY].config.pages.is_public(operation.path)
            key = api_key_of(request.headers, gatekeeper)
            try:
                gatekeeper.admit(key, CLIENT.get(), operation.need, public=public, path=operation.path)
            except Unauthenticated as problem:
                if has_proxys_password(request.headers):  # after a 401, the browser would forget that password
                    raise Forbidden(problem.code, problem.detail) from None
                raise
        if request.method == hdrs.METH_POST:
            require_json(request)
        if request.query_string:
            _check_query(request, operation)


def _check_query(request: web.Request, operation: Operation) -> None:
    """Raise Problem 422 for a query parameter that is unknown, repeated, or longer than its schema allows."""
    names = {parameter.name: parameter.schema for parameter in operation.parameters if parameter.where == "query"}
    for name in dict.fromkeys(request.query):
        if name not in names:
            raise Problem(422, "not-valid", f"{name[:SHOWN_MAX]}: {unknown_name(name, names)}.")
        if len(request.query.getall(name)) > 1:
            raise Problem(422, "not-valid", f"{name}: expected once (given: {len(request.query.getall(name))} times).")
        if (most := names[name].get("maxLength")) is not None and len(request.query[name]) > most:
            raise not_valid(name, request.query[name], f"at most {most} characters")


@web.middleware
async def problems(
    request: web.Request,
    handler: Handler,
    began_s: float | None = None,
    request_id: str = "",
    ticket: Ticket | None = None,
) -> web.StreamResponse:
    """Turn every failure into a problem document with a request id; no stack trace leaves the process.

    `began_s` (from time.perf_counter) and the rest are set if the fast lane has handed the request over.
    """
    TICKET.set(ticket)
    connection = request.app[GUARD].begin_request(request.transport)
    began_s = time.perf_counter() if began_s is None else began_s
    status = 500
    try:
        response = request.app[GUARD].end_if_stopping(await _run_handler(request, handler, request_id))
        status = response.status
        return response
    finally:
        request.app[GUARD].end_request(connection, bytes_after(request, connection))
        resource = request.match_info.route.resource
        route = f"{request.method} {resource.canonical}" if resource else "unmatched"
        request.app[CALLS].note(route, time.perf_counter() - began_s, failures=int(status >= 500))


async def _refuse_needless_body(request: web.Request) -> None:
    """Raise Problem 422 if a call that takes no body has one. Ignoring the body would mislead the sender."""
    raw = await read_raw(request)
    if b"".join(raw.split()) not in (b"", b"{}"):
        raise Problem(422, "not-valid", "body: this call takes no body; omit it, or send {}.")


async def _serve_in_turn(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Check a request, let it pass the queues of its operation's `admission`, and run its handler."""
    try:
        _admit(request)
        if request.app[GATEWAY].is_starting and request.path not in ("/health", "/ready"):
            raise Unavailable("starting", "The gateway is still reading its journal: try again, or ask another.")
    except Problem:
        await _take_turn(request)  # a flood of refusals could fill the event loop, too
        raise
    operation = request.app[OPERATIONS].get(request.match_info.handler)
    if operation is None:  # a page or one of its files, a CORS preflight, or an unknown path
        await _take_turn(request)
        return web.Response(status=204) if request.app[CORS].is_preflight(request) else await handler(request)
    admission = operation.admission
    if operation.body is None and admission is not Admission.HEALTH:  # with a body, it takes its turn in `read_raw`
        if request.method == hdrs.METH_POST and request.body_exists:
            await _refuse_needless_body(request)
        else:
            await _take_turn(request)
    if admission in (Admission.RECORD, Admission.CHANGE, Admission.HEALTH):
        return await handler(request)
    async with as_read(request):
        if admission is not Admission.READ:
            await take_slot(is_bulk=admission is Admission.BULK_READ)
        response = await handler(request)
    if not response.prepared and not hold_bytes(request, RESPONSES, response.content_length or 0):
        request.app[GATEWAY].overload.refused_count += 1
        detail = "The gateway is still sending too many answers to this caller. Read those first, or ask for less."
        raise Unavailable("overloaded", detail, retry_after_s=RETRY_AFTER_S)
    return response


async def _run_handler(request: web.Request, handler: Handler, request_id: str) -> web.StreamResponse:
    request_id = request_id or read_request_id(request.headers.get(REQUEST_ID_HEADER)) or new_request_id()
    REQUEST_ID.set(request_id)  # later log lines and calls to validators carry this id
    CLIENT.set(address_of(request.remote or "", request.headers, request.app[GATEWAY].config.trusted_proxies))
    try:
        response = await _serve_in_turn(request, handler)
    except Problem as problem:
        response = problem_response(problem, request_id)
    except Overloaded:
        response = problem_response(overloaded(), request_id)
    except NoValidator as error:
        detail = f"The request cannot be completed now: {error}."
        response = problem_response(Problem(503, "no-validator", detail), request_id)
    except web.HTTPException as error:
        code = (error.reason or "error").lower().replace(" ", "-")
        detail = f"{error.reason}: {request.method} {request.path}."
        response = problem_response(Problem(error.status, code, detail), request_id)
        if "Allow" in error.headers:
            response.headers["Allow"] = error.headers["Allow"]
    except Exception as error:
        if isinstance(error, ConnectionError) and (request.transport is None or request.transport.is_closing()):
            return web.Response(status=400)  # the client has left, which is not worth a line in the log
        log.exception("a request failed")
        detail = "The gateway failed; its log has the reason."
        response = problem_response(Problem(500, "internal-error", detail), request_id)
    response.headers[REQUEST_ID_HEADER] = request_id
    return response


def overloaded() -> Problem:
    """Build the error for a request for which the gateway has no time or memory."""
    detail = "The gateway is overloaded, and has kept nothing of this attempt. Send it again later, or to another."
    return Unavailable("overloaded", detail, retry_after_s=RETRY_AFTER_S)


def problem_response(problem: Problem, request_id: str) -> web.Response:
    """A problem document as a response."""
    log.debug("answered %d %s", problem.status, problem.code)
    body = orjson.dumps(problem.document(request_id))
    response = web.Response(body=body, status=problem.status, content_type=PROBLEM_JSON)
    if problem.status == 401:
        response.headers["WWW-Authenticate"] = "Bearer"
    if problem.status in (408, 413):
        response.force_close()  # do not wait for the rest of the body
    if problem.code == UNKNOWN_ENCODING:
        response.headers[hdrs.ACCEPT_ENCODING] = ACCEPTED_ENCODINGS
    if (wait_s := problem.extra.get("retry_after_s")) is not None:
        response.headers["Retry-After"] = str(math.ceil(wait_s))
    return response
