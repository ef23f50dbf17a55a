"""Tests how callers wait for records to become final. Each wait must end on time, and must remove its waiter."""

import asyncio

import pytest

from gateway.config import BatchConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox.entry import TICK_S, Entry, wait_until_final
from light.checking.records import Ballot, Location, Refusal
from tests.support.gateway.records import NOTHING, add_durably, ballot_entry, idle_outbox, make_ballot

SLACK_S = 2.0  # tolerance for timers that fire late on a busy machine


def entries_of(count: int) -> list[Entry[Ballot]]:
    return [ballot_entry(make_ballot(n), n) for n in range(count)]


def end(entry: Entry[Ballot]) -> None:
    entry.location = Location(1, bytes(32), bytes(32))
    entry.wake()


@pytest.mark.parametrize("timeout_s", [0.001, TICK_S, 2.5 * TICK_S])
async def test_timed_out_wait_returns_on_time_and_is_removed(timeout_s: float) -> None:
    loop, entries = asyncio.get_running_loop(), entries_of(3)
    end(entries[0])
    began_s = loop.time()
    await asyncio.gather(*(wait_until_final(entries, timeout_s) for _ in range(5)))
    assert timeout_s <= loop.time() - began_s < timeout_s + TICK_S + SLACK_S
    assert all(entry.waiters == [] for entry in entries)


async def test_wait_ends_when_its_last_record_is_done() -> None:
    entries = entries_of(3)
    waiting = asyncio.create_task(wait_until_final(entries, 60))
    for entry in entries:
        await asyncio.sleep(0)
        assert not waiting.done()
        end(entry)
    async with asyncio.timeout(SLACK_S):
        await waiting


async def test_cancelled_waiter_is_removed_and_others_keep_waiting() -> None:
    entries = entries_of(2)
    first, second = (asyncio.create_task(wait_until_final(entries, 60)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.gather(first, return_exceptions=True)
    assert [len(entry.waiters) for entry in entries] == [1, 1]
    for entry in entries:
        end(entry)
    async with asyncio.timeout(SLACK_S):
        await second


async def test_wait_without_timeout_ends_when_the_record_is_done() -> None:
    (entry,) = entries_of(1)
    waiting = asyncio.create_task(wait_until_final([entry], float("inf")))
    await asyncio.sleep(0)
    end(entry)
    async with asyncio.timeout(SLACK_S):
        await waiting


async def test_outbox_keeps_a_bounded_number_of_finished_records_and_their_replacements(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.outbox.outbox.RECENT_MAX", 2)
    outbox = idle_outbox()
    ballots = outbox.register(BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig()))
    await outbox.recover()
    (refused,) = await add_durably(outbox, make_ballot(0))
    outbox.delivery.reject(refused, Refusal.unnamed("no"))
    again, *others = await add_durably(outbox, *map(make_ballot, range(4)))
    assert outbox.add(make_ballot(0, content=b"other")) is again, "a pending record is never replaced"
    outbox.delivery.settle(others, Location(1, bytes(32), bytes(32)))
    assert [outbox.find(make_ballot(n)) for n in range(4)] == [again, None, *others[1:]]
    assert [ballots.by_record_id.get(make_ballot(n).record_id) for n in range(4)] == [again, None, *others[1:]]
    assert outbox.pending_count == ballots.pending_in(1) == 1


def test_each_event_loop_has_deadlines_of_its_own() -> None:
    for _ in range(3):
        asyncio.run(wait_until_final(entries_of(1), 0.001))
