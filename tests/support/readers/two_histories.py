"""Four validators with a true and a lost history, of which one lies, for real readers on fake transport and time.

Each history is a `LoneNode` with the real ledger and JSON-RPC methods. Only `RpcClient`'s HTTP is replaced.
"""

import asyncio
import contextlib
import json
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import orjson
import pytest

from chain.domain import RecoveryPoint
from chain.genesis import Genesis, domain_of, genesis_document
from chain.signing import SigningKey
from gateway.config import ElectionsConfig, GatewayConfig, ValidatorConfig
from gateway.outbox.journal import open_journal
from gateway.service import Gateway
from light.following.call_meter import Transfer
from light.following.pool import ValidatorNode
from light.following.rpc_client import RpcClient, RpcFailure
from light.source import Source
from node.rpc.api import Api
from node.rpc.dispatch import Dispatcher
from node.rpc.limits import Limits
from serving.process.tasks import cancel_and_wait, spawn
from tests.support.harness.fake_time import EPOCH_S, run_on_fake_time
from tests.support.node.lone_node import ALICE, GATEWAY_KEY, LoneNode
from tests.support.readers.lines import Line

T = TypeVar("T")

KEYS = sorted((SigningKey(bytes([7] * 31 + [n])) for n in (1, 2, 3, 4)), key=lambda key: key.address)
SECRET = bytes([5] * 32)
PUBLIC_URL = "http://public"  # a public chain with the id 137, on which each transaction is final at once
HONEST_S, BYZANTINE_S, LATE_S = 0.004, 0.001, 0.9  # how long a response takes
INVENTED = RecoveryPoint(0, EPOCH_S + 10**9)
LIES = ("true", "lost", "another height", "one block", "refused", "late", "late and lost", "never", "nonsense")
BY_HEIGHT = ("poa_getBlocks", "poa_getCertificate", "poa_getValidators")


class Conduct(NamedTuple):
    """How a host answers. Each method goes through its list of LIES again and again; "*" stands for all others.

    In `poa_status` it claims the address of validator `claims`, and goes through `heights` and `points` likewise.
    None is the truth there.
    """

    claims: int
    lies: Mapping[str, Sequence[str]] = {}
    heights: Sequence[int | None] = (None,)
    points: Sequence[Sequence[RecoveryPoint] | None] = (None,)


class Served(NamedTuple):
    node: LoneNode
    dispatcher: Dispatcher


def _served(node: LoneNode) -> Served:
    return Served(node, Dispatcher(Api(node, Limits(), {}).methods, Limits()))


