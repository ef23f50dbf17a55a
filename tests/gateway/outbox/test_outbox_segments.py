"""The journal never loses synced records, whatever the disk does and whenever the power fails."""

import random
import zlib
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.domain import Domain
from chain.formats import FormatError
from gateway.anchors.kind import AnchorKind
from gateway.elections.calls import CallKind
from gateway.outbox.disk import Disk, check_journal_format
from gateway.outbox.format import (
    MAGIC,
    START_FRAME_BYTES,
    Accepted,
    JournalCorrupt,
    Rejected,
    Settled,
    Start,
    decode_body,
    encode_accepted,
    encode_rejected,
    encode_settled,
    encode_start,
    frame,
    scan,
)
from gateway.outbox.replay import replay_folder, segment_name, segment_numbers
from gateway.outbox.segments import Segments
from light.checking.records import Anchor, Ballot, CallRecord, Location, Refusal
from tests.support.gateway.records import BALLOTS, DOMAIN, NOTHING, FragileDisk, PowerLoss, ballot_event, make_ballot

FOLDER = Path("/journal")
LOCATION = Location(7, b"\x07" * 32, b"\x08" * 32)

hashes = st.binary(min_size=32, max_size=32)
u64 = st.integers(0, 2**64 - 1)
ids = st.integers(0, 2**256 - 1)
records = st.tuples(
    st.text(max_size=20),
    st.integers(0, 255),
    st.binary(max_size=255),
    u64,
    st.binary(max_size=300),
    st.binary(max_size=96),
)


@pytest.mark.slow
@given(st.lists(records, min_size=1, max_size=20), st.integers(0, 2**40))
def test_events_survive_encoding(accepted: list[tuple[str, int, bytes, int, bytes, bytes]], first: int) -> None:
    settled = Settled(LOCATION, "repeated", ((first, 5), (first + 1, 0)))
    rejected = Rejected(first, Refusal("ElectionNotOpen", "élection: fermée"))
    body = b"".join([*(encode_accepted(*one) for one in accepted), encode_settled(settled), encode_rejected(rejected)])
    expected = [Accepted(first + n, *one) for n, one in enumerate(accepted)]
    assert list(decode_body(body, first, "x")) == [*expected, settled, rejected]


@given(
    st.builds(Ballot, ids, hashes, hashes, st.integers(0, 3), st.binary(max_size=300), st.integers(0, 2**48 - 1)),
    st.builds(Anchor, hashes, hashes, u64, st.text(max_size=20)),
    st.builds(CallRecord, st.binary(min_size=20, max_size=20), st.binary(max_size=100)),
)
def test_records_survive_encoding(ballot: Ballot, anchor: Anchor, call: CallRecord) -> None:
    anchors, calls = AnchorKind(NOTHING, NOTHING, NOTHING, NOTHING), CallKind(NOTHING, NOTHING, NOTHING, NOTHING)
    assert BALLOTS.decode(BALLOTS.encode(ballot)) == ballot
    assert anchors.decode(anchors.encode(anchor)) == anchor
    assert calls.decode(calls.encode(call)) == call


@pytest.mark.parametrize("length", [START_FRAME_BYTES, None])
def test_journal_of_another_format_is_refused_untouched(tmp_path: Path, length: int | None) -> None:
    """Even a short file must not be taken for a torn one: the gateway would start, and later delete the old files."""
    journal = Segments(tmp_path, DOMAIN, disk=Disk()).load()
    write_ballots(journal, range(3))
    journal.close()
    path = tmp_path / segment_name(0)
    older = path.read_bytes().replace(MAGIC, b"PSJ1")[:length]
    path.write_bytes(older)
    with pytest.raises(FormatError, match="has an older format"):
        Segments(tmp_path, DOMAIN, disk=Disk()).load()
    assert [one.read_bytes() for one in tmp_path.glob("*.journal")] == [older]


