"""The send queue of one peer, which decides what the link carries next.

Nothing overtakes a frame once it is written. So all but small urgent frames wait here until the link has room, in this
order: a consensus message with a large block, then final blocks and requests, then gossip.
"""

from collections import deque
from dataclasses import dataclass, field

from node.p2p.framing import encode_frame
from node.p2p.kinds import URGENT_KINDS, FrameKind
from node.p2p.link_meter import LARGE_BYTES, LinkMeter

_GOSSIP_KINDS = (FrameKind.TRANSACTIONS, FrameKind.TRANSACTION_HASHES)


@dataclass(slots=True)
class _Lane:
    bytes_max: int
    frames_max: int
    frames: deque[bytes] = field(default_factory=deque)
    bytes_count: int = 0

    def push(self, frame: bytes) -> bool:
        if len(self.frames) >= self.frames_max or self.bytes_count + len(frame) > self.bytes_max:
            return False
        self.frames.append(frame)
        self.bytes_count += len(frame)
        return True

    def pop(self) -> bytes:
        frame = self.frames.popleft()
        self.bytes_count -= len(frame)
        return frame


@dataclass(slots=True)
class _SentBlock:
    """The latest large consensus message that was written."""

    frame: bytes
    began_ms: int
    end_bytes: int  # `LinkMeter.sent_bytes` after it
    repeat_ms: int | None = None  # from when it may be sent again; None while it is under way


class Outbox:
    """Frames queued for the socket, and the PINGs of `meter`. A frame that is begun is finished before the next."""

    def __init__(self, meter: LinkMeter, *, lane_bytes_max: int, lane_frames_max: int) -> None:
        self._meter = meter
        self._urgent, self._fetches, self._gossip = (_Lane(lane_bytes_max, lane_frames_max) for _ in range(3))
        self._block = b""  # the large consensus message that waits
        self._sent_block = _SentBlock(b"", 0, 0, 0)
        self._rest = memoryview(b"")
        self._begun_fetch_bytes = 0  # the whole length of the frame in `_rest`, if that is from the lane of fetches

    def push(self, frame: bytes, kind: FrameKind, *, now_ms: int) -> bool:
        """Queue a frame. Returns False if its lane is full.

        A large consensus message replaces the one that waits, since that is of a round which is over. It is dropped if
        a copy is under way, or has arrived too recently for a response.
        """
        if kind is FrameKind.CONSENSUS and len(frame) >= LARGE_BYTES:
            sent = self._sent_block
            if frame != sent.frame or (sent.repeat_ms is not None and now_ms >= sent.repeat_ms):
                self._block = frame
            return True
        lane = self._urgent if kind in URGENT_KINDS else self._gossip if kind in _GOSSIP_KINDS else self._fetches
        return lane.push(frame)

    def take(self, bytes_max: int, *, now_ms: int) -> bytes:
        """The next bytes to write, at most `bytes_max`. If there are none, ask again after a PONG, and at each tick."""
        sent = self._sent_block
        if sent.repeat_ms is None and self._meter.delivered_bytes >= sent.end_bytes:
            sent.repeat_ms = now_ms + (now_ms - sent.began_ms)
        parts: list[memoryview] = []
        room = bytes_max
        while room > 0 and (rest := self._rest or memoryview(self._next_frame(now_ms))):
            parts.append(rest[:room])
            self._rest = rest[room:] if len(rest) > room else memoryview(b"")
            room -= len(rest)
        return b"".join(parts)

    def _next_frame(self, now_ms: int) -> bytes:
        meter = self._meter
        self._begun_fetch_bytes = 0
        if (ping := meter.take_ping(now_ms=now_ms)) is not None:
            return encode_frame(FrameKind.PING, ping)
        if self._urgent.frames:
            frame = self._urgent.pop()
        elif self._block and (self._sent_block.repeat_ms is not None or meter.has_room):
            frame, self._block = self._block, b""
            self._sent_block = _SentBlock(frame, now_ms, meter.sent_bytes + len(frame))
        elif self._fetches.frames and meter.has_room:
            frame = self._fetches.pop()
            self._begun_fetch_bytes = len(frame)
        elif self._gossip.frames and meter.has_room:
            frame = self._gossip.pop()
        else:
            return b""
        meter.note_sent(len(frame), now_ms=now_ms)
        return frame

    @property
    def has_backlog(self) -> bool:
        """Whether gossip waits, or would have to."""
        return bool(self._gossip.frames) or not self._meter.has_room

    @property
    def fetches_bytes(self) -> int:
        """The memory of final blocks and requests. Unlike broadcasts, these frames are made for each peer."""
        return self._fetches.bytes_count + self._begun_fetch_bytes

    @property
    def bytes_count(self) -> int:
        """The number of queued bytes, including the rest of a partly written frame."""
        lanes_bytes = self._urgent.bytes_count + self._fetches.bytes_count + self._gossip.bytes_count
        return len(self._rest) + len(self._block) + lanes_bytes
