"""Validators that each store blocks at their own pace, and two real gateways, on fake transport and time.

The `writer` gateway sees each block as soon as it is final. The `reader` gateway sees only the `hosts`. Each host has
a chain of its own, with the real ledger and JSON-RPC methods.
"""

import asyncio
import contextlib
import time
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Any

import httpx
import orjson
import pytest

from chain.finality import quorum
from chain.outcome import Executed
from chain.signing import SigningKey
from chain.transaction import Transaction
from gateway.config import ElectionsConfig, ValidatorCallsConfig, ValidatorConfig
from gateway.service import Gateway
from light.following.call_meter import Transfer
from light.following.rpc_client import RpcClient, RpcFailure
from node.rpc.api import Api
from node.rpc.dispatch import Dispatcher
from node.rpc.limits import Limits
from serving.process.tasks import BackgroundTasks
from tests.support.gateway.network import Caller, Network, until
from tests.support.gateway.two_gateways import KEYS as GATEWAY_KEYS
from tests.support.node.lone_node import LoneNode

KEYS = sorted((SigningKey(bytes([7] * 31 + [n])) for n in range(1, 6)), key=lambda key: key.address)
Lie = Callable[[dict[str, Any]], dict[str, Any]]  # from the true response to the fields that replace its own


class Host(LoneNode):
    """A validator with its own copy of the chain, and the link from the reader to it."""

    def __init__(self, number: int, members: int) -> None:
        super().__init__(keys=KEYS[:members], gateways=GATEWAY_KEYS)
        self.address = KEYS[number].address
        self.dispatcher = Dispatcher(Api(self, Limits(), {}).methods, Limits())
        self.stores_after_s = 0.0  # counted from the moment at which a block is final
        self.one_way_s = 0.001
        self.is_cut_off = False  # from the other validators: it neither signs nor stores
        self.is_dead = False
        self.is_silent = False
        self.ignores: set[str] = set()  # methods to which it never responds
        self.lies: dict[str, Lie] = {}  # by method
        self.calls: Counter[str] = Counter()
        self.on_final: Callable[[], None] = lambda: None

    def _finalise(self, transactions: Sequence[Transaction], timestamp: int = 0) -> Executed:
        self._keys = [key for key in KEYS if key.address in self.chain.next_validators]
        executed = super()._finalise(transactions, timestamp)
        self.on_final()
        return executed

    async def respond(self, call: dict[str, Any]) -> dict[str, Any]:
        method = call["method"]
        self.calls[method] += 1
        response: dict[str, Any] = orjson.loads(await self.dispatcher.respond(orjson.dumps(call)) or b"")
        if self.is_dead:
            raise RpcFailure("cannot connect")
        if self.is_silent or method in self.ignores:
            await asyncio.Event().wait()
        if method == "poa_status":
            response["result"]["peers"] = [{"address": "0x" + key.address.hex()} for key in KEYS if not self.is_cut_off]
        return {"id": call["id"], **self.lies[method](response)} if method in self.lies else response


