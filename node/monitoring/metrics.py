"""A node's Prometheus metrics. Some are updated as the node works, and the others are read at each scrape."""

import time
from collections import Counter
from collections.abc import Callable, Sequence

from chain.contracts import anchors
from chain.contracts.addresses import ANCHORS
from chain.contracts.elections.records import Outcome, read_cast_event
from chain.finality import Certificate
from chain.outcome import Executed
from chain.receipt import EMPTY_BLOOM, TransactionReceipt
from node.monitoring.interfaces import NodePort, count_anchors, count_reachable
from node.storage.leveldb import LevelDB
from node.storage.store import KEY_CLASSES
from serving.monitoring.histogram import Calls, Histogram, Histograms
from serving.monitoring.metrics import COMMON, DISK_FREE, FORK_DETECTED, INFO, Metric, Page, disk_free_bytes
from serving.process.tasks import in_thread

ANCHORED = anchors.ABI.events["Anchored"].id
_ROUND_BOUNDS = (1, 2, 3, 4, 6, 8, 16)

HEIGHT = Metric("psephos_height", "gauge", "Height of the newest final block.")
HEAD_TIME = Metric("psephos_head_timestamp_seconds", "gauge", "Unix timestamp of the newest final block.")
OVERDUE = Metric("psephos_block_overdue_seconds", "gauge", "How long the next block has been due; 0 if none is due.")
ROUND = Metric("psephos_consensus_round", "gauge", "Round in which the next height is being decided.")
ROUNDS = Metric("psephos_block_rounds", "histogram", "Rounds that a final block took.")
STEPS = Metric(
    "psephos_consensus_step_seconds",
    "histogram",
    "Time spent in each step: waiting (for a proposal, idle time included), "
    "proposed (until a quorum prepares the block), prepared (until a quorum seals it), decided (until it is on disk).",
    ("step",),
)
FINALITY = Metric(
    "psephos_finality_seconds", "histogram", "Time from a height's first proposal until its block is on disk."
)
TRANSACTIONS = Metric("psephos_transactions_total", "counter", "Transactions in final blocks.", ("result",))
BALLOTS = Metric("psephos_ballots_total", "counter", "Ballots in final blocks since this node started.", ("outcome",))
STORED_BALLOTS = Metric("psephos_stored_ballots", "gauge", "Ballots in all elections.")
STORED_ANCHORS = Metric("psephos_stored_anchors", "gauge", "Stored anchors.")
ANCHORS_FINAL = Metric("psephos_anchors_total", "counter", "Anchors in final blocks since this node started.")
PROPOSALS = Metric("psephos_validator_proposals_total", "counter", "Final blocks, by proposer.", ("validator",))
MISSING = Metric(
    "psephos_validator_missing_seals_total",
    "counter",
    "Final blocks that this node stored without the validator's seal, for instance because the seal came late.",
    ("validator",),
)
SILENT = Metric(
    "psephos_validator_silent_seconds", "gauge", "Time since a validator's last message or status.", ("validator",)
)
VALIDATORS = Metric("psephos_validators", "gauge", "Validators that decide the next height.")
QUORUM = Metric("psephos_quorum", "gauge", "Validators needed for a quorum.")
REACH = Metric("psephos_validators_within_reach", "gauge", "Connected validators, this node included.")
SIGNS = Metric("psephos_signs", "gauge", "1 while this node may sign at the next height.")
GUARD_LOST = Metric("psephos_guard_lost", "gauge", "1 from the loss of the sign guard until this node may sign again.")
CLOCK_ERROR = Metric(
    "psephos_clock_error_seconds",
    "gauge",
    "This node's clock minus the clock of most validators; 0 if they differ by at most clock_drift_max_s.",
)
TWINS = Metric("psephos_keys_used_twice", "gauge", "Keys of this node or its peers that are in use by two processes.")
SHARE_MISSING = Metric(
    "psephos_trustee_share_missing",
    "gauge",
    "1 while this node is a trustee, and lacks its share of a key that is needed.",
)
EVIDENCE = Metric("psephos_equivocations_total", "counter", "Pairs of contradictory statements by one validator.")
BEHIND = Metric("psephos_behind_blocks", "gauge", "Known final blocks that this node lacks.")
PEERS = Metric("psephos_peers", "gauge", "Open sessions with peers.", ("direction",))
ROUND_TRIP = Metric("psephos_peer_round_trip_seconds", "gauge", "Least round trip of the last pings.", ("peer",))
PEER_BYTES = Metric("psephos_peer_bytes", "gauge", "Bytes exchanged in a peer's open session.", ("peer", "direction"))
DROPPED = Metric("psephos_inbox_dropped_total", "counter", "Messages from peers dropped because a queue was full.")
MEMPOOL = Metric(
    "psephos_mempool_transactions",
    "gauge",
    "Transactions in the mempool: pending (ready to run) or queued (waiting for an earlier nonce).",
    ("state",),
)
MEMPOOL_BYTES = Metric("psephos_mempool_bytes", "gauge", "Bytes of all waiting transactions.")
MEMPOOL_DROPPED = Metric(
    "psephos_dropped_transactions_total", "counter", "Transactions that this node dropped as a proposer."
)
BUGS = Metric("psephos_contained_bugs_total", "counter", "Times that a transaction met a bug, and was refused for it.")
SYNCS = Metric("psephos_disk_sync_seconds", "histogram", "Time to write and sync to disk.", ("what",))
DATABASE = Metric("psephos_leveldb_bytes", "gauge", "Bytes on disk by kind of entry, estimated.", ("entries",))
FILES = Metric("psephos_leveldb_files_bytes", "gauge", "Bytes of all of LevelDB's files.")
RPC = Metric(
    "psephos_rpc_seconds",
    "histogram",
    "Time to answer a JSON-RPC call. For poa_getBlocks, this includes the wait for new blocks.",
    ("method",),
)
RPC_FAILED = Metric(
    "psephos_rpc_failed_total",
    "counter",
    "JSON-RPC calls answered with an error, except `already known` and `nonce too low`.",
    ("method",),
)

