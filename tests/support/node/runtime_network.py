"""Runs nodes in one process, with real runtimes, ledgers and guards, in-memory storage and a simulated clock."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence

from chain.contracts import validators as contract
from chain.contracts.addresses import VALIDATORS
from chain.errors import InvalidTransaction
from chain.finality import Certificate, verify_certificate
from chain.finality import MessageKind as Step
from chain.fork import Fork
from chain.genesis import Genesis
from chain.outcome import Executed
from chain.override import Override
from chain.rules import NEWEST
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.consensus.codec import decode_message
from node.consensus.events import Policy
from node.consensus.evidence import Evidence
from node.consensus.guard import create_records, replay
from node.consensus.link_quality import Link
from node.mempool.pool import MempoolLimits
from node.p2p import payloads
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerInfo
from node.p2p.kinds import FrameKind
from node.runtime.inbox import WOKEN, InboxEvent
from node.runtime.loop import Runtime
from node.storage.ledger import Ledger

POLICY = Policy(block_interval_empty_ms=500, round_timeout_ms=200, dead_proposer_timeout_ms=50)


class MemoryDatabase:
    """The ledger's database, in a dictionary."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        return self.values.get(key)

    def write(self, puts: Mapping[bytes, bytes]) -> None:
        self.values.update(puts)

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        keys = sorted((key for key in self.values if start <= key < stop), reverse=reverse)
        return iter([(key, self.values[key]) for key in keys])


class Node:
    """A node's current runtime, and its data that survive a restart. It is the runtime's disk, peers and listener."""

    def __init__(self, network: "RuntimeNetwork", key: SigningKey) -> None:
        self.network, self.key, self.address = network, key, key.address
        self.database = MemoryDatabase()
        self.overrides: tuple[Override, ...] = ()
        self.ledger = Ledger(self.database, network.genesis)
        self.guard_file = create_records(self.ledger.domain, key.address)
        self.runtime: Runtime | None = None
        self.clock_error_s = 0
        self.slept_ms = 0  # for how much of the network's time this node's host has slept
        self.inbox: deque[InboxEvent] = deque()
        self.signed: list[tuple[int, Step]] = []  # (height, step) of each signed statement
        self.forks: list[Fork] = []
        self.positions: list[tuple[int, int, str]] = []  # each (height, round, step) that the runtime has reported
        self.newest_rules = NEWEST  # the newest version of the rules that this node knows

    def start(self) -> None:
        """Start the node with the disk's contents, and connect it to all running nodes."""
        self.ledger = Ledger(self.database, self.network.genesis, self.overrides)
        guard, _ = replay(self.guard_file, self.ledger.domain, self.address)
        self.runtime = Runtime(
            ledger=self.ledger,
            key=self.key,
            guard=guard,
            policy=self.network.policy,
            mempool_limits=MempoolLimits(),
            disk=self,
            peers=self,
            now_ms=self.now_ms,
            since_boot_ms=lambda: self.network.now_ms,
            wall_clock_s=lambda: self.network.genesis.timestamp + self.network.now_ms // 1000 + self.clock_error_s,
            clock_drift_max_s=5,
            recover_senders=_recover_senders,
            wake=lambda: self.inbox.append(WOKEN),
            listener=self,
            contains_bugs=self.network.contains_bugs,
        )
        self.inbox.append(WOKEN)
        for other in self.network.running():
            if other is not self:
                for here, there in ((self, other), (other, self)):
                    here.inbox.append(Connected(there.address, _info(there)))

    def now_ms(self) -> int:
        """The host's monotonic time, which stops while the host sleeps."""
        return self.network.now_ms - self.slept_ms

    def deadline_ms(self) -> int | None:
        """When the runtime must be woken, in the network's time."""
        deadline_ms = None if self.runtime is None else self.runtime.deadline_ms()
        return None if deadline_ms is None else deadline_ms + self.slept_ms

    def stop(self) -> None:
        """Stop the node at once; messages to it are lost."""
        self.runtime = None
        self.inbox.clear()
        for other in self.network.running():
            other.inbox.append(Disconnected(self.address, "gone"))

    async def handle(self, event: InboxEvent) -> None:
        """Handle one event, as `Service` does."""
        assert self.runtime is not None
        if isinstance(event, FrameReceived) and event.kind is FrameKind.TRANSACTIONS:
            await self.runtime.intake.submit(payloads.unpack_transactions(event.payload), from_client=False)
        else:
            await self.runtime.handle(event)

    def on_final(self, executed: Executed, certificate: Certificate) -> None:
        pass

    def on_added(self, transactions: list[Transaction], from_client: bool) -> None:
        self.inbox.append(WOKEN)

    def on_evidence(self, evidence: Evidence) -> None:
        self.network.evidence.append(evidence.validator)

    def on_fork(self, fork: Fork) -> None:
        self.forks.append(fork)

    def on_progress(self, height: int, round_: int, step: str) -> None:
        self.positions.append((height, round_, step))

    async def append_guard(self, record: bytes) -> None:
        self.guard_file += record

    async def commit(self, writes: dict[bytes, bytes]) -> None:
        self.database.write(writes)

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        other = self.network.nodes[peer]
        if other.runtime is not None and self.network.delivers(self, other, kind, payload):
            other.inbox.append(FrameReceived(self.address, kind, payload))
        return other.runtime is not None

    def broadcast(self, kind: FrameKind, payload: bytes) -> None:
        if kind is FrameKind.CONSENSUS:
            statement = decode_message(payload).statement
            self.signed.append((statement.height, statement.kind))
        for address in self.network.nodes:
            if address != self.address:
                self.send(address, kind, payload)

    def link(self, peer: bytes) -> Link:
        return Link()

    def drop(self, peer: bytes, reason: str) -> None:
        self.network.drops.append((self.address, peer, reason))

    @property
    def height(self) -> int:
        return self.ledger.head.number


