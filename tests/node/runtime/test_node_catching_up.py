"""A node that is far behind stores many blocks with one sync, and ends with the same database as its peers."""

from collections.abc import Callable, Mapping
from dataclasses import replace

import pytest

from chain import keyspace
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import pack_record
from chain.contracts.elections.storage import ABI
from chain.execution import without_pauses
from chain.finality import Certificate, pack_certificate, proposer, seal_digest
from chain.transaction import sign_transaction
from node.p2p import payloads
from node.p2p.events import FrameReceived
from node.p2p.kinds import FrameKind
from node.storage.ledger import BlockBatch, Ledger
from tests.support.chain.elections import document, one_of
from tests.support.node.runtime_network import KEYS, MemoryDatabase, Node, RuntimeNetwork, network

BLOCKS = 700


def grow(ledger: Ledger, *calls: bytes) -> None:
    """Store a block with these calls of the Elections contract, by itself."""
    height, first = ledger.head.number + 1, ledger.state().nonce(KEYS[0].address)
    transactions = [
        sign_transaction(KEYS[0], chain_id=7770, nonce=nonce, to=ELECTIONS, gas_limit=5_000_000, data=call)
        for nonce, call in enumerate(calls, first)
    ]
    miner = proposer(ledger.next_validators, height, 0)
    executed = ledger.build(transactions, miner=miner, timestamp=ledger.head.timestamp).executed
    assert [receipt.succeeded for receipt in executed.receipts] == [True] * len(calls)
    digest = seal_digest(ledger.domain, height, 0, executed.block.hash)
    certificate = Certificate(height, 0, executed.block.hash, tuple(key.sign(digest) for key in KEYS[:2]))
    ledger.database.write(ledger.prepare_writes(executed, certificate))
    ledger.advance(executed)


def fill(ledger: Ledger, blocks: int, every: int) -> None:
    """Make a chain in which every so many blocks have ballots: one new, and one of a voter who has voted before."""
    grow(ledger, ABI.encode_call("create", 1, document(ledger.domain, 1, registrars=(KEYS[0].address,))))
    for height in range(2, blocks + 1):
        ids = [(voter.to_bytes(32, "big"), (2 * height + n).to_bytes(32, "big")) for n, voter in enumerate((height, 1))]
        packed = b"".join(pack_record(*both, 0, 0, one_of(0)) for both in ids)
        grow(ledger, *[ABI.encode_call("castBatch", 1, packed)] * (height % every == 0))


@pytest.fixture(scope="module")
def image() -> dict[bytes, bytes]:
    node = next(iter(network(3).nodes.values()))
    fill(node.ledger, BLOCKS, 10)
    return node.database.values


def one_behind(image: dict[bytes, bytes]) -> tuple[RuntimeNetwork, Node]:
    """Two validators that have the chain, and an observer that has nothing. No further block is due."""
    net = network(3)
    net.policy = replace(net.policy, block_time_ms=3_600_000)
    first, second, _, observer = net.nodes.values()
    for node in (first, second):
        node.database.write(image)
        node.start()
    observer.start()
    return net, observer


def watch_syncs(monkeypatch: pytest.MonkeyPatch, node: Node, before: Callable[[Mapping[bytes, bytes]], None]) -> None:
    async def commit(writes: dict[bytes, bytes]) -> None:
        before(writes)
        node.database.write(writes)

    monkeypatch.setattr(node, "commit", commit)


@pytest.mark.slow
@pytest.mark.parametrize("per_response", [64, 7])
async def test_one_sync_stores_over_fifty_blocks_and_nothing_is_shown_before_it(
    image: dict[bytes, bytes], per_response: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(payloads, "BLOCKS_MAX", per_response)
    net, observer = one_behind(image)
    seen: list[tuple[int, int, int]] = []
    ledger = observer.ledger
    watch_syncs(
        monkeypatch, observer, lambda _: seen.append((observer.height, ledger.head_height(), ledger.ballots_count))
    )
    assert await net.run(net.all_reach(BLOCKS))
    assert len(seen) <= BLOCKS // 50
    assert all(shown == stored and ballots == shown // 10 + (shown >= 10) for shown, stored, ballots in seen)
    assert observer.database.values == image
    assert net.drops == []


async def test_a_node_that_dies_at_each_other_sync_goes_on_from_the_last_one(
    image: dict[bytes, bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    net, observer = one_behind(image)
    calls = []

    def die(writes: Mapping[bytes, bytes]) -> None:
        calls.append(observer.height)
        if len(calls) % 4 == 2:  # the batch is on the disk, but the node never learns it
            observer.database.write(writes)
        if len(calls) % 2 == 0:
            raise OSError

    watch_syncs(monkeypatch, observer, die)
    while observer.height < BLOCKS:
        try:
            assert await net.run(net.all_reach(BLOCKS))
        except OSError:
            observer.stop()
            observer.start()
    assert len(calls) >= 4
    assert observer.database.values == image


@pytest.mark.parametrize("fault", ["certificate", "body"])
async def test_a_batch_ends_before_a_bad_block(image: dict[bytes, bytes], fault: str) -> None:
    net, observer = one_behind(image)
    net.delivers = lambda *_: False
    byzantine, items = net.running()[0], []
    for height in range(1, 41):
        encoded, certificate = byzantine.ledger.encoded_block(height), byzantine.ledger.certificate(height)
        assert encoded is not None
        assert certificate is not None
        if height == 30 and fault == "certificate":
            certificate = replace(certificate, seals=certificate.seals[:1])
        items.append(
            (encoded[0], [] if height == 30 and fault == "body" else encoded[1], pack_certificate(certificate))
        )
    await observer.handle(FrameReceived(byzantine.address, FrameKind.BLOCKS, payloads.pack_blocks(items)))
    assert observer.ledger.head_height() == observer.height == 29
    assert [peer for _, peer, _ in net.drops] == [byzantine.address]


@pytest.mark.parametrize("run_keys", [1, 2, 7, 8])
def test_batches_leave_the_same_index_of_ids_as_single_blocks(run_keys: int) -> None:
    genesis, single, batched = network(3).genesis, MemoryDatabase(), MemoryDatabase()
    source, ledger = (Ledger(database, genesis, run_keys=run_keys) for database in (single, batched))
    fill(source, 30, 2)
    while ledger.head.number < 30:
        batch = BlockBatch(ledger)
        while not batch.is_full() and (block := source.block(batch.head.number + 1)):
            certificate = source.certificate(block.number)
            assert certificate is not None
            batch.add(without_pauses(batch.execute_in_steps)(block), certificate)
        batched.write(batch.prepare_writes())
        for executed, _ in batch.blocks:
            ledger.advance(executed)
    assert any(key[:1] == keyspace.ID_RUN for key in single.values)
    assert batched.values == single.values


def test_a_start_reads_no_election(monkeypatch: pytest.MonkeyPatch) -> None:
    reads = []
    for elections in (1, 40):
        node = next(iter(network(3).nodes.values()))
        fill(node.ledger, 3, 1)
        for id_ in range(2, elections + 1):
            grow(
                node.ledger,
                ABI.encode_call(
                    "create", id_, document(node.ledger.domain, id_, closes_at=node.ledger.head.timestamp + 10**8 + id_)
                ),
            )
        keys: list[bytes] = []
        monkeypatch.setattr(
            node.database, "get", lambda key, n=node, k=keys: k.append(key) or n.database.values.get(key)
        )
        node.start()
        assert node.ledger.ballots_count == 3
        reads.append(len(keys))
    assert reads[1] <= reads[0] + 2
