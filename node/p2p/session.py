"""One session with one peer: hello and protocol version, frames in and out, and deadlines. It does no I/O.

A PeerError is the peer's fault, and the peer is dropped. A LocalError is a bug in our own code.
"""

from collections.abc import Mapping
from dataclasses import astuple, dataclass, replace

import msgpack

from bootnode.endpoint import parse_endpoint
from chain.errors import PeerError, describe
from node.consensus.link_quality import Link
from node.p2p.events import Transit
from node.p2p.framing import FrameDecoder, encode_frame
from node.p2p.kinds import MEBIBYTE, OWN_KINDS, URGENT_KINDS, FrameKind
from node.p2p.link_meter import LinkMeter
from node.p2p.outbox import Outbox
from serving.network.link_estimate import LEAST_BYTES_PER_S, SLOWEST_ROUND_TRIP_S

PROTOCOL_VERSION_MIN = 1
PROTOCOL_VERSION_MAX = 1
NAME_CHARACTERS_MAX = 64
U64_MAX = 2**64 - 1
BEGINNING_BYTES = 256  # however it is encoded, the signed statement of a consensus message ends within these
OPENING_MS = int(2_000 * SLOWEST_ROUND_TRIP_S)  # the peer's first messages follow the handshake by one round trip


class LocalError(RuntimeError):
    """Our own code asked the session for something that the protocol does not allow."""


class InvalidHello(PeerError):
    """The peer's first message is not a valid hello."""


class WrongVersion(PeerError):
    """The peer supports none of our protocol versions."""


class PeerTimeout(PeerError):
    """The peer was silent for too long, or took too long to send its hello, to finish a frame, or to read ours."""


@dataclass(frozen=True, slots=True)
class Hello:
    """The first message of either side."""

    version_min: int
    """Oldest protocol version that this side speaks."""
    version_max: int
    """Newest protocol version that this side speaks."""
    head_height: int
    """Height of this side's head."""
    name: str
    """The name that the sender gives itself. It is not verified."""
    endpoint: str
    """`host:port` at which this side can be dialled; empty when it cannot."""
    newest_rules: int
    """The newest version of the ledger's rules that this side's program knows."""


@dataclass(frozen=True, slots=True)
class SessionLimits:
    """Timeouts in milliseconds, and rate limits for one peer."""

    hello_ms_max: int = 5_000
    """Time limit from the end of the TLS handshake to the peer's hello."""
    ping_after_ms: int = 1_000
    """The time between two pings. They also show a peer which is sending a long frame that we are alive."""
    idle_timeout_ms: int = 5_000
    """Idle time, beyond the measured round trip, after which the peer counts as dead."""
    frame_ms_max: int = 30_000
    """Time limit for a frame, in either direction, beyond the time that its bytes take at `bytes_per_s_min`."""
    bytes_per_s_min: int = LEAST_BYTES_PER_S
    lane_bytes_max: int = 64 * MEBIBYTE
    """Size limit of each lane of the send queue. Several maximum-size messages fit."""
    lane_frames_max: int = 65_536
    frames_per_s_max: int = 20_000
    bytes_per_s_max: int = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Incoming:
    """The result of `Session.receive` for one chunk of bytes."""

    opened: bool
    """Whether the peer's hello arrived in the chunk that was just received."""
    messages: list[tuple[FrameKind, bytes, Transit]]
    """Messages for the handler, in order."""
    may_write: bool
    """Whether a ping or its response has arrived, so that `take` may have more."""
    wait_ms: int
    """How long to pause reading because the peer has exceeded its rate limit."""


