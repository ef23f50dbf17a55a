"""A minimal HTTP/1.1 client for the load generator: it sends prebuilt requests and parses few headers."""

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple, Self, cast
from urllib.parse import urlsplit

import orjson

from chain.errors import CommandError
from light.following.rpc_client import rpc_call

RESPONSE_BYTES_MAX = 256 << 20
CONNECT_AT_ONCE = 64
CONNECT_TIMEOUT_S = 10.0

OnResponse = Callable[["HttpConnection", int, bytes], None]  # connection, status, body
OnLost = Callable[["HttpConnection"], None]


class HttpTarget(NamedTuple):
    """The target of requests: the parts of an http:// URL."""

    host: str
    port: int
    path: str

    @classmethod
    def of(cls, url: str, path: str = "") -> "HttpTarget":
        """The target for `url`, with `path` appended to its path. Raises ValueError for anything but plain http."""
        parts = urlsplit(url)
        if parts.scheme != "http" or not parts.hostname:
            raise ValueError(f"expected http://HOST:PORT, not {url!r}")
        return cls(parts.hostname, parts.port or 80, (parts.path.rstrip("/") + path) or "/")

    def get(self) -> bytes:
        """Build the bytes of a GET request."""
        return f"GET {self.path} HTTP/1.1\r\nHost: {self.host}:{self.port}\r\n\r\n".encode()

    def post(self, body: bytes, *, headers: str = "") -> bytes:
        """Build the bytes of a POST request with a JSON body. Each line in `headers` must end in CRLF."""
        head = (
            f"POST {self.path} HTTP/1.1\r\nHost: {self.host}:{self.port}\r\nContent-Type: application/json\r\n"
            f"{headers}Content-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + body


class HttpConnection(asyncio.Protocol):
    """A persistent connection with at most one request in flight. `request` holds that request's number."""

    __slots__ = (
        "_body_at",
        "_buffer",
        "_end_at",
        "_on_lost",
        "_on_response",
        "_status",
        "_transport",
        "lane",
        "request",
    )

    def __init__(self, on_response: OnResponse, on_lost: OnLost) -> None:
        self._on_response = on_response
        self._on_lost = on_lost
        self._transport: asyncio.Transport | None = None
        self._buffer = b""
        self._status = self._body_at = 0
        # The offset in the buffer at which the response ends. It is -1 while the headers are incomplete, and 0 for a
        # chunked response.
        self._end_at = -1
        self.request = -1
        self.lane = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's class is not an asyncio.Transport

    def send(self, request: int, data: bytes) -> None:
        """Write one request."""
        assert self._transport is not None
        self.request = request
        self._transport.write(data)

    @property
    def is_lost(self) -> bool:
        """Whether nothing can be sent any more."""
        return self._transport is None or self._transport.is_closing()

    def close(self) -> None:
        """Close the connection without calling `on_lost`."""
        self._on_lost = lambda _: None
        if self._transport is not None:
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._on_lost(self)

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer = self._buffer + data if self._buffer else data
        if self._end_at < 0 and not self._read_head(buffer):
            return
        if self._end_at == 0:
            if not buffer.endswith(b"0\r\n\r\n"):
                return
            body = _unchunked(buffer[self._body_at :])
        elif len(buffer) < self._end_at:
            return
        else:
            body = buffer[self._body_at : self._end_at]
        self._buffer = b""
        self._end_at = -1
        self._on_response(self, self._status, body)

    def _read_head(self, buffer: bytes) -> bool:
        """Parse a response's headers, and return whether they are complete. Malformed headers end the connection."""
        end = buffer.find(b"\r\n\r\n")
        if end < 0:
            return False
        head = buffer[:end].lower()
        self._status = int(head[9:12])
        self._body_at = end + 4
        at = head.find(b"\r\ncontent-length:")
        if at >= 0:
            length = int(head[at + 17 :].split(b"\r\n", 1)[0])
            if length > RESPONSE_BYTES_MAX:
                assert self._transport is not None
                self._transport.abort()  # unlike `close`, this calls `on_lost`
                return False
            self._end_at = end + 4 + length
        else:
            self._end_at = 0 if b"chunked" in head else end + 4
        return True


def _unchunked(data: bytes) -> bytes:
    """The body of a chunked response (RFC 9112, 7.1)."""
    parts: list[bytes] = []
    while True:
        size, _, data = data.partition(b"\r\n")
        length = int(size.split(b";")[0], 16)
        if length == 0:
            return b"".join(parts)
        parts.append(data[:length])
        data = data[length + 2 :]


async def connect(endpoint: HttpTarget, on_response: OnResponse, on_lost: OnLost) -> HttpConnection:
    """Open one connection. Raises OSError or TimeoutError."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        _, connection = await loop.create_connection(
            lambda: HttpConnection(on_response, on_lost), endpoint.host, endpoint.port
        )
    return connection


class RpcFailed(CommandError):
    """A JSON-RPC call that was refused or not answered."""


class RpcCaller:
    """Sends JSON-RPC calls one after the other over a persistent connection, and reconnects after a loss.

    Benchmarks poll with this class in the load generator's event loop, where `RpcClient` would take CPU from the load.
    """

    def __init__(self, url: str, *, timeout_s: float = 60.0) -> None:
        self.url = url
        self._endpoint = HttpTarget.of(url)
        self._timeout_s = timeout_s
        self._connection: HttpConnection | None = None
        self._response: asyncio.Future[bytes] | None = None
        self._lock = asyncio.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def number(self, method: str, *params: object) -> int:
        """The result of a call that returns a hex quantity. Raises RpcFailed."""
        return int(await self.call(method, *params), 16)

    async def call(self, method: str, *params: object) -> Any:
        """The result of a call. Raises RpcFailed."""
        request = orjson.dumps(rpc_call(method, *params))
        async with self._lock:
            try:
                async with asyncio.timeout(self._timeout_s):
                    response = orjson.loads(await self._post(request))
            except (OSError, ValueError, TimeoutError) as error:
                self.close()
                raise RpcFailed(f"{self.url} {method}: {error!r}") from None
        if not isinstance(response, dict) or response.get("error") is not None or "result" not in response:
            raise RpcFailed(f"{self.url} {method}: {str(response)[:500]}")
        return response["result"]

    async def _post(self, body: bytes) -> bytes:
        if self._connection is None:
            self._connection = await connect(self._endpoint, self._resolve_call, self._fail_call)
        self._response = asyncio.get_running_loop().create_future()
        self._connection.send(0, self._endpoint.post(body))
        return await self._response

    def _resolve_call(self, _connection: HttpConnection, _status: int, body: bytes) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(body)

    def _fail_call(self, _connection: HttpConnection) -> None:
        self._connection = None
        if self._response is not None and not self._response.done():
            self._response.set_exception(ConnectionError("the connection was closed"))

    def close(self) -> None:
        """Close the connection; the next call opens another one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
