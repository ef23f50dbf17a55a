"""Simulates the permanent loss of a quorum: the lost machines never return, and an override names new validators."""

from collections.abc import Callable

from chain.finality import MessageKind, proposed_by_round, quorum, tolerance
from chain.override import Override
from laboratory.plan import Fault
from laboratory.sim.budget import FaultBudget
from laboratory.sim.foundation import RUN_KEYS
from laboratory.sim.governor import Governor
from laboratory.sim.node import Machine, Stage
from node.consensus.messages import SignedStatement
from node.storage.ledger import Ledger

# How long to wait for a block to be in its PREPARE phase. After this time, the quorum is destroyed in any phase.
TIMEOUT_US = 4_000_000
SAMPLES = 30  # number of random survivor sets to generate; the one most vulnerable to a Byzantine validator is used
OLD_PREPARES_LIE = "clings to what the lost prepared"
Prepares = dict[bytes, dict[bytes, SignedStatement]]  # by block hash, and then by signer


class QuorumLoss:
    """Destroys the quorum while a block is being prepared, and then resumes the chain with an override.

    If the fault sets `liar` and at least four validators survive, one of them claims that the
    block was already prepared.
    """

    def __init__(self, world: Stage, budget: FaultBudget, governor: Governor) -> None:
        self._world = world
        self._budget = budget
        self._governor = governor
        self.awaited: Fault | None = None
        self.prepares: Prepares = {}  # those for the next height
        self.happened = False
        self._stop_all: Callable[[Machine | None], None] = lambda _byzantine: None

    def await_moment(self, fault: Fault, stop_all: Callable[[Machine | None], None]) -> None:
        """Destroy the quorum soon, preferably while the PREPAREs for a block are in transit.

        At that moment `stop_all` must cut the power of every machine. It gets the one that will lie, if any.
        """
        self.awaited = fault
        self._stop_all = stop_all
        self._world.scheduler.after(TIMEOUT_US, lambda: self._destroy_quorum(at_last=True))

    def overhear(self, signer: bytes, signed: SignedStatement) -> None:
        """Record a PREPARE for the next height, from any node."""
        statement = signed.statement
        if self.awaited is None or statement.kind is not MessageKind.PREPARE or statement.block_hash is None:
            return
        if statement.height != self._world.checker.height + 1:
            return
        signers = self.prepares.setdefault(statement.block_hash, {})
        signers[signer] = signed
        if len(signers) >= 2 and len(signers) > len(self._world.checker.validators) // 2:
            self._world.scheduler.after(self._world.random.randint(0, 3_000), self._destroy_quorum)

    def _destroy_quorum(self, *, at_last: bool = False) -> None:
        world = self._world
        fault = self.awaited
        if fault is None or world.faults_ended:
            return
        members = [each for each in world.machines if each.key.address in world.checker.validators]
        survivors = self._survivors(members)
        if not survivors or not (at_last or tolerance(len(survivors)) == 0 or self._could_forge_quorum(survivors)):
            return
        self.awaited = None
        self.happened = True
        byzantine = None
        if fault.liar and tolerance(len(survivors)) > 0:
            byzantine = world.random.choice(survivors)
        self._governor.retire()
        for machine in world.machines:
            machine.is_gone = not machine.honest or (machine in members and machine not in survivors)
        self._stop_all(byzantine)
        world.network.reset()
        self._resume(survivors)
        if byzantine is not None:
            byzantine.honest = False
            world.checker.faulty.add(byzantine.key.address)
            world.lies[byzantine.index] = OLD_PREPARES_LIE

    def _survivors(self, members: list[Machine]) -> list[Machine]:
        """Choose the healthy machines that survive, or return [] if no choice is possible.

        The survivors must be too few for a quorum, and at least one of them must hold all final blocks.
        """
        world = self._world
        unhealthy = self._budget.unhealthy()
        healthy = [machine for machine in members if machine.honest and machine.index not in unhealthy]
        most = min(len(healthy), quorum(len({each.key.address for each in members})) - 1)
        if most < 1:
            return []
        # A survivor may lie only if the new set tolerates a Byzantine validator.
        tolerates_byzantine = tolerance(most) > 0
        size = most if world.random.random() < (0.9 if tolerates_byzantine else 0.6) else world.random.randint(1, most)
        highest = max(machine.storage.database.head_height for machine in healthy)
        samples = [world.random.sample(healthy, size) for _ in range(SAMPLES)]
        samples = [sample for sample in samples if any(each.storage.database.head_height == highest for each in sample)]
        if not samples or highest < world.checker.height:
            return []
        return next((sample for sample in samples if self._could_forge_quorum(sample)), samples[0])

    def _could_forge_quorum(self, machines: list[Machine]) -> bool:
        """Whether these machines' old PREPAREs for a block, plus a Byzantine one, would be a quorum of the new set."""
        validators = sorted(machine.key.address for machine in machines)
        for block_hash, votes in self.prepares.items():
            block = self._world.proposed.get(block_hash)
            round_ = min(vote.statement.round for vote in votes.values())
            signers = [each for each in validators if each in votes and votes[each].statement.round == round_]
            enough = tolerance(len(validators)) > 0 and len(signers) + 1 >= quorum(len(validators))
            if block is not None and enough and block.number == self._world.checker.height + 1:
                return proposed_by_round(validators, block.header.miner, block.number, round_)
        return False

    def _resume(self, survivors: list[Machine]) -> None:
        world = self._world
        # A survivor's disk may hold a final block that the invariant checker has not seen yet.
        heads = {machine.index: self._look_at(machine) for machine in survivors}
        head = max(heads.values(), key=lambda ledger: ledger.head.number).head
        others = [machine for machine in world.machines if not machine.is_gone and machine not in survivors]
        others = [machine for machine in others if machine.index not in self._budget.unhealthy()]
        if self._could_forge_quorum(survivors):
            others = []
        chosen = [*survivors, *others[: world.random.randint(0, len(others))]]
        addresses = tuple(sorted(machine.key.address for machine in chosen))
        override = Override(world.foundation.domain, head.number, head.hash, addresses)
        for machine in chosen:
            override = override.signed(machine.key)
        for machine in world.machines:
            machine.overrides = (override,)
        world.checker.override(addresses)

    def _look_at(self, machine: Machine) -> Ledger:
        world = self._world
        database = machine.storage.database
        ledger = Ledger(database, world.foundation.genesis, run_keys=RUN_KEYS)
        world.checker.booted(machine.name, ledger, database.head_height)
        return ledger
