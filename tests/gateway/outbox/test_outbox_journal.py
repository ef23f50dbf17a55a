"""Tests group commits and the fallback from the journal to the spool. No acknowledged record may ever be lost."""

import asyncio
import contextlib
import random
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gateway.config import BatchConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox import journal as module
from gateway.outbox.entry import Entry, NotDurable
from gateway.outbox.format import encode_accepted
from gateway.outbox.journal import Journal, Storage
from gateway.outbox.segments import Segments
from light.checking.records import Ballot, Location, Refusal
from serving.process.batcher import BatchFailed
from tests.support.gateway.network import until
from tests.support.gateway.records import (
    BALLOTS,
    JOURNAL,
    NOTHING,
    SPOOL,
    FragileDisk,
    PowerLoss,
    ballot_entry,
    idle_outbox,
    journal_on,
    make_ballot,
)

LOCATION = Location(7, b"\x07" * 32, b"\x08" * 32)


def open_on(disk: FragileDisk, sent: list[Entry[Ballot]], segment_bytes: int = 1 << 20) -> Journal:
    journal = journal_on(disk, segment_bytes)
    journal.start(sent.extend, lambda lost: None)
    return journal


def number_of(entry: Entry[Ballot]) -> int:
    return int.from_bytes(entry.record.nullifier, "big")


async def accept(journal: Journal, numbers: Sequence[int]) -> list[Entry[Ballot]]:
    """Submit ballots together; return those that became durable."""
    entries = [ballot_entry(make_ballot(number), number) for number in numbers]
    for entry in entries:
        journal.accept(entry)
    kept = []
    for entry in entries:
        try:
            await entry.durable()
        except NotDurable:
            continue
        kept.append(entry)
    return kept


def recovered(disk: FragileDisk) -> dict[int, Entry[Ballot]]:
    return {number_of(entry): entry for entry in journal_on(disk).recover({BALLOTS.name: BALLOTS})}


async def test_waiting_records_share_one_sync_and_keep_their_order() -> None:
    disk, sent = FragileDisk(), list[Entry[Ballot]]()
    journal = open_on(disk, sent)
    await accept(journal, [0])
    before = disk.count
    kept = await accept(journal, range(1, 500))
    assert disk.count - before == 2, "one write and one sync for the whole group"
    assert len(kept) == 499
    assert [number_of(entry) for entry in sent] == list(range(500))
    await journal.stop()
    assert list(recovered(disk)) == list(range(500))


async def test_new_records_and_outcomes_share_one_sync() -> None:
    disk = FragileDisk()
    journal = open_on(disk, [])
    kept = await accept(journal, range(5))
    for entry in kept[:3]:
        entry.outcome, entry.location, entry.index = "accepted", LOCATION, number_of(entry)
    before = disk.count
    journal.settle(kept[:3])
    await accept(journal, range(5, 10))
    assert disk.count - before == 2, "one write and one sync for both"
    await journal.stop()
    found = recovered(disk)
    assert [number for number, entry in found.items() if entry.pending] == list(range(3, 10))
    assert [found[number].index for number in range(3)] == [0, 1, 2]


