"""Reads request bodies within limits of time, size and work, and decompresses them.

An unreadable body always causes a client error (4xx), never a server error.

Servers that use this module set `auto_decompress=False`. Otherwise, aiohttp would answer some broken bodies and
unknown encodings with a server error, or tell the client to install a library.
"""

import asyncio
import zlib
from collections.abc import Awaitable, Callable

from aiohttp import hdrs, web

from serving.http.connections import ConnectionGuard
from serving.http.content_length import declared_bytes
from serving.network.link_estimate import LEAST_BYTES_PER_S
from serving.process.tasks import wait_at_most

CODINGS = {"gzip": 31, "x-gzip": 31, "deflate": 15}  # names from RFC 9110, section 8.4.1, with zlib's `wbits` for each
ACCEPTED_ENCODINGS = "gzip, deflate"
UNKNOWN_ENCODING = "unknown-encoding"
_RAW_DEFLATE = -15  # some senders leave out the zlib header that RFC 9110 asks for

# Each piece of a body costs some microseconds, however small it is.
CHUNKS_MAX = 32_768  # HTTP chunks, besides one for each CHUNK_BYTES of the body
CHUNK_BYTES = 256
MEMBERS_MAX = 1_024  # gzip members; bgzip writes one for each 64 KiB
# Deflate can shrink data 1,000 times, and so make our work cheap for the sender. Real JSON shrinks 2 to 30 times.
RATIO_MAX = 100
ANY_RATIO_BYTES = 1 << 20  # up to this size, a body may have shrunk by any ratio
SLICE_BYTES = 16 << 10  # compressed data are decompressed in such slices; more than one slice goes to a thread


def media_type(request: web.BaseRequest) -> str:
    """The request's Content-Type in lower case, without parameters such as `charset`. Empty if there is none.

    Use this instead of aiohttp's `content_type`, which needs seconds for a header with thousands of semicolons.
    """
    return request.headers.get(hdrs.CONTENT_TYPE, "").partition(";")[0].strip().lower()


class BodyRefused(Exception):
    """A request body cannot be read. Carries the HTTP status, a stable error code and a message."""

    def __init__(self, status: int, code: str, reason: str) -> None:
        super().__init__(reason)
        self.status = status
        self.code = code
        self.reason = reason

    @property
    def headers(self) -> dict[str, str]:
        """The headers that the response must carry."""
        return {hdrs.ACCEPT_ENCODING: ACCEPTED_ENCODINGS} if self.code == UNKNOWN_ENCODING else {}


class BodyTooLarge(BodyRefused):
    """A body has more than `bytes_max` bytes. Unlike the other causes of a 413, that limit may be a setting."""

    def __init__(self, bytes_max: int) -> None:
        super().__init__(413, "request-entity-too-large", f"The body is too large: the limit is {bytes_max} bytes.")


async def read_body(request: web.Request, guard: ConnectionGuard, bytes_max: int | None = None) -> bytes:
    """Read and decompress a body. Raises BodyRefused.

    Args:
        guard: enforces the idle timeout. It also counts a decompressed body until the request ends, so that many
            small requests cannot fill the memory.
        bytes_max: limits the size both before and after decompression (default: `request.client_max_size`).
    """
    bytes_max = bytes_max or request.client_max_size
    try:
        if request.content.is_eof():  # the whole body has already arrived, so no timeout is needed
            raw = request.content.read_nowait()
        else:
            raw = await _receive(request, guard, bytes_max)
    except ConnectionError:  # nobody is there to read the response
        raise BodyRefused(400, "cut-off", "The connection ended before the body did.") from None
    except web.RequestPayloadError as error:
        raise BodyRefused(400, "unreadable-body", f"The body cannot be read: {error}.") from None
    if len(raw) > bytes_max:
        raise BodyTooLarge(bytes_max)
    if hdrs.CONTENT_ENCODING not in request.headers:
        return raw
    codings = ",".join(request.headers.getall(hdrs.CONTENT_ENCODING))
    if not guard.hold_unpacked(request, _unpacked_bytes_max(raw, bytes_max)):
        detail = "Too many compressed bodies are in progress: try again, or send the body without compression."
        raise BodyRefused(429, "too-many-requests", detail)
    if len(raw) <= SLICE_BYTES:
        body = unpack(raw, codings, bytes_max)
    else:
        body = await asyncio.to_thread(unpack, raw, codings, bytes_max)
    guard.hold_unpacked(request, len(body))
    return body