class RuntimeNetwork:
    """A network of nodes that all know each other. Messages arrive in order, or get lost if `delivers` is False."""

    def __init__(self, genesis: Genesis, keys: Sequence[SigningKey]) -> None:
        self.genesis = genesis
        self.policy = POLICY
        self.contains_bugs = False
        self.now_ms = 0
        self.evidence: list[bytes] = []
        self.drops: list[tuple[bytes, bytes, str]] = []
        self.delivers: Callable[[Node, Node, FrameKind, bytes], bool] = lambda *_: True
        self.nodes: dict[bytes, Node] = {}
        for key in keys:
            self.nodes[key.address] = Node(self, key)
        self.domain = next(iter(self.nodes.values())).ledger.domain

    def running(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.runtime is not None]

    def start(self) -> None:
        for node in self.nodes.values():
            node.start()

    async def run(self, until: Callable[[], bool], *, within_ms: int = 20_000) -> bool:
        """Handle events, and advance the clock when there are none; return whether `until` came true in time."""
        end_ms = self.now_ms + within_ms
        while not until():
            busy = [node for node in self.running() if node.inbox]
            if not busy:
                if self.now_ms >= end_ms:
                    return False
                self.now_ms = max(self.now_ms + 1, min([end_ms, *self._deadlines()]))
                busy = [node for node in self.running() if self._is_due(node)]
                for node in busy:
                    node.inbox.append(WOKEN)
            for node in busy:
                if node.runtime is not None and node.inbox:
                    await node.handle(node.inbox.popleft())
            await asyncio.sleep(0)
        return True

    def sleep(self, nodes: Sequence[Node], duration_ms: int) -> None:
        """Let time pass without any event, while the hosts of these nodes sleep."""
        self.now_ms += duration_ms
        for node in nodes:
            node.slept_ms += duration_ms

    def _deadlines(self) -> list[int]:
        deadlines = [node.deadline_ms() for node in self.running()]
        return [deadline for deadline in deadlines if deadline is not None]

    def _is_due(self, node: Node) -> bool:
        deadline = node.deadline_ms()
        return deadline is not None and deadline <= self.now_ms

    async def submit(self, key: SigningKey, name: str, *arguments: object) -> Transaction:
        """Sign a transaction that calls the Validators contract, and send it to every running node."""
        return await self.send(key, VALIDATORS, contract.ABI.encode_call(name, *arguments))

    async def send(self, key: SigningKey, to: bytes, data: bytes = b"") -> Transaction:
        """Sign a transaction, and send it to every running node."""
        node = self.running()[0]
        assert node.runtime is not None
        nonce = node.runtime.mempool.pending_nonce(key.address, node.ledger.state().nonce(key.address))
        transaction = sign_transaction(
            key,
            chain_id=self.genesis.chain_id,
            nonce=nonce,
            to=to,
            gas_limit=5_000_000,
            data=data,
        )
        for each in self.running():
            assert each.runtime is not None
            await each.runtime.intake.submit([transaction.raw], from_client=True)
        return transaction

    def all_reach(self, height: int) -> Callable[[], bool]:
        return lambda: all(node.height >= height for node in self.running())

    def check(self) -> None:
        """Check that the nodes have not forked, and that a quorum of each block's validators has sealed that block."""
        longest = max(self.running(), key=lambda node: node.height)
        for node in self.running():
            for height in range(1, node.height + 1):
                header, certificate = node.ledger.header(height), node.ledger.certificate(height)
                assert header is not None
                assert certificate is not None
                assert header == longest.ledger.header(height), f"fork at height {height}"
                assert node.ledger.validators(height) == longest.ledger.validators(height)
                verify_certificate(certificate, header, node.ledger.validators(height), self.domain)


def _info(node: Node) -> PeerInfo:
    return PeerInfo(node.address, "", "", "in", node.height, 0, 0, None, node.newest_rules)


async def _recover_senders(transactions: Sequence[Transaction]) -> None:
    for transaction in transactions:
        try:
            _ = transaction.sender
        except InvalidTransaction:
            continue


KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 8)), key=lambda key: key.address)


def network(count: int, observers: int = 1) -> RuntimeNetwork:
    genesis = Genesis(
        chain_id=7770, timestamp=1_700_000_000, validators=tuple(key.address for key in KEYS[:count])
    )  # fmt: skip
    return RuntimeNetwork(genesis, KEYS[: count + observers])
