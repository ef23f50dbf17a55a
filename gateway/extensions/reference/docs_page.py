"""The page `/docs`: shows an OpenAPI document as HTML, with each call's fields and a `curl` line."""

import json
import re
import shlex
from collections.abc import Iterable, Mapping
from html import escape
from typing import Any
from urllib.parse import quote, urlencode

Schema = Mapping[str, Any]

_USUAL_URL = "http://127.0.0.1:8000"
_PLAIN_URL = re.compile(r"https?://[\w.:/\[\]-]+", re.ASCII)  # a shell and HTML both read it as it is
_DEFAULT = re.compile(r"(.*?);? ?(?:\(default: (`.*`)\))?$", re.DOTALL)  # the document has defaults in descriptions
_STYLE = """
body{font:16px/1.5 system-ui,sans-serif;
max-width:60rem;margin:2rem auto;padding:0 1rem;color:#1c2733;background:#fff}
h1{margin-bottom:0}h2{border-bottom:2px solid #d8dee6;margin-top:3rem}details{border:1px solid #d8dee6;
border-radius:6px;
margin:.6rem 0;padding:.3rem .8rem}summary{cursor:pointer;padding:.3rem 0}pre{background:#f3f5f8;padding:.8rem;
overflow:auto;border-radius:4px;font-size:13px}code{font-family:ui-monospace,monospace}summary code{
overflow-wrap:anywhere}table{border-collapse:collapse;display:block;
overflow:auto}
td,th{border:1px solid #d8dee6;padding:.2rem .6rem;text-align:left;font-size:14px}.m{display:inline-block;
min-width:3.6rem;
font-weight:700}.GET{color:#0b6b3a}.POST{color:#8a4b00}@media(prefers-color-scheme:dark){body{
background:#11161c;color:#d8dee6}pre{background:#1b232c}details,td,th,h2{border-color:#33404d}.GET{color:#5fd39a}.POST{color:#f0b060}}
a{color:inherit}td{vertical-align:top}td:last-child{min-width:14rem}
.curl{white-space:pre-wrap;overflow-wrap:anywhere;user-select:all}
"""


def page(document: Mapping[str, Any]) -> str:
    """The document as one HTML page, with inline style and no script."""
    named = document["components"]["schemas"]
    parts = [f"<h1>{escape(document['info']['title'])} {escape(document['info']['version'])}</h1>"]
    parts.append(f"<p>{_marked(document['info']['description'])}</p>")
    parts.append('<p>For programs: <a href="openapi.json">openapi.json</a>.</p>')
    parts.append("<p>If this gateway asks for API keys, set the variable <code>KEY</code> before you run a line.</p>")
    for tag in document["tags"]:
        parts.append(f"<h2>{escape(tag['name'])}</h2><p>{_marked(tag['description'])}</p>")
        for path, methods in document["paths"].items():
            for method, call in methods.items():
                if tag["name"] in call["tags"]:
                    parts.append(_operation_html(method.upper(), path, call, named))
    parts.append("<h2>types</h2>")
    for name, schema in named.items():
        if "properties" in schema:
            parts.append(f'<h3 id="{escape(name)}">{escape(name)}</h3>{_fields(schema, named)}')
    body = "\n".join(parts)
    return (
        '<!doctype html><html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width">'
        f"<title>{escape(document['info']['title'])}</title><style>{_STYLE}</style></head><body>{body}</body></html>"
    )


def with_url(html: str, url: str) -> str:
    """The page, with its `curl` lines for the gateway at `url`."""
    return html.replace(_USUAL_URL, url.rstrip("/")) if _PLAIN_URL.fullmatch(url) else html


def _operation_html(method: str, path: str, call: Schema, named: Schema) -> str:
    parts = [f"<p>{_marked(call['description'])}</p>"]
    if "101" not in call["responses"]:  # curl does not speak WebSocket
        parts.append(f'<pre class="curl">{escape(_curl(method, path, call))}</pre>')
    if parameters := call.get("parameters"):
        rows = (
            (
                _code(parameter["name"]),
                escape(parameter["in"]) + ", required" * parameter["required"],
                _type(parameter["schema"], named),
                _code(parameter["example"]),
                _marked(parameter["description"]),
            )
            for parameter in parameters
        )
        parts.append(_table(("parameter", "in", "type", "example", "description"), rows))
    if body := call.get("requestBody"):
        parts.append(f"<p><b>Request</b> {_marked(body['description'])}</p>")
        parts.append(_fields(body["content"]["application/json"]["schema"], named))
    shown = []
    for status, reply in call["responses"].items():
        for media_type, content in reply["content"].items():
            schema = content["schema"]
            parts.append(
                f"<p><b>{status}</b> {_marked(reply['description'])} {_code(media_type)}: {_type(schema, named)}</p>"
            )
            if "problem" not in media_type and schema not in shown:
                shown.append(schema)
                parts.append(_fields(schema, named))
            parts.append(_json(content["example"]) if "example" in content else "")
    head = f'<span class="m {method}">{method}</span> <code>{escape(path)}</code> {_marked(call["summary"])}'
    return f"<details><summary>{head}</summary>{''.join(parts)}</details>"


