"""A gateway's periodic work: it reads new tallies, erases old election keys, and saves the verified state."""

import asyncio
import contextlib
import logging
from pathlib import Path

from gateway.elections.registry import Elections
from light.checking.proofs import FinalBlock
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool
from light.reading.recount import Auditor
from light.reading.state import VerifiedState

log = logging.getLogger(__name__)

SAVE_INTERVAL_S = 2.0
TALLIES_AT_ONCE = 32


class Upkeep:
    """Keeps up to date what the gateway needs in an outage, and after a restart."""

    def __init__(
        self,
        pool: Pool,
        follower: Follower,
        elections: Elections,
        auditor: Auditor,
        state: VerifiedState,
        state_file: Path,
    ) -> None:
        self._pool = pool
        self._follower = follower
        self._elections = elections
        self._auditor = auditor
        self._state = state
        self._state_file = state_file
        self.touched: set[int] = set()  # elections with new ballots since their tallies were last read

    async def run(self) -> None:
        """Do all of this work every SAVE_INTERVAL_S, until cancelled."""
        while True:
            await asyncio.sleep(SAVE_INTERVAL_S)
            await self._refresh_tallies()
            try:
                if self._pool.verdict.may_confirm():  # else an election that has ended may be open again
                    await self._elections.erase_old_keys()
            except OSError as error:
                log.warning("an election's key cannot be erased: %s", error)
            try:
                await self.save()
            except OSError as error:
                log.warning("%s cannot be written: %s", self._state_file, error)

    async def _refresh_tallies(self) -> None:
        """Read the tallies of elections with new ballots, so that the latest counts are known in an outage."""
        touched, self.touched = self.touched, set()
        for election in list(touched)[:TALLIES_AT_ONCE]:
            with contextlib.suppress(NoValidator, OSError):
                if await self._elections.get(election) is not None:
                    await self._elections.result(election, with_barrier=False)

    def note_head(self, _: FinalBlock) -> None:
        """Let every save include the head. Else a restart could read an election again at an older block."""
        self._state.head = self._follower.head
        self._state.sets = self._follower.sets

    async def save(self) -> None:
        """Write the verified state to its file. Raises OSError."""
        self._state.checked = self._auditor.whole_chain.walk.head
        await self._state.save()
