"""Tests how the `Syncer` catches up, using a simple model of honest and dishonest peers."""

import random
from dataclasses import replace

import pytest

from chain.block import Block
from chain.finality import Certificate, MessageKind, Statement
from node.consensus.events import Head, HeadAdvanced, PeerGone, PeerStatus, Tick
from node.consensus.link_quality import Link
from node.consensus.sync import Fetch, Fetched, FetchFailed, Syncer, SyncPolicy, SyncReady
from tests.support.node.engines import RECOVER, Signers, make_header

Item = tuple[Block, Certificate]


def make_chain(signers: Signers, length: int) -> list[Item]:
    chain: list[Item] = []
    parent = signers.parent
    for height in range(1, length + 1):
        block = Block(make_header(parent, signers.validators[height % len(signers.keys)]))
        commit = Statement(MessageKind.COMMIT, height, 0, block.hash)
        seals = tuple(signers.sign(i, commit).signature for i in range(signers.quorum))
        chain.append((block, Certificate(height, 0, block.hash, seals)))
        parent = block.header
    return chain


class Follower:
    """Drives a syncer: serves its requests with blocks from the peers' chains, and applies the blocks it returns."""

    def __init__(self, signers: Signers, policy: SyncPolicy) -> None:
        self.signers = signers
        self.head = signers.head()
        self.syncer = Syncer(domain=signers.domain, policy=policy, head=self.head, recover=RECOVER)
        self.peers: dict[bytes, list[Item]] = {}
        self.dropped: dict[bytes, str] = {}
        self.asked: list[Fetch] = []
        self.now_ms = 0

    def step(self, event: PeerStatus | PeerGone | Fetched | FetchFailed | HeadAdvanced | Tick) -> SyncReady:
        ready = self.syncer.step(event, now_ms=self.now_ms)
        self.asked.extend(ready.fetch)
        self.dropped.update({drop.peer: drop.reason for drop in ready.drop})
        return ready

    def apply(self) -> None:
        while (item := self.syncer.next_to_apply(self.head)) is not None:
            self.head = Head(item[1].header, self.signers.validators)
            self.step(HeadAdvanced(self.head))
        if self.syncer.deadline_ms() is not None and self.syncer.deadline_ms() == 0:
            self.step(Tick())

    def run(self, draw: random.Random, steps: int = 10_000) -> None:
        """Answer the fetches in random order, until none is left."""
        for _ in range(steps):
            if not self.asked:
                deadline = self.syncer.deadline_ms()
                if deadline is None:
                    return
                self.now_ms = max(self.now_ms + 1, deadline)
                self.step(Tick())
                continue
            fetch = self.asked.pop(draw.randrange(len(self.asked)))
            chain = self.peers.get(fetch.peer)
            if chain is None or fetch.peer in self.dropped:
                continue
            items = chain[fetch.from_height - 1 :][: draw.randint(1, fetch.count)]
            self.step(Fetched(fetch.peer, items))
            self.apply()
        raise AssertionError("the syncer never comes to rest")


POLICY = SyncPolicy(range_blocks_max=4, window_blocks_max=12)


def test_fetches_from_several_peers_at_once_and_in_bounded_windows() -> None:
    signers = Signers(4)
    follower = Follower(signers, POLICY)
    for i in range(3):
        follower.step(PeerStatus(bytes([i]), 40))
    heights = [height for each in follower.asked for height in range(each.from_height, each.from_height + each.count)]
    assert sorted(heights) == list(range(1, 13)), "each height once, none beyond the window"
    assert follower.syncer.highest == 40


def test_reaches_the_head_whatever_some_peers_serve() -> None:
    signers = Signers(4)
    chain = make_chain(signers, 40)
    forged = [(block, Certificate(c.height, c.round, c.block_hash, c.seals[:2])) for block, c in chain]
    shifted = [*chain[1:], chain[0]]
    for seed in range(30):
        draw = random.Random(seed)
        follower = Follower(signers, POLICY)
        follower.peers = {b"good": chain, b"also good": chain, b"bad": draw.choice([forged, shifted]), b"empty": []}
        for peer in follower.peers:
            follower.step(PeerStatus(peer, 40))
        follower.step(PeerStatus(b"silent", 40))
        follower.run(draw)
        assert follower.head.header.number == 40, f"seed {seed}"
        assert not {b"good", b"also good"} & set(follower.dropped)
        assert follower.syncer.highest == 40


