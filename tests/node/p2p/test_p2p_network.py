"""Networks over real sockets: sessions, messages, and the effects of peers that misbehave or die."""

import asyncio
import contextlib
import errno
import gc
import logging
import socket
import time
import tracemalloc
from dataclasses import replace

import pytest

from chain.errors import PeerError
from node.p2p import tls
from node.p2p.dialplan import DialPolicy
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerEvent
from node.p2p.framing import encode_frame
from node.p2p.kinds import BLOCK_BYTES_MAX_DEFAULT, FrameKind
from node.p2p.network import PeerNetwork
from node.p2p.policy import NetworkPolicy
from node.p2p.session import LocalError
from serving.process.tasks import supervise
from tests.support.harness.failures import fail_once
from tests.support.node.peers import (
    DEADLINE_S,
    DOMAIN,
    QUICK,
    WITH_TIMEOUTS,
    HandMadePeer,
    Node,
    PeerGroup,
    SessionClock,
    client_context,
    hello_frame,
    key_of,
    until,
)


async def pair(peer_group: PeerGroup, policy: NetworkPolicy = QUICK) -> tuple[Node, Node]:
    first = await peer_group.start(1, policy=policy)
    second = await peer_group.start(2, policy=policy, knows=[(first.address, first.network.endpoint)])
    await until(lambda: first.connected_to() and second.connected_to())
    return first, second


async def hand_made(peer_group: PeerGroup, node: Node) -> HandMadePeer:
    peer = HandMadePeer(node.port, client_context(7))
    await asyncio.to_thread(peer.begin, hello_frame())
    await until(lambda: node.connected_to() == {key_of(7).address})
    return peer


async def test_messages_go_both_ways_in_order(peer_group: PeerGroup) -> None:
    first, second = await pair(peer_group)
    sent = [(FrameKind.STATUS, number.to_bytes(2, "big")) for number in range(2000)]
    for kind, payload in sent:
        assert first.network.send(second.address, kind, payload)
        second.network.broadcast(kind, payload)
    await until(lambda: len(second.received()) == 2000 and len(first.received()) == 2000)
    assert second.received() == sent
    assert first.received() == sent


