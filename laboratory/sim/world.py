"""Runs one simulation: starts the nodes, injects the plan's faults, then checks that all agree and make progress."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Protocol
from unittest.mock import patch

from chain import signing
from chain.finality import MessageKind, Statement, quorum
from chain.genesis import Genesis
from laboratory.plan import TIMER_LIES, Hardware, LinkQuality, Plan
from laboratory.sim import researcher
from laboratory.sim.budget import FaultBudget
from laboratory.sim.byzantine import ByzantineHistory, ByzantineTimers, ByzantineValidator
from laboratory.sim.client import Client, SteadyClient
from laboratory.sim.clock import Clock
from laboratory.sim.disk import MachineStorage, SimDatabase
from laboratory.sim.faults import ISOLATED_PROPOSERS, LOST_HISTORY
from laboratory.sim.filler import Filler
from laboratory.sim.foundation import foundation
from laboratory.sim.governor import Governor
from laboratory.sim.injector import SimInjector
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.node import Machine, SimProcess, Stage
from laboratory.sim.override import QuorumLoss
from laboratory.sim.progress import ProgressWatch, has_executable
from laboratory.sim.restore import Restore
from laboratory.sim.timer_bounds import TimerWatch
from merkle import patricia, trienode
from merkle.trienode import Node
from node.consensus.guard import create_records
from node.consensus.messages import Message
from node.runtime import signer_cache
from node.runtime.interfaces import Peers

RECOVERY_US = 60_000_000  # once the faults end, all heads must be equal and advancing within this time
BACKOFF_US_MAX = 8_000_000  # the longest timeout that follows from a round's number
QUORUM_BACK_US = BACKOFF_US_MAX + 3_500_000  # deadline for a block after reconnection: that timeout plus one round
CONTRACT_CALL_US = 350_000  # time between two calls of a contract
CHECK_INTERVAL_US = 50_000
# The longest time that a transaction may wait for a block: half the interval between empty blocks, plus the time
# lost in rounds whose proposer is absent.
WORK_WAITS_US = 2_500_000
OVERHEARD_MAX = 200
EVENTS_MAX = 600_000  # for seven validators and twenty seconds of a random run
FAULT_FREE_LINKS = LinkQuality()
RATE = 10  # ballots a second, unless the plan says otherwise; fewer above seven validators, whose blocks cost more


@lru_cache(maxsize=200_000)
def _recover(digest: bytes, signature: bytes) -> bytes:
    return signing.recover(digest, signature)


def recover(digest: bytes, signature: bytes) -> bytes:
    """`chain.signing.recover`, with a cache that all nodes and runs share."""
    return _recover(digest, signature)


@lru_cache(maxsize=50_000)
def _decode_node(data: bytes) -> Node:
    return trienode.decode(data)


def decode_node(data: bytes) -> Node:
    """`merkle.trienode.decode`, with a cache. A branch is copied, since callers may change it."""
    node = _decode_node(data)
    return list(node) if isinstance(node, list) else node


@contextmanager
def _shared_caches() -> Iterator[None]:
    """Cache the results of expensive pure functions for all nodes."""
    with (
        patch.object(signer_cache, "recover", recover),
        patch.object(patricia, "decode", decode_node),
        patch.object(Statement, "digest", lru_cache(maxsize=10_000)(Statement.digest)),
    ):
        yield


class Guest(Protocol):
    """Further users of a simulated network, such as the voters and trustees of a secret election."""

    def __init__(self, world: "World") -> None: ...

    @staticmethod
    def amend(genesis: Genesis) -> Genesis:
        """The genesis with the accounts that these users need."""

    def start(self) -> None:
        """Begin to use the network."""

    def is_done(self, process: SimProcess) -> bool:
        """Whether this node's chain has all their work. Raises BrokenInvariant if it is wrong."""


