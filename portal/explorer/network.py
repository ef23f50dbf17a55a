"""Routes that show the network: its state now, and its changes as they happen."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial

from aiohttp import WSCloseCode, WSMsgType, web

from gateway.api.common import GATEWAY, GUARD, Json, has_scope, respond
from gateway.api.csrf import refuse_cross_origin
from gateway.api.operations import Admission, Parameter, Reply, operation
from gateway.config import DOWNLOADS
from gateway.messages.problems import Problem, not_valid
from portal.explorer import responses
from portal.explorer.dashboard import Dashboard
from portal.explorer.live import Live, network_view
from serving.admission.fairness import CLIENT
from serving.http.fast_requests import bytes_after_upgrade
from serving.process.tasks import cancel_and_wait, spawn
from serving.text.urls import without_password

LIVE: web.AppKey[Live] = web.AppKey("live", Live)
SOCKETS: web.AppKey[set[web.WebSocketResponse]] = web.AppKey("sockets", set)

HEARTBEAT_S = 30.0  # interval of WebSocket pings, which detect viewers that left without closing the connection
CLOSING_S = 2.0
SENT_BYTES_MAX = 1_024  # size limit for messages from a viewer; the gateway ignores their content
_DASHBOARD = Parameter("dashboard", {"type": "boolean"}, False, "whether to send `dashboard`, too")
_UPGRADED = Reply(responses.LiveMessage, "The connection is now a WebSocket. Each message follows this schema.")


@operation("GET /api/network", "read", "network", responses.NetworkResponse, admission=Admission.READ)
async def network(request: web.Request) -> Json[responses.NetworkResponse]:
    """The state of the network: its chain, its last final block, and each validator."""
    gateway = request.app[GATEWAY]
    demo = gateway.config.elections.auto_create and has_scope(request, "admin")
    pages = gateway.config.pages
    shown: responses.NetworkResponse = {
        **network_view(gateway),
        "pages_url": pages.shared_url or pages.url or None,
        "demo": demo,
        "may_organise": has_scope(request, "organise"),
    }
    if gateway.gatekeeper.requires_keys:
        shown["closed_downloads"] = [name for name, path in DOWNLOADS.items() if not pages.is_public(path)]
    if demo:
        rpc_url = pages.rpc_url or without_password(gateway.config.validators[0].rpc_url)
        shown["developers"] = {"rpc_url": rpc_url, "kill_command": pages.kill_command or None}
    return respond(shown)


@operation(
    "GET /api/live", "read", "network", {101: _UPGRADED}, _DASHBOARD, problems=(426, 503), admission=Admission.READ
)
async def live(request: web.Request) -> web.StreamResponse:
    """Stream the network's changes over a WebSocket.

    Messages have `network` (as in /api/network) if it has changed, and the new `blocks` (newest last). The first has
    all recent blocks. One or two come each second, even if nothing is new, so silence means that the gateway is out of
    reach. With `dashboard=true`, one more comes each second; the first of these has the last five minutes. The gateway
    ignores messages from the viewer.
    """
    dashboard = request.query.get("dashboard", "false")
    if dashboard.lower() not in ("true", "false"):
        raise not_valid("dashboard", dashboard, "true or false")
    socket = web.WebSocketResponse(
        heartbeat=HEARTBEAT_S, timeout=CLOSING_S, compress=False, max_msg_size=SENT_BYTES_MAX
    )
    if not socket.can_prepare(request):
        raise Problem(426, "websocket-only", "Connect to this address by WebSocket (RFC 6455).")
    pages = request.app[GATEWAY].config.pages
    refuse_cross_origin(request, "may not subscribe to this gateway's live updates", pages.url, pages.shared_url)
    slots = request.app[LIVE].viewer_slots
    client = CLIENT.get()
    if not slots.take(client):
        raise Problem(503, "too-many-viewers", "Too many viewers are receiving live updates. Poll /api/network.")
    try:
        request.app[GUARD].mark_websocket(request, bytes_after_upgrade(request))
        await socket.prepare(request)
        await _serve(socket, request.app, with_dashboard=dashboard.lower() == "true")
    finally:
        slots.give_back(client)
    return socket


async def _serve(socket: web.WebSocketResponse, app: web.Application, *, with_dashboard: bool) -> None:
    """Send changes to one viewer until it disconnects or stops reading."""
    tell = partial(socket.send_frame, opcode=WSMsgType.TEXT)
    following = asyncio.create_task(app[LIVE].follow(tell, with_dashboard=with_dashboard))
    following.add_done_callback(lambda _: app[SOCKETS].discard(socket))
    app[SOCKETS].add(socket)
    reading = asyncio.create_task(_read(socket))
    try:
        await asyncio.wait((reading, following), return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(reading, following)
        with contextlib.suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(CLOSING_S):
                await socket.close(drain=False)


async def _read(socket: web.WebSocketResponse) -> None:
    async for _ in socket:
        pass


async def _end(app: web.Application) -> None:
    """Close all viewers' connections when the gateway stops. Their pages reconnect once it runs again."""
    for socket in app[SOCKETS].copy():
        with contextlib.suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(CLOSING_S):
                await socket.close(code=WSCloseCode.GOING_AWAY, message=b"the gateway stops", drain=False)


def setup(app: web.Application) -> None:
    """Set up the live updates that viewers receive over WebSocket."""
    dashboard = Dashboard(app[GATEWAY])

    async def sampling(_: web.Application) -> AsyncIterator[None]:
        task = spawn(dashboard.run(), forever=True)
        yield
        await cancel_and_wait(task)

    app.cleanup_ctx.append(sampling)
    app[LIVE] = Live(app[GATEWAY], dashboard)
    app[SOCKETS] = set()
    app.on_shutdown.append(_end)
