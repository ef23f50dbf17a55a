"""Rebuilds a damaged journal or spool from its intact frames, while the gateway is stopped.

An outcome names its record by a sequence number, so a record stays finished only if its number is certain. Each frame
states the number of its first record. In segments of release 2.0.0 and older, records must be counted: forwards from
the segment's start, and backwards from the next segment's, in both cases as far as the first damage.

A record whose outcome is lost or not certain becomes pending again, since later records may depend on it. The chain
counts a ballot or an anchor only once. But an organiser's call that was refused before may succeed now.

Each frame's hash depends on all earlier ones, so every segment is written anew. The new files are prepared in a
subfolder, which is renamed to `REPAIRED` once it is complete, and are then moved over the old ones. A gateway refuses
to start until that is done, and a second repair continues the first.
"""

import contextlib
import os
import secrets
import shutil
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from chain.domain import Domain
from gateway.outbox.disk import Disk
from gateway.outbox.format import (
    FIRST_LINK,
    HEAD_BYTES,
    NO_SEQUENCE,
    START_FRAME_BYTES,
    Accepted,
    IntactFrame,
    JournalCorrupt,
    JournalDamaged,
    Rejected,
    Settled,
    Start,
    count_records,
    decode_body,
    encode_accepted,
    encode_rejected,
    encode_segment,
    encode_settled,
    first_number,
    intact_frames,
    scan,
)
from gateway.outbox.marks import END
from gateway.outbox.replay import REPAIRED, EventStream, follow_records, segment_name, segment_numbers
from serving.disk.files import delete, make_folder, rename, sync_folder, write_atomically

_UNFINISHED = "repairing"


@dataclass(slots=True)
class Repair:
    """A folder's error, the copies of its damaged segments, how many records it has kept, and the pending ones."""

    error: str
    copies: list[Path] = field(default_factory=list)
    records_count: int = 0
    pending: list[Accepted] = field(default_factory=list)


def repair_folder(folder: Path, domain: Domain, mark_loss: Callable[[Collection[Accepted]], None]) -> Repair | None:
    """Repair a folder whose lock the caller holds. Returns None, and changes nothing, if it is not damaged.

    `mark_loss` must record the loss durably. It is called before any segment changes, with the records that are
    pending after the repair. Raises OSError, and JournalCorrupt for a segment of another network.
    """
    try:
        for _ in EventStream(folder, domain, Disk()):
            pass
    except JournalDamaged as damage:
        repair = Repair(damage.finding)
    else:
        return None
    if not (folder / REPAIRED).exists():
        prepared = folder / _UNFINISHED
        if prepared.exists():
            shutil.rmtree(prepared)
        make_folder(prepared)
        repair.copies = _rebuild(folder, prepared, domain)
        records = follow_records(EventStream(prepared, domain, Disk()))
        mark_loss([record for record, ending, _ in records if ending is None])
        rename(prepared, folder / REPAIRED)
    _move_in(folder)
    for record, ending, _ in follow_records(EventStream(folder, domain, Disk())):
        repair.records_count += 1
        if ending is None:
            repair.pending.append(record)
    return repair


def network_of(folders: Iterable[Path]) -> Domain | None:
    """The network that the first intact START frame in these folders names. Raises OSError."""
    paths = (folder / segment_name(number) for folder in folders for number in segment_numbers(folder, Disk()))
    return next((start.domain for start in map(_read_start, paths) if start), None)


def _move_in(folder: Path) -> None:
    delete(folder / END)  # it names a link of the old files
    for path in sorted((folder / REPAIRED).iterdir()):
        os.rename(path, folder / path.name)
    sync_folder(folder)
    sync_folder(folder / REPAIRED)
    (folder / REPAIRED).rmdir()
    sync_folder(folder)