def _curl(method: str, path: str, call: Schema) -> str:
    """A command with the examples of the body and of the parameters that the call needs."""
    # A ballot can be named in several ways, so none of them is required.
    needed = [
        parameter
        for parameter in call.get("parameters", ())
        if parameter["required"] or parameter["name"] == "transaction_id"
    ]
    path = path.format_map({parameter["name"]: quote(str(parameter["example"])) for parameter in needed})
    query = urlencode({parameter["name"]: parameter["example"] for parameter in needed if parameter["in"] == "query"})
    words = ["curl", f"'{_USUAL_URL}{path}{'?' * bool(query)}{query}'"]
    if "security" in call:
        words.append('-H "Authorization: Bearer $KEY"')
    if "requestBody" in call:
        example = json.dumps(call["requestBody"]["content"]["application/json"]["example"], ensure_ascii=False)
        words.append(f"-H 'Content-Type: application/json' -d {shlex.quote(example)}")
    elif method != "GET":
        words.append(f"-X {method}")
    return " ".join(words)


def _name(schema: Schema) -> str:
    """The name that a schema refers to; "" if it is no reference."""
    return str(schema.get("$ref", "").rpartition("/")[2])


def _members(schema: Schema) -> list[Schema]:
    return [*schema.get("anyOf", ()), *schema.get("oneOf", ())]


def _fields(schema: Schema, named: Schema) -> str:
    """A table of an object's fields; for a union, one for each member."""
    schema = named.get(_name(schema), schema)
    rows = []
    for name, field in schema.get("properties", {}).items():
        text, default = _DEFAULT.findall(_description(field, named))[0]
        missing = "required" if name in schema.get("required", ()) else _marked(default) or "optional"
        rows.append((_code(name), _type(field, named), missing, _marked(text)))
    if not rows:
        return "".join(_fields(member, named) for member in _members(schema))
    return f"<p>{_marked(schema.get('description', ''))}</p>" + _table(
        ("field", "type", "default", "description"), rows
    )


def _description(field: Schema, named: Schema) -> str:
    """A field's description, after those of its possible types. A type that has fields has its own table."""
    types = [schema for schema in (*_members(field), field.get("items"), named.get(_name(field))) if schema]
    texts = [_description(member, named) for member in types if "properties" not in member] + [
        field.get("description", "")
    ]
    return "; ".join(dict.fromkeys(filter(None, texts)))


def _type(schema: Schema, named: Schema) -> str:
    """A type in words, with links to the types that have fields."""
    if name := _name(schema):
        has_fields = "properties" in named[name]
        return f'<a href="#{escape(name)}">{escape(name)}</a>' if has_fields else _type(named[name], named)
    if members := _members(schema):
        return " or ".join(dict.fromkeys(_type(member, named) for member in members))
    if "enum" in schema or "const" in schema:
        return " or ".join(_code(json.dumps(value)) for value in schema.get("enum") or [schema["const"]])
    for key, words in (("items", "list of"), ("additionalProperties", "object of")):
        if isinstance(schema.get(key), Mapping):
            inner = _type(schema[key], named)
            return f"{words} ({inner})" if " or " in inner else f"{words} {inner}"
    return escape(str(schema.get("type", "any")))


def _table(heads: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    body = "".join(f"<tr><td>{'</td><td>'.join(row)}</td></tr>" for row in rows)
    return f"<table><tr><th>{'</th><th>'.join(heads)}</th></tr>{body}</table>"


def _code(value: object) -> str:
    return f"<code>{escape(str(value))}</code>"


def _json(value: object) -> str:
    return f"<pre>{escape(json.dumps(value, indent=2, ensure_ascii=False))}</pre>"


def _marked(value: str) -> str:
    """Escape a text for HTML, and turn spans in backticks into <code> elements."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(value))
