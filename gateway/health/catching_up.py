"""Knows whether a gateway that has just started is still too far behind the validators to accept votes."""

import time

from gateway.elections.registry import Elections
from light.following.follower import PAUSE_S, Follower
from light.following.pool import Pool
from serving.process.tasks import wait_at_most

FAR_HEIGHTS = 16  # a gateway that starts more blocks behind a quorum than this is not ready until it has caught up,
CATCH_UP_S = 30.0  # but at most for so long
CATCHING_UP = "this gateway has just started, and is still catching up with the chain"


class CatchUp:
    """`is_on` is True while the gateway catches up. Call `run` once, at the start."""

    def __init__(self, pool: Pool, follower: Follower, elections: Elections) -> None:
        self._pool = pool
        self._follower = follower
        self._elections = elections
        self.is_on = False

    async def run(self) -> None:
        """Set `is_on` while this gateway, after its start, is known to be far behind.

        Its proofs are then about old blocks, in which an election that has long been closed may be open. Only a quorum
        is believed, and only for CATCH_UP_S: neither false heights nor a slow link may keep votes out for long. Without
        a quorum, the gateway accepts votes as in any outage. Once it has caught up, it never returns to this state.
        """
        end_s = time.monotonic() + CATCH_UP_S
        was_far = False
        while time.monotonic() < end_s:
            claimed = self._pool.quorum_height()
            behind = claimed - self._follower.head.header.number
            if claimed >= 0 and behind <= 0 and self._follower.caught_up:
                break
            was_far = was_far or behind > FAR_HEIGHTS
            self.is_on = was_far and behind > 0
            if behind > 0:
                await self._follower.wait_for(claimed, PAUSE_S)
            else:
                await wait_at_most(PAUSE_S, self._pool.changed())
            if self.is_on:
                self._elections.expire()
        self.is_on = False
