"""Runs a gateway over real HTTP against a real chain with three validators.

A test can make each validator stop answering, lose transactions, or lie. All three are proxies for a single node,
which has the real ledger, contracts, mempool, certificates and JSON-RPC.
"""

import asyncio
import contextlib
import json
import re
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any

import httpx
import jsonschema_rs
import orjson
from aiohttp import ClientSession, web

from chain.contracts import members
from chain.contracts.proposals import ProposalKind
from chain.domain import Domain
from chain.evm.settings import EvmSettings
from chain.genesis import domain_of, genesis_document
from chain.rules import NEWEST
from chain.signing import SigningKey
from gateway import server as gateway_server
from gateway.access import new_api_key
from gateway.config import ElectionsConfig, GatewayConfig, ValidatorCallsConfig, ValidatorConfig
from gateway.extensions.reference import documentation
from gateway.outbox.disk import Disk
from gateway.outbox.journal import open_journal
from gateway.outbox.segments import Segments
from gateway.server import make_app, make_server
from gateway.service import Gateway
from node.rpc.limits import Limits
from node.rpc.server import RpcServer
from portal.mount import PORTAL
from serving.http.accepting import stop_listening
from tests.support.node.lone_node import ALICE, GATEWAY_KEY, VALIDATOR_KEYS, LoneNode

OPERATIONS = (*gateway_server.OPERATIONS, *PORTAL.operations)  # all that `psephos gateway` serves by default
SECRET = bytes([5] * 32)
Tamper = Callable[[str, Any], Any]  # (method, real result) → the result that the proxy returns


