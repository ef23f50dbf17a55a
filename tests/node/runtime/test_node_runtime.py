"""Tests the runtime against misbehaving peers: the node must keep running and drop only the offending peer."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from chain.block import Block
from chain.finality import Certificate, Statement, pack_certificate, proposer
from chain.finality import MessageKind as StatementKind
from chain.fork import Fork
from chain.genesis import BLOCK_BYTES_MAX_RANGE, Genesis
from chain.outcome import Executed
from chain.signing import SigningKey
from chain.transaction import TRANSACTION_BYTES_MAX, Transaction, decode_transaction, sign_transaction
from merkle import rlp
from node.consensus import events as consensus
from node.consensus.codec import encode_message
from node.consensus.events import Policy
from node.consensus.evidence import Evidence
from node.consensus.link_quality import UNLIMITED_BYTES_PER_S, Link
from node.consensus.messages import Message, SignedStatement
from node.mempool.pool import MempoolLimits
from node.p2p import payloads
from node.p2p.events import FrameReceived
from node.p2p.kinds import FrameKind, payload_bytes_max
from node.runtime.inbox import Inbox, Woken
from node.runtime.loop import Runtime
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from tests.support.chain.ledgers import CHAIN_ID, RICH_KEY, VALIDATOR_KEYS, certify, extend, transfer

PEER, OTHER = VALIDATOR_KEYS[1].address, VALIDATOR_KEYS[2].address


class Peers:
    """A fake network that records sent messages. `reach` is the set of reachable peers."""

    def __init__(self) -> None:
        self.sent: list[tuple[bytes, FrameKind, bytes]] = []
        self.dropped: list[bytes] = []
        self.reach = {PEER, OTHER}
        self.bulk_room = 1 << 30
        self.refused = 0

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        if peer not in self.reach or len(payload) > self.bulk_room:
            self.refused += 1
            return False
        self.bulk_room -= len(payload)
        self.sent.append((peer, kind, payload))
        return True

    def broadcast(self, kind: FrameKind, payload: bytes) -> None:
        pass

    def link(self, peer: bytes) -> Link:
        return Link(bytes_per_s=UNLIMITED_BYTES_PER_S)

    def drop(self, peer: bytes, reason: str) -> None:
        self.dropped.append(peer)


class Disk:
    def __init__(self, database: LevelDB) -> None:
        self._database = database

    async def append_guard(self, record: bytes) -> None:
        raise AssertionError("an observer signs nothing")

    async def commit(self, writes: dict[bytes, bytes]) -> None:
        self._database.write(writes)


class Node:
    """An observer's runtime, with test doubles around it."""

    def __init__(self, database: LevelDB, genesis: Genesis) -> None:
        self.ledger = Ledger(database, genesis)
        self.peers = Peers()
        self.inbox = Inbox()
        self.now_ms = 0
        self.final: list[Block] = []
        self.runtime = Runtime(
            ledger=self.ledger,
            key=SigningKey(b"\x66" * 32),
            guard=None,
            policy=Policy(),
            mempool_limits=MempoolLimits(),
            disk=Disk(database),
            peers=self.peers,
            now_ms=lambda: self.now_ms,
            wall_clock_s=lambda: genesis.timestamp,
            clock_drift_max_s=5,
            recover_senders=_recover,
            next_statement=self.inbox.take_statement,
            wake=lambda: None,
            listener=self,
        )

    def on_final(self, executed: Executed, certificate: Certificate) -> None:
        self.final.append(executed.block)

    def on_added(self, transactions: list[Transaction], from_client: bool) -> None:
        pass

    def on_evidence(self, evidence: Evidence) -> None:
        pass

    def on_fork(self, fork: Fork) -> None:
        pass

    def on_progress(self, height: int, round_: int, step: str) -> None:
        pass

    def build(self, transactions: list[Transaction]) -> Block:
        """The next block, as the proposer of round 0 would build it."""
        height = self.ledger.head.number + 1
        miner = proposer(self.ledger.next_validators, height, 0)
        return self.ledger.build(transactions, miner=miner, timestamp=self.ledger.head.timestamp).executed.block

    async def receive(self, kind: FrameKind, payload: bytes, peer: bytes = PEER) -> None:
        await self.runtime.handle(FrameReceived(peer, kind, payload))


