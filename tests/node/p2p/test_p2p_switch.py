"""Partitions and delays on real connections: a cut is silence, and a delay keeps the order."""

import asyncio
import time
from dataclasses import replace

import pytest

from node.p2p.kinds import FrameKind
from node.p2p.policy import NetworkPolicy
from node.p2p.switch import SwitchedConnection
from serving.experiments.link_faults import READ_EVERY_MS, LinkFault, delay_ms, encode_faults, mbit_s
from tests.support.node.peers import NEVER_MS, QUICK, WITH_TIMEOUTS, Node, PeerGroup, SessionClock, key_of, until

CUT = LinkFault("partition", ("1",))
PATIENT = replace(QUICK, session=replace(QUICK.session, ping_after_ms=NEVER_MS))


async def put(group: PeerGroup, *faults: LinkFault) -> None:
    group.faults_file = group.folder / "links.json"
    group.faults_file.write_text(encode_faults(faults, {"1": "0x" + key_of(1).address.hex()}))
    await asyncio.sleep(2 * READ_EVERY_MS / 1000)  # the promised time, after which the file is in force


async def pair(group: PeerGroup, *faults: LinkFault, policy: NetworkPolicy = PATIENT) -> tuple[Node, Node]:
    await put(group, *faults)
    one = await group.start(1, policy=policy)
    two = await group.start(2, policy=policy, knows=[(one.address, one.network.endpoint)])
    await until(lambda: CUT in faults or (one.connected_to() and two.connected_to()))
    return one, two


def held(node: Node) -> list[object]:
    connections = [one for one in node.network._connections if isinstance(one, SwitchedConnection)]
    return [arrival for one in connections for _, arrival in one._line.held]


def test_any_partition_cuts_and_delays_add_up() -> None:
    faults = [LinkFault("delay", tuple("abcde"), 5), LinkFault("delay", ("a",), 20)]
    faults += [LinkFault("partition", ("a", "b")), LinkFault("partition", ("e",))]
    assert [delay_ms(faults, *link) for link in ("ab", "ba", "cd", "ac", "ca", "de")] == [25, 25, 5, None, None, None]


async def test_a_cut_holds_back_messages_and_the_close_until_it_heals(peer_group: PeerGroup) -> None:
    one, two = await pair(peer_group)
    await put(peer_group, CUT)
    one.network.broadcast(FrameKind.CONSENSUS, b"late")
    await until(lambda: any(b"late" in each for each in held(two) if isinstance(each, bytes)))
    await peer_group.stop(one)
    await until(lambda: two.lost() or not isinstance(held(two)[-1], bytes))
    assert (two.received(), two.lost()) == ([], [])
    assert two.network.send(one.address, FrameKind.CONSENSUS, b"into the void")
    await put(peer_group)
    await until(two.lost)
    assert two.received() == [(FrameKind.CONSENSUS, b"late")]
    assert not two.network._connections


async def test_a_link_that_is_dialled_during_a_cut_opens_only_after_it(peer_group: PeerGroup) -> None:
    one, two = await pair(peer_group, CUT)
    await until(lambda: held(one) and held(two))
    assert one.events == two.events == []
    await put(peer_group)
    await until(lambda: one.connected_to() and two.connected_to())


@pytest.mark.slow
async def test_both_sides_of_a_long_cut_time_out_and_meet_again(
    peer_group: PeerGroup, session_clock: SessionClock
) -> None:
    one, two = await pair(peer_group, policy=WITH_TIMEOUTS)
    await put(peer_group, CUT)
    session_clock.advance(2 * WITH_TIMEOUTS.session.idle_timeout_ms)
    await until(lambda: not one.connected_to() and not two.connected_to() and one.lost() and two.lost())
    assert all(node.lost()[-1].startswith("silent for") for node in (one, two))
    await put(peer_group)
    await until(lambda: all(node.connected_to() and len(node.network._connections) == 1 for node in (one, two)))


def test_the_lowest_throttle_of_either_end_holds() -> None:
    faults = [LinkFault("throttle", ("a", "b"), mbit_s=5), LinkFault("throttle", ("a",), mbit_s=2)]
    assert [mbit_s(faults, *link) for link in ("ab", "ca", "cb", "cd")] == [2, 2, 5, float("inf")]


async def test_a_throttle_lets_a_frame_trickle_until_it_ends(peer_group: PeerGroup) -> None:
    one, two = await pair(peer_group, LinkFault("throttle", ("1",), mbit_s=0.1))
    sent, began_s = (FrameKind.CONSENSUS, bytes(range(250)) * 8_000), time.monotonic()  # would take 160 s
    two.network.broadcast(*sent)
    await until(lambda: max(each.bytes_received for each in one.network._connections) > 3_500)
    assert time.monotonic() - began_s > 0.2
    assert not one.received()
    await put(peer_group)
    await until(lambda: one.received() == [sent])


async def test_a_delay_delivers_everything_late_and_in_order(peer_group: PeerGroup) -> None:
    one, two = await pair(peer_group, LinkFault("delay", ("1",), 60))
    sent, began_s = [(FrameKind.BLOCKS, bytes([number]) * 20_000) for number in range(20)], time.monotonic()
    for kind, payload in sent:
        two.network.broadcast(kind, payload)
    await until(one.received)
    assert time.monotonic() - began_s > 0.059
    await until(lambda: one.received() == sent)
