"""Gives an election's results, and lets callers wait until nothing can change them any more.

Anybody may wait, so that is bounded. All who wait for one election share one task, which looks only at the election's
state until voting has ended. All these tasks together look at a fixed rate at most.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from chain.election.result import OptionResult, Result, percentage
from chain.election.state import ElectionState
from gateway.elections.counts import CountedTally
from gateway.elections.endings import read_awaited
from gateway.elections.registry import TallyResult, state_name, state_now
from gateway.elections.views import roll_view
from gateway.messages import responses
from gateway.messages.problems import Unavailable, unknown_election
from gateway.service import Gateway
from light.checking.identifiers import show_election_id
from light.following.pool import NoValidator
from serving.admission.fairness import CLIENT, Budget, FairSlots
from serving.admission.reads import leave_slot, take_slot
from serving.process.tasks import cancel_and_wait

CONNECTIONS_PER_WAITER = 8  # so waiting callers leave most connections to others
LOOKS_PER_S = 50
PAUSE_S = 0.2  # between two looks at one election
AGAIN_S = 1.0  # a check of a count may end, or a validator return, without a new block


async def read_results(gateway: Gateway, id_: int) -> responses.Results:
    """An election's results as they stand. Raises NotFound, Unavailable or NoValidator."""
    # A gateway that knows that it is far behind says `stale` at once, so that the caller can ask another.
    result = await gateway.elections.result(id_, with_barrier=not gateway.catch_up.is_on)
    if result is None:
        raise unknown_election(id_)
    if result.election.state is ElectionState.DELIVERING:
        gateway.endings.watch(result.election.stored)
    counted = await gateway.counts.result(result)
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
            await take_slot()
            await self._gateway.elections.require(id_)
            leave_slot()
        if wait_s > 0 and self._slots.take(client := CLIENT.get()):
            try:
                await self._wait(id_, wait_s)
            finally:
                self._slots.give_back(client)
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


def results_view(
    counted: CountedTally, waiting: int, awaited: Sequence[bytes] | None, now_s: float
) -> responses.Results:
    """Format a tally for callers.

    `waiting` is the number of pending ballots, which is shown apart from the tally. `awaited` are the addresses of the
    gateways for which the election waits, or waited in vain; None if that is not known.
    """
    found, result = counted
    election = found.election
    tally = found.tally
    definition = found.election.definition
    sums = found.tally.sums
    first = result.questions[0]
    unsealed = sums.weight - sums.sealed_weight
    options = [
        option
        if option.count is None or first.working
        else option._replace(percentage=percentage(option.count, unsealed))
        for option in first.results
    ]
    sealed = sums.voters if definition.is_secret else sums.sealed_voters
    gateways = None if awaited is None else ["0x" + address.hex() for address in awaited]
    has_timed_out = found.delivery == "timed-out"
    shown: responses.Results = {
        "election_id": show_election_id(election.id),
        "title": definition.title,
        "state": state_name(replace(election, state=max(election.state, tally.state)), now_s),
        "results": _options_view(options),
        "open_count": sums.voters - sealed,
        "sealed_count": sealed,
        "sealed": definition.kinds == "sealed",
        "total": result.total,
        "total_weight": result.total_weight,
        "quorum_met": result.quorum_met,
        "questions": questions_view(result),
        "roll": roll_view(election, tally.roll),
        "roll_changes": tally.roll.changes,
        "pending": waiting,
        # Use the election's state at the tally's block, because later blocks may add ballots.
        "preliminary": tally.state < ElectionState.CLOSED or not (definition.is_summed or sums.rows),
        "as_of_block": tally.block_number,
        "block_number": tally.block_number,
        "block_hash": "0x" + tally.block_hash.hex(),
        "source": "poa" if found.fresh else "journal",
        "stale": not found.fresh,
        "verified": found.verified,
        "waiting_for": ["0x" + address.hex() for address in found.waiting_for],
        "waiting_for_gateways": [] if has_timed_out else gateways,
        "delivery": found.delivery,
        "undelivered_gateways": gateways if has_timed_out else [],
    }
    has_blank = definition.questions[0].blank or not definition.questions[0].is_summed
    if definition.is_secret or has_blank:
        shown["blank_count"] = first.blank_count if has_blank else None
    if definition.is_secret:
        reason = _why_never_counted(found)
        is_counted = sums.marks is not None
        shown["counted"] = is_counted
        shown["reason"] = reason
        shown["preliminary"] = not is_counted and reason is None
        shown["disputed"] = found.error is not None
    return shown


def _why_never_counted(found: TallyResult) -> str | None:
    tally = found.tally
    least = found.election.definition.ballots_min
    if found.error is not None and tally.sums.marks is None:
        return f"The count is disputed, so no result is shown: {found.error}. Check the election's record."
    if tally.state is ElectionState.CANCELLED:
        return "The election was cancelled: its ballots are never opened."
    if tally.state is ElectionState.CLOSED and tally.sums.voters < least:
        return f"Fewer than {least} ballots were cast. The tally stays encrypted to keep the votes secret."
    return None


def _options_view(options: Sequence[OptionResult]) -> list[responses.OptionTally]:
    return [
        {"option": option.option, "name": option.name, "count": option.count, "percentage": option.percentage}
        for option in options
    ]


def questions_view(result: Result) -> list[responses.QuestionTally]:
    return [cast("responses.QuestionTally", question.document()) for question in result.questions]