class TwoHistories:
    """The hosts, their chains, and the readers' files. All are honest until a test enters one in `byzantine_nodes`.

    Hosts 0 to 3 are the validators. A Byzantine validator with a higher number is a further host that the readers ask.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._true = self._lost = _served(LoneNode(keys=KEYS))
        self._public = _served(LoneNode(chain_id=137))
        self._public.node.mines_at_once = True
        self._public.node.is_read_today = True  # or its blocks would be years too early for a publication
        self.points: tuple[RecoveryPoint, ...] = ()  # those of the validators
        self.genesis: Genesis = self.node.chain.genesis  # that of the readers
        self.byzantine_nodes: dict[int, Conduct] = {}
        self.down: set[int] = set()
        self.lines: dict[int, Line] = {}  # a host without one is near
        self.is_mining = True
        self.stalled_until_s = 0.0  # no host answers before this time.monotonic()
        self.block_every_s: float | None = None  # if set, the chain grows also without transactions
        self.status: dict[str, Any] = {}  # further fields of every `poa_status`
        self._turns: Counter[tuple[int, str]] = Counter()

    @property
    def node(self) -> LoneNode:
        """The true history."""
        return self._true.node

    @property
    def height(self) -> int:
        return self.node.chain.head.number

    def is_true(self, height: int, hash_: bytes) -> bool:
        """Whether the true history has this block."""
        block = self.node.chain.block(height)
        return block is not None and block.hash == hash_

    def go_on(self, count: int) -> None:
        """Make blocks with a transfer each."""
        for _ in range(count):
            self.node._finalise([self.node.sign(ALICE, ALICE.address)], int(time.time()))

    async def recover(self, height: int, *, is_declared: bool = True) -> None:
        """Lose the blocks above `height`. If that is declared, validators and readers get the point."""
        self._true = _served(LoneNode(keys=KEYS))
        for block in filter(None, map(self._lost.node.chain.block, range(1, height + 1))):
            self.node._finalise(block.transactions, block.header.timestamp)
        if is_declared:
            self.declare(RecoveryPoint(height, int(time.time()) + 1))
        await asyncio.sleep(2)

    def declare(self, point: RecoveryPoint) -> None:
        self.points += (point,)
        self.genesis = replace(self.genesis, recoveries=self.points)

    async def mine(self) -> None:
        """Make a block whenever there are transactions, or one is due."""
        made_s = time.monotonic()
        while True:
            await asyncio.sleep(0.05)
            is_due = self.block_every_s is not None and time.monotonic() - made_s >= self.block_every_s
            if self.is_mining and (is_due or len(self.node.mempool)):
                self.node.mine(int(time.time()))
                made_s = time.monotonic()

    # -- the transport

    async def exchange(self, url: str, body: bytes, _request_id: str, transfer: Transfer) -> Any:
        """Take the place of `RpcClient._exchange`."""
        document = orjson.loads(body)
        if url.startswith(PUBLIC_URL):
            return await _ask(self._public, document)
        host = int(url.rpartition("-")[2])
        respond = partial(self._respond_to_all, host, document)
        return await (self.lines[host].carry(body, transfer, respond) if host in self.lines else respond())

    async def _respond_to_all(self, host: int, document: Any) -> Any:
        if isinstance(document, list):
            return await asyncio.gather(*(self._respond(host, call) for call in document))
        return await self._respond(host, document)

    def _next(self, host: int, what: str, choices: Sequence[T]) -> T:
        self._turns[host, what] += 1
        return choices[(self._turns[host, what] - 1) % len(choices)]

    async def _respond(self, host: int, call: dict[str, Any]) -> Any:
        conduct, method = self.byzantine_nodes.get(host, Conduct(host)), call["method"]
        lie = self._next(host, method, conduct.lies.get(method) or conduct.lies.get("*") or ["true"])
        stall_s = max(self.stalled_until_s - time.monotonic(), 0)
        await asyncio.sleep(stall_s + (BYZANTINE_S if host in self.byzantine_nodes else HONEST_S))
        if host in self.down:
            raise RpcFailure("cannot connect")
        if lie == "never":
            await asyncio.Event().wait()
        if lie == "refused":
            return {"id": call["id"], "error": {"code": -32005, "message": "too busy"}}
        if lie == "empty":
            return {"id": call["id"], "result": []}
        if lie == "nonsense":
            return {"id": call["id"], "result": self._next(host, lie, [None, [], "0x", {}, [{}], "0x1"])}
        if lie in ("late", "late and lost", "one block"):
            await asyncio.sleep(LATE_S)
        if lie == "another height" and method in BY_HEIGHT:
            other = max(int(call["params"][0], 16) + self._next(host, lie, [-1, 1, -3]), 1)
            call["params"][0] = hex(min(other, self.height))
        if lie == "one block" and method == "poa_getBlocks":
            call["params"][1] = "0x1"
        response = await _ask(self._lost if lie.endswith("lost") else self._true, call)
        if method == "poa_status":
            response["result"] |= self._claims(host, conduct) | self.status
        return response

    def _claims(self, host: int, conduct: Conduct) -> dict[str, Any]:
        points, height = self._next(host, "points", conduct.points), self._next(host, "heights", conduct.heights)
        claims = {
            "address": "0x" + KEYS[conduct.claims].address.hex(),
            "peers": [{"address": "0x" + key.address.hex()} for key in KEYS],
            "recoveries": [
                {"height": hex(point.height), "timestamp": hex(point.timestamp)}
                for point in (self.points if points is None else points)
            ],
        }
        return claims if height is None else claims | {"height": hex(height)}

    # -- the readers

    def nodes(self) -> list[ValidatorNode]:
        return [ValidatorNode(f"host-{n}", f"http://host-{n}", "") for n in sorted({0, 1, 2, 3, *self.byzantine_nodes})]

    def source(self) -> Source:
        return Source(self.genesis, self.nodes())

    def config(self, name: str = "gateway") -> GatewayConfig:
        """A gateway's settings. Its genesis file and key are written anew."""
        (folder := self.folder / name).mkdir(exist_ok=True)
        (folder / "genesis.json").write_text(json.dumps(genesis_document(self.genesis)))
        for file, secret in (("gateway.key", GATEWAY_KEY.secret), ("master.secret", SECRET)):
            (folder / file).write_text("0x" + secret.hex())
            (folder / file).chmod(0o600)
        return GatewayConfig(
            genesis=folder / "genesis.json",
            key=folder / "gateway.key",
            election_keys=folder / "election-keys",
            journal=folder / "journal",
            spool=folder / "spool",
            state=folder / "verified.json",
            publications=folder / "publications",
            validators=tuple(ValidatorConfig(name=node.node_id, rpc_url=node.rpc_url) for node in self.nodes()),
            elections=ElectionsConfig(auto_create=True),
        )

    @contextlib.asynccontextmanager
    async def gateway(self, name: str = "gateway", key: SigningKey = GATEWAY_KEY) -> AsyncIterator[Gateway]:
        config = self.config(name)
        journal = open_journal(config.journal, config.spool, domain_of(self.genesis), None)
        gateway = Gateway(config, self.genesis, key, SECRET, journal)
        await gateway.start()
        try:
            yield gateway
        finally:
            await gateway.stop()


async def _ask(served: Served, document: Any) -> Any:
    return orjson.loads(await served.dispatcher.respond(orjson.dumps(document)) or b"null")


def play(folder: Path, story: Callable[[TwoHistories], Awaitable[None]]) -> None:
    """Run a test's story in a new world."""

    async def main() -> None:
        world = TwoHistories(folder)
        patch.setattr(RpcClient, "_exchange", world.exchange)
        miner = spawn(world.mine(), forever=True)
        try:
            await story(world)
        finally:
            await cancel_and_wait(miner)

    with pytest.MonkeyPatch.context() as patch:
        for sync in ("os.fsync", "os.fdatasync"):
            patch.setattr(sync, lambda _: None, raising=False)
        run_on_fake_time(main())


async def soon(condition: Callable[[], object], what: str, within_s: float = 30) -> None:
    """Wait for a condition, on fake time."""
    deadline_s = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < deadline_s, f"within {within_s} s: {what}"
        await asyncio.sleep(0.05)