class Replicas:
    """The `final` chain and its copies. Each block is signed by the first quorum of members that are not cut off."""

    writer: Caller
    reader: Caller
    gateway: Gateway  # the reader

    def __init__(self, members: int, hosts: int) -> None:
        self.final = Host(0, members)
        self.final.on_final = self._sign
        self.hosts = [Host(number, members) for number in range(hosts)]
        self._final_at_s: dict[int, float] = {}

    def _sign(self) -> None:
        height = self.final.chain.head.number
        self._final_at_s[height] = time.monotonic()
        members = self.final.chain.validators(height)
        signers = [host for host in self.hosts if host.address in members and not host.is_cut_off]
        for host in signers[: quorum(len(members))]:
            host.signed_height = height

    async def run(self) -> None:
        """Make a block whenever there are transactions, and let each host store the blocks that are due."""
        while True:
            await asyncio.sleep(0.02)
            if len(self.final.mempool):
                self.final.mine(int(time.time()))
            for host in self.hosts:
                while not host.is_cut_off and (block := self.final.chain.block(host.chain.head.number + 1)):
                    if time.monotonic() < self._final_at_s[block.number] + host.stores_after_s:
                        break
                    host._finalise(block.transactions, block.header.timestamp)

    async def exchange(self, url: str, body: bytes, _request_id: str, _transfer: Transfer) -> Any:
        """Take the place of `RpcClient._exchange`."""
        document = orjson.loads(body)
        number = int(url.rpartition("-")[2])
        host = self.final if "writer" in url else self.hosts[number]
        await asyncio.sleep(host.one_way_s)
        responses = []
        for call in document if isinstance(document, list) else [document]:
            is_gossiped = call["method"] == "eth_sendRawTransaction" and not (host.is_cut_off or host.is_silent)
            responses.append(await (self.final if is_gossiped else host).respond(call))
            if host is self.final and call["method"] == "poa_status":
                responses[-1]["result"]["address"] = "0x" + KEYS[number].address.hex()
        await asyncio.sleep(host.one_way_s)
        return responses if isinstance(document, list) else responses[0]

    def calls(self, *methods: str) -> int:
        """How often the reader has called these methods."""
        return sum(host.calls[method] for host in self.hosts for method in methods)

    async def settle(self) -> None:
        """Wait until the reader and all hosts have the newest block."""
        chains: list[Any] = [self.gateway.chain, *(host.chain for host in self.hosts)]
        await until(lambda: all(chain.head == self.final.chain.head for chain in chains), "all have the block", 60)

    async def lose_site(self) -> None:
        """Cut the reader and the last host off from all others."""
        await self.settle()
        self.hosts[-1].is_cut_off = True
        for host in self.hosts[:-1]:
            host.is_silent = True

    async def change(self, path: str, body: object = None) -> Any:
        """Make an organiser's call at the writer, and wait until it is final."""
        response = await self.writer.post(f"/api/elections{path}", body, Prefer="wait=30")
        assert response.json()["status"] == "confirmed", response.text
        return response.json()

    async def create(self, id_: int, **more: object) -> Any:
        return await self.change("", {"election_id": id_, "title": "Lunch", "options": ["soup", "pie"], **more})

    async def vote(self, voter: str, **more: Any) -> Any:
        """Cast a vote at the writer, and wait until it is final. The voter's name is its `transaction_id`, too."""
        response = await self.writer.vote(voter, **{"transaction_id": voter} | more)
        assert response.status_code == 200, response.text
        return response.json()

    async def anchor(self) -> str:
        """Anchor a new batch at the writer, wait until it is final, and return its id."""
        id_ = str(uuid.uuid4())
        await self.writer.post("/v1/anchor", {"batch_id": id_, "merkle_root": "ab" * 32, "product_count": 1})
        async with asyncio.timeout(30):
            while (await self.writer.get(f"/v1/anchor/{id_}")).json()["status"] != "completed":  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        return id_

    async def results(self, id_: int = 1) -> tuple[int, bool]:
        """The reader's `total` and `stale`."""
        response = await self.reader.get("/api/votes/results", election_id=id_)
        assert response.status_code == 200, response.text
        return response.json()["total"], response.json()["stale"]


@contextlib.asynccontextmanager
async def replicas(
    folder: Path, members: int = 3, *, hosts: int = 0, auto_create: bool = False
) -> AsyncIterator[Replicas]:
    """A network in which the reader knows election 1. It lists so many `hosts`: by default, the members."""
    world = Replicas(members, hosts or members)
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(pytest.MonkeyPatch.context()).setattr(RpcClient, "_exchange", world.exchange)
        client = await stack.enter_async_context(httpx.AsyncClient(trust_env=False, timeout=120, verify=False))
        network = Network(folder, client)
        network.node = world.final
        tasks = BackgroundTasks()
        stack.push_async_callback(tasks.stop)
        tasks.spawn(world.run(), forever=True)

        async def start(name: str, key: SigningKey, count: int) -> tuple[Gateway, Caller]:
            listed = tuple(ValidatorConfig(name=f"host-{n}", rpc_url=f"http://{name}-{n}") for n in range(count))
            elections = ElectionsConfig(auto_create=auto_create)
            running = network.gateway(name, key=key, validators=listed, elections=elections, rpc=ValidatorCallsConfig())
            return await stack.enter_async_context(running)

        _, world.writer = await start("writer", GATEWAY_KEYS[0], max(members, hosts))
        world.gateway, world.reader = await start("reader", GATEWAY_KEYS[1], len(world.hosts))
        await world.create(1)
        await world.settle()
        await world.results()
        yield world
