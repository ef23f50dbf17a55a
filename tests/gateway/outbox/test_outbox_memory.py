"""The outbox's memory is bounded in bytes, at a start too, and it knows all that it would know without the bound."""

import random
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

from chain.election.content import KIND_SEALED
from gateway.config import BatchConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox.disk import Disk
from gateway.outbox.format import Rejected, Settled, encode_rejected, encode_settled
from gateway.outbox.journal import newer_in_spool, open_journal
from gateway.outbox.replay import replay_folder
from gateway.outbox.segments import Segments
from light.checking.records import Ballot, Location, Refusal, same_ballot
from tests.support.gateway.records import (
    BALLOTS,
    DOMAIN,
    JOURNAL,
    NOTHING,
    SPOOL,
    FragileDisk,
    add_durably,
    ballot_event,
    idle_outbox,
    journal_on,
    make_ballot,
)


def block(height: int) -> Location:
    return Location(height, height.to_bytes(32, "big"), bytes(32))


def sealed(number: int, size: int = 10_000) -> Ballot:
    return make_ballot(number, kind=KIND_SEALED, content=random.Random(number).randbytes(size))


def write(segments: Segments, ballot: Ballot, height: int | None) -> None:
    """Append a ballot that is settled at this height, or stays pending."""
    events = [ballot_event(ballot, 1)]
    if height is not None:
        events.append(encode_settled(Settled(block(height), "accepted", ((segments.next_sequence, 0),))))
    segments.write(events, accepted=1, settled=())


def write_at_random(segments: Segments, chance: random.Random) -> None:
    """Few keys and times, so that records are amended, replaced and rewound, also long after they were settled."""
    unsettled: list[int] = []
    for height in range(chance.randrange(120)):
        if chance.random() < 0.5 or not unsettled:
            unsettled.append(segments.next_sequence)
            ballot = make_ballot(chance.randrange(20), content=chance.randbytes(4))
            segments.write([ballot_event(ballot, chance.randrange(2))], accepted=1, settled=())
            continue
        sequence = unsettled.pop(chance.randrange(len(unsettled)))
        settled = encode_settled(Settled(block(height), "accepted", ((sequence, height),)))
        rejected = encode_rejected(Rejected(sequence, Refusal.unnamed("no")))
        segments.write([settled if chance.random() < 0.8 else rejected], accepted=0, settled=())


