"""Reads request bodies within limits of time and size, and decompresses them.

An unreadable body always causes a client error (4xx), never a server error.

Servers that use this module set `auto_decompress=False`. Otherwise, aiohttp would answer some broken bodies and
unknown encodings with a server error, or tell the client to install a library.
"""

import asyncio
import zlib

from aiohttp import hdrs, web

CODINGS = {"gzip": 31, "x-gzip": 31, "deflate": 15}  # names from RFC 9110, section 8.4.1, with zlib's `wbits` for each
ACCEPTED_ENCODINGS = "gzip, deflate"
UNKNOWN_ENCODING = "unknown-encoding"
_RAW_DEFLATE = -15  # some senders leave out the zlib header that RFC 9110 asks for


class BodyRefused(Exception):
    """A request body cannot be read. Carries the HTTP status, a stable error code and a message."""

    def __init__(self, status: int, code: str, reason: str) -> None:
        super().__init__(reason)
        self.status, self.code, self.reason = status, code, reason

    @property
    def headers(self) -> dict[str, str]:
        """The headers that the answer must carry."""
        return {hdrs.ACCEPT_ENCODING: ACCEPTED_ENCODINGS} if self.code == UNKNOWN_ENCODING else {}


async def read_body(request: web.Request, within_s: float) -> bytes:
    """Read and decompress a body. Raises BodyRefused.

    `request.client_max_size` limits the size both before and after decompression.
    """
    bytes_max = request.client_max_size
    try:
        if request.content.is_eof():  # the whole body has already arrived, so no timeout is needed
            raw = request.content.read_nowait()
        else:
            async with asyncio.timeout(within_s):
                raw = await request.read()
    except web.HTTPRequestEntityTooLarge:
        raise _too_large(bytes_max) from None
    except TimeoutError:
        raise BodyRefused(408, "slow-body", "The body did not arrive in time.") from None
    except ConnectionError:  # nobody is there to read the answer
        raise BodyRefused(400, "cut-off", "The connection ended before the body did.") from None
    except web.RequestPayloadError as error:
        raise BodyRefused(400, "unreadable-body", f"The body cannot be read: {error}.") from None
    if len(raw) > bytes_max:
        raise _too_large(bytes_max)
    codings = request.headers.getall(hdrs.CONTENT_ENCODING, None)
    return raw if codings is None else unpack(raw, ",".join(codings), bytes_max)


def unpack(raw: bytes, codings: str, bytes_max: int) -> bytes:
    """Decompress a body as its Content-Encoding says. Raises BodyRefused."""
    names = [name for one in codings.split(",") if (name := one.strip().lower()) not in ("", "identity")]
    if not names:
        return raw
    if len(names) > 1 or names[0] not in CODINGS:
        detail = f"The Content-Encoding is {', '.join(names)[:100]!r}; expected {ACCEPTED_ENCODINGS}, or none."
        raise BodyRefused(415, UNKNOWN_ENCODING, detail)
    bits = CODINGS[names[0]]
    if names[0] == "deflate" and raw and raw[0] & 15 != 8:
        bits = _RAW_DEFLATE
    found = b""
    while raw:  # gzip may have several members, one after the other (RFC 1952, section 2.2)
        member = zlib.decompressobj(bits)
        try:
            found += member.decompress(raw, bytes_max + 1 - len(found))
        except zlib.error:
            raise _broken(names[0]) from None
        if len(found) > bytes_max:
            raise _too_large(bytes_max)
        if not member.eof:
            raise _broken(names[0])
        raw = member.unused_data
    return found


def _broken(coding: str) -> BodyRefused:
    return BodyRefused(400, "unreadable-body", f"The body cannot be decompressed: incomplete or invalid {coding} data.")


def _too_large(bytes_max: int) -> BodyRefused:
    return BodyRefused(413, "request-entity-too-large", f"The body is too large: the limit is {bytes_max} bytes.")
