"""Nodes on both sides of a fork name its first height and go on. A peer without proof raises no alarm."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from chain.finality import Certificate, pack_certificate, seal_digest
from chain.fork import Fork
from chain.override import Override
from chain.signing import SigningKey
from node.consensus.guard import create_records, replay
from node.p2p import payloads
from node.p2p.events import FrameReceived
from node.p2p.kinds import FrameKind
from node.storage.ledger import Ledger
from tests.support.node.runtime_network import KEYS, POLICY, Node, RuntimeNetwork, network


def grow(nodes: Sequence[Node], count: int, *, step_s: int = 0, keys: Sequence[SigningKey] = KEYS[:2]) -> None:
    """Add blocks that `keys` seal to the chains of stopped nodes. Another `step_s` gives other blocks."""
    for node in nodes:
        ledger = node.ledger = Ledger(node.database, node.network.genesis, node.overrides)
        for height in range(node.height + 1, node.height + 1 + count):
            timestamp = ledger.genesis.timestamp + step_s
            executed = ledger.build([], miner=ledger.proposer(height, 0), timestamp=timestamp).executed
            seals = tuple(key.sign(seal_digest(ledger.domain, height, 0, executed.block.hash)) for key in keys)
            node.database.write(ledger.prepare_writes(executed, Certificate(height, 0, executed.block.hash, seals)))
            ledger.advance(executed)


def fork_at(height: int, here: Node, there: Node) -> Fork:
    ours, theirs = here.ledger.certificate(height), there.ledger.certificate(height)
    assert ours is not None
    assert theirs is not None
    return Fork(height, ours.block_hash, theirs.block_hash, (ours, theirs))


def forked(shared: int, won: int, lost: int, keys: Sequence[SigningKey] = KEYS[:2]) -> RuntimeNetwork:
    """Two validators with one chain, and the third one and an observer with another, which `keys` have sealed."""
    net = network(3)
    nodes = list(net.nodes.values())
    grow(nodes, shared)
    grow(nodes[:2], won)
    grow(nodes[2:], lost, step_s=1, keys=keys)
    return net


@pytest.mark.parametrize(("shared", "won", "lost"), [(0, 1, 1), (5, 1, 2), (5, 2, 1), (9, 3, 80), (2, 80, 7)])
async def test_both_sides_name_the_fork_and_keep_their_chains(shared: int, won: int, lost: int) -> None:
    net = forked(shared, won, lost)
    first, second, loser, observer = net.nodes.values()
    net.start()
    assert await net.run(lambda: first.height >= shared + won + 4)
    for here, there in ((first, loser), (second, loser), (loser, first), (observer, first)):
        fork = fork_at(shared + 1, here, there)
        assert here.forks == [fork, fork], "once for each peer"
        assert here.forks[0].certificates == fork.certificates
        assert here.runtime is not None
        assert here.runtime.syncer.highest <= here.height + 1, "it is not catching up"
        status = here.runtime.engine.status()
        assert (status.signs, status.blocking) == (here is not observer, ())
    assert loser.height == observer.height == shared + lost
    assert not net.drops


@pytest.mark.slow
async def test_a_node_that_catches_up_from_both_sides_names_the_fork_and_drops_nobody() -> None:
    net = network(3)
    net.policy = replace(POLICY, block_interval_empty_ms=60_000)
    first, _, loser, late = net.nodes.values()
    grow([first], 70)
    grow([loser], 70, step_s=1)
    for node in (first, loser, late):
        node.start()
    assert await net.run(lambda: bool(late.forks) and late.height == 70)
    assert late.forks[0].is_same(fork_at(1, first, loser))
    assert not net.drops


@pytest.mark.parametrize("is_forked", [True, False])
async def test_a_forgotten_signature_stops_a_validator_only_if_it_is_of_its_own_chain(is_forked: bool) -> None:
    """The observer is left running while two validators are rolled back, so it remembers what they have signed."""
    net = network(2)
    *validators, observer = net.nodes.values()
    grow([*validators, observer], 2)
    backup = dict(observer.database.values)
    net.start()
    assert await net.run(net.all_reach(9))
    for node in validators:
        node.stop()
        node.database.values, node.guard_file = dict(backup), create_records(net.domain, node.address)
        node.signed.clear()
    grow(validators, is_forked, step_s=3)

    def delivers(_sender: Node, _to: Node, kind: FrameKind, payload: bytes) -> bool:
        """Nobody catches up, since their own seals would show them as much."""
        return is_forked or kind is not FrameKind.BLOCKS or payloads.unpack_blocks(payload)[0][0].number <= 2

    net.delivers = delivers
    for node in validators:
        node.start()
    assert await net.run(lambda: validators[0].height > 4, within_ms=2_000) is is_forked
    for node in validators:
        assert bool(node.forks) is bool(node.signed) is is_forked
        assert replay(node.guard_file, net.domain, node.address)[0].lost is not is_forked


async def test_a_lost_request_is_repeated() -> None:
    net = forked(5, 2, 2)
    net.delivers = lambda _sender, _to, kind, _payload: kind is not FrameKind.GET_BLOCKS or net.now_ms > 100
    net.policy = replace(POLICY, block_time_ms=60_000)
    net.start()
    assert await net.run(lambda: all(node.forks for node in net.running()))


async def test_a_fork_is_proven_again_after_a_restart() -> None:
    net = forked(20, 9, 3)
    first, _, loser, _ = net.nodes.values()
    loser.start()
    for _ in range(2):  # the second time, the loser has messages to send before its STATUS
        first.forks.clear()
        first.start()
        assert await net.run(lambda: bool(first.forks and loser.signed))
        first.stop()


@pytest.mark.parametrize(("won", "lost"), [(1, 9), (9, 1)])
async def test_an_override_of_a_quorum_that_was_not_lost_is_a_fork(won: int, lost: int) -> None:
    net = network(3)
    survivor, _, _, observer = net.nodes.values()
    grow([survivor, observer], 3)
    survivor.overrides = (Override(net.domain, 3, survivor.ledger.head.hash, (survivor.address,)).signed(survivor.key),)
    grow([survivor], won, keys=KEYS[:1])
    grow([observer], lost, keys=KEYS[1:3])
    survivor.start()
    observer.start()
    await net.run(lambda: False, within_ms=400)
    assert survivor.forks == [fork_at(4, survivor, observer)]
    assert not observer.forks, "without the override's file, nothing certifies the other block"


@pytest.mark.slow
@pytest.mark.parametrize("keys", [KEYS[2:3], KEYS[2:4], [KEYS[2], KEYS[2]]])
async def test_a_chain_without_a_quorum_is_no_fork_and_costs_few_requests(keys: list[SigningKey]) -> None:
    net = forked(20, 10, 30, keys)
    first, second, byzantine, _ = net.nodes.values()
    sent: list[tuple[Node, Node, FrameKind]] = []

    def delivers(sender: Node, to: Node, kind: FrameKind, _payload: bytes) -> bool:
        sent.append((sender, to, kind))
        return True

    net.delivers = delivers
    net.start()
    await net.run(lambda: False, within_ms=6_000)
    assert first.height > 35
    assert first.forks == second.forks == []
    assert sent.count((first, byzantine, FrameKind.GET_BLOCKS)) <= 6


async def test_a_proof_is_checked_once_and_a_peer_with_two_chains_is_dropped() -> None:
    net = forked(2, 2, 1)
    first, _, loser, _ = net.nodes.values()
    first.start()
    certificate = pack_certificate(fork_at(3, loser, first).certificates[0])
    proof = payloads.pack_blocks([(loser.ledger.head.encoded, [], certificate)])
    for _ in range(3):
        await first.handle(FrameReceived(loser.address, FrameKind.BLOCKS, proof))
    assert (len(first.forks), len(net.drops)) == (1, 0)
    await first.handle(FrameReceived(loser.address, FrameKind.STATUS, payloads.pack_status(4, first.ledger.head.hash)))
    assert len(net.drops) == 1
