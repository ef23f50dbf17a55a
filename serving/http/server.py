"""Serves an aiohttp application on one socket, with a guard on its connections."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial

import aiohttp
from aiohttp import hdrs, web

from serving.http.accepting import Acceptor
from serving.http.connections import ConnectionGuard
from serving.http.fast_requests import FastHandler, drop_parser, feed_handler, missing_names
from serving.http.handler import HEADER_BYTES_MAX, ConnectionHandler, forbid_caching, header_bytes

log = logging.getLogger(__name__)

LINGERING_S = 1.0  # keep reading a refused request's body for this long, so that the client can receive the response
# These hold only ASCII (RFC 9110, RFC 6455). Other bytes would make aiohttp fail, and log a stack trace.
ASCII_HEADERS = (hdrs.EXPECT, hdrs.CONNECTION, hdrs.UPGRADE, hdrs.SEC_WEBSOCKET_KEY, hdrs.SEC_WEBSOCKET_VERSION)


async def _refuse_bad_headers(
    serve: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], request: web.BaseRequest
) -> web.StreamResponse:
    if (size := header_bytes(request.raw_headers)) > HEADER_BYTES_MAX:
        message = f"its headers have {size} bytes, but the limit is {HEADER_BYTES_MAX}"
        return request.protocol.handle_error(request, 431, message=message)
    for name in ASCII_HEADERS:
        if not request.headers.get(name, "").isascii():
            return request.protocol.handle_error(request, 400, message=f"its header {name} has bytes outside ASCII")
    return await serve(request)


class HttpServer:
    """The listening socket of an application.

    Args:
        guard: limits the connections. The application must tell it when each request begins and ends.
        backlog: how many connections may wait to be accepted.
        shutdown_s: how long `stop` waits for running requests.
        handler: makes the protocol of each connection, from the arguments of aiohttp's `RequestHandler`.
        fast_lane: replaces `handler`, if the installed aiohttp has all the private names that the fast lane needs.
    """

    def __init__(
        self,
        app: web.Application,
        guard: ConnectionGuard,
        *,
        backlog: int,
        shutdown_s: float,
        handler: Callable[..., web.RequestHandler] = ConnectionHandler,
        fast_lane: Callable[..., FastHandler] | None = None,
    ) -> None:
        self._guard = guard
        self._backlog = backlog
        self._handler = handler
        self._fast_lane = fast_lane
        app.on_response_prepare.append(forbid_caching)
        self._runner = web.AppRunner(app, shutdown_timeout=shutdown_s)
        self._server: Acceptor | None = None

    async def start(self, host: str, port: int) -> tuple[str, int]:
        """Start to listen. Returns the host and port that were bound. Raises OSError if the port is taken."""
        await self._runner.setup()
        server = self._runner.server
        assert server is not None  # nosec B101 # only informs mypy
        server.request_handler = partial(_refuse_bad_headers, server.request_handler)
        loop = asyncio.get_running_loop()
        connection = partial(
            self._choose_handler(loop),
            server,
            loop=loop,
            access_log=None,  # no log line for each request
            lingering_time=LINGERING_S,
            max_field_size=HEADER_BYTES_MAX,  # a browser sends all cookies of a host, to any port, in one header
            auto_decompress=False,  # `read_body` decompresses
            keepalive_timeout=self._guard.idle_s,
        )
        acceptor = Acceptor(self._guard.factory(connection, feed_handler, drop_parser), self._guard.room)
        try:
            await acceptor.listen(host, port, self._backlog)
        except OSError:
            await self._runner.cleanup()
            raise
        self._server = acceptor
        await self._guard.start()
        bound_host, bound_port = self._server.sockets[0].getsockname()[:2]
        return bound_host, bound_port

    def _choose_handler(self, loop: asyncio.AbstractEventLoop) -> Callable[..., web.RequestHandler]:
        if self._fast_lane is None:
            return self._handler
        if missing := missing_names(self._handler(self._runner.server, loop=loop)):
            log.warning(
                "aiohttp %s lacks %s, so the fast lane is off and requests are served in a slower way. "
                "Install the version in requirements.lock",
                aiohttp.__version__,
                ", ".join(missing),
            )
            return self._handler
        return self._fast_lane

    async def stop(self) -> None:
        """Stop listening, and end all requests. Does nothing if the server is not listening."""
        server, self._server = self._server, None
        if server is not None:
            await server.close()
            await self._runner.cleanup()
            await self._guard.stop()
