"""Runs one node that dies by SIGKILL at a chosen sync: `-m tests.e2e.failpoint CONFIG PLACE NUMBER MOMENT REPORT`.

A sync is a call of os.fsync or a synced LevelDB batch, in any thread. The node dies at sync NUMBER of PLACE.
PLACE is "database" (LevelDB batches), the name of a function that calls `sync_file` or `sync_folder`, or "any".
MOMENT is "before" or "after" the sync. A node that dies before an fsync has already written the data.
A node that dies before a LevelDB batch has not.
The place of the fatal sync is written to the file REPORT.
The sign guard's file is compacted every few kilobytes, so that the syncs of compaction are tested, too.
"""

import os
import signal
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from node import service
from node.storage import guardfile
from node.storage.leveldb import LevelDB
from serving.disk.files import sync_folder

COMPACT_BYTES = 6_000


def arm(place: str, number: int, moment: str, report: Path) -> None:
    """Patch os.fsync and LevelDB.write so that the process dies when `place` syncs for the `number`-th time."""
    count = 0

    def sync(work: Callable[[], None], name: str) -> None:
        nonlocal count
        count += place in ("any", name)
        last = count == number
        if last:
            report.write_text(name)
        if last and moment == "before":
            os.kill(os.getpid(), signal.SIGKILL)
        work()
        if last:
            os.kill(os.getpid(), signal.SIGKILL)

    fsync, write = os.fsync, LevelDB.write

    def counted_fsync(descriptor: Any) -> None:
        caller = sys._getframe(2).f_code  # the caller of `sync_file`
        if caller is sync_folder.__code__:  # many places share this function, so name its caller
            caller = sys._getframe(3).f_code
        sync(lambda: fsync(descriptor), f"{Path(caller.co_filename).stem}.{caller.co_qualname}")

    def counted_write(database: LevelDB, puts: Mapping[bytes, bytes]) -> None:
        sync(lambda: write(database, puts), "database")

    os.fsync = counted_fsync  # type: ignore[assignment]
    LevelDB.write = counted_write  # type: ignore[method-assign,assignment]


if __name__ == "__main__":
    guardfile.COMPACT_BYTES = COMPACT_BYTES
    arm(sys.argv[2], int(sys.argv[3]), sys.argv[4], Path(sys.argv[5]))
    sys.exit(service.run(Path(sys.argv[1])))
