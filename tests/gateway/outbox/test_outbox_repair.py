"""Damage to a journal is never taken for a torn write, and a repair keeps all that is intact, and invents nothing."""

import asyncio
import os
import shutil
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path

import pytest

from chain.contracts.elections.roll import pack_entries
from gateway.elections.calls import CallKind
from gateway.outbox.disk import Disk
from gateway.outbox.format import (
    FRAME_OVERHEAD_BYTES,
    SEAL,
    START_FRAME_BYTES,
    Accepted,
    JournalDamaged,
    Rejected,
    Settled,
    encode_accepted,
    encode_rejected,
    encode_settled,
    scan,
)
from gateway.outbox.journal import SEAL_AFTER_S, open_journal
from gateway.outbox.marks import END, LOSS, LossFile
from gateway.outbox.repair import repair_folder
from gateway.outbox.replay import replay_folder, segment_name
from gateway.outbox.segments import Segments
from light.checking.records import Location, Refusal, election_call
from psephos.cli import main
from tests.support.gateway.records import (
    BALLOTS,
    DOMAIN,
    JOURNAL,
    FragileDisk,
    ballot_entry,
    ballot_event,
    journal_on,
    make_ballot,
)
from tests.support.harness.fake_time import run_on_fake_time

SEAL_BYTES = FRAME_OVERHEAD_BYTES + len(SEAL)
ALL = set(range(9))


@pytest.fixture(autouse=True)
def _without_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(os, "fdatasync", lambda _: None, raising=False)


def write_journal(folder: Path) -> None:
    """Three runs of a gateway. Each frame has one ballot, and settles the one before the last, with its number."""
    for run in range(3):
        segments = Segments(folder, DOMAIN, disk=Disk()).load()
        for number in range(3 * run, 3 * run + 3):
            settled = [number - 2] if number >= 2 else []
            ends = [encode_settled(Settled(Location(1, bytes(32), bytes(32)), "accepted", ((n, n),))) for n in settled]
            segments.write([ballot_event(make_ballot(number), 1), *ends], accepted=1, settled=settled)
        segments.seal()
        segments.close()


def kept(folder: Path) -> set[int]:
    """The numbers of the ballots in a journal. An outcome must belong to its own ballot."""
    numbers = set()
    for record in replay_folder(folder, DOMAIN, Disk()).records.values():
        number = int.from_bytes(BALLOTS.decode(record.accepted.data).nullifier, "big")
        assert record.pending or record.index == number
        numbers.add(number)
    return numbers


def pending(folder: Path) -> set[int]:
    records = replay_folder(folder, DOMAIN, Disk()).records.values()
    return {int.from_bytes(BALLOTS.decode(one.accepted.data).nullifier, "big") for one in records if one.pending}


def repair(folder: Path) -> bool:
    def mark_loss(_: Collection[Accepted]) -> None:
        LossFile(folder, Disk()).add("repair", ())

    return repair_folder(folder, DOMAIN, mark_loss) is not None


def flip(path: Path, position: int, bit: int = 1) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= bit
    path.write_bytes(data)


@pytest.mark.slow
@pytest.mark.parametrize("segment", [0, 2])
def test_any_flipped_bit_is_found_and_costs_only_its_frame(tmp_path: Path, segment: int) -> None:
    write_journal(whole := tmp_path / "whole")
    name = segment_name(segment)
    found = scan((whole / name).read_bytes(), name)
    assert found is not None
    owners = [index for index, (body, _) in enumerate(found.frames) for _ in range(len(body) + FRAME_OVERHEAD_BYTES)]
    for position in (2, 3, *range(0, len(owners) - SEAL_BYTES, 13)):
        folder = shutil.copytree(whole, tmp_path / f"at {position}", dirs_exist_ok=True)
        flip(folder / name, position)
        damaged = (folder / name).read_bytes()
        with pytest.raises(JournalDamaged, match="psephos journal repair"):
            kept(folder)
        assert repair(folder)
        assert ALL - kept(folder) <= ({3 * segment + owners[position] - 1} if owners[position] else set()), position
        assert pending(folder) <= {7, 8, *(lost - 2 for lost in ALL - kept(folder))}, "only its own outcome is lost"
        assert (folder / f"{name}.damaged-1").read_bytes() == damaged
        assert (folder / LOSS).exists()
        assert not repair(folder)


@pytest.mark.parametrize(
    ("segment", "damage", "lost"),
    [
        (2, "zeroed end", {8}),
        (2, "cut", {8}),
        (2, "emptied", {6, 7, 8}),
        (2, "deleted", {6, 7, 8}),
        (1, "deleted", {3, 4, 5}),
        (0, "deleted", {0, 1, 2}),
        (0, "emptied", {0, 1, 2}),
        (1, "cut", {5}),
        (1, "zeroed beginning", {3}),
    ],
)
def test_larger_damage_after_a_clean_stop_is_found(tmp_path: Path, segment: int, damage: str, lost: set[int]) -> None:
    write_journal(tmp_path)
    path = tmp_path / segment_name(segment)
    data = path.read_bytes()
    size = SEAL_BYTES + 40
    contents = {
        "zeroed end": data[:-size] + bytes(size),
        "cut": data[:-size],
        "emptied": b"",
        "zeroed beginning": bytes(START_FRAME_BYTES + 20) + data[START_FRAME_BYTES + 20 :],
    }
    path.unlink()
    if damage in contents:
        path.write_bytes(contents[damage])
    assert main(["journal", "verify", str(tmp_path)]) == 1
    assert repair(tmp_path)
    assert kept(tmp_path) == ALL - lost


