"""The few file operations of the journal, in one place so that tests can record them and make them fail."""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from gateway.outbox.format import HEAD_BYTES, check_segment_format
from serving.disk.files import make_folder, sync_file, sync_folder, write_atomically


class Disk:
    """Blocking file operations. Each method raises OSError if its system call fails."""

    def names(self, folder: Path) -> list[str]:
        """List the file names in a folder. Creates the folder if it is missing."""
        make_folder(folder)
        return os.listdir(folder)

    def read(self, path: Path, size: int | None = None) -> bytes:
        """A file's content, or its first `size` bytes."""
        with path.open("rb") as file:
            return file.read(size)

    def create(self, path: Path) -> int:
        """Create a file, and return a descriptor to append to it. Raises FileExistsError if the file exists."""
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC, 0o600)

    def write(self, descriptor: int, data: bytes) -> None:
        """Append all of `data`. The data is not durable until `sync` is called."""
        view = memoryview(data)
        while view:
            view = view[os.write(descriptor, view) :]

    def sync(self, descriptor: int) -> None:
        sync_file(descriptor, only_data=True)

    def sync_path(self, path: Path) -> None:
        """Make a file durable that another process has written."""
        with path.open("rb") as file:
            sync_file(file.fileno(), only_data=True)

    def close(self, descriptor: int) -> None:
        os.close(descriptor)

    def replace(self, path: Path, content: bytes) -> None:
        """Write a whole small file durably. A crash leaves the old content or the new one."""
        write_atomically(path, content, mode=0o600)

    def unlink(self, path: Path) -> None:
        path.unlink()

    def sync_folder(self, folder: Path) -> None:
        """Make creations and deletions in a folder durable."""
        sync_folder(folder)


class InUse(RuntimeError):
    """Another process holds the file or folder."""


class FileLock:
    """Keeps a second process from using a file. The operating system releases the lock even after a crash."""

    def __init__(self, path: Path, what: str) -> None:
        """Lock the file at `path`. Creates the file if it is missing.

        `what` names the locked resource in the error message, for example "a key". Raises InUse, OSError.
        """
        self._descriptor = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self._descriptor)
            raise InUse(f"{path} is in use by another gateway; stop it, or give this one {what} of its own") from None
        except OSError:
            os.close(self._descriptor)
            raise

    def release(self) -> None:
        os.close(self._descriptor)


def lock_folder(folder: Path) -> FileLock:
    """Lock a folder against other processes. Creates the folder if it is missing. Raises InUse, OSError."""
    make_folder(folder)
    return FileLock(folder / "LOCK", "a folder")


def check_journal_format(folder: Path) -> None:
    """Raise FormatError if a segment has another format. It only reads, and leaves a failing disk to the journal."""
    with suppress(OSError):
        # Not `segment_numbers`, which creates a missing folder. An earlier release's `rules.journal` is no segment.
        for path in sorted(folder.glob("[0-9]*.journal")):
            with path.open("rb") as file:
                check_segment_format(file.read(HEAD_BYTES), str(path))