async def _recover(transactions: Sequence[Transaction]) -> None:
    pass


def served(node: Node, block: Block) -> bytes:
    """The message in which a peer serves this one block."""
    raws = [transaction.raw for transaction in block.transactions]
    certificate = certify(node.ledger.domain, block.number, block.hash)
    return payloads.pack_blocks([(block.header.encoded, raws, pack_certificate(certificate))])


def _large(nonce: int) -> Transaction:
    return sign_transaction(
        RICH_KEY, chain_id=CHAIN_ID, nonce=nonce, to=bytes(20), gas_limit=17_000_000, data=b"\1" * 1_040_000
    )


def _sized(nonce: int, bytes_max: int) -> Transaction:
    """A transaction of `bytes_max` bytes, or up to 8 bytes fewer. `bytes_max` must be at least 200."""

    def make(data: bytes) -> Transaction:
        gas_limit = 21_000 + 16 * bytes_max
        return sign_transaction(RICH_KEY, chain_id=CHAIN_ID, nonce=nonce, to=bytes(20), gas_limit=gas_limit, data=data)

    transaction = make(b"\1" * (bytes_max - len(make(bytes(200)).raw) + 195))
    assert bytes_max - 8 <= len(transaction.raw) <= bytes_max
    return transaction


@pytest.fixture
def node(open_database: Callable[[], LevelDB], genesis: Genesis) -> Node:
    return Node(open_database(), genesis)


async def test_a_malformed_statement_in_the_queue_drops_its_own_sender(node: Node) -> None:
    """Queued statements are handled together with the one that has just arrived, which may be another peer's."""
    statement = Statement(StatementKind.PREPARE, 1, 0, bytes(32))
    signature = VALIDATOR_KEYS[1].sign(statement.digest(node.ledger.domain))
    node.inbox.put(FrameReceived(OTHER, FrameKind.CONSENSUS, b"nonsense"))
    await node.receive(FrameKind.CONSENSUS, encode_message(Message(SignedStatement(statement, signature))), PEER)
    assert node.peers.dropped == [OTHER]


async def test_known_block_is_finalised_with_its_own_body_despite_a_forged_one(node: Node) -> None:
    """A certificate covers only the header, so the node must ignore a forged body for a block it already has."""
    await node.runtime.intake.submit([transfer(0).raw], from_client=True)
    block = node.build([transfer(0)])
    numbers = [rlp.encode_int(number) for number in (CHAIN_ID, 7, 0, 0, 21_000)]
    nobodys = decode_transaction(b"\x02" + rlp.encode([*numbers, bytes(20), b"", b"", [], b"", b"", b""]))
    await node.receive(FrameKind.BLOCKS, served(node, Block(block.header, (nobodys,))))
    assert [final.transactions for final in node.final] == [block.transactions]
    assert node.runtime.engine.height == 2
    assert len(node.runtime.mempool) == 0


async def test_blocks_are_not_requested_from_an_unreachable_peer(node: Node) -> None:
    """A block may be announced through a relay by an unreachable peer. The node must fetch it from another peer."""
    block = node.build([transfer(0)])
    node.peers.reach = {OTHER}
    await node.receive(FrameKind.STATUS, payloads.pack_status(2, block.hash), PEER)
    await node.receive(FrameKind.STATUS, payloads.pack_status(2, block.hash), OTHER)
    assert [(peer, kind) for peer, kind, _ in node.peers.sent] == [(OTHER, FrameKind.GET_BLOCKS)]