def test_forged_certificate_or_failed_execution_drops_the_peer_and_its_blocks() -> None:
    signers = Signers(4)
    chain = make_chain(signers, 4)
    follower = Follower(signers, POLICY)
    follower.step(PeerStatus(b"bad", 4))
    block, certificate = chain[0]
    seals = (*certificate.seals[:2], signers.sign(0, Statement(MessageKind.COMMIT, 1, 1, block.hash)).signature)
    follower.step(Fetched(b"bad", [(block, Certificate(1, 0, block.hash, seals)), *chain[1:]]))
    assert follower.syncer.next_to_apply(follower.head) is None
    follower.step(Tick())
    assert "bad block" in follower.dropped[b"bad"]
    follower.step(PeerStatus(b"other", 4))
    assert follower.asked[-1] == Fetch(b"other", 1, 4), "all of it is asked again, of another"
    follower.step(Fetched(b"other", chain))
    assert follower.syncer.next_to_apply(follower.head) is not None
    ready = follower.step(FetchFailed(b"other", "state root differs"))
    assert [drop.peer for drop in ready.drop] == [b"other"]
    assert follower.syncer.next_to_apply(follower.head) is None


def test_a_block_of_another_parent_is_not_applied_but_its_peer_is_kept() -> None:
    """It may be evidence of a fork, which only that peer can prove."""
    signers = Signers(4)
    chain = make_chain(signers, 2)
    follower = Follower(signers, POLICY)
    follower.step(Fetched(b"forked", chain[1:]))
    assert follower.syncer.next_to_apply(Head(signers.block(salt=1).header, signers.validators)) is None
    assert follower.step(Tick()).drop == ()


def test_waits_a_little_for_consensus_to_bring_the_newest_block() -> None:
    signers = Signers(4)
    chain = make_chain(signers, 2)
    follower = Follower(signers, POLICY)
    follower.step(PeerStatus(b"peer", 1))
    assert follower.asked == []
    follower.now_ms = POLICY.grace_ms - 1
    follower.step(Tick())
    assert follower.asked == []
    assert follower.syncer.deadline_ms() == POLICY.grace_ms
    follower.now_ms = POLICY.grace_ms
    follower.step(Tick())
    assert follower.asked == [Fetch(b"peer", 1, 1)]
    follower.step(Fetched(b"peer", chain[:1]))
    follower.apply()
    assert follower.head.header.number == 1
    assert follower.syncer.deadline_ms() is None


def test_unsolicited_blocks_are_accepted_within_the_window() -> None:
    signers = Signers(4)
    chain = make_chain(signers, 20)
    follower = Follower(signers, POLICY)
    follower.step(Fetched(b"stranger", chain[14:16]))
    follower.step(Fetched(b"stranger", chain[:2]))
    follower.apply()
    assert follower.head.header.number == 2
    follower.step(Fetched(b"stranger", [chain[2], chain[4]]))
    assert b"stranger" in follower.dropped, "a gap in a range"


def test_slow_peer_is_dropped_after_three_strikes_and_another_is_asked() -> None:
    signers = Signers(4)
    follower = Follower(signers, POLICY)
    follower.step(PeerStatus(b"late", 4))
    for _ in range(3):
        assert follower.dropped == {}
        follower.now_ms += POLICY.deadline_ms
        follower.step(Tick())
    assert "did not answer" in follower.dropped[b"late"]
    follower.step(PeerStatus(b"gone", 4))
    follower.step(PeerGone(b"gone"))
    follower.step(PeerStatus(b"there", 4))
    assert follower.asked[-1] == Fetch(b"there", 1, 4)


def test_held_bytes_are_bounded() -> None:
    signers = Signers(4)
    chain = make_chain(signers, 10)
    follower = Follower(signers, SyncPolicy(window_bytes_max=chain[0][0].bytes_count * 2))
    follower.step(Fetched(b"peer", chain[1:10]))
    follower.step(PeerStatus(b"peer", 10))
    assert follower.asked == [Fetch(b"peer", 1, 1)], "only the next block while so much is held"
    follower.peers = {b"peer": chain}
    follower.run(random.Random(1))
    assert follower.head.header.number == 10


def test_one_lying_peer_neither_raises_the_credible_height_nor_stalls_the_sync() -> None:
    signers = Signers(4)
    follower = Follower(signers, POLICY)
    chain = make_chain(signers, 3)
    byzantine, honest = sorted(signers.validators[1:3])  # the syncer asks the Byzantine validator first
    follower.peers = {honest: chain}
    follower.step(PeerStatus(byzantine, 2**62))
    assert follower.syncer.credible_height(signers.validators) == 0
    follower.step(PeerStatus(honest, 3))
    assert follower.syncer.credible_height(signers.validators) == 3
    follower.run(random.Random(1))
    assert follower.head.header.number == 3
    assert follower.now_ms < POLICY.deadline_ms * POLICY.strikes_max + POLICY.retry_after_ms * 4