async def test_the_largest_message_arrives_whole(peer_group: PeerGroup) -> None:
    first, second = await pair(peer_group)
    payload = bytes(range(256)) * (BLOCK_BYTES_MAX_DEFAULT // 256) + b"end"
    assert first.network.send(second.address, FrameKind.CONSENSUS, payload)
    await until(lambda: second.received())
    assert second.received() == [(FrameKind.CONSENSUS, payload)]


async def test_peer_info_describes_the_session(peer_group: PeerGroup) -> None:
    first, second = await pair(peer_group)
    event = first.events[0]
    assert isinstance(event, Connected)
    assert event.peer == second.address
    info = first.network.peers()[0]
    assert (info.address, info.name, info.endpoint) == (second.address, "validator-2", second.network.endpoint)
    assert (info.direction, info.head_height) == ("in", 200)
    assert second.network.peers()[0].direction == "out"
    await until(lambda: first.network.peers()[0].round_trip_ms is not None)


async def test_invalid_outgoing_message_raises_local_error_and_keeps_the_session(peer_group: PeerGroup) -> None:
    first, second = await pair(peer_group)
    with pytest.raises(LocalError, match="STATUS"):
        first.network.send(second.address, FrameKind.STATUS, bytes(64 * 1024 + 1))
    with pytest.raises(LocalError, match="HELLO"):
        first.network.broadcast(FrameKind.HELLO, b"")
    assert not first.network.send(key_of(5).address, FrameKind.STATUS, b"to nobody")
    assert first.connected_to() == {second.address}


async def test_bulk_does_not_delay_consensus(peer_group: PeerGroup) -> None:
    """A vote that is queued after 32 MiB of blocks arrives before most of them."""
    first, second = await pair(peer_group)
    for _ in range(32):
        assert first.network.send(second.address, FrameKind.BLOCKS, bytes(1024 * 1024))
    assert first.network.send(second.address, FrameKind.CONSENSUS, b"vote")
    await until(lambda: len(second.received()) == 33)
    assert [kind for kind, _ in second.received()].index(FrameKind.CONSENSUS) <= 2


async def hub_of_three(peer_group: PeerGroup) -> tuple[Node, list[bytes]]:
    """A node whose lanes take 1 MB, and the addresses of its three peers."""
    policy = replace(QUICK, session=replace(QUICK.session, lane_bytes_max=1_000_000))
    hub = await peer_group.start(1, policy=policy)
    knows = [(hub.address, hub.network.endpoint)]
    peers = [await peer_group.start(number, policy=policy, knows=knows) for number in (2, 3, 4)]
    await until(lambda: len(hub.connected_to()) == 3)
    return hub, [peer.address for peer in peers]


async def test_observers_share_one_limit_and_the_longest_queue_loses(peer_group: PeerGroup) -> None:
    hub, (validator, greedy, modest) = await hub_of_three(peer_group)
    peer_group.validators.add(validator)
    for peer, size in ((validator, 900_000), (greedy, 800_000), (modest, 300_000)):
        assert hub.network.send(peer, FrameKind.BLOCKS, bytes(size))
    assert {peer.address for peer in hub.network.peers()} == {validator, modest}


async def test_among_equal_queues_the_oldest_sessions_go_on(peer_group: PeerGroup) -> None:
    hub, _ = await hub_of_three(peer_group)
    by_age = [event.peer for event in hub.events if isinstance(event, Connected)]
    for peer in by_age:
        hub.network.send(peer, FrameKind.BLOCKS, bytes(400_000))
    assert {peer.address for peer in hub.network.peers()} == set(by_age[:2])


async def test_peers_share_one_copy_of_a_proposal(peer_group: PeerGroup) -> None:
    hub, peers = await hub_of_three(peer_group)
    proposal = bytes(500_000)
    tracemalloc.start()
    try:
        assert all(hub.network.send(peer, FrameKind.CONSENSUS, proposal) for peer in peers)
        assert tracemalloc.get_traced_memory()[0] < 2 * len(proposal)
    finally:
        tracemalloc.stop()
    await until(lambda: all(node.received() == [(FrameKind.CONSENSUS, proposal)] for node in peer_group.nodes[1:]))


async def test_a_handler_that_refuses_a_message_drops_the_peer(peer_group: PeerGroup) -> None:
    def refuse(event: PeerEvent) -> None:
        if isinstance(event, FrameReceived):
            raise PeerError("nonsense from a peer")

    first = await peer_group.start(1, on_event=refuse)
    peer = await hand_made(peer_group, first)
    await asyncio.to_thread(peer.send, encode_frame(FrameKind.STATUS, b"1") + encode_frame(FrameKind.STATUS, b"2"))
    await until(first.lost)
    assert first.lost() == ["nonsense from a peer"]
    assert first.received() == [(FrameKind.STATUS, b"1")]
    peer.close()


async def test_data_after_the_session_ends_is_ignored(peer_group: PeerGroup) -> None:
    """asyncio and uvloop may both deliver buffered TLS data after a session has ended. That data is ignored."""
    first, second = await pair(peer_group)
    connection = first.network._peers[second.address]
    first.network.drop(second.address, "enough")
    connection.data_received(encode_frame(FrameKind.STATUS, b"too late"))
    await until(first.lost)
    assert first.received() == []


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\xff\xff\xff\xff" + bytes((FrameKind.CONSENSUS,)), "at most"),
        (encode_frame(FrameKind.PING, b"")[:4] + b"\x63", "unknown kind 99"),
        (hello_frame(), "HELLO came"),
    ],
)
async def test_malformed_frames_end_the_session(peer_group: PeerGroup, data: bytes, reason: str) -> None:
    first = await peer_group.start(1)
    peer = await hand_made(peer_group, first)
    await asyncio.to_thread(peer.send, data)
    await until(first.lost)
    assert reason in first.lost()[0]
    assert first.received() == []
    peer.close()


