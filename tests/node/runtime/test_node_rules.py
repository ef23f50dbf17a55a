"""Tests a rules upgrade on whole nodes, including nodes that are offline, not ready, or running an old program."""

import logging

import pytest

from chain.contracts.upgrade import NOTICE_BLOCKS, Upgrade
from chain.rules import UnknownRules, rules
from node.consensus.events import Policy
from node.runtime.inbox import InboxEvent
from node.runtime.rules_upgrade import RulesLogger, describe_upgrade
from tests.support.chain.next_rules import knowing_rules
from tests.support.node.runtime_network import KEYS, Node, RuntimeNetwork, network


async def decide(net: RuntimeNetwork, upgrade: Upgrade, voters: int = 3) -> None:
    """Have `voters` validators vote for the upgrade, then run until every running node knows that it is approved."""
    for key in KEYS[:voters]:
        await net.submit(key, "proposeRules", *upgrade)
    assert await net.run(lambda: all(node.ledger.upgrade for node in net.running()))


def versions(net: RuntimeNetwork) -> set[int]:
    return {node.ledger.rules.version for node in net.running()}


@pytest.mark.slow
async def test_the_rules_change_at_the_height_and_a_node_that_was_away_follows() -> None:
    net = network(4)
    net.start()
    assert await net.run(net.all_reach(2))
    away = net.nodes[KEYS[3].address]
    away.stop()
    height = 40
    await decide(net, Upgrade(2, height))
    assert await net.run(net.all_reach(height - 1), within_ms=60_000)
    assert versions(net) == {1}
    assert await net.run(net.all_reach(height), within_ms=60_000)
    assert versions(net) == {2}
    away.start()
    assert await net.run(net.all_reach(height + 5))
    assert versions(net) == {2}
    net.check()
    assert net.drops == []
    away.stop()
    away.start()  # it must read the rules from its database
    assert away.ledger.rules == rules(2)


async def test_an_idle_network_hurries_to_near_rules_but_not_to_distant_ones() -> None:
    net = network(3, observers=0)
    net.policy = Policy()
    net.start()
    await decide(net, Upgrade(2, 1_000))
    assert not await net.run(net.all_reach(10), within_ms=20_000)
    for key in KEYS[:3]:
        await net.submit(key, "proposeRules", 2, 40)
    assert await net.run(lambda: versions(net) == {2}, within_ms=1_000)


@pytest.mark.slow
async def test_the_rules_wait_for_a_quorum_that_is_ready_and_no_block_is_late() -> None:
    net = network(5, observers=0)
    # These validators tell their peers that they know only version 1, but each counts itself as ready for version 2.
    unready = [net.nodes[key.address] for key in KEYS[:3]]
    for node in unready:
        node.newest_rules = 1
    net.start()
    await decide(net, Upgrade(2, 1))
    assert await net.run(net.all_reach(2 * NOTICE_BLOCKS + 10), within_ms=60_000)
    assert versions(net) == {1}
    certificates = [unready[0].ledger.certificate(height) for height in range(1, 2 * NOTICE_BLOCKS + 10)]
    assert {certificate.round for certificate in certificates if certificate} == {0}
    for node in unready[:2]:
        node.stop()
        node.newest_rules = 2  # a newer program is installed
        node.start()
    assert await net.run(lambda: versions(net) == {2}, within_ms=60_000)
    net.check()


def make_old(node: Node) -> None:
    """Make the node behave like an old program that knows only version 1 of the rules."""
    assert node.runtime is not None
    handle = node.runtime.handle

    async def handle_as_old(event: InboxEvent) -> None:
        with knowing_rules(1):
            await handle(event)

    node.runtime.handle = handle_as_old  # type: ignore[method-assign]


@pytest.mark.slow
async def test_a_validator_that_is_too_old_stops_at_the_height_and_says_why() -> None:
    net = network(4, observers=0)
    old = net.nodes[KEYS[3].address]
    old.newest_rules = 1
    net.start()
    make_old(old)
    height = 40
    await decide(net, Upgrade(2, height))
    with pytest.raises(UnknownRules, match=r"uses version 2 of the rules.*knows versions 1 to 1: run a newer psephos"):
        await net.run(net.all_reach(height + 10), within_ms=60_000)
    assert old.height >= height - 1
    stopped_at = old.height
    old.stop()
    assert await net.run(net.all_reach(height + 10), within_ms=60_000)  # the others go on without it, as after a crash
    old.start()  # a newer program continues where the old one stopped
    assert old.height == stopped_at
    assert await net.run(net.all_reach(height + 20), within_ms=60_000)
    assert versions(net) == {2}
    net.check()


async def test_a_node_that_is_too_old_catches_up_to_the_height_and_blames_no_peer() -> None:
    net = network(3)
    net.start()
    old = net.nodes[KEYS[3].address]
    old.stop()
    height = 40
    await decide(net, Upgrade(2, height))
    assert await net.run(net.all_reach(height + 2), within_ms=60_000)
    old.start()
    make_old(old)
    with pytest.raises(UnknownRules, match=r"uses version 2 of the rules.*run a newer psephos"):
        await net.run(net.all_reach(height + 2))
    assert old.height == height - 1, "it has stored all blocks that it can execute"
    assert net.drops == []


def test_upgrade_decision_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    news, known, unknown = RulesLogger(rules(1)), Upgrade(2, 100), Upgrade(99, 200)
    for version, upgrade in ((1, None), (1, known), (1, known), (2, None), (2, unknown), (2, unknown)):
        news.log_changes(rules(version), upgrade)
    assert [(record.levelname, record.getMessage()) for record in caplog.records] == [
        ("INFO", describe_upgrade(known)),
        ("INFO", "version 2 of the rules is in force"),
    ]
    assert "run a newer psephos that knows version 99" in describe_upgrade(unknown)
