"""Injects the plan's faults, and ends them all when the fault-free phase of the run begins."""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import permutations

from chain.finality import MessageKind as Step
from chain.finality import proposer
from laboratory.plan import KINDS, Fault
from laboratory.record import InjectedFault
from laboratory.sim.budget import FaultBudget
from laboratory.sim.client import Client
from laboratory.sim.disk import SimDatabase
from laboratory.sim.faults import ISOLATED_PROPOSERS, SEVERAL_GUARDS
from laboratory.sim.governor import Governor
from laboratory.sim.network import DEAD_PEER_US, Link
from laboratory.sim.node import Machine, Stage
from laboratory.sim.override import QuorumLoss
from node.consensus.codec import decode_message
from node.consensus.guard import create_records, replay

SNAPSHOT_US = 700_000
SNAPSHOTS_MAX = 8
SLOW_COST_US = 8_000
SLOW_CHECK_US = 1_200_000  # longer than round 0
SLOW_SYNC_US = 120_000
LAG_US = 400_000
SLOW_CHANGE_S = 3
BACK_POLL_US = 10_000


class SimInjector:
    """Injects the faults of one run. Skips DATA_LOSS_FAULTS while too many nodes are still recovering."""

    def __init__(
        self, world: Stage, clients: list[Client], budget: FaultBudget, governor: Governor, quorum_loss: QuorumLoss
    ) -> None:
        self._world, self._budget, self._governor, self._quorum_loss = world, budget, governor, quorum_loss
        self._undo: list[Callable[[], None]] = []
        self._old_guards: dict[int, list[bytes]] = {}
        self._stopped = False
        self.resumed_count = 0  # the number of guards that the operator has resumed
        self._machines = {machine.name: machine for machine in world.machines}
        self._clients = dict(zip(world.plan.gateways, clients, strict=True))
        self._overlapping: dict[object, list[Callable[[], None]]] = {}
        self._skipped_count = 0
        self._for_each_node: dict[str, Callable[[Fault, Machine], None]] = {
            "kill": self._kill,
            "power-loss": self._kill,
            "crash-at-disk-operation": self._crash_at_operation,
            "restart-storm": self._storm,
            "pause": self._pause,
            "slow": self._slow,
            "clock-jump": self._jump,
            "disk-full": self._disk_full,
            "failing-sync": self._failing_sync,
            "wipe": self._wipe,
            "lose-guard": self._lose_guard,
            "stale-guard": self._stale_guard,
        }
        self._for_all: dict[str, Callable[[Fault], None]] = {
            "blackout": self._blackout,
            "partition": self._partition,
            "delay": self._delay,
            "shatter": self._shatter,
            "one-way-cut": self._one_way,
            SEVERAL_GUARDS: self._lose_several_guards,
            "set-change": self._change_set,
            "quorum-lost": self._lose_quorum,
            ISOLATED_PROPOSERS: self._isolate_proposers,
        }

    def start(self) -> None:
        """Schedule every fault of the plan, whose time begins now."""
        plan = self._world.plan
        if plan.delay_ms:
            self._delay(Fault("delay", tuple(plan.nodes[: plan.validators]), 0, plan.duration_s, plan.delay_ms))
        for fault in plan.faults:
            self._world.scheduler.after(round(fault.at_s * 1e6), partial(self._inject, fault))
        self._world.scheduler.after(SNAPSHOT_US, self._snapshot)

    def stop(self) -> None:
        """Stop injecting faults, and end all active faults."""
        self._stopped = True
        if (waiting := self._quorum_loss.awaited) is not None:
            self._skip(waiting, "all", "no healthy validators with all blocks could be left, or time ran out")
        for undo in list(self._undo):
            undo()

    def _inject(self, planned: Fault) -> None:
        if self._stopped:
            return
        plan, recorder, fault = self._world.plan, self._world.recorder, planned
        if fault.for_s == math.inf:
            fault = replace(fault, for_s=plan.duration_s - fault.at_s if "for_s" in KINDS[fault.kind].fields else 0)
        if fault.kind in self._for_all:
            self._for_all[fault.kind](fault)
            hit = fault.nodes or tuple(recorder.record.validators)
        else:
            hit = tuple(name for name in fault.nodes if self._hits(fault, name))
        if hit:
            recorder.record.injected.append(injected := InjectedFault(replace(planned, nodes=hit), recorder.now_s()))
            self._until(fault, partial(self._note_end, injected))

    def _hits(self, fault: Fault, name: str) -> bool:
        """Inject a fault into one process. Returns False if it was skipped."""
        skipped_count = self._skipped_count
        if name in self._clients:
            self._stop_gateway(fault, self._clients[name])
        else:
            self._for_each_node[fault.kind](fault, self._machines[name])
        return self._skipped_count == skipped_count

    def _skip(self, fault: Fault, whom: str, why: str = "too many nodes would have lost data, or lie") -> None:
        self._skipped_count += 1
        self._world.recorder.record.notes.append(f"`{fault.kind}` at {fault.at_s:g} s spared {whom}: {why}.")

    def _note_end(self, injected: InjectedFault) -> None:
        injected.ended_s = self._world.recorder.now_s()
        for name in injected.fault.nodes if KINDS[injected.fault.kind].stops else ():
            self._world.scheduler.after(0, partial(self._await_back, injected, name))

    def _await_back(self, injected: InjectedFault, name: str) -> None:
        if (self._clients.get(name) or self._machines[name]).is_up:
            injected.answered_s[name] = self._world.recorder.now_s()
        else:
            self._world.scheduler.after(BACK_POLL_US, partial(self._await_back, injected, name))

    def _until(self, fault: Fault, undo: Callable[[], None], effect: object = None) -> None:
        """Call `undo` when the fault ends, or when all faults end.

        Faults with the same `effect` may overlap: then the first one's `undo` is called when the last one ends.
        """
        undos = [] if effect is None else self._overlapping.setdefault(effect, [])
        undos.append(undo)

        def once() -> None:
            if once in self._undo:
                self._undo.remove(once)
                last = undos.pop()
                if not undos:
                    last()

        self._undo.append(once)
        self._world.scheduler.after(fault.for_us, once)

    def _indexes(self, fault: Fault) -> list[int]:
        return [self._machines[name].index for name in fault.nodes]

    # -- processes -----------------------------------------------------------------------------------------------

    def _kill(self, fault: Fault, machine: Machine) -> None:
        def undo() -> None:
            machine.is_held = False
            if not self._stopped:
                machine.start()

        machine.down_us, machine.is_held = fault.for_us, True
        machine.kill(silently=fault.kind in ("power-loss", "blackout"))
        self._until(fault, undo, ("dead", machine))

    def _blackout(self, fault: Fault) -> None:
        """In a random run, the machines do not all come back at once."""
        if self._world.plan.erratic_ballots:
            self._all_lose_power(fault.for_us)
        else:
            for machine in self._world.machines:
                self._kill(fault, machine)

    def _all_lose_power(self, about_us: int) -> None:
        for machine in self._world.machines:
            machine.down_us = int(about_us * self._world.random.uniform(0.5, 1.5))
            machine.kill(silently=True)

    def _crash_at_operation(self, fault: Fault, machine: Machine) -> None:
        machine.down_us = fault.for_us
        machine.crash_in = fault.amount

    def _storm(self, fault: Fault, machine: Machine) -> None:
        for time in range(fault.amount):
            delay_us = int(fault.for_us / fault.amount * (time + self._world.random.random()))
            self._world.scheduler.after(delay_us, partial(self._storm_one, machine.index))

    def _storm_one(self, index: int) -> None:
        if not self._stopped:
            machine = self._world.machines[index]
            machine.down_us = self._world.random.randint(1_000, 200_000)
            machine.kill()

    def _pause(self, fault: Fault, machine: Machine) -> None:
        def undo() -> None:
            machine.is_frozen = False
            if machine.process is not None:
                machine.process.resume()

        machine.is_frozen = True
        if machine.process is not None:
            machine.process.pause()
        self._until(fault, undo, ("paused", machine))

    def _slow(self, fault: Fault, machine: Machine) -> None:
        before = machine.cost_us, machine.sync_us, machine.check_us
        machine.cost_us, machine.sync_us, machine.check_us = SLOW_COST_US, SLOW_SYNC_US, SLOW_CHECK_US

        def undo() -> None:
            machine.cost_us, machine.sync_us, machine.check_us = before

        self._until(fault, undo, ("slow", machine))

    def _jump(self, fault: Fault, machine: Machine) -> None:
        machine.clock.skew_s += self._world.random.choice((-1, 1)) * fault.amount * self._world.random.choice((1, 10))

    def _stop_gateway(self, fault: Fault, client: Client) -> None:
        def resume() -> None:
            client.is_frozen = False

        if fault.kind == "kill":
            client.kill()
            self._until(fault, client.revive, ("dead", client))
        else:
            client.is_frozen = True
            self._until(fault, resume, ("paused", client))

    def _change_set(self, fault: Fault) -> None:
        """Propose a change of the validator set.

        Sometimes also slow one node down, so that messages from new validators reach it before it sees the change.
        """
        if not self._governor.ask():
            self._skip(fault, "all", "another change was under way, or the drawn one was not possible or not safe")
        if fault.amount % 3 == 0:
            self._slow(replace(fault, for_s=SLOW_CHANGE_S), self._world.random.choice(self._world.machines))

    def _lose_quorum(self, fault: Fault) -> None:
        self._quorum_loss.await_moment(fault)

    # -- links ---------------------------------------------------------------------------------------------------

    def _partition(self, fault: Fault) -> None:
        indexes = [machine.index for machine in self._world.machines]
        inside = self._indexes(fault)
        outside = [index for index in indexes if index not in inside]
        self._cut(fault, [pair for a in inside for b in outside for pair in ((a, b), (b, a))])

    def _shatter(self, fault: Fault) -> None:
        indexes = [machine.index for machine in self._world.machines]
        self._cut(fault, [(a, b) for a in indexes for b in indexes if a != b])

    def _one_way(self, fault: Fault) -> None:
        sender, receiver = self._indexes(fault)
        self._cut(fault, [(sender, receiver)])

    def _delay(self, fault: Fault) -> None:
        world, far, added_us = self._world, set(self._indexes(fault)), 1000 * fault.ms
        if added_us >= DEAD_PEER_US:  # no session survives such a silence
            self._cut(fault, [(a, b) for a, b in permutations(range(len(world.machines)), 2) if far & {a, b}])
        else:
            world.network.delays.append((far, added_us))
            self._until(fault, lambda: world.network.delays.remove((far, added_us)))

    def _cut(self, fault: Fault, links: list[Link]) -> None:
        self._world.network.cut(links)
        self._until(fault, lambda: self._world.network.heal(links))

    def _isolate_proposers(self, fault: Fault) -> None:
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
        self._until(fault, undo, ISOLATED_PROPOSERS)

    # -- disks ---------------------------------------------------------------------------------------------------

    def _disk_full(self, fault: Fault, machine: Machine) -> None:
        machine.storage.is_full = True
        machine.down_us = self._world.random.randint(50_000, 500_000)

        def undo() -> None:
            machine.storage.is_full = False

        self._until(fault, undo, ("full", machine))

    def _failing_sync(self, _fault: Fault, machine: Machine) -> None:
        machine.storage.fails_next = True
        machine.down_us = self._world.random.randint(50_000, 2_000_000)

    def _wipe(self, fault: Fault, machine: Machine) -> None:
        if self._budget.allow_data_loss(machine):
            self._kill(fault, machine)
            machine.storage.database = SimDatabase()
        else:
            self._skip(fault, machine.name)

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
        is_tolerated = self._budget.allow_data_loss(machine)
        if is_tolerated:
            self._world.referee.forgets(machine.key.address)
            self._kill(fault, machine)
            machine.storage.replace_guard(None)
            if fault.amount % 3 == 0:
                machine.storage.database = SimDatabase()
        else:
            self._skip(fault, machine.name)
        return is_tolerated

    def _lose_several_guards(self, fault: Fault) -> None:
        """Stop all nodes, now or just after one has signed, and delete so many guards that no quorum is left."""

        def soon() -> None:
            self._world.scheduler.after(
                self._world.random.randint(0, 10_000), lambda: self._lose_several_guards_now(fault)
            )

        if fault.amount % 2:
            self._machines[fault.nodes[0]].on_next_prepare_or_proposal = soon
        else:
            self._lose_several_guards_now(fault)

    def _lose_several_guards_now(self, fault: Fault) -> None:
        """All victims but the one with the highest head may lose their chains, too. Later, an operator resumes them."""
        world = self._world
        if self._stopped or self._budget.unhealthy() or self._budget.proposed_set or self._quorum_loss.happened:
            self._skip(fault, "all", "the faults were over, a node was faulty, or the validators were changing")
            return
        self._all_lose_power(fault.for_us // 4)
        victims = [self._machines[name] for name in fault.nodes]
        newest = max(victims, key=lambda machine: machine.storage.database.head_height)
        for victim in victims:
            self._budget.recovering[victim.index] = world.referee.height
            world.referee.forgets(victim.key.address)
            victim.storage.replace_guard(None)
            if fault.amount % 3 == 0 and victim is not newest and "set-change" not in world.plan.kinds:
                victim.storage.database = SimDatabase(world.foundation.image)
        self._until(fault, lambda: self.resume_guards(victims))

    def resume_guards(self, victims: list[Machine], above: int | None = None) -> None:
        """Do what `psephos guard resume FOLDER [--above HEIGHT] --yes` does, on each of these machines."""
        domain = self._world.foundation.domain
        for victim in victims:
            victim.kill()
            records = victim.storage.guard or create_records(domain, victim.key.address, lost=True)
            guard, _ = replay(records, domain, victim.key.address)
            if not guard.has_recovered:
                guard.note_resumption(above)
                victim.storage.replace_guard(guard.snapshot_records())
                self._world.referee.resumes(victim.key.address)
                self.resumed_count += 1

    def _stale_guard(self, fault: Fault, machine: Machine) -> None:
        """Restore an old copy of a node's sign guard.

        The node may then act arbitrarily, so this fault is applied to at most f nodes. The node's links are usually
        slowed down, so that it has time to sign before its peers show it the signatures that it has forgotten.
        """
        world, old = self._world, self._old_guards.get(machine.index)
        if old and self._budget.allow_stale_guard(machine):
            self._budget.stale.add(machine.index)
            world.referee.faulty.add(machine.key.address)
            self._kill(fault, machine)
            machine.old_guard = world.random.choice(old)
            machine.storage.replace_guard(machine.old_guard)
            world.network.lags_us[machine.index] = LAG_US * (fault.amount % 4)
        elif old:
            self._skip(fault, machine.name)
        else:
            self._skip(fault, machine.name, "there was no old copy yet")

    def _snapshot(self) -> None:
        for machine in self._world.machines:
            old = self._old_guards.setdefault(machine.index, [])
            if machine.storage.guard is not None:
                old.append(machine.storage.guard)
                del old[:-SNAPSHOTS_MAX]
        if not self._stopped:
            self._world.scheduler.after(SNAPSHOT_US, self._snapshot)
