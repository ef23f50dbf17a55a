"""A node's metrics about its blocks and consensus steps, with a simulated clock."""

from collections import Counter
from itertools import pairwise
from pathlib import Path
from unittest.mock import patch

import pytest
from prometheus_client.parser import text_string_to_metric_families

from chain import keyspace
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import pack_record
from chain.contracts.elections.storage import ABI
from chain.finality import Certificate
from chain.genesis import Genesis
from chain.transaction import sign_transaction
from node.monitoring.metrics import METRICS, NodeMetrics, count_ballots
from node.p2p.events import PeerInfo
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from serving.monitoring.metrics import Page
from tests.support.chain.elections import document, one_of
from tests.support.chain.ledgers import CHAIN_ID, GATEWAY_KEY, VALIDATOR_KEYS
from tests.support.node.lone_node import VALIDATOR_KEYS as RPC_KEYS
from tests.support.node.lone_node import LoneNode
from tests.support.node.runtime_network import MemoryDatabase, RuntimeNetwork


class Clock:
    """A clock in seconds that a test advances."""

    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def samples(metrics: NodeMetrics, name: str) -> dict[str, float]:
    """The sum of a histogram, by label."""
    found = {"steps": metrics._steps, "syncs": metrics.syncs}[name]
    return {label: one.sum for label, one in found}


def test_steps_and_finality_are_timed_from_consensus_progress() -> None:
    clock = Clock()
    metrics = NodeMetrics(clock)
    for seconds, height, step in (
        (0.0, 7, "waiting"),
        (2.0, 7, "proposed"),
        (0.5, 7, "prepared"),
        (0.25, 7, "decided"),
        (0.125, 8, "waiting"),
    ):
        clock.now_s += seconds
        metrics.record_progress(height, step)
        if step == "decided":
            assert metrics.since_proposed_s(7) == 0.75
    assert samples(metrics, "steps") == {"waiting": 2.0, "proposed": 0.5, "prepared": 0.25, "decided": 0.125}
    assert metrics._finality.sum == 0.875
    assert metrics.since_proposed_s(8) is None


def test_finality_time_counts_from_the_first_proposal_despite_a_failed_round() -> None:
    clock = Clock()
    metrics = NodeMetrics(clock)
    metrics.record_progress(7, "waiting")
    metrics.record_progress(7, "proposed")
    clock.now_s += 1.0
    metrics.record_progress(7, "waiting")  # the next round
    clock.now_s += 1.0
    metrics.record_progress(7, "prepared")
    clock.now_s += 1.0
    metrics.record_progress(8, "waiting")
    assert metrics._finality.sum == 3.0


def test_fetched_blocks_record_no_finality_time() -> None:
    clock = Clock()
    metrics = NodeMetrics(clock)
    metrics.record_progress(7, "proposed")
    clock.now_s += 1.0
    metrics.record_progress(40, "waiting")
    assert metrics._finality.count == 0


def test_ballots_are_counted_by_outcome(genesis: Genesis) -> None:
    ledger = Ledger(MemoryDatabase(), genesis)
    cast = [(1, 0), (2, 1), (1, 0), (1, 1), (3, 9)]  # voter, choice
    packed = [
        pack_record(bytes([voter]) * 32, bytes([at]) * 32, 0, 0, one_of(choice))
        for at, (voter, choice) in enumerate(cast)
    ]
    calls = (
        ABI.encode_call("create", 1, document(ledger.domain, 1)),
        ABI.encode_call("castBatch", 1, b"".join(packed)),
        ABI.encode_call("castBatch", 2, packed[0]),  # reverts, since there is no election 2
    )
    transactions = [
        sign_transaction(GATEWAY_KEY, chain_id=CHAIN_ID, nonce=nonce, to=ELECTIONS, gas_limit=5_000_000, data=call)
        for nonce, call in enumerate(calls)
    ]
    miner = VALIDATOR_KEYS[1].address
    executed = ledger.build(transactions, miner=miner, timestamp=genesis.timestamp + 1).executed
    assert count_ballots(executed.receipts) == (
        Counter(accepted=2, repeated=1, nullifier_used=1, choice_outside=1),
        0,
    )
    metrics = NodeMetrics()
    certificate = Certificate(1, 2, executed.block.hash, ())
    assert metrics.record_block(executed, certificate, [VALIDATOR_KEYS[2].address]) == (5, 0)
    assert metrics._transactions == {"succeeded": 2, "failed": 1}
    assert metrics._proposals == {"0x" + miner.hex(): 1}
    assert metrics._missing == {"0x" + VALIDATOR_KEYS[2].address.hex(): 1}
    assert metrics._rounds.sum == 3


async def test_metrics_page_has_samples_for_every_metric(tmp_path: Path) -> None:
    """Every metric has samples, and no counter disappears, since that would look like a restart."""
    node = LoneNode()
    head = node.chain.head
    database = LevelDB(tmp_path / "chain")
    database.write({keyspace.BLOCK + bytes(8): bytes(1000)})
    peer = PeerInfo(RPC_KEYS[1].address, "x", "127.0.0.1:1", "out", 0, 10, 20, 3, 1)
    metrics = NodeMetrics()
    metrics._ballots += Counter(accepted=3)
    metrics.record_progress(1, "waiting")
    metrics.record_progress(1, "proposed")
    metrics.syncs.observe("block", 0.01)
    metrics.calls.note("eth_call", 0.01)
    node.dropped.count = 7
    page = Page(METRICS)
    with patch.object(node, "peers", return_value=[peer]):
        await metrics.fill(page, node, database)
    database.close()
    found = {family.name: family for family in text_string_to_metric_families(page.text().decode())}
    empty = [name for name, family in found.items() if not family.samples]
    # The metrics listener fills the first of these, and the service the others.
    assert empty == [
        "psephos_event_loop_lag_seconds",
        "psephos_fork_detected",
        "psephos_trustee_share_missing",
        "psephos_contained_bugs",
    ]

    def value(name: str, **labels: str) -> float:
        (sample,) = (one for one in found[name].samples if labels.items() <= one.labels.items())
        return float(sample.value)

    assert value("psephos_height") == head.number
    assert value("psephos_dropped_transactions") == 7
    assert value("psephos_validators_within_reach") == 2
    assert value("psephos_quorum") == 2
    assert value("psephos_ballots", outcome="accepted") == 3
    assert value("psephos_ballots", outcome="repeated") == 0
    assert value("psephos_peers", direction="out") == 1
    assert value("psephos_peer_round_trip_seconds") == 0.003
    assert value("psephos_validator_silent_seconds") == pytest.approx(0.25, abs=0.2)
    assert value("psephos_info", kind="node", address="0x" + node.address.hex()) == 1


async def test_runtime_reports_each_step_once_and_in_order(genesis: Genesis) -> None:
    network = RuntimeNetwork(genesis, VALIDATOR_KEYS)
    network.start()
    assert await network.run(lambda: all(node.height >= 3 for node in network.nodes.values()))
    positions = network.nodes[VALIDATOR_KEYS[0].address].positions
    assert [height for height, _, step in positions if step == "decided"][:3] == [1, 2, 3]
    assert positions == sorted(positions, key=lambda one: one[:2])
    assert all(one != other for one, other in pairwise(positions))
