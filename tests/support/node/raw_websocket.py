"""The bytes that a WebSocket client sends, for tests that use a bare socket."""


def frame(content: bytes, *, length: int | None = None, is_final: bool = True, opcode: int = 1) -> bytes:
    """A client's WebSocket frame, masked with zeros. If given, `length` replaces the true length in the header."""
    told = len(content) if length is None else length
    size = bytes((0x80 | told,)) if told < 126 else b"\xfe" + told.to_bytes(2, "big")
    return bytes((0x80 * is_final | opcode,)) + size + bytes(4) + content


HANDSHAKE = (
    b"GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
