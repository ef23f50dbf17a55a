"""The fast lane: answers plain JSON POSTs without using aiohttp's router or its request and response objects.

This saves CPU time. aiohttp still parses all requests. It also serves the unusual ones, such as requests that arrive in
parts, are pipelined, or close their connection. docs/adr/0007 lists the requests that take the fast lane, and the
measured savings.

This is the only file that uses private names of aiohttp. A server checks them with `missing_names` when it starts.
"""

import asyncio
import inspect
import time
from abc import abstractmethod
from collections.abc import Collection, Sequence
from email.utils import formatdate
from functools import lru_cache
from itertools import islice
from typing import Any, cast

from aiohttp import StreamReader, hdrs, web
from aiohttp.http import SERVER_SOFTWARE, HttpVersion11, RawRequestMessage
from aiohttp.typedefs import RawHeaders

from serving.http.connections import ConnectionGuard, GuardedConnection
from serving.http.content_length import declared_bytes
from serving.http.handler import HEADER_BYTES_MAX, ConnectionHandler, header_bytes

JSON = "application/json"
_REASONS = {200: "OK", 202: "Accepted", 204: "No Content", 503: "Service Unavailable"}
_COPIED_BYTES_MAX = 1 << 20  # a longer response is not joined to its headers, which would double its memory
_UNMEASURED_BYTES = 1 << 10  # allows for a request's first line, and saves measuring the usual vote
# A header of five bytes takes fifty times as much once it is parsed. A test compares these figures with the real ones.
_PARSED_REQUEST_BYTES = 2 << 10
_PARSED_HEADER_BYTES = 300
# The private names of aiohttp's `RequestHandler` that this file uses. A test keeps the list complete.
PRIVATE_NAMES = (
    "_close", "_handler_waiter", "_keepalive_handle", "_keepalive_timeout", "_loop", "_message_tail", "_messages",
    "_next_keepalive_close_time", "_parser", "_paused", "_process_keepalive", "_reading_paused",
    "_request_in_progress", "_waiter",
)  # fmt: skip


def missing_names(handler: web.RequestHandler) -> list[str]:
    """The parts of aiohttp that the fast lane needs, but that this new, unconnected handler lacks."""
    missing = [name for name in PRIVATE_NAMES if not hasattr(handler, name)]
    if not hasattr(getattr(handler, "_parser", None), "message_consumed"):
        missing.append("message_consumed")
    if "resume_parser" not in inspect.signature(handler.resume_reading).parameters:
        missing.append("resume_parser")
    return missing


def bytes_after_upgrade(request: web.Request) -> bytes:
    """The bytes that have arrived right after a request for a WebSocket, which aiohttp keeps for later."""
    return getattr(request.protocol, "_message_tail", b"")


def feed_handler(handler: asyncio.Protocol, data: bytes) -> int:
    """Pass `data` to aiohttp. If they begin a body of declared length, return how many of its bytes are to come."""
    messages: Sequence[tuple[object, StreamReader]] = getattr(handler, "_messages", ())
    queued = len(messages)
    handler.data_received(data)
    if len(messages) <= queued:
        return 0
    message, payload = messages[-1]
    if payload.is_eof() or not isinstance(message, RawRequestMessage):
        return 0
    if message.chunked or message.upgrade or message.method == hdrs.METH_CONNECT:
        return 0
    return max((declared_bytes(message.headers) or 0) - payload.total_bytes, 0)


def drop_parser(handler: asyncio.Protocol) -> None:
    """Free the headers that were still arriving on an aborted connection.

    aiohttp frees them only in the next pass of the event loop. Until then, other connections could bring gigabytes
    more, although the guard aborts as many as it must.
    """
    if isinstance(handler, web.RequestHandler) and hasattr(handler, "_parser"):
        handler.close()  # aiohttp then parses nothing more; `force_close` would break a read of the body
        handler._parser = None


def bytes_after(request: web.Request, connection: GuardedConnection | None) -> int:
    """About how many bytes of later requests aiohttp holds behind this one, for `ConnectionGuard.end_request`."""
    # A request that the fast lane has handed over may have lost its body.
    body_bytes = request.content.total_bytes or declared_bytes(request.headers) or 0
    return _later_bytes(request.protocol, connection, request.raw_headers, body_bytes)


def _later_bytes(handler: object, connection: GuardedConnection | None, headers: RawHeaders, body_bytes: int) -> int:
    """Subtract an answered request from what its connection has received.

    A client may pipeline 32 requests, and a part of another. If the first response cleared the count, all that memory
    would be outside the limit. The difference also includes bytes that nobody holds, such as the lengths of chunks. So
    that these do not add up, whatever was carried over is dropped when no further request is queued.
    """
    if connection is None or connection.received_bytes <= body_bytes + _UNMEASURED_BYTES:
        return 0
    done_bytes = header_bytes(headers) + body_bytes + _UNMEASURED_BYTES
    if not (getattr(handler, "_messages", ()) or getattr(handler, "_message_tail", b"")):
        done_bytes = max(done_bytes, connection.carried_bytes)
    return max(connection.received_bytes - len(connection.unparsed) - done_bytes, 0)


