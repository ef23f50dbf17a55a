"""Whole runtimes after a recovery, with a Byzantine validator that has kept the whole lost history."""

import random
from collections import defaultdict
from dataclasses import replace

import pytest

from chain.domain import RecoveryPoint
from chain.finality import MessageKind, pack_certificate
from node.consensus.codec import decode_message, encode_message
from node.consensus.guard import create_records, replay
from node.p2p import payloads
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerInfo
from node.p2p.kinds import FrameKind
from node.runtime.loop import Runtime
from tests.laboratory.sim.mutation import Change
from tests.support.node.runtime_network import MemoryDatabase, Node, network

KEPT, LOST = 2, 7  # the heads of the backup and of the lost history
ENGINE = "node.consensus.engine:Engine"


def runtime_of(node: Node) -> Runtime:
    assert node.runtime is not None
    return node.runtime


class Recovery:
    """Four validators and an observer. One validator will not start again: its key is the Byzantine validator's."""

    def __init__(self, seed: int) -> None:
        self.chance, self.net = random.Random(seed), network(4)
        *validators, self.observer = self.net.nodes.values()
        self.byzantine = validators.pop(seed % 4)
        self.honest = validators
        self.said = defaultdict[bytes, dict[bytes, None]](dict)  # each validator's payloads in the lost history

    async def lose_blocks(self, *, ahead_s: int = 1) -> None:
        """Make blocks, some in later rounds. Then restore the backup, and declare a point `ahead_s` in the future."""
        net = self.net
        net.start()
        assert await net.run(net.all_reach(KEPT))
        backup = dict(next(node for node in net.running() if node.height == KEPT).database.values)
        net.delivers = self._record
        assert await net.run(net.all_reach(LOST), within_ms=100_000)
        net.delivers = lambda *_: True
        for node in net.running():
            node.stop()
        self.point = RecoveryPoint(KEPT, net.genesis.timestamp + net.now_ms // 1000 + ahead_s)
        net.genesis = replace(net.genesis, recoveries=(self.point,))
        for node in (*self.honest, self.observer):
            node.database = MemoryDatabase()
            if node not in (self.observer, self.honest[0]):  # these two begin at block 0
                node.database.write(backup)
            guard, _ = replay(create_records(net.domain, node.address, lost=True), net.domain, node.address)
            guard.note_resumption(KEPT)
            node.guard_file = guard.snapshot_records()

    def _record(self, sender: Node, _to: Node, kind: FrameKind, payload: bytes) -> bool:
        if kind is not FrameKind.CONSENSUS:
            return True
        statement = decode_message(payload).statement
        if statement.height > KEPT:
            self.said[sender.address][payload] = None
        return (statement.kind, statement.round, statement.height % 2) != (MessageKind.COMMIT, 0, (KEPT + 1) % 2)

    def connect(self, to: Node, peer: Node) -> None:
        to.inbox.append(Disconnected(peer.address, "again"))
        to.inbox.append(Connected(peer.address, PeerInfo(peer.address, "", "", "in", 0, 0, 0, None, 2)))

    def tell(self, to: Node, peer: Node, kind: FrameKind, payload: bytes) -> None:
        to.inbox.append(FrameReceived(peer.address, kind, payload))

    def show_seal(self, to: Node, peer: Node) -> None:
        """The peer sends a validator its last lost seal, and says that it has the validator's chain."""
        messages = map(decode_message, self.said[to.address])
        seal = [each for each in messages if each.statement.kind is MessageKind.COMMIT][-1]
        self.tell(to, peer, FrameKind.CONSENSUS, encode_message(seal))
        self.tell(to, peer, FrameKind.STATUS, payloads.pack_status(to.height, to.ledger.head.hash))

    def lie(self, to: Node) -> None:
        chance, byzantine = self.chance, self.byzantine
        match chance.choice(["echo", "echo", "statement", "statement", "status", "status", "blocks", "connect"]):
            case "echo" if self.said[to.address]:
                self.tell(to, byzantine, FrameKind.CONSENSUS, chance.choice(list(self.said[to.address])))
            case "statement":
                own = [
                    each for each in self.said[byzantine.address] if decode_message(each).statement.height > to.height
                ]
                for payload in own[: chance.randrange(8)]:
                    self.tell(to, byzantine, FrameKind.CONSENSUS, payload)
            case "status":
                head = chance.choice([to.ledger.head, byzantine.ledger.head])
                height = chance.choice([head.number, 10**6])
                status = payloads.pack_status(height, head.hash, chance.random() < 0.8, chance.choice([0, 2**31]))
                self.tell(to, byzantine, FrameKind.STATUS, status)
            case "blocks":
                self.tell(to, byzantine, FrameKind.BLOCKS, self._lost_blocks(to.height + 1))
            case _:
                self.connect(to, byzantine)

    def _lost_blocks(self, first: int) -> bytes:
        items: list[tuple[bytes, list[bytes], object]] = []
        for height in range(first, LOST + 1):
            block, certificate = self.byzantine.ledger.encoded_block(height), self.byzantine.ledger.certificate(height)
            assert block is not None
            assert certificate is not None
            items.append((*block, pack_certificate(certificate)))
        return payloads.pack_blocks(items)

    async def recover_among_lies(self) -> None:
        """Start the honest nodes at any moments, and restart some. They must pass the lost head on one new chain."""
        net, chance, nodes = self.net, self.chance, [*self.honest, self.observer]

        def lies_until_done() -> bool:
            node = chance.choice(nodes)
            if node.runtime is not None and chance.random() < 0.002:
                node.stop()
            elif node.runtime is None and chance.random() < 0.2:
                node.start()
                self.connect(node, self.byzantine)
                for _ in range(chance.randrange(4)):
                    self.lie(node)
            elif node.runtime is not None and chance.random() < 0.1:
                self.lie(node)
            return all(node.runtime is not None and node.height > LOST for node in nodes)

        for _ in range(300):  # in slices, since time would leap while no node runs
            if await net.run(lies_until_done, within_ms=100):
                break
        assert lies_until_done() or min(node.height for node in nodes) > LOST, "the chain is stalled"
        net.domain = replace(net.domain, recoveries=(self.point,))
        net.check()
        assert [node.forks for node in nodes] == [[]] * len(nodes)
        assert {peer for _, peer, _ in net.drops} <= {self.byzantine.address}
        assert set(net.evidence) <= {self.byzantine.address}

    async def recover(self) -> None:
        for node in self.honest:
            node.start()
        assert await self.net.run(self.net.all_reach(KEPT + 1))


async def search(seeds: range) -> None:
    for seed in seeds:
        print("seed", seed)  # noqa: T201 - for a failure
        recovery = Recovery(seed)
        await recovery.lose_blocks()
        await recovery.recover_among_lies()


@pytest.mark.slow
async def test_no_lie_stops_the_recovery_or_revives_a_lost_block() -> None:
    await search(range(16))


@pytest.mark.long
@pytest.mark.timeout(1800)
async def test_many_more_lies() -> None:
    await search(range(16, 400))


RULES = {
    "one echo is believed": Change(f"{ENGINE}._weigh_echo", "self._agreement.committee.tolerance", "0"),
    "one higher head is awaited": Change(
        "node.consensus.resumption:_wait_for_head", "len(ahead) > committee.tolerance", "ahead"
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("rule", RULES)
async def test_the_lies_find_a_rule_that_is_taken_out(monkeypatch: pytest.MonkeyPatch, rule: str) -> None:
    RULES[rule].apply_in(monkeypatch)
    with pytest.raises(AssertionError, match="the chain is stalled"):
        await search(range(16))


async def test_only_more_than_f_connected_validators_make_a_guard_stale() -> None:
    recovery = Recovery(0)
    await recovery.lose_blocks()
    await recovery.recover()
    victim, witness, _ = recovery.honest

    async def is_stale_after(peer: Node) -> bool:
        recovery.show_seal(victim, peer)
        assert await recovery.net.run(lambda: not victim.inbox)
        return runtime_of(victim).engine.status().is_guard_recovering

    for peer in (recovery.observer, recovery.byzantine):
        recovery.connect(victim, peer)
        assert not await is_stale_after(peer)
    assert set(runtime_of(victim).doubters()) == {recovery.byzantine.address, recovery.observer.address}
    victim.inbox.append(Disconnected(recovery.byzantine.address, "gone"))
    assert not await is_stale_after(witness)
    recovery.connect(victim, recovery.byzantine)
    assert await is_stale_after(recovery.byzantine)


async def test_an_own_unknown_seal_in_a_final_block_still_makes_a_guard_stale() -> None:
    recovery = Recovery(0)
    await recovery.lose_blocks()
    await recovery.recover()
    net, victim = recovery.net, recovery.honest[0]
    old_guard, old_chain = victim.guard_file, dict(victim.database.values)
    assert await net.run(net.all_reach(KEPT + 5))
    for node in recovery.honest:
        node.stop()
    victim.guard_file, victim.database.values = old_guard, old_chain
    for node in recovery.honest:
        node.start()
    assert await net.run(lambda: runtime_of(victim).engine.status().guard_lost)


async def test_no_block_is_built_before_the_time_of_the_point() -> None:
    recovery = Recovery(0)
    await recovery.lose_blocks(ahead_s=4)
    net, first = recovery.net, recovery.honest[1]
    for node in recovery.honest:
        node.signed.clear()
        node.start()
    assert runtime_of(first).awaited_recovery == recovery.point
    left_ms = (recovery.point.timestamp - net.genesis.timestamp) * 1000 - net.now_ms
    await net.run(lambda: False, within_ms=left_ms - 1)
    assert {kind for node in recovery.honest for _, kind in node.signed} == {MessageKind.ROUND_CHANGE}
    assert await net.run(net.all_reach(KEPT + 1))
    assert runtime_of(first).awaited_recovery is None
