"""Makes docs/reference/http-api.md from the gateway's OpenAPI document."""

import json
import re
from collections.abc import Iterator

from gateway.config import LimitsConfig
from gateway.extensions.reference.documentation import openapi
from gateway.extensions.reference.wording import Schema, curl_words, objects_in, rows_of, type_in_words
from scripts.reference.markdown import block, link, page, prose, table
from tests.support.gateway.network import OPERATIONS

INTRODUCTION = """
These are all calls of a gateway, each with an example request and its response. A running gateway describes the same
calls at `/docs`, and for programs at `/openapi.json`. To begin, read [Calling the gateway over
HTTP](../guides/http.md).

The requests go to the gateway of `make up`, which ignores `$KEY`. For a gateway with [API
keys](../guides/api-keys.md), set `KEY` to yours. The ids, hashes and times are made up. [Errors](errors.md) lists
what can go wrong, and [Requests](requests.md) how ids are written.
"""
EXAMPLE_END = 1_750_000_000  # the gateway's own example follows the clock, which a committed page cannot


def render() -> str:
    document = openapi(OPERATIONS, body_bytes_max=LimitsConfig().body_bytes_max)
    named = document["components"]["schemas"]
    extension = document["paths"]["/api/elections/{election_id}/extend"]["post"]
    for message in (extension["requestBody"], extension["responses"]["200"]):
        message["content"]["application/json"]["example"]["closes_at"] = EXAMPLE_END
    parts = [INTRODUCTION]
    for tag in document["tags"]:
        calls = [
            (method.upper(), path, call)
            for path, methods in document["paths"].items()
            for method, call in methods.items()
            if tag["name"] in call["tags"]
        ]
        rows = [(link(f"`{verb} {path}`", f"{verb} {path}"), prose(call["summary"])) for verb, path, call in calls]
        parts += [f"## {tag['name'].capitalize()}", prose(tag["description"]), table(("call", "purpose"), rows)]
        for method, path, call in calls:
            parts += _call(method, path, call, named)
    parts += _callback(document["webhooks"]["anchor"]["post"], named)
    parts += ["## Types", "These are the JSON objects that the calls name."]
    for name, schema in named.items():
        if "properties" in schema:
            parts += [f"#### Type {name}", prose(schema.get("description", "")), _fields(schema, named)]
    return page("HTTP API", parts)


def _call(method: str, path: str, call: Schema, named: Schema) -> Iterator[str]:
    """The section of one call: first its example, then the details."""
    yield f"### `{method} {path}`"
    yield prose(f"{call['summary']}. {call['description'].removeprefix(call['summary']).lstrip('.')}")
    if "101" not in call["responses"]:  # curl does not speak WebSocket
        yield block("sh", " \\\n  ".join(curl_words(method, path, call)).replace("' -d ", "' \\\n  -d "))
    yield from _responses(call, named)
    parameters = [
        (
            f"`{parameter['name']}`",
            parameter["in"] + ", required" * parameter["required"],
            _linked(type_in_words(parameter["schema"], named)),
            prose(parameter["description"]),
        )
        for parameter in call.get("parameters", ())
    ]
    yield table(("parameter", "in", "type", "description"), parameters)
    if body := call.get("requestBody"):
        yield f"**The request's body.** {prose(body['description'])}"
        for member in objects_in(body["content"]["application/json"]["schema"], named):
            yield _fields(member, named)


def _callback(call: Schema, named: Schema) -> Iterator[str]:
    content = call["requestBody"]["content"]["application/json"]
    yield "## The callback"
    yield prose(f"{call['summary']}. {call['description']}")
    yield f"**The request's body** ({_linked(type_in_words(content['schema'], named))}):"
    yield block("json", _json(content["example"]))
    headers = [(f"`{header['name']}`", prose(header["description"])) for header in call["parameters"]]
    yield table(("header", "description"), headers)
    yield table(("your status", "effect"), [(key, reply["description"]) for key, reply in call["responses"].items()])


def _responses(call: Schema, named: Schema) -> Iterator[str]:
    """Each response that is no problem document, with its example unless that was just shown."""
    previous = None
    for status, reply in call["responses"].items():
        contents = {media: content for media, content in reply["content"].items() if "problem" not in media}
        if not contents:
            continue
        media_type, content = next(iter(contents.items()))
        is_json = media_type == "application/json"
        kind = _linked(type_in_words(content["schema"], named)) if is_json else f"`{'` or `'.join(contents)}`"
        yield f"**{status}** ({kind}): {prose(reply['description'])}"
        example = content.get("example")
        if example not in (None, previous):
            is_text = isinstance(example, str)
            yield block("text", "\n".join(example.splitlines())) if is_text else block("json", _json(example))
        previous = example


def _json(value: object) -> str:
    """Indented JSON, in which a short list of plain values takes one line."""
    text = json.dumps(value, indent=2, ensure_ascii=False)
    return re.sub(r"\[\n([^\[\]{}]{1,80})\n *\]", lambda found: f"[{' '.join(found[1].split())}]", text)


def _fields(schema: Schema, named: Schema) -> str:
    rows = [(f"`{row.name}`", _linked(row.type), row.default, prose(row.description)) for row in rows_of(schema, named)]
    return table(("field", "type", "default", "description"), rows)


def _linked(words: str) -> str:
    return re.sub(r"\[(\w+)\]", lambda found: link(found[1], f"Type {found[1]}"), words)
