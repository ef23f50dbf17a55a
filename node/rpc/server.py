"""A node's public and operator JSON-RPC listeners. The public listener also serves GET /health and /ready."""

import asyncio
import logging
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

import orjson
from aiohttp import web

from chain.hexes import data
from node.monitoring.interfaces import NodePort
from node.rpc.anonymous_budget import UntrustedClients
from node.rpc.api import Api
from node.rpc.limits import Limits
from node.rpc.listener import JSON, STARTING, RpcListener
from node.rpc.methods.common.dev_accounts import DevAccounts, dev_accounts
from node.rpc.snapshot import send_snapshot
from serving.admission.fairness import FairLock
from serving.http.hosts import DOCKER_HOST, is_loopback
from serving.monitoring.conditions import Code, Condition
from serving.monitoring.histogram import Calls
from serving.process.stopping import StopSignal

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Operators:
    """The operators' listener: where it binds, and the secret (32 bytes) that signs its tokens."""

    bind: tuple[str, int]
    secret: bytes


class RpcServer:
    """The JSON-RPC server of one node.

    Args:
        node: the node whose data the methods read.
        bind: host and port; port 0 lets the system choose.
        limits: the limits on each caller's requests.
        hosts: the names allowed in the Host header; "*" allows any. IP addresses and localhost are always allowed.
        cors_origins: the origins whose web pages may call the public listener. Other clients are not restricted.
        dev_accounts: whether callers may have the node sign with the development accounts. This is ignored unless all
            listeners are on loopback. On any address, it opens traces and the explorers' methods (see `Api`).
        dev_accounts_anywhere: with `dev_accounts`, sign even if a listener is not on loopback.
        operators: the listener that also answers `admin`, `debug`, `txpool` and GET /snapshot, if there is one.
        calls: records how long each call took.
        stop: after this signal, each connection is closed after its next response.
    """

    def __init__(
        self,
        node: NodePort,
        bind: tuple[str, int],
        limits: Limits | None = None,
        *,
        hosts: Collection[str] = (),
        cors_origins: Collection[str] = (),
        dev_accounts: bool = False,
        dev_accounts_anywhere: bool = False,
        operators: Operators | None = None,
        calls: Calls | None = None,
        stop: StopSignal | None = None,
    ) -> None:
        self._node = node
        self._bind = bind
        limits = limits or Limits()
        accounts = _accounts(node, bind, operators, dev_accounts_anywhere) if dev_accounts else {}
        self._api = api = Api(node, limits, accounts, is_development=dev_accounts)
        names = (*hosts, DOCKER_HOST) if dev_accounts else hosts
        listener = partial(RpcListener, node, api, limits, hosts=names, calls=calls or Calls())
        untrusted = UntrustedClients(node.mempool, limits.strangers_share)
        self._public = listener(cors_origins=cors_origins, untrusted=untrusted, stop=stop)
        self._public.app.add_routes([web.get("/health", self._health), web.get("/ready", self._ready)])
        self._operators = operators
        self._private = listener(secret=operators.secret) if operators else None
        if self._private is not None:
            self._private.app.router.add_get(
                "/snapshot", partial(send_snapshot, node.chain.database, FairLock()), allow_head=False
            )
        self.address: tuple[str, int] | None = None  # set by `start`
        self.operators_address: tuple[str, int] | None = None

    async def start_probes(self) -> None:
        """Listen for /health and /ready, and answer all else with 503 until `start`. Raises OSError like `start`."""
        self._public.is_starting = True
        self.address = await self._public.server.start(*self._bind)

    async def start(self) -> tuple[str, int]:
        """Start to listen. Returns the host and port of the public listener. Raises OSError if a port is taken."""
        if self.address is None or not self._public.is_starting:
            self.address = await self._public.server.start(*self._bind)
        self._public.is_starting = False
        if self._private is not None and self._operators is not None:
            try:
                self.operators_address = await self._private.server.start(*self._operators.bind)
            except OSError:
                await self.stop()
                raise
        return self.address

    async def stop(self) -> None:
        """Stop listening, and end running calls. Does nothing if the server never started."""
        if self._private is not None:
            await self._private.server.stop()
        await self._public.server.stop()
        self._api.blocks.memory.shed_all()
        await asyncio.sleep(0)  # the cancellations happen in the next pass
        self._api.blocks.close()

    async def _health(self, _request: web.Request) -> web.Response:
        """Show that the process is alive and its event loop runs."""
        head = self._node.chain.head
        name = self._node.name
        return _json_response(200, {"status": "ok", "name": name, "height": head.number, "head": data(head.hash)})

    async def _ready(self, _request: web.Request) -> web.Response:
        """Whether this node can serve."""
        is_starting = self._public.is_starting
        ready, reason = (False, STARTING) if is_starting else self._node.ready()
        conditions = [Condition(Code.STARTING, STARTING)] if is_starting else self._node.conditions()
        response = {
            "ready": ready,
            "reason": reason,
            "concerns": [condition.message for condition in conditions],
            "conditions": [{"code": condition.code, "message": condition.message} for condition in conditions],
        }
        return _json_response(200 if ready else 503, response)


def _json_response(status: int, document: dict[str, object]) -> web.Response:
    return web.Response(status=status, body=orjson.dumps(document), content_type=JSON)


def _accounts(node: NodePort, bind: tuple[str, int], operators: Operators | None, anywhere: bool) -> DevAccounts:
    """The development accounts. Unless `anywhere`, none if a listener can be reached from another machine."""
    hosts = [bind[0], *([operators.bind[0]] if operators else ())]
    non_loopback = [host for host in hosts if not is_loopback(host)]
    if anywhere or not non_loopback:
        return dev_accounts(node.chain.genesis)
    logger.warning(
        "eth_accounts stays empty: JSON-RPC is bound to %s, but signing for callers requires a loopback address",
        non_loopback[0],
    )
    return {}
