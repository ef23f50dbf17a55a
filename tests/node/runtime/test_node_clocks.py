"""Whole nodes whose wall clocks disagree: the chain keeps its pace, and follows the time of the majority."""

import pytest

from chain.genesis import Genesis
from chain.signing import SigningKey
from node.consensus.events import Policy
from node.p2p import payloads
from node.p2p.events import FrameReceived, Transit
from node.p2p.kinds import FrameKind
from tests.support.node.runtime_network import Node, RuntimeNetwork

KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 5)), key=lambda key: key.address)
HOUR_S = 3600
NIGHT_MS = 14 * HOUR_S * 1000


def network(*errors_s: int) -> RuntimeNetwork:
    keys = KEYS[: len(errors_s)]
    genesis = Genesis(chain_id=7770, timestamp=1_700_000_000, validators=tuple(key.address for key in keys))
    net = RuntimeNetwork(genesis, keys)
    for node, error_s in zip(net.nodes.values(), errors_s, strict=True):
        node.clock_error_s = error_s
    return net


def measured_errors_s(net: RuntimeNetwork) -> list[int]:
    return [node.runtime.clock_error_s for node in net.running() if node.runtime is not None]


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
    assert measured_errors_s(wrong) == [pytest.approx(error_s, abs=1), 0, 0]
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


def true_time_s(net: RuntimeNetwork) -> int:
    return net.genesis.timestamp + net.now_ms // 1000


def statuses_to(receiver: Node) -> list[FrameReceived]:
    """A STATUS of each other node, made now. It tells the true time, and may be handed to the receiver later."""
    net = receiver.network
    head = receiver.ledger.head
    payload = payloads.pack_status(head.number, head.hash, True, 0, true_time_s(net), 0)
    transit = Transit(receiver.now_ms(), receiver.now_ms())
    senders = [node for node in net.running() if node is not receiver]
    return [FrameReceived(sender.address, FrameKind.STATUS, payload, transit) for sender in senders]


@pytest.mark.parametrize("sleepers_count", [3, 1])
@pytest.mark.parametrize("has_waiting_statuses", [False, True])
@pytest.mark.parametrize("first_error_s", [0, HOUR_S])
async def test_the_first_blocks_after_a_sleep_have_the_true_time(
    sleepers_count: int, has_waiting_statuses: bool, first_error_s: int
) -> None:
    """No fresh STATUS helps. A clock that was wrong before the sleep is still known to be wrong."""
    net = network(first_error_s, 0, 0)
    net.start()
    await height_after(net, 2_000)
    sleepers = net.running()[:sleepers_count]
    waiting = [(node, status) for node in sleepers for status in statuses_to(node) if has_waiting_statuses]
    net.delivers = lambda _sender, _to, kind, _payload: kind is not FrameKind.STATUS
    net.sleep(sleepers, NIGHT_MS)
    woke_s = true_time_s(net)
    for node, status in waiting:
        await node.handle(status)
    assert measured_errors_s(net) == [first_error_s, 0, 0]

    ledger = sleepers[0].ledger
    heights = range(ledger.head.number + 1, ledger.head.number + 6)
    assert await net.run(net.all_reach(heights[-1]))
    headers = [header for header in map(ledger.header, heights) if header is not None]
    assert {header.miner for header in headers} == set(net.nodes)
    assert all(woke_s <= header.timestamp <= true_time_s(net) for header in headers)


async def test_a_status_that_waits_through_two_sleeps_sets_no_clock_back() -> None:
    net = network(0, 0, 0)
    net.start()
    await height_after(net, 2_000)
    sleeper = net.running()[0]
    waiting = statuses_to(sleeper)
    for _ in range(2):
        net.sleep([sleeper], NIGHT_MS)
        net.now_ms += 500
        for status in waiting:
            await sleeper.handle(status)
        assert measured_errors_s(net) == [0, 0, 0]


async def test_clocks_that_are_set_back_after_a_sleep_are_still_noticed() -> None:
    net = network(0, 0, 0)
    net.start()
    await height_after(net, 2_000)
    net.sleep(net.running(), NIGHT_MS)
    for node in net.running()[1:]:
        node.clock_error_s = -HOUR_S
    assert await net.run(lambda: measured_errors_s(net) == [HOUR_S, 0, 0])
