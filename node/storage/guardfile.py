"""The sign guard's file, which records what a validator signs.

A signature is sent only after its record is appended and synced. A lock keeps other processes from using the file.
Compaction replaces the file with one atomic rename.
"""

import fcntl
import logging
import os
from contextlib import suppress
from pathlib import Path

from chain.domain import Domain
from chain.errors import OperatorError
from chain.formats import check_format
from node.consensus.guard import GuardCorrupt, GuardState, create_records, format_of, replay
from serving.disk.files import exists, sync_file, sync_folder, write_atomically

log = logging.getLogger(__name__)

COMPACT_BYTES = 32 << 20  # above this size, the file is replaced by one that holds only the current state


class GuardError(OperatorError):
    """The sign guard cannot be used, so signing would be unsafe. The message gives the cause and the remedy."""


def create(path: Path, domain: Domain, address: bytes, *, lost: bool = False) -> None:
    """Write a new guard file. Set `lost` if the validator may have signed before and its old guard is gone.

    Raises FileExistsError if the file already exists.
    """
    write_atomically(path, create_records(domain, address, lost=lost, mark=os.urandom(4)), mode=0o600, exist_ok=False)


def check_guard_format(path: Path) -> None:
    """Raise FormatError if the file is a guard in another format. It only reads. `GuardFile` reports other errors."""
    with suppress(OSError):
        if (found := format_of(path.read_bytes())) is not None:
            check_format(found, f"the sign guard {path}")


class GuardFile:
    """An open sign guard file. `state` is its content in memory.

    The caller must pass every record that `state` produces to `append`.
    """

    def __init__(self, path: Path, domain: Domain, address: bytes) -> None:
        """Open, lock and replay the file, and remove any torn tail. A missing file is created and marked as lost.

        Raises GuardError if the file is damaged in the middle, belongs to another validator, or is in use.
        """
        self._path = path
        if not exists(path):
            create(path, domain, address, lost=True)
        self._descriptor = os.open(path, os.O_RDWR | os.O_APPEND)
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(self._descriptor)
            raise GuardError(f"another process uses the guard {path}; a validator must never run twice") from None
        if not os.path.samestat(os.fstat(self._descriptor), path.stat()):  # another process has compacted the file
            os.close(self._descriptor)
            raise GuardError(f"another process just replaced the sign guard {path}; a validator must never run twice")
        try:
            content = path.read_bytes()
            self.state, self._bytes_count = replay(content, domain, address)
        except GuardCorrupt as error:
            os.close(self._descriptor)
            raise GuardError(
                f"{path}: {error}; move it away and start again. The node will resume signing once it is safe to do so"
            ) from None
        if torn_bytes := len(content) - self._bytes_count:
            log.warning(
                "the last %d bytes of the sign guard %s are no intact record, and are dropped. That is normal after a "
                "crash; otherwise check the disk",
                *(torn_bytes, path),
            )
        # Rewrite the whole file before signing anything. If the last sync failed or was interrupted, the bytes just
        # read may exist only in the page cache, and a later sync may skip them. They must be durable, since the node
        # may sign a recorded statement again without writing a new record. The rewrite also removes a torn tail.
        try:
            self.compact()
        except OSError as error:
            os.close(self._descriptor)
            raise GuardError(f"cannot rewrite the sign guard {path}: {error}") from None
        self._logged = (self.state.resumption is not None, self.state.floor)
        self._log_state_change()

    @property
    def needs_compaction(self) -> bool:
        """Whether the file has grown so large that it should be compacted."""
        return self._bytes_count > COMPACT_BYTES

    def append(self, record: bytes) -> None:
        """Append a record and sync it. After an OSError, the process must exit: the file's content is unknown."""
        written = 0
        while written < len(record):
            written += os.write(self._descriptor, record[written:])
        sync_file(self._descriptor)
        self._bytes_count += len(record)
        self._log_state_change()

    def _log_state_change(self) -> None:
        """Log a warning when the sign guard is marked as lost, and another one when it has recovered."""
        now = (self.state.needs_floor, self.state.floor)
        if now == self._logged:
            return
        if self.state.lost:
            log.warning(
                "the sign guard %s is lost or out of date: nothing is signed until the other validators have reported "
                "a safe height (docs/concepts/consensus.md#the-sign-guard)",
                self._path,
            )
        elif self._logged[0] and not self.state.needs_floor:
            log.warning("the sign guard has recovered: this validator signs above height %d", self.state.floor)
        self._logged = now

    def compact(self, state: GuardState | None = None) -> None:
        """Atomically replace the file with a snapshot of a state, by default the current one. Raises OSError."""
        records = (state or self.state).snapshot_records()
        temporary = self._path.with_name(self._path.name + ".new")
        _write(temporary, records)
        descriptor = os.open(temporary, os.O_RDWR | os.O_APPEND)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.rename(temporary, self._path)
            sync_folder(self._path.parent)
        except OSError:
            os.close(descriptor)
            raise
        os.close(self._descriptor)
        self._descriptor = descriptor
        self._bytes_count = len(records)

    def seal(self) -> None:
        """At a clean stop, rewrite what the file holds as one record, in which damage cannot pass for a torn write."""
        with suppress(OSError, GuardCorrupt):  # the file stays as it is, and the next start judges it
            written, _ = replay(self._path.read_bytes(), self.state.domain, self.state.address)
            self.compact(written)

    def close(self) -> None:
        """Release the lock."""
        os.close(self._descriptor)


def _write(path: Path, data: bytes) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        sync_file(file.fileno())
