"""Finds out why records wait, and what is slow. It asks no validator, and decides nothing but words."""

import time
from collections import deque
from collections.abc import Mapping

from chain.finality import quorum
from gateway.messages.responses import Cause
from gateway.outbox.delivery import Delivery
from gateway.outbox.journal import Journal
from gateway.outbox.sender import RESEND_S_MAX, STALLED_S, Sender
from light.following.follower import Follower
from light.following.pool import Pool, Validator
from serving.monitoring.conditions import Code, Condition
from serving.monitoring.warnings import SLOW_ROUND_TRIP_S, disk_figure, link_figures

CAUSES: Mapping[Cause, str] = {
    "no_quorum": "no quorum of validators",
    "undecided": "the validators answer, but decide nothing",
    "lagging": "this gateway lags behind the validators",
    "undelivered": "the validators answer, but have not taken this gateway's records",
    "too_large": "the validators, or a proxy before them, refuse one of this gateway's transactions as too large",
    "history": "the validators may lack blocks that were final",
}
LAG_S = 5.0  # the gateway lags if it lacks a block that the validators have had for so long
# The validators decide nothing if a block has been due for so long. Less explains a sender that has stalled.
OVERDUE_S = 15.0
OVERDUE_IF_STALLED_S = 2.0


class Diagnosis:
    """Call `look` about once a second."""

    def __init__(self, pool: Pool, follower: Follower, sender: Sender, delivery: Delivery, journal: Journal) -> None:
        self._pool = pool
        self._follower = follower
        self._sender = sender
        self._delivery = delivery
        self._journal = journal
        self._heights: deque[tuple[float, int]] = deque()  # the validators' height, at monotonic times within LAG_S
        self._due_height = -1  # their height LAG_S ago

    def look(self) -> None:
        """Note how far the validators are."""
        now_s = time.monotonic()
        self._heights.append((now_s, self._pool.best_height()))
        while self._heights and self._heights[0][0] <= now_s - LAG_S:
            _, self._due_height = self._heights.popleft()

    def cause(self) -> Cause | None:
        """Why records wait, or would have to; None if nothing holds them up. At level 3, there always is a cause."""
        pool = self._pool
        head = self._follower.head
        is_stalled = self._sender.stalled
        needed = quorum(pool.set_size)
        if pool.verdict.status:
            return "history"
        if len({validator.address for validator in self._answering()}) < needed:
            return "no_quorum"
        if not pool.verdict.may_confirm():
            return "history"
        if pool.taking_part() < needed:
            return "undecided"
        if is_stalled and self._sender.is_oversized:
            return "too_large"
        if head.header.number < pool.best_height() and (is_stalled or head.header.number < self._due_height):
            return "lagging"
        limit_s = OVERDUE_IF_STALLED_S if is_stalled else OVERDUE_S
        if self._overdue_s() >= limit_s + pool.block_s:
            return "undecided"
        return "undelivered" if is_stalled or self._delivery.held_count else None

    def delays(self) -> list[Condition]:
        """A condition with a figure for each thing that is late or slow. It names no host."""
        found = []
        cause = self.cause()
        if cause == "lagging":
            head = self._follower.head.header.number
            best = self._pool.best_height()
            message = f"this gateway lags: it has verified block {head}, and the validators have block {best}"
            found.append(Condition(Code.LAGGING, message))
        if cause == "undecided" and (overdue_s := self._overdue_s()) >= OVERDUE_IF_STALLED_S:
            message = f"the validators' next block has been due for {overdue_s:.0f} s"
            found.append(Condition(Code.BLOCK_OVERDUE, message))
        is_trickling = cause is None and self._sender.oldest_age_s() > STALLED_S
        if is_trickling or cause in ("lagging", "undelivered", "too_large"):
            found += self._limits_met()
        if write_s := self._journal.writes.slow_s():
            message = f"this gateway's disk is slow: {disk_figure(write_s)}"
            found.append(Condition(Code.SLOW_DISK, message))
        for validator in self._pool.validators:
            if validator.reachable:
                found += self._slow_at(validator)
        return found

    def _limits_met(self) -> list[Condition]:
        """The validators' recent refusals that name a setting. A call that is still needed is repeated in that time."""
        since_s = time.monotonic() - 2 * RESEND_S_MAX
        found = []
        for validator in self._pool.validators:
            name = validator.node.node_id
            for method, refusal in validator.limit_refusals.items():
                if refusal.at_s >= since_s:
                    message = (
                        f"this gateway needs {method}, but {name} {refusal.words}. "
                        "If this lasts, raise that setting, and restart the validator"
                    )
                    found.append(Condition(Code.VALIDATOR_LIMIT, message, f"of {name} for {method}"))
        return found

    def _answering(self) -> list[Validator]:
        members = self._follower.head.validators
        return [
            validator for validator in self._pool.validators if validator.reachable and validator.address in members
        ]

    def _overdue_s(self) -> float:
        """How long the least late quorum has waited for its next block. No validator outside of it can raise that."""
        told = sorted(validator.delays.overdue_s for validator in self._answering())
        return max(told[: quorum(self._pool.set_size)], default=0)

    def _slow_at(self, validator: Validator) -> list[Condition]:
        """Name what is slow on the way to a validator, and by its word. Of its links, only the slowest is named."""
        found = []
        name = validator.node.node_id
        told = validator.delays
        # The smoothed round trip says whether the link is far, but takes a minute to reach the figure.
        is_far = (validator.link.round_trip_s or 0) >= SLOW_ROUND_TRIP_S
        if figures := link_figures(validator.link.saturated_bytes_per_s, is_far * (validator.latency_ms or 0) / 1000):
            message = f"this gateway's link to {name} is slow: {figures}"
            found.append(Condition(Code.SLOW_LINK, message, f"to {name}"))
        if told.slow_write_s:
            message = f"{name} says that its disk is slow: {disk_figure(told.slow_write_s)}"
            found.append(Condition(Code.SLOW_DISK, message, f"of {name}"))
        if slow := [link for link in told.links if link_figures(link.bytes_per_s, link.round_trip_s)]:
            link = min(slow, key=lambda link: (not link.bytes_per_s, link.bytes_per_s, -link.round_trip_s))
            names = [validator.node.node_id for validator in self._pool.validators if validator.address == link.peer]
            peer = [*names, f"0x{link.peer.hex()}"][0]
            figures = link_figures(link.bytes_per_s, link.round_trip_s)
            message = f"{name} says that its link to {peer} is slow: {figures}"
            found.append(Condition(Code.SLOW_LINK, message, f"of {name}"))
        return found
