"""Puts a restored chain in the place of a node's database. No step deletes a chain, and each survives a crash.

`psephos restore` copies and checks a backup, and only then names the copy `chain.restored`. From that moment, the
restore counts: if the command does not finish it, the node's next start does.
"""

import fcntl
import itertools
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.storage.leveldb import DatabaseError
from serving.disk.files import exists, rename


def beside(data: Path, suffix: str) -> Path:
    """A folder on the same disk as the database `data`, even if that is a symbolic link."""
    real = data.resolve()
    return real.with_name(f"{real.name}.{suffix}")


@contextmanager
def unused(data: Path) -> Iterator[None]:
    """Hold LevelDB's lock without opening the database, which may be damaged. Raises DatabaseError if it is in use."""
    if not exists(data / "LOCK"):
        yield
        return
    with (data / "LOCK").open("r+b") as lock:
        try:
            fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise DatabaseError(f"another process uses the database {data}; stop it first") from None
        yield


def finish_restore(data: Path) -> Path | None:
    """Make a waiting `chain.restored` the database `data`. Does nothing if there is none.

    Returns where the earlier database was moved, if there was one: it may hold newer blocks than any other copy.
    Raises OSError, or DatabaseError if the database is in use.
    """
    restored = beside(data, "restored")
    real = data.resolve()
    replaced = None
    if not (exists(restored) and restored.is_dir()):
        return None
    with unused(real):
        if real.exists() and any(real.iterdir()):
            names = (beside(data, f"replaced-{number}") for number in itertools.count(1))
            replaced = next(name for name in names if not name.exists())
            rename(real, replaced)
        rename(restored, real)
    return replaced
