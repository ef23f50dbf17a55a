"""A node's machine, its process, and the stage that all machines share.

The process runs the real node, wired as in `node.service`, on simulated I/O.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import lru_cache
from random import Random
from typing import Any

from chain.block import Block
from chain.contracts.elections.proofs import SignedBallots, check_ballots
from chain.contracts.members import is_gateway
from chain.errors import InvalidSignature, InvalidTransaction, PeerError
from chain.finality import Certificate, Recover, Statement, quorum
from chain.finality import MessageKind as Step
from chain.fork import Fork
from chain.outcome import Executed
from chain.override import Override
from chain.signing import SigningKey
from chain.transaction import Transaction
from laboratory.plan import Plan
from laboratory.sim.clock import Clock
from laboratory.sim.disk import DiskFailed, MachineStorage, SimDisk
from laboratory.sim.faults import ISOLATED_PROPOSERS
from laboratory.sim.foundation import RUN_KEYS, Foundation
from laboratory.sim.invariants import BrokenInvariant, InvariantChecker
from laboratory.sim.network import SimNetwork, SimPeers
from laboratory.sim.recorder import Recorder
from laboratory.sim.scheduler import Scheduler, Timer
from laboratory.sim.tasks import Resume, Suspension, Task
from node.config import CLOCK_DRIFT_MAX_S
from node.consensus import events as consensus
from node.consensus.codec import decode_message
from node.consensus.evidence import Evidence
from node.consensus.guard import GuardCorrupt, GuardState, create_records, replay
from node.consensus.messages import Message, SignedStatement, authenticate
from node.mempool.gossip import Gossip
from node.mempool.intake import GarbledTransaction
from node.mempool.pool import MempoolLimits
from node.p2p import payloads
from node.p2p.events import FrameReceived, PeerEvent, Transit
from node.p2p.kinds import FrameKind
from node.runtime.inbox import WOKEN, Inbox, InboxFull
from node.runtime.interfaces import Peers
from node.runtime.loop import Runtime
from node.storage.ledger import Ledger

SPINS_MAX = 2_000  # limit on wake-ups per simulated second; more than this means a busy loop
# After it starts, a node rebuilds the filters of its record index step by step. The simulator slows this down on
# every second start: the node then handles this many events per step, so it joins the network with incomplete filters.
SLOW_WARM_EVENTS = 200
EARLY_KEPT_MIN = 8  # a node must keep at least this many statements per sender for a future height
LIMITS = MempoolLimits(transactions_max=500)
_decode_once = lru_cache(maxsize=8)(decode_message)  # a large message is sent to each peer apart


def read_height(payload: bytes) -> int:
    """Read the height from a consensus message, which is [[step, height, …], …] in msgpack."""
    first = payload[3]
    return first if first < 0x80 else int.from_bytes(payload[4 : 4 + 2 ** (first - 0xCC)], "big")


class Stage(ABC):
    """The things that all actors of a run share: time, chance, links, machines, and those who watch them.

    `World` is the stage on which a plan is played. It answers the three calls that need the actors themselves.
    """

    def __init__(self, plan: Plan, foundation: Foundation, recover: Recover) -> None:
        self.plan = plan
        self.foundation = foundation
        self.recover = recover
        self.random = Random(f"world {plan.seed}")
        self.scheduler = Scheduler()
        is_slow = bool(plan.delay_ms or plan.kinds & {"throttle", "delay"})
        self.network = SimNetwork(self.scheduler, self.random, plan.links, has_wires=is_slow)
        self.checker = InvariantChecker(foundation.domain, foundation.genesis.validators, foundation.blocks, recover)
        names = {key.address: name for key, name in zip(foundation.keys, plan.nodes, strict=True)}
        self.recorder = Recorder(plan, self.scheduler, self.checker, names)
        self.machines: list[Machine] = []
        self.faults_ended = False
        self.senders: dict[bytes, bytes] = {}  # a transaction's hash → its sender, recovered once for all nodes
        self.lies = {plan.nodes.index(name): lie for name, lie in plan.liars.items()}  # by a machine's index
        # What Byzantine validators can reuse:
        self.proposed: dict[bytes, Block] = {}  # by hash
        self.overheard: list[tuple[bytes, bytes]] = []  # (signer, payload)
        self.round_changes: dict[tuple[int, int], dict[bytes, SignedStatement]] = {}  # by (height, round), and signer

    def honest_processes(self) -> "list[SimProcess]":
        """The running processes of honest machines."""
        return [machine.process for machine in self.machines if machine.honest and machine.process is not None]

    def measure_quorum(self) -> None:
        """Tell the recorder whether there is a quorum now, if the run is to be reported."""
        if self.recorder.is_tracing:
            self.recorder.note_quorum(self.has_quorum())

    def has_quorum(self) -> bool:
        """Whether a quorum of the validators can sign, and each of them hears a quorum.

        A Byzantine validator need hear nobody.
        """
        validators = self.checker.validators
        needed = quorum(len(validators))
        if self.network.is_lost is not None and needed > 1:  # no COMMIT arrives
            return False
        signers = [machine.process for machine in self.machines if machine.process is not None and machine.can_sign]
        signers = [process for process in signers if process.address in validators]
        committing = set()
        for process in signers:
            heard = {other.address for other in signers if self.network.reaches(other, process)}
            if len(heard) >= needed or not process.machine.honest:
                committing.add(process.address)
        return len(committing) >= needed

    def died(self, machine: "Machine") -> None:
        """Restart a process that has ended, as Compose and systemd do."""
        self.scheduler.after(machine.down_us, lambda: self._start_again(machine))

    def _start_again(self, machine: "Machine") -> None:
        if machine.honest or not self.faults_ended:
            machine.start()

    @abstractmethod
    def wrap_peers(self, process: "SimProcess", peers: Peers) -> Peers:
        """The `Peers` that a process sends its messages through.

        A Byzantine validator gets a wrapper that alters them.
        """

    @abstractmethod
    def overhear(self, payload: bytes, signer: bytes, message: Message) -> None:
        """Take note of a consensus message that some node sends."""

    @abstractmethod
    def announce_block(self) -> None:
        """Tell the gateways that an honest node has a new block."""


class Machine:
    """The parts of a node that outlive its processes: key, disk, clocks. Only `honest` machines are checked."""

    def __init__(
        self, world: Stage, index: int, name: str, key: SigningKey, storage: MachineStorage, clock: Clock
    ) -> None:
        self.world = world
        self.index = index
        self.name = name
        self.key = key
        self.storage = storage
        self.clock = clock
        self.honest = True
        self.policy = consensus.Policy()
        self.cost_us = 100  # cost of handling one event
        self.sync_us = 2_000  # mean duration of a sync
        self.check_us = 0  # time to check a block with transactions, and again for each batch of secret ballots
        self.overrides: tuple[Override, ...] = ()
        self.is_held = False  # a fault keeps the process from starting
        self.is_frozen = False  # a fault pauses the process, even one that starts meanwhile
        self.is_gone = False  # the machine is lost permanently, and never restarts
        self.after_signing: list[Callable[[], None]] = []  # called once, after its next PROPOSAL or PREPARE
        self.on_crash: Callable[[], None] | None = None  # called when `crash_in` has ended the process
        self.on_failed_sync: Callable[[], None] | None = None  # called when a failed write has ended the process
        self.old_guard: bytes | None = None  # a restored stale sign guard; cleared when the node next signs
        self.down_us = 500_000  # time until a process that has died is restarted
        self.crash_in = 0  # number of disk operations until the process crashes; 0 means never
        self.process: SimProcess | None = None
        self.starts = 0

    @property
    def is_up(self) -> bool:
        """Whether a process runs, and is not paused."""
        return self.process is not None and not self.process.is_paused

    @property
    def can_sign(self) -> bool:
        """Whether its process is up, its disk takes writes, and its sign guard lets it sign."""
        if self.process is None or self.process.is_paused or self.storage.is_full:
            return False
        return self.process.runtime.engine.status().signs

    def start(self) -> None:
        """Start a process with the disk's contents, unless one is running."""
        if self.process is None and not (self.is_gone or self.is_held):
            self.starts += 1
            self.process = SimProcess(self)
            self.world.network.join(self.process)
            self.process.wake()

    def end_faults(self) -> None:
        """End all faults of this machine."""
        self.crash_in = 0
        self.cost_us = 100
        self.sync_us = 1_000
        self.down_us = 1_000
        self.check_us = 0
        self.storage.is_full = self.storage.fails_next = False
        self.clock.skew_s = 0.0

    def kill(self, *, silently: bool = False) -> None:
        """Kill the process. If `silently` is set, its peers are not notified, as in a power loss."""
        if self.process is not None:
            process, self.process = self.process, None
            self.world.network.leave(process, silently=silently)
            process.end()
            self.world.died(self)
        if silently:
            self.storage.lose_power(self.world.random)


