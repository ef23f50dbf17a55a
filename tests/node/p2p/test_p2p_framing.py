"""Tests framing and the send queue: a stream gives the same frames however it is split, and all limits hold."""

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.p2p.framing import FrameDecoder, MalformedFrame, encode_frame
from node.p2p.kinds import FrameKind, payload_bytes_max
from node.p2p.link_meter import LinkMeter
from node.p2p.outbox import Outbox

CAPS = dict.fromkeys(FrameKind, 300)
frames = st.lists(st.tuples(st.sampled_from(FrameKind), st.binary(max_size=300)), max_size=20)


def drain(decoder: FrameDecoder) -> list[tuple[FrameKind, bytes]]:
    found = []
    while (frame := decoder.next_frame(CAPS)) is not None:
        found.append(frame)
    return found


def test_frame_encoding_matches_a_known_vector() -> None:
    assert encode_frame(FrameKind.CONSENSUS, b"abc").hex() == "00000003" + "11" + "616263"


@given(frames, st.lists(st.integers(1, 400), max_size=60))
def test_frames_decode_the_same_however_the_stream_is_split(
    sent: list[tuple[FrameKind, bytes]], cuts: list[int]
) -> None:
    stream = b"".join(encode_frame(kind, payload) for kind, payload in sent)
    decoder = FrameDecoder()
    found = []
    for cut in [*cuts, len(stream)]:
        decoder.feed(stream[:cut])
        found += drain(decoder)
        stream = stream[cut:]
    assert found == sent
    assert decoder.pending_bytes == 0


@given(st.binary(max_size=600))
def test_arbitrary_bytes_decode_to_frames_or_raise_malformed_frame(data: bytes) -> None:
    """The decoder never buffers more than one frame."""
    decoder = FrameDecoder()
    decoder.feed(data)
    try:
        found = drain(decoder)
    except MalformedFrame:
        return
    assert sum(5 + len(payload) for _, payload in found) + decoder.pending_bytes == len(data)
    assert decoder.pending_bytes < 5 + 300


@pytest.mark.parametrize("kind", list(FrameKind))
def test_the_cap_is_checked_on_the_header_alone(kind: FrameKind) -> None:
    caps = payload_bytes_max(8 * 1024 * 1024)
    decoder = FrameDecoder()
    decoder.feed(caps[kind].to_bytes(4, "big") + bytes((kind,)))
    assert decoder.next_frame(caps) is None
    decoder = FrameDecoder()
    decoder.feed((caps[kind] + 1).to_bytes(4, "big") + bytes((kind,)))
    with pytest.raises(MalformedFrame, match=kind.name):
        decoder.next_frame(caps)


@pytest.mark.slow
@pytest.mark.parametrize("number", sorted(set(range(256)) - set(FrameKind)))
def test_unknown_kinds_are_refused(number: int) -> None:
    decoder = FrameDecoder()
    decoder.feed(bytes(4) + bytes((number,)))
    with pytest.raises(MalformedFrame, match=f"unknown kind {number}"):
        decoder.next_frame(CAPS)


pushes = st.tuples(st.just("push"), st.booleans(), st.binary(min_size=1, max_size=50))
takes = st.tuples(st.just("take"), st.integers(1, 70))


@given(st.lists(pushes | takes, max_size=60))
def test_outbox_sends_urgent_frames_before_bulk_frames(steps: list[tuple[str, bool, bytes] | tuple[str, int]]) -> None:
    """A partly sent frame is finished first. Urgent frames then precede bulk frames. Each kind keeps its order."""
    meter = LinkMeter(ping_every_ms=1_000, idle_timeout_ms_min=5_000, now_ms=1)  # so no PING is due at time 0
    outbox = Outbox(meter, lane_bytes_max=150, lane_frames_max=5)
    urgent: deque[bytes] = deque()
    bulk: deque[bytes] = deque()
    begun = b""
    for step in steps:
        if len(step) == 3:
            lane = urgent if step[1] else bulk
            has_room = len(lane) < 5 and sum(map(len, lane)) + len(step[2]) <= 150
            assert outbox.push(step[2], FrameKind.STATUS if step[1] else FrameKind.BLOCKS, now_ms=0) is has_room
            if has_room:
                lane.append(step[2])
        else:
            expected = b""
            while len(expected) < step[1] and (begun or urgent or bulk):
                begun = begun or (urgent or bulk).popleft()
                part = begun[: step[1] - len(expected)]
                begun = begun[len(part) :]
                expected += part
            assert outbox.take(step[1], now_ms=0) == expected
        assert outbox.bytes_count == len(begun) + sum(map(len, urgent)) + sum(map(len, bulk))


def test_brief_delays_neither_revive_an_expired_low_bandwidth_nor_add_up_to_one() -> None:
    meter = LinkMeter(ping_every_ms=1_000, idle_timeout_ms_min=5_000, now_ms=0)
    meter.note_arrival(1_750_000, is_whole=True, began_ms=0, now_ms=14_000)
    for count in range(1, 20):
        now_ms = 100_000 * count
        meter.note_arrival(20_000, is_whole=True, began_ms=now_ms - 300, now_ms=now_ms)
        link = meter.link(now_ms=now_ms)
        assert link.expire(0).saturated_ms == 300
        if count == 1:
            assert link.expire(now_ms).is_low_bandwidth, "nothing expires during a height"
        else:
            assert not link.expire(60_000).is_low_bandwidth
