"""Hedged requests: asks a further validator for the same thing, without cancelling those that were asked before.

The problem: any validator can serve a block or a proof, but the one that we ask may be dead, or Byzantine and sending
its response as slowly as it can. Seen from here, that looks exactly like an honest response on a low-bandwidth link.

Both simple solutions fail. If we cancel a slow call and try the next validator, a large block never gets through slow
links, since each attempt starts from nothing. If we always ask everybody, each response crosses our own link many
times.

A *hedged request* (Dean and Barroso, "The Tail at Scale", 2013) asks one validator, and adds another only when the
first is late. The first verified result wins. We add two rules, since validators may be Byzantine, and responses large:

1. "Late" is measured by the link to the *next* validator, which the first cannot influence (`Attempt.is_late`). With
   short round trips, a call is late after 0.25 s without a response, and after about 4 s however fast its bytes arrive.
2. If both responses are arriving, and the second would not end clearly sooner, the second is cancelled. The first then
   has a grace period, in which it is not late (`HedgedRequest._drop_if_no_quicker`).

Invariants:

- The oldest attempt is never cancelled here for being slow. So an honest response of any size gets through.
- An attempt gets at most one grace period, of at most TRUST_S_MAX. So a false Content-Length gains a bounded time.
- Only the time spent in calls makes an attempt late, not our own work of checking responses.

Example: all links carry 125 kB/s, and we ask A for a response of 2 MB, which takes 16 s. After about 4 s, A is late,
and we also ask B. Half a second later we can tell that A needs 11 s more, and B 15 s. So B is cancelled, and A has
1.5 * 15 s of grace. An honest A is done in time. If A slows down instead, another validator is asked when the grace
ends, and both attempts run until one succeeds.

Callers own the loop around `is_due`, `start` and `wait`: see `Pool.first` and `Follower._run`.
"""

import asyncio
import math
import time
from collections.abc import Coroutine
from typing import Any, Generic, Protocol, TypeVar

from light.following.call_meter import Link, Transfer
from serving.process.tasks import cancel_and_wait

SECOND_AFTER_S = 0.25  # on fast links, an attempt that has received nothing is late after this time
ROUND_TRIPS_MAX = 8  # an attempt is allowed two round trips for each of its calls, but no more than this in all
TICK_S = 0.1  # how often the attempts are compared
TRIAL_S = 0.5  # a response must have been arriving for this long, plus two round trips, before its rate is judged
TRUST_S_MAX = 150.0  # the longest grace period: the largest block takes 134 s on the slowest supported link


class Linked(Protocol):
    link: Link


V = TypeVar("V", bound=Linked)
T = TypeVar("T")


class Attempt(Generic[V, T]):
    """A task that calls one validator, once or several times."""

    def __init__(self, validator: V, task: asyncio.Task[T]) -> None:
        self.validator = validator
        self.task = task
        self.transfers: list[Transfer] = []
        self.needed_since_s = time.monotonic()
        self.trusted_until_s = -math.inf  # the end of its grace period, if it has been given one

    @property
    def left_s(self) -> float:
        """How long its current response will still take; infinite if that is not known."""
        return self.transfers[-1].left_s if self.transfers else math.inf

    def delay_s(self, round_trip_s: float) -> float:
        """How much longer its calls have taken than short ones should on such a link. Our own work does not count."""
        waited_s = min(sum([transfer.took_s for transfer in self.transfers]), time.monotonic() - self.needed_since_s)
        return waited_s - SECOND_AFTER_S - min(2 * len(self.transfers), ROUND_TRIPS_MAX) * round_trip_s

    def is_late(self, other: Link) -> bool:
        """Whether it is worth asking the validator at the end of the `other` link, too.

        That is so once this attempt has waited twice as long as `other` would have needed for the bytes received so
        far. The credit for bytes is capped, or a Byzantine validator could avoid being late by sending rubbish quickly.
        """
        if not self.transfers or self.transfers[-1].ended_s is not None or time.monotonic() < self.trusted_until_s:
            return False
        needed_s = other.down.seconds_for(sum([transfer.received_bytes for transfer in self.transfers]))
        return self.delay_s(other.assumed_round_trip_s) >= 2 * min(needed_s, other.portion_s)


class HedgedRequest(Generic[V, T]):
    """The attempts that are under way, oldest first. `stop` it at the end."""

    def __init__(self) -> None:
        self.attempts: list[Attempt[V, T]] = []

    def has(self, validator: V) -> bool:
        return any(attempt.validator is validator for attempt in self.attempts)

    def is_due(self, validator: V, attempts_max: int) -> bool:
        """Whether to ask this validator now: all running attempts are late, and fewer than `attempts_max`."""
        return len(self.attempts) < attempts_max and all(attempt.is_late(validator.link) for attempt in self.attempts)

    def start(self, validator: V, work: Coroutine[Any, Any, T]) -> None:
        """Run `work`. Only the calls that it makes to `validator` in its own task can make it late."""
        attempt = Attempt(validator, asyncio.create_task(work))
        validator.link.watched[attempt.task] = attempt.transfers
        self.attempts.append(attempt)

    def excuse(self) -> None:
        """Nobody needs a response now, so the time until now makes no attempt late."""
        for attempt in self.attempts:
            attempt.needed_since_s = time.monotonic()

    async def wait(self) -> list[Attempt[V, T]]:
        """Wait a moment, and return the attempts that have ended. One that could not win has a cancelled task."""
        tasks = [attempt.task for attempt in self.attempts]
        await asyncio.wait(tasks, timeout=TICK_S, return_when=asyncio.FIRST_COMPLETED)
        for attempt in self.attempts[1:]:
            self._drop_if_no_quicker(self.attempts[0], attempt)
        ended = [attempt for attempt in self.attempts if attempt.task.done()]
        for attempt in ended:
            self.attempts.remove(attempt)
            del attempt.validator.link.watched[attempt.task]
        return ended

    def _drop_if_no_quicker(self, first: Attempt[V, T], later: Attempt[V, T]) -> None:
        """Cancel `later` unless it would end clearly sooner than `first`, since both may share our own slow link.

        The estimate for `first` rests on the length that it has announced, which may be false. So its grace period
        follows from the time that `later` would have needed, and is never renewed.
        """
        is_grace_over = -math.inf < first.trusted_until_s <= time.monotonic()
        if later.left_s == math.inf or is_grace_over:
            return
        is_tried = later.transfers[-1].receiving_s >= TRIAL_S + 2 * later.validator.link.assumed_round_trip_s
        if is_tried and first.left_s <= 1.25 * later.left_s:
            if first.trusted_until_s == -math.inf:
                first.trusted_until_s = time.monotonic() + min(1.5 * later.left_s, TRUST_S_MAX)
            later.task.cancel()

    async def stop(self) -> None:
        """Drop all attempts."""
        attempts, self.attempts = self.attempts, []
        for attempt in attempts:
            del attempt.validator.link.watched[attempt.task]
        if attempts:
            await cancel_and_wait(*(attempt.task for attempt in attempts))