@pytest.mark.parametrize("damage", ["deleted", "emptied"])
@pytest.mark.parametrize("which", [min, max])
def test_a_lost_first_or_last_segment_is_found_after_a_kill(which: Callable[..., Path], damage: str) -> None:
    async def write() -> FragileDisk:
        disk = FragileDisk()
        journal = journal_on(disk, segment_bytes=1)  # so each write begins a segment
        journal.start(lambda _: None, lambda _: None)
        entries = [ballot_entry(make_ballot(number)) for number in range(3)]
        for entry in entries:
            journal.accept(entry)
            await entry.durable()
        entries[0].location = Location(1, bytes(32), bytes(32))
        journal.settle(entries[:1])
        journal.accept(last := ballot_entry(make_ballot(3)))
        await last.durable()
        killed = FragileDisk({path: replace(file) for path, file in disk.files.items()})
        await journal.stop()
        return killed

    disk = run_on_fake_time(write())
    assert JOURNAL / segment_name(0) not in disk.files
    journal_on(disk)  # a segment that the journal itself has deleted is not missed
    segment = which(path for path in disk.files if path.suffix == ".journal")
    disk.files[segment].synced = b""
    if damage == "deleted":
        del disk.files[segment]
    with pytest.raises(JournalDamaged, match="missing or empty"):
        journal_on(disk)


def test_a_repair_that_is_killed_at_any_rename_never_lets_a_loss_pass(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_journal(whole := tmp_path / "whole")
    flip(whole / segment_name(0), START_FRAME_BYTES + 30)
    rename, left = os.rename, [0]

    def rename_or_die(source: Path, target: Path) -> None:
        left[0] -= 1
        if left[0] == 0:
            raise KeyboardInterrupt
        rename(source, target)

    monkeypatch.setattr(os, "rename", rename_or_die)
    monkeypatch.setattr(os, "replace", rename_or_die)
    for count in range(1, 10):  # a copy, three segments, the mark, the folder, and three moves
        folder = shutil.copytree(whole, tmp_path / str(count))
        left[0] = count
        with pytest.raises(KeyboardInterrupt):
            repair(folder)
        with pytest.raises(JournalDamaged):
            kept(folder)
        assert repair(folder)
        assert (kept(folder), (folder / LOSS).exists()) == (ALL - {0}, True)


def test_a_damaged_spool_marks_the_journal_and_the_mark_can_be_lifted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(*words: str) -> str:
        assert main(["journal", *words, str(tmp_path)]) == 0
        return capsys.readouterr().out

    write_journal(tmp_path / "journal")
    write_journal(tmp_path / "spool")
    (tmp_path / "spool" / END).unlink()
    assert "is repaired" not in run("repair")
    assert "nothing to do" in run("declare-intact", "--yes")
    flip(tmp_path / "spool" / segment_name(2), -SEAL_BYTES - 40)
    assert "spool is repaired, and holds 8 records" in run("repair")
    assert "Nothing was changed" in run("declare-intact")
    assert "may have lost accepted votes" in run("verify")
    flip(tmp_path / "journal" / LOSS, 20)
    assert "is itself damaged" in run("verify")
    run("declare-intact", "--yes")
    assert "may have lost" not in run("verify")


@pytest.mark.parametrize("then", ["idle", "stop", "kill and start"])
def test_the_last_write_is_sealed(then: str) -> None:
    async def write() -> FragileDisk:
        disk = FragileDisk()
        journal = journal_on(disk)
        journal.start(lambda _: None, lambda _: None)
        journal.accept(entry := ballot_entry(make_ballot(1, content=b"the last one")))
        await entry.durable()
        if then == "idle":
            await asyncio.sleep(SEAL_AFTER_S + 0.1)
        elif then == "stop":
            await journal.stop()
        copy = FragileDisk({path: replace(file) for path, file in disk.files.items()})
        if then != "stop":
            await journal.stop()
        if then == "kill and start":
            journal = journal_on(copy)
            journal.start(lambda _: None, lambda _: None)
            await journal.stop()
        copy.files.pop(JOURNAL / END, None)
        return copy

    disk = run_on_fake_time(write())
    file = disk.files[JOURNAL / segment_name(0)]
    file.synced = file.synced.replace(b"the last one", b"the lost one")
    with pytest.raises(JournalDamaged):
        journal_on(disk)


@pytest.mark.parametrize("place", ["journal", "spool"])
def test_a_seal_that_is_lost_together_with_its_records_is_missed_after_a_kill(tmp_path: Path, place: str) -> None:
    class OnePlace(Disk):
        def create(self, path: Path) -> int:
            if path.parent.name != place:
                raise OSError("the disk is full")
            return super().create(path)

    async def write() -> Path:
        journal = open_journal(tmp_path / "journal", tmp_path / "spool", DOMAIN, OnePlace())
        journal.load()
        journal.start(lambda _: None, lambda _: None)
        for number in range(20):
            journal.accept(entry := ballot_entry(make_ballot(number)))
            await entry.durable()
        await asyncio.sleep(4)
        killed = shutil.copytree(tmp_path / place, tmp_path / "killed")
        await journal.stop()
        return killed

    folder = run_on_fake_time(write())
    assert kept(folder) == set(range(20))
    path = max(folder.glob("*.journal"))
    path.write_bytes(path.read_bytes()[:-512] + bytes(512))
    with pytest.raises(JournalDamaged, match="lacks frames"):
        kept(folder)


@pytest.mark.parametrize(("segment", "expected"), [(0, {7, 8}), (2, {4, 7, 8})])
def test_records_of_release_2_0_are_counted_backwards_from_the_next_segment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, segment: int, expected: set[int]
) -> None:
    monkeypatch.setattr("gateway.outbox.segments.encode_number", lambda _: b"")
    write_journal(tmp_path)
    flip(tmp_path / segment_name(segment), START_FRAME_BYTES + 30)
    assert repair(tmp_path)
    assert (kept(tmp_path), pending(tmp_path)) == (ALL - {3 * segment}, expected)


