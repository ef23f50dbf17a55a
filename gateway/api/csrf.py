"""Blocks cross-site requests (CSRF) and DNS rebinding, so that other websites cannot use the gateway.

A gateway without API keys trusts every caller that reaches it, and any open web page can make a browser send requests
to it. Such a gateway therefore checks the Host and Origin headers. A gateway with API keys skips this check, because
browsers never add an API key automatically, as they do with cookies.

Every gateway accepts only JSON bodies. An HTML form cannot send that content type, and a script from another origin
would need CORS permission, which the gateway gives only to the origins in its setting `cors_origins`.
"""

from aiohttp import hdrs, web
from multidict import CIMultiDictProxy, istr

from gateway.messages.problems import Problem
from serving.http.bodies import media_type
from serving.http.cors import Cors
from serving.http.hosts import Hosts

HOSTS: web.AppKey[Hosts] = web.AppKey("hosts", Hosts)
CORS: web.AppKey[Cors] = web.AppKey("cors", Cors)

JSON = "application/json"
SHOWN_MAX = 200  # an error response quotes at most this many characters of a refused header
# Header keys are `istr`. A plain `str` would be case-folded at each lookup.
_FETCH_SITE = istr("Sec-Fetch-Site")
_OWN = ("same-origin", "none")  # none: the user typed the address or opened a bookmark


def refuse_cross_site(request: web.Request) -> None:
    """Raise Problem 403 for a request that a foreign web page may have sent.

    This covers an unlisted Host header (possible DNS rebinding), and a POST from another origin.
    """
    headers = request.headers
    host = headers.get(hdrs.HOST)
    if not request.app[HOSTS].allow(host):
        detail = f"The setting 'hosts' does not list the name in the Host header, {(host or '')[:SHOWN_MAX]!r}."
        raise Problem(403, "host-not-listed", detail)
    if request.method == hdrs.METH_POST:
        refuse_cross_origin(request, "may not post to a gateway that does not require API keys")


def refuse_cross_origin(request: web.Request, why: str, *urls: str) -> None:
    """Raise Problem 403 for a cross-origin request, unless it comes from `cors_origins` or the gateway's `urls`."""
    # Browsers send Sec-Fetch-Site only over HTTPS or to localhost. They send Origin with every POST and WebSocket.
    site = request.headers.get(_FETCH_SITE)
    origin = request.headers.get(hdrs.ORIGIN)
    if (site is None and origin is None) or (origin and origin in urls) or request.app[CORS].allows(origin):
        return
    if not _is_own(site, origin, request.headers.get(hdrs.HOST)):
        whose = f"of the origin {origin[:SHOWN_MAX]!r}" if origin is not None else "of another origin"
        raise Problem(403, "foreign-page", f"A web page {whose} {why}: see the setting 'cors_origins'.")


def is_from_web_page(headers: CIMultiDictProxy[str]) -> bool:
    """Whether a web page sent the request, according to the browser's headers. The page may be the gateway's own."""
    return _FETCH_SITE in headers or hdrs.ORIGIN in headers


def _is_own(site: str | None, origin: str | None, host: str | None) -> bool:
    """Whether a request is same-origin. Prefers Sec-Fetch-Site, because a proxy may rewrite the Host header."""
    if site is not None:
        return site in _OWN
    return origin is not None and origin.partition("://")[2].lower() == (host or "").lower()


def require_json(request: web.Request) -> None:
    """Raise Problem 415 if the Content-Type is not JSON, or if it is missing although there is a body."""
    found = request.headers.get(hdrs.CONTENT_TYPE)
    if found is None:
        if not request.body_exists:
            return
        raise Problem(415, "not-json-type", f"The body has no Content-Type; expected {JSON}.")
    if media_type(request) != JSON:
        raise Problem(415, "not-json-type", f"The Content-Type is {found[:SHOWN_MAX]!r}; expected {JSON}.")
