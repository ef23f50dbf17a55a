"""The database: a batch is written completely or not at all, and is synced."""

import contextlib
import fcntl
import os
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import cast

import pytest

from node.storage.leveldb import DatabaseError, LevelDB


def test_failed_batch_writes_nothing(open_database: Callable[[], LevelDB]) -> None:
    database = open_database()
    with pytest.raises(TypeError):
        database.write({b"a": b"1", b"b": cast(bytes, None), b"head": b"2"})
    assert [database.get(key) for key in (b"a", b"b", b"head")] == [None, None, None]
    assert list(open_database().scan(b"", b"\xff")) == []


def writing_descriptor(file: Path) -> int:
    """The descriptor with which this process writes to `file`."""
    for entry in Path("/dev/fd").iterdir():
        descriptor = int(entry.name)
        with contextlib.suppress(OSError):  # the listing's own descriptor is closed by now
            is_writing = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
            if is_writing and os.path.samestat(os.fstat(descriptor), file.stat()):
                return descriptor
    raise AssertionError(f"{file} is not open for writing")


@pytest.fixture
def unable_to_sync(open_database: Callable[[], LevelDB]) -> Iterator[LevelDB]:
    """A database whose log is a socket. The system accepts a write to a socket, but refuses to sync it."""
    database = open_database()
    (log,) = database.path.glob("*.log")
    sender, receiver = socket.socketpair()
    with sender, receiver:
        os.dup2(sender.fileno(), writing_descriptor(log), inheritable=False)
        yield database


def test_a_write_is_synced_unless_the_caller_declines(unable_to_sync: LevelDB) -> None:
    unable_to_sync.write({b"a": b"1"}, synced=False)
    with pytest.raises(DatabaseError, match=r"\.log: "):
        unable_to_sync.write({b"a": b"2"})


def test_a_deletion_is_synced(unable_to_sync: LevelDB) -> None:
    unable_to_sync.write({b"a": b"1"}, synced=False)
    with pytest.raises(DatabaseError, match=r"\.log: "):
        unable_to_sync.delete([b"a"])