class ValidatorProxy:
    """A proxy that acts as one validator's JSON-RPC endpoint, and can inject faults."""

    def __init__(self, number: int, behind: str, is_down: Callable[[int], bool] = lambda _: False) -> None:
        """`is_down` says whether the validator with a number is down for everybody; `alive` is about this link."""
        self._is_down = partial(is_down, number)
        self.address = "0x" + VALIDATOR_KEYS[number].address.hex()
        self.behind = behind
        self._runner: web.AppRunner | None = None
        self._server: asyncio.Server | None = None
        self.port = 0
        self.alive = True
        self.delay_s = 0.0  # how long each response is on its way
        self.drops_transactions = False  # accepts transactions, but loses them
        self.hangs = False  # accepts calls, but never answers
        self.tamper: Tamper | None = None
        self.body_bytes_max = 32 << 20  # a longer request gets the status 413
        self.largest_bytes = 0  # of the requests that were not too long
        self.junk: bytes | None = None  # the response to every call, if set

    async def start(self) -> None:
        # Not httpx: a request that is cancelled while its pool closes old connections leaves the rest of them open.
        self._client = ClientSession()
        app = web.Application(client_max_size=32 << 20)
        app.add_routes([web.post("/", self._post)])
        self._runner = web.AppRunner(app, shutdown_timeout=0.1, handler_cancellation=True)
        await self._runner.setup()
        assert self._runner.server is not None
        self._server = await asyncio.get_running_loop().create_server(self._runner.server, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        assert self._runner is not None
        assert self._server is not None
        await stop_listening(self._server)
        await self._runner.cleanup()
        await self._client.close()

    async def _post(self, request: web.Request) -> web.Response:
        if self._is_reachable():
            response = await self._respond(request)
            if self.delay_s:
                await asyncio.sleep(self.delay_s)
            if self._is_reachable():  # a cut also ends the long polls that began before it
                return response
        if request.transport is not None:
            request.transport.abort()
        return web.Response(status=503)

    def _is_reachable(self) -> bool:
        return self.alive and not self._is_down()

    async def _respond(self, request: web.Request) -> web.Response:
        body = await request.read()
        if len(body) > self.body_bytes_max:
            return web.Response(status=413)
        self.largest_bytes = max(self.largest_bytes, len(body))
        document = orjson.loads(body)
        if self.hangs:
            await asyncio.Event().wait()
        if self.junk is not None:
            return web.Response(body=self.junk, content_type="application/json")
        calls = document if isinstance(document, list) else [document]
        if self.drops_transactions and calls[0]["method"] == "eth_sendRawTransaction":
            rpc_responses: Any = [{"jsonrpc": "2.0", "id": call["id"], "result": "0x" + "00" * 32} for call in calls]
        else:
            headers = {"X-Request-Id": request.headers.get("X-Request-Id", "")}
            async with self._client.post(self.behind, json=document, headers=headers) as response:
                rpc_responses = await response.json() if isinstance(document, list) else [await response.json()]
        if isinstance(rpc_responses, dict):  # the whole batch was refused
            return web.json_response(rpc_responses)
        for call, rpc_response in zip(calls, rpc_responses, strict=True):
            if call["method"] == "poa_status":
                assert "result" in rpc_response, rpc_response
                rpc_response["result"]["address"] = self.address
            if self.tamper is not None and "result" in rpc_response:
                rpc_response["result"] = self.tamper(call["method"], rpc_response["result"])
        return web.json_response(rpc_responses if isinstance(document, list) else rpc_responses[0])


def validators_at(proxies: Iterable[ValidatorProxy]) -> tuple[ValidatorConfig, ...]:
    """The setting `validators` of a gateway that calls these proxies."""
    return tuple(
        ValidatorConfig(name=f"validator-{n}", rpc_url=f"http://127.0.0.1:{proxy.port}")
        for n, proxy in enumerate(proxies, 1)
    )


class OpenApiChecker:
    """Checks each response against the OpenAPI document."""

    def __init__(self) -> None:
        self._document = documentation.openapi(OPERATIONS, body_bytes_max=1)
        for schema in self._document["components"]["schemas"].values():
            schema.setdefault("additionalProperties", False)  # later versions may add fields; this one declares them
        self._paths = [
            (re.compile(re.sub(r"\{\w+\}", "[^/]+", path) + "$"), path)
            for path in sorted(self._document["paths"], key=lambda path: path.count("{"))
        ]
        self._validators: dict[tuple[str, str, str, str], jsonschema_rs.Draft202012Validator] = {}

    def check(self, response: httpx.Response) -> None:
        """Fail if the response's status, media type or schema is not documented."""
        method, path = response.request.method.lower(), response.request.url.path
        template = next((template for pattern, template in self._paths if pattern.match(path)), None)
        if template is None or method not in self._document["paths"][template]:
            return
        replies = self._document["paths"][template][method]["responses"]
        status, media_type = str(response.status_code), response.headers["content-type"].partition(";")[0]
        assert status in replies, f"{method} {path}: {status} is not documented: {response.text[:300]}"
        assert media_type in replies[status]["content"], f"{method} {path}: {status} {media_type}"
        if "json" not in media_type:
            return
        key = (template, method, status, media_type)
        if key not in self._validators:
            schema = replies[status]["content"][media_type]["schema"]
            whole = {"allOf": [schema], "components": self._document["components"]}
            self._validators[key] = jsonschema_rs.Draft202012Validator(whole)
        errors = [str(error) for error in self._validators[key].iter_errors(response.json())]
        assert not errors, f"{method} {path} {status}: {errors} in {response.text[:500]}"


@cache
def openapi_checker() -> OpenApiChecker:
    """The checker of responses, shared by all tests."""
    return OpenApiChecker()


class Caller:
    """Calls one gateway's HTTP API, and checks each response against the OpenAPI document."""

    def __init__(self, client: httpx.AsyncClient, url: str) -> None:
        self._client, self.url = client, url

    async def get(self, path: str, **query: object) -> httpx.Response:
        """Send a GET request. Parameters that are None are left out; `headers` are sent as headers."""
        headers: Any = query.pop("headers", None)
        params = {name: str(value) for name, value in query.items() if value is not None}
        response = await self._client.get(self.url + path, params=params, headers=headers)
        openapi_checker().check(response)
        return response

    async def post(self, path: str, body: object = None, **headers: str) -> httpx.Response:
        if body is None:
            response = await self._client.post(self.url + path, headers=headers)
        else:
            headers = {"Content-Type": "application/json"} | headers
            content = body if isinstance(body, bytes) else orjson.dumps(body)
            response = await self._client.post(self.url + path, content=content, headers=headers)
        openapi_checker().check(response)
        return response

    async def vote(self, voter: object, choice: object = 0, *, wait: float = 5, **more: object) -> httpx.Response:
        body = {"voter_id": voter, "election_id": 1, "choice": choice} | more
        return await self.post("/api/votes/submit", body, Prefer=f"wait={wait}")


def make_whole_app(gateway: Gateway) -> web.Application:
    """The application that `psephos gateway` serves by default."""
    return make_app(gateway, PORTAL)


class Network:
    """The node, its three proxies, and any number of gateways."""

    def __init__(
        self,
        folder: Path,
        client: httpx.AsyncClient,
        evm: EvmSettings | None = None,
        rules: int = NEWEST,
        gateways: Sequence[SigningKey] = (GATEWAY_KEY,),
        closed: bool = False,
    ) -> None:
        self.node = LoneNode(evm=evm, rules=rules, gateways=gateways, closed=closed)
        self.node.is_read_today = True
        self._gateways = gateways
        self.client = client
        self.folder = folder
        self.proxies: list[ValidatorProxy] = []
        self._server = RpcServer(self.node, ("127.0.0.1", 0))
        self._restored: list[RpcServer] = []
        self._miner: asyncio.Task[None] | None = None
        self.mining = True
        self.backdating: Iterator[bool] = iter(())  # for each coming block, whether it gets its parent's timestamp
        self._running_count = 3  # of the validators

    async def start(self) -> None:
        host, port = await self._server.start()
        self.rpc_url = f"http://{host}:{port}"
        self.proxies = self.new_proxies()
        for proxy in self.proxies:
            await proxy.start()
        self._miner = asyncio.create_task(self._mine())

    async def stop(self) -> None:
        assert self._miner is not None
        self._miner.cancel()
        await asyncio.wait((self._miner,))
        for proxy in self.proxies:
            await proxy.stop()
        for server in (self._server, *self._restored):
            await server.stop()

    def new_proxies(self) -> list[ValidatorProxy]:
        """A link to each validator. The caller starts and stops them."""
        return [ValidatorProxy(number, self.rpc_url, lambda n: n >= self._running_count) for number in range(3)]

    def lose_quorum(self, running_count: int = 1) -> None:
        """Make no more blocks. So many validators still answer; if several do, they cannot reach each other."""
        self.mining = False
        self._running_count = running_count

    def regain_quorum(self) -> None:
        self.mining = True
        self._running_count = 3

    def vote_on_gateway(self, address: str, is_member: bool) -> None:
        """Make a block in which the validators vote the gateway with this address (0x…) in or out."""
        account = bytes.fromhex(address[2:])
        kind = ProposalKind.ADD_GATEWAY if is_member else ProposalKind.REMOVE_GATEWAY
        call = ("Validators", "propose", int(kind), account, bytes(20))
        votes = [self.node.call_contract(key, *call) for key in VALIDATOR_KEYS[:2]]
        self.node.include(*votes, timestamp=self._next_timestamp())
        assert members.is_gateway(self.node.chain.state(), account) == is_member

    def _next_timestamp(self) -> int:
        return self.node.chain.head.timestamp if next(self.backdating, False) else int(time.time())

    async def lose_blocks(self, after: int, validators: Iterable[int] = range(3)) -> None:
        """Replace `node` by one that has only the blocks up to `after`. The other validators keep the old chain."""
        old, self.node = self.node.chain, LoneNode(gateways=self._gateways)
        for block in filter(None, map(old.block, range(1, after + 1))):
            self.node._finalise(block.transactions, block.header.timestamp)
        self._restored.append(RpcServer(self.node, ("127.0.0.1", 0)))
        host, port = await self._restored[-1].start()
        for number in validators:
            self.proxies[number].behind = f"http://{host}:{port}"

    async def serve_with(self, limits: Limits, proxies: Iterable[ValidatorProxy]) -> None:
        """Let these proxies lead to a server that has other limits."""
        self._restored.append(RpcServer(self.node, ("127.0.0.1", 0), limits))
        host, port = await self._restored[-1].start()
        for proxy in proxies:
            proxy.behind = f"http://{host}:{port}"

    def go_on(self, count: int) -> None:
        """Make blocks that no other history has."""
        for _ in range(count):
            self.node.include(self.node.sign(ALICE, ALICE.address, bytes([len(self._restored)])))

    async def _mine(self) -> None:
        """Make blocks while there are transactions, or a contract's time has come, as a network does."""
        while True:
            await asyncio.sleep(0.02)
            due_s = self.node.chain.due_s
            if self.mining and (len(self.node.mempool) or (due_s is not None and due_s <= time.time())):
                self.node.mine(self._next_timestamp())

    def config(self, name: str, **settings: Any) -> GatewayConfig:
        folder = self.folder / name
        defaults: dict[str, Any] = {
            "validators": validators_at(self.proxies),
            "elections": ElectionsConfig(auto_create=True),
            "rpc": ValidatorCallsConfig(probe_interval_ms=50, poll_ms=300, resend_ms=150),
        }
        return GatewayConfig(
            name=name,
            election_keys=folder / "election-keys",
            journal=folder / "journal",
            spool=folder / "spool",
            state=folder / "verified.json",
            publications=folder / "publications",
            **defaults | settings,
        )

    @contextlib.asynccontextmanager
    async def gateway(
        self,
        name: str = "gateway",
        *,
        secret: bytes = SECRET,
        key: SigningKey = GATEWAY_KEY,
        disk: Disk | None = None,
        app_of: Callable[[Gateway], web.Application] = make_whole_app,
        **settings: Any,
    ) -> AsyncIterator[tuple[Gateway, Caller]]:
        """Run a gateway with its HTTP API until the context ends."""
        config, genesis = self.config(name, **settings), self.node.chain.genesis
        if not config.journal.parent.exists() and self.node.chain.state().nonce(key.address):
            _begin_journal(config, domain_of(genesis))
        journal = open_journal(config.journal, config.spool, domain_of(genesis), disk)
        gateway = Gateway(config, genesis, key, secret, journal)
        await gateway.start()
        server = make_server(app_of(gateway))
        _, port = await server.start("127.0.0.1", 0)
        try:
            yield gateway, Caller(self.client, f"http://127.0.0.1:{port}")
        finally:
            await server.stop()
            await gateway.stop()

    def kill_all(self) -> None:
        for proxy in self.proxies:
            proxy.alive = False

    def revive_all(self) -> None:
        for proxy in self.proxies:
            proxy.alive = True


def _begin_journal(config: GatewayConfig, domain: Domain) -> None:
    """Give a gateway a journal before its first start. A test has used its key, which would look like a loss."""
    segments = Segments(config.journal, domain, disk=Disk()).load()
    segments.seal()
    segments.close()


async def until(condition: Callable[[], object], what: str, within_s: float = 10) -> None:
    """Wait for a condition; fail with `what` when it does not come true in time."""
    deadline = asyncio.get_running_loop().time() + within_s
    while not condition():
        assert asyncio.get_running_loop().time() < deadline, f"within {within_s} s: {what}"
        await asyncio.sleep(0.01)


def key_for(*scopes: str) -> tuple[str, dict[str, Any]]:
    key, digest = new_api_key()
    return key, {"name": "-".join(scopes), "sha256": digest, "scopes": scopes}


def gateway_files(network: Network, key: SigningKey = GATEWAY_KEY) -> dict[str, Any]:
    """Write the files that a command reads in place of a running gateway. Returns the settings `genesis` and `key`."""
    genesis_file = network.folder / "genesis.json"
    genesis_file.write_text(json.dumps(genesis_document(network.node.chain.genesis)))
    key_file = network.folder / "gateway.key"
    key_file.write_text("0x" + key.secret.hex() + "\n")
    key_file.chmod(0o600)
    return {"genesis": genesis_file, "key": key_file}