def test_journal_with_the_marker_file_of_releases_1_1_to_1_4_opens(tmp_path: Path) -> None:
    (tmp_path / "rules.journal").write_text("PS09: the network's rules have changed\n")
    check_journal_format(tmp_path)
    Segments(tmp_path, DOMAIN, disk=Disk()).load().close()


def write_ballots(journal: Segments, numbers: range) -> list[int]:
    """Write one group; return the sequence numbers that its ballots got."""
    first = journal.next_sequence
    journal.write([ballot_event(make_ballot(n), n) for n in numbers], accepted=len(numbers), settled=())
    return list(range(first, first + len(numbers)))


def pending_numbers(disk: Disk) -> list[int]:
    found = replay_folder(FOLDER, DOMAIN, disk).records.values()
    return [item.accepted.received_at_ms for item in found if item.pending]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    off_at=st.integers(1, 60),
    seed=st.integers(0, 2**32),
    groups=st.lists(st.integers(1, 4), min_size=1, max_size=12),
    refused=st.sets(st.integers(1, 50), max_size=4),
    segment_bytes=st.sampled_from([1, 400, 5_000]),
)
def test_synced_records_are_replayed_after_power_loss_at_any_operation(
    off_at: int, seed: int, groups: list[int], refused: set[int], segment_bytes: int
) -> None:
    chance = random.Random(seed)
    disk = FragileDisk(off_at=off_at, refuse=lambda operation, count, path: count in refused and operation != "unlink")
    written: dict[int, int] = {}  # maps each acknowledged ballot's number to its sequence number
    tried: set[int] = set()
    settled: set[int] = set()  # ballots whose outcome was passed to the journal, but may not be synced
    try:
        journal = Segments(
            FOLDER, DOMAIN, disk=disk, segment_bytes=segment_bytes, segments_kept=0, salt=lambda: 5
        ).load()
        number = 0
        for size in groups:
            numbers = range(number, number + size)
            number += size
            tried.update(numbers)
            try:
                written.update(zip(numbers, write_ballots(journal, numbers), strict=True))
            except OSError:
                continue
            ends = [n for n in written if n not in settled and chance.random() < 0.5]
            if ends:
                settled.update(ends)
                entry = encode_settled(Settled(LOCATION, "accepted", tuple((written[n], n) for n in ends)))
                try:
                    journal.write([entry], accepted=0, settled=[written[n] for n in ends])
                except OSError:
                    continue
        journal.close()
    except PowerLoss:
        pass
    survivor = disk.after_power_loss(chance)
    replayed = replay_folder(FOLDER, DOMAIN, survivor)
    pending = pending_numbers(survivor)
    assert set(written) - settled <= set(pending), "an acknowledged record is lost"
    assert set(pending) <= tried
    assert len(set(pending)) == len(pending)
    # The journal stays usable after a restart: a replay finds both the old records and newly written ones.
    second = Segments(FOLDER, DOMAIN, disk=survivor, salt=lambda: 6).load()
    assert second.next_sequence == replayed.next_sequence
    write_ballots(second, range(1000, 1003))
    assert pending_numbers(survivor) == [*pending, 1000, 1001, 1002]


def test_rotation_deletes_only_what_is_settled(tmp_path: Path) -> None:
    journal = Segments(tmp_path, DOMAIN, disk=Disk(), segment_bytes=1, segments_kept=1).load()
    sequences = [write_ballots(journal, range(n, n + 1))[0] for n in range(5)]
    assert sorted(path.name for path in tmp_path.glob("*.journal")) == [segment_name(n) for n in range(5)]

    def settle(number: int) -> None:
        entry = encode_settled(Settled(LOCATION, "accepted", ((sequences[number], number),)))
        journal.write([entry], accepted=0, settled=[sequences[number]])

    settle(1)  # segments are deleted in order, so segment 1 stays until the ballot in segment 0 is settled
    assert (tmp_path / segment_name(0)).exists()
    assert (tmp_path / segment_name(1)).exists()
    settle(0)
    assert sorted(path.name for path in tmp_path.glob("*.journal"))[0] == segment_name(2)
    journal.close()
    again = Segments(tmp_path, DOMAIN, disk=Disk()).load()
    assert [item.accepted.received_at_ms for item in again.replay.records.values() if item.pending] == [2, 3, 4]
    assert again.next_sequence == 5