async def test_repeated_hashes_are_served_once_and_serving_stops_at_a_full_queue(node: Node) -> None:
    """A 130 KB request that repeats the hashes of large transactions must not make the node send gigabytes."""
    large = [_large(nonce) for nonce in range(3)]
    await node.runtime.intake.submit([transaction.raw for transaction in large], from_client=True)
    request = payloads.pack_hashes([transaction.hash for transaction in large] * 1_000)
    await node.receive(FrameKind.GET_TRANSACTIONS, request)
    assert sum(len(payload) for _, _, payload in node.peers.sent) < 3 * 1_050_000
    node.peers.sent.clear()
    node.peers.bulk_room = node.peers.refused = 0
    await node.receive(FrameKind.GET_TRANSACTIONS, request)
    assert node.peers.refused == 1


@pytest.mark.slow
@pytest.mark.parametrize("block_bytes_max", BLOCK_BYTES_MAX_RANGE)
async def test_no_response_exceeds_the_size_limit_of_its_frame_kind(
    open_database: Callable[[], LevelDB], genesis: Genesis, block_bytes_max: int
) -> None:
    """The network layer refuses to send an oversized message, and that error would stop the node."""
    database = open_database()
    node = Node(database, replace(genesis, block_bytes_max=block_bytes_max))
    for nonce in range(4):
        extend(node.ledger, database, [_large(nonce)])
    small, bytes_count = [_sized(4, 270)], 270
    while bytes_count + 270 < payloads.BATCH_BYTES_MAX:
        small.append(_sized(4 + len(small), 270))
        bytes_count += len(small[-1].raw)
    waiting = [*small, _sized(4 + len(small), TRANSACTION_BYTES_MAX), _sized(5 + len(small), 270)]
    await node.runtime.intake.submit([transaction.raw for transaction in waiting], from_client=True)
    hashes = [transaction.hash for transaction in waiting]
    assert len(node.runtime.mempool) == len(hashes)
    await node.receive(FrameKind.GET_BLOCKS, payloads.pack_get_blocks(1, 4))
    await node.receive(FrameKind.GET_TRANSACTIONS, payloads.pack_hashes(hashes))
    for _ in range(3):  # a peer gets one batch at a time
        await node.runtime.handle(Woken())
    caps = payload_bytes_max(block_bytes_max)
    assert [kind for _, kind, payload in node.peers.sent if len(payload) > caps[kind]] == []
    (blocks,) = [payload for _, kind, payload in node.peers.sent if kind is FrameKind.BLOCKS]
    assert len(payloads.unpack_blocks(blocks)) == (1 if block_bytes_max < 2 << 20 else 4)
    responses = [payload for _, kind, payload in node.peers.sent if kind is FrameKind.TRANSACTIONS]
    sent = [raw for response in responses for raw in payloads.unpack_transactions(response)]
    assert sent == [transaction.raw for transaction in waiting]


async def test_build_time_is_limited_to_a_share_of_the_round_timeout(node: Node) -> None:
    """After an outage, the mempool may hold more than can be executed before the round ends."""
    await node.runtime.intake.submit([transfer(nonce).raw for nonce in range(40)], from_client=True)
    began_ms = node.now_ms

    def now_ms() -> int:
        node.now_ms += 20  # simulates 20 ms for each transaction
        return node.now_ms

    node.runtime._now_ms = now_ms
    block = node.runtime._build(consensus.Build(1, 0, 8 << 20)).block
    assert block is not None
    assert 0 < len(block.transactions) < 40
    # Allow 60 ms extra: the clock is also read before the first transaction and after the last, at 20 ms a read.
    assert node.now_ms - began_ms <= Policy().round_timeout_ms / 4 + 60
    assert len(node.runtime.mempool) == 40  # building a block removes nothing from the mempool


async def test_peer_that_relays_another_validators_statement_is_dropped(node: Node) -> None:
    statement = Statement(StatementKind.PREPARE, 1, 0, bytes(32))
    signed = SignedStatement(statement, VALIDATOR_KEYS[2].sign(statement.digest(node.ledger.domain)))
    payload = encode_message(Message(signed))
    await node.receive(FrameKind.CONSENSUS, payload, peer=OTHER)
    assert node.peers.dropped == []
    await node.receive(FrameKind.CONSENSUS, payload, peer=PEER)
    assert node.peers.dropped == [PEER]