class Session:
    """The state of one connection, whose peer has already proven its address. `now_ms` is a monotonic clock."""

    def __init__(self, hello: Hello, caps: Mapping[FrameKind, int], limits: SessionLimits, *, now_ms: int) -> None:
        self._hello = hello
        self._caps = caps
        self._caps_in = {FrameKind.HELLO: caps[FrameKind.HELLO]}
        self._limits = limits
        self._decoder = FrameDecoder()
        self._began_ms = self._heard_ms = self._ticked_ms = self._awake_ms = now_ms
        self._frame_ms = self._beginning_ms = now_ms  # when a frame's first byte came, and its first BEGINNING_BYTES
        self._meter = LinkMeter(
            ping_every_ms=limits.ping_after_ms, idle_timeout_ms_min=limits.idle_timeout_ms, now_ms=now_ms
        )
        self._outbox = Outbox(self._meter, lane_bytes_max=limits.lane_bytes_max, lane_frames_max=limits.lane_frames_max)
        self._frames = _Bucket(limits.frames_per_s_max, now_ms)
        self._bytes = _Bucket(limits.bytes_per_s_max, now_ms)
        self.peer_hello: Hello | None = None
        self.version = 0
        """The agreed protocol version; 0 until the peer's hello has arrived."""
        self.send(encode_frame(FrameKind.HELLO, encode_hello(hello)), FrameKind.HELLO, now_ms=now_ms)

    @property
    def round_trip_ms(self) -> int | None:
        """The link's round trip; None until it is measured."""
        return self._meter.round_trip_ms

    @property
    def fetches_bytes(self) -> int:
        """See `Outbox.fetches_bytes`."""
        return self._outbox.fetches_bytes

    @property
    def is_open(self) -> bool:
        """Whether the peer's hello has arrived and both sides have agreed on a protocol version."""
        return self.peer_hello is not None

    def is_silent(self, *, now_ms: int) -> bool:
        """Whether the peer has been silent for so long that a ping must have gone unanswered."""
        return now_ms - self._heard_ms > 2 * self._limits.ping_after_ms

    def link(self, *, now_ms: int) -> Link:
        """The figures of the link to the peer."""
        is_opening = now_ms - self._began_ms < OPENING_MS
        return replace(self._meter.link(now_ms=now_ms), has_backlog=self._outbox.has_backlog, is_opening=is_opening)

    def send(self, frame: bytes, kind: FrameKind, *, now_ms: int) -> bool:
        """Queue a frame. Returns False if its lane is full. For an urgent frame, that raises PeerTimeout instead."""
        is_queued = self._outbox.push(frame, kind, now_ms=now_ms)
        if not is_queued and kind in URGENT_KINDS:
            raise PeerTimeout(f"the peer reads too slowly: the send queue is full ({self._outbox.bytes_count} bytes)")
        return is_queued

    def take(self, bytes_max: int, *, now_ms: int) -> bytes:
        """Up to `bytes_max` bytes for the socket, beginning with our hello. Also call this after each `tick`."""
        return self._outbox.take(bytes_max, now_ms=now_ms)

    def receive(self, data: bytes, *, now_ms: int) -> Incoming:
        """Take bytes from the socket. Raises a PeerError when the peer broke the protocol; the session is over then."""
        self._heard_ms = now_ms
        pending_bytes = self._decoder.pending_bytes
        self._meter.note_received(len(data), is_in_frame=pending_bytes > 0, now_ms=now_ms)
        if not pending_bytes:
            self._frame_ms = now_ms
        if pending_bytes < BEGINNING_BYTES:
            self._beginning_ms = now_ms
        self._decoder.feed(data)
        opened = may_write = False
        messages: list[tuple[FrameKind, bytes, Transit]] = []
        frames_count = 0
        while (frame := self._decoder.next_frame(self._caps_in)) is not None:
            frames_count += 1
            kind, payload = frame
            if kind not in OWN_KINDS:
                messages.append((kind, payload, Transit(self._meter.answered_ms, self._beginning_ms)))
                self._meter.note_arrival(len(payload), is_whole=True, began_ms=self._frame_ms, now_ms=now_ms)
            elif kind is FrameKind.HELLO:
                self._open(payload)
                opened = True
            elif kind is FrameKind.PING:
                may_write = self.send(encode_frame(FrameKind.PONG, payload), FrameKind.PONG, now_ms=now_ms)
            else:
                self._meter.note_pong(payload, now_ms=now_ms)
                may_write = True
            self._frame_ms = self._beginning_ms = now_ms
        self._meter.note_arrival(self._decoder.pending_bytes, is_whole=False, began_ms=self._frame_ms, now_ms=now_ms)
        wait_ms = max(self._frames.take(frames_count, now_ms), self._bytes.take(len(data), now_ms))
        return Incoming(opened, messages, may_write, wait_ms)

    def _open(self, payload: bytes) -> None:
        """Agree on the version. From now on, the peer may send frames of all kinds except another hello."""
        oldest, newest = decode_versions(payload)
        version = min(newest, self._hello.version_max)
        if version < max(oldest, self._hello.version_min):
            raise WrongVersion(
                f"the peer speaks protocol versions {oldest} to {newest}, "
                f"and we speak {self._hello.version_min} to {self._hello.version_max}"
            )
        self.peer_hello = decode_hello(payload)
        self.version = version
        self._caps_in = {kind: cap for kind, cap in self._caps.items() if kind is not FrameKind.HELLO}

    def tick(self, *, now_ms: int) -> None:
        """Check the deadlines. Call this a few times a second. Raises PeerTimeout."""
        limits = self._limits
        slept_ms = now_ms - self._ticked_ms
        self._ticked_ms = now_ms
        if slept_ms > limits.ping_after_ms:
            # This process was paused, so the peer's messages may still be unread. Do not count that as idle time.
            self._heard_ms = max(self._heard_ms, now_ms - limits.ping_after_ms)
            self._awake_ms = now_ms
        if not self.is_open and now_ms - self._began_ms > limits.hello_ms_max:
            raise PeerTimeout(f"no hello within {limits.hello_ms_max} ms")
        if now_ms - self._heard_ms > self._meter.idle_timeout_ms:
            raise PeerTimeout(f"silent for {now_ms - self._heard_ms} ms")
        pending_bytes = self._decoder.pending_bytes
        frame_ms = now_ms - self._frame_ms
        if pending_bytes and self._is_too_slow(pending_bytes, frame_ms):
            raise PeerTimeout(f"a frame was not finished: only {pending_bytes} bytes of it came in {frame_ms} ms")
        waited_ms, bytes_count = self._meter.unanswered(now_ms=now_ms)
        if self._is_too_slow(bytes_count, min(waited_ms, now_ms - self._awake_ms)):
            raise PeerTimeout(f"the peer reads too slowly: a ping behind {bytes_count} bytes waited {waited_ms} ms")

    def _is_too_slow(self, bytes_count: int, took_ms: int) -> bool:
        return took_ms > self._limits.frame_ms_max + 1000 * bytes_count // self._limits.bytes_per_s_min