async def test_outcomes_that_exceed_a_frame_are_split_into_several(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = FragileDisk()
    journal = open_on(disk, [])
    kept = await accept(journal, range(40))
    for entry in kept[:20]:
        entry.outcome, entry.location, entry.index = "accepted", LOCATION, number_of(entry)
        journal.settle([entry])
    for entry in kept[20:39]:
        entry.refusal = Refusal.unnamed("no " * 30)
        journal.reject(entry)
    with monkeypatch.context() as small:
        small.setattr(module, "GROUP_BYTES_MAX", 200)
        small.setattr("gateway.outbox.format.FRAME_BODY_BYTES_MAX", 400)
        await accept(journal, [40])
        await journal.stop()
    found = recovered(disk)
    assert [number for number, entry in found.items() if entry.pending] == [39, 40]
    assert all(found[number].index == number for number in range(20))
    assert {found[number].refusal for number in range(20, 39)} == {Refusal.unnamed("no " * 30)}


async def test_a_group_is_not_encoded_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    """With a slow disk, one group may hold all pending records. Encoding them all at once would double memory use."""
    encode, write = encode_accepted, Segments.write
    counts, most = {"encoded": 0, "written": 0}, [0]

    def encoded(*fields: Any) -> bytes:
        counts["encoded"] += 1
        most.append(counts["encoded"] - counts["written"])
        return encode(*fields)

    def written(self: Segments, events: Sequence[bytes], *, accepted: int, settled: Sequence[int]) -> None:
        write(self, events, accepted=accepted, settled=settled)
        counts["written"] += accepted

    journal = open_on(FragileDisk(), [])
    monkeypatch.setattr(module, "GROUP_BYTES_MAX", 1)  # so each record gets its own frame
    monkeypatch.setattr(module, "encode_accepted", encoded)
    monkeypatch.setattr(Segments, "write", written)
    assert len(await accept(journal, range(20))) == 20
    assert max(most) == 2
    await journal.stop()


async def test_journal_failure_moves_pending_records_to_the_spool_and_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "RECOVER_INTERVAL_S", 0.01)
    monkeypatch.setattr(module, "RETRY_INTERVAL_S", 0.01)
    failing = False
    disk = FragileDisk(refuse=lambda operation, count, path: failing and path.parts[1] == "journal")
    journal = open_on(disk, [])
    kept = await accept(journal, range(10))
    for entry in kept[:4]:
        entry.outcome, entry.location, entry.index = "accepted", LOCATION, number_of(entry)
    journal.settle(kept[:4])
    failing = True
    kept += await accept(journal, range(10, 15))
    assert journal.storage is Storage.SPOOL
    assert len(kept) == 15
    # Even if the journal's disk is lost, all pending records can be recovered from the spool.
    alone = FragileDisk(files={path: file for path, file in disk.files.items() if path.parent == SPOOL})
    assert {n for n, entry in recovered(alone).items() if entry.pending} == set(range(4, 15))
    failing = False
    await until(lambda: journal.storage is Storage.JOURNAL, "storage is back")
    await accept(journal, [15])
    assert not [path for path in disk.files if path.parent == SPOOL], "the spool is emptied once the journal has it all"
    assert {n for n, entry in recovered(disk).items() if entry.pending} == set(range(4, 16))
    await journal.stop()


async def test_nothing_is_acknowledged_until_a_disk_is_writable_again(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(module, "RETRY_INTERVAL_S", 0.01)
    failing = False
    disk, sent = FragileDisk(refuse=lambda operation, count, path: failing), list[Entry[Ballot]]()
    journal = open_on(disk, sent)
    first = await accept(journal, range(3))
    failing = True
    for number in range(3, 6):
        assert await accept(journal, [number]) == []
    assert journal.storage is Storage.NONE
    assert caplog.text.count("refusing new records") == 1, "logging each refusal would use up more disk space"
    assert len(sent) == 3, "only durable records are sent"
    # If a record becomes final while both disks are down, its outcome is written as soon as one works again.
    first[0].outcome, first[0].location = "accepted", LOCATION
    journal.settle(first[:1])
    failing = False
    await until(lambda: journal.storage is not Storage.NONE, "storage is back")
    assert len(await accept(journal, [6])) == 1
    await journal.stop()
    found = recovered(disk)
    assert found[0].location == LOCATION
    assert {n for n, entry in found.items() if entry.pending} >= {1, 2, 6}


@pytest.mark.slow
@settings(max_examples=120, deadline=None)
@given(
    seed=st.integers(0, 2**32),
    off_at=st.integers(1, 120),
    broken=st.lists(
        st.tuples(st.integers(1, 100), st.integers(1, 12), st.sampled_from(["journal", "spool"])), max_size=3
    ),
)
def test_acknowledged_records_survive_disk_failures_and_power_loss(
    seed: int, off_at: int, broken: list[tuple[int, int, str]]
) -> None:
    chance = random.Random(seed)

    def refuse(operation: str, count: int, path: Path) -> bool:
        return any(begin <= count < begin + length and path.parts[1] == folder for begin, length, folder in broken)

    disk, sent = FragileDisk(refuse=refuse, off_at=off_at), list[Entry[Ballot]]()
    acknowledged: dict[int, Entry[Ballot]] = {}
    settled: set[int] = set()

    async def life() -> None:
        journal = open_on(disk, sent, segment_bytes=600)
        failures: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context["exception"]))
        for begin in range(0, 60, 3):
            journal._retry_at = 0.0  # retry the disks at once, to save time
            try:
                kept = await accept(journal, range(begin, begin + chance.randint(1, 3)))
            except BatchFailed:
                break
            acknowledged.update((number_of(entry), entry) for entry in kept)
            done = [entry for entry in acknowledged.values() if entry.pending and chance.random() < 0.4]
            for entry in done:
                entry.outcome, entry.location = "accepted", LOCATION
                settled.add(number_of(entry))
            if done:
                journal.settle(done)
        await journal._commits.stop()
        assert all(isinstance(failure, PowerLoss) for failure in failures)
        journal._thread.shutdown()

    asyncio.run(life())
    found = recovered(disk.after_power_loss(chance))
    assert set(acknowledged) - settled <= {n for n, entry in found.items() if entry.pending}
    assert set(map(number_of, sent)) - settled <= set(found)


