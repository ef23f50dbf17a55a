"""Decides when to ask a further validator for the same thing, without dropping those that were asked before.

A liar who trickles looks like a thin link. Only another validator can tell them apart, so the time to ask it follows
from its own link, which the first one cannot influence.
"""

import asyncio
import math
import time
from collections.abc import Coroutine
from typing import Any, Generic, Protocol, TypeVar

from light.following.call_meter import Link, Transfer
from serving.tasks import cancel_and_wait

SECOND_AFTER_S = 0.25  # without a byte of an answer, if round trips are short
ROUND_TRIPS_MAX = 8  # that are granted to an attempt of several calls
TICK_S = 0.1
TRIAL_S = 0.5  # so long does an answer arrive, besides two round trips, before its rate is judged
TRUST_S_MAX = 150.0  # the largest block takes 134 s at the promised rate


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
        self.trusted_until_s = -math.inf  # another validator has shown that it would be no quicker

    @property
    def left_s(self) -> float:
        return self.transfers[-1].left_s if self.transfers else math.inf

    def delay_s(self, round_trip_s: float) -> float:
        """How much longer its calls have taken than short ones should on such a link. Our own work does not count."""
        waited_s = min(sum([transfer.took_s for transfer in self.transfers]), time.monotonic() - self.needed_since_s)
        return waited_s - SECOND_AFTER_S - min(2 * len(self.transfers), ROUND_TRIPS_MAX) * round_trip_s

    def is_late(self, other: Link) -> bool:
        """Whether it waits for a call, and has taken twice what the `other` link needs for its bytes, or a portion."""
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
        """Whether to ask this validator now."""
        return len(self.attempts) < attempts_max and all(attempt.is_late(validator.link) for attempt in self.attempts)

    def start(self, validator: V, work: Coroutine[Any, Any, T]) -> None:
        """Run `work`. Only the calls that it makes to `validator` in its own task can make it late."""
        attempt = Attempt(validator, asyncio.create_task(work))
        validator.link.watched[attempt.task] = attempt.transfers
        self.attempts.append(attempt)

    def excuse(self) -> None:
        """Nobody needs an answer now, so the time until now makes no attempt late."""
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
        """Save a second copy of a large answer, which may share a thin line with the first.

        The first one may lie about its length. So it gains only about the time that the other needs, and only once.
        """
        if later.left_s == math.inf or -math.inf < first.trusted_until_s <= time.monotonic():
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