def _rebuild(folder: Path, target: Path, domain: Domain) -> list[Path]:
    """Write a segment into `target` for each one in `folder`. Returns the copies that it keeps of the damaged ones."""
    numbers = segment_numbers(folder, Disk())
    starts = [_read_start(folder / segment_name(number)) for number in numbers]
    if any(start and start.domain != domain for start in starts):
        raise JournalCorrupt(f"a segment in {folder} belongs to another network")
    # Only a journal that begins with record 0 claims that it has never deleted one.
    numbering = _Numbering(starts[0].first_sequence if starts and starts[0] else 1)
    link = FIRST_LINK
    copies = []
    for position, (number, start) in enumerate(zip(numbers, starts, strict=True)):
        path = folder / segment_name(number)
        data = path.read_bytes()
        later_starts = starts[position + 1 :]
        next_start = next(filter(None, later_starts), None)
        frames, is_whole = _salvage(data, start, next_start.link if next_start else None)
        firsts = _first_numbers(frames, start, next_start, path.name)
        if frames and later_starts and (next_start is None or frames[-1].link != next_start.link):
            firsts[-1] = None  # it may be of a failed write, whose numbers the next segment has used again
        if not is_whole:
            copies.append(_keep_copy(path, data))
        new_start = Start(domain, number, numbering.next_sequence, secrets.randbits(32), link)
        groups = numbering.renumber(frames, firsts, path.name)
        content, link = encode_segment(new_start, groups)
        write_atomically(target / path.name, content, mode=0o600)
    return copies


def _read_start(path: Path) -> Start | None:
    """A segment's START event, unless it is damaged."""
    with contextlib.suppress(JournalDamaged):
        if (found := scan(Disk().read(path, HEAD_BYTES), path.name)) is not None:
            return found.start
    return None


def _salvage(data: bytes, start: Start | None, next_link: bytes | None) -> tuple[list[IntactFrame], bool]:
    """Return the intact frames after START, and whether the segment has no damage.

    `next_link` names the last frame that was committed, if a later segment says so.
    """
    frames = []
    is_whole = start is not None
    end = START_FRAME_BYTES
    if start is not None and next_link in (start.link, data[end - 32 : end]):
        return [], True
    for found in intact_frames(data, None if start is None else start.salt):
        is_whole = is_whole and _follows(found, end)
        frames.append(found)
        end = found.end
        if found.link == next_link:
            return frames, is_whole
    return frames, is_whole and next_link is None and end == len(data)


def _follows(found: IntactFrame, end: int) -> bool:
    """Whether a frame was written directly after the one that ends at the byte `end`."""
    return found.offset == end and found.follows_link


def _first_numbers(
    frames: Sequence[IntactFrame], start: Start | None, next_start: Start | None, name: str
) -> list[int | None]:
    """For each frame, the old number of its first record; None where that is not certain."""
    firsts = [first_number(found.body) for found in frames]
    if start is not None:
        sequence = start.first_sequence
        end = START_FRAME_BYTES
        for position, found in enumerate(frames):
            if not _follows(found, end):
                break
            firsts[position] = sequence
            sequence += count_records(found.body, name)
            end = found.end
    if frames and next_start is not None and frames[-1].link == next_start.link:
        sequence = next_start.first_sequence
        for position in reversed(range(len(frames))):
            found = frames[position]
            if not found.follows_link:  # the link may be that of another body
                break
            sequence -= count_records(found.body, name)
            firsts[position] = sequence
            if position == 0 or found.offset != frames[position - 1].end:
                break
    return firsts


def _keep_copy(path: Path, data: bytes) -> Path:
    """Copy a segment, without replacing the copy of an earlier damage."""
    count = 1
    while (copy := path.with_name(f"{path.name}.damaged-{count}")).exists() and copy.read_bytes() != data:
        count += 1
    write_atomically(copy, data, mode=0o600)
    return copy


class _Numbering:
    """Numbers the kept records without gaps, and gives their outcomes the new numbers."""

    def __init__(self, first_sequence: int) -> None:
        self.next_sequence = first_sequence
        self._new: dict[int, int] = {}  # by the old number: the records that have had no outcome yet

    def renumber(self, frames: Sequence[IntactFrame], firsts: Sequence[int | None], name: str) -> Iterator[list[bytes]]:
        """Yield the events of a segment's frames. `firsts` are their `_first_numbers`."""
        for found, first in zip(frames, firsts, strict=True):
            events = []
            for event in decode_body(found.body, first or 0, name):
                if isinstance(event, Accepted):
                    if first is not None:
                        self._new[event.sequence] = self.next_sequence
                    self.next_sequence += 1
                    fields = event.kind, event.version, event.key, event.received_at_ms, event.data, event.note
                    events.append(encode_accepted(*fields))
                elif isinstance(event, Settled):
                    # Keep it even if it names no record now: its block tells a rewind that records are missing.
                    records = tuple((self._new.pop(old, NO_SEQUENCE), index) for old, index in event.records)
                    events.append(encode_settled(replace(event, records=records)))
                elif isinstance(event, Rejected) and event.sequence in self._new:
                    events.append(encode_rejected(replace(event, sequence=self._new.pop(event.sequence))))
            if events:
                yield events
