"""One listening socket for JSON-RPC over HTTP and WebSocket, with its access checks, time limits and methods."""

import json
import logging
import time
from collections.abc import Collection
from functools import partial

from aiohttp import WSCloseCode, hdrs, web
from aiohttp.typedefs import Handler

from node.monitoring.interfaces import NodePort
from node.rpc import jsonrpc
from node.rpc.anonymous_budget import UntrustedClients
from node.rpc.api import Api
from node.rpc.definitions import methods_of
from node.rpc.dispatch import DENSE_MESSAGES_MAX, Dispatcher
from node.rpc.fast_calls import CallGroups, FastCallHandler
from node.rpc.jsonrpc import RpcError, setting
from node.rpc.limits import Limits
from node.rpc.statuspage import HEADERS, status_page
from node.rpc.token import SCHEME, BadToken, check_token
from node.rpc.websocket import WebSocketCaller
from serving.admission.fairness import CLIENT, Allowance, FairSlots
from serving.http.bodies import BodyRefused, BodyTooLarge, media_type, read_body
from serving.http.connections import ConnectionGuard
from serving.http.cors import Cors
from serving.http.fast_requests import bytes_after, bytes_after_upgrade
from serving.http.hosts import Hosts
from serving.http.server import HttpServer
from serving.monitoring.histogram import Calls
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER, read_request_id
from serving.process.stopping import StopSignal

log = logging.getLogger(__name__)

# When the server stops, it waits this long for running calls to finish. Long polls are then cut off.
SHUTDOWN_S = 0.5
BACKLOG = 1_024
JSON = "application/json"
JSON_TYPES = (JSON, "application/json-rpc", "application/jsonrequest")  # those that geth takes
STARTING = "starting: this node is preparing its database"

_BODY_SETTINGS = {408: "sender_timeout_s", 429: "requests_bytes_max"}
_STATUS = (  # the calls whose results the status page shows
    b'[{"jsonrpc":"2.0","id":1,"method":"poa_status","params":[]},'
    b'{"jsonrpc":"2.0","id":2,"method":"poa_getValidators","params":["latest"]}]'
)


