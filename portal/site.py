"""Serves the web pages in `portal/static`, which are read at startup. The pages load nothing from other hosts."""

import gzip
import hashlib
import re
from functools import cache
from typing import NamedTuple

from aiohttp import hdrs, web
from aiohttp.typedefs import Middleware

from gateway.api.common import GATEWAY
from gateway.api.operations import Handler
from portal.sources import checker, read_sources

# The pages, by path. Page NAME is `portal/static/pages/NAME.html`; its script is `NAME.js` beside it.
PAGES = {
    "/": "index",
    "/network": "network",
    "/blocks": "blocks",
    "/blocks/{block}": "block",
    "/tx/{hash}": "tx",
    "/address/{address}": "address",
    "/check": "check",
    "/anchors": "anchors",
    "/anchors/new": "newbatch",
    "/anchors/{batch}": "anchor",
    r"/p{batch:(/[\s\S]*)?}": "product",  # a label's link may have been cut anywhere
    "/elections": "elections",
    "/elections/new": "newelection",
    "/elections/{id}": "election",
    "/elections/{id}/manage": "manage",
    r"/v/{id:[\s\S]+}": "vote",  # a mail filter may have moved the code, and more, into the path
}
API_PATH = re.compile(r"/(api|v1|log)(/|$)")  # below these, an unknown path gets JSON whoever asks
TYPES = {"js": "text/javascript", "css": "text/css", "svg": "image/svg+xml"}
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; "
    "trusted-types 'none'"
)


class File(NamedTuple):
    """A file that is served at one address: its bytes and its headers."""

    body: bytes
    headers: dict[str, str]

    async def serve(self, request: web.Request) -> web.Response:
        """Send the file, or answer 304 if the browser has already cached this version."""
        if self.headers[hdrs.ETAG] in request.headers.get(hdrs.IF_NONE_MATCH, ""):
            return web.Response(status=304, headers=self.headers)
        if "gzip" in request.headers.get(hdrs.ACCEPT_ENCODING, ""):
            return web.Response(body=_compressed(self.body), headers={**self.headers, hdrs.CONTENT_ENCODING: "gzip"})
        return web.Response(body=self.body, headers=self.headers)


@cache
def _compressed(body: bytes) -> bytes:
    return gzip.compress(body, mtime=0)


def file(body: bytes, content_type: str, policy: str = POLICY) -> File:
    """Prepare a file for serving. Its headers tell browsers to revalidate their cached copy at each use."""
    headers = {
        hdrs.CONTENT_TYPE: f"{content_type}; charset=utf-8",
        hdrs.ETAG: f'"{hashlib.sha256(body).hexdigest()[:24]}"',
        hdrs.CACHE_CONTROL: "no-cache",
        hdrs.VARY: hdrs.ACCEPT_ENCODING,
        "Content-Security-Policy": policy,
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
    }
    return File(body, headers)


def frame_page(name: str, frame: str, page: str) -> str:
    """Insert a page into the shared HTML `frame`. The first line of `page` is its title; the rest is its content."""
    title, _, content = page.partition("\n")
    whole = frame.replace("{title}", title).replace("{name}", name).replace("{content}", content)
    place = "/" if name == "index" else f"/{name}"
    return whole.replace(f'<a href="{place}"', f'<a href="{place}" aria-current="page"')


def setup(app: web.Application) -> None:
    """Add routes for the pages and their files. These need no API key, though the pages' API calls may need one."""
    sources = read_sources()
    for name, body in sources.items():
        if content_type := TYPES.get(name.rpartition(".")[2]):
            app.router.add_get(f"/web/{name}", file(body, content_type).serve)
    frame = sources["lib/frame.html"].decode()
    for path, name in PAGES.items():
        page = frame_page(name, frame, sources[f"pages/{name}.html"].decode())
        app.router.add_get(path, file(page.encode(), "text/html").serve)
    missing = frame_page("missing", frame, sources["pages/missing.html"].decode())
    app.middlewares.append(_page_if_unknown(file(missing.encode(), "text/html")))
    whole, policy = checker(app[GATEWAY].domain)
    app.router.add_get("/check.html", file(whole, "text/html", policy).serve)


def _page_if_unknown(page: File) -> Middleware:
    """A middleware that sends `page` with status 404 to a browser that asks for an unknown path outside the API."""
    headers = {name: value for name, value in page.headers.items() if name != hdrs.ETAG} | {hdrs.VARY: hdrs.ACCEPT}

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        if (
            isinstance(request.match_info.http_exception, web.HTTPNotFound)
            and request.method in (hdrs.METH_GET, hdrs.METH_HEAD)
            and "text/html" in request.headers.get(hdrs.ACCEPT, "")
            and not API_PATH.match(request.path)
        ):
            return web.Response(status=404, body=page.body, headers=headers)
        return await handler(request)

    return middleware
