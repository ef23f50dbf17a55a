"""Runs one gateway: reads its configuration and serves its HTTP API until it is told to stop."""

import asyncio
import logging
import re
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

import uvloop
from aiohttp import hdrs, web

from chain.errors import OperatorError
from chain.genesis import domain_of
from gateway.api import admin, anchors, elections, health, merkle, verification, votes
from gateway.api.common import BODIES, CALLS, GATEWAY, GUARD, LOGS, RESPONSES, UPLOADS
from gateway.api.common import OPERATIONS as BY_HANDLER
from gateway.api.csrf import CORS, HOSTS
from gateway.api.fast_records import FastRecordHandler, FastRecords, handle_or_finish
from gateway.api.metrics import METRICS, fill
from gateway.api.operations import Operation, operations_of
from gateway.api.unreadable import RequestHandler
from gateway.config import PUBLIC, GatewayConfig, load_config
from gateway.extensions.evidence import ballots, logs, publications, records
from gateway.extensions.evidence import genesis as genesis_route
from gateway.extensions.organising import elections as organising
from gateway.extensions.reference import documentation
from gateway.outbox.disk import FileLock, InUse
from gateway.outbox.format import JournalCorrupt
from gateway.outbox.journal import open_journal
from gateway.outbox.replay import RECENT_MAX
from gateway.service import Gateway
from light.reading.logs import Logs
from serving.admission.fairness import FairSlots
from serving.disk.keyfiles import load_key, read_master_secret
from serving.http.connections import ConnectionGuard, fit_connections
from serving.http.cors import Cors
from serving.http.hosts import DOCKER_HOST, Hosts
from serving.http.server import HttpServer
from serving.monitoring.fallbacks import check_libraries
from serving.monitoring.histogram import Calls
from serving.monitoring.metrics import MetricsServer
from serving.network.endpoint import parse_bind
from serving.process.interpreter import collect_garbage_on_growth, tune_interpreter
from serving.process.logs import Format, configure
from serving.process.stopping import StopSignal
from serving.process.tasks import cancel_and_wait, spawn, supervise, wait_at_most
from serving.settings import ConfigError, load_genesis, make_folders, with_sources

log = logging.getLogger(__name__)

BACKLOG = 4096
SHUTDOWN_S = 3.0
SILENT_REPLAY_S = 1.0
FILES_SPARE = 256  # file descriptors for everything but callers' connections
# Callers share these bytes fairly, and are shed beyond them. Such a limit is soft (see `FairSlots`). So at twice
# BODIES_BYTES, of either requests or responses, the guard closes connections.
BODIES_BYTES = 64 << 20
RESPONSES_BYTES = 32 << 20

# The OpenAPI document lists the operations in this order.
OPERATIONS = operations_of(
    votes, organising, elections, anchors, publications, verification,
    records, ballots, merkle, logs, admin, health, genesis_route, documentation,
)  # fmt: skip
CORE = operations_of(votes, elections, anchors, verification, merkle, admin, health)
EXTENSIONS = tuple(operation for operation in OPERATIONS if operation not in CORE)


class Mount(NamedTuple):
    """More routes to serve beside the gateway's own, under the same access rules and in the same OpenAPI document."""

    operations: Sequence[Operation] = ()
    setup: Sequence[Callable[[web.Application], None]] = ()  # each adds state, or routes that are no operations


NO_MOUNT = Mount()


def make_app(gateway: Gateway, mount: Mount = NO_MOUNT) -> web.Application:
    """The HTTP application of a gateway, with its extensions. The caller starts and stops the gateway itself."""
    app = make_core_app(gateway, Mount((*EXTENSIONS, *mount.operations), mount.setup))
    records.install(app, gateway)
    ballots.install(app)
    genesis_route.install(app)
    documentation.install(app, (*OPERATIONS, *mount.operations))
    return app


def make_core_app(gateway: Gateway, mount: Mount = NO_MOUNT) -> web.Application:
    """An HTTP application that has only the routes of the core, and those of `mount`."""
    operations = (*CORE, *mount.operations)
    limits = gateway.config.limits
    app = web.Application(middlewares=[handle_or_finish], client_max_size=limits.body_bytes_max)
    app[GATEWAY] = gateway
    app[LOGS] = Logs(gateway.pool, gateway.follower, gateway.chain, gateway.domain)
    votes.install(app, gateway)
    by_handler: dict[object, Operation] = {operation.handler: operation for operation in operations}
    app[BY_HANDLER] = by_handler
    app[GUARD] = ConnectionGuard(
        connections_max=limits.connections_max,
        sender_s=limits.sender_s,
        idle_s=limits.idle_s,
        bytes_max=2 * BODIES_BYTES,
        stop=gateway.stop_signal,
    )
    app[UPLOADS] = Counter()
    app[BODIES] = FairSlots(BODIES_BYTES)
    app[RESPONSES] = FairSlots(RESPONSES_BYTES)
    app[CALLS] = Calls()
    hosts = gateway.config.hosts
    app[HOSTS] = Hosts((*hosts, DOCKER_HOST) if gateway.config.elections.auto_create else hosts, plain=True)
    app[CORS] = Cors(gateway.config.cors_origins)
    app[CORS].install(app)
    for operation in operations:
        if operation.method == hdrs.METH_GET:
            app.router.add_get(_route(operation.path), operation.handler)  # answers HEAD, too
        else:
            app.router.add_route(operation.method, _route(operation.path), operation.handler)
    for setup in mount.setup:
        setup(app)
    return app