METRICS = (
    *COMMON, HEIGHT, HEAD_TIME, ROUND, ROUNDS, STEPS, FINALITY, TRANSACTIONS, BALLOTS, STORED_BALLOTS, STORED_ANCHORS,
    ANCHORS_FINAL, PROPOSALS, MISSING, SILENT, VALIDATORS, QUORUM, REACH, SIGNS, GUARD_LOST, EVIDENCE, BEHIND, PEERS,
    ROUND_TRIP, PEER_BYTES, DROPPED, MEMPOOL, MEMPOOL_BYTES, SYNCS, DATABASE, FILES, RPC, RPC_FAILED,
    CLOCK_ERROR, TWINS, OVERDUE, FORK_DETECTED, SHARE_MISSING, MEMPOOL_DROPPED, BUGS,
)  # fmt: skip


def count_ballots(receipts: Sequence[TransactionReceipt]) -> tuple[Counter[str], int]:
    """Return the number of ballots with each outcome and the number of anchors, given one block's receipts."""
    outcomes: Counter[str] = Counter()
    anchored = 0
    for receipt in receipts:
        if (cast := read_cast_event(receipt)) is not None:
            for outcome in Outcome:
                if count := cast.outcomes.count(outcome):
                    outcomes[outcome.name.lower()] += count
        for event in receipt.event_logs:
            if event.address == ANCHORS and event.topics[0] == ANCHORED:
                anchored += 1
    return outcomes, anchored