class SimProcess:
    """One run of the node, from its start to its end. It is the `RuntimeListener` of its runtime."""

    def __init__(self, machine: Machine) -> None:
        world = machine.world
        self.machine = machine
        self.machine_index = machine.index
        self.address = machine.key.address
        self.is_running = True
        self.is_paused = machine.is_frozen
        self._world = world
        self._inbox = Inbox()
        self._tasks: list[Task] = []
        self._is_busy = False
        self._pump_due: Timer | None = None
        self._alarm: Timer | None = None
        self._spins = (0, 0)  # (simulated second, number of wake-ups in that second)
        self._early: dict[int, list[tuple[bytes, Statement]]] = {}  # future height → [(sender, statement)]
        database = machine.storage.database
        genesis = world.foundation.genesis
        self.ledger = Ledger(database, genesis, machine.overrides, run_keys=RUN_KEYS)
        self._filter_rebuild = self.ledger.rebuild_index_filters()
        self._rebuild_every = SLOW_WARM_EVENTS if machine.starts % 2 else 1  # events between rebuild steps
        self._events_count = 0
        world.checker.forks.add(self.ledger.head)
        if machine.honest:
            world.checker.booted(machine.name, self.ledger, database.head_height)
        guard = self._open_guard()
        self._noted, self._noted_bytes = self._replay_durable()
        self._noted_file = machine.storage.guard_files
        self.disk = SimDisk(
            machine.storage,
            world.scheduler,
            world.random,
            sync_us=lambda: int(world.random.expovariate(1.0) * machine.sync_us) + 50,
            on_operation=self._on_operation,
            die=lambda: self._die(machine.on_crash),
            guard_state=lambda: guard,
        )
        self.runtime = Runtime(
            ledger=self.ledger,
            key=machine.key,
            guard=guard,
            policy=machine.policy,
            mempool_limits=LIMITS,
            disk=self.disk,
            peers=world.wrap_peers(self, SimPeers(world.network, self, self._watch, self._on_drop)),
            now_ms=machine.clock.now_ms,
            wall_clock_s=machine.clock.wall_s,
            clock_drift_max_s=CLOCK_DRIFT_MAX_S,
            recover_senders=self._recover_block_senders,
            recover_submitted=self._recover_senders,
            next_statement=self._inbox.take_statement,
            check_ballots=self._check_ballots,
            wake=self._wake_runtime,
            spawn=lambda check: self._spawn(check, lambda _result: None),
            listener=self,
            trace=world.recorder.started(machine.name, self.address, self.ledger),
        )
        runtime = self.runtime
        self._gossip = Gossip(
            runtime.mempool,
            is_gateway=lambda address: is_gateway(runtime.intake.state(), address),
            broadcast=self._tell_peers,
            call_later=lambda delay_s, callback: self._world.scheduler.after(int(delay_s * 1e6), callback),
        )
        self._inbox.wake()

    def _open_guard(self) -> GuardState:
        """Open the sign guard as `GuardFile` does: treat a missing file as lost, cut off a torn tail, and sync."""
        storage = self.machine.storage
        domain = self._world.foundation.domain
        guard = storage.guard
        if guard is None:
            guard = create_records(domain, self.address, lost=True)
            storage.replace_guard(guard)
        try:
            state, whole_bytes = replay(guard, domain, self.address)
        except GuardCorrupt as error:
            raise BrokenInvariant("the guard can be read", f"{self.machine.name}: {error}") from None
        storage.guard = guard[:whole_bytes]
        storage.sync()
        return state

    def _replay_durable(self) -> tuple[GuardState, int]:
        return replay(self.machine.storage.durable_guard, self._world.foundation.domain, self.address)

    # -- lifecycle -----------------------------------------------------------------------------------------------

    def end(self) -> None:
        """End the process, and all its timers and tasks."""
        self.is_running = False
        self._world.recorder.ended(self.machine.name)
        self.disk.crash()
        for timer in (self._pump_due, self._alarm):
            if timer is not None:
                timer.cancel()
        for task in self._tasks:
            task.kill()

    def pause(self) -> None:
        """Pause the process, as SIGSTOP does."""
        self.is_paused = True
        self._world.network.paused(self)

    def resume(self) -> None:
        """Continue the process, as SIGCONT does."""
        self.is_paused = False
        self.wake()

    def now_ms(self) -> int:
        """This machine's monotonic time."""
        return self.machine.clock.now_ms()

    def hear(self, event: PeerEvent) -> None:
        """Receive an event from the network."""
        if not self.is_running:
            return
        if isinstance(event, FrameReceived) and event.transit is None:
            event = FrameReceived(event.peer, event.kind, event.payload, Transit(self.now_ms(), self.now_ms()))
        try:
            if isinstance(event, FrameReceived) and event.kind is FrameKind.TRANSACTIONS:
                self.submit(payloads.unpack_transactions(event.payload), lambda _outcomes: None, from_client=False)
            else:
                self._inbox.put(event)
                self.wake()
        except (InboxFull, PeerError):
            return

    def describe(self) -> str:
        """Describe the engine's state, for use in a failure message."""
        status = self.runtime.engine.status()
        return (
            f"height {status.height} round {status.round} {status.step}, prepared {status.prepared_round}, "
            f"signs {status.signs}, lost {status.guard_lost}, floor {status.guard_floor}, mempool "
            f"{len(self.runtime.mempool)}, peers {len(self._world.network.peers_of(self))}"
        )

    def submit(
        self,
        raws: Sequence[bytes],
        respond: Callable[[list[bytes | InvalidTransaction]], None],
        *,
        from_client: bool = True,
    ) -> None:
        """Submit raw transactions. `respond` gets a hash or a refusal for each, unless the process dies first."""
        self._spawn(self.runtime.intake.submit(raws, from_client=from_client), respond)

    def wake(self) -> None:
        """Schedule the handling of the next event. Does nothing if an event is already scheduled or being handled."""
        if self.is_running and not self._is_busy and self._pump_due is None:
            self._pump_due = self._world.scheduler.after(self.machine.cost_us, self._pump)

    def _pump(self) -> None:
        self._pump_due = None
        if self.is_paused or not self.is_running:
            return
        deadline_ms = self.runtime.deadline_ms()
        is_late = deadline_ms is not None and self.machine.clock.now_ms() >= deadline_ms
        event = self._inbox.take(is_late=is_late)
        if event is None:
            if deadline_ms is not None:
                self._set_alarm(self.machine.clock.until_us(deadline_ms))
            return
        if event is WOKEN and is_late:
            self._count_spin()
        self._is_busy = True
        if isinstance(event, FrameReceived) and event.kind is FrameKind.CONSENSUS and self.machine.honest:
            self._note_early(event)
        if isinstance(event, FrameReceived) and event.kind is FrameKind.STATUS and self._world.faults_ended:
            heads = self.ledger.head.hash, payloads.unpack_status(event.payload)[1]
            self._world.checker.shown(self.machine.name, *heads, self._world.scheduler.now_us)
        height = self.runtime.engine.height
        self._spawn(self.runtime.handle(event), lambda _result: self._handled(height))

    def _handled(self, height: int) -> None:
        self._is_busy = False
        self._events_count += 1
        if self._events_count % self._rebuild_every == 0:
            next(self._filter_rebuild, None)
        if self.runtime.engine.height != height:
            self._check_early()
        self.wake()

    def _note_early(self, event: FrameReceived) -> None:
        """Record a statement that an honest peer sent for a future height, so that `_check_early` can look for it."""
        if not self.runtime.peer_chains.is_heard(event.peer):
            return
        ahead = read_height(event.payload) - self.runtime.engine.height
        if 0 < ahead <= self.machine.policy.future_heights_max and event.peer not in self._world.checker.faulty:
            message = decode_message(event.payload)
            if authenticate(self._world.foundation.domain, message, self._world.recover) == event.peer:
                self._early.setdefault(message.statement.height, []).append((event.peer, message.statement))

    def _check_early(self) -> None:
        """When the engine reaches a new height, check that it kept the validators' early statements for that height."""
        engine = self.runtime.engine
        for height in [height for height in self._early if height <= engine.height]:
            early = self._early.pop(height)
            validators = self.ledger.validators(height)
            if height < engine.height or self.machine.overrides:
                continue
            for sender, statement in early:
                few = sum(each == sender for each, _ in early) <= EARLY_KEPT_MIN
                counted = engine._agreement._pool.get(statement.kind, statement.round, sender)
                if few and sender in validators and (counted is None or counted.statement != statement):
                    raise BrokenInvariant("what comes early is kept", f"{self.machine.name} has forgotten {statement}")

    def _set_alarm(self, delay_us: int) -> None:
        if self._alarm is not None:
            self._alarm.cancel()
        self._alarm = self._world.scheduler.after(delay_us, self.wake)

    def _count_spin(self) -> None:
        second = self._world.scheduler.now_us // 1_000_000
        self._spins = (second, self._spins[1] + 1 if self._spins[0] == second else 1)
        if self._spins[1] > SPINS_MAX:
            raise BrokenInvariant("a node sleeps", f"{self.machine.name} woke {SPINS_MAX} times in second {second}")

    def _spawn(self, coroutine: Any, respond: Callable[[Any], None]) -> Callable[[], None]:
        """Start a coroutine. Returns a function that cancels it."""

        def cancel() -> None:
            if task in self._tasks:
                self._tasks.remove(task)
                task.kill()

        def done(result: Any, error: BaseException | None) -> None:
            self._tasks.remove(task)
            if isinstance(error, DiskFailed):
                self._die(self.machine.on_failed_sync)
            elif isinstance(error, GarbledTransaction):
                raise BrokenInvariant(
                    "honest peers are kept", f"{self.machine.name} got a garbled transaction: {error}"
                )
            elif error is not None:
                raise error
            else:
                respond(result)

        task = Task(coroutine, done)
        self._tasks.append(task)
        task.start()
        return cancel

    def _die(self, then: Callable[[], None] | None) -> None:
        if self.machine.process is self:
            self.machine.kill()
            if then is not None:
                then()

    def _on_operation(self) -> bool:
        machine = self.machine
        if machine.crash_in:
            machine.crash_in -= 1
            return machine.crash_in == 0
        return False

    # -- calls from the runtime ----------------------------------------------------------------------------------

    def _watch(self, kind: FrameKind, payload: bytes) -> None:
        """Check each outgoing message before it leaves the node."""
        database = self.machine.storage.database
        if kind is FrameKind.STATUS and self.machine.honest:
            height, *_ = payloads.unpack_status(payload)
            if height > database.head_height:
                raise BrokenInvariant("durable before shown", f"{self.machine.name} announces unsynced block {height}")
        elif kind is FrameKind.CONSENSUS:
            self._watch_message(_decode_once(payload), payload)

    def _on_drop(self, peer: bytes, reason: str) -> None:
        """Check that an honest node drops an honest peer only because the peer did not answer in time."""
        if self.machine.honest and peer not in self._world.checker.faulty and "did not answer" not in reason:
            raise BrokenInvariant("honest peers are kept", f"{self.machine.name} drops 0x{peer.hex()}: {reason}")

    def _watch_message(self, message: Message, payload: bytes) -> None:
        checker = self._world.checker
        statement = message.statement
        try:
            signer = message.signed.signer(self._world.foundation.domain, self._world.recover)
        except InvalidSignature:
            return  # only a Byzantine node sends an invalid signature
        self._world.overhear(payload, signer, message)
        if signer == self.address:  # an echo says nothing new, and may stem from a lost history
            checker.said(signer, statement, message.attachments.block)
        if self.machine.old_guard is not None and signer == self.address:
            self._check_stale_guard(statement, self.machine.old_guard)
            self.machine.old_guard = None
        if self.machine.honest and signer == self.address and signer not in checker.faulty:
            # If a node dies between storing and sending a statement, the statement may first appear as an attachment.
            for attached in (*message.attachments.round_changes, *message.attachments.prepares):
                if attached.signer(self._world.foundation.domain, self._world.recover) == signer:
                    checker.said(signer, attached.statement, None)
            if statement.kind is Step.PROPOSAL:
                checker.proposes(self.machine.name, statement, message.attachments.round_changes)
            noted = self._noted_state()
            is_noted = noted.covers(statement) or noted.has_signed(statement)
            durable_height = self.machine.storage.database.head_height
            checker.signed(self.machine.name, signer, statement, durable_height, is_noted=is_noted)
            while self.machine.after_signing and statement.kind in (Step.PROPOSAL, Step.PREPARE):
                self._world.scheduler.after(0, self.machine.after_signing.pop(0))

    def _check_stale_guard(self, statement: Statement, old_guard: bytes) -> None:
        """Check that a node with a stale sign guard signs only at heights above those of its forgotten signatures.

        Before it signs, the node hears from quorum - 1 peers. The check applies only if any such group of peers is
        certain to include a validator that holds one of the forgotten signatures. That peer's echo of the signature
        must also arrive before its STATUS, as it does over TCP. So no fault of the plan may drop single messages.
        """
        world = self._world
        engine = self.runtime.engine
        validators = world.checker.set_model.at(statement.height)
        known, _ = replay(old_guard, world.foundation.domain, self.address)
        honest = [each for each in world.honest_processes() if each.address in {*validators} - world.checker.faulty]
        held = [each.runtime.engine._peers.latest(self.address) for each in honest]
        unknown = [each.statement for each in held if each is not None and not known.covers(each.statement)]
        byzantine_count = len(world.checker.faulty.intersection(validators) - {self.address})
        enough = len(validators) - quorum(len(validators)) + 1 + byzantine_count
        is_safe = engine.guard is not None and all(each.height <= engine.guard.floor for each in unknown)
        is_safe |= any(world.foundation.domain.is_above_recovery(each.height) for each in unknown)  # needs more peers
        gets_echoes = world.network.link_quality.keeps_order and ISOLATED_PROPOSERS not in world.plan.kinds
        if len(unknown) >= enough and not is_safe and gets_echoes:
            raise BrokenInvariant(
                "an old guard is found out", f"{self.machine.name} signs {statement} after {unknown[0]}"
            )

    def _noted_state(self) -> GuardState:
        """Return the sign guard's state as a restart would find it if the power failed now."""
        storage = self.machine.storage
        if self._noted_file != storage.guard_files:
            self._noted_file = storage.guard_files
            self._noted, self._noted_bytes = self._replay_durable()
        elif storage.synced_bytes > self._noted_bytes:
            news = storage.durable_guard[self._noted_bytes :]
            domain = self._world.foundation.domain
            self._noted, _ = replay(self._noted.snapshot_records() + news, domain, self.address)
            self._noted_bytes = storage.synced_bytes
        return self._noted

    def on_final(self, executed: Executed, certificate: Certificate) -> None:
        self._world.checker.forks.add(executed.block.header)
        self._world.recorder.final(self.machine.name, self.ledger, executed.block.number)
        if self.machine.honest:
            self._world.announce_block()
            durable_height = self.machine.storage.database.head_height
            self._world.checker.final(
                self.machine.name, self.ledger, durable_height, executed.block, executed.receipts, certificate
            )

    def on_evidence(self, evidence: Evidence) -> None:
        if self.machine.honest:
            self._world.checker.accused(self.machine.name, evidence.validator)
            self._world.recorder.accused(self.machine.name, evidence)
        self.ledger.keep_evidence(evidence)

    def on_fork(self, fork: Fork) -> None:
        self._world.checker.names(self.machine.name, self.ledger.head.hash, fork)

    def on_progress(self, height: int, round_: int, step: str) -> None:
        """Do nothing: the simulator's reports take the progress from the trace."""

    def on_added(self, transactions: list[Transaction], from_client: bool) -> None:
        if not self.runtime.has_work:
            self._wake_runtime()
        if from_client:
            self._gossip.put(transactions)

    def _wake_runtime(self) -> None:
        self._inbox.wake()
        self.wake()

    def _tell_peers(self, kind: FrameKind, payload: bytes) -> None:
        if self.is_running:
            self._world.network.transmit(self, None, kind, payload)

    async def _recover_block_senders(self, transactions: Sequence[Transaction]) -> None:
        """Recover the senders of a block. On a slow machine, every check of a block with transactions takes long."""
        if transactions:
            await self._work_slowly()
        await self._recover_senders(transactions)

    async def _work_slowly(self) -> None:
        if self.machine.check_us:
            await Suspension(lambda resume: self._later(self.machine.check_us, resume))

    async def _recover_senders(self, transactions: Sequence[Transaction]) -> None:
        """Recover the senders, using a cache that all nodes share. Sometimes add a delay, as a worker thread would."""
        unknown = [transaction for transaction in transactions if not transaction.is_sender_known]
        if unknown and self._world.random.random() < 0.1:
            delay_us = self._world.random.randint(0, 5_000)
            await Suspension(lambda resume: self._later(delay_us, resume))
        senders = self._world.senders
        for transaction in unknown:
            sender = senders.get(transaction.hash)
            if sender is not None:
                transaction.remember_sender(sender)
                continue
            try:
                senders[transaction.hash] = transaction.sender
            except InvalidTransaction:
                continue

    async def _check_ballots(self, found: SignedBallots, _queue: bytes | None) -> None:
        """Check ballots as `BallotChecks` does, but without threads. An abandoned check is finished all the same."""
        check_ballots(found.election, found.ballots)
        found.mark_checked()
        await self._work_slowly()

    def _later(self, delay_us: int, resume: Resume) -> None:
        self._world.scheduler.after(delay_us, lambda: resume(None))
