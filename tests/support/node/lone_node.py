"""A single node for tests of JSON-RPC: the real ledger, contracts, mempool and certificates, on an in-memory store.

It has no consensus and no peers: `mine` makes the next block final at once, sealed with the validators' keys.
"""

import asyncio
import json
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import httpx
import jwt

from chain import keyspace
from chain.contracts.registry import contracts_of
from chain.errors import InvalidTransaction
from chain.evm.settings import EvmSettings
from chain.finality import Certificate, proposer, quorum, seal_digest
from chain.genesis import Genesis
from chain.outcome import Executed
from chain.rules import NEWEST
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.consensus.events import EngineStatus
from node.mempool.bugs import TransactionBugs
from node.mempool.dropped import DroppedTransactions
from node.mempool.intake import Intake
from node.mempool.pool import Mempool, MempoolLimits
from node.monitoring.interfaces import Syncing, Watcher
from node.monitoring.trace import Trace
from node.p2p.events import PeerInfo
from node.rpc.methods.common.dev_accounts import MNEMONIC, derive
from node.storage.ledger import Ledger
from serving.monitoring.conditions import Condition
from tests.support.chain.elections import document

CHAIN_ID = 7770
ETHER = 10**18
VALIDATOR_KEYS = sorted((SigningKey(bytes([7] * 31 + [n])) for n in (1, 2, 3)), key=lambda key: key.address)
GATEWAY_KEY = SigningKey(bytes([8] * 32))
ALICE = SigningKey(bytes([9] * 32))
BOB = SigningKey(bytes([10] * 32))
DEV_KEYS = derive(MNEMONIC, 3)
SECRET = bytes([11] * 32)  # the secret that signs operators' JWTs
ABIS = {contract.name: contract.abi for contract in contracts_of(1).values()}
ADDRESSES = {contract.name: address for address, contract in contracts_of(1).items()}


ANCHOR_CALL = ("Anchors", "anchor", bytes(31) + b"\1", bytes(32), 4, "sha256")  # arguments for `call_contract`


def make_token(secret: bytes, *, now_s: float) -> str:
    """A token issued at `now_s`."""
    return jwt.encode({"iat": int(now_s)}, jwt.Key.from_secret(secret))


