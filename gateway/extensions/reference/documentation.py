"""The OpenAPI document of the HTTP API, made from the operations and their models, and the routes that serve it."""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from aiohttp import web
from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema

from gateway.access import scopes_for
from gateway.api.common import GATEWAY
from gateway.api.operations import Admission, Operation, Parameter, Reply, adapter_of, example_of, operation
from gateway.extensions.reference.docs_page import page, with_url, without_front_page
from gateway.messages.problems import Problem
from gateway.messages.responses import AnchorEvent, ProblemDocument
from serving.version import VERSION

DOCUMENTATION: web.AppKey["Documentation"] = web.AppKey("documentation")

_Schemas = Mapping[Any, Mapping[str, Any]]

_REFERENCE = "#/components/schemas/{model}"
_TAGS = {
    "votes": "Ballots: cast one or many, get their status and the tally, and check the whole chain.",
    "anchors": "Anchors: submit and verify the Merkle roots of product batches.",
    "elections": "Elections: create, list, show, close or cancel them.",
    "publications": "Proofs that hashes of this network's blocks are in a public chain.",
    "logs": "The RFC 6962 logs of ballots and anchors, and receipts that anyone can check offline.",
    "network": "The chain's public state and blocks. The gateway verifies each block before showing it.",
    "admin": "The validators' health.",
    "operation": "Health, readiness, and this documentation.",
}
_WAIT = Parameter(
    "Prefer",
    {"type": "string"},
    "wait=5",
    "`wait=SECONDS`: how long to wait for finality, including any queue; other preferences are ignored (RFC 7240)",
    where="header",
)
_SIGNATURE = Parameter(
    "Psephos-Signature",
    {"type": "string", "pattern": "^t=[0-9]+,v1=[0-9a-f]{64}$"},
    "t=1750000000,v1=" + "5f" * 32,
    "`t=SECONDS,v1=HEX`, with the HMAC-SHA-256 of `SECONDS.BODY`. The key is the 32 bytes whose hex digits follow `0x` "
    "in the gateway's `callback.secret`. Refuse a Unix time that is more than five minutes from yours",
    where="header",
)
_POLICY = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'"
_PROBLEM_TEXTS = {
    400: "The request cannot be read.",
    401: "An API key is needed.",
    403: "The caller may not do this.",
    404: "The path or the record does not exist.",
    408: "The body did not arrive in time.",
    409: "The request conflicts with a record or with the state of an election; `code` says how.",
    413: "The body is too large.",
    415: "The body is not sent as `application/json`.",
    416: "`Range` lies outside the file.",
    422: "A value is not valid; `detail` names it.",
    426: "This address accepts only WebSocket connections.",
    429: "Too many requests; `Retry-After` says when to try again.",
    503: "No validator can answer the request at the moment, or the gateway cannot store records.",
}
_OVERLOADED = (
    " Or the `code` is `overloaded`: the gateway has no time or memory for the request, and nothing of this "
    "attempt is kept. Send it again after `Retry-After`."
)
_CODES = {
    400: ("not-json", "The body is not JSON: EOF while parsing a value at line 1 column 12."),
    401: ("no-api-key", "Send an API key: `Authorization: Bearer KEY`, or `X-API-Key`."),
    403: ("scope-missing", "This API key lacks the scope 'vote'."),
    404: ("unknown-election", "There is no election 7."),
    408: ("slow-body", "The body did not arrive within 8 s."),
    409: ("already-cast", "This voter has already cast a different ballot in this election; only the first counts."),
    413: ("request-entity-too-large", "Request Entity Too Large: POST /api/votes/submit."),
    415: ("not-json-type", "The Content-Type is 'text/plain'; expected application/json."),
    416: ("range-outside", "Range: expected a part of the file's 20480 bytes."),
    422: ("not-valid", "The body is not valid: election_id: Field required."),
    426: ("websocket-only", "Connect to this address by WebSocket (RFC 6455)."),
    429: ("too-many-requests", "This client has sent too many requests."),
    503: ("no-validator", "The request cannot be completed now: no validator answers."),
}


class _ForClients(GenerateJsonSchema):
    """Writes schemas from which generators make good types."""

    def field_title_should_be_set(self, schema: object) -> bool:
        return False  # generators would name classes by these titles, and drop those whose names collide

    def float_schema(self, schema: Any) -> dict[str, Any]:
        return super().float_schema(schema) | {"format": "double"}  # else they take 32 bits, and round STV's votes