async def test_frozen_peer_is_dropped_after_the_idle_timeout(
    peer_group: PeerGroup, session_clock: SessionClock
) -> None:
    """The peer acts like a process frozen by SIGSTOP: its socket stays open, but it neither reads nor answers."""
    first = await peer_group.start(1, policy=WITH_TIMEOUTS)
    peer = await hand_made(peer_group, first)
    session_clock.advance(WITH_TIMEOUTS.session.idle_timeout_ms)
    assert first.connected_to() == {key_of(7).address}
    session_clock.now_ms += 1  # the network's own tick must notice this
    await until(first.lost)
    assert "silent" in first.lost()[0]
    assert first.network.peers() == []
    peer.close()


async def test_a_quiet_peer_that_answers_is_kept(peer_group: PeerGroup, session_clock: SessionClock) -> None:
    first, second = await pair(peer_group, WITH_TIMEOUTS)
    connections = first.network._peers[second.address], second.network._peers[first.address]
    while session_clock.now_ms < 2 * WITH_TIMEOUTS.session.frame_ms_max:  # the longest of the limits
        session_clock.advance(WITH_TIMEOUTS.session.ping_after_ms)
        await until(lambda: not any(connection.is_silent() for connection in connections))
    assert first.lost() == []
    assert second.lost() == []


async def test_a_peer_that_never_says_hello_is_dropped(peer_group: PeerGroup) -> None:
    first = await peer_group.start(1, policy=replace(QUICK, session=replace(QUICK.session, hello_ms_max=100)))
    peer = HandMadePeer(first.port, client_context(7))
    await asyncio.to_thread(peer.begin, hello_frame()[:9])
    await asyncio.to_thread(peer.read_to_end)  # ends, since the server closes the connection
    assert first.events == []
    peer.close()


async def test_a_peer_that_reads_nothing_is_dropped(peer_group: PeerGroup, session_clock: SessionClock) -> None:
    """The peer keeps sending messages but never reads. Once its send queue is full, bulk messages are refused."""
    limits = replace(WITH_TIMEOUTS.session, lane_bytes_max=8 << 20, bytes_per_s_min=1 << 20)
    first = await peer_group.start(1, policy=replace(QUICK, session=limits))
    peer = await hand_made(peer_group, first)
    accepted = [first.network.send(key_of(7).address, FrameKind.BLOCKS, bytes(1024 * 1024)) for _ in range(20)]
    assert accepted[:4] == [True] * 4
    assert accepted[-1] is False
    connection = first.network._peers[key_of(7).address]
    while first.connected_to() and session_clock.now_ms < 2 * limits.frame_ms_max:
        await asyncio.to_thread(peer.send, encode_frame(FrameKind.STATUS, b"here I am"))
        await until(lambda: not connection.is_silent())
        session_clock.advance(limits.ping_after_ms)
    await until(first.lost)
    assert "a ping behind" in first.lost()[0]
    peer.close()


async def test_a_peer_that_does_not_keep_up_with_consensus_is_dropped(peer_group: PeerGroup) -> None:
    first = await peer_group.start(1, policy=replace(QUICK, session=replace(QUICK.session, lane_bytes_max=4 * 1024)))
    peer = await hand_made(peer_group, first)
    sent = [first.network.send(key_of(7).address, FrameKind.CONSENSUS, bytes(1024)) for _ in range(6)]
    assert sent[:3] == [True] * 3
    assert not all(sent)
    assert first.network.peers() == []
    assert first.lost() == []  # the Disconnected event is delivered later, never from inside `send`
    await until(first.lost)
    assert "send queue is full" in first.lost()[0]
    peer.close()