class MemoryDatabase:
    """An in-memory database for the store."""

    def __init__(self) -> None:
        self._values: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        return self._values.get(key)

    def write(self, puts: Mapping[bytes, bytes]) -> None:
        self._values.update(puts)

    def delete(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            del self._values[key]

    def compact(self, start: bytes, stop: bytes) -> None:
        """Do nothing, since a deleted key takes no space here."""

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        keys = sorted((key for key in self._values if start <= key < stop), reverse=reverse)
        return iter([(key, self._values[key]) for key in keys])


class LoneNode:
    """A `NodePort` that makes blocks on request. If `mines_at_once` is set, it also makes one after each submission."""

    name = "validator-1"
    client_version = "psephos/test"

    def __init__(
        self,
        chain_id: int = CHAIN_ID,
        evm: EvmSettings | None = None,
        rules: int = NEWEST,
        gateways: Sequence[SigningKey] = (GATEWAY_KEY,),
        keys: Sequence[SigningKey] = VALIDATOR_KEYS,
        closed: bool = False,
    ) -> None:
        """`keys` are those of the validators, sorted by address. On a `closed` network, only members and ALICE send."""
        self._keys, self.address = keys, keys[0].address
        self.database = MemoryDatabase()
        genesis = Genesis(
            rules=rules,
            chain_id=chain_id,
            timestamp=1_700_000_000,
            validators=tuple(key.address for key in keys),
            gateways=tuple(sorted(key.address for key in gateways)),
            alloc={key.address: 1_000 * ETHER for key in (ALICE, BOB, GATEWAY_KEY, *DEV_KEYS)},
            evm=evm,
            accounts=(ALICE.address,) if closed else None,
        )
        self.chain = Ledger(self.database, genesis)
        self.mempool = Mempool(MempoolLimits(), chain_id=chain_id, gas_max=genesis.gas_limit, runs_code=evm is not None)
        self.dropped = DroppedTransactions(lambda: 0, lambda _line: None)
        self.mines_at_once = False
        self.signed_height = 0  # of a block that it has signed, but has not stored yet
        self.is_read_today = False  # whether its readers compare its times with the real clock, as a gateway does
        self._earliest_s = 0  # the least timestamp of a new block
        self.submissions: list[list[bytes]] = []  # one entry for each submission by JSON-RPC
        self.progress: Syncing | None = None
        self.readiness = (True, "alone")
        self.polled = asyncio.Event()  # set when a caller begins to wait for a height
        self.polls = 0  # number of callers that have waited for a height
        self._advanced = asyncio.Event()
        self._intake = Intake(self.chain, self.mempool, TransactionBugs(lambda: 0), self._recover, self._added)
        self._nonces: dict[bytes, int] = {}
        self.watchers: set[Watcher] = set()
        self.trace = Trace(self.address, lambda: 1000 * self.chain.head.timestamp)
        self.trace.begin(1, self.chain.next_validators)

    async def _recover(self, transactions: Sequence[Transaction]) -> None:
        for transaction in transactions:
            try:
                _ = transaction.sender
            except InvalidTransaction:
                continue

    async def submit(self, transactions: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        self.submissions.append(list(transactions))
        outcomes = await self._intake.submit(transactions, from_client=True)
        if self.mines_at_once:
            self.mine(int(time.time()) if self.is_read_today else 0)
        return outcomes

    def peers(self) -> list[PeerInfo]:
        return [
            PeerInfo(
                key.address,
                f"validator-{n}",
                f"127.0.0.1:3030{n}",
                direction="out",
                head_height=0,
                bytes_received=0,
                bytes_sent=0,
                round_trip_ms=None,
                newest_rules=NEWEST,
            )
            for n, key in enumerate(self._keys[1:], 1)
        ]

    def bootnodes(self) -> dict[str, bool]:
        return {"http://127.0.0.1:30300": True}

    def syncing(self) -> Syncing | None:
        return self.progress

    def has_work(self) -> bool:
        return self.mempool.has_work(self.chain.state().nonce)

    def consensus(self) -> EngineStatus:
        height = self.chain.head.number + 1
        heads = {VALIDATOR_KEYS[1].address: 4}
        heard = {VALIDATOR_KEYS[1].address: time.monotonic_ns() // 1_000_000 - 250}
        return EngineStatus(
            height,
            round=3,
            step="waiting",
            proposer=self.chain.proposer(height, 3),
            validators=self.chain.next_validators,
            prepared_round=None,
            signs=True,
            guard_lost=False,
            guard_floor=0,
            heard_ms=heard,
            heads=heads,
            deadline_ms=None,
        )

    def commit_height(self) -> int | None:
        return max(self.chain.head.number, self.signed_height)

    def _added(self, transactions: list[Transaction], _from_client: bool) -> None:
        for watcher in self.watchers:
            watcher.transactions_added(transactions)

    async def wait_for_height(self, height: int, timeout_s: float) -> bool:
        self.polls += 1
        self.polled.set()
        try:
            async with asyncio.timeout(timeout_s):
                while self.chain.head.number < height:
                    await self._advanced.wait()
        except TimeoutError:
            return False
        return True

    def slow_write_s(self) -> float:
        return 0

    def conditions(self) -> list[Condition]:
        return []

    def ready(self) -> tuple[bool, str]:
        return self.readiness

    # -- methods for tests

    def mine(self, timestamp: int = 0) -> Executed:
        """Make one final block of all executable transactions in the mempool."""
        state = self.chain.state()
        chosen = self.mempool.select(
            gas_max=self.chain.head.gas_limit // 2,
            bytes_max=self.chain.genesis.block_bytes_max,
            next_nonce=state.nonce,
        )
        return self._finalise(list(chosen), timestamp)

    def distant_end_s(self) -> int:
        """An end for a new election, nine years away. If the chain `is_read_today`, its next block is dated today."""
        if self.is_read_today:
            self._earliest_s = int(time.time())
        return max(self.chain.head.timestamp, self._earliest_s) + 300_000_000

    def _finalise(self, transactions: Sequence[Transaction], timestamp: int = 0) -> Executed:
        height = self.chain.head.number + 1
        miner = proposer(self.chain.next_validators, height, 0)
        built = self.chain.build(transactions, miner=miner, timestamp=max(timestamp, self._earliest_s))
        for transaction, _ in built.dropped:
            self.mempool.remove(transaction.hash)
        executed = built.executed
        digest = seal_digest(self.chain.domain, height, 0, executed.block.hash)
        seals = tuple(key.sign(digest) for key in self._keys[: quorum(len(self._keys))])
        certificate = Certificate(height, 0, executed.block.hash, seals)
        self.database.write(self.chain.prepare_writes(executed, certificate))
        self.chain.advance(executed)
        self.trace.final(certificate)
        self.trace.begin(height + 1, self.chain.next_validators)
        state = self.chain.state()
        self.mempool.remove_finalised(executed.block.transactions, state.nonce)
        self._advanced.set()
        self._advanced = asyncio.Event()
        for watcher in self.watchers:
            watcher.head_advanced()
        return executed

    def sign(self, key: SigningKey, to: bytes, data: bytes = b"", **fields: Any) -> Transaction:
        """Sign the key's next transaction."""
        nonce = max(self.chain.state().nonce(key.address), self._nonces.get(key.address, 0))
        self._nonces[key.address] = nonce + 1
        arguments: dict[str, Any] = {
            "chain_id": self.chain.domain.chain_id,
            "nonce": nonce,
            "gas_limit": 5_000_000,
            "to": to,
            "data": data,
        } | fields
        return sign_transaction(key, **arguments)

    def include(self, *transactions: Transaction, timestamp: int = 0) -> Executed:
        """Make a final block of exactly these transactions."""
        executed = self._finalise(transactions, timestamp)
        assert executed.block.transactions == transactions
        return executed

    def lose_block(self, height: int) -> None:
        """Delete a block with its header, as LevelDB's repair of a damaged table may. The indexes still name it."""
        self.database.delete([keyspace.BLOCK + height.to_bytes(8, "big")])
        del self.chain._recent[height]

    def call_contract(self, key: SigningKey, contract: str, function: str, *arguments: object) -> Transaction:
        """Sign the key's next transaction, which calls a native contract."""
        return self.sign(key, ADDRESSES[contract], ABIS[contract].encode_call(function, *arguments))

    def create_election(self, id_: int, **fields: Any) -> Transaction:
        """Sign the gateway's creation of an election, with two options unless `fields` of `Definition` say more."""
        written = document(self.chain.domain, id_, **{"options": ("yes", "no")} | fields)
        return self.call_contract(GATEWAY_KEY, "Elections", "create", id_, written)


class RpcFailure(Exception):
    """The server answered with an error."""

    def __init__(self, error: dict[str, Any]) -> None:
        super().__init__(str(error))
        self.code: int = error["code"]
        self.message: str = error["message"]
        self.data = error.get("data")


class Caller:
    """A JSON-RPC client that gives tests the raw responses."""

    def __init__(self, client: httpx.AsyncClient, url: str) -> None:
        self.url = url
        self.http = client

    async def __call__(self, method: str, *params: Any) -> Any:
        """Call a method; return its result. Raises RpcFailure."""
        response = await self.post({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        document = response.json()
        assert document["jsonrpc"] == "2.0"
        assert document["id"] == 1
        if "error" in document:
            assert "result" not in document
            raise RpcFailure(document["error"])
        return document["result"]

    async def post(self, document: Any) -> httpx.Response:
        """Post a JSON document unchanged."""
        body = document if isinstance(document, bytes) else json.dumps(document).encode()
        return await self.http.post(self.url, content=body, headers={"content-type": "application/json"})