@pytest.mark.parametrize(("segment_bytes", "kept"), [(1 << 20, 16), (300, 3)])
def test_restarts_keep_small_segments(segment_bytes: int, kept: int) -> None:
    disk = FragileDisk()
    for n in range(20):
        journal = Segments(FOLDER, DOMAIN, disk=disk, segment_bytes=segment_bytes).load()
        (sequence,) = write_ballots(journal, range(n, n + 1))
        journal.write([encode_settled(Settled(LOCATION, "accepted", ((sequence, n),)))], accepted=0, settled=[sequence])
        journal.close()
    assert len(segment_numbers(FOLDER, disk)) == kept


def segments(tmp_path: Path, count: int = 3) -> list[Path]:
    journal = Segments(tmp_path, DOMAIN, disk=Disk(), segment_bytes=1, salt=lambda: 5).load()
    for n in range(count):
        write_ballots(journal, range(2 * n, 2 * n + 2))
        write_ballots(journal, range(100 + n, 101 + n))
    journal.close()
    return sorted(tmp_path.glob("*.journal"))


@pytest.mark.slow
def test_a_changed_byte_in_a_closed_segment_is_refused_unless_it_looks_like_a_torn_link(tmp_path: Path) -> None:
    """A crash can leave zeros in the last link of any segment, since the next start begins a new one."""
    files = segments(tmp_path)
    whole = replay_folder(tmp_path, DOMAIN, Disk())
    assert len(whole.records) == 9
    for path in files[:-1]:
        sound = path.read_bytes()
        for position, right in enumerate(sound):
            for wrong in {right ^ 1, 0} - {right}:
                path.write_bytes(sound[:position] + bytes([wrong]) + sound[position + 1 :])
                if wrong == 0 and position >= len(sound) - len(whole.link):
                    assert replay_folder(tmp_path, DOMAIN, Disk()) == whole
                    continue
                with pytest.raises(JournalCorrupt):
                    replay_folder(tmp_path, DOMAIN, Disk())
        path.write_bytes(sound)


def test_a_cut_tail_of_the_last_segment_loses_only_its_last_group(tmp_path: Path) -> None:
    journal = Segments(tmp_path, DOMAIN, disk=Disk()).load()
    write_ballots(journal, range(3))
    whole = (tmp_path / segment_name(0)).read_bytes()
    write_ballots(journal, range(3, 5))
    journal.close()
    longer = (tmp_path / segment_name(0)).read_bytes()
    for length in range(len(whole), len(longer)):
        (tmp_path / segment_name(0)).write_bytes(longer[:length])
        assert len(replay_folder(tmp_path, DOMAIN, Disk()).records) == 3
    (tmp_path / segment_name(0)).write_bytes(longer)
    assert len(replay_folder(tmp_path, DOMAIN, Disk()).records) == 5


def test_damage_before_a_valid_frame_is_reported_as_corruption(tmp_path: Path) -> None:
    journal = Segments(tmp_path, DOMAIN, disk=Disk()).load()
    write_ballots(journal, range(3))
    begin = (tmp_path / segment_name(0)).stat().st_size
    write_ballots(journal, range(3, 5))
    write_ballots(journal, range(5, 6))
    journal.close()
    data = bytearray((tmp_path / segment_name(0)).read_bytes())
    data[begin + 20] ^= 0xFF
    (tmp_path / segment_name(0)).write_bytes(data)
    with pytest.raises(JournalCorrupt, match=f"damaged at byte {begin}: a valid frame follows"):
        replay_folder(tmp_path, DOMAIN, Disk())