class World(Stage):
    """A network in one process and one thread. All its random choices come from the plan's seed."""

    def __init__(self, plan: Plan, guest: type[Guest] | None = None) -> None:
        super().__init__(plan, foundation(plan.validators, plan.observers, guest.amend if guest else None), recover)
        self._has_replayer = "replay" in plan.liars.values()
        self._keeps_history = LOST_HISTORY in plan.liars.values()
        self.machines = [self._machine(index, of=index) for index in range(len(plan.nodes))]
        for index, lie in sorted(self.lies.items()):
            self._make_byzantine(self.machines[index], lie)
        self.clients = [self._client(number) for number in range(len(plan.gateways))]
        self.filler = Filler(self)
        self.timer_watch = TimerWatch(self)
        self.budget = FaultBudget(self)
        self.governor = Governor(self, self.budget)
        self.quorum_loss = QuorumLoss(self, self.budget, self.governor)
        self.restore = Restore(self, self.clients)
        self.injector = SimInjector(self, self.clients, self.budget, self.governor, self.quorum_loss, self.restore)
        self.injector.may_lose_blocks = guest is None
        self.contract_calls = 0
        self.guest = guest(self) if guest else None
        self.has_recovered = False
        # Set while every node holds an executable transaction: the time (µs) and the height at which that wait began.
        self._waits: tuple[int, int] | None = None
        self._all_sign = False
        self._faults_ended_us = 0
        self._faults_ended_height = 0
        self.reconnected_us: int | None = None  # when all nodes were connected after the faults
        self._reconnected_height = 0
        self._learned_us = 0  # by how much lost messages had lengthened the longest timeout beyond BACKOFF_US_MAX
        self.next_block_us: int | None = None  # when the first block after the faults came

    def _machine(self, index: int, *, of: int, name: str = "") -> Machine:
        key = self.foundation.keys[of]
        plan = self.plan
        hardware = plan.machines.get(plan.nodes[of], Hardware())
        clock = Clock(self.scheduler, rate=hardware.clock_rate, skew_s=hardware.skew_s)
        is_empty = index >= plan.validators and of == index and plan.empty_observers
        image = {} if is_empty else self.foundation.image
        storage = MachineStorage(SimDatabase(image), create_records(self.foundation.domain, key.address))
        machine = Machine(self, index, name or plan.nodes[index], key, storage, clock)
        machine.sync_us = hardware.sync_us
        return machine

    def _make_byzantine(self, machine: Machine, lie: str) -> None:
        machine.honest = False
        self.checker.faulty.add(machine.key.address)
        if lie == "twin":
            twin = self._machine(len(self.machines), of=machine.index, name=f"twin of {machine.name}")
            twin.honest = False
            self.machines.append(twin)

    def _client(self, number: int) -> Client:
        plan = self.plan
        if not plan.erratic_ballots:
            return SteadyClient(self, plan.rate or RATE / self._size)
        interval_us = self.random.choice((50_000, 200_000, 600_000))
        return Client(self, number, ballots_max=plan.erratic_ballots, interval_us=interval_us)

    @property
    def _size(self) -> float:
        """How many times more messages a block takes than among seven validators; at least 1."""
        return max(1, self.plan.validators / 7) ** 2

    # -- calls from other modules --------------------------------------------------------------------------------

    def wrap_peers(self, process: SimProcess, peers: Peers) -> Peers:
        lie = self.lies.get(process.machine.index)
        if lie is None or lie == "twin":
            return peers
        if lie in TIMER_LIES:
            return ByzantineTimers(self, process, peers, lie)
        if lie == LOST_HISTORY:
            return ByzantineHistory(self, process, peers, self.restore.lost)
        return ByzantineValidator(self, process, peers, lie, self.quorum_loss.prepares)

    def overhear(self, payload: bytes, signer: bytes, message: Message) -> None:
        """Save a consensus message for Byzantine validators to reuse.

        Byzantine validators collect the ROUND-CHANGEs that name no prepared block, because these can justify any new
        block.
        """
        signed = message.signed
        block = message.attachments.block
        if block is not None:
            self.proposed[block.hash] = block
        statement = signed.statement
        if block is not None and statement.kind is MessageKind.PROPOSAL:
            self.timer_watch.note_proposal(block, statement.round)
        self.quorum_loss.overhear(signer, signed)
        if self._keeps_history:
            self.restore.overhear(signer, message)
        if statement.kind is MessageKind.ROUND_CHANGE and statement.block_hash is None:
            self.round_changes.setdefault((statement.height, statement.round), {})[signer] = signed
        if self._has_replayer and (len(self.overheard) < OVERHEARD_MAX or self.random.random() < 0.05):
            self.overheard.append((signer, payload))
            if len(self.overheard) > OVERHEARD_MAX:
                self.overheard.pop(self.random.randrange(len(self.overheard)))

    def announce_block(self) -> None:
        self.measure_quorum()
        for client in self.clients:
            client.hear_of_block()

    # -- the run -------------------------------------------------------------------------------------------------

    def run(self) -> None:
        """Run the plan to its end. Raises BrokenInvariant."""
        with _shared_caches():
            for machine in self.machines:
                self.scheduler.after(self.random.randint(0, 300_000), machine.start)
            self.scheduler.after(self.recorder.origin_us, self._begin)
            work = max(1, self.plan.duration_s / 20) * max(1, self.plan.rate / RATE)
            for _ in range(events_max := int(EVENTS_MAX * self._size * work)):
                if not self.scheduler.run_next() or self.has_recovered:
                    break
            else:
                raise BrokenInvariant("liveness", f"no end after {events_max} events, {self._describe()}")
        for process in self.honest_processes():
            self.contract_calls = researcher.check(process)
            self.checker.audit(process.machine.name, process.ledger, process.machine.storage.database.image())

    def _begin(self) -> None:
        """Start the load and the plan's time."""
        for client in self.clients:
            client.start()
        self.injector.start()
        self.governor.start()
        self.filler.start()
        self.timer_watch.start()
        ProgressWatch(self, self._describe).start()
        if self.plan.erratic_ballots:
            self.scheduler.after(CONTRACT_CALL_US, self._call_contract)
        if self.guest is not None:
            self.guest.start()
        self.scheduler.after(round(self.plan.duration_s * 1e6), self._end_faults)

    def _call_contract(self) -> None:
        """Call the counter contract at regular intervals until the faults end."""
        if not self.faults_ended:
            self.scheduler.after(CONTRACT_CALL_US, self._call_contract)
            if processes := self.honest_processes():
                researcher.send_next(processes[self.scheduler.now_us // CONTRACT_CALL_US % len(processes)])

    def _end_faults(self) -> None:
        """End all faults, and stop the Byzantine validators.

        If no quorum is left without them, they restart and lie no more.
        """
        self.faults_ended = True
        self._faults_ended_us = self.scheduler.now_us
        self._faults_ended_height = self.checker.height
        self.network.link_quality = FAULT_FREE_LINKS
        self.injector.stop()
        if not self.plan.links.keeps_order or ISOLATED_PROPOSERS in self.plan.kinds:
            self.network.reset()  # messages were lost, and only a new session sends them again
        needs_byzantine = self.plan.validators - len(self.plan.liars) < quorum(self.plan.validators)
        for machine in self.machines:
            machine.end_faults()
            if machine.honest:
                machine.start()
            else:
                machine.kill()
                if needs_byzantine and machine.index in self.lies:
                    del self.lies[machine.index]
                    machine.start()
        self.scheduler.after(CHECK_INTERVAL_US, self._check_recovery)

    def _check_recovery(self) -> None:
        """Check periodically how the network recovers from the faults, and set `has_recovered` once it has."""
        now_us = self.scheduler.now_us
        height = self.checker.height
        if now_us - self._faults_ended_us > RECOVERY_US:
            raise BrokenInvariant("liveness", f"not recovered after {RECOVERY_US // 1_000_000} s: {self._describe()}")
        processes = self.honest_processes()
        everyone = sum(machine.honest and not machine.is_gone for machine in self.machines)
        if self.next_block_us is None and height > self._faults_ended_height:
            self.next_block_us = now_us
        if self.reconnected_us is None and len(processes) == everyone and self.network.is_fully_connected():
            self.reconnected_us = now_us
            self._reconnected_height = height
            if not self.plan.links.keeps_order:  # to a node, lost messages look like a slow network
                longest_ms = max(process.runtime.engine.round_timeout_ms for process in processes)
                self._learned_us = max(0, 1000 * longest_ms - BACKOFF_US_MAX)
            self._all_sign = self._do_all_sign(processes)
            self.clients[0].cast_another()
        is_idle = self.reconnected_us is not None and self.clients[0].is_done
        if is_idle and not self.plan.erratic_ballots and not self._has_gone_on(processes):
            self.clients[0].cast_another()  # or the recovery would wait for empty blocks
        self._check_work(processes, now_us, height)
        waited_us = 0
        if self.reconnected_us is not None and height <= self._reconnected_height:
            waited_us = now_us - self.reconnected_us
        if waited_us > QUORUM_BACK_US + self._learned_us and self._all_sign:
            raise BrokenInvariant(
                "recovery", f"no block {waited_us // 1_000_000} s after all reconnected: {self._describe()}"
            )
        if not self._is_recovered(processes, everyone):
            self.scheduler.after(CHECK_INTERVAL_US, self._check_recovery)

    def _check_work(self, processes: list[SimProcess], now_us: int, height: int) -> None:
        """After the recovery, a transaction that every node holds must not wait for the next empty block."""
        settled = self.reconnected_us is not None and self._all_sign and height > self._reconnected_height
        waits = settled and all(has_executable(process) for process in processes)
        if self._waits is None or not waits or self._waits[1] != height:
            self._waits = (now_us, height) if waits else None
        elif now_us - self._waits[0] > WORK_WAITS_US:
            raise BrokenInvariant(
                "work is done at once", f"no block for {WORK_WAITS_US // 1000} ms: {self._describe()}"
            )

    def _is_recovered(self, processes: list[SimProcess], everyone: int) -> bool:
        height = self.checker.height
        self.has_recovered = (
            self.reconnected_us is not None
            and len(processes) == everyone
            and all(client.is_done for client in self.clients)
            and all(process.ledger.head.number == height for process in processes)
            and self._has_gone_on(processes)
            and self.governor.is_done
            and (self.guest is None or self.guest.is_done(processes[0]))
        )
        return self.has_recovered

    def _has_gone_on(self, processes: list[SimProcess]) -> bool:
        return self.checker.height > self._faults_ended_height + 1 and self._do_all_sign(processes)

    def _do_all_sign(self, processes: list[SimProcess]) -> bool:
        members = [process for process in processes if process.address in self.checker.validators]
        return all(process.runtime.engine.status().signs for process in members)

    def _describe(self) -> str:
        heads = [
            f"{process.machine.name}: head {process.ledger.head.number}, {process.describe()}"
            for process in self.honest_processes()
        ]
        owed = [f"{len(client.owed)} owed, {len(client.in_flight)} in flight" for client in self.clients]
        return "; ".join([*heads, *owed])