@pytest.mark.slow
async def test_a_peer_that_talks_too_fast_is_slowed_down_and_not_dropped(peer_group: PeerGroup) -> None:
    slow = replace(QUICK, session=replace(QUICK.session, frames_per_s_max=1000))
    first = await peer_group.start(1, policy=slow)
    peer = await hand_made(peer_group, first)
    began = time.monotonic()
    await asyncio.to_thread(peer.send, encode_frame(FrameKind.STATUS, b"!") * 2500)
    await until(lambda: len(first.received()) == 2500)  # or one read might also take the next frame
    await asyncio.to_thread(peer.send, encode_frame(FrameKind.STATUS, b"?"))
    await until(lambda: (FrameKind.STATUS, b"?") in first.received())
    assert time.monotonic() - began > 1
    assert first.lost() == []
    peer.close()


async def test_reconnects_after_a_restart(peer_group: PeerGroup) -> None:
    first, second = await pair(peer_group)
    port = second.port
    await peer_group.stop(second)
    await until(lambda: not first.connected_to())
    again = await peer_group.start(2, port=port, remembers=False)  # it knows no endpoints, so the first node dials
    await until(lambda: first.connected_to() == {again.address})
    assert [type(event) for event in first.events] == [Connected, Disconnected, Connected]
    assert first.network.send(again.address, FrameKind.STATUS, b"welcome back")
    await until(lambda: again.received() == [(FrameKind.STATUS, b"welcome back")])


async def test_a_restarted_peer_replaces_its_old_connection(peer_group: PeerGroup) -> None:
    """The old connection has missed a ping but has not timed out yet. The new connection replaces it anyway."""
    first = await peer_group.start(1)
    old = await hand_made(peer_group, first)
    await until(lambda: all(connection.is_silent() for connection in first.network._connections))
    new = HandMadePeer(first.port, client_context(7))
    await asyncio.to_thread(new.begin, hello_frame() + encode_frame(FrameKind.STATUS, b"new"))
    await until(lambda: first.received() == [(FrameKind.STATUS, b"new")])
    assert [type(event) for event in first.events] == [Connected, Disconnected, Connected, FrameReceived]
    assert len(first.network.peers()) == 1
    await asyncio.to_thread(old.read_to_end)
    old.close()
    new.close()


@pytest.mark.usefixtures("session_clock")  # so the first process never seems to have missed a ping
async def test_second_process_with_the_same_key_is_refused_until_the_first_ends(peer_group: PeerGroup) -> None:
    """Two processes use the same node key. The second process is refused and reported, no matter which side dialled.

    Once the first process has ended, the second process can connect.
    """
    low, high = sorted((1, 2), key=lambda number: key_of(number).address)
    patient = replace(QUICK, dial=DialPolicy(first_ms=60_000, cap_ms=60_000))
    before = await peer_group.start(high, policy=patient, remembers=False)
    first = await peer_group.start(low, knows=[(before.address, before.network.endpoint)])
    await until(lambda: first.connected_to() and before.connected_to())
    assert first.network.peers()[0].direction == "out"
    after = await peer_group.start(high, knows=[(first.address, first.network.endpoint)])
    await until(lambda: first.network.twins() == [before.address])
    assert before.connected_to() == {first.address}
    assert first.lost() == []
    await peer_group.stop(before)
    await until(lambda: first.lost() and first.connected_to() == {after.address} and after.connected_to())
    assert [info.direction for info in first.network.peers()] == ["in"]