async def test_rewrite_deletes_no_segment_before_its_records_are_copied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """If the power fails partway through a rewrite, the old segments hold the only copy of the remaining records."""
    monkeypatch.setattr(module, "GROUP_BYTES_MAX", 1)  # so each record gets its own group and segment
    for step in range(1, 80):
        disk = FragileDisk()
        journal = open_on(disk, [], segment_bytes=1)
        for number in range(8):
            await accept(journal, [number])
        disk.off_at = disk.count + step
        with contextlib.suppress(PowerLoss):
            journal._rewrite_pending(journal._main)
        found = recovered(disk.after_power_loss(random.Random(step)))
        assert {n for n, entry in found.items() if entry.pending} == set(range(8)), step
        disk.off_at = None
        if step == 79:  # in the last run, the rewrite finishes before the power fails
            await accept(journal, [8])
            assert len(disk.names(JOURNAL)) < 16, "the next write deletes the old copies of rewritten records"
        await journal.stop()


async def test_interrupted_return_from_the_spool_settles_no_other_record(monkeypatch: pytest.MonkeyPatch) -> None:
    """The journal's disk has room for only a part of the pending records. Their numbers in the spool must hold."""
    monkeypatch.setattr(module, "GROUP_BYTES_MAX", 1)  # so each record gets its own frame
    disk = FragileDisk()
    journal = open_on(disk, [])
    kept = await accept(journal, range(3))
    disk.refuse = lambda operation, count, path: path.parts[1] == "journal"
    kept += await accept(journal, range(3, 8))
    assert journal.storage is Storage.SPOOL
    full_at = disk.count + 6  # a new segment takes four operations, and the first record two
    disk.refuse = lambda operation, count, path: path.parts[1] == "journal" and count > full_at
    journal._retry_at = 0.0
    kept[0].outcome, kept[0].location = "accepted", LOCATION
    journal.settle(kept[:1])
    await journal.stop()
    assert {n for n, entry in recovered(disk).items() if entry.pending} == set(range(1, 8))


@pytest.mark.parametrize("first_is_in", ["journal", "spool"])
async def test_record_is_not_hidden_by_an_older_one_with_its_key(
    first_is_in: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first record is final in one folder, and the second is pending in the other. The clock has gone back."""
    failing = "spool" if first_is_in == "journal" else "journal"
    disk = FragileDisk(refuse=lambda operation, count, path: path.parts[1] == failing)
    outbox = idle_outbox(journal := journal_on(disk))
    outbox.register(BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig()))
    await outbox.recover()
    first = outbox.add(make_ballot(1, content=b"\x00"))
    await first.durable()
    outbox.delivery.settle([first], LOCATION)
    await accept(journal, [2])  # also writes the outcome
    failing, journal._retry_at = first_is_in, 0.0
    monkeypatch.setattr("gateway.outbox.outbox.time", SimpleNamespace(time_ns=lambda: 10**9))
    await outbox.add(make_ballot(1, content=b"\x01")).durable()
    await journal.stop()
    found = recovered(disk)[1]
    assert (found.record.content, found.pending) == (b"\x01", True)


@pytest.mark.parametrize("writes_again", [False, True])
async def test_what_a_restart_has_read_survives_a_later_power_loss(writes_again: bool) -> None:
    """The process is killed between a write and its sync. The next one acknowledges a retry of what it has read."""
    disk = FragileDisk()
    journal = open_on(disk, [])
    await accept(journal, [0])
    disk.off_at = disk.count + 2
    with pytest.raises(PowerLoss):  # here, it stands for kill -9: the system's cache keeps the data
        journal._write([ballot_entry(make_ballot(1))], module._Changes())
    disk.off_at = None
    journal._has_started = False  # a killed process writes no seal
    await journal.stop()
    journal = journal_on(disk)
    assert [entry.is_durable for entry in journal.recover({BALLOTS.name: BALLOTS})] == [True, True]
    if writes_again:
        await accept(journal, [2])
    await journal.stop()
    for seed in range(5):
        assert {0, 1} <= set(recovered(disk.after_power_loss(random.Random(seed))))
