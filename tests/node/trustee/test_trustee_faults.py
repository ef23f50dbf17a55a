"""Randomised tests in which a trustee lies, stalls or vanishes. Each election must still be counted correctly."""

import random
from pathlib import Path

import pytest

from chain.contracts import trustees
from chain.contracts.addresses import ELECTIONS, TRUSTEES
from chain.contracts.elections.storage import ABI
from chain.contracts.trustees import COMPLAINTS_MAX, Phase
from node.trustee.duties import Duty
from node.trustee.secretsfile import write_trustee_secrets
from tests.support.chain.memory_chain import KEYS, VALIDATORS
from tests.support.chain.trustees import TRUSTED, Trustees

STEPS_MAX = 300
CHOICES = [0, 1, 1, 0, 1]
COUNTS = (2, 3)


class FaultyTrusteeScenario:
    """Three trustees, one of them faulty. The operators can vote to remove the faulty one."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.network, self.dice = Trustees(folder), random.Random(seed)
        self.faulty = self.dice.choice(VALIDATORS)
        self.honest = tuple(each for each in VALIDATORS if each != self.faulty)
        self.refused = 0

    def send(self, address: bytes, to: bytes, data: bytes) -> bool:
        chain = self.network.chain
        (receipt,) = chain.take([chain.sign(TRUSTED[address], to, data, gas_limit=10**8)])
        return receipt.succeeded

    def misbehave(self) -> None:
        """The faulty trustee does its duty, does something wrong, or does nothing."""
        network, state = self.network, self.network.chain.state()
        deed = self.dice.choice(("duty", "garble", "garble", "accuse", "forget", "stall"))
        duty: Duty | None = network.duty(self.faulty)
        if deed == "forget":
            network.path(self.faulty).unlink(missing_ok=True)
        elif deed == "accuse":
            number = trustees.newest(state)
            accused = self.dice.randrange(3) + 1
            self.send(self.faulty, TRUSTEES, trustees.ABI.encode_call("complain", number, accused))
        elif deed != "stall" and duty is not None:
            write_trustee_secrets(network.path(self.faulty), duty.kept)
            data = bytearray(duty.data)
            if deed == "garble" and data:
                data[self.dice.randrange(4, len(data))] ^= 1 << self.dice.randrange(8)
            if data:
                self.refused += not self.send(self.faulty, duty.to, bytes(data))

    def work(self) -> bool:
        """Let one honest trustee carry out its next duty. Return False if no honest trustee has a duty."""
        for address in self.dice.sample(self.honest, 2):
            duty = self.network.duty(address)
            if duty is not None:
                write_trustee_secrets(self.network.path(address), duty.kept)
                if duty.to:
                    self.send(address, duty.to, duty.data)
                return True
        return False

    def vote_without(self) -> None:
        """Vote to remove the faulty trustee, as operators would if it kept stalling or restarting a ceremony."""
        for key in KEYS[:2]:
            assert self.network.chain.send(key, TRUSTEES, "propose", list(self.honest), 2).succeeded

    def run_until(self, goal: str) -> None:
        """Take steps until `goal` is reached: "key" means that a key exists, "counts" that the election is counted."""
        for _ in range(STEPS_MAX):
            state = self.network.chain.state()
            if goal == "key" and trustees.key_in_force(state):
                return
            if goal == "counts" and self.network.counts(7) is not None:
                return
            self.misbehave()
            if goal == "counts":  # wrong counts must be refused, even if they arrive before the right ones
                self.send(self.faulty, ELECTIONS, ABI.encode_call("count", 7, [0, 5]))
            if not self.work() and goal == "key" and self.dice.random() < 0.2:
                self.vote_without()
        raise AssertionError(f"no {goal} after {STEPS_MAX} steps")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_faulty_trustee_can_delay_but_not_falsify_the_count(tmp_path: Path, seed: int) -> None:
    scenario = FaultyTrusteeScenario(tmp_path, seed)
    scenario.run_until("key")
    network = scenario.network
    network.vote(7, CHOICES)
    scenario.run_until("counts")
    assert network.counts(7) == COUNTS
    state = network.chain.state()
    for number in range(1, trustees.newest(state) + 1):
        found = trustees.read_ceremony(state, number)
        assert found is not None
        assert found.phase in (Phase.CONFIRMED, Phase.ABANDONED) or number == trustees.newest(state)
        made, _ = trustees.complaints(state, found)
        assert max(made) <= COMPLAINTS_MAX
