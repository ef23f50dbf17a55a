"""The bootnode: an HTTP server that passes on signed peer records. It does not vouch for the peers."""

import asyncio
import logging
import sys
import time
from collections import Counter
from ipaddress import IPv6Address, ip_address
from pathlib import Path

import orjson
from aiohttp import web
from aiohttp.typedefs import Handler

from bootnode.config import BootnodeConfig, load_config
from bootnode.records import RECORD_DOCUMENT_BYTES_MAX, RECORD_LIFE_S, RECORD_VALUES_MAX
from bootnode.table import InvalidRecordTable, OutdatedRecord, RecordTable
from chain.address import parse_address
from chain.errors import OperatorError, PeerError
from chain.genesis import domain_of
from serving.admission.fairness import CLIENT, FairLock
from serving.disk.files import write_atomically
from serving.http.bodies import BodyRefused, read_body
from serving.http.connections import ConnectionGuard
from serving.http.fast_requests import bytes_after
from serving.http.server import HttpServer
from serving.monitoring.metrics import COMMON, DISK_FREE, INFO, Metric, MetricsServer, Page, disk_free_bytes
from serving.network.endpoint import parse_bind
from serving.process.logs import Format, configure
from serving.process.stopping import StopSignal
from serving.process.tasks import in_thread, supervise, wait_at_most
from serving.settings import ConfigError, at_least, load_genesis, make_folders, with_sources
from serving.text.bounded_json import BadDocument, parse_json
from serving.version import VERSION

RECORDS = Metric("psephos_bootnode_records", "gauge", "Stored peer records, including expired ones.", ("state",))
ANNOUNCEMENTS = Metric("psephos_bootnode_announcements_total", "counter", "Records that peers sent.", ("outcome",))
LISTINGS = Metric("psephos_bootnode_listings_total", "counter", "Requests for the list of records.")
METRICS = (*COMMON, RECORDS, ANNOUNCEMENTS, LISTINGS)
SENDER_S = 8.0  # for a request's headers, and the idle timeout of a record or a response
IDLE_S_MAX = 15.0  # how long a connection may stay idle between requests
CONNECTIONS_MAX = 512
CONNECTIONS_PER_ADDRESS_MAX = 64  # several nodes may share an address
# Of all arriving requests, and of all unread responses. Parsed headers can take five times their length, and the
# bootnode's container has only 256 MiB.
BYTES_MAX = 16 << 20
BACKLOG = 512
SHUTDOWN_S = 1.0
SAVE_EVERY_S = 1.0
_log = logging.getLogger(__name__)