async def _receive(request: web.Request, guard: ConnectionGuard, bytes_max: int) -> bytes:
    if (declared_bytes(request.headers) or 0) > bytes_max:
        raise BodyTooLarge(bytes_max)
    body = bytearray()
    chunks = 0

    async def read_on() -> None:
        nonlocal chunks
        while not request.content.at_eof():
            data, ends_chunk = await request.content.readchunk()
            body.extend(data)
            chunks += ends_chunk
            if len(body) > bytes_max:
                raise BodyTooLarge(bytes_max)
            if chunks > CHUNKS_MAX + len(body) // CHUNK_BYTES:
                detail = f"The body has over {CHUNKS_MAX} tiny chunks; send chunks of at least {CHUNK_BYTES} bytes."
                raise BodyRefused(413, "request-entity-too-large", detail)

    await _await_upload(request, guard, read_on)
    return bytes(body)


async def skip_body(request: web.Request, guard: ConnectionGuard) -> None:
    """Receive a body of declared length without keeping it. Raises BodyRefused or ConnectionError.

    Many clients read no response until they have sent everything, so a refusal must not cut their upload off.
    """

    async def read_on() -> None:
        while await request.content.readany():
            if (connection := guard.connection_of(request)) is not None:
                guard.reset_received(connection)

    await _await_upload(request, guard, read_on)


async def _await_upload(request: web.Request, guard: ConnectionGuard, read_on: Callable[[], Awaitable[None]]) -> None:
    """Run `read_on` until it returns, for as long as the body keeps arriving. The guard may evict it meanwhile."""
    if (connection := guard.connection_of(request)) is not None:
        connection.is_uploading = True
    try:
        while not await wait_at_most(guard.body_timeout_s(request), read_on()):
            if request.transport is None or guard.body_timeout_s(request) <= 0:
                detail = f"The body stopped, or came at less than {LEAST_BYTES_PER_S} bytes/s."
                raise BodyRefused(408, "slow-body", detail)
    finally:
        if connection is not None:
            connection.is_uploading = False


def _unpacked_bytes_max(raw: bytes, bytes_max: int) -> int:
    return min(bytes_max, max(ANY_RATIO_BYTES, RATIO_MAX * len(raw)))


def unpack(raw: bytes, codings: str, bytes_max: int) -> bytes:
    """Decompress a body as its Content-Encoding says, in linear time. Raises BodyRefused."""
    names = [name for one in codings.split(",") if (name := one.strip().lower()) not in ("", "identity")]
    if not names or (not raw and names[0] in CODINGS):
        return raw
    if len(names) > 1 or names[0] not in CODINGS:
        detail = f"The Content-Encoding is {', '.join(names)[:100]!r}; expected {ACCEPTED_ENCODINGS}, or none."
        raise BodyRefused(415, UNKNOWN_ENCODING, detail)
    return _inflate(raw, names[0], bytes_max)


def _inflate(raw: bytes, coding: str, bytes_max: int) -> bytes:
    bits = _RAW_DEFLATE if coding == "deflate" and raw[0] & 15 != 8 else CODINGS[coding]
    allowed = _unpacked_bytes_max(raw, bytes_max)
    found = bytearray()
    at = 0
    for _ in range(1 if coding == "deflate" else MEMBERS_MAX):  # only gzip has members (RFC 1952, section 2.2)
        member = zlib.decompressobj(bits)
        while not member.eof:
            piece = raw[at : at + SLICE_BYTES]  # zlib copies all that follows a member, so it gets only a slice
            if not piece or at > 2 * (len(found) + SLICE_BYTES):  # cut off, or stuffed with empty blocks
                raise _broken(coding)
            try:
                found += member.decompress(piece, allowed + 1 - len(found))
            except zlib.error:
                raise _broken(coding) from None
            if len(found) > allowed:
                raise BodyTooLarge(bytes_max) if allowed == bytes_max else _too_dense()
            at += len(piece) - len(member.unused_data)
        if at == len(raw):
            return bytes(found)
    raise _broken(coding)


def _too_dense() -> BodyRefused:
    detail = f"The body grows more than {RATIO_MAX} times when it is decompressed; send it without compression."
    return BodyRefused(413, "request-entity-too-large", detail)


def _broken(coding: str) -> BodyRefused:
    return BodyRefused(400, "unreadable-body", f"The body cannot be decompressed: incomplete or invalid {coding} data.")
