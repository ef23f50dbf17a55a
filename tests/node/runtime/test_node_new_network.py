"""A network without guards starts by itself, but a validator that lost its disk does not decide block 1 again."""

from itertools import permutations
from pathlib import Path

import pytest

from chain.finality import MessageKind
from node.consensus.codec import decode_message
from node.consensus.guard import create_records, replay
from node.monitoring.warnings import describe_guards
from node.p2p.kinds import FrameKind
from tests.support.node.runtime_network import MemoryDatabase, Node, network


def lose_disk(node: Node) -> None:
    node.database, node.guard_file = MemoryDatabase(), create_records(node.ledger.domain, node.address, lost=True)


async def test_a_lost_disk_and_a_restart_of_all_do_not_fork_block_1() -> None:
    net = network(3, observers=0)
    sealer, victim, bystander = net.nodes.values()

    def delivers(_sender: Node, to: Node, kind: FrameKind, payload: bytes) -> bool:
        if kind is not FrameKind.CONSENSUS or to is victim:
            return True
        return to is sealer and decode_message(payload).statement.kind is not MessageKind.COMMIT

    net.delivers = delivers
    net.start()
    assert await net.run(lambda: victim.height == 1)
    final = victim.ledger.head
    assert sealer.height == bystander.height == 0
    for node in net.running():
        node.stop()
    lose_disk(victim)
    net.now_ms += 10_000
    net.delivers = lambda *_: True
    net.start()
    assert await net.run(net.all_reach(2))
    assert victim.ledger.header(1) == final


async def start_in_every_order(without_guard: int) -> None:
    for order in permutations(range(3)):
        net = network(3, observers=0)
        nodes = list(net.nodes.values())
        for node in nodes[:without_guard]:
            lose_disk(node)
        for index in order:
            await net.run(lambda: False, within_ms=1_500)
            nodes[index].start()
        assert await net.run(net.all_reach(2)), order


async def test_a_network_without_guards_starts_in_any_order() -> None:
    await start_in_every_order(without_guard=3)


@pytest.mark.parametrize("without_guard", [1, 2])
async def test_a_network_with_some_guards_starts_in_any_order(without_guard: int) -> None:
    await start_in_every_order(without_guard)


async def test_a_kill_in_the_first_seconds_is_explained_and_guard_resume_fixes_it() -> None:
    net = network(3, observers=0)
    first, *others = nodes = list(net.nodes.values())
    for node in nodes:
        lose_disk(node)
    net.delivers = lambda _sender, to, *_: to is first
    net.start()
    assert await net.run(lambda: bool(first.signed))
    for node in nodes:
        node.stop()
    net.delivers = lambda *_: True
    net.start()
    assert not await net.run(net.all_reach(1), within_ms=3_000)
    for node in nodes:
        assert node.runtime is not None
        status = node.runtime.engine.status()
        assert status.blocking == tuple(each.address for each in others)
        assert "psephos guard resume" in describe_guards(status, node.address, Path("validator"))
        node.stop()
    for node in others:
        guard, _ = replay(node.guard_file, net.domain, node.address)
        guard.note_resumption()
        node.guard_file += guard.flush()
    net.start()
    assert await net.run(net.all_reach(2))
