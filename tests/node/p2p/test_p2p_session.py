"""Sessions without sockets: hello and versions, keep-alive and deadlines, and rate limits."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.errors import PeerError
from node.p2p.framing import MalformedFrame, encode_frame
from node.p2p.kinds import FrameKind, payload_bytes_max
from node.p2p.session import (
    Hello,
    InvalidHello,
    LocalError,
    PeerTimeout,
    Session,
    SessionLimits,
    WrongVersion,
    decode_hello,
    encode_hello,
    message_frame,
)

CAPS = payload_bytes_max(1024 * 1024)
LIMITS = SessionLimits()
OURS = Hello(1, 1, 7, "ours", "localhost:30303", 1)
OPENING = encode_frame(FrameKind.HELLO, encode_hello(OURS))
versions = st.integers(1, 9)


def session(hello: Hello = OURS, *, limits: SessionLimits = LIMITS) -> Session:
    return Session(hello, CAPS, limits, now_ms=0)


def opened() -> Session:
    ours, theirs = session(), session()
    theirs.receive(ours.take(1000, now_ms=0), now_ms=0)
    ours.receive(theirs.take(1000, now_ms=0), now_ms=0)
    return ours


@given(
    st.tuples(versions, versions).map(sorted),
    st.integers(0, 2**64 - 1),
    st.text(st.characters(categories=["L", "N", "P"]), max_size=64),
    st.sampled_from(["", "a:1", "[::1]:30303", "192.0.2.1:65535"]),
)
def test_hello_round_trips_through_its_encoding(spoken: list[int], height: int, name: str, endpoint: str) -> None:
    hello = Hello(spoken[0], spoken[1], height, name, endpoint, 2)
    assert decode_hello(encode_hello(hello)) == hello


@given(st.tuples(versions, versions).map(sorted), st.tuples(versions, versions).map(sorted))
def test_both_sides_agree_on_a_version_or_both_refuse(first: list[int], second: list[int]) -> None:
    hellos = [Hello(spoken[0], spoken[1], 0, "", "", 1) for spoken in (first, second)]
    sides = [session(hello) for hello in hellos]
    common = set(range(first[0], first[1] + 1)) & set(range(second[0], second[1] + 1))
    for side, hello in zip(sides, reversed(hellos), strict=True):
        frame = encode_frame(FrameKind.HELLO, encode_hello(hello))
        if common:
            assert side.receive(frame, now_ms=1).opened
            assert side.version == max(common)
        else:
            with pytest.raises(WrongVersion):
                side.receive(frame, now_ms=1)
            assert not side.is_open


def test_a_hello_of_a_later_version_may_look_different() -> None:
    """A hello starts with a version range. Its other fields are parsed only if both sides share a version."""
    frame = encode_frame(FrameKind.HELLO, msgpack.packb([2, 3, ["anything"], None]))
    with pytest.raises(WrongVersion, match="2 to 3"):
        session().receive(frame, now_ms=0)
    with pytest.raises(InvalidHello, match="6 fields"):
        session(Hello(1, 2, 0, "", "", 1)).receive(frame, now_ms=0)


@pytest.mark.parametrize(
    "fields",
    [
        [],
        [1],
        [0, 1, 0, "", "", 1],
        [2, 1, 0, "", "", 1],
        [True, True, 0, "", "", 1],
        [1, 1, -1, "", "", 1],
        [1, 1, 1.0, "", "", 1],
        [1, 1, 0, b"bytes", "", 1],
        [1, 1, 0, "x" * 65, "", 1],
        [1, 1, 0, "line\nbreak", "", 1],
        [1, 1, 0, "", "nowhere", 1],
        [1, 1, 0, "", None, 1],
        [1, 1, 0, "\x1b[31m", "", 1],
        [1, 1, 0, "", "", "1"],
        [1, 1, 0, "", "", -1],
        [1, 1, 0, "", "", 1, "more"],
        {"1": 1},
        "text",
        7,
    ],
)
def test_malformed_hello_is_refused(fields: object) -> None:
    with pytest.raises(PeerError):
        session().receive(encode_frame(FrameKind.HELLO, msgpack.packb(fields)), now_ms=0)


@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_to_a_hello_or_raise_peer_error(data: bytes) -> None:
    try:
        hello = decode_hello(data)
    except PeerError:
        return
    assert decode_hello(encode_hello(hello)) == hello


@pytest.mark.parametrize("kind", sorted(set(FrameKind) - {FrameKind.HELLO}))
def test_frame_before_the_hello_is_refused(kind: FrameKind) -> None:
    with pytest.raises(MalformedFrame, match="HELLO was expected"):
        session().receive(encode_frame(kind, b""), now_ms=0)


def test_messages_in_the_same_read_as_the_hello_are_delivered() -> None:
    ours = session()
    data = OPENING + encode_frame(FrameKind.STATUS, b"1") + encode_frame(FrameKind.BLOCKS, b"2")
    incoming = ours.receive(data, now_ms=0)
    assert incoming.opened
    assert [message[:2] for message in incoming.messages] == [(FrameKind.STATUS, b"1"), (FrameKind.BLOCKS, b"2")]


def test_a_second_hello_is_refused() -> None:
    with pytest.raises(MalformedFrame, match="HELLO came"):
        opened().receive(OPENING, now_ms=0)


def test_pings_are_answered_and_measured() -> None:
    ours, theirs = session(), session()
    assert theirs.receive(ours.take(1000, now_ms=0), now_ms=5).may_write
    assert ours.receive(theirs.take(1000, now_ms=5), now_ms=40).messages == []
    assert ours.round_trip_ms == 40


def test_one_ping_per_interval_also_while_the_peer_talks() -> None:
    ours, pinged_ms = opened(), []
    for now_ms in range(0, 4000, 250):
        ours.receive(encode_frame(FrameKind.STATUS, b""), now_ms=now_ms)
        if ours.take(1000, now_ms=now_ms):
            pinged_ms.append(now_ms)
    assert pinged_ms == [0, 1000, 2000, 3000]


def ticks_until_timeout(ours: Session, *, step_ms: int = 250, end_ms: int = 100_000) -> int:
    for now_ms in range(0, end_ms, step_ms):
        try:
            ours.tick(now_ms=now_ms)
        except PeerTimeout:
            return now_ms
    return end_ms


def test_the_idle_timeout_ends_a_session() -> None:
    assert ticks_until_timeout(opened()) == LIMITS.idle_timeout_ms + 250


def test_incomplete_hello_times_out_even_while_bytes_arrive() -> None:
    ours = session()
    hello = OPENING
    for now_ms in range(0, 4000, 1000):
        ours.receive(hello[now_ms // 1000 : now_ms // 1000 + 1], now_ms=now_ms)
    ours.tick(now_ms=LIMITS.hello_ms_max)
    with pytest.raises(PeerTimeout, match="no hello"):
        ours.tick(now_ms=LIMITS.hello_ms_max + 1)


def test_frame_that_arrives_too_slowly_ends_the_session() -> None:
    ours = opened()
    ours.receive(encode_frame(FrameKind.BLOCKS, bytes(1000))[:5], now_ms=0)
    for now_ms in range(1000, LIMITS.frame_ms_max + 1, 1000):
        ours.receive(b"\0", now_ms=now_ms)
        ours.tick(now_ms=now_ms)
    with pytest.raises(PeerTimeout, match="not finished"):
        ours.tick(now_ms=LIMITS.frame_ms_max + 250)


def test_local_process_pause_does_not_count_as_peer_silence() -> None:
    """If our own process is paused and resumed (SIGSTOP, SIGCONT), peers get more time before they time out."""
    ours = opened()
    ours.tick(now_ms=250)
    ours.tick(now_ms=60_000)
    ours.receive(encode_frame(FrameKind.STATUS, b""), now_ms=60_100)
    ours.tick(now_ms=60_250)
    silent = opened()
    silent.tick(now_ms=60_000)
    for now_ms in range(60_250, 64_001, 250):
        silent.tick(now_ms=now_ms)  # the pause itself counted as only one second of silence
    with pytest.raises(PeerTimeout, match="silent"):
        silent.tick(now_ms=64_250)


@given(st.lists(st.tuples(st.integers(1, 500), st.integers(0, 200)), min_size=1, max_size=50))
def test_pausing_for_wait_ms_enforces_the_rate_limit(bursts: list[tuple[int, int]]) -> None:
    """Pausing for `wait_ms` keeps a peer within the rate limit.

    A pause never exceeds the time that the latest burst would take at the permitted rate.
    """
    ours = session(limits=SessionLimits(frames_per_s_max=100))
    ours.receive(OPENING, now_ms=0)
    now_ms, frames_count = 0, 1
    for burst, pause_ms in bursts:
        now_ms += pause_ms
        wait_ms = ours.receive(encode_frame(FrameKind.STATUS, b"") * burst, now_ms=now_ms).wait_ms
        frames_count += burst
        now_ms += wait_ms
        assert frames_count <= 100 + now_ms * 100 / 1000
        assert wait_ms <= burst * 10 + 1


def test_invalid_outgoing_message_raises_local_error() -> None:
    with pytest.raises(LocalError, match="only by the session itself"):
        message_frame(FrameKind.PING, b"", CAPS)
    with pytest.raises(LocalError, match="at most"):
        message_frame(FrameKind.GET_BLOCKS, bytes(CAPS[FrameKind.GET_BLOCKS] + 1), CAPS)
    assert message_frame(FrameKind.STATUS, b"x", CAPS) == encode_frame(FrameKind.STATUS, b"x")