def test_the_record_of_a_failed_write_does_not_get_the_outcome_of_its_successor(tmp_path: Path) -> None:
    class FailingSync(Disk):
        fails = False

        def sync(self, descriptor: int) -> None:
            if self.fails:
                raise OSError("the sync has failed")

    segments = Segments(tmp_path, DOMAIN, disk=(disk := FailingSync())).load()
    segments.write([ballot_event(make_ballot(0), 1)], accepted=1, settled=())
    disk.fails = True
    with pytest.raises(OSError, match="has failed"):
        segments.write([ballot_event(make_ballot(7), 1)], accepted=1, settled=())
    disk.fails = False
    segments.write([ballot_event(make_ballot(1), 1)], accepted=1, settled=())  # it gets the same number
    settled = Settled(Location(1, bytes(32), bytes(32)), "accepted", ((0, 0), (1, 1)))
    segments.write([encode_settled(settled)], accepted=0, settled=(0, 1))
    segments.seal()
    segments.close()
    for position in (30, START_FRAME_BYTES + 30):
        flip(tmp_path / segment_name(1), position)
    assert repair(tmp_path)
    assert (kept(tmp_path), pending(tmp_path)) == ({0, 7}, {7})


def test_a_refused_revocation_stays_refused_or_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    segments = Segments(folder := tmp_path / "journal", DOMAIN, disk=Disk()).load()
    for number in range(2):
        segments.write([ballot_event(make_ballot(number, content=b"ballot %d" % number), 1)], accepted=1, settled=())
    call = election_call("changeRoll", 7, False, pack_entries([(bytes(32), 0)]))
    segments.write([encode_accepted(CallKind.name, 1, b"call", 1, call.to + call.data)], accepted=1, settled=())
    segments.write([encode_rejected(Rejected(2, Refusal("NotOnRoll", "unlisted")))], accepted=0, settled=[2])
    segments.seal()
    segments.close()
    path = folder / segment_name(0)
    for damaged, is_sent_again in ((b"ballot 0", False), (b"ballot 1", False), (b"unlisted", True)):
        flip(path, path.read_bytes().index(damaged))
        assert main(["journal", "repair", str(tmp_path)]) == 0
        assert replay_folder(folder, DOMAIN, Disk()).records[CallKind.name, b"call"].pending == is_sent_again
        assert ("change the roll of election 7: add 0, revoke 1" in capsys.readouterr().out) == is_sent_again


@pytest.mark.parametrize("end", ["older", "missing"])
def test_a_start_makes_up_for_a_crash_between_a_seal_and_the_file_end(tmp_path: Path, end: str) -> None:
    async def restart() -> None:
        journal = open_journal(folder, tmp_path / "spool", DOMAIN)
        journal.load()
        journal.start(lambda _: None, lambda _: None)
        await journal.stop()

    segments = Segments(folder := tmp_path / "journal", DOMAIN, disk=Disk()).load()
    for number in range(20):
        segments.write([ballot_event(make_ballot(number), 1)], accepted=1, settled=())
    older = (folder / END).read_bytes()
    segments.seal()
    segments.close()
    (folder / END).unlink()
    if end == "older":
        (folder / END).write_bytes(older)
    run_on_fake_time(restart())
    path = folder / segment_name(0)
    path.write_bytes(path.read_bytes()[:-512] + bytes(512))
    with pytest.raises(JournalDamaged):
        kept(folder)
