"""An upgrade of the rules in seeded runs with faults: all nodes change at one block, and every ballot is counted."""

from dataclasses import replace

import pytest

from chain.contracts.addresses import VALIDATORS
from chain.contracts.validators import ABI
from chain.genesis import Genesis
from chain.transaction import sign_transaction
from laboratory.sim.faults import generate_plan
from laboratory.sim.foundation import CHAIN_ID
from laboratory.sim.governor import GAS, WORK_US
from laboratory.sim.node import SimProcess
from laboratory.sim.world import World


class FirstRules:
    """A guest who only makes the network begin with version 1."""

    def __init__(self, world: World) -> None:
        self._world = world

    @staticmethod
    def amend(genesis: Genesis) -> Genesis:
        return replace(genesis, rules=1)

    def start(self) -> None:
        assert self._world.foundation.genesis.rules == 1

    def is_done(self, process: SimProcess) -> bool:
        return process.ledger.rules.version == 2


class UpgradingWorld(World):
    """A world whose validators vote for version 2 of the rules, instead of for other validators."""

    def run(self) -> None:
        self.governor.retire()
        data = ABI.encode_call("proposeRules", 2, 0)
        keys = self.foundation.keys[: self.plan.validators // 2 + 1]
        votes = [
            sign_transaction(key, chain_id=CHAIN_ID, nonce=0, to=VALIDATORS, gas_limit=GAS, data=data) for key in keys
        ]

        def send_votes() -> None:
            if not self.checker.are_final(votes):
                self.scheduler.after(WORK_US, send_votes)
                for process in self.honest_processes():
                    process.submit([vote.raw for vote in votes], lambda _outcomes: None)

        send_votes()
        super().run()

    def _is_recovered(self, processes: list[SimProcess], everyone: int) -> bool:
        if all(process.ledger.rules.version == 2 for process in processes):
            return super()._is_recovered(processes, everyone)
        if self.clients[0].is_done:  # without work, the blocks of the notice period would take minutes
            self.clients[0].cast_another()
        return False


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_the_rules_change_under_faults(seed: int) -> None:
    world = UpgradingWorld(generate_plan(seed), FirstRules)
    world.run()
    assert world.has_recovered
    assert {process.ledger.rules.version for process in world.honest_processes()} == {2}