def _describe_defaults(schema: dict[str, Any]) -> dict[str, Any]:
    """Move each field's `default` into its description.

    Generated clients demand a field that has one, or always send it, although `min` may not stand beside `questions`.
    """
    for field in schema.get("properties", {}).values():
        if (default := field.pop("default", None)) is not None:
            field["description"] = f"{field.get('description', '')} (default: `{json.dumps(default)}`)".lstrip()
    return schema


def openapi(operations: Sequence[Operation], *, body_bytes_max: int) -> dict[str, Any]:
    """The OpenAPI document."""
    replies = [reply for operation in operations for reply in operation.replies.values()]
    models = [reply.model for reply in replies if not isinstance(reply.model, Mapping)]
    bodies = [operation.body for operation in operations if operation.body is not None]
    models += [AnchorEvent, ProblemDocument, *bodies]
    keys, components = TypeAdapter.json_schemas(
        [(model, "validation", adapter_of(model)) for model in dict.fromkeys(models)],
        ref_template=_REFERENCE,
        schema_generator=_ForClients,
    )
    schemas: _Schemas = {model: schema for (model, _), schema in keys.items()}
    paths: dict[str, dict[str, Any]] = {}
    for route in operations:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, schemas, body_bytes_max)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Psephos gateway",
            "version": VERSION,
            "description": "Ballots and Merkle anchors that are final in well under a second. Acknowledged records "
            "are durable. A record is `confirmed` or `completed` once this gateway has proven that it is in a "
            f"final block. Errors are RFC 9457 problem documents. Request bodies are limited to "
            f"{body_bytes_max} bytes.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "tags": [{"name": name, "description": text} for name, text in _TAGS.items()],
        "paths": paths,
        "webhooks": {"anchor": {"post": _callback(schemas)}},
        "components": {
            "schemas": {name: _describe_defaults(schema) for name, schema in components["$defs"].items()},
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer"},
                "apiKey": {"type": "apiKey", "in": "header", "name": "X-API-Key"},
            },
        },
    }


def _operation(route: Operation, schemas: _Schemas, body_bytes_max: int) -> dict[str, Any]:
    parameters = [_parameter(parameter) for parameter in (*route.parameters, *((_WAIT,) if route.waits else ()))]
    summary, _, rest = route.text.partition(". ")
    scopes = "` or `".join(scopes_for(route.need))
    scope = f" Needs the scope `{scopes}` if the gateway requires API keys." if route.needs_key else ""
    shown: dict[str, Any] = {
        "operationId": route.name,
        "tags": [route.tag],
        "summary": summary.rstrip("."),
        "description": (rest + scope).strip() or summary,
        "responses": {},
    }
    if route.needs_key:
        shown["security"] = [{"bearer": []}, {"apiKey": []}, {}]
    if parameters:
        shown["parameters"] = parameters
    if route.body is not None:
        content = {"schema": schemas[route.body], "example": dict(route.body_example or {})}
        shown["requestBody"] = {"required": not route.body.is_optional, "content": {"application/json": content}}
        shown["requestBody"]["description"] = (
            f"At most {min(route.body.bytes_max, body_bytes_max):,} bytes and {route.body.values_max:,} JSON values."
        )
    for status, reply in sorted(route.replies.items()):
        shown["responses"][str(status)] = _reply(reply, schemas)
    queues = route.admission is not Admission.HEALTH
    guards = (
        403,
        *((401,) if route.needs_key else ()),
        *((429,) if route.need != "open" else ()),
        *((408, 413, 415) if route.method == "POST" else ()),
        *((503,) if queues else ()),
    )
    for status in (400, 422, *route.problems, *guards):  # any request can be unreadable, or have an unknown parameter
        problem = _problem(status, schemas, queues=queues)
        known = shown["responses"].setdefault(str(status), problem)
        known["content"] |= problem["content"]
    shown["responses"] = dict(sorted(shown["responses"].items()))
    return shown


