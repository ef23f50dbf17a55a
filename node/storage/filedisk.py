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
from serving.monitoring.histogram import Histograms
from serving.monitoring.warnings import WriteTimer

log = logging.getLogger(__name__)


class FileDisk:
    """Writes the sign guard's file and LevelDB in one worker thread, so that writes do not block reads."""

    def __init__(self, database: LevelDB, guard: GuardFile | None, syncs: Histograms) -> None:
        self._database = database
        self._guard = guard
        self._syncs = syncs
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="disk")
        self.writes = WriteTimer()

    async def append_guard(self, record: bytes) -> None:
        """Append a record to the sign guard's file, and sync it. Compact the file when it has grown too large."""
        if self._guard is None:
            raise GuardError("cannot sign: this node has no sign guard")
        await self._write("guard", partial(self._append, self._guard, record))

    async def commit(self, writes: dict[bytes, bytes]) -> None:
        """Write one synced batch."""
        await self._write("block", partial(self._database.write, writes))

    async def _write(self, what: str, write: Callable[[], None]) -> None:
        began_s = time.perf_counter()
        await asyncio.get_running_loop().run_in_executor(self._thread, self.writes.run, write)
        self._syncs.observe(what, time.perf_counter() - began_s)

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
            self._guard.seal()
            self._guard.close()
        self._database.close()
