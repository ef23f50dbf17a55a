"""The LevelDB database of a node. Only this module imports plyvel."""

import asyncio
import contextlib
import logging
import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from chain.errors import OperatorError, describe
from chain.formats import FORMAT, UNNUMBERED, check_format
from node.storage.torntail import cut_torn_tail, without_last_edit
from serving.disk.files import SHARED, delete, make_folder, sync_folder, write_atomically

try:
    import plyvel
except ModuleNotFoundError:  # the same code under another name, installed where plyvel has no wheel (docs/adr/0002)
    import plyvel_next as plyvel

log = logging.getLogger(__name__)

FORMAT_FILE = "FORMAT"
"""Holds the format number. It is a file, not a key, because LevelDB rewrites its files whenever it opens them."""
WRITE_BUFFER_BYTES = 8 << 20
"""A larger buffer needs fewer compactions, but causes more CPU cache misses. With two million ballots stored, the CPU
time per ballot was the same for 8, 16 and 32 MiB. With 32 MiB, each compaction merged 128 MB, and the process used
70 MB more memory.
"""
CACHE_BYTES = 32 << 20
OPEN_FILES_MAX = 106
"""LevelDB keeps ten files for itself, and maps the others, tables of about 2 MiB, into memory. With its default of
1,000, a start or a reader could raise a node's resident memory by 2 GiB. To open a table again takes tens of µs.
"""
BLOOM_BITS_PER_KEY = 10
COMPRESSION = None
"""Hashes, signatures and ciphertexts cannot be compressed. With a million ballots, Snappy saved only 1 % of the space.
LevelDB's thread used 20 µs per ballot, and spent more than half of that time in Snappy.
"""


class DatabaseError(OperatorError):
    """The database cannot be opened, read or written; the message says what to do."""


class DamagedDatabase(DatabaseError):
    """The fault is in the database's files, unlike a full disk."""


class LevelDB:
    """Maps bytes to bytes, in key order. After a crash, each batch is present completely or not at all."""

    def __init__(self, path: Path) -> None:
        """Open or create the database. Raises FormatError, or DatabaseError if it is in use or damaged."""
        self.path = path
        # Called when the database fails, before the error is raised. The call may come from any thread.
        self.on_failure: Callable[[DatabaseError], object] | None = None
        self._writing = threading.Lock()
        # a descriptor of the newest log, and its size after the last batch
        self._log = -1
        self._log_bytes = 0
        try:
            if not check_database_format(path):
                make_folder(path, mode=SHARED)
                write_atomically(path / FORMAT_FILE, f"{FORMAT}\n")
            self._db = _open(path)
            self._sync_names()
        except plyvel.CorruptionError as error:
            raise _damaged(path, _reason(error)) from None
        except (plyvel.IOError, OSError) as error:
            if "lock" in str(error).lower():
                raise DatabaseError(f"another process uses the database {path}; stop it first") from None
            raise DatabaseError(f"cannot open the database {path}: {_reason(error)}") from None

    def get(self, key: bytes) -> bytes | None:
        """The value of `key`. Data from the disk is checked against its checksum. Raises DatabaseError."""
        try:
            value: bytes | None = self._db.get(key, verify_checksums=True)
        except plyvel.Error as error:
            raise self._failed(error) from None
        return value

    def write(self, puts: Mapping[bytes, bytes], *, synced: bool = True) -> None:
        """Write all of `puts` in one atomic batch, and sync it to disk. Use `synced=False` only for temporary data.

        Raises DatabaseError.
        """
        with self._batch(synced=synced) as batch:
            put = batch.put
            for key, value in puts.items():
                put(key, value)

    @contextlib.contextmanager
    def _batch(self, *, synced: bool) -> Iterator[Any]:
        """A batch that is written when the block ends. Raises DatabaseError."""
        try:
            with self._writing:
                # Without `transaction=True`, an exception could leave half of the batch written.
                with self._db.write_batch(sync=synced, transaction=True) as batch:
                    yield batch
                before, self._log_bytes = self._log_bytes, os.lseek(self._log, 0, os.SEEK_END)
                if self._log_bytes == before:  # so the batch went to a new log
                    self._sync_names()
        except (plyvel.Error, OSError) as error:
            raise self._failed(error) from None

    def _sync_names(self) -> None:
        """LevelDB syncs a new log's bytes, but not its name, which POSIX allows a power cut to take away."""
        sync_folder(self.path)
        self._close_log()
        self._log = os.open(_logs(self.path)[-1], os.O_RDONLY)
        self._log_bytes = os.lseek(self._log, 0, os.SEEK_END)

    def _close_log(self) -> None:
        if self._log >= 0:
            os.close(self._log)
            self._log = -1

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """The pairs with start ≤ key < stop, in key order or reversed; verifies checksums. Raises DatabaseError."""
        # Work around plyvel: its reverse scan misses `start` if that is the only key in the range.
        # For a reverse scan, the loop below therefore checks the lower bound itself.
        lower = None if reverse else start
        try:
            with self._db.iterator(start=lower, stop=stop, reverse=reverse, verify_checksums=True) as pairs:
                for pair in pairs:
                    if pair[0] < start:
                        return
                    yield pair
        except plyvel.Error as error:
            raise self._failed(error) from None

    def delete(self, keys: Iterable[bytes]) -> None:
        """Delete keys in one synced batch. Without the sync, a power loss could corrupt an old LevelDB log file."""
        with self._batch(synced=True) as batch:
            for key in keys:
                batch.delete(key)

    def approximate_bytes(self, ranges: Mapping[str, tuple[bytes, bytes]]) -> dict[str, int]:
        """Estimate the bytes on disk, keys and values included, of each named key range (start ≤ key < stop)."""
        sizes = self._db.approximate_sizes(*ranges.values())
        return dict(zip(ranges, sizes, strict=True))

    def files_bytes(self) -> int:
        """The total size of the database's files, in bytes."""
        total = 0
        for file in self.path.iterdir():
            with contextlib.suppress(FileNotFoundError):  # a compaction has deleted it meanwhile
                total += file.stat().st_size
        return total

    def compact(self, start: bytes = b"", stop: bytes = b"\xff" * 64) -> int:
        """Rewrite the files with keys from `start` to `stop` without their outdated values. Returns `files_bytes`."""
        self._db.compact_range(start=start, stop=stop)
        return self.files_bytes()

    def _failed(self, error: Exception) -> DatabaseError:
        """Report a failure of the open database, and return the error to raise."""
        is_damage = isinstance(error, plyvel.CorruptionError)
        reason = _reason(error)
        failure = (
            _damaged(self.path, reason) if is_damage else DatabaseError(f"the database {self.path} fails: {reason}")
        )
        if self.on_failure is not None:
            self.on_failure(failure)
        return failure

    def close(self) -> None:
        """Release the lock. Using the database afterwards raises an error."""
        self._db.close()
        self._close_log()


