"""Whole nodes whose wall clocks disagree: the chain keeps its pace, and follows the time of the majority."""

import pytest

from chain.genesis import Genesis
from chain.signing import SigningKey
from node.consensus.events import Policy
from node.p2p.events import FrameReceived, Transit
from node.p2p.kinds import FrameKind
from tests.support.node.runtime_network import Node, RuntimeNetwork

KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 5)), key=lambda key: key.address)
HOUR_S = 3600


def network(*errors_s: int) -> RuntimeNetwork:
    keys = KEYS[: len(errors_s)]
    genesis = Genesis(chain_id=7770, timestamp=1_700_000_000, validators=tuple(key.address for key in keys))
    net = RuntimeNetwork(genesis, keys)
    for node, error_s in zip(net.nodes.values(), errors_s, strict=True):
        node.clock_error_s = error_s
    return net


async def height_after(net: RuntimeNetwork, duration_ms: int) -> int:
    end_ms = net.now_ms + duration_ms
    await net.run(lambda: net.now_ms >= end_ms, within_ms=duration_ms + 1_000)
    return max(node.height for node in net.running())


@pytest.mark.slow
@pytest.mark.parametrize("error_s", [6, HOUR_S, 30 * HOUR_S, -HOUR_S])
async def test_one_wrong_clock_does_not_slow_the_chain_and_its_node_measures_the_error(error_s: int) -> None:
    right, wrong = network(0, 0, 0), network(error_s, 0, 0)
    for net in (right, wrong):
        net.start()
    assert await height_after(wrong, 60_000) >= await height_after(right, 60_000) * 0.9
    errors_s = [node.runtime.clock_error_s for node in wrong.running() if node.runtime is not None]
    assert errors_s[0] == pytest.approx(error_s, abs=1)
    assert errors_s[1:] == [0, 0]
    newest = max(node.ledger.head.timestamp for node in wrong.running())
    assert newest <= wrong.genesis.timestamp + wrong.now_ms // 1000 + 1
    wrong.check()


@pytest.mark.slow
async def test_clock_skew_without_a_majority_costs_about_as_much_as_a_dead_proposer() -> None:
    """Two of three validators are running, and their clocks disagree. No majority can show which clock is right."""
    dead, wrong = network(0, 0, 0), network(HOUR_S, 0, 0)
    for net in (dead, wrong):
        net.start()
        list(net.nodes.values())[2].stop()
    assert await height_after(wrong, 60_000) >= await height_after(dead, 60_000) * 0.7
    assert all(node.runtime is None or node.runtime.clock_error_s == 0 for node in wrong.nodes.values())
    wrong.check()


async def test_a_slow_clock_is_noticed_on_connecting_before_any_block() -> None:
    net = network(-HOUR_S, 0, 0, 0)
    net.start()
    slow = net.running()[0]
    assert await net.run(lambda: slow.runtime is not None and slow.runtime.clock_error_s != 0)
    assert slow.runtime is not None
    assert slow.height == 0
    assert slow.runtime.clock_error_s == pytest.approx(-HOUR_S, abs=1)


@pytest.mark.parametrize(("lag_s", "is_taken"), [(5, True), (7, False), (HOUR_S, False)])
async def test_a_backdated_block_is_refused(lag_s: int, is_taken: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    net = network(*[HOUR_S] * 4)
    net.start()
    honest, byzantine = net.running()[:2]
    byzantine.clock_error_s -= lag_s  # it also tells the others this time
    assert byzantine.runtime is not None
    monkeypatch.setattr(byzantine.runtime, "_time_s", byzantine.runtime._wall_clock_s)
    assert await net.run(lambda: honest.height == 1)
    assert (honest.ledger.head.miner == byzantine.address) == is_taken


async def test_a_slow_clock_that_nobody_can_tell_from_a_lie_does_not_stop_the_chain() -> None:
    """The third validator seems connected, but is silent."""
    net = network(HOUR_S, 0, HOUR_S)
    net.start()
    right, slow, silent = net.running()
    net.delivers = lambda sender, to, kind, _: sender is not silent or (to is right and kind is FrameKind.STATUS)
    assert await net.run(lambda: slow.height >= 2, within_ms=60_000)


@pytest.mark.parametrize(("began_after_ms", "is_refused"), [(1_000, False), (29_000, True)])
async def test_a_block_is_as_old_as_when_it_began_to_arrive(
    began_after_ms: int, is_refused: bool, caplog: pytest.LogCaptureFixture
) -> None:
    net, held = network(0, 0), list[bytes]()
    net.policy = Policy()
    net.start()
    receiver, proposer = net.running()

    def delivers(sender: Node, _to: Node, kind: FrameKind, payload: bytes) -> bool:
        if sender is proposer and kind is FrameKind.CONSENSUS:
            held.append(payload)
        return not held

    net.delivers = delivers
    assert await net.run(lambda: bool(held))
    transit = Transit(net.now_ms, net.now_ms + began_after_ms)
    net.now_ms += 30_000
    await receiver.handle(FrameReceived(proposer.address, FrameKind.CONSENSUS, held[0], transit))
    await height_after(net, 10)
    assert ("too far in the past" in caplog.text) == is_refused
