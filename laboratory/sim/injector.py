"""Injects the plan's faults, and ends them all when the fault-free phase of the run begins.

Whatever is done to a node is noted by `_note`, at that moment and under its own kind, and what is left undone by
`_skip`. tests/laboratory/sim/test_sim_truth.py compares these notes with what the machines underwent.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import permutations
from typing import NamedTuple

from chain.finality import MessageKind as Step
from chain.finality import proposer
from laboratory.plan import Fault
from laboratory.record import LIE, NOT_REACHED, InjectedFault, SkippedFault
from laboratory.sim.budget import FaultBudget
from laboratory.sim.client import Client
from laboratory.sim.disk import SimDatabase
from laboratory.sim.faults import CHANGES, ISOLATED_PROPOSERS, RESTORE, SEVERAL_GUARDS
from laboratory.sim.governor import Governor
from laboratory.sim.network import DEAD_PEER_US, Link
from laboratory.sim.node import Machine, Stage
from laboratory.sim.override import QuorumLoss
from laboratory.sim.progress import RestoreWatch
from laboratory.sim.restore import Restore
from node.consensus.codec import decode_message
from node.consensus.guard import create_records, replay
from serving.experiments.link_faults import cuts_gateway

SNAPSHOT_US = 700_000
SNAPSHOTS_MAX = 8
SLOW_COST_US = 8_000
SLOW_CHECK_US = 1_200_000  # longer than round 0
SLOW_SYNC_US = 120_000
SLOW_CHANGE_S = 3
RESTART_S = (0.001, 0.2)  # the bounds of a quick restart
RESUME_S = 0.2  # how long an operator stops a node to resume its guard
POLL_US = 10_000
OPERATOR_US = 12_000_000  # so long an operator watches a stalled chain, before giving `--above`
Action = Callable[[], None]
_GONE = "the node was gone for ever"
_TOO_MANY = "the node lies or has yet to recover, or too many others do"
_NO_SIGNATURE = "no PROPOSAL or PREPARE was signed while the faults lasted"


class Order(NamedTuple):
    """A fault of the plan whose time has come: its place in the plan, and when it was ordered."""

    number: int
    fault: Fault
    at_s: float


def _names(machines: Iterable[Machine]) -> tuple[str, ...]:
    return tuple(machine.name for machine in machines)


class SimInjector:
    """Injects the faults of one run. Skips a loss of data while too many nodes are still recovering."""

    def __init__(
        self,
        world: Stage,
        clients: list[Client],
        budget: FaultBudget,
        governor: Governor,
        quorum_loss: QuorumLoss,
        restore: Restore,
    ) -> None:
        self._restore = restore
        self._watch = RestoreWatch(world)
        self.may_lose_blocks = True  # false if somebody besides the gateways would have to send work again
        self._world = world
        self._budget = budget
        self._governor = governor
        self._quorum_loss = quorum_loss
        self._record = world.recorder.record
        self._now_s = world.recorder.now_s
        self._undo: list[Action] = []
        self._old_guards: dict[int, list[bytes]] = {}
        self._stopped = False
        self.resumed_count = 0  # the number of guards that the operator has resumed
        self._machines = {machine.name: machine for machine in world.machines}
        self._clients = dict(zip(world.plan.gateways, clients, strict=True))
        self._overlapping: dict[object, list[Action]] = {}
        self._awaited: list[SkippedFault] = []  # what has yet to happen, with the reason to give if it never does
        self._unreached = dict(enumerate(world.plan.faults))
        self._kinds: dict[str, Callable[[Order], None]] = {
            "kill": self._kill,
            "power-loss": self._kill,
            "blackout": self._blackout,
            "crash-at-disk-operation": self._crash_at_operation,
            "restart-storm": self._storm,
            "pause": self._pause,
            "slow": lambda order: self._slow(order, self._targets(order), order.fault.for_s),
            "clock-jump": self._jump,
            "partition": self._partition,
            "delay": lambda order: self._delay(order, order.fault.nodes, order.fault.ms, order.fault.for_s),
            "throttle": self._throttle,
            "shatter": self._shatter,
            "one-way-cut": self._one_way,
            ISOLATED_PROPOSERS: self._isolate_proposers,
            "disk-full": self._disk_full,
            "failing-sync": self._failing_sync,
            "wipe": self._wipe,
            "lose-guard": self._lose_guard,
            SEVERAL_GUARDS: self._lose_several_guards,
            RESTORE: self._restore_all,
            "stale-guard": self._stale_guard,
            "set-change": self._change_set,
            "quorum-lost": self._lose_quorum,
        }

    def start(self) -> None:
        """Schedule every fault of the plan, whose time begins now."""
        plan = self._world.plan
        if plan.delay_ms:
            self._delay_links(plan.nodes[: plan.validators], plan.delay_ms, math.inf)
        for number, fault in enumerate(plan.faults):
            self._world.scheduler.after(round(fault.at_s * 1e6), partial(self._inject, number))
        self._world.scheduler.after(SNAPSHOT_US, self._snapshot)

    def stop(self) -> None:
        """Stop injecting faults, and end all active faults."""
        self._stopped = True
        while self._undo:
            self._undo[0]()

    def give_up(self) -> None:
        """At the end of a run, note all that has not happened as skipped."""
        now_s = max(0.0, self._now_s())
        self._record.skipped += [replace(awaited, at_s=now_s) for awaited in self._awaited]
        self._record.skipped += [SkippedFault(fault, NOT_REACHED, now_s, None) for fault in self._unreached.values()]

    def _inject(self, number: int) -> None:
        if not self._stopped:
            fault = self._unreached.pop(number)
            self._kinds[fault.kind](Order(number, fault, self._now_s()))

    # -- the notes -----------------------------------------------------------------------------------------------

    def _note(self, order: Order, names: Sequence[str], for_s: float | None, kind: str = "", ms: int = 0) -> None:
        """Note that these processes undergo `kind`, or else the order's, from now for `for_s`; None is for ever."""
        if not names:
            return
        fault = Fault(kind or order.fault.kind, tuple(names), ms=ms, mbit_s=order.fault.mbit_s)
        part_of = "" if fault.kind == order.fault.kind else order.fault.kind
        injected = InjectedFault(fault, self._now_s(), asked_at_s=order.at_s, number=order.number, part_of=part_of)
        self._record.injected.append(injected)
        self._world.measure_quorum()
        if for_s is not None:
            self._until(for_s, partial(self._note_end, injected))

    def _note_end(self, injected: InjectedFault) -> None:
        injected.ended_s = self._now_s()
        self._world.scheduler.after(0, self._world.measure_quorum)
        if injected.kind.stops:
            for name in injected.fault.nodes:
                self._world.scheduler.after(0, partial(self._await_back, injected, name))

    def _await_back(self, injected: InjectedFault, name: str) -> None:
        if (self._clients.get(name) or self._machines[name]).is_up:
            injected.answered_s[name] = self._now_s()
        else:
            self._world.scheduler.after(POLL_US, partial(self._await_back, injected, name))

    def _skip(self, order: Order, names: Sequence[str], reason: str, kind: str = "") -> None:
        """Note that these processes are spared the order, or its part of this `kind`."""
        fault = Fault(kind or order.fault.kind, tuple(names), order.fault.at_s)
        self._record.skipped.append(
            SkippedFault(fault, reason, self._now_s(), order.at_s, order.fault.kind if kind else "")
        )

    def _expect(self, order: Order, names: Sequence[str], reason: str) -> SkippedFault:
        """Note that the order counts as skipped, with this reason, unless the result is taken out of `_awaited`."""
        awaited = SkippedFault(replace(order.fault, nodes=tuple(names)), reason, order.at_s, order.at_s)
        self._awaited.append(awaited)
        return awaited

    def _deferred(self, order: Order, names: Sequence[str], reason: str, act: Action) -> Action:
        """A function that does `act` once. Unless it is called while the faults last, the order counts as skipped."""
        awaited = self._expect(order, names, reason)

        def once() -> None:
            if not self._stopped and awaited in self._awaited:
                self._awaited.remove(awaited)
                act()

        return once

    # -- what all kinds share ------------------------------------------------------------------------------------

    def _until(self, for_s: float, undo: Action, effect: object = None) -> None:
        """Call `undo` after `for_s`, or when all faults end.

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
        if for_s < math.inf:
            self._world.scheduler.after(round(for_s * 1e6), once)

    def _finite_s(self, order: Order) -> float:
        """The order's `for_s`, or else the rest of the plan."""
        return (
            order.fault.for_s if order.fault.for_s < math.inf else max(0.0, self._world.plan.duration_s - self._now_s())
        )

    def _targets(self, order: Order) -> list[Machine]:
        """The machines that the order names. It is skipped for those that are gone."""
        named = [self._machines[name] for name in order.fault.nodes if name in self._machines]
        if gone := [machine for machine in named if machine.is_gone]:
            self._skip(order, _names(gone), _GONE)
        return [machine for machine in named if not machine.is_gone]

    def _remaining(self) -> list[Machine]:
        return [machine for machine in self._world.machines if not machine.is_gone]

    # -- processes -----------------------------------------------------------------------------------------------

    def _hold(self, machine: Machine, for_s: float, *, silently: bool = False) -> None:
        """Kill a machine's process, and keep it from starting for so long."""

        def undo() -> None:
            machine.is_held = False
            if not self._stopped:
                machine.start()

        machine.is_held = True
        machine.kill(silently=silently)
        self._until(for_s, undo, ("dead", machine))

    def _take_down(self, order: Order, machines: Sequence[Machine], for_s: float, kind: str = "") -> None:
        """Hold these machines, and note that under `kind`, or else under that of the order."""
        for machine in machines:
            self._hold(machine, for_s, silently=(kind or order.fault.kind) in ("power-loss", "blackout"))
        self._note(order, _names(machines), for_s, kind)

    def _kill(self, order: Order) -> None:
        fault = order.fault
        machines = self._targets(order)
        for machine in machines:
            self._hold(machine, fault.for_s, silently=fault.kind == "power-loss")
        gateways = [name for name in fault.nodes if name in self._clients]
        for name in gateways:
            self._clients[name].kill()
            self._until(fault.for_s, self._clients[name].revive, ("dead", name))
        self._note(order, [*_names(machines), *gateways], fault.for_s)

    def _blackout(self, order: Order) -> None:
        self._all_lose_power(order, order.fault.for_s, "blackout")

    def _all_lose_power(self, order: Order, for_s: float, kind: str) -> None:
        if order.fault.staggered:
            for machine in self._remaining():
                self._take_down(order, [machine], for_s * self._world.random.uniform(0.5, 1.5), kind)
        else:
            self._take_down(order, self._remaining(), for_s, kind)

    def _crash_at_operation(self, order: Order) -> None:
        reason = "the node did not get to that disk operation, or a later fault of this kind took its place"
        for machine in self._targets(order):
            crash = partial(self._take_down, order, [machine], order.fault.for_s)
            machine.crash_in = order.fault.amount
            machine.on_crash = self._deferred(order, [machine.name], reason, crash)

    def _storm(self, order: Order) -> None:
        every_s = self._finite_s(order) / order.fault.amount
        for machine in self._targets(order):
            for time in range(order.fault.amount):
                restart = partial(self._restart, order, machine)
                kill = self._deferred(order, [machine.name], "the faults ended before this kill", restart)
                self._world.scheduler.after(int(1e6 * every_s * (time + self._world.random.random())), kill)

    def _restart(self, order: Order, machine: Machine, kind: str = "") -> None:
        if machine.process is None:
            self._skip(order, [machine.name], "the node was not running", kind)
        else:
            self._take_down(order, [machine], self._world.random.uniform(*RESTART_S), kind)

    def _pause(self, order: Order) -> None:
        names = [*_names(self._targets(order)), *(name for name in order.fault.nodes if name in self._clients)]
        for name in names:
            self._freeze(name, is_frozen=True)
            self._until(order.fault.for_s, partial(self._freeze, name, is_frozen=False), ("paused", name))
        self._note(order, names, order.fault.for_s)

    def _freeze(self, name: str, *, is_frozen: bool) -> None:
        if name in self._clients:
            self._clients[name].is_frozen = is_frozen
            return
        machine = self._machines[name]
        machine.is_frozen = is_frozen
        if machine.process is not None:
            if is_frozen:
                machine.process.pause()
            else:
                machine.process.resume()

    def _slow(self, order: Order, machines: Sequence[Machine], for_s: float) -> None:
        def set_speed(machine: Machine, cost_us: int, sync_us: int, check_us: int) -> None:
            machine.cost_us = cost_us
            machine.sync_us = sync_us
            machine.check_us = check_us

        for machine in machines:
            undo = partial(set_speed, machine, machine.cost_us, machine.sync_us, machine.check_us)
            set_speed(machine, SLOW_COST_US, SLOW_SYNC_US, SLOW_CHECK_US)
            self._until(for_s, undo, ("slow", machine))
        self._note(order, _names(machines), for_s, "slow")

    def _jump(self, order: Order) -> None:
        random = self._world.random
        machines = self._targets(order)
        for machine in machines:
            machine.clock.skew_s += random.choice((-1, 1)) * order.fault.amount * random.choice((1, 10))
        self._note(order, _names(machines), math.inf)

    # -- the validators ------------------------------------------------------------------------------------------

    def _change_set(self, order: Order) -> None:
        """Propose a change of the validator set. It is in effect once the chain has it, even after the faults.

        With `slow_one`, messages from new validators reach one node before it sees the change.
        """
        world = self._world
        before = set(self._world.checker.validators)
        campaign = self._governor.ask()
        if campaign is None:
            self._skip(order, (), "another change was under way, or the chosen one was not possible or not safe")
            return
        target = campaign.target
        names = _names(one for one in world.machines if one.key.address in before ^ set(target))
        awaited = self._expect(order, names, "the votes did not become final")

        def look() -> None:
            is_voted = world.checker.validators == target and not world.checker.set_model.overridden
            if is_voted and awaited in self._awaited:
                self._awaited.remove(awaited)
                self._note(order, names, 0)

        world.checker.on_new_block = look  # the next change is proposed only after this one
        if order.fault.slow_one:
            self._slow(order, [world.random.choice(self._remaining())], SLOW_CHANGE_S)

    def _lose_quorum(self, order: Order) -> None:
        if self._quorum_loss.happened or self._quorum_loss.awaited is not None:
            self._skip(order, (), "a run loses its quorum for good only once")
            return
        awaited = self._expect(order, (), "no healthy validators with all blocks could be left, or time ran out")

        def stop_all(byzantine: Machine | None) -> None:
            self._awaited.remove(awaited)
            gone = [machine for machine in self._world.machines if machine.is_gone]
            for machine in gone:
                machine.kill(silently=True)
            self._note(order, _names(gone), None)
            for machine in self._remaining():
                # The Byzantine validator starts before all others.
                share = 0 if machine is byzantine else self._world.random.random()
                self._take_down(order, [machine], share * self._finite_s(order), "power-loss")
            if byzantine is not None:
                self._note(order, [byzantine.name], math.inf, LIE)
            elif order.fault.liar:
                self._skip(order, (), "too few validators were left to tolerate a Byzantine validator", LIE)

        self._quorum_loss.await_moment(order.fault, stop_all)

    # -- links ---------------------------------------------------------------------------------------------------

    def _indexes(self, names: Iterable[str]) -> list[int]:
        return [self._machines[name].index for name in names]

    def _all_links(self) -> list[Link]:
        return list(permutations(range(len(self._world.machines)), 2))

    def _partition(self, order: Order) -> None:
        side = order.fault.nodes
        inside = self._indexes(name for name in side if name in self._machines)
        self._cut([(a, b) for a, b in self._all_links() if (a in inside) != (b in inside)], order.fault.for_s)
        for gateway, client in self._clients.items():
            if beyond := [name for name in self._machines if cuts_gateway(side, gateway, name)]:
                client.cuts.update(beyond)
                self._until(order.fault.for_s, partial(client.cuts.subtract, beyond))
        self._note(order, order.fault.nodes, order.fault.for_s)

    def _shatter(self, order: Order) -> None:
        if self._has_links(order):
            self._cut(self._all_links(), order.fault.for_s)
            self._note(order, list(self._machines), order.fault.for_s)

    def _has_links(self, order: Order) -> bool:
        """Whether there are links for the order to act on. If not, it is skipped."""
        if len(self._machines) == 1:
            self._skip(order, order.fault.nodes, "a single node has no links")
        return len(self._machines) > 1

    def _one_way(self, order: Order) -> None:
        sender, receiver = self._indexes(order.fault.nodes)
        self._cut([(sender, receiver)], order.fault.for_s)
        self._note(order, order.fault.nodes, order.fault.for_s)

    def _delay(self, order: Order, names: Sequence[str], ms: int, for_s: float) -> None:
        if self._has_links(order):
            self._delay_links(names, ms, for_s)
            self._note(order, names, for_s, "delay", ms)

    def _delay_links(self, names: Sequence[str], ms: int, for_s: float) -> None:
        network = self._world.network
        far = set(self._indexes(names))
        added_us = 1000 * ms
        if added_us >= DEAD_PEER_US:  # no session survives such a silence
            self._cut([link for link in self._all_links() if not far.isdisjoint(link)], for_s)
        else:
            network.delays.append((far, added_us))
            self._until(for_s, lambda: network.delays.remove((far, added_us)))

    def _throttle(self, order: Order) -> None:
        if self._has_links(order):
            network = self._world.network
            fault = order.fault
            network.throttles.append(throttle := (set(self._indexes(fault.nodes)), fault.mbit_s))
            self._until(fault.for_s, partial(network.throttles.remove, throttle))
            self._note(order, fault.nodes, fault.for_s)

    def _cut(self, links: list[Link], for_s: float) -> None:
        self._world.network.cut(links)
        self._until(for_s, lambda: self._world.network.heal(links))

    def _isolate_proposers(self, order: Order) -> None:
        """Deliver each round's PREPAREs only to its proposer, and drop that proposer's next ROUND-CHANGE.

        The next proposer never learns of the prepared block, so it proposes a different one. No block becomes final.
        """
        world = self._world

        def is_lost(sender: bytes, receiver: bytes, payload: bytes) -> bool:
            statement = decode_message(payload).statement
            validators = world.checker.set_model.at(statement.height)
            round_ = statement.round
            if statement.kind is Step.PREPARE:
                return receiver != proposer(validators, statement.height, round_)
            if statement.kind is Step.ROUND_CHANGE:
                return sender == proposer(validators, statement.height, round_ - 1)
            return statement.kind is Step.COMMIT

        def undo() -> None:
            world.network.is_lost = None

        if self._has_links(order):
            world.network.is_lost = is_lost
            self._until(order.fault.for_s, undo, ISOLATED_PROPOSERS)
            self._note(order, list(self._machines), order.fault.for_s)

    # -- disks ---------------------------------------------------------------------------------------------------

    def _disk_full(self, order: Order) -> None:
        def make_room(machine: Machine) -> None:
            machine.storage.is_full = False

        machines = self._targets(order)
        for machine in machines:
            machine.storage.is_full = True
            machine.down_us = self._world.random.randint(50_000, 500_000)
            self._until(order.fault.for_s, partial(make_room, machine), ("full", machine))
        self._note(order, _names(machines), order.fault.for_s)

    def _failing_sync(self, order: Order) -> None:
        reason = "the node synced nothing while the faults lasted, or a later fault of this kind took its place"
        for machine in self._targets(order):
            fail = partial(self._take_down, order, [machine], self._world.random.uniform(0.05, 2))
            machine.storage.fails_next = True
            machine.on_failed_sync = self._deferred(order, [machine.name], reason, fail)

    def _kill_to_lose_data(self, order: Order, machines: Sequence[Machine]) -> list[Machine]:
        """Take down those machines whose loss of data the network can bear, and return them. The rest are spared."""
        victims = []
        for machine in machines:
            if self._budget.allow_data_loss(machine):
                self._hold(machine, order.fault.for_s)  # before we ask for the next: while it runs, it seems recovered
                victims.append(machine)
            else:
                self._skip(order, [machine.name], _GONE if machine.is_gone else _TOO_MANY)
        self._note(order, _names(victims), order.fault.for_s)
        return victims

    def _wipe(self, order: Order) -> None:
        for machine in self._kill_to_lose_data(order, self._targets(order)):
            machine.storage.database = SimDatabase()

    def _lose_guard(self, order: Order) -> None:
        if order.fault.after_signing:
            for machine in self._targets(order):
                lose = partial(self._lose_guards_now, order, [machine])
                machine.after_signing.append(self._deferred(order, [machine.name], _NO_SIGNATURE, lose))
        else:
            self._lose_guards_now(order, self._targets(order))

    def _lose_guards_now(self, order: Order, machines: Sequence[Machine]) -> None:
        fault = order.fault
        victims = self._kill_to_lose_data(order, machines)
        for victim in victims:
            self._world.checker.forgets(victim.key.address)
            victim.storage.replace_guard(None)
        if fault.wipe:
            for victim in victims:
                victim.storage.database = SimDatabase()
            self._note(order, _names(victims), fault.for_s, "wipe")
        if victims and fault.restart_others:  # so that they forget the victims' signatures
            for other in self._remaining():
                if other not in victims:
                    self._restart(order, other, "kill")

    def _lose_several_guards(self, order: Order) -> None:
        if not order.fault.after_signing:
            self._lose_several_guards_now(order)
            return
        world = self._world
        lose = self._deferred(order, order.fault.nodes, _NO_SIGNATURE, partial(self._lose_several_guards_now, order))

        def soon() -> None:
            world.scheduler.after(world.random.randint(0, 10_000), lose)

        self._machines[order.fault.nodes[0]].after_signing.append(soon)

    def _lose_several_guards_now(self, order: Order) -> None:
        world = self._world
        fault = order.fault
        is_recovering = any(world.machines[index].honest for index in self._budget.unhealthy())
        if is_recovering or self._budget.proposed_set or self._quorum_loss.happened:
            self._skip(order, fault.nodes, "a node has yet to recover, or the validators were changing")
            return
        if world.checker.may_byzantine_hold_next_block():
            self._skip(
                order,
                fault.nodes,
                "a Byzantine validator may be the only one with the newest block, which needs a `restore`",
            )
            return
        validators = [machine for machine in self._remaining() if machine.key.address in world.checker.validators]
        if all(one.storage.database.head_height < self._restore.newest_copy().head_height for one in validators):
            self._skip(order, fault.nodes, "only an observer has the newest block, which needs a `restore`")
            return
        for_s = self._finite_s(order)
        victims = [self._machines[name] for name in fault.nodes]

        def resume() -> None:
            present = [victim for victim in victims if not victim.is_gone]
            self._take_down(order, present, RESUME_S, "kill")
            self.resume_guards(present)
            self._watch.begin()
            self._attend(order, present)

        self._all_lose_power(order, for_s / 4, "power-loss")
        self._restore.keep_history(world.checker.height)
        for victim in victims:
            self._budget.recovering[victim.index] = world.checker.height
            world.checker.forgets(victim.key.address)
            victim.storage.replace_guard(None)
        self._note(order, fault.nodes, for_s)
        self._until(for_s, resume)
        if fault.wipe:
            self._wipe_all_but_the_newest(order, victims)

    def _wipe_all_but_the_newest(self, order: Order, victims: list[Machine]) -> None:
        newest = max(victims, key=lambda machine: (machine.honest, machine.storage.database.head_height))
        others = [victim for victim in victims if victim is not newest]
        if "set-change" in self._world.plan.kinds:
            self._skip(order, _names(others), "the plan also changes the validators", "wipe")
            return
        for victim in others:
            victim.storage.database = SimDatabase(self._world.foundation.image)
        self._note(order, _names(others), 0, "wipe")

    def _attend(self, order: Order, victims: list[Machine]) -> None:
        """Watch resumed guards until they sign.

        If a Byzantine validator or a claim holds them up, give `--above`, once.
        """
        world = self._world
        before = self._restore.newest_copy().head_height

        def look() -> None:
            waiting = [one for one in victims if one.honest and not one.is_gone and not self._has_recovered(one)]
            statuses = [one.process.runtime.engine.status() for one in waiting if one.process is not None]
            is_held_up = world.plan.liars or any(status.claims for status in statuses)
            head = self._restore.newest_copy().head_height
            if waiting and is_held_up and head == before:
                self._take_down(order, waiting, RESUME_S, "kill")
                for machine in waiting:
                    self._until(RESUME_S, machine.start)  # also after the end of the faults
                self.resume_guards(waiting, head)
                self._watch.begin()
            elif waiting:
                self._attend(order, waiting)

        world.scheduler.after(OPERATOR_US, look)

    def _has_recovered(self, machine: Machine) -> bool:
        records = machine.storage.guard
        return (
            records is not None and replay(records, self._world.foundation.domain, machine.key.address)[0].has_recovered
        )

    def _restore_all(self, order: Order) -> None:
        world = self._world
        machines = self._remaining()
        for_s = self._finite_s(order)
        if world.plan.kinds & {*CHANGES} or (order.fault.lose_blocks and not self.may_lose_blocks):
            self._skip(order, (), "the plan also changes the validators, or has work that nobody would send again")
            return
        timestamp = self._restore.choose_timestamp(world.plan.duration_s - self._now_s())
        if timestamp is None:
            self._skip(order, (), "a fast clock has dated a block after the end of the plan")
            return

        def resume() -> None:
            self.resume_guards(machines, self._restore.newest_copy().head_height)
            self._watch.begin()

        self._until(for_s, resume)  # before the machines start
        self._take_down(order, machines, for_s)
        backup = self._restore.choose_backup(is_old=order.fault.lose_blocks)
        self._restore.restore(machines, backup, timestamp)
        self._budget.recovering = {machine.index: backup.head_height for machine in machines}
        self._old_guards.clear()  # a node refuses to start with a guard that holds a lost block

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
                self._world.checker.resumes(victim.key.address)
                self.resumed_count += 1

    def _stale_guard(self, order: Order) -> None:
        """Restore old copies of sign guards. Such a node may act arbitrarily, so this happens to at most f nodes.

        With `lag_ms`, a node has time to sign before its peers show it the signatures that it has forgotten.
        """
        world = self._world
        victims = []
        for machine in self._targets(order):
            if not self._old_guards.get(machine.index):
                self._skip(order, [machine.name], "there was no old copy yet")
            elif not self._budget.allow_stale_guard(machine):
                self._skip(order, [machine.name], _TOO_MANY)
            else:
                self._budget.stale.add(machine.index)
                world.checker.faulty.add(machine.key.address)
                self._hold(machine, order.fault.for_s)
                victims.append(machine)
        self._note(order, _names(victims), order.fault.for_s)
        for victim in victims:
            victim.old_guard = world.random.choice(self._old_guards[victim.index])
            victim.storage.replace_guard(victim.old_guard)
        if victims and order.fault.lag_ms:
            self._delay(order, _names(victims), order.fault.lag_ms, math.inf)

    def _snapshot(self) -> None:
        for machine in self._world.machines:
            old = self._old_guards.setdefault(machine.index, [])
            if machine.storage.guard is not None:
                old.append(machine.storage.guard)
                del old[:-SNAPSHOTS_MAX]
        if RESTORE in self._world.plan.kinds:
            self._restore.back_up()
        if not self._stopped:
            self._world.scheduler.after(SNAPSHOT_US, self._snapshot)
