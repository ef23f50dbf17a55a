"""Injects the plan's faults, and ends them all when the fault-free phase of the run begins."""

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Protocol

from chain.finality import MessageKind as Step
from chain.finality import proposer
from cluster.sim.budget import FaultBudget
from cluster.sim.client import Client
from cluster.sim.disk import SimDatabase
from cluster.sim.faults import ISOLATED_PROPOSERS, SEVERAL_GUARDS, Fault, Plan
from cluster.sim.foundation import Foundation
from cluster.sim.governor import Governor
from cluster.sim.network import Link, SimNetwork
from cluster.sim.node import Machine
from cluster.sim.override import QuorumLoss
from cluster.sim.referee import Referee
from cluster.sim.scheduler import Scheduler
from node.consensus.codec import decode_message
from node.consensus.guard import create_records, replay

SNAPSHOT_US = 700_000
SNAPSHOTS_MAX = 8
SLOW_COST_US = 8_000
SLOW_CHECK_US = 1_200_000  # longer than round 0
SLOW_SYNC_US = 120_000
LAG_US = 400_000
SLOW_CHANGE_MS = 3_000


class WorldView(Protocol):
    """The part of the simulated world that this module uses."""

    plan: Plan
    random: Random
    scheduler: Scheduler
    network: SimNetwork
    referee: Referee
    foundation: Foundation
    machines: list[Machine]
    clients: list[Client]
    budget: FaultBudget
    governor: Governor
    quorum_loss: QuorumLoss