async def watch_database(database: LevelDB) -> None:
    """Wait until the database fails in any part of the node, then raise the DatabaseError."""
    loop = asyncio.get_running_loop()
    failures: asyncio.Queue[DatabaseError] = asyncio.Queue()
    database.on_failure = lambda error: loop.call_soon_threadsafe(failures.put_nowait, error)
    try:
        raise await failures.get()
    finally:
        database.on_failure = None


def check_database_format(path: Path) -> bool:
    """Check a database's format without opening it, and return whether the folder has a database.

    Raises FormatError, OSError, or DatabaseError if the format's file is damaged.
    """
    try:
        found = int((path / FORMAT_FILE).read_bytes())
    except (FileNotFoundError, NotADirectoryError):
        if not any(path.glob("[0-9]*")):  # LevelDB's tables and logs have numbers as names
            return False
        found = UNNUMBERED
    except ValueError:
        raise _damaged(path, f"its file {FORMAT_FILE} holds no number") from None
    check_format(found, f"the database {path}")
    return True


def _reason(error: Exception) -> str:
    """An error's text. plyvel gives LevelDB's messages as bytes."""
    message = error.args[0] if error.args else None
    return message.decode(errors="replace") if isinstance(message, bytes) else describe(error)


def _damaged(path: Path, reason: str) -> DatabaseError:
    return DamagedDatabase(
        f"the database {path} is damaged ({reason}); move it away and start again: "
        "the node fetches the chain from its peers"
    )


def _logs(path: Path) -> list[Path]:
    """The database's write-ahead logs, the newest last. Their numbers may have more than six digits."""
    return sorted(path.glob("[0-9]*.log"), key=lambda file: (len(file.name), file.name))


def _is_unborn(path: Path) -> bool:
    """Whether the database has never been open. LevelDB's first MANIFEST is not synced, and the first open ends it."""
    is_first = (path / "CURRENT").read_bytes() == b"MANIFEST-000001\n"
    return is_first and not any(file.stat().st_size for file in [*_logs(path), *path.glob("*.ldb")])


def _open(path: Path) -> plyvel.DB:
    """Open the database. If a power loss left an incomplete last batch, truncate that batch and retry."""
    open_ = partial(
        plyvel.DB,
        str(path),
        create_if_missing=True,
        paranoid_checks=True,
        write_buffer_size=WRITE_BUFFER_BYTES,
        max_open_files=OPEN_FILES_MAX,
        lru_cache_size=CACHE_BYTES,
        bloom_filter_bits=BLOOM_BITS_PER_KEY,
        compression=COMPRESSION,
    )
    try:
        return open_()
    except plyvel.CorruptionError as error:
        if _is_unborn(path):
            log.warning("the first start left the database %s unfinished and empty: it is made anew", path)
            delete(path / "CURRENT")
            return open_()
        cut = sum(map(cut_torn_tail, [*_logs(path)[-1:], *path.glob("MANIFEST-*[0-9]")]))
        if cut:
            log.warning("the end of the database %s was torn or damaged: set %d bytes aside", path, cut)
        if "missing files" not in str(error):
            if not cut:
                raise
            return open_()
        # A MANIFEST's last edit can reach the disk before the name of the table that it adds. That edit was not
        # synced, so LevelDB has not yet deleted the files from which it made the table. It checks that they are there.
        manifest = path / (path / "CURRENT").read_text().strip()
        whole = manifest.read_bytes()
        earlier = without_last_edit(manifest)
        if earlier is None:
            raise
        write_atomically(manifest, earlier)
        try:
            database = open_()
        except plyvel.Error:
            write_atomically(manifest, whole)
            raise error from None
        log.warning("a power cut interrupted the database %s while it added a table: that step is undone", path)
        return database
