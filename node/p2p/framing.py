"""Encodes and decodes frames: `payload length (u32, big-endian) ‖ kind (u8) ‖ payload`. Each kind has a size limit."""

from collections.abc import Mapping
from struct import Struct

from chain.errors import PeerError
from node.p2p.kinds import FrameKind

_HEADER = Struct(">IB")
HEADER_BYTES = _HEADER.size  # 5
_KINDS = {int(kind): kind for kind in FrameKind}


class MalformedFrame(PeerError):
    """The peer sent a frame that is too long, of an unknown kind, or of a kind that is not allowed at this point."""


def encode_frame(kind: FrameKind, payload: bytes) -> bytes:
    """The bytes of one frame. The session checks the size of the payload."""
    return _HEADER.pack(len(payload), kind) + payload


class FrameDecoder:
    """Splits a byte stream into frames. It buffers at most one incomplete frame plus the latest input."""

    __slots__ = ("_buffer", "_offset")

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._offset = 0

    def feed(self, data: bytes) -> None:
        """Add received bytes to the buffer. Call `next_frame` until it returns None before feeding again."""
        if self._offset:
            del self._buffer[: self._offset]
            self._offset = 0
        self._buffer += data

    def next_frame(self, caps: Mapping[FrameKind, int]) -> tuple[FrameKind, bytes] | None:
        """The next whole frame, or None when more bytes are needed.

        `caps` names the kinds that are allowed now, and the largest payload of each in bytes. A header that breaks
        these limits raises MalformedFrame at once, before the payload has arrived.
        """
        start = self._offset
        if len(self._buffer) - start < HEADER_BYTES:
            return None
        length, number = _HEADER.unpack_from(self._buffer, start)
        kind = _KINDS.get(number)
        if kind is None:
            raise MalformedFrame(f"a frame has the unknown kind {number}")
        if kind not in caps:
            raise MalformedFrame(f"a frame of kind {kind.name} came where {_names(caps)} was expected")
        if length > caps[kind]:
            raise MalformedFrame(f"a {kind.name} frame has {length} bytes, and at most {caps[kind]} are allowed")
        begin = start + HEADER_BYTES
        end = begin + length
        if len(self._buffer) < end:
            return None
        self._offset = end
        return kind, memoryview(self._buffer)[begin:end].tobytes()

    @property
    def pending_bytes(self) -> int:
        """How many bytes of an unfinished frame are held."""
        return len(self._buffer) - self._offset


def _names(caps: Mapping[FrameKind, int]) -> str:
    return " or ".join(sorted(kind.name for kind in caps))