@pytest.mark.slow
@pytest.mark.parametrize("_time", range(3))
async def test_simultaneous_dials_leave_one_working_connection(peer_group: PeerGroup, _time: int) -> None:
    """Whichever connection wins, both sides keep the same one, and it works."""
    first, second = await pair(peer_group)
    ports = first.port, second.port
    await peer_group.stop(first)
    await peer_group.stop(second)
    first, second = await asyncio.gather(peer_group.start(1, port=ports[0]), peer_group.start(2, port=ports[1]))
    await until(lambda: first.connected_to() and second.connected_to())
    opened = [0, 0]
    while opened != [first.sessions_opened(), second.sessions_opened()]:
        opened = [first.sessions_opened(), second.sessions_opened()]
        await asyncio.sleep(0.3)  # longer than any back-off
        await until(
            lambda: all(node.connected_to() and len(node.network._connections) == 1 for node in (first, second))
        )
    assert {first.network.peers()[0].direction, second.network.peers()[0].direction} == {"in", "out"}
    assert max(opened) <= 2
    assert first.network.send(second.address, FrameKind.STATUS, b"one")
    assert second.network.send(first.address, FrameKind.STATUS, b"two")
    await until(
        lambda: first.received() == [(FrameKind.STATUS, b"two")] and second.received() == [(FrameKind.STATUS, b"one")]
    )