class RpcListener:
    """An HTTP and WebSocket server for a set of JSON-RPC methods.

    Args:
        api: the node's methods. Only a listener with a `secret` serves those that are for operators.
        hosts: host names that requests may use, besides IP addresses and localhost; "*" for any.
        cors_origins: the origins whose web pages may call, by HTTP or WebSocket. Other clients are not restricted.
        secret: the key that verifies the token in each request, or None if requests need no token.
        calls: the metrics object that records how long each call took.
        untrusted: the budget of callers who are not members; None if all callers are trusted.
        stop: after this signal, each connection is closed after its next response.
    """

    def __init__(
        self,
        node: NodePort,
        api: Api,
        limits: Limits,
        *,
        hosts: Collection[str],
        calls: Calls,
        cors_origins: Collection[str] = (),
        secret: bytes | None = None,
        untrusted: UntrustedClients | None = None,
        stop: StopSignal | None = None,
    ) -> None:
        self._node = node
        self._api = api
        self.is_starting = False  # while this is set, JSON-RPC is refused
        self._methods = api.methods if secret is None else api.operators
        self._limits = limits
        self._hosts = Hosts(hosts)
        self._cors = Cors(cors_origins)
        self._secret = secret
        self._may_log_origin = secret is None  # no setting opens the operators' listener to web pages
        operator_only = api.operators.keys() - self._methods.keys()
        values = Allowance(DENSE_MESSAGES_MAX * limits.json_values_max)
        self._make_dispatcher = partial(
            Dispatcher,
            limits=limits,
            operator_only=operator_only,
            calls=calls,
            turns=api.blocks.turns,
            values=values,
            memory=api.blocks.memory,
            untrusted=untrusted,
        )
        self._dispatcher = self._make_dispatcher(self._methods)
        self._connections: set[WebSocketCaller] = set()
        self._websockets = FairSlots(limits.websockets_max)
        self._guard = ConnectionGuard(
            connections_max=limits.connections_max,
            per_address_max=limits.connections_per_address_max,
            sender_s=limits.sender_timeout_s,
            idle_s=limits.idle_timeout_s,
            # The guard applies this limit twice: to pending requests, and to unread responses.
            bytes_max=max(limits.requests_bytes_max // 2, limits.body_bytes_max),
            stop=stop,
        )
        self.app = web.Application(client_max_size=limits.body_bytes_max, middlewares=[self._admit])
        self.app.add_routes([web.post("/", self._post), web.get("/", self._get)])
        self._cors.install(self.app)
        self.app.on_shutdown.append(self._end_connections)
        lane = None
        if secret is None:
            groups = CallGroups(self._dispatcher)
            lane = partial(
                FastCallHandler,
                self._guard,
                self._hosts,
                self._cors,
                groups,
                limits.body_bytes_max,
                lambda: self.is_starting,
            )
        self.server = HttpServer(self.app, self._guard, backlog=BACKLOG, shutdown_s=SHUTDOWN_S, fast_lane=lane)

    @web.middleware
    async def _admit(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Check that a request may use this listener. Mark its connection as busy until the request is answered."""
        REQUEST_ID.set(read_request_id(request.headers.get(REQUEST_ID_HEADER)))
        connection = self._guard.begin_request(request.transport)
        CLIENT.set(connection.address if connection is not None else "")
        try:
            if not self._hosts.allow(request.headers.get(hdrs.HOST)):
                shown = request.headers[hdrs.HOST][:200]
                return refusal(403, f"invalid host specified: the setting 'hosts' of [rpc] does not list {shown!r}")
            if self.is_starting and request.path == "/":
                return refusal(503, STARTING)
            if self._cors.is_preflight(request):
                return self._guard.end_if_stopping(web.Response(status=204))
            if request.method == hdrs.METH_OPTIONS or hdrs.UPGRADE in request.headers:
                self._log_if_refused(request.headers.get(hdrs.ORIGIN))
            if self._secret is not None:
                try:
                    check_token(request.headers.get("Authorization"), self._secret, now_s=time.time())
                except BadToken as error:
                    response = refusal(401, str(error))
                    response.headers["WWW-Authenticate"] = SCHEME.strip()
                    return response
            return self._guard.end_if_stopping(await handler(request))
        finally:
            self._guard.end_request(connection, bytes_after(request, connection))

    def _log_if_refused(self, origin: str | None) -> None:
        """A browser hides the reason from the page. It is logged only once, since anybody can make up origins."""
        if self._may_log_origin and origin is not None and not self._cors.allows(origin):
            self._may_log_origin = False
            log.warning(
                "refused a web page of the origin %r. To let it call this node, list it in the setting 'cors_origins' "
                "of [rpc]. Further refusals are not logged",
                origin[:200],
            )

    async def _post(self, request: web.Request) -> web.Response:
        # The JSON content type is required in order to prevent cross-site request forgery (CSRF). A browser sends this
        # content type to another site only if CORS permits it.
        if media_type(request) not in JSON_TYPES:
            return refusal(415, f"invalid content type {media_type(request)[:200]!r}: only {JSON} is supported")
        try:
            body = await read_body(request, self._guard)
        except BodyRefused as refused:  # the client's fault: the body is invalid, too slow, or cut off
            name = "body_bytes_max" if isinstance(refused, BodyTooLarge) else _BODY_SETTINGS.get(refused.status)
            response = refusal(refused.status, refused.reason + (setting(name) if name else ""))
            response.headers.update(refused.headers)
            return response
        content = await self._dispatcher.respond(body, lambda: request.transport is not None)
        if content is None:
            return web.Response(status=204)
        return web.Response(body=content, content_type=JSON)

    async def _get(self, request: web.Request) -> web.StreamResponse:
        """As in geth, a GET with a body is a call, and an empty one is a load balancer's health check."""
        if web.WebSocketResponse().can_prepare(request):
            return await self._websocket(request)
        if request.body_exists:
            return await self._post(request)
        if "text/html" in request.headers.get(hdrs.ACCEPT, ""):
            return await self._page()
        if request.query_string or request.headers.get(hdrs.UPGRADE, "").lower() == "websocket":
            return refusal(405, "POST JSON-RPC to this address, or connect to it by WebSocket")
        return web.Response()

    async def _websocket(self, request: web.Request) -> web.StreamResponse:
        """Upgrade to a WebSocket. A web page may connect only if its origin is listed."""
        origin = request.headers.get("Origin")
        if origin is not None and not self._cors.allows(origin):
            shown = origin[:200]
            return refusal(403, f"the origin {shown!r} may not connect: it is not in the setting 'cors_origins'")
        client = CLIENT.get()
        if not self._websockets.take(client):
            return refusal(
                503,
                f"too many WebSocket connections: the limit is {self._limits.websockets_max}"
                + setting("websockets_max"),
            )
        try:
            return await self._serve_websocket(request)
        finally:
            self._websockets.give_back(client)

    async def _page(self) -> web.Response:
        """The status page, for people with a browser."""
        responses = json.loads(await self._dispatcher.respond(_STATUS) or b"[]")
        status, validators = (response.get("result") for response in responses)
        if status is None or validators is None:
            return refusal(503, "this node's status is not available")
        return web.Response(text=status_page(status, validators), content_type="text/html", headers=HEADERS)

    async def _serve_websocket(self, request: web.Request) -> web.StreamResponse:
        self._guard.mark_websocket(request, bytes_after_upgrade(request))
        subscriptions = self._api.subscriptions()
        dispatcher = self._make_dispatcher(self._methods | methods_of(subscriptions))
        connection = WebSocketCaller(dispatcher, subscriptions, self._limits, self._guard, self._api.blocks.memory)
        self._connections.add(connection)
        self._node.watchers.add(subscriptions)
        try:
            return await connection.serve(request)
        finally:
            self._node.watchers.discard(subscriptions)
            subscriptions.close()
            self._connections.discard(connection)

    async def _end_connections(self, _app: web.Application) -> None:
        for connection in self._connections:
            connection.end(WSCloseCode.GOING_AWAY, "the node is stopping")


def refusal(status: int, message: str) -> web.Response:
    """Build an HTTP error response. Its body is a JSON-RPC error, so that JSON-RPC clients can read it too."""
    error = RpcError(jsonrpc.INVALID_REQUEST, message)
    response = web.Response(status=status, body=jsonrpc.write_error(None, error), content_type=JSON)
    response.force_close()  # the rest of the body was not read, so no other request can follow
    return response