def _route(path: str) -> str:
    """Convert a path to an aiohttp route. Parameter values may contain braces, since a UUID may be written in braces.

    The route for /v1/verify/{batch_id} excludes /v1/verify/proof, which is a separate call.
    """
    path = re.sub(r"\{(\w+)\}", r"{\1:[^/]+}", path)
    return path.replace("/v1/verify/{batch_id:", "/v1/verify/{batch_id:(?!proof$)")


def make_server(app: web.Application) -> HttpServer:
    """The server of a gateway's application, with the fast lane for votes and anchors."""
    lane = partial(FastRecordHandler, FastRecords(app))
    return HttpServer(app, app[GUARD], backlog=BACKLOG, shutdown_s=SHUTDOWN_S, handler=RequestHandler, fast_lane=lane)


def check_public(config: GatewayConfig, mount: Mount) -> None:
    """Raise ConfigError if `pages.public` names an unknown call, or one that does more than read."""
    operations = (*OPERATIONS, *mount.operations)
    readable = [
        operation.path for operation in operations if operation.method == hdrs.METH_GET and operation.need == "read"
    ]
    # The default names the explorer's routes, which are absent while the pages are off.
    if strange := [path for path in config.pages.public if path not in (*readable, *PUBLIC)]:
        raise ConfigError(f"pages.public: '{strange[0]}' is not a read-only call; expected {', '.join(readable)}")


def open_gateway(config: GatewayConfig) -> Gateway:
    """Create a gateway from the files that its configuration names. Errors from reading the files propagate."""
    genesis = load_genesis(config.genesis)
    key = load_key(config.key, config.key_password_file, what="the gateway's key")
    lock = FileLock(config.key, "a key")  # two processes would compete for the same nonces
    secret = read_master_secret(config.master_secret)
    gateway = Gateway(config, genesis, key, secret, open_journal(config.journal, config.spool, domain_of(genesis)))
    gateway.hold(lock)
    return gateway


async def serve(config: GatewayConfig, mount: Mount) -> None:
    """Serve until SIGTERM or SIGINT."""
    check_public(config, mount)
    connections_max = fit_connections(config.limits.connections_max, files_spare=FILES_SPARE, floor=FILES_SPARE)
    limits = config.limits.model_copy(update={"connections_max": connections_max})
    gateway = open_gateway(config.model_copy(update={"limits": limits}))
    gateway.stop_signal = StopSignal(config.drain_s)
    app = make_app(gateway, mount)
    server = make_server(app)
    metrics = MetricsServer(METRICS, partial(fill, gateway=gateway, calls=app[CALLS], guard=app[GUARD]))
    async with AsyncExitStack() as running:  # calls the callbacks in reverse order
        running.push_async_callback(gateway.stop)
        running.push_async_callback(server.stop)
        await _start_and_listen(gateway, server)
        running.push_async_callback(cancel_and_wait, spawn(collect_garbage_on_growth(), forever=True))
        await running.enter_async_context(metrics.running(config.metrics.bind, config.metrics.url_file))
        log.info("%s", ready_line(config, gateway.address))
        if not config.api_keys:
            log.warning("no api_keys are set: anyone who can reach %s has full access", config.bind)
        if gateway.gatekeeper.has_rate_limits:
            log.info("rate limits are set, so the fast lane is off and requests are served in a slower way")
        await gateway.stop_signal.over.wait()


def ready_line(config: GatewayConfig, account: bytes) -> str:
    """The line that a gateway logs once, when it has begun to serve."""
    line = f"{config.name} is ready. It serves http://{config.bind}, with the account 0x{account.hex()}"
    if not config.pages.enabled:
        return line
    url = config.pages.url or config.pages.local_url or f"http://{config.bind}"
    return f"{line}. Front page: {url}/"


async def _start_and_listen(gateway: Gateway, server: HttpServer) -> None:
    """Start the gateway and its server. Raises what either start raises.

    Usually the port opens last, so that the first caller is served. But a long journal must not look like a dead
    process. So if its replay takes more than SILENT_REPLAY_S, the port opens then. Until the start is over, `/health`
    answers as usual, and all other routes say that the gateway is starting.
    """
    starting = asyncio.create_task(gateway.start())
    try:
        if await wait_at_most(SILENT_REPLAY_S, gateway.has_recovered.wait()) or starting.done():
            await starting
        else:
            log.info("reading a long journal; until that is done, only /health is served")
        await server.start(*parse_bind(gateway.config.bind))
        await starting
    finally:
        await cancel_and_wait(starting)


def run(config_path: Path, log_format: Format | None, load_pages: Callable[[], Mount]) -> int:
    """Run a gateway in the foreground. Returns 0 after a clean stop, or 1 after reporting what is wrong.

    `log_format` overrides the configured log format. `load_pages` is called only if the pages are enabled.
    """
    try:
        config = load_config(config_path)
        make_folders(config)
    except ConfigError as error:
        print(with_sources(GatewayConfig, error), file=sys.stderr)  # noqa: T201
        return 1
    configure(config.name, config.log.level, log_format or config.log.format)
    check_libraries()
    # A remembered ballot is about five objects. A collection that these set off frees nothing, and takes 0.2 s.
    tune_interpreter(gc_threshold=10 * RECENT_MAX)
    try:
        uvloop.run(supervise(serve(config, load_pages() if config.pages.enabled else NO_MOUNT)))
    except (OperatorError, InUse, JournalCorrupt) as error:
        log.error("%s", with_sources(GatewayConfig, error))
        return 1
    except OSError as error:
        log.error("%s", with_sources(GatewayConfig, f"the gateway cannot start on {config.bind}: {error}"))
        return 1
    return 0
