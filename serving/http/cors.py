"""Lets web pages of listed origins call a listener (CORS: the Fetch Standard, "CORS protocol")."""

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

from serving.http.hosts import ANY

if TYPE_CHECKING:  # every process reads settings, but not every process has aiohttp
    from aiohttp import web

PREFLIGHT_KEPT_S = 600  # how long a browser may remember the response to a preflight request

_ORIGIN = re.compile(r"[a-z][a-z0-9+.-]*://([a-z0-9_.-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5})?", re.ASCII)
_USUAL_PORTS = {"http": ":80", "https": ":443"}
_EXPOSED = "Content-Disposition, Location, Retry-After, WWW-Authenticate, X-Request-Id"


def parse_origin(text: str) -> str:
    """Validate a configured origin or "*", and write it as browsers do (RFC 6454, 6.2). Raises ValueError."""
    origin = text.lower()
    if origin != ANY and not _ORIGIN.fullmatch(origin):
        raise ValueError(f"expected \"*\" or an origin without a path, such as https://app.example, not '{text}'")
    return origin.removesuffix(_USUAL_PORTS.get(origin.partition(":")[0], ""))


class Cors:
    """The origins whose pages may call a listener and read its responses; "*" means any. Cookies are not allowed."""

    def __init__(self, origins: Iterable[str]) -> None:
        self._origins = frozenset(origins)

    def allows(self, origin: str | None) -> bool:
        """Whether the value of an Origin header is listed."""
        return origin is not None and (origin in self._origins or ANY in self._origins)

    def is_preflight(self, request: "web.Request") -> bool:
        """Whether a browser asks for permission on behalf of a listed origin. Answer 204, and ask for no key."""
        headers = request.headers
        is_asking = request.method == "OPTIONS" and "Access-Control-Request-Method" in headers
        return is_asking and self.allows(headers.get("Origin"))

    def install(self, app: "web.Application") -> None:
        """Add the CORS headers to all responses of an application, including errors and streams.

        The fast lane adds none, so it must leave requests from listed origins to the application.
        """
        if self._origins:
            app.on_response_prepare.append(self._add_headers)

    async def _add_headers(self, request: "web.Request", response: "web.StreamResponse") -> None:
        headers = response.headers
        origin = request.headers.get("Origin")
        headers.add("Vary", "Origin")  # a cache must not give one origin's response to another
        if origin is None or not self.allows(origin):
            return
        headers["Access-Control-Allow-Origin"] = ANY if ANY in self._origins else origin
        headers["Access-Control-Expose-Headers"] = _EXPOSED
        if self.is_preflight(request):
            headers["Access-Control-Allow-Methods"] = "GET, HEAD, POST"
            headers["Access-Control-Max-Age"] = str(PREFLIGHT_KEPT_S)
            # "*" would not cover Authorization, so repeat the names that the page wants to send.
            if (names := request.headers.get("Access-Control-Request-Headers", "")).isascii() and names:
                headers["Access-Control-Allow-Headers"] = names