class NodeMetrics:
    """The counters and timings collected since this process started.

    Args:
        now_s: returns the monotonic time in seconds.
    """

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self.calls = Calls()
        self.syncs = Histograms()
        self.equivocations = 0
        self.clock_error_s = 0
        self.keys_used_twice = 0
        self.inbox_dropped = 0
        self._now_s = now_s
        self._steps = Histograms()
        self._finality = Histogram()
        self._rounds = Histogram(_ROUND_BOUNDS)
        self._transactions: Counter[str] = Counter(succeeded=0, failed=0)
        self._ballots: Counter[str] = Counter()
        self._anchors = 0
        self._proposals: Counter[str] = Counter()
        self._missing: Counter[str] = Counter()
        self._height = -1
        self._step = ""
        self._step_at_s = 0.0
        self._proposed_at_s: float | None = None  # when this node saw the first proposal for this height

    def record_progress(self, height: int, step: str) -> None:
        """Record that consensus has reached another height, round or step."""
        now_s = self._now_s()
        if self._step and height >= self._height:
            self._steps.observe(self._step, now_s - self._step_at_s)
        if height != self._height:
            if self._proposed_at_s is not None and height == self._height + 1:
                self._finality.observe(now_s - self._proposed_at_s)
            self._height = height
            self._proposed_at_s = None
        if step != "waiting" and self._proposed_at_s is None:
            self._proposed_at_s = now_s
        self._step = step
        self._step_at_s = now_s

    def since_proposed_s(self, height: int) -> float | None:
        """Seconds since this node saw the first proposal for `height`. None if it saw none, as for a fetched block."""
        if height != self._height or self._proposed_at_s is None:
            return None
        return self._now_s() - self._proposed_at_s

    def record_block(self, executed: Executed, certificate: Certificate, missing: Sequence[bytes]) -> tuple[int, int]:
        """Record a final block. `missing` lists the validators without a seal in the certificate.

        Returns how many ballots and anchors the block holds, whatever their outcome.
        """
        block = executed.block
        self._rounds.observe(certificate.round + 1)
        self._proposals["0x" + block.header.miner.hex()] += 1
        for validator in missing:
            self._missing["0x" + validator.hex()] += 1
        failed = sum(not receipt.succeeded for receipt in executed.receipts)
        self._transactions["succeeded"] += len(executed.receipts) - failed
        self._transactions["failed"] += failed
        if block.header.logs_bloom == EMPTY_BLOOM:
            return 0, 0
        outcomes, anchored = count_ballots(executed.receipts)
        self._ballots += outcomes
        self._anchors += anchored
        return outcomes.total(), anchored

    async def fill(self, page: Page, node: NodePort, database: LevelDB) -> None:
        """Put all metrics on a page."""
        chain = node.chain
        head = node.chain.head
        page.put(INFO, 1, node.client_version.split("/")[1], "node", node.name, "0x" + node.address.hex())
        page.put(HEIGHT, head.number)
        page.put(HEAD_TIME, head.timestamp)
        self._fill_consensus(page, node)
        ready = node.mempool.ready_count
        page.put(MEMPOOL, ready, "pending")
        page.put(MEMPOOL, len(node.mempool) - ready, "queued")
        page.put(MEMPOOL_BYTES, node.mempool.bytes_count)
        page.put(MEMPOOL_DROPPED, node.dropped.count)
        page.put_counts(TRANSACTIONS, self._transactions)
        page.put_counts(BALLOTS, {outcome.name.lower(): self._ballots[outcome.name.lower()] for outcome in Outcome})
        page.put(ANCHORS_FINAL, self._anchors)
        page.put_histograms(SYNCS, self.syncs)
        page.put_histograms(RPC, self.calls.seconds)
        page.put_counts(RPC_FAILED, {name: self.calls.failed[name] for name, _ in self.calls.seconds})
        page.put(STORED_BALLOTS, chain.ballots_count)
        page.put(STORED_ANCHORS, count_anchors(chain))
        sizes, files_bytes = await in_thread(_sizes, database)
        for entries, size in sizes.items():
            page.put(DATABASE, size, entries)
        page.put(FILES, files_bytes)
        page.put(DISK_FREE, disk_free_bytes(database.path), "chain")

    def _fill_consensus(self, page: Page, node: NodePort) -> None:
        status = node.consensus()
        now_ms = int(self._now_s() * 1000)
        validators = status.validators
        peers = node.peers()
        page.put(ROUND, status.round)
        page.put(OVERDUE, status.overdue_ms(now_ms) / 1000)
        page.put_histogram(ROUNDS, self._rounds)
        page.put_histograms(STEPS, self._steps)
        page.put_histogram(FINALITY, self._finality)
        page.put(VALIDATORS, len(validators))
        page.put(QUORUM, node.chain.quorum(status.height))
        page.put(REACH, count_reachable(node))
        page.put(SIGNS, int(status.signs))
        page.put(GUARD_LOST, int(status.is_guard_recovering))
        page.put(EVIDENCE, self.equivocations)
        page.put(CLOCK_ERROR, self.clock_error_s)
        page.put(TWINS, self.keys_used_twice)
        syncing = node.syncing()
        page.put(BEHIND, syncing.highest - syncing.current if syncing else 0)
        for validator in validators:
            name = "0x" + validator.hex()
            page.put(PROPOSALS, self._proposals[name], name)
            page.put(MISSING, self._missing[name], name)
            heard_ms = status.heard_ms.get(validator)
            if validator != node.address and heard_ms is not None:
                page.put(SILENT, max(0, now_ms - heard_ms) / 1000, name)
        for direction in ("in", "out"):
            page.put(PEERS, sum(peer.direction == direction for peer in peers), direction)
        for peer in peers:
            name = "0x" + peer.address.hex()
            if peer.round_trip_ms is not None:
                page.put(ROUND_TRIP, peer.round_trip_ms / 1000, name)
            page.put(PEER_BYTES, peer.bytes_received, name, "in")
            page.put(PEER_BYTES, peer.bytes_sent, name, "out")
        page.put(DROPPED, self.inbox_dropped)


def _sizes(database: LevelDB) -> tuple[dict[str, int], int]:
    ranges = {name: (prefix, bytes((prefix[0] + 1,))) for name, prefix in KEY_CLASSES.items()}
    return database.approximate_bytes(ranges), database.files_bytes()
