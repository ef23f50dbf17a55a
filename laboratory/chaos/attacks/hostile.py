"""Makes request bodies that are cheap to send, and expensive for a careless server. Attacks and tests use them."""

import gzip
import zlib
from functools import cache
from typing import NamedTuple

# A deflate block that is not the last one, and holds no data (RFC 1951, section 3.2.4).
_EMPTY_BLOCK = b"\x00\x00\x00\xff\xff"
UPGRADE = (  # the headers that open a WebSocket, and offer to compress its messages
    "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Extensions: permessage-deflate\r\n"
)


class Hostile(NamedTuple):
    """A body as it is sent, and its Content-Encoding, if it has one."""

    content: bytes
    coding: str = ""


def _list(item: bytes, count: int) -> bytes:
    return b"[" + b",".join([item] * max(count, 1)) + b"]"


@cache
def _fields(count: int) -> bytes:
    return b",".join(b'"%x":0' % number for number in range(count))


def many_values(count: int) -> dict[str, bytes]:
    """JSON texts by name, each with a little less than `count` values."""
    count -= count // 8
    return {
        "unknown fields": b"{" + _fields(count) + b"}",
        "a field twice": b"{" + _fields(count) + b',"0":0}',
        "numbers": _list(b"0", count),
        "fractions": _list(b"1e-7", count),
        "short strings": _list(b'"ab"', count),
        "small objects": _list(b'{"a":0}', count // 2),
        "nested lists": _list(b"[" * 32 + b"]" * 32, count // 33),
        "a thousand wrong objects": _list(b"{" + _fields(min(count // 1_001, 16)) + b"}", min(count // 3, 1_000)),
    }


def compressed(size: int) -> dict[str, Hostile]:
    """Compressed bodies by name, each of up to about `size` bytes."""
    empty = gzip.compress(b"", mtime=0)
    return {
        "empty deflate streams": Hostile(b"\x03\x00" * (size // 2), "deflate"),
        "empty zlib streams": Hostile(zlib.compress(b"") * (size // 8), "deflate"),
        "empty gzip members": Hostile(empty * (size // len(empty)), "gzip"),
        "empty blocks": Hostile(_EMPTY_BLOCK * (size // len(_EMPTY_BLOCK)), "deflate"),
        "a bomb of spaces": Hostile(gzip.compress(b" " * (15 * size), mtime=0), "gzip"),
        "a bomb of lists": Hostile(gzip.compress(_list(b"[]", 2 * size), mtime=0), "gzip"),
        "a bomb of fields": Hostile(gzip.compress(b"{" + _fields(size // 2) + b"}", 1, mtime=0), "gzip"),
    }


def tiny_chunks(size: int) -> bytes:
    """About `size` bytes of a body in chunks of one byte (RFC 9112, section 7.1)."""
    return b"1\r\n \r\n" * (size // 6) + b"0\r\n\r\n"


def frame(first: int, content: bytes = b"") -> bytes:
    """A client's WebSocket frame with this first byte, and a mask of zeros (RFC 6455, section 5.2)."""
    length = bytes([0x80 | len(content)]) if len(content) < 126 else b"\xff" + len(content).to_bytes(8)
    return bytes([first]) + length + bytes(4) + content


def tiny_frames(size: int) -> bytes:
    """About `size` bytes of one WebSocket message in empty fragments."""
    return frame(0x01) + frame(0x00) * (size // 6) + frame(0x80)
