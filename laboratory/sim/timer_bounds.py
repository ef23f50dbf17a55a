"""Checks that faulty validators can lengthen timeouts and backdate blocks only as docs/reference/limits.md says."""

import math

from chain.block import Block
from chain.finality import quorum, tolerance
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.node import SimProcess, Stage
from node.config import CLOCK_DRIFT_MAX_S

CHECK_US = 250_000
SETTLE_US = 120_000_000  # the bounds hold again this long after a disturbance
FAST_LINK_US_MAX = 50_000  # the longest delay and mean jitter, together, of a link that counts as fast
FAST_SYNC_US_MAX = 20_000


def timeout_s_max(round_: int) -> int:
    """The promised bound on a round's timeout. It is written out here, so that it cannot follow a bug of the nodes."""
    return (2, 2, 4, 8)[min(round_, 3)]


class TimerWatch:
    """Bounds timeouts and backdating while up to f validators misbehave or are down.

    The bounds do not hold during a disturbance, nor in the two minutes after it. Disturbances are partitions, lost
    messages, wrong clocks, slow links and disks, and more faulty validators than the network tolerates.
    `checks_count` tells how often the bounds were in force, and so were checked.
    """

    def __init__(self, world: Stage) -> None:
        self._world = world
        self.checks_count = 0
        self._has_connected = False  # the start of the network is no disturbance, unless a fault comes with it
        self._bounded_from_us = 0
        self._is_in_force = False
        self._checked_height = world.checker.height
        self._ages_s: dict[bytes, tuple[int, float]] = {}  # by block hash: its age when first sent, and the limit

    def start(self) -> None:
        """Watch until the faults end, unless the plan's links are always slow or unreliable."""
        plan = self._world.plan
        is_fast = 1000 * plan.delay_ms + plan.links.jitter_us <= FAST_LINK_US_MAX and not plan.links.spike
        if is_fast and plan.links.keeps_order:
            self._check()

    def note_proposal(self, block: Block, round_: int) -> None:
        """Note a block's age at its first PROPOSAL. A prepared block rightly keeps its timestamp in later rounds."""
        age_s = WALL_START_S + self._world.scheduler.now_us // 1_000_000 - block.header.timestamp
        is_bounded = self._is_in_force and round_ < 2 * len(self._world.checker.validators)
        # Validators know each other's clocks only in whole seconds, which can add one.
        limit_s = CLOCK_DRIFT_MAX_S + timeout_s_max(round_) + 1 if is_bounded else math.inf
        self._ages_s.setdefault(block.hash, (age_s, limit_s))

    def _check(self) -> None:
        world = self._world
        if world.faults_ended:
            return
        world.scheduler.after(CHECK_US, self._check)
        working = self._working_validators()
        count = len(world.checker.validators)
        are_enough = len(working) >= (count - tolerance(count) if world.checker.faulty else quorum(count))
        if self._is_disturbed() or (not are_enough and (self._has_connected or world.recorder.record.injected)):
            self._bounded_from_us = world.scheduler.now_us + SETTLE_US
        self._has_connected |= are_enough
        self._is_in_force = are_enough and world.scheduler.now_us >= self._bounded_from_us
        if self._is_in_force:
            self.checks_count += 1
            self._check_timeouts(working)
            self._check_timestamps()
        self._checked_height = world.checker.height

    def _working_validators(self) -> list[SimProcess]:
        """The honest validators that can sign, and that each form a quorum with those of them that they hear."""
        world = self._world
        honest = set(world.checker.validators) - world.checker.faulty
        able = {process.address: process for process in world.honest_processes() if process.machine.can_sign}
        honest &= able.keys()
        needed = quorum(len(world.checker.validators)) - 1
        return [
            able[address]
            for address in sorted(honest)
            if len(honest.intersection(world.network.peers_of(able[address]))) >= needed
        ]

    def _is_disturbed(self) -> bool:
        """Whether a clock is wrong, a machine is slow, or since the last check a fault did more than stop processes."""
        world = self._world
        for machine in world.machines:
            if machine.honest and (machine.clock.skew_s or machine.check_us or machine.sync_us > FAST_SYNC_US_MAX):
                return True
        since_s = world.recorder.now_s() - CHECK_US / 1e6
        return any(
            not injected.kind.stops and (injected.ended_s is None or injected.ended_s >= since_s)
            for injected in world.recorder.record.injected
        )

    def _check_timeouts(self, working: list[SimProcess]) -> None:
        """Bound round 0, and each round of a faulty proposer. An honest one does not use up its timeout."""
        addresses = {process.address for process in working}
        for process in working:
            status = process.runtime.engine.status()
            timeout_s = process.runtime.engine.round_timeout_ms / 1000
            if (status.round == 0 or status.proposer not in addresses) and timeout_s > timeout_s_max(status.round):
                detail = f"{process.machine.name} gives round {status.round} of height {status.height} {timeout_s} s"
                raise BrokenInvariant("timeouts are bounded", detail, status.height)

    def _check_timestamps(self) -> None:
        for block in self._world.checker.blocks[self._checked_height + 1 :]:
            age_s, limit_s = self._ages_s.get(block.hash, (0, math.inf))
            if age_s > limit_s:
                detail = f"block {block.number} was {age_s} s old when it was first proposed; the limit is {limit_s} s"
                raise BrokenInvariant("backdating is bounded", detail, block.number)
