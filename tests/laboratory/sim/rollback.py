"""Plays docs/guides/lost-blocks.md in the simulator, with its worst outcome: the newest blocks are given up.

The first validator is down, and misses some blocks. Then all stop. The last validator and the observers are late, and
the rest are restored from an old copy. They wait, until the operator gives `--above`. The late ones return to a fork.
"""

from collections.abc import Iterator

from chain.genesis import Genesis
from laboratory.plan import Plan
from laboratory.sim.disk import SimDatabase
from laboratory.sim.faults import generate_plan
from laboratory.sim.node import Machine, SimProcess
from laboratory.sim.world import World

POLL_US = 20_000
LATE_US = 40_000_000  # release 1.0.0 waited for 30 s


def generate_rollback(seed: int) -> Plan:
    """A plan for `Rollback`, with the links of a random run. They stay faulty for the first 60 s."""
    links = generate_plan(seed).links
    return Plan((3, 4, 3, 7)[seed % 4], seed, duration_s=60, rate=0.2, links=links, observers=seed % 3 % 2)


class Rollback:
    """The disaster and its operator."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._script = self._play()
        self._is_done = False

    @staticmethod
    def amend(genesis: Genesis) -> Genesis:
        return genesis

    def start(self) -> None:
        if (pause_us := next(self._script, None)) is not None:
            self._world.scheduler.after(pause_us, self.start)

    def is_done(self, _process: SimProcess) -> bool:
        return self._is_done

    def _play(self) -> Iterator[int]:
        """Yields the microseconds to wait."""
        world, last = self._world, self._world.plan.validators - 1
        behind, restored, late = world.machines[0], world.machines[1:last], world.machines[last:]
        yield from self._grow([behind], world.random.randint(2, 5))
        _stop([behind])
        height = behind.storage.database.head_height
        yield from self._grow(late, height + world.random.choice((2, 3, 12)))
        _stop(world.machines)
        for machine in restored:
            machine.storage.database = SimDatabase(behind.storage.database.image())
            machine.storage.replace_guard(None)
        world.injector.resume_guards(restored)
        _start([behind, *restored])
        yield LATE_US  # the invariant checker allows no other block yet

        _stop(world.machines)
        for machine in late:
            machine.honest = False  # its chain is no longer the invariant checker's
        world.restore.give_up_blocks(height)
        world.injector.resume_guards(restored, above=height)
        _start([behind, *restored])
        yield from self._grow([behind, *restored], height + 2)
        while not world.faults_ended:
            yield POLL_US
        _start(late)
        while not all(world.checker.forks.named[machine.name] for machine in world.machines):
            yield POLL_US
        yield from self._grow([behind, *restored], world.checker.height + 2)

        _stop(late)
        for machine in late:
            machine.storage.database, machine.honest = SimDatabase(), True
            machine.storage.replace_guard(None)
            world.checker.resumes(machine.key.address)
        _start(late)
        self._is_done = True

    def _grow(self, machines: list[Machine], height: int) -> Iterator[int]:
        """Cast ballots until these machines have this height."""
        while any(machine.storage.database.head_height < height for machine in machines):
            if self._world.clients[0].is_done:
                self._world.clients[0].cast_another()
            yield POLL_US


def _stop(machines: list[Machine]) -> None:
    for machine in machines:
        machine.is_held = True
        machine.kill()


def _start(machines: list[Machine]) -> None:
    for machine in machines:
        machine.is_held = False
        machine.start()
