"""Verifies a network's blocks and copies them into a database. No block is copied twice, even after a crash."""

import asyncio
import itertools
import logging
import time

from chain.block import decode_header
from connectors.mirror.publications import PublicationReader
from connectors.mirror.rows import Rows
from connectors.mirror.store import MirrorError, MirrorStore, StoreNotFound, StoreUnavailable
from light.checking.proofs import NotProven
from light.checking.publication import Published
from light.following.pool import NoValidator
from light.following.walk import Walk
from light.source import Source
from serving.monitoring.forks import Forks

log = logging.getLogger(__name__)

HEAD = -1
PAUSE_S = 0.2
PAUSE_S_MAX = 30.0
WAIT_S = 5.0  # timeout when waiting for a new block, so that publications are read even on an idle chain
NEAR_BLOCKS = 16  # a mirror this close to the head has caught up
PUBLICATIONS_EVERY_S = 60.0
PROGRESS_EVERY_S = 2.0  # how often progress is logged during catch-up
AT_A_FORK = "The mirror keeps to its history. If the other one stands, mirror it into a new database"


class Mirror:
    """Copies every block after the last one in the database, and then follows the network."""

    def __init__(
        self,
        source: Source,
        store: MirrorStore,
        *,
        until: int | None = None,
        publications: PublicationReader | None = None,
    ) -> None:
        """`until` is the last height to copy.

        Pass HEAD to stop at the block that is the head when the mirror starts. Pass None to never stop.
        """
        self._source = source
        self._store = store
        self._until = until
        self._publications = publications
        self._network = f"psephos-{source.domain.chain_id}"
        self._forks = Forks(None, AT_A_FORK)  # the database's last block shows a fork again after a restart
        self._indexed = False
        self._has_written = False
        self._pause_s = PAUSE_S  # before the next attempt at a database that fails
        self._unstored: list[Published] = []  # publications that have been read, but not written yet
        self._publications_due_s = 0.0
        self._writing: asyncio.Task[None] | None = None
        self.newest_s: int | None = None  # timestamp of the newest block in the database
        self._records = 0
        self._began_s = self._logged_s = time.monotonic()

    async def run(self) -> None:
        """Copy blocks up to height `until`. While the database fails, wait and log why.

        Raises MirrorError, or StoreNotFound if the first attempt finds no database, since the URL may be wrong.
        """
        try:
            async with self._source.running(self._forks) as loss_watch:
                for attempt in itertools.count():
                    try:
                        if (last := await self._store.open(self._source.domain)) is not None:
                            header = decode_header(last)
                            loss_watch.check_time(header.number, header.timestamp)
                            loss_watch.remember([(header.number, header.hash)])
                            await self._source.pool.probe_all()
                        await self._follow(last)
                        return
                    except StoreUnavailable as error:
                        if (task := asyncio.current_task()) is not None and task.cancelling():
                            raise asyncio.CancelledError from None  # the last write failed while the mirror stopped
                        if attempt == 0 and isinstance(error, StoreNotFound):
                            raise
                        log.warning(
                            "⚠ the database cannot be written, trying again in %.1f s: %s", self._pause_s, error
                        )
                    await asyncio.sleep(self._pause_s)
                    self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)
        finally:
            await self._store.close()
            if self._publications is not None:
                await self._publications.close()

    async def _follow(self, last: bytes | None) -> None:
        """Copy the blocks after the header `last`. The next rows are made while the previous ones are written."""
        self._end_at_fork()
        if self._until == HEAD:
            try:
                self._until = (await self._source.head()).number
            except NoValidator as error:
                raise MirrorError(str(error)) from None
        walk = await self._walk_from(last)
        self.newest_s = walk.head.timestamp
        log.info("mirroring from block %d on", walk.head.number + 1)
        try:
            while self._until is None or walk.head.number < self._until:
                self._end_at_fork()
                rows = await self._next_rows(walk)
                await self._await_write()
                if rows is not None:
                    self._writing = asyncio.create_task(self._write(rows, walk.head.timestamp))
                    self._log_progress(rows)
                if 0 <= self._source.pool.best_height() - walk.head.number < NEAR_BLOCKS:
                    await self._finish_loading(walk)
            await self._finish_loading(walk, is_last=True)
        finally:
            await self._await_write()

    def sees_fork(self) -> bool:
        """Whether a fork is open, or the mirror has stopped as at one."""
        return bool(self._forks.open) or self._source.pool.verdict.is_forked

    def _end_at_fork(self) -> None:
        """A mirror that somebody waits for raises MirrorError. Any other stays, so that its alert fires."""
        if self._until is not None and self._source.pool.verdict.is_forked:
            raise MirrorError(self._source.pool.verdict.doubt)

    async def _write(self, rows: Rows, newest_s: int) -> None:
        rows.is_first = not self._has_written
        await self._store.write(rows)
        self._has_written = True
        self.newest_s = newest_s
        self._pause_s = PAUSE_S

    async def _await_write(self) -> None:
        """Wait for the pending database write, if there is one. Raises MirrorError or StoreUnavailable."""
        if (writing := self._writing) is not None:
            try:
                await asyncio.shield(writing)
            finally:  # if this wait is cancelled, keep the unfinished task so that `_follow` can await it again
                if writing.done():
                    self._writing = None

    async def _walk_from(self, last: bytes | None) -> Walk:
        follower = self._source.follower
        header = follower.first_header if last is None else decode_header(last)
        # The follower must reach this block before it knows the validators of the next block.
        while not await follower.wait_for(header.number, WAIT_S):
            self._end_at_fork()
            if not self._source.pool.verdict.is_forked:
                log.warning("⚠ waiting until the network has block %d, the last one in the database", header.number)
        return Walk(self._source.pool, follower, header)

    async def _next_rows(self, walk: Walk) -> Rows | None:
        """The rows of the next blocks; None if there are none yet."""
        follower = self._source.follower
        if not await follower.wait_for(walk.head.number + 1, WAIT_S if self._indexed else PAUSE_S):
            return None
        known = follower.head.header.number
        try:
            blocks = await walk.next(known if self._until is None else min(known, self._until))
        except NoValidator as error:
            log.debug("%s", error)
            await asyncio.sleep(PAUSE_S)
            return None
        except NotProven as error:
            log.error("✗ no validator serves blocks that follow those in the database: %s", error)
            walk.distrusted.clear()  # retry every validator, since the faulty ones may have been repaired
            await asyncio.sleep(PAUSE_S_MAX)
            return None
        return await asyncio.to_thread(Rows, blocks, self._network)  # in a thread, so that the follower need not wait

    def _log_progress(self, rows: Rows) -> None:
        self._records += rows.records
        now_s = time.monotonic()
        if not self._indexed and now_s - self._logged_s > PROGRESS_EVERY_S:
            self._logged_s = now_s
            rate = self._records / (now_s - self._began_s)
            head = self._source.follower.head.header.number
            log.info("block %d of %d: %d records, %.0f a second", rows.height, head, self._records, rate)

    async def _finish_loading(self, walk: Walk, *, is_last: bool = False) -> None:
        """Create the indexes on the first call. Also copy new publications whenever they are due to be read."""
        await self._await_write()
        if not self._indexed:
            await self._store.make_indexes()
            self._indexed = True
            passed_s = time.monotonic() - self._began_s
            height = walk.head.number
            log.info("✓ the database is at block %d: copied %d records in %.1f s", height, self._records, passed_s)
        if self._publications is not None and (is_last or time.monotonic() >= self._publications_due_s):
            self._unstored = self._unstored or await self._publications.read()
            await self._store.add_publications(self._unstored)
            self._unstored = []
            self._publications_due_s = time.monotonic() + PUBLICATIONS_EVERY_S