def _parsed_bytes(message: object) -> int:
    """About the memory of a parsed request's line and headers, beyond their length. aiohttp also keeps them as text."""
    if not isinstance(message, RawRequestMessage):
        return _PARSED_REQUEST_BYTES
    text_bytes = len(message.path) + header_bytes(message.raw_headers)
    return _PARSED_REQUEST_BYTES + _PARSED_HEADER_BYTES * len(message.raw_headers) + 4 * text_bytes  # as UCS-4


class PendingRequest:
    """A request that was accepted and has no response yet. Until it has one, its connection does not count as idle."""

    __slots__ = ("connection", "message", "task")

    def __init__(self, handler: "FastHandler", message: RawRequestMessage) -> None:
        self.message = message
        self.connection = handler.guard.begin_request(handler.transport)
        self.task: asyncio.Task[None] | None = None  # the task that answers this request, if any

    def release(self) -> None:
        """Stop counting the request, because whoever goes on with it does. Its bytes still count."""
        if self.connection is not None:
            self.connection.requests -= 1


class FastHandler(ConnectionHandler):
    """Extends aiohttp's connection handler. Requests that the `begin` method accepts bypass aiohttp's processing.

    Args:
        paths: the URL paths whose JSON POSTs are offered to `begin`.
    """

    __slots__ = ("_body_bytes", "_early", "_paths", "_pending", "_weighed", "guard", "handed_over")

    def __init__(self, guard: ConnectionGuard, paths: Collection[str], *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.guard = guard
        self._paths = paths
        self._early: tuple[Any, StreamReader] | None = None  # see `_hold_if_early`
        self._pending: PendingRequest | None = None
        self._body_bytes = 0  # of the pending request
        self._weighed: dict[int, tuple[object, int]] = {}  # each pipelined request and its memory, by its `id`
        self.handed_over: PendingRequest | None = None  # a request that `begin` accepted but aiohttp must finish

    @abstractmethod
    def begin(self, message: RawRequestMessage, body: bytes) -> PendingRequest | None:
        """Start to handle a JSON POST without aiohttp. Call `respond` later to send the response.

        Return None to let aiohttp handle the request instead.
        """

    def data_received(self, data: bytes) -> None:
        self._end_hold()
        waiter = self._waiter
        if waiter is None or waiter.done():  # aiohttp is serving a request, or is about to wait for one
            super().data_received(data)
            self._hold_if_early()
            self._count_pipelined()
            return
        self._waiter = None  # keep aiohttp's task asleep until the request has been offered to `begin`
        try:
            super().data_received(data)
        finally:
            self._waiter = waiter
        self._serve_first()
        self._count_pipelined()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        if self._message_tail or self._weighed:  # after a refused upgrade, aiohttp now parses what followed it
            self._loop.call_soon(self._count_pipelined)
        return await super().finish_response(request, resp, start_time)

    def _count_pipelined(self) -> None:
        """Tell the guard what the requests take that wait behind another. Each is weighed only once."""
        is_serving = self._request_in_progress or self._pending is not None
        first = 0 if is_serving else 1
        if len(self._messages) > first or self._weighed:
            self._weighed = {
                id(message): self._weighed.get(id(message)) or (message, _parsed_bytes(message))
                for message, _ in islice(self._messages, first, None)
            }
            self.guard.count_pipelined(self.transport, sum(size for _, size in self._weighed.values()))

    def connection_lost(self, exc: BaseException | None) -> None:
        """Drop the pipelined requests. The guard no longer counts them, but the current one may go on for long."""
        is_about_to_serve = self._waiter is not None and self._waiter.done()  # aiohttp then relies on the first
        super().connection_lost(exc)
        while len(self._messages) > int(is_about_to_serve):
            self._messages.pop()
        self._message_tail = b""
        self._weighed.clear()

    def _hold_if_early(self) -> None:
        """Keep a plain request from aiohttp for one pass of the event loop, if aiohttp's task is about to wait.

        That task starts, and comes back from a response, one pass late. On a busy server, the next request is there by
        then. So a connection would miss the fast lane at first, and then for as long as the server is busy.
        """
        if self._waiter is None and not self._request_in_progress and self._has_one_plain_request():
            self._early = self._messages.pop()
            self._loop.call_soon(self._end_hold)

    def _end_hold(self) -> None:
        if self._early is not None:
            self._messages.appendleft(self._early)
            self._early = None
            self._serve_first()

    def _serve_first(self) -> None:
        """If the connection is idle, offer its first queued request to `begin`, or else wake aiohttp for it."""
        waiter = self._waiter
        if waiter is None or waiter.done() or self._pending is not None or self._paused:
            return
        if self._messages and not self._offer_first():
            waiter.set_result(None)

    def resume_writing(self) -> None:
        super().resume_writing()
        self._continue_serving()

    def _continue_serving(self) -> None:
        """Continue after a response: let aiohttp serve the next request, or end the connection if it is closing."""
        waiter = self._waiter
        if self._pending is not None or self._paused or waiter is None or waiter.done():
            return
        if self._close:
            self.force_close()
        elif self._messages:
            waiter.set_result(None)

    def _has_one_plain_request(self) -> bool:
        """Whether exactly one request is queued, and that is a complete, plain JSON POST to one of `paths`."""
        if len(self._messages) != 1:
            return False
        message, payload = self._messages[0]
        return (
            isinstance(message, RawRequestMessage)
            and message.path in self._paths
            and message.method == hdrs.METH_POST
            and message.version == HttpVersion11
            and not message.should_close
            and not message.upgrade
            and hdrs.CONTENT_ENCODING not in message.headers
            and message.headers.get(hdrs.CONTENT_TYPE) == JSON
            and hdrs.EXPECT not in message.headers
            and header_bytes(message.raw_headers) <= HEADER_BYTES_MAX
            and payload.is_eof()
            and payload.exception() is None
        )

    def _offer_first(self) -> bool:
        """Offer the queued request to `begin`, if it is plain. Returns whether `begin` accepted it."""
        if self._close or self.guard.is_stopping or not self._has_one_plain_request():
            return False
        message, payload = cast("tuple[RawRequestMessage, StreamReader]", self._messages[0])
        body = payload.read_nowait()
        self._body_bytes = len(body)
        self._pending = self.begin(message, body)
        if self._pending is None:
            self._messages[0] = (message, _body_stream(body, self))
            return False
        self._messages.clear()  # from now on, the queue holds only the requests that come after this one
        if self._parser is not None:
            self._parser.message_consumed()
        self._request_in_progress = True
        return True

    def resume_reading(self, resume_parser: bool = True) -> None:
        """Resume reading from the connection. To save time, call aiohttp's method only if reading was paused."""
        if self._reading_paused:
            super().resume_reading(resume_parser)

    def respond(
        self, pending: PendingRequest, status: int, body: bytes, headers: str = "", media_type: str = JSON
    ) -> None:
        """Send a response with a JSON body or no body. `headers` holds extra header lines, each ending in CRLF."""
        self._pending = None
        later_bytes = _later_bytes(self, pending.connection, pending.message.raw_headers, self._body_bytes)
        self.guard.end_request(pending.connection, later_bytes)
        if self.transport is not None:
            headers += "Cache-Control: no-store\r\n"
            if status != web.HTTPNoContent.status_code:
                headers = f"Content-Type: {media_type}\r\n{headers}Content-Length: {len(body)}\r\n"
            head = f"HTTP/1.1 {status} {_REASONS[status]}\r\n{headers}{_final_headers(int(time.time()))}"
            if len(body) <= _COPIED_BYTES_MAX:
                self.transport.write(head.encode() + body)
            else:
                self.transport.writelines((head.encode(), body))
        self._request_in_progress = False
        self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout
        if self._handler_waiter is not None:
            self._handler_waiter.set_result(None)
        self._continue_serving()

    def replace(self, pending: PendingRequest, successor: PendingRequest) -> None:
        """Let `successor` respond to the request that `pending` has stood for."""
        self._pending = successor
        pending.release()

    def hand_over(self, pending: PendingRequest, body: bytes = b"") -> None:
        """Let aiohttp finish this request, unless the client has disconnected. Pass `body` if it must be read again."""
        self._pending = None
        is_there = self.transport is not None and not self.transport.is_closing()
        if is_there and self._waiter is not None and not self._waiter.done():
            self.handed_over = pending
            self._messages.appendleft((pending.message, _body_stream(body, self)))
            self._waiter.set_result(None)
            return
        self.guard.end_request(pending.connection)
        if self._handler_waiter is not None:
            self._handler_waiter.set_result(None)

    def close(self) -> None:
        """Stop accepting requests. A response that is pending or partly sent is still delivered."""
        if self._pending is None and not self._paused:
            super().close()
        else:
            self._close = True

    async def shutdown(self, timeout: float | None = 15.0) -> None:  # noqa: ASYNC109 - the signature is aiohttp's
        """End the connection. Like aiohttp, cancel a request that has no response after `timeout` seconds."""
        await super().shutdown(timeout)
        if self._pending is not None and self._pending.task is not None:
            self._pending.task.cancel()

    def _process_keepalive(self) -> None:
        if self._pending is None:
            super()._process_keepalive()
        else:  # a request is still in progress, so check again later
            self._keepalive_handle = self._loop.call_later(self._keepalive_timeout, self._process_keepalive)


def _body_stream(raw: bytes, handler: FastHandler) -> StreamReader:
    """Put the body into a new stream for aiohttp, because the request's original stream has been consumed."""
    payload = StreamReader(handler, len(raw), loop=handler._loop)  # the whole body fits, so reading never pauses
    payload.feed_data(raw)
    payload.feed_eof()
    return payload


@lru_cache(maxsize=2)
def _final_headers(now_s: int) -> str:
    """The Date and Server headers and the closing blank line. Cached, since the date changes only once a second."""
    return f"Date: {formatdate(now_s, usegmt=True)}\r\nServer: {SERVER_SOFTWARE}\r\n\r\n"
