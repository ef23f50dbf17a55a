"""Heights of consensus that real runtimes have traced, for tests of traces and of their diagram."""

from typing import Any

from light.following.traces import MergedTrace, merge
from tests.support.node.runtime_network import Node, RuntimeNetwork, network


def address(node: Node) -> str:
    return "0x" + node.address.hex()


def names(net: RuntimeNetwork) -> dict[str, str]:
    return {"0x" + one.hex(): f"validator-{number}" for number, one in enumerate(net.genesis.validators, 1)}


def responses(net: RuntimeNetwork, height: int) -> dict[str, Any]:
    return {address(node): node.runtime.trace.view(height) for node in net.nodes.values() if node.runtime}


def merged(net: RuntimeNetwork, height: int) -> MergedTrace:
    return merge(height, names(net), responses(net, height))


async def started() -> tuple[RuntimeNetwork, list[Node]]:
    """Four validators and an observer that have block 1. It is the turn of validator-3, and then of validator-4."""
    net = network(4)
    net.start()
    assert await net.run(net.all_reach(1))
    await net.run(lambda: False, within_ms=1)
    return net, list(net.nodes.values())


async def dead_proposer() -> RuntimeNetwork:
    """Block 2 is final without validator-3."""
    net, nodes = await started()
    nodes[2].stop()
    assert await net.run(net.all_reach(2))
    return net


async def split() -> RuntimeNetwork:
    """Height 2 has stood for a minute, with validator-1 and validator-2 cut off."""
    net, nodes = await started()
    net.delivers = lambda one, other, *_: (one in nodes[:2]) == (other in nodes[:2])
    assert not await net.run(lambda: nodes[0].height > 1, within_ms=60_000)
    return net
