"""Tests the inbox: priority for consensus messages, merging of wake-ups, queue limits, and fairness among peers."""

import asyncio

import pytest

from node.p2p.events import Disconnected, FrameReceived
from node.p2p.kinds import FrameKind
from node.runtime import inbox
from node.runtime.inbox import WOKEN, GossipInbox, Inbox, InboxFull

PEER, OTHER = b"\x01" * 20, b"\x02" * 20


def message(kind: FrameKind, payload: bytes = b"", peer: bytes = PEER) -> FrameReceived:
    return FrameReceived(peer, kind, payload)


async def test_consensus_messages_go_before_wakeups_and_wakeups_before_bulk() -> None:
    queue = Inbox()
    bulk, urgent = message(FrameKind.BLOCKS), message(FrameKind.CONSENSUS)
    queue.put(bulk)
    queue.wake()
    queue.wake()
    queue.put(urgent)
    assert [await queue.get(1) for _ in range(3)] == [urgent, WOKEN, bulk]


async def test_expired_deadline_goes_before_bulk_messages() -> None:
    """A validator must still propose and time out rounds while a peer keeps the low-priority (bulk) queue full."""
    queue = Inbox()
    bulk, urgent = message(FrameKind.TRANSACTION_HASHES), message(FrameKind.STATUS)
    queue.put(bulk)
    queue.put(urgent)
    assert [await queue.get(timeout_s) for timeout_s in (0, 0, 1)] == [urgent, WOKEN, bulk]


async def test_statement_overtakes_other_peers_messages_but_not_its_senders() -> None:
    queue = Inbox()
    first, second, status = (
        message(FrameKind.CONSENSUS),
        message(FrameKind.CONSENSUS, peer=OTHER),
        message(FrameKind.STATUS),
    )
    for event in (status, first, second):
        queue.put(event)
    assert queue.take_statement() == second
    assert queue.take_statement() is None
    assert [await queue.get(1) for _ in range(2)] == [status, first]


async def test_timeout_returns_woken() -> None:
    assert await Inbox().get(0.001) is WOKEN


async def test_both_queues_are_bounded_but_connection_events_always_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inbox, "URGENT_MAX", 2)
    monkeypatch.setattr(inbox, "BULK_MAX", 1)
    queue = Inbox()
    queue.put(message(FrameKind.BLOCKS))
    with pytest.raises(InboxFull):
        queue.put(message(FrameKind.GET_BLOCKS))
    queue.put(message(FrameKind.CONSENSUS))
    queue.put(message(FrameKind.STATUS))
    with pytest.raises(InboxFull):
        queue.put(message(FrameKind.CONSENSUS))
    gone = Disconnected(PEER, "bye")
    queue.put(gone)
    assert [(await queue.get(1)) for _ in range(4)][2] == gone


async def test_flooding_peer_delays_only_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inbox, "URGENT_MAX", 3)
    queue = Inbox()
    flood = [message(FrameKind.CONSENSUS, bytes((number,))) for number in range(3)]
    for each in flood:
        queue.put(each)
    with pytest.raises(InboxFull):
        queue.put(message(FrameKind.CONSENSUS))
    other: list[FrameReceived | Disconnected] = [message(FrameKind.CONSENSUS, b"a", OTHER), Disconnected(OTHER, "bye")]
    for event in other:
        queue.put(event)
    assert [await queue.get(1) for _ in range(5)] == [flood[0], other[0], flood[1], other[1], flood[2]]
    queue.put(flood[0])


@pytest.mark.parametrize("kind", [FrameKind.CONSENSUS, FrameKind.BLOCKS])
async def test_bytes_are_bounded_and_one_message_always_fits(monkeypatch: pytest.MonkeyPatch, kind: FrameKind) -> None:
    monkeypatch.setattr(inbox, "LANE_BYTES_MAX", 10)
    queue = Inbox()
    for _ in range(3):
        queue.put(message(kind, bytes(11)))
        with pytest.raises(InboxFull):
            queue.put(message(kind, bytes(1)))
        await queue.get(1)
        queue.put(message(kind, bytes(4)))
        queue.put(message(kind, bytes(6)))
        with pytest.raises(InboxFull):
            queue.put(message(kind, bytes(1)))
        await queue.get(1)
        queue.put(message(kind, bytes(4)))
        for _ in range(2):
            await queue.get(1)


@pytest.mark.parametrize(("after_s", "turns_expected"), [(0.0, 3), (3600.0, 0)])
async def test_busy_inbox_yields_to_the_event_loop_at_intervals(
    monkeypatch: pytest.MonkeyPatch, after_s: float, turns_expected: int
) -> None:
    """The inbox yields to other tasks at intervals. If it never yielded, a backlog of large messages would block all
    socket reads. If it yielded before every small message, busy readers could delay a round."""
    monkeypatch.setattr(inbox, "YIELD_EVERY_S", after_s)
    queue = Inbox()
    assert await queue.get(0) is WOKEN  # starts the YIELD_EVERY_S interval
    for _ in range(4):
        queue.put(message(FrameKind.BLOCKS))
    turns = 0

    async def somebody_else() -> None:
        nonlocal turns
        while turns < 4:
            turns += 1
            await asyncio.sleep(0)

    task = asyncio.create_task(somebody_else())
    for _ in range(4):
        await queue.get(None)
    assert turns >= turns_expected if turns_expected else turns == 0
    await task


def test_an_announcement_waits_only_for_the_transactions_of_its_own_peer() -> None:
    queue = GossipInbox()
    transactions, announcement = message(FrameKind.TRANSACTIONS), message(FrameKind.TRANSACTION_HASHES)
    others = [message(FrameKind.TRANSACTION_HASHES, peer=OTHER), message(FrameKind.CONSENSUS)]
    events = [transactions, announcement, *others]
    queue.put(transactions)
    assert list(filter(queue.accepts, events)) == [transactions, announcement]
    queue.take()
    assert list(filter(queue.accepts, events)) == [transactions]


def test_many_peers_share_a_lane_and_small_messages_still_fit() -> None:
    queue = Inbox()
    large = bytes(inbox.LANE_BYTES_MAX // 4)
    peers = [bytes([number]) * 20 for number in range(10, 20)]
    for peer in peers:
        queue.put(message(FrameKind.CONSENSUS, large, peer))
    for _ in range(100):
        queue.put(message(FrameKind.CONSENSUS, bytes(200)))
    with pytest.raises(InboxFull):
        queue.put(message(FrameKind.CONSENSUS, large, peers[0]))