@pytest.mark.parametrize("seed", range(40))
def test_a_start_agrees_with_a_full_replay(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.outbox.replay.RECENT_MAX", 2)
    chance = random.Random(seed)
    disk = FragileDisk()
    for folder in (JOURNAL, SPOOL)[: 1 + seed % 2]:
        write_at_random(Segments(folder, DOMAIN, disk=disk, segment_bytes=2_000).load(), chance)
    main, spool = (replay_folder(folder, DOMAIN, disk) for folder in (JOURNAL, SPOOL))
    full = main.records | newer_in_spool(main, spool)
    journal = journal_on(disk)
    histories = main.confirmed_histories() + spool.confirmed_histories()
    for blocks in journal.confirmed_histories():
        assert any(set(blocks) <= set(history) for history in histories)
    entries = journal.recover({BALLOTS.name: BALLOTS})
    assert [entry.key for entry in entries if entry.pending] == [
        key for (_, key), record in full.items() if record.pending
    ]
    for entry in entries:
        record = full[BALLOTS.name, entry.key]
        assert (BALLOTS.encode(entry.record), entry.sequence) == (record.accepted.data, record.accepted.sequence)
        for name in ("location", "index", "refusal", "is_rewound"):
            assert getattr(entry, name) == getattr(record, name)


def test_a_start_watches_the_blocks_of_records_that_it_forgets(monkeypatch: pytest.MonkeyPatch) -> None:
    """Release 1.0.0 went on with another history after a restart. The loss of the first must still be noticed."""
    monkeypatch.setattr("gateway.outbox.replay.RECENT_MAX", 2)
    disk = FragileDisk()
    for heights in ((7, 9, 8), (3, 4, 5)):
        segments = Segments(JOURNAL, DOMAIN, disk=disk).load()
        for height in heights:
            write(segments, make_ballot(height), height)
    journal = journal_on(disk)
    assert [[height for height, _ in blocks] for blocks in journal.confirmed_histories()] == [[9], [4, 5]]
    assert [entry.location for entry in journal.recover({BALLOTS.name: BALLOTS})] == [block(4), block(5)]


def peak_bytes(work: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


class HastyDisk(Disk):
    def sync(self, descriptor: int) -> None:
        """The power does not fail in these tests."""


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size"), [(10_000, 1), (500, 20_000)])
async def test_a_long_journal_is_read_and_copied_in_little_memory(
    count: int, size: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gateway.outbox.replay.RECENT_MAX", 100)
    monkeypatch.setattr("gateway.outbox.replay.RECENT_BYTES_MAX", 100_000)
    monkeypatch.setattr("gateway.outbox.segments.COPY_BYTES_MAX", 50_000)
    segments = Segments(tmp_path / "journal", DOMAIN, disk=HastyDisk(), segment_bytes=100_000).load()
    for number in range(count):
        write(segments, sealed(number, size), number or None)  # the first stays pending
    segments.close()
    journal = open_journal(tmp_path / "journal", tmp_path / "spool", DOMAIN)
    assert peak_bytes(journal.load) < 1_000_000
    first, *_, last = journal.recover({BALLOTS.name: BALLOTS})
    await journal.stop()
    assert (first.record, first.pending, last.record) == (sealed(0, size), True, sealed(count - 1, size))
    copy = Segments(tmp_path / "copy", DOMAIN, disk=HastyDisk()).load()
    assert peak_bytes(lambda: copy.copy_settled(segments, skip=())) < 1_000_000
    copy.close()
    assert len(copy.load().replay.records) == count - 1


async def test_old_large_ballots_take_little_memory_and_are_still_recognised(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.outbox.outbox.WHOLE_BYTES_MAX", 50_000)
    outbox = idle_outbox()
    outbox.register(BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig()))
    await outbox.recover()
    entries = await add_durably(outbox, *map(sealed, range(100)))
    outbox.delivery.settle(entries[1:], block(1))
    await add_durably(outbox, sealed(100))  # this commit also writes the outcomes
    assert entries[0].record == sealed(0), "a pending ballot stays whole"
    assert sum(len(entry.record.content) for entry in entries[1:]) < 60_000
    for number, entry in enumerate(entries):
        ballot = sealed(number)
        assert outbox.find(ballot) is entry
        assert entry.record.tracker(None) == ballot.tracker(None)
        assert same_ballot(entry.record, ballot._replace(record_id=bytes(32)))
        assert not same_ballot(entry.record, ballot._replace(content=ballot.content + b"!"))
    assert not same_ballot(entries[1].record, sealed(1)._replace(content=bytes(entries[1].record.content)))


async def test_the_journal_never_gets_a_shrunk_ballot(monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk fails between a ballot's outcome and the write of that outcome, so the ballot is written again."""
    monkeypatch.setattr("gateway.outbox.outbox.WHOLE_BYTES_MAX", 0)
    disk = FragileDisk()
    outbox = idle_outbox(journal := journal_on(disk))
    outbox.register(BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig()))
    await outbox.recover()
    entry = outbox.add(sealed(1))
    await entry.durable()
    disk.refuse = lambda operation, count, path: path.is_relative_to(JOURNAL)
    outbox.delivery.settle([entry], block(1))
    await outbox.add(sealed(2)).durable()
    await journal.stop()
    assert entry.record != sealed(1)
    spooled = replay_folder(SPOOL, DOMAIN, disk).records.values()
    assert [BALLOTS.decode(record.accepted.data) for record in spooled] == [sealed(1), sealed(2)]
