"""Two sessions on a simulated connection: what they measure, and what their queues send."""

import math

import pytest

from laboratory.sim.scheduler import Scheduler
from laboratory.sim.wire import Line, WireEnd
from node.consensus.link_quality import Link, slowest_needed
from node.monitoring.warnings import list_slow_links
from node.p2p.events import Transit
from node.p2p.kinds import FrameKind

SECOND = 125_000  # bytes at 1 Mbit/s


class Pair:
    """`heard` has the first byte of each message that `far` has got from `near`, and `transits` their times."""

    def __init__(self, mbit_s: float, round_trip_ms: int = 20) -> None:
        self.scheduler, self.mbit_s, self.delay_us = Scheduler(), mbit_s, 500 * round_trip_ms
        self.heard, self.transits = b"", list[Transit]()
        line = Line(self.scheduler, lambda: self.mbit_s, lambda: self.delay_us, bool, lambda _: None, pytest.fail)
        self.near, self.far = WireEnd(line, self.now_ms, lambda *_: None), WireEnd(line, self.now_ms, self._hear)
        self.near.connect(self.far)
        self.far.connect(self.near)
        self.wait(5)

    def now_ms(self) -> int:
        return self.scheduler.now_us // 1000

    def wait(self, duration_s: float) -> None:
        end_ms = self.now_ms() + 1000 * duration_s
        while self.now_ms() < end_ms:
            self.scheduler.run_next()

    def _hear(self, _kind: FrameKind, payload: bytes, transit: Transit) -> None:
        self.heard += payload[:1]
        self.transits.append(transit)


@pytest.mark.parametrize(("mbit_s", "round_trip_ms"), [(1, 20), (1, 2_000), (10, 300), (100, 2_000)])
def test_the_largest_frame_passes_and_both_ends_measure_the_link(mbit_s: int, round_trip_ms: int) -> None:
    pair = Pair(mbit_s, round_trip_ms)
    pair.near.send(FrameKind.BLOCKS, b"a" * (8 << 20))
    pair.wait(68 / mbit_s + 3)
    assert pair.heard == b"a"
    assert pair.transits[0].sent_after_ms <= 5_000 < pair.transits[0].began_ms < 5_100 + round_trip_ms
    for link in (pair.near.link(), pair.far.link()):
        assert link.transfer_ms(mbit_s * SECOND) == pytest.approx(1_000, rel=0.1)
        assert link.round_trip_ms == pytest.approx(round_trip_ms, abs=5)


def test_a_slow_link_is_named_until_it_has_healed() -> None:
    pair = Pair(1, 2_000)
    pair.near.send(FrameKind.BLOCKS, bytes(9 * SECOND))
    pair.wait(5)
    (sentence,) = (condition.message for condition in list_slow_links({b"": pair.far.link()}))
    assert sentence.endswith("it carries about 1 Mbit/s, and a round trip takes 2.0 s")
    pair.mbit_s, pair.delay_us = math.inf, 0
    for _ in range(2):
        pair.wait(3)
        pair.near.send(FrameKind.BLOCKS, bytes(SECOND))
    pair.wait(1)
    assert list_slow_links({b"far": pair.near.link(), b"near": pair.far.link()}) == []


def test_a_block_is_repeated_only_after_its_first_copy_could_have_been_answered() -> None:
    pair = Pair(1)
    for _ in range(15):
        pair.near.send(FrameKind.CONSENSUS, b"a" * 5 * SECOND)
        pair.wait(1)
    pair.wait(60)
    assert pair.heard == b"aa"


def test_frames_wait_where_they_can_be_overtaken_and_replaced() -> None:
    pair = Pair(1)
    pair.near.send(FrameKind.CONSENSUS, b"1" * SECOND)
    pair.near.send(FrameKind.TRANSACTIONS, b"t" * SECOND)
    pair.near.send(FrameKind.BLOCKS, b"b" * SECOND)
    for payload in (b"2" * SECOND, b"3" * SECOND, b"c"):
        pair.near.send(FrameKind.CONSENSUS, payload)
    pair.wait(10)
    assert pair.heard == b"1c3bt"


@pytest.mark.parametrize("honest", [Link(), Link(1, 1e7), Link(300, 2e5, 3_000)])
@pytest.mark.parametrize("byzantine", [Link(9_000, 4e3, 60_000), Link(0, 1e9)])
def test_one_link_of_three_does_not_move_the_figures_of_a_quorum(honest: Link, byzantine: Link) -> None:
    assert slowest_needed([byzantine, honest, honest], 2) == honest


def test_a_peer_cannot_turn_one_slow_transfer_of_another_into_a_low_bandwidth() -> None:
    byzantine = Link(0, 130_000, saturated_ms=60_000)
    assert not slowest_needed([Link(), Link(0, 100_000, saturated_ms=300), byzantine], 2).is_low_bandwidth


def test_the_low_bandwidth_of_each_direction_expires_on_its_own_but_not_within_a_height() -> None:
    pair = Pair(1)
    pair.near.send(FrameKind.BLOCKS, bytes(4 * SECOND))
    pair.wait(50)
    pair.mbit_s = 10
    pair.far.send(FrameKind.BLOCKS, bytes(40 * SECOND))
    pair.wait(100)
    transfers_ms = [pair.near.link().expire(age_s * 1000).transfer_ms(SECOND) for age_s in (90, 80, 40, 30)]
    assert transfers_ms == pytest.approx([1_000, 100, 100, 0], rel=0.1)
