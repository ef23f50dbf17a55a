"""Gives an election's results, and lets callers wait until nothing can change them any more.

Anybody may wait, so that is bounded. All who wait for one election share one task, which looks only at the election's
state until voting has ended. All these tasks together look at a fixed rate at most.
"""

import asyncio
import contextlib
from collections import Counter
from functools import partial

from chain.election.state import ElectionState
from gateway.elections.endings import read_awaited
from gateway.elections.registry import TallyResult, state_now
from gateway.messages import responses
from gateway.messages.problems import Unavailable, unknown_election
from gateway.service import Gateway
from gateway.votes.views import results_view
from light.following.pool import NoValidator
from serving.admission.fairness import CLIENT, Budget, FairSlots
from serving.admission.reads import leave_place, take_place
from serving.process.tasks import cancel_and_wait

CONNECTIONS_PER_WAITER = 8  # so waiting callers leave most connections to others
LOOKS_PER_S = 50
PAUSE_S = 0.2  # between two looks at one election
AGAIN_S = 1.0  # a check of a count may end, or a validator return, without a new block


async def read_results(gateway: Gateway, id_: int) -> responses.Results:
    """An election's results as they stand. Raises NotFound, Unavailable or NoValidator."""
    is_outdated = gateway.is_catching_up  # it may end while an old block is being read
    result = await gateway.elections.result(id_)
    if result is None:
        raise unknown_election(id_)
    if result.election.state is ElectionState.DELIVERING:
        gateway.endings.watch(result.election.stored)
    counted = await gateway.counts.result(result)
    if is_outdated or gateway.is_catching_up:
        counted = counted._replace(found=counted.found._replace(fresh=False))
    now_s = gateway.follower.now_s()
    awaited = await _awaited_gateways(gateway, counted.found, now_s)
    return results_view(counted, gateway.elections.pending_ballots(id_), awaited, now_s)


async def _awaited_gateways(gateway: Gateway, found: TallyResult, now_s: float) -> list[bytes] | None:
    """The gateways that have not said `delivered` at the tally's block; None if that cannot be read.

    The list is empty unless the election is `delivering`, or its delivery has timed out.
    """
    is_delivering = max(state_now(found.election, now_s), found.tally.state) is ElectionState.DELIVERING
    if not is_delivering and found.delivery != "timed-out":
        return []
    if not found.fresh:
        return None
    header = gateway.follower.head.header
    try:
        if header.hash != found.tally.block_hash:
            header = (await gateway.chain.block(found.tally.block_number)).header
        read = partial(gateway.chain.read_storage, partial(read_awaited, election=found.election.stored), header)
        return await gateway.chain.read_once(("awaited", found.election.id, header.hash), read)
    except NoValidator:
        return None


def is_settled(results: responses.Results) -> bool:
    """Whether results can no longer change: they are final and verified, cancelled, never counted, or disputed."""
    has_no_count = results["state"] == "cancelled" or results.get("reason") or results.get("disputed")
    return bool(has_no_count) or (results["verified"] and not results["preliminary"])


class FinalResults:
    """The callers who wait for results that are settled."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._slots = FairSlots(gateway.config.limits.connections_max // CONNECTIONS_PER_WAITER)
        self._looks = Budget(1.0)
        self._watches: dict[int, asyncio.Task[None]] = {}  # by election
        self._waiting: Counter[int] = Counter()

    async def stop(self) -> None:
        """Let all who wait have the results as they stand."""
        await cancel_and_wait(*self._watches.values())

    async def read(self, id_: int, wait_s: float) -> responses.Results:
        """The results once they are settled; or as they stand after `wait_s` seconds, or at once if too many wait.

        Raises like `read_results`.
        """
        if wait_s > 0 and self._gateway.elections.known(id_) is None:  # a made-up id must not start a watch
            await take_place()
            with contextlib.suppress(NoValidator):
                await self._gateway.elections.require(id_)
            leave_place()
        if wait_s > 0 and self._slots.take(client := CLIENT.get()):
            try:
                await self._wait(id_, wait_s)
            finally:
                self._slots.give_back(client)
        await take_place()
        return await read_results(self._gateway, id_)

    async def _wait(self, id_: int, wait_s: float) -> None:
        if id_ not in self._watches or self._watches[id_].done():
            self._watches[id_] = asyncio.create_task(self._watch(id_))
        self._waiting[id_] += 1
        try:
            for watch in (await asyncio.wait((self._watches[id_],), timeout=wait_s))[0]:
                if not watch.cancelled():
                    watch.result()
        finally:
            self._waiting[id_] -= 1
            if not self._waiting[id_]:
                del self._waiting[id_]
                self._watches.pop(id_).cancel()

    async def _watch(self, id_: int) -> None:
        """Return when the results are settled, which they never are while blocks may be lost. Raises NotFound."""
        gateway = self._gateway
        while True:
            height = gateway.follower.head.header.number
            with contextlib.suppress(NoValidator, Unavailable):
                has_ended = (await gateway.elections.require(id_)).state >= ElectionState.CLOSED
                if has_ended and is_settled(await read_results(gateway, id_)) and gateway.pool.verdict.may_confirm():
                    return
            await asyncio.sleep(PAUSE_S)
            await gateway.follower.wait_for(height + 1, AGAIN_S)
            async with self._looks:
                self._looks.spend(1 / LOOKS_PER_S)
