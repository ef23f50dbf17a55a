"""The page `/docs`: shows an OpenAPI document as HTML, with each call's fields and a `curl` line."""

import json
import re
from collections.abc import Iterable, Mapping
from html import escape
from typing import Any

from gateway.extensions.reference.wording import USUAL_URL, Schema, curl_words, objects_in, rows_of, type_in_words

_PLAIN_URL = re.compile(r"https?://[\w.:/\[\]-]+", re.ASCII)  # a shell and HTML both read it as it is
_FRONT_PAGE = '<a href="./">Front page</a> · '
_STYLE = """
:root { color-scheme: light dark; --ink: #1c2733; --page: #fff; --line: #d8dee6; --sunk: #f3f5f8;
  --link: #1f5fd0; --get: #0b6b3a; --post: #8a4b00 }
@media (prefers-color-scheme: dark) {
  :root { --ink: #d8dee6; --page: #11161c; --line: #33404d; --sunk: #1b232c;
    --link: #8ab4ff; --get: #5fd39a; --post: #f0b060 }
}
body { font: 16px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 1rem auto 3rem; padding: 0 1rem;
  color: var(--ink); background: var(--page) }
a { color: var(--link) }
h1 { margin-bottom: 0; line-height: 1.25 }
h2 { border-bottom: 2px solid var(--line); margin-top: 2.5rem }
nav ul { list-style: none; padding: 0; columns: 9rem } nav li { padding: .2rem 0 }
details { border: 1px solid var(--line); border-radius: 6px; margin: .5rem 0; padding: .2rem .8rem }
summary { cursor: pointer; padding: .3rem 0 } summary > code:first-of-type { margin-right: .5rem;
  font-weight: 600; overflow-wrap: anywhere }
code { font-family: ui-monospace, monospace }
pre { background: var(--sunk); padding: .8rem; overflow: auto; border-radius: 4px; font-size: 13px }
.curl { white-space: pre-wrap; overflow-wrap: anywhere; user-select: all }
table { border-collapse: collapse; display: block; overflow: auto; margin-bottom: .6rem }
td, th { border: 1px solid var(--line); padding: .2rem .6rem; text-align: left; vertical-align: top; font-size: 14px }
td:nth-child(2) { min-width: 7rem } td:last-child { min-width: 14rem }
.m { display: inline-block; min-width: 3rem; font-weight: 700 } .GET { color: var(--get) } .POST { color: var(--post) }
.types { display: grid; grid-template-columns: repeat(auto-fill, minmax(13rem, 1fr)); gap: 0 1rem }
.types details:not([open]) { border: 0; margin: 0; padding: 0 } .types details[open] { grid-column: 1 / -1 }
.types div { scroll-margin-top: 4rem }
"""


def page(document: Mapping[str, Any]) -> str:
    """The document as one HTML page, with inline style and no script. Calls and types are folded."""
    named = document["components"]["schemas"]
    title = escape(document["info"]["title"])
    chapters = [*(tag["name"] for tag in document["tags"]), "types"]
    contents = "".join(f'<li><a href="#{escape(name)}">{escape(name.capitalize())}</a></li>' for name in chapters)
    parts = [
        f'<p>{_FRONT_PAGE}<a href="openapi.json">openapi.json</a>, for programs</p>',
        f"<h1>{title} {escape(document['info']['version'])}</h1>",
        f"<p>{_marked(document['info']['description'])}</p>",
        "<p>Open a call to see its fields and a <code>curl</code> line. "
        "If this gateway asks for API keys, set the variable <code>KEY</code> before you run a line.</p>",
        f'<nav aria-labelledby="contents"><b id="contents">Contents</b><ul>{contents}</ul></nav>',
    ]
    for tag in document["tags"]:
        parts.append(f"{_heading(tag['name'])}<p>{_marked(tag['description'])}</p>")
        for path, methods in document["paths"].items():
            for method, call in methods.items():
                if tag["name"] in call["tags"]:
                    parts.append(_operation_html(method.upper(), path, call, named))
    # The id lies inside the fold, so that a browser opens the fold when it follows a link.
    types = "".join(
        f'<details><summary>{escape(name)}</summary><div id="{escape(name)}">{_fields(schema, named)}</div></details>'
        for name, schema in named.items()
        if "properties" in schema
    )
    parts.append(f'{_heading("types")}<p>The JSON objects that the calls name.</p><div class="types">{types}</div>')
    body = "\n".join(parts)
    return (
        '<!doctype html><html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width">'
        f"<title>{title}</title><style>{_STYLE}</style></head><body><main>{body}</main></body></html>"
    )


def without_front_page(html: str) -> str:
    """The page for a gateway that serves no other pages."""
    return html.replace(_FRONT_PAGE, "")


def with_url(html: str, url: str) -> str:
    """The page, with its `curl` lines for the gateway at `url`."""
    return html.replace(USUAL_URL, url.rstrip("/")) if _PLAIN_URL.fullmatch(url) else html


def _heading(name: str) -> str:
    return f'<h2 id="{escape(name)}">{escape(name.capitalize())}</h2>'


def _operation_html(method: str, path: str, call: Schema, named: Schema) -> str:
    parts = [f"<p>{_marked(call['description'])}</p>"]
    if "101" not in call["responses"]:  # curl does not speak WebSocket
        command = " ".join(curl_words(method, path, call))
        parts.append(f'<pre class="curl">{escape(command)}</pre>')
    if parameters := call.get("parameters"):
        rows = (
            (
                _code(parameter["name"]),
                escape(parameter["in"]) + ", required" * parameter["required"],
                _linked(type_in_words(parameter["schema"], named)),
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
            kind = _linked(type_in_words(schema, named))
            parts.append(f"<p><b>{status}</b> {_marked(reply['description'])} {_code(media_type)}: {kind}</p>")
            if "problem" not in media_type and schema not in shown:
                shown.append(schema)
                parts.append(_fields(schema, named))
            parts.append(_json(content["example"]) if "example" in content else "")
    head = f'<span class="m {method}">{method}</span> <code>{escape(path)}</code> {_marked(call["summary"])}'
    return f"<details><summary>{head}</summary>{''.join(parts)}</details>"


def _fields(schema: Schema, named: Schema) -> str:
    """A table of an object's fields; for a union, one for each member."""
    parts = []
    for member in objects_in(schema, named):
        rows = (
            (_code(row.name), _linked(row.type), _marked(row.default), _marked(row.description))
            for row in rows_of(member, named)
        )
        parts.append(f"<p>{_marked(member.get('description', ''))}</p>")
        parts.append(_table(("field", "type", "default", "description"), rows))
    return "".join(parts)


def _linked(words: str) -> str:
    """A type in words as HTML, with links to the types that it names."""
    return re.sub(r"\[(\w+)\]", r'<a href="#\1">\1</a>', _marked(words))


def _table(heads: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """A table that the keyboard can focus, and so scroll."""
    body = "".join(f"<tr><td>{'</td><td>'.join(row)}</td></tr>" for row in rows)
    return f"<table tabindex=0><tr><th>{'</th><th>'.join(heads)}</th></tr>{body}</table>"


def _code(value: object) -> str:
    return f"<code>{escape(str(value))}</code>"


def _json(value: object) -> str:
    return f"<pre tabindex=0>{escape(json.dumps(value, indent=2, ensure_ascii=False))}</pre>"


def _marked(value: str) -> str:
    """Escape a text for HTML, and turn spans in backticks into <code> elements."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(value))