async def test_certificate_renewal_keeps_existing_sessions(
    peer_group: PeerGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = await pair(peer_group)
    before = first.network._current_credentials()
    real_time = time.time
    monkeypatch.setattr("node.p2p.network.time.time", lambda: real_time() + tls.LEAF_LIFE_S * 0.75)
    after = first.network._current_credentials()
    monkeypatch.undo()
    assert after.server is not before.server
    third = await peer_group.start(3, knows=[(first.address, first.network.endpoint)])
    await until(lambda: first.connected_to() == {second.address, third.address})
    assert first.lost() == []


async def test_certificate_is_reissued_after_the_clock_is_set_back(
    peer_group: PeerGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node issues a certificate while its clock is ahead. Peers would refuse that certificate as not yet valid.

    Once the clock is corrected, the node issues a new certificate.
    """
    first = await peer_group.start(1)
    real_time = time.time
    monkeypatch.setattr("node.p2p.network.time.time", lambda: real_time() + 30 * 3600)
    ahead = await peer_group.start(2)
    wrong = ahead.network._current_credentials()
    monkeypatch.undo()
    assert ahead.network._current_credentials() is not wrong
    third = await peer_group.start(
        3, knows=[(ahead.address, ahead.network.endpoint), (first.address, first.network.endpoint)]
    )
    await until(lambda: third.connected_to() == {first.address, ahead.address})


async def test_non_members_cannot_use_up_the_handshakes_permanently(peer_group: PeerGroup) -> None:
    """Connections that never start a handshake are refused or time out, so members can still connect later."""
    first = await peer_group.start(1, policy=replace(QUICK, handshakes_max=3, handshake_ms_max=300))
    idle = [await asyncio.open_connection("127.0.0.1", first.port) for _ in range(6)]
    for reader, writer in idle:
        assert await asyncio.wait_for(reader.read(), DEADLINE_S) == b""
        writer.close()
    first.network._listener._policy = replace(QUICK, handshakes_max=3)  # the member's handshake may take longer
    second = await peer_group.start(2, knows=[(first.address, first.network.endpoint)])
    await until(lambda: first.connected_to() == {second.address})


@pytest.mark.parametrize(
    ("error", "warnings"),
    [(BlockingIOError(), 0), (InterruptedError(), 0), (OSError(errno.EMFILE, "Too many open files"), 1)],
)
async def test_the_listener_accepts_again_after_a_failure(
    peer_group: PeerGroup,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    error: OSError,
    warnings: int,
) -> None:
    fail_once(monkeypatch, "socket.socket.accept", error)
    await pair(peer_group)
    logged = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    assert logged == [f"refused 1 connection(s); latest reason: cannot accept a connection: {error}"] * warnings


async def test_a_bug_in_one_handshake_does_not_end_the_node(
    peer_group: PeerGroup, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def connect_with_a_bug(_factory: object, accepted: socket.socket, **_: object) -> None:
        monkeypatch.undo()
        accepted.close()
        raise RuntimeError("a bug")

    monkeypatch.setattr(asyncio.get_running_loop(), "connect_accepted_socket", connect_with_a_bug)
    await supervise(pair(peer_group))
    assert "internal error while accepting a connection" in caplog.messages


async def test_one_member_cannot_hold_many_connections_without_a_hello(peer_group: PeerGroup) -> None:
    first = await peer_group.start(1)
    context = client_context(7)
    waiting = []
    for _ in range(first.network.policy.unopened_per_peer_max):
        peer = HandMadePeer(first.port, context)
        await asyncio.to_thread(peer.begin, b"")
        assert (await asyncio.to_thread(peer.read))[4] == FrameKind.HELLO
        waiting.append(peer)
    refused = HandMadePeer(first.port, context)
    await asyncio.to_thread(refused.begin, b"")
    assert await asyncio.to_thread(refused.read_to_end) == b""
    await asyncio.to_thread(waiting[0].send, hello_frame())  # the connections that wait are not affected
    await until(lambda: first.connected_to() == {key_of(7).address})
    for peer in [*waiting, refused]:
        peer.close()


async def test_stop_leaves_no_task_socket_or_event(peer_group: PeerGroup, caplog: pytest.LogCaptureFixture) -> None:
    """No task, socket or event is left after `stop`."""
    caplog.set_level(logging.WARNING)
    first, second = await pair(peer_group)
    told, port = list(second.events), first.port
    await peer_group.stop(second)
    assert second.events == told
    await peer_group.stop(first)
    others = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
    assert [task for task in others if "node/p2p" in str(task.get_coro())] == []
    gc.collect()  # an unclosed socket would cause a warning here, and warnings fail the test
    assert not caplog.records
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection("127.0.0.1", port)


async def test_stop_closes_a_connection_that_is_being_accepted(peer_group: PeerGroup) -> None:
    """The network stops while it accepts a connection. A socket left open would cause a warning, and fail the test."""
    for turns in range(12):
        node = await peer_group.start(1)
        with socket.create_connection(("127.0.0.1", node.port)) as outsider:
            for _ in range(turns):
                await asyncio.sleep(0)
            await peer_group.stop(node)
            outsider.settimeout(DEADLINE_S)
            with contextlib.suppress(ConnectionResetError):
                assert await asyncio.to_thread(outsider.recv, 1) == b""
    gc.collect()


async def test_pending_handshakes_do_not_delay_stop(peer_group: PeerGroup) -> None:
    """Neither a silent caller nor an endpoint that never answers delays `stop`."""
    with socket.create_server(("127.0.0.1", 0)) as mute:
        endpoint = f"127.0.0.1:{mute.getsockname()[1]}"
        first = await peer_group.start(1, knows=[(key_of(2).address, endpoint)])
        _reader, writer = await asyncio.open_connection("127.0.0.1", first.port)
        mute.setblocking(False)
        accepted, _ = await asyncio.get_running_loop().sock_accept(mute)  # the dialler now waits for TLS
        async with asyncio.timeout(DEADLINE_S):  # the handshakes never time out
            await peer_group.stop(first)
        accepted.close()
        writer.close()
    gc.collect()


async def test_a_used_port_is_an_error_at_start(peer_group: PeerGroup) -> None:
    first = await peer_group.start(1)
    with pytest.raises(OSError, match="in use"):
        await peer_group.start(2, port=first.port)


def test_a_wildcard_needs_an_advertised_address() -> None:

    with pytest.raises(ValueError, match=r"p2p\.advertise"):
        PeerNetwork(
            key=key_of(1),
            domain=DOMAIN,
            bind=("0.0.0.0", 0),
            advertise="",
            name="",
            is_member=lambda _: True,
            on_event=lambda _: None,
            head_height=lambda: 0,
        )
