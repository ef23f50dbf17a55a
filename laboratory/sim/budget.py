"""Limits simultaneous faults: tracks the faulty nodes, and checks whether a validator set can tolerate them."""

from collections.abc import Iterable

from chain.finality import quorum, tolerance
from laboratory.sim.node import Machine, Stage


class FaultBudget:
    """Tracks faulty nodes. `recovering` maps each machine that lost data to the height that it must reach to recover.

    Byzantine validators and machines with a stale sign guard may behave arbitrarily. They count as faulty for the whole
    run.
    """

    def __init__(self, world: Stage) -> None:
        self._world = world
        self.recovering: dict[int, int] = {}
        self.stale: set[int] = set()
        self.proposed_set: tuple[bytes, ...] | None = None  # the proposed validator set, while a vote is under way

    def unhealthy(self) -> set[int]:
        """The indexes of all machines that count as faulty now."""
        machines = self._world.machines
        for index, height in list(self.recovering.items()):
            if self._has_recovered(machines[index], height):
                del self.recovering[index]
        return {*self.recovering, *self._byzantine()}

    def tolerates(self, validators: Iterable[bytes], *more: int) -> bool:
        """Whether a set has at most f Byzantine validators, and has a quorum even without its faulty machines.

        `more` holds the indexes of additional machines to treat as faulty.
        """
        members = set(validators)
        machines = self._world.machines

        def count_members(indexes: Iterable[int]) -> int:
            return len({machines[index].key.address for index in indexes} & members)

        count = len(members)
        can_go_on = count_members(self.unhealthy() | set(more)) <= count - quorum(count)
        return can_go_on and count_members(self._byzantine()) <= tolerance(count)

    def allow_data_loss(self, machine: Machine) -> bool:
        """Whether the network can tolerate data loss on this machine. If so, count it as faulty until it recovers."""
        if not machine.honest or machine.is_gone or machine.index in self.recovering:
            return False
        if not all(self.tolerates(each, machine.index) for each in self._sets()):
            return False
        self.recovering[machine.index] = self._world.checker.height
        return True

    def allow_stale_guard(self, machine: Machine) -> bool:
        """Whether the network can tolerate arbitrary behaviour of this machine from now on."""
        address = machine.key.address
        for validators in self._sets():
            members = {each.key.address for each in self._machines(self._byzantine())} & set(validators)
            if len(members | ({address} & set(validators))) > tolerance(len(validators)):
                return False
        return self.allow_data_loss(machine)

    def _sets(self) -> list[tuple[bytes, ...]]:
        return [self._world.checker.validators, *([self.proposed_set] if self.proposed_set else [])]

    def _machines(self, indexes: Iterable[int]) -> list[Machine]:
        return [self._world.machines[index] for index in indexes]

    def _byzantine(self) -> set[int]:
        return {machine.index for machine in self._world.machines if not machine.honest} | self.stale

    def _has_recovered(self, machine: Machine, height: int) -> bool:
        process = machine.process
        if process is None or process.ledger.head.number < height:
            return False
        status = process.runtime.engine.status()
        is_member = machine.key.address in self._world.checker.validators
        return status.signs or not (is_member or status.is_guard_recovering)