def _callback(schemas: _Schemas) -> dict[str, Any]:
    """The request that a gateway sends to an anchor's `callback_url`."""
    content = {"schema": schemas[AnchorEvent], "example": example_of(AnchorEvent)}
    return {
        "operationId": "anchors_callback",
        "tags": ["anchors"],
        "summary": "The gateway POSTs an anchor's outcome to its `callback_url`",
        "description": "Verify the signature before you trust the body. The same callback may arrive twice.",
        "parameters": [_parameter(_SIGNATURE) | {"required": True}],
        "requestBody": {"required": True, "content": {"application/json": content}},
        "responses": {
            "2XX": {"description": "The callback is delivered."},
            "default": {"description": "The gateway sends it again, by default for three days."},
        },
    }


def _parameter(parameter: Parameter) -> dict[str, Any]:
    return {
        "name": parameter.name,
        "in": parameter.where,
        "required": parameter.required,
        "description": parameter.text,
        "schema": dict(parameter.schema),
        "example": parameter.example,
    }


def _header(type_: str, text: str) -> dict[str, Any]:
    return {"schema": {"type": type_}, "required": True, "description": text}


_HEADERS = {"X-Request-Id": _header("string", "the request id that the caller sent, or a newly generated id")}


def _reply(reply: Reply, schemas: _Schemas) -> dict[str, Any]:
    schema = reply.model if isinstance(reply.model, Mapping) else schemas[reply.model]
    content: dict[str, Any] = {"schema": dict(schema)}
    if reply.shown is not None:
        content["example"] = reply.shown
    return {
        "description": reply.text,
        "headers": _HEADERS,
        "content": dict.fromkeys(reply.media_type.split(", "), content),
    }


def _problem(status: int, schemas: _Schemas, *, queues: bool) -> dict[str, Any]:
    code, detail = _CODES[status]
    example = Problem(status, code, detail).document(example_of(ProblemDocument)["request_id"])
    headers = dict(_HEADERS)
    text = _PROBLEM_TEXTS[status]
    if status == 503 and queues:
        text += _OVERLOADED
    if status == 429 or (status == 503 and queues):
        headers["Retry-After"] = _header("integer", "seconds") | {"required": status == 429}
    if status == 401:
        headers["WWW-Authenticate"] = _header("string", "Bearer")
    content = {"application/problem+json": {"schema": dict(schemas[ProblemDocument]), "example": example}}
    return {"description": text, "headers": headers, "content": content}


class Documentation:
    """The document and its page. They are built at the first request, once, and in a thread, since that is slow."""

    def __init__(self, describe: Callable[[], Mapping[str, Any]]) -> None:
        self._describe = describe
        self._built: asyncio.Future[tuple[bytes, str]] | None = None

    async def get(self) -> tuple[bytes, str]:
        """The document as JSON, and the page as HTML."""
        if self._built is None:
            self._built = asyncio.get_running_loop().run_in_executor(None, self._build)
        return await asyncio.shield(self._built)  # a caller that leaves must not cancel it for the others

    def _build(self) -> tuple[bytes, str]:
        document = self._describe()
        return json.dumps(document).encode(), page(document)  # not orjson, which refuses the largest numbers


def install(app: web.Application, operations: Sequence[Operation]) -> None:
    """Give an application the document that describes these operations."""
    body_bytes_max = app[GATEWAY].config.limits.body_bytes_max
    app[DOCUMENTATION] = Documentation(partial(openapi, operations, body_bytes_max=body_bytes_max))


@operation(
    "GET /openapi.json",
    "open",
    "operation",
    Reply({"type": "object"}, "The document.", example={"openapi": "3.1.0"}),
    admission=Admission.READ,
)
async def openapi_json(request: web.Request) -> web.Response:
    """This API, as OpenAPI 3.1."""
    document, _ = await request.app[DOCUMENTATION].get()
    return web.Response(body=document, content_type="application/json")


@operation(
    "GET /docs",
    "open",
    "operation",
    Reply({"type": "string"}, "The page.", media_type="text/html", example="<!doctype html>"),
    admission=Admission.READ,
)
async def docs(request: web.Request) -> web.Response:
    """This API, as a web page. The page loads no other files."""
    _, html = await request.app[DOCUMENTATION].get()
    pages = request.app[GATEWAY].config.pages
    html = with_url(html, pages.url or f"{request.scheme}://{request.host}")
    if not pages.enabled:
        html = without_front_page(html)
    return web.Response(text=html, content_type="text/html", headers={"Content-Security-Policy": _POLICY})
