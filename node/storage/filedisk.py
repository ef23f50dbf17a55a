"""A node's durable files: its sign guard and its database. A worker thread writes both."""

import asyncio
import logging
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from node.consensus.evidence import Evidence
from node.storage.guardfile import GuardError, GuardFile
from node.storage.leveldb import LevelDB
from serving.histogram import Histograms

log = logging.getLogger(__name__)

SLOW_SYNC_S = 1.0  # a round on quick links ends after this time
LATELY_S = 60


class FileDisk:
    """Writes the sign guard's file and LevelDB in one worker thread, so that writes do not block reads."""

    def __init__(self, database: LevelDB, guard: GuardFile | None, syncs: Histograms) -> None:
        self._database = database
        self._guard = guard
        self._syncs = syncs
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="disk")
        self._began_s: float | None = None  # of the write that is under way, on the monotonic clock
        self._slow = (0.0, 0.0)  # when the latest slow write ended, and how long it took

    async def append_guard(self, record: bytes) -> None:
        """Append a record to the sign guard's file, and sync it. Compact the file when it has grown too large."""
        if self._guard is None:
            raise GuardError("cannot sign: this node has no sign guard")
        await self._write("guard", partial(self._append, self._guard, record))

    async def commit(self, writes: dict[bytes, bytes]) -> None:
        """Write one synced batch."""
        await self._write("block", partial(self._database.write, writes))

    def slow_sync_s(self) -> float:
        """The seconds that a slow write has taken, if one is under way or has ended lately. Otherwise 0."""
        now_s, began_s, (ended_s, took_s) = time.monotonic(), self._began_s, self._slow
        longest_s = max(0 if began_s is None else now_s - began_s, took_s if now_s - ended_s < LATELY_S else 0)
        return longest_s if longest_s >= SLOW_SYNC_S else 0

    async def _write(self, what: str, write: Callable[[], None]) -> None:
        began_s = time.perf_counter()
        await asyncio.get_running_loop().run_in_executor(self._thread, self._time, write)
        self._syncs.observe(what, time.perf_counter() - began_s)

    def _time(self, write: Callable[[], None]) -> None:
        """Time a write in its own thread, so that a busy event loop is not taken for a slow disk."""
        self._began_s = began_s = time.monotonic()
        write()
        if (took_s := time.monotonic() - began_s) >= SLOW_SYNC_S:
            self._slow = began_s + took_s, took_s
        self._began_s = None

    def queue_evidence_write(self, write: Callable[[Evidence], None], evidence: Evidence) -> None:
        """Queue a write of evidence after all earlier writes. The caller does not wait for it."""

        def write_or_log() -> None:
            try:
                write(evidence)
            except Exception:
                log.exception("evidence could not be written")

        self._thread.submit(write_or_log)

    @staticmethod
    def _append(guard: GuardFile, record: bytes) -> None:
        guard.append(record)
        if guard.needs_compaction:
            guard.compact()

    def close(self) -> None:
        """Wait for the last write, then close the sign guard's file and the database."""
        self._thread.shutdown()
        if self._guard is not None:
            self._guard.close()
        self._database.close()