class Injector:
    """Injects the faults of one run. Skips DATA_LOSS_FAULTS while too many nodes are still recovering."""

    def __init__(self, world: WorldView) -> None:
        self._world = world
        self._undo: list[Callable[[], None]] = []
        self._old_guards: dict[int, list[bytes]] = {}
        self._stopped = False
        self.resumed_count = 0  # the number of guards that the operator has resumed
        self._handlers: dict[str, Callable[[Fault, Machine], None]] = {
            "kill": self._kill,
            "power loss": self._kill,
            "all lose power": self._all_lose_power,
            "crash at disk operation": self._crash_at_operation,
            "restart storm": self._storm,
            "partition": self._partition,
            "isolate": self._partition,
            "shatter": self._shatter,
            "one-way cut": self._one_way,
            "pause": self._pause,
            "slow": self._slow,
            "clock jump": self._jump,
            "disk full": self._disk_full,
            "failing sync": self._failing_sync,
            "wipe": self._wipe,
            "lose guard": self._lose_guard,
            SEVERAL_GUARDS: self._lose_several_guards,
            "stale guard": self._stale_guard,
            "client crash": self._client_crash,
            "set change": self._change_set,
            "quorum lost": self._lose_quorum,
            ISOLATED_PROPOSERS: self._isolate_proposers,
        }

    def start(self) -> None:
        """Schedule every fault of the plan."""
        for fault in self._world.plan.faults:
            self._world.scheduler.after(fault.at_ms * 1000, lambda fault=fault: self._inject(fault))  # type: ignore[misc]
        self._world.scheduler.after(SNAPSHOT_US, self._snapshot)

    def stop(self) -> None:
        """Stop injecting faults, and end all active faults."""
        self._stopped = True
        for undo in list(self._undo):
            undo()

    def _inject(self, fault: Fault) -> None:
        if not self._stopped:
            self._handlers[fault.kind](fault, self._world.machines[fault.nodes[0]])

    def _until(self, fault: Fault, undo: Callable[[], None]) -> None:
        """Call `undo` when the fault ends, or when all faults end."""

        def once() -> None:
            if once in self._undo:
                self._undo.remove(once)
                undo()

        self._undo.append(once)
        self._world.scheduler.after(fault.for_ms * 1000, once)

    # -- processes -----------------------------------------------------------------------------------------------

    def _kill(self, fault: Fault, machine: Machine) -> None:
        machine.down_us = fault.for_ms * 1000
        machine.kill(silently=fault.kind == "power loss")

    def _all_lose_power(self, fault: Fault, _machine: Machine) -> None:
        for machine in self._world.machines:
            machine.down_us = int(fault.for_ms * 1000 * self._world.random.uniform(0.5, 1.5))
            machine.kill(silently=True)

    def _crash_at_operation(self, fault: Fault, machine: Machine) -> None:
        machine.down_us = fault.for_ms * 1000
        machine.crash_in = fault.amount

    def _storm(self, fault: Fault, _machine: Machine) -> None:
        for index in fault.nodes:
            for time in range(fault.amount):
                delay_us = int(fault.for_ms * 1000 * (time + self._world.random.random()))
                self._world.scheduler.after(delay_us, lambda index=index: self._storm_one(index))  # type: ignore[misc]

    def _storm_one(self, index: int) -> None:
        if not self._stopped:
            machine = self._world.machines[index]
            machine.down_us = self._world.random.randint(1_000, 200_000)
            machine.kill()

    def _pause(self, fault: Fault, machine: Machine) -> None:
        process = machine.process
        if process is not None and not process.is_paused:
            process.pause()
            self._until(fault, process.resume)

    def _slow(self, fault: Fault, machine: Machine) -> None:
        before = machine.cost_us, machine.sync_us, machine.check_us
        machine.cost_us, machine.sync_us, machine.check_us = SLOW_COST_US, SLOW_SYNC_US, SLOW_CHECK_US

        def undo() -> None:
            machine.cost_us, machine.sync_us, machine.check_us = before

        self._until(fault, undo)

    def _jump(self, fault: Fault, machine: Machine) -> None:
        machine.clock.skew_s += self._world.random.choice((-1, 1)) * fault.amount * self._world.random.choice((1, 10))

    def _client_crash(self, fault: Fault, _machine: Machine) -> None:
        self._world.clients[fault.amount % len(self._world.clients)].crash()

    def _change_set(self, fault: Fault, _machine: Machine) -> None:
        """Propose a change of the validator set.

        Sometimes also slow one node down, so that messages from new validators reach it before it sees the change.
        """
        self._world.governor.ask()
        if fault.amount % 3 == 0:
            self._slow(replace(fault, for_ms=SLOW_CHANGE_MS), self._world.random.choice(self._world.machines))

    def _lose_quorum(self, fault: Fault, _machine: Machine) -> None:
        self._world.quorum_loss.await_moment(fault)

    # -- links ---------------------------------------------------------------------------------------------------

    def _partition(self, fault: Fault, _machine: Machine) -> None:
        indexes = [machine.index for machine in self._world.machines]
        inside = [index for index in indexes if index in fault.nodes]
        outside = [index for index in indexes if index not in fault.nodes]
        self._cut(fault, [pair for a in inside for b in outside for pair in ((a, b), (b, a))])

    def _shatter(self, fault: Fault, _machine: Machine) -> None:
        indexes = [machine.index for machine in self._world.machines]
        self._cut(fault, [(a, b) for a in indexes for b in indexes if a != b])

    def _one_way(self, fault: Fault, _machine: Machine) -> None:
        self._cut(fault, [(fault.nodes[0], fault.nodes[-1])])

    def _cut(self, fault: Fault, links: list[Link]) -> None:
        self._world.network.cut(links)
        self._until(fault, lambda: self._world.network.heal(links))

    def _isolate_proposers(self, fault: Fault, _machine: Machine) -> None:
        """Deliver each round's PREPAREs only to its proposer, and drop that proposer's next ROUND-CHANGE.

        The next proposer never learns of the prepared block, so it proposes a different one. No block becomes final.
        """
        world = self._world

        def is_lost(sender: bytes, receiver: bytes, payload: bytes) -> bool:
            statement = decode_message(payload).statement
            validators, round_ = world.referee.set_model.at(statement.height), statement.round
            if statement.kind is Step.PREPARE:
                return receiver != proposer(validators, statement.height, round_)
            if statement.kind is Step.ROUND_CHANGE:
                return sender == proposer(validators, statement.height, round_ - 1)
            return statement.kind is Step.COMMIT

        def undo() -> None:
            world.network.is_lost = None

        world.network.is_lost = is_lost
        self._until(fault, undo)

    # -- disks ---------------------------------------------------------------------------------------------------

    def _disk_full(self, fault: Fault, machine: Machine) -> None:
        machine.storage.is_full = True
        machine.down_us = self._world.random.randint(50_000, 500_000)

        def undo() -> None:
            machine.storage.is_full = False

        self._until(fault, undo)

    def _failing_sync(self, _fault: Fault, machine: Machine) -> None:
        machine.storage.fails_next = True
        machine.down_us = self._world.random.randint(50_000, 2_000_000)

    def _wipe(self, fault: Fault, machine: Machine) -> None:
        if self._world.budget.allow_data_loss(machine):
            self._kill(fault, machine)
            machine.storage.database = SimDatabase()

    def _lose_guard(self, fault: Fault, machine: Machine) -> None:
        """Delete a node's sign guard, either now or just after its next signature.

        In the second case, all other nodes restart as well, so that they forget the signature.
        """
        if fault.amount % 2:
            machine.on_next_prepare_or_proposal = lambda: self._lose_guard_unheard(fault, machine)
        else:
            self._lose_guard_now(fault, machine)

    def _lose_guard_unheard(self, fault: Fault, machine: Machine) -> None:
        if not self._stopped and self._lose_guard_now(fault, machine):
            for other in self._world.machines:
                if other is not machine:
                    self._storm_one(other.index)

    def _lose_guard_now(self, fault: Fault, machine: Machine) -> bool:
        is_tolerated = self._world.budget.allow_data_loss(machine)
        if is_tolerated:
            self._world.referee.forgets(machine.key.address)
            self._kill(fault, machine)
            machine.storage.replace_guard(None)
            if fault.amount % 3 == 0:
                machine.storage.database = SimDatabase()
        return is_tolerated

    def _lose_several_guards(self, fault: Fault, machine: Machine) -> None:
        """Stop all nodes, now or just after one has signed, and delete so many guards that no quorum is left."""

        def soon() -> None:
            self._world.scheduler.after(
                self._world.random.randint(0, 10_000), lambda: self._lose_several_guards_now(fault)
            )

        if fault.amount % 2:
            machine.on_next_prepare_or_proposal = soon
        else:
            self._lose_several_guards_now(fault)

    def _lose_several_guards_now(self, fault: Fault) -> None:
        """All victims but the one with the highest head may lose their chains, too. Later, an operator resumes them."""
        world = self._world
        if self._stopped or world.budget.unhealthy() or world.budget.proposed_set or world.quorum_loss.happened:
            return
        self._all_lose_power(replace(fault, for_ms=fault.for_ms // 4), world.machines[0])
        victims = [world.machines[index] for index in fault.nodes]
        newest = max(victims, key=lambda machine: machine.storage.database.head_height)
        for victim in victims:
            world.budget.recovering[victim.index] = world.referee.height
            world.referee.forgets(victim.key.address)
            victim.storage.replace_guard(None)
            if fault.amount % 3 == 0 and victim is not newest and "set change" not in world.plan.kinds:
                victim.storage.database = SimDatabase(world.foundation.image)
        self._until(fault, lambda: self._resume_guards(victims))

    def _resume_guards(self, victims: list[Machine]) -> None:
        """Do what `psephos guard resume FOLDER --yes` does, on each of these machines."""
        domain = self._world.foundation.domain
        for victim in victims:
            victim.kill()
            records = victim.storage.guard or create_records(domain, victim.key.address, lost=True)
            guard, _ = replay(records, domain, victim.key.address)
            if not guard.has_recovered:
                guard.note_resumption()
                victim.storage.replace_guard(guard.snapshot_records())
                self._world.referee.resumes(victim.key.address)
                self.resumed_count += 1

    def _stale_guard(self, fault: Fault, machine: Machine) -> None:
        """Restore an old copy of a node's sign guard.

        The node may then act arbitrarily, so this fault is applied to at most f nodes. The node's links are usually
        slowed down, so that it has time to sign before its peers show it the signatures that it has forgotten.
        """
        world, old = self._world, self._old_guards.get(machine.index)
        if old and world.budget.allow_stale_guard(machine):
            world.budget.stale.add(machine.index)
            world.referee.faulty.add(machine.key.address)
            self._kill(fault, machine)
            machine.old_guard = world.random.choice(old)
            machine.storage.replace_guard(machine.old_guard)
            world.network.lags_us[machine.index] = LAG_US * (fault.amount % 4)

    def _snapshot(self) -> None:
        for machine in self._world.machines:
            old = self._old_guards.setdefault(machine.index, [])
            if machine.storage.guard is not None:
                old.append(machine.storage.guard)
                del old[:-SNAPSHOTS_MAX]
        if not self._stopped:
            self._world.scheduler.after(SNAPSHOT_US, self._snapshot)
