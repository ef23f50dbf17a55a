"""A simulated network that a test drives step by step, instead of by a plan."""

from collections.abc import Callable

from laboratory.plan import Plan
from laboratory.sim.world import World


class Network(World):
    """Validators that have just connected over quick links. The test gives them their load and their links."""

    def __init__(self, count: int, round_trip_ms: int = 2, *, lie: str = "") -> None:
        """With a `lie`, the first validator is Byzantine."""
        super().__init__(Plan(count, delay_ms=round_trip_ms // 2, liars={"validator-1": lie} if lie else {}))
        self.everyone = set(range(count))
        self.network.delays.append((self.everyone, 500 * round_trip_ms))
        for machine in self.machines:
            machine.start()
        self.run_until(lambda: all(machine.can_sign for machine in self.machines), within_s=10)

    def run_until(self, condition: Callable[[], object], *, within_s: float) -> None:
        end_us = self.scheduler.now_us + within_s * 1e6
        while not condition():
            assert self.scheduler.now_us < end_us, self._describe()
            self.scheduler.run_next()
        assert self.network.timeouts == []

    def wait(self, duration_s: float) -> None:
        end_us = self.scheduler.now_us + duration_s * 1e6
        self.run_until(lambda: self.scheduler.now_us >= end_us, within_s=duration_s)

    def confirm(self, sizes: list[int], *, within_s: float, at: slice = slice(None)) -> None:
        """Give transactions to the nodes `at`, and wait until their chains have all that were ever sent."""
        self.filler.send(sizes, self.honest_processes()[at])
        self.settle(within_s=within_s, at=at)

    def settle(self, *, within_s: float, at: slice = slice(None)) -> None:
        self.run_until(lambda: not any(map(self.filler.pending_bytes, self.honest_processes()[at])), within_s=within_s)
        assert not any(process.runtime.clock_error_s for process in self.honest_processes())
