"""Finds where messages begin and end in one direction of a WebSocket, without decoding them (RFC 6455, section 5.2)."""

_FINAL = 0x80
_CONTROL = 0x08
_MASKED = 0x80
_LENGTHS = {126: 2, 127: 8}  # maps the length code in a frame's second byte to the size of the extended length field
# A frame costs some microseconds, however small it is. No call fits into a tiny frame, so a flood of them is an attack.
TINY_BYTES = 32
TINY_FRAMES_MAX = 512  # in one read from the socket


class Frames:
    """Tracks message boundaries in one direction of a WebSocket. Buffers only the current frame's header."""

    __slots__ = ("_head", "_is_fragmented", "_left", "_opened", "messages")

    def __init__(self) -> None:
        self.messages = 0  # the number of messages that have ended
        self._head = b""
        self._left = 0  # payload bytes of the current frame that are still to come
        self._opened = False  # the current frame's header is complete, but its payload is not
        self._is_fragmented = False  # the current message continues in another frame

    @property
    def is_mid_message(self) -> bool:
        """Whether the stream is in the middle of a frame or of a fragmented message."""
        return bool(self._head) or self._opened or self._is_fragmented

    def feed(self, data: bytes) -> bool:
        """Process the next bytes. Gives up and returns False if they hold more than TINY_FRAMES_MAX tiny frames."""
        at = tiny = 0
        while at < len(data) or (self._opened and not self._left):
            if self._opened:
                taken = min(self._left, len(data) - at)
                self._left -= taken
                at += taken
                if not self._left:
                    self._end_frame()
                continue
            wanted = _head_bytes(self._head) - len(self._head)
            self._head += data[at : at + wanted]
            at += wanted
            if len(self._head) >= _head_bytes(self._head):
                self._left = _content_bytes(self._head)
                self._opened = True
                tiny += self._left < TINY_BYTES
                if tiny > TINY_FRAMES_MAX:
                    return False
        return True

    def _end_frame(self) -> None:
        first = self._head[0]
        self._head = b""
        self._opened = False
        if first & _CONTROL:
            return
        self._is_fragmented = not first & _FINAL
        self.messages += not self._is_fragmented


def _head_bytes(begun: bytes) -> int:
    """The length of the frame header that starts with `begun`. Returns the minimum, 2, if `begun` is too short."""
    if len(begun) < 2:
        return 2
    return 2 + _LENGTHS.get(begun[1] & 0x7F, 0) + (4 if begun[1] & _MASKED else 0)


def _content_bytes(head: bytes) -> int:
    length = head[1] & 0x7F
    return int.from_bytes(head[2 : 2 + _LENGTHS[length]], "big") if length in _LENGTHS else length
