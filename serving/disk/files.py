"""Writes files and folders so that they survive a power cut: under another name, synced, and then renamed."""

import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

SHARED = 0o777  # the mode of a folder that is as open as the umask allows


def sync_file(descriptor: int, *, only_data: bool = False) -> None:
    """Make an open file or folder survive a power loss, by the strongest means that the system has. Raises OSError.

    `only_data` allows the system to skip metadata that are not needed to read the file, such as its times.
    """
    if (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:  # macOS: fsync leaves data in the drive's cache
        try:
            fcntl.fcntl(descriptor, full_sync)
        except OSError as error:
            # Fall back only if the file system lacks the call. After a real failure, a second sync may report success.
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):
                raise
        else:
            return
    if only_data and hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        os.fsync(descriptor)


def sync_folder(folder: Path) -> None:
    """Fsync a folder, so that a power loss cannot undo creating, renaming or deleting its files. Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)


def make_folder(folder: Path, *, mode: int = 0o700, exist_ok: bool = True) -> None:
    """Create a folder, by default a private one, and its parents, durably. Raises OSError."""
    if exist_ok and folder.is_dir():
        return
    make_folder(folder.parent, mode=mode)
    folder.mkdir(mode=mode, exist_ok=exist_ok)
    sync_folder(folder.parent)  # else a power loss could remove the folder with its synced files


def rename(source: Path, target: Path) -> None:
    """Give a file or folder another name in the same folder, durably. A file `target` is replaced. Raises OSError."""
    os.rename(source, target)
    sync_folder(target.parent)


def delete(path: Path) -> None:
    """Delete a file, if it exists, so that a power loss cannot bring it back. Raises OSError."""
    path.unlink(missing_ok=True)
    if path.parent.is_dir():
        sync_folder(path.parent)


@contextmanager
def writing(path: Path, *, mode: int = 0o644, exist_ok: bool = True) -> Iterator[BinaryIO]:
    """Open a file that durably takes the place of `path` when the block ends without an error.

    Readers see the old or the new content, never a part, even after a power loss. A process that is killed meanwhile
    leaves the file `.NAME.PID`. Raises OSError; unless `exist_ok`, FileExistsError if `path` exists.
    """
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        temporary.unlink(missing_ok=True)
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    except OSError as error:
        error.filename = str(path)  # the name that the user knows
        raise
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
            file.flush()
            sync_file(descriptor)
        (os.replace if exist_ok else _link)(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)
    sync_folder(path.parent)  # else a power loss could bring the old file back


def delete_leftovers(folder: Path, name: str) -> None:
    """Delete what killed processes left of `writing` the files whose names match the pattern `name`. Raises OSError.

    Only call it while nobody else can write these files.
    """
    for path in folder.glob(f".{name}.[0-9]*"):
        delete(path)


def _link(source: Path, target: Path) -> None:
    """Give a file the name `target`, unless that is taken. Raises FileExistsError, or another OSError."""
    try:
        os.link(source, target)
    except OSError:  # the name is taken, or there are no links, as on a memory stick
        if os.path.lexists(target):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(target)) from None
        os.replace(source, target)


def write_atomically(path: Path, content: str | bytes, *, mode: int = 0o644, exist_ok: bool = True) -> None:
    """Write a whole file with `writing`. Raises OSError."""
    with writing(path, mode=mode, exist_ok=exist_ok) as file:
        file.write(content.encode() if isinstance(content, str) else content)


@contextmanager
def writing_output(path: Path) -> Iterator[BinaryIO]:
    """Like `writing`, for a path that a user has named. Raises OSError.

    A file keeps its mode. What must not or cannot be replaced is written in place: /dev/stdout, a pipe, a link, or a
    file in a folder of somebody else.
    """
    mode = path.lstat().st_mode if os.path.lexists(path) else stat.S_IFREG | 0o666
    if stat.S_ISREG(mode) and os.access(path.parent, os.W_OK):
        with writing(path, mode=stat.S_IMODE(mode)) as file:
            yield file
        return
    is_new = not path.exists()  # behind a link
    with path.open("wb") as file:
        yield file
        file.flush()
        if path.is_file():
            sync_file(file.fileno())
    if is_new:
        sync_folder(path.resolve().parent)


@contextmanager
def appending(path: Path) -> Iterator[Callable[[bytes], None]]:
    """Yield a function that durably adds bytes to a private file. A power loss can tear only the last addition.

    Raises OSError, also if the file is being added to already.
    """
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(f"another command is writing {path}: wait until it has ended") from None
        sync_folder(path.parent)

        def append(data: bytes) -> None:
            file.write(data)
            file.flush()
            sync_file(file.fileno())

        yield append


def exists(path: Path) -> bool:
    """Whether something is at `path`. Raises OSError if that cannot be told.

    Use it wherever a missing file means a fresh start: since Python 3.14, `Path.exists` also says no after an I/O error
    or without permission.
    """
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def describe_owner(path: Path) -> str:
    """Say whose `path` is. If it is missing or hidden, say that of the nearest folder above it. Raises OSError."""
    seen = next(one for one in (path, *path.absolute().parents) if os.path.exists(one))
    try:
        return f"{seen} belongs to user {seen.owner()}"
    except KeyError:  # a user without a name, as in a container
        return f"{seen} belongs to user {seen.stat().st_uid}"
