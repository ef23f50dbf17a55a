"""A block costs the messages that QBFT needs, also after a pause."""

from collections import Counter

import pytest

from laboratory.sim.network import SimEndpoint
from node.consensus.events import Policy
from node.p2p.kinds import FrameKind
from tests.laboratory.sim.scripted import Network


@pytest.mark.parametrize("count", [4, pytest.param(16, marks=pytest.mark.slow)])
def test_a_lone_vote_after_a_pause_sends_no_message_twice(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    network = Network(count)
    height = network.checker.height
    network.run_until(lambda: network.checker.height > height, within_s=60)
    network.wait(1.5 * Policy().round_timeout_ms / 1000)
    height = network.checker.height
    sent = Counter[FrameKind]()
    transmit = network.network.transmit

    def counted(sender: SimEndpoint, to: bytes | None, kind: FrameKind, payload: bytes) -> bool:
        sent[kind] += count - 1 if to is None else 1
        return transmit(sender, to, kind, payload)

    monkeypatch.setattr(network.network, "transmit", counted)
    network.confirm([100], within_s=1)
    assert network.checker.height == height + 1
    assert (count - 1) * count < sent[FrameKind.CONSENSUS] <= 1.05 * (count - 1) * (2 * count + 1)
