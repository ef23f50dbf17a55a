"""Test helpers: a disk that loses unsynced data when the power fails, sample ballots, and an idle outbox."""

from __future__ import annotations

import errno
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from chain.domain import Domain
from gateway.config import BatchConfig, LimitsConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox.disk import Disk
from gateway.outbox.entry import Entry
from gateway.outbox.format import encode_accepted
from gateway.outbox.journal import Journal
from gateway.outbox.outbox import Outbox
from gateway.outbox.segments import Segments
from light.checking.records import Ballot

DOMAIN = Domain(7770, bytes(range(32)))


class PowerLoss(Exception):
    """The power failed during an operation. This is not an OSError, so that I/O error handlers do not catch it."""


@dataclass
class _File:
    synced: bytes = b""
    written: bytes = b""
    named: bool = False  # whether the file's directory entry has been synced


@dataclass
class FragileDisk(Disk):
    """A disk in memory. At a power loss, unsynced data may be lost completely or in part.

    An operation fails with an I/O error if `refuse(operation, count, path)` returns True. The power fails during
    operation number `off_at`.
    """

    files: dict[Path, _File] = field(default_factory=dict)
    refuse: Callable[[str, int, Path], bool] = lambda operation, count, path: False
    off_at: int | None = None
    count: int = 0
    open_files: dict[int, Path] = field(default_factory=dict)
    unlinked: dict[Path, _File] = field(default_factory=dict)

    def _step(self, operation: str, path: Path, partly: Callable[[], None] = lambda: None) -> None:
        self.count += 1
        if self.off_at is not None and self.count >= self.off_at:
            partly()
            raise PowerLoss
        if self.refuse(operation, self.count, path):
            partly()
            raise OSError(errno.EIO, "Input/output error")

    def names(self, folder: Path) -> list[str]:
        return [path.name for path in self.files if path.parent == folder]

    def read(self, path: Path, size: int | None = None) -> bytes:
        file = self.files[path]
        return (file.synced + file.written)[:size]

    def create(self, path: Path) -> int:
        self._step("create", path)
        if path in self.files:
            raise FileExistsError(errno.EEXIST, "File exists")
        self.files[path] = _File()
        descriptor = len(self.open_files) + 3
        self.open_files[descriptor] = path
        return descriptor

    def write(self, descriptor: int, data: bytes) -> None:
        path = self.open_files[descriptor]
        file = self.files[path]

        def partly() -> None:
            file.written += data[: random.Random(self.count).randint(0, len(data))]

        self._step("write", path, partly)
        file.written += data

    def sync(self, descriptor: int) -> None:
        self.sync_path(self.open_files[descriptor])

    def sync_path(self, path: Path) -> None:
        self._step("sync", path)
        file = self.files[path]
        file.synced, file.written = file.synced + file.written, b""

    def close(self, descriptor: int) -> None:
        pass

    def replace(self, path: Path, content: bytes) -> None:
        self._step("replace", path)
        self.files[path] = _File(content, b"", True)

    def unlink(self, path: Path) -> None:
        self._step("unlink", path)
        assert path in self.files, f"{path} was deleted already, and is still counted"
        self.unlinked[path] = self.files.pop(path)

    def sync_folder(self, folder: Path) -> None:
        self._step("sync_folder", folder)
        for path, file in self.files.items():
            file.named = file.named or path.parent == folder
        self.unlinked = {path: file for path, file in self.unlinked.items() if path.parent != folder}

    def after_power_loss(self, chance: random.Random) -> FragileDisk:
        """The disk after a power loss, with all synced data, and random parts of the rest."""
        survivor = FragileDisk()
        unlinked = {path: file for path, file in self.unlinked.items() if chance.random() < 0.5}
        for path, file in (*self.files.items(), *unlinked.items()):
            if not file.named and chance.random() < 0.5:
                continue
            tail = file.written[: chance.randint(0, len(file.written))]
            if tail and chance.random() < 0.3:
                tail = bytes(len(tail))  # the file grew, but its data were not written
            survivor.files[path] = _File(file.synced + tail, b"", True)
        return survivor


def make_ballot(number: int, *, election: int = 1, kind: int = 0, content: bytes = b"\x01") -> Ballot:
    """A ballot that is different for each number."""
    return Ballot(election, number.to_bytes(32, "big"), (number + (1 << 200)).to_bytes(32, "big"), kind, content)


NOTHING: Any = None  # for a parameter that a test does not use
JOURNAL, SPOOL = Path("/journal"), Path("/spool")
BALLOTS = BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig())  # only describes, encodes and decodes ballots


def ballot_event(ballot: Ballot, received_at_ms: int) -> bytes:
    """The journal's ACCEPTED event for a ballot."""
    key = BALLOTS.describe(ballot)[0]
    return encode_accepted(BALLOTS.name, BALLOTS.version, key, received_at_ms, BALLOTS.encode(ballot))


def ballot_entry(ballot: Ballot, received_at_ms: int = 0) -> Entry[Ballot]:
    """An entry that is in no outbox."""
    return Entry(BALLOTS, ballot, received_at_ms)


def journal_on(disk: Disk, segment_bytes: int = 1 << 20) -> Journal:
    """A journal in the folders JOURNAL and SPOOL, which keeps no settled segments."""
    main, spool = (
        Segments(folder, DOMAIN, disk=disk, segment_bytes=segment_bytes, segments_kept=0, salt=lambda: 1)
        for folder in (JOURNAL, SPOOL)
    )
    journal = Journal(main, spool)
    journal.load()
    return journal


def idle_outbox(journal: Journal | None = None, chain: Any = None, **limits: Any) -> Outbox:
    """An outbox that sends nothing by itself. By default, its journal is on a new disk in memory."""
    journal = journal or journal_on(FragileDisk())
    return Outbox(journal, cast(Any, SimpleNamespace(address=bytes(20))), chain, LimitsConfig(**limits))


async def add_durably(outbox: Outbox, *records: object) -> list[Entry[Any]]:
    """Add records to an outbox that has recovered, and wait until the journal has passed them to the delivery."""
    entries = [outbox.add(record) for record in records]
    for entry in entries:
        await entry.durable()
    return entries
