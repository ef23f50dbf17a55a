"""Demands blocks while the faults last: on supported slow links, and beside a Byzantine validator after a restore."""

from collections.abc import Callable
from itertools import combinations

from chain.transaction import TRANSACTION_BYTES_MAX
from laboratory.sim.faults import LOST_HISTORY, RESTORE, SEVERAL_GUARDS
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.node import SimProcess, Stage
from serving.network.link_estimate import SLOWEST_BYTES_PER_S, SLOWEST_ROUND_TRIP_S

CHECK_US = 500_000
# the longest wait for a block is the sum of these
WAIT_S = 20
WAIT_ROUND_TRIPS = 10
WAIT_TRANSFERS = 4
HARMLESS = {"throttle", "delay", "kill"}  # other faults may excuse a wait even after their end
RESTORED_WAIT_S = 60  # the longest wait for a block after an operator's last step


def has_executable(process: SimProcess) -> bool:
    """Whether this node holds a transaction that the next block could take."""
    mempool = process.runtime.mempool
    state = process.runtime.intake.state()
    return any(mempool.select(gas_max=10**9, bytes_max=TRANSACTION_BYTES_MAX, next_nonce=state.nonce))


class ProgressWatch:
    """Checks that each node gains a block while it is behind or has work, and that none doubts a correct clock."""

    def __init__(self, world: Stage, describe: Callable[[], str]) -> None:
        """`describe` tells where the nodes stand, for the message of a failure."""
        self._world = world
        self._describe = describe
        # For each node that waits: its head, since when (µs), and the worst bandwidth and round trip (s) meanwhile.
        self._waits: dict[SimProcess, tuple[int, int, float, float]] = {}

    def start(self) -> None:
        """Watch until the faults end, if the plan has slow links, and nothing else that may stop a quorum."""
        world = self._world
        plan = self._world.plan
        if world.network.has_wires and plan.kinds <= HARMLESS and plan.links.keeps_order and not plan.machines:
            self._check()

    def _check(self) -> None:
        world = self._world
        network = self._world.network
        if world.faults_ended:
            return
        world.scheduler.after(CHECK_US, self._check)
        pairs = list(combinations(range(len(world.machines)), 2)) or [(0, 0)]
        bytes_per_s = min(network.mbit_s(*pair) for pair in pairs) * 1e6 / 8
        round_trip_s = 2 * (max(network.delay_us(*pair) for pair in pairs) + network.link_quality.jitter_us) / 1e6
        is_promised = bytes_per_s >= SLOWEST_BYTES_PER_S and round(round_trip_s, 2) <= SLOWEST_ROUND_TRIP_S
        timeouts, network.timeouts = network.timeouts, []
        if timeouts and is_promised:
            raise BrokenInvariant("honest peers are kept", f"a session on a slow link ended: {timeouts[0]}")
        before, self._waits = self._waits, {}
        for process in world.honest_processes():
            name = process.machine.name
            head = process.ledger.head.number
            if error_s := process.runtime.clock_error_s:
                raise BrokenInvariant("transit is not skew", f"{name} takes its clock to be off by {error_s} s")
            if not (is_promised and world.has_quorum() and (head < world.checker.height or has_executable(process))):
                continue
            wait = head, world.scheduler.now_us, bytes_per_s, round_trip_s
            if (old := before.get(process)) is not None and old[0] == head:
                wait = head, old[1], min(old[2], bytes_per_s), max(old[3], round_trip_s)
            self._waits[process] = wait
            self._judge(name, *wait)

    def _judge(self, name: str, head: int, since_us: int, bytes_per_s: float, round_trip_s: float) -> None:
        waited_s = (self._world.scheduler.now_us - since_us) / 1e6
        if waited_s <= WAIT_S:
            return
        # A block of a recent height may still be on a link, in front of the next one.
        lowest = head - len(self._world.machines)
        size = max((block.bytes_count for block in self._world.proposed.values() if block.number > lowest), default=0)
        if waited_s > WAIT_S + WAIT_ROUND_TRIPS * round_trip_s + WAIT_TRANSFERS * size / bytes_per_s:
            detail = f"{name} has gained no block for {waited_s:.0f} s, with blocks of up to {size} bytes"
            raise BrokenInvariant("progress on slow links", f"{detail}: {self._describe()}")


class RestoreWatch:
    """Checks that a restored chain goes on while a Byzantine validator is there, if the plan has no other fault."""

    def __init__(self, world: Stage) -> None:
        self._world = world
        self._wait: tuple[int, int] | None = None  # the height, and since when (µs) work has waited there

    def begin(self) -> None:
        """Watch from now on, or anew: an operator has resumed guards."""
        world = self._world
        plan = self._world.plan
        is_calm = len(plan.faults) == 1 and plan.kinds <= {RESTORE, SEVERAL_GUARDS, LOST_HISTORY}
        is_sound = plan.links.keeps_order and not (plan.machines or plan.delay_ms or plan.is_beyond_tolerance)
        if self._wait is None and is_calm and is_sound:
            world.scheduler.after(CHECK_US, self._check)
        self._wait = world.checker.height, world.scheduler.now_us

    def _check(self) -> None:
        world = self._world
        processes = self._world.honest_processes()
        if world.faults_ended or self._wait is None:
            return
        world.scheduler.after(CHECK_US, self._check)
        height, since_us = self._wait
        if height != world.checker.height or not any(map(has_executable, processes)):
            self._wait = world.checker.height, world.scheduler.now_us
        elif world.scheduler.now_us - since_us > RESTORED_WAIT_S * 1_000_000:
            states = "; ".join(f"{process.machine.name}: {process.describe()}" for process in processes)
            raise BrokenInvariant("liveness", f"no block for {RESTORED_WAIT_S} s after a restore: {states}")
