"""The connection handler of all our servers: aiohttp's, but an idle connection holds little memory."""

from itertools import chain

from aiohttp import hdrs, web
from aiohttp.typedefs import RawHeaders

KEPT_HEADER_BYTES_MAX = 8 << 10
# The limit for all headers of a request, and so for one. A WebSocket keeps its headers, and so does a request whose
# client has hung up, and no budget counts them then. Our files for nginx repeat it (`large_client_header_buffers`).
HEADER_BYTES_MAX = 32 << 10


def header_bytes(headers: RawHeaders) -> int:
    """The length of a request's header lines, each with its ": " and CRLF."""
    return sum(map(len, chain.from_iterable(headers))) + 4 * len(headers)


async def forbid_caching(_request: web.BaseRequest, response: web.StreamResponse) -> None:
    """Unless a response says otherwise, let no cache keep it. It would be served out of date, or without an API key."""
    response.headers.setdefault(hdrs.CACHE_CONTROL, "no-store")


class ConnectionHandler(web.RequestHandler):
    """aiohttp keeps a connection's last request and response until the next request, where no limit counts them.

    A client could thus pin megabytes with each idle connection. So this class drops both bodies once the response is
    sent. Headers cannot be dropped, so a request with very large ones closes its connection.
    """

    __slots__ = ()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        if header_bytes(request.raw_headers) > KEPT_HEADER_BYTES_MAX:
            resp.force_close()
        await forbid_caching(request, resp)  # for an unreadable request, the application sends no signal
        response, is_reset = await super().finish_response(request, resp, start_time)
        if isinstance(response, web.Response):
            response.body = None
        unread = request.content
        if unread.is_eof() and not unread.at_eof() and unread.exception() is None:
            unread.read_nowait()
        return response, is_reset