def test_next_block_is_requested_from_one_more_peer_after_each_delay() -> None:
    signers = Signers(4)
    follower = Follower(signers, POLICY)
    silent, first, second = sorted(signers.validators[1:4])
    for peer in (silent, first, second):
        follower.step(PeerStatus(peer, 2))
    assert [fetch.peer for fetch in follower.asked] == [silent]
    for peer in (first, second):
        deadline = follower.syncer.deadline_ms()
        assert deadline == follower.now_ms + POLICY.retry_after_ms
        follower.now_ms = deadline
        follower.step(Tick())
        assert (follower.asked[-1].peer, follower.asked[-1].from_height) == (peer, 1)
    deadline = follower.syncer.deadline_ms()
    assert deadline is not None
    assert deadline > follower.now_ms


def test_unreliable_peer_is_a_last_resort_even_after_reconnecting() -> None:
    signers = Signers(4)
    follower = Follower(signers, POLICY)
    bad, good = sorted(signers.validators[1:3])
    for _ in range(POLICY.faults_max + 1):
        follower.step(PeerStatus(bad, 9))
        follower.step(FetchFailed(bad, "served a block that is not valid"))
    follower.asked.clear()
    follower.step(PeerStatus(bad, 9))
    assert [fetch.peer for fetch in follower.asked] == [bad]  # no other peer reports a higher block
    follower.step(PeerGone(bad))
    follower.asked.clear()
    follower.step(PeerStatus(good, 9))
    follower.step(PeerStatus(bad, 9))
    assert {fetch.peer for fetch in follower.asked} == {good}


@pytest.mark.parametrize(("excess", "good_blocks"), [(1, 0), (1, 1), (2, 1)])
def test_a_good_block_cancels_one_fault_and_a_forged_block_none(excess: int, good_blocks: int) -> None:
    signers = Signers(4)
    follower = Follower(signers, POLICY)
    bad, good = sorted(signers.validators[1:3])
    [(block, certificate)] = make_chain(signers, 1)
    forged = Certificate(1, 0, block.hash, ())
    for served in [forged] * (POLICY.faults_max + excess) + [certificate] * good_blocks:
        follower.step(PeerStatus(bad, 99))
        follower.step(Fetched(bad, ((block, served),)))
        follower.apply()
    follower.step(PeerGone(bad))
    follower.asked.clear()
    follower.step(PeerStatus(good, 99))
    follower.step(PeerStatus(bad, 99))
    assert (bad in {fetch.peer for fetch in follower.asked}) is (good_blocks >= excess)


def test_blocks_of_another_history_that_nobody_asked_for_do_not_crowd_out_the_true_ones() -> None:
    """The Byzantine validator pushes them before each response.

    It spares the next height, where `fork_detection` would notice it.
    """
    signers, length = Signers(4), 40
    follower, true = Follower(signers, POLICY), make_chain(signers, length)
    byzantine, honest = signers.validators[1:3]
    other = [(Block(replace(block.header, parent_hash=bytes(32))), certificate) for block, certificate in true]
    follower.step(PeerStatus(honest, length))
    responses = 0
    while (height := follower.head.header.number) < length:
        follower.step(Fetched(byzantine, other[height + 1 :][: POLICY.range_blocks_max]))
        fetch = follower.asked.pop(0)
        follower.step(Fetched(honest, true[fetch.from_height - 1 :][: fetch.count]))
        follower.apply()
        follower.step(Tick())
        responses += 1
    assert responses <= length // POLICY.range_blocks_max + 3


def test_a_peer_that_trickles_gets_one_rival_and_is_late_only_once_it_is_silent() -> None:
    signers, link = Signers(4), Link(quiet_ms=0)
    follower = Follower(signers, POLICY)
    follower.syncer = Syncer(domain=signers.domain, policy=POLICY, head=follower.head, link=lambda _peer: link)
    for peer in signers.validators[1:]:
        follower.step(PeerStatus(peer, 2))
    for follower.now_ms in range(POLICY.retry_after_ms, 100_000, 500):
        follower.step(Tick())
        assert (len(follower.asked), follower.dropped) == (2, {})
    link = Link(quiet_ms=10_000)
    follower.run(random.Random(0))
    assert len(follower.dropped) == 3