def message_frame(kind: FrameKind, payload: bytes, caps: Mapping[FrameKind, int]) -> bytes:
    """Encode an outgoing message as a frame. Raises LocalError if it is too long or its kind is in OWN_KINDS."""
    if kind in OWN_KINDS:
        raise LocalError(f"{kind.name} may be sent only by the session itself")
    if len(payload) > caps[kind]:
        raise LocalError(f"a {kind.name} payload has {len(payload)} bytes, but at most {caps[kind]} are allowed")
    return encode_frame(kind, payload)


def encode_hello(hello: Hello) -> bytes:
    """Encode a hello as a msgpack list of its fields, in their declared order."""
    return bytes(msgpack.packb(astuple(hello)))


def decode_versions(payload: bytes) -> tuple[int, int]:
    """Return the oldest and newest protocol version in a hello. These two fields come first in every version."""
    fields = _unpack_list(payload)
    if len(fields) < 2:
        raise InvalidHello("a hello must begin with the oldest and the newest protocol version")
    oldest, newest = (_unsigned("version", field) for field in fields[:2])
    if not 0 < oldest <= newest:
        raise InvalidHello(f"a hello names the invalid version range {oldest} to {newest}")
    return oldest, newest


def decode_hello(payload: bytes) -> Hello:
    """Decode a hello message of protocol version 1. Raises InvalidHello or InvalidEndpoint."""
    oldest, newest = decode_versions(payload)
    fields = _unpack_list(payload)
    if len(fields) != 6:
        raise InvalidHello(f"a hello: expected 6 fields, not {len(fields)}")
    height = _unsigned("head height", fields[2])
    name = _text("name", fields[3])
    newest_rules = _unsigned("newest rules version", fields[5])
    endpoint = fields[4]
    if not isinstance(endpoint, str):
        raise InvalidHello("a hello's endpoint must be text")
    if endpoint:
        parse_endpoint(endpoint)
    return Hello(oldest, newest, height, name, endpoint, newest_rules)


def _unsigned(label: str, field: object) -> int:
    if type(field) is not int or not 0 <= field <= U64_MAX:
        raise InvalidHello(f"a hello's {label} must be an unsigned 64-bit integer")
    return field


def _text(label: str, field: object) -> str:
    if not isinstance(field, str) or len(field) > NAME_CHARACTERS_MAX or not field.isprintable():
        raise InvalidHello(f"a hello's {label} must be printable text of at most {NAME_CHARACTERS_MAX} characters")
    return field


def _unpack_list(payload: bytes) -> list[object]:
    try:
        fields = msgpack.unpackb(payload, raw=False, strict_map_key=True, max_array_len=64, max_map_len=0)
    except (ValueError, msgpack.UnpackException, RecursionError) as error:
        raise InvalidHello(f"the hello is not valid msgpack ({describe(error)})") from None
    if not isinstance(fields, list):
        raise InvalidHello("a hello: expected a list")
    return fields


class _Bucket:
    """A token bucket that holds one second's worth of tokens. `take` returns how long the caller must pause, in ms."""

    __slots__ = ("_at_ms", "_level", "_rate")

    def __init__(self, per_s_max: int, now_ms: int) -> None:
        self._rate = per_s_max
        self._level = per_s_max * 1000  # the tokens left, in thousandths, so that integers suffice
        self._at_ms = now_ms

    def take(self, amount: int, now_ms: int) -> int:
        refilled = self._level + (now_ms - self._at_ms) * self._rate
        self._level = min(refilled, self._rate * 1000) - amount * 1000
        self._at_ms = now_ms
        return 0 if self._level >= 0 else -self._level // self._rate + 1