class Bootnode:
    """Serves the record table over HTTP, and keeps it on disk."""

    def __init__(self, config: BootnodeConfig) -> None:
        """Read the genesis and the stored table. Raises OSError, ConfigError."""
        genesis = load_genesis(config.genesis)
        self._config = config
        self._domain = domain_of(genesis)
        self._table = RecordTable(
            self._domain,
            reserved={*genesis.validators, *map(parse_address, config.allow)},
            open_seats=config.limits.open_seats,
            record_life_s_max=at_least(
                "limits.record_life_s_max",
                config.limits.record_life_s_max,
                2 * RECORD_LIFE_S,
                "the record of a node whose clock is ahead",
            ),
        )
        self._announcements: Counter[str] = Counter(new=0, known=0, outdated=0, refused=0)
        self._listings = 0
        self._load()
        self._guard = ConnectionGuard(
            connections_max=CONNECTIONS_MAX,
            per_address_max=CONNECTIONS_PER_ADDRESS_MAX,
            sender_s=SENDER_S,
            idle_s=IDLE_S_MAX,
            bytes_max=BYTES_MAX,
        )
        self._turns = FairLock()
        self._listing: bytes | None = None  # caches the encoded table until the table changes
        self._saved = self._encoded()

    def application(self) -> web.Application:
        """The web application with all routes."""
        application = web.Application(
            client_max_size=RECORD_DOCUMENT_BYTES_MAX, middlewares=[self._track_request, _errors_as_json]
        )
        application.router.add_get("/records", self._get_records)
        application.router.add_post("/records", self._post_record)
        application.router.add_get("/health", self._get_health)
        application.router.add_get("/ready", self._get_health)  # a running bootnode is always ready
        return application

    async def serve(self, stopping: asyncio.Event) -> None:
        """Serve until `stopping` is set. Raises OSError when the address cannot be bound."""
        config = self._config
        server = HttpServer(self.application(), self._guard, backlog=BACKLOG, shutdown_s=SHUTDOWN_S)
        bound = await server.start(*parse_bind(config.bind))
        try:
            async with MetricsServer(METRICS, self._fill_metrics).running(config.metrics.bind, config.metrics.url_file):
                _log.info("%s listens on %s with %d records", config.name, bound, len(self._table))
                while not await wait_at_most(SAVE_EVERY_S, stopping.wait()):
                    await self._save()
        finally:
            await server.stop()
            await self._save()

    @web.middleware
    async def _track_request(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Tell the connection guard when a request begins and ends."""
        connection = self._guard.begin_request(request.transport)
        CLIENT.set(_source(request.remote))
        try:
            return await handler(request)
        finally:
            self._guard.end_request(connection, bytes_after(request, connection))

    async def _take_turn(self, request: web.Request) -> None:
        """Serve one request in each pass of the event loop, hosts in turns, and none whose caller has left.

        A flood would otherwise make passes long, and `/health` slow: each record costs a signature check, and a
        listing may encode the whole table.
        """
        await self._turns.pass_through()
        if request.transport is None:
            raise web.HTTPServiceUnavailable

    async def _fill_metrics(self, page: Page) -> None:
        """Write the bootnode's metrics to `page`."""
        now_s = time.time()
        records = self._table.records()
        page.put(INFO, 1, VERSION, "bootnode", self._config.name, "")
        page.put(RECORDS, sum(record.expires_at_s > now_s for record in records), "valid")
        page.put(RECORDS, sum(record.expires_at_s <= now_s for record in records), "expired")
        page.put_counts(ANNOUNCEMENTS, self._announcements)
        page.put(LISTINGS, self._listings)
        page.put(DISK_FREE, disk_free_bytes(self._config.data.parent), "records")

    async def _get_records(self, request: web.Request) -> web.Response:
        await self._take_turn(request)
        self._listings += 1
        return web.Response(body=self._encoded(), content_type="application/json")

    async def _post_record(self, request: web.Request) -> web.Response:
        body = await read_body(request, self._guard)
        await self._take_turn(request)
        try:
            is_new = self._table.put(parse_json(body, RECORD_VALUES_MAX), now_s=int(time.time()), source=CLIENT.get())
        except OutdatedRecord as error:
            self._announcements["outdated"] += 1
            return _json(409, {"error": str(error), "sequence": error.stored_sequence})
        except (BadDocument, PeerError) as error:
            self._announcements["refused"] += 1
            return _json(400, {"error": str(error)})
        self._announcements["new" if is_new else "known"] += 1
        if is_new:
            self._listing = None
        return _json(200, {"new": is_new, "records": len(self._table)})

    async def _get_health(self, _request: web.Request) -> web.Response:
        health = {
            "status": "ok",
            "name": self._config.name,
            "version": VERSION,
            "genesis_hash": "0x" + self._domain.genesis_hash.hex(),
            "records": len(self._table),
            "conditions": [],
        }
        return _json(200, health)

    def _encoded(self) -> bytes:
        if self._listing is None:
            self._listing = orjson.dumps(self._table.document())
        return self._listing

    def _load(self) -> None:
        try:
            saved = self._config.data.read_bytes()
            self._table.load(parse_json(saved, len(saved)))
        except FileNotFoundError:
            return
        except (BadDocument, InvalidRecordTable) as error:  # recoverable: peers will resend their records
            _log.warning("%s cannot be used; starting without records: %s", self._config.data, error)

    async def _save(self) -> None:
        listing = self._encoded()
        if listing is self._saved:
            return
        try:
            await in_thread(write_atomically, self._config.data, listing)
            self._saved = listing
        except OSError as error:
            _log.warning("cannot write %s: %s", self._config.data, error)


@web.middleware
async def _errors_as_json(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except BodyRefused as refused:
        response = _json(refused.status, {"error": refused.reason})
        response.headers.update(refused.headers)
        return response
    except web.HTTPException as error:
        return _json(error.status, {"error": error.reason})


def _source(remote: str | None) -> str:
    """Identify a client's host by its IP address.

    Only the first 64 bits of an IPv6 address are used, because a host can choose the other 64 bits freely.
    """
    try:
        address = ip_address(remote or "")
    except ValueError:
        return remote or ""
    if isinstance(address, IPv6Address):
        return str(address.ipv4_mapped or address.packed[:8].hex())
    return str(address)


def _json(status: int, document: dict[str, object]) -> web.Response:
    return web.Response(status=status, body=orjson.dumps(document), content_type="application/json")


async def _serve_until_signal(bootnode: Bootnode) -> None:
    await bootnode.serve(StopSignal().over)


def run(config_path: Path, log_format: Format | None = None) -> int:
    """Run one bootnode until SIGTERM or SIGINT. Returns the exit code: 0 after a clean stop, 1 after a failure.

    `log_format` overrides the format in the configuration.
    """
    try:
        config = load_config(config_path)
        make_folders(config)
    except ConfigError as error:
        print(with_sources(BootnodeConfig, error), file=sys.stderr)  # noqa: T201 -- logging is not set up yet
        return 1
    configure(config.name, config.log.level, log_format or config.log.format)
    try:
        asyncio.run(supervise(_serve_until_signal(Bootnode(config))))
    except (OperatorError, OSError, ValueError) as error:  # an invalid genesis, a port in use, or a failed task
        reason = with_sources(BootnodeConfig, error)
        print(f"bootnode: {config_path}: {reason}", file=sys.stderr)  # noqa: T201 -- the operator must see the reason
        return 1
    return 0
