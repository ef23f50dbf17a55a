"""Checks a journal's frames and hash chain, and counts its pending records, without starting the gateway."""

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from chain.domain import Domain
from gateway.outbox.disk import Disk
from gateway.outbox.format import FRAME_OVERHEAD_BYTES, JournalCorrupt, JournalDamaged, scan
from gateway.outbox.marks import read_end
from gateway.outbox.replay import Replayed, replay_folder, segment_name, segment_numbers


@dataclass(slots=True)
class JournalCheck:
    """The result of checking a journal folder.

    `records` counts the records by kind and state. `link` is the last hash of the journal's hash chain.
    """

    folder: Path
    domain: Domain | None = None
    segments: int = 0
    frames: int = 0
    torn: list[str] = field(default_factory=list)  # names of segments whose last bytes are no intact frame
    records: Counter[str] = field(default_factory=Counter)
    waiting: int = 0
    off_chain: list[Replayed] = field(default_factory=list)  # the records that wait, or were refused
    link: bytes = b""


def check_journal(folder: Path, domain: Domain | None = None) -> JournalCheck:
    """Check all segments of a folder. `domain` is the expected network; it defaults to the first segment's network.

    Raises OSError, and JournalCorrupt if a segment is damaged in a way that a torn write cannot explain.
    """
    disk = Disk()
    check = JournalCheck(folder)
    if not folder.is_dir():
        raise JournalCorrupt(f"{folder} is not a folder")
    for number in segment_numbers(folder, disk):
        name = segment_name(number)
        data = disk.read(folder / name)
        found = scan(data, name)
        check.segments += 1
        if found is None:
            check.torn.append(name)
            continue
        check.frames += len(found.frames)
        if sum(len(body) + FRAME_OVERHEAD_BYTES for body, _ in found.frames) < len(data):
            check.torn.append(name)
        domain = domain or found.start.domain
    if domain is None:
        if read_end(folder, disk) is not None:
            raise JournalDamaged(f"{folder} had segments, and has none now")
        return check
    replay = replay_folder(folder, domain, disk)
    check.domain = domain
    check.link = replay.link
    for replayed in replay.records.values():
        if replayed.pending:
            state = "waits"
            check.waiting += 1
        else:
            state = "refused" if replayed.location is None else "final"
        check.records[f"{replayed.accepted.kind} {state}"] += 1
        if state != "final":
            check.off_chain.append(replayed)
    return check


def folders_of(path: Path) -> list[Path]:
    """The folders to check: the subfolders `journal` and `spool` of `path`, or `path` itself if it has neither."""
    inside = [path / name for name in ("journal", "spool") if (path / name).is_dir()]
    return inside or [path]