def test_a_ballot_that_looks_like_a_frame_cannot_stop_the_gateway(tmp_path: Path) -> None:
    """Checksums of frames depend on a salt that voters do not know. Without the salt, a torn write of this ballot
    would look like damage in the middle of the file, and the gateway would refuse to start."""
    bait, _ = frame([ballot_event(make_ballot(1), 1)], bytes(32), 0)
    journal = Segments(tmp_path, DOMAIN, disk=Disk(), salt=lambda: 0xABCDEF01).load()
    write_ballots(journal, range(2))
    journal.write([ballot_event(make_ballot(9, kind=1, content=bait * 3), 9)], accepted=1, settled=())
    journal.close()
    path = tmp_path / segment_name(0)
    path.write_bytes(path.read_bytes()[:-5])
    assert len(replay_folder(tmp_path, DOMAIN, Disk()).records) == 2


def test_missing_swapped_and_foreign_segments_are_refused(tmp_path: Path) -> None:
    files = segments(tmp_path, 4)
    with pytest.raises(JournalCorrupt, match="another network"):
        replay_folder(tmp_path, Domain(1, bytes(32)), Disk())
    middle = files[3].read_bytes()
    files[3].unlink()
    with pytest.raises(JournalCorrupt, match="lacks the frame"):
        replay_folder(tmp_path, DOMAIN, Disk())
    files[3].write_bytes(files[4].read_bytes())
    with pytest.raises(JournalCorrupt, match=r"says that it is number|lacks the frame"):
        replay_folder(tmp_path, DOMAIN, Disk())
    files[3].write_bytes(middle)
    assert len(replay_folder(tmp_path, DOMAIN, Disk()).records) == 12


def test_a_write_that_is_torn_inside_its_link_keeps_its_record() -> None:
    start, link = frame([encode_start(Start(DOMAIN, 0, 0, 3, bytes(32)))], bytes(32), 0)
    one, link = frame([ballot_event(make_ballot(1), 1)], link, 3)
    two, _ = frame([ballot_event(make_ballot(2), 2)], link, 3)
    for lost in range(1, 33):
        assert scan(start + one[:-lost] + bytes(lost), "x") == scan(start + one, "x")
    with pytest.raises(JournalCorrupt, match="frame 1 does not follow"):
        scan(start + one[:-8] + bytes(8) + two, "x")


def test_a_reordered_frame_breaks_the_chain() -> None:
    start, link = frame([encode_start(Start(DOMAIN, 0, 0, 3, bytes(32)))], bytes(32), 0)
    one, link_one = frame([ballot_event(make_ballot(1), 1)], link, 3)
    two, _ = frame([ballot_event(make_ballot(2), 2)], link_one, 3)
    assert scan(start + one + two, "x") is not None
    with pytest.raises(JournalCorrupt, match="frame 1 does not follow"):
        scan(start + two + one, "x")
    with pytest.raises(JournalCorrupt, match="frame 1 does not follow"):
        scan(start + two, "x")


@given(st.binary(max_size=400), st.integers(0, 2**32 - 1))
def test_random_bytes_are_reported_as_torn_or_corrupt_without_a_crash(noise: bytes, salt: int) -> None:
    framed = MAGIC + len(noise).to_bytes(4, "big") + zlib.crc32(noise).to_bytes(4, "big") + noise + bytes(32)
    for data in (noise, framed):
        try:
            found = scan(data, "x")
        except JournalCorrupt:
            continue
        assert found is None


def test_a_refused_record_may_come_again_and_the_later_one_counts(tmp_path: Path) -> None:
    journal = Segments(tmp_path, DOMAIN, disk=Disk()).load()
    (sequence,) = write_ballots(journal, range(7, 8))
    journal.write([encode_rejected(Rejected(sequence, Refusal.unnamed("closed")))], accepted=0, settled=[sequence])
    assert replay_folder(tmp_path, DOMAIN, Disk()).records.popitem()[1].refusal == Refusal.unnamed("closed")
    write_ballots(journal, range(7, 8))
    (item,) = replay_folder(tmp_path, DOMAIN, Disk()).records.values()
    assert item.pending
    assert item.accepted.sequence == sequence + 1
    journal.close()
