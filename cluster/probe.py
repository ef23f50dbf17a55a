"""Checks the health of a network's processes, all at the same time and with a short timeout."""

import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any

import httpx

from chain.errors import CommandError, describe
from chain.finality import quorum
from cluster.fault_injection import LinkFault
from cluster.network import NODES, NetworkLayout, Process, ProcessKind
from cluster.processes import POLL_S, ProcessTable
from serving.experiments.link_faults import delay_ms
from serving.monitoring.conditions import Code, Condition, has_code, read_conditions
from serving.network.fetching import CONNECTING_S, Fetched, client_for, fetch
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S
from serving.network.proxies import naming_proxy, proxy_for
from serving.text.bounded_json import parse_json

TIMEOUT_S = 1.0
REMOTE_TIMEOUT_S = CONNECTING_S + SLOWEST_ROUND_TRIP_S
RESPONSE_BYTES_MAX = 1 << 20
RESPONSE_VALUES_MAX = 20_000
LISTED_MAX = 100  # of the validators, gateways or bootnodes that a process names
UNNAMED_RELEASE = "2.0.0"  # its gateways and bootnodes name no release, and no older one may run beside ours


@dataclass(frozen=True, slots=True)
class Link:
    """A validator as another process sees it. The `address` (0x-hex) and the p2p `endpoint` are empty if unknown."""

    name: str
    address: str
    is_up: bool = True
    endpoint: str = ""
    problem: str = ""  # why a gateway finds that it takes no part in consensus


@dataclass(frozen=True, slots=True)
class Health:
    """The health that a process reports. A number that it does not report is None."""

    healthy: bool = False
    ready: bool = False
    detail: str = ""
    height: int | None = None
    round: int | None = None
    peers: int | None = None
    mempool: int | None = None
    ballots: int | None = None
    anchors: int | None = None
    level: int | None = None
    conditions: tuple[Condition, ...] = ()  # `detail` includes their messages
    reason: str = ""  # why it is not ready, or why records wait at a gateway
    cause: str = ""  # a gateway's code for why records wait
    address: str = ""
    genesis_hash: str = ""
    release: str = UNNAMED_RELEASE  # empty if a node has refused `poa_status`
    fingerprints: Mapping[str, str] = field(default_factory=dict)  # of a gateway's secrets
    links: tuple[Link, ...] = ()  # a node's peers
    bootnodes: Mapping[str, bool] = field(default_factory=dict)  # whether a node reaches each URL

    @property
    def is_serving(self) -> bool:
        """Whether the process serves, ready or not. During a long start, it is healthy but refuses calls."""
        return self.healthy and not has_code(self.conditions, Code.STARTING)


def _number(value: object) -> int | None:
    """A JSON number or a 0x-hex quantity of at most 64 bits; None for anything else."""
    if isinstance(value, str):
        with suppress(ValueError):
            value = int(value, 0)
    return value if type(value) is int and value.bit_length() <= 64 else None


class Prober:
    """Keeps one connection to each process; `close` it at the end."""

    def __init__(self, timeout_s: float = TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._clients: dict[tuple[str, str], httpx.Client] = {}  # by name and URL
        self._threads = ThreadPoolExecutor(max_workers=LISTED_MAX, thread_name_prefix="probe")

    def close(self) -> None:
        """Close the connections."""
        self._threads.shutdown(wait=False, cancel_futures=True)
        for client in self._clients.values():
            client.close()

    def ask(self, processes: Iterable[Process]) -> dict[str, Health]:
        """The health of each process, by name."""
        wanted = list(processes)
        clients = [self._client(p) for p in wanted]
        return dict(zip((p.name for p in wanted), self._threads.map(self._ask, clients, wanted), strict=True))

    def members(self, node: Process) -> dict[ProcessKind, set[str]]:
        """The addresses (0x-hex) of the validators and of the gateways, as a node names them; empty if it does not."""
        told = {}
        with suppress(httpx.HTTPError):
            told = _call(self._client(node), node, "poa_getValidators")
        return {
            "validator": set(_items(told, "next", str)[:LISTED_MAX]),
            "gateway": set(_items(told, "gateways", str)[:LISTED_MAX]),
        }

    def members_by_each(self, nodes: Iterable[Process]) -> list[dict[ProcessKind, set[str]]]:
        """Ask these nodes for the `members`, all at the same time."""
        return list(self._threads.map(self.members, nodes))

    def links_of(self, gateway: Process) -> tuple[Link, ...]:
        """A gateway's links to the current validators; empty if it does not show them in public."""
        told = self._read(gateway, "/api/network")
        links = [
            Link(_text(one, "name"), _text(one, "address"), one.get("status") != "unreachable", "", _text(one, "why"))
            for one in _items(told, "validators", dict)[:LISTED_MAX]
            if one.get("decides")
        ]
        # A URL that has never responded has no address. If all validators are accounted for, it leads to none.
        known = [link for link in links if link.address]
        return tuple(known if len({link.address for link in known}) == told.get("deciding") else links)

    def is_voted_out(self, member: Process, gateway: Process) -> bool:
        """Whether `gateway` says in public that the account of `member` is no longer a validator or gateway."""
        roles = self._read(gateway, f"/api/addresses/{member.address}").get("roles")
        return isinstance(roles, list) and member.kind not in roles

    def _client(self, process: Process) -> httpx.Client:
        """Each process has its own client: threads that share one can close each other's connections."""
        key = process.name, process.url
        if key not in self._clients:
            self._clients[key] = client_for(process.url, self._timeout_s)
        return self._clients[key]

    def _read(self, process: Process, path: str) -> dict[str, Any]:
        with suppress(httpx.HTTPError):
            return _request(self._client(process), process.url + path)[1]
        return {}

    def _ask(self, client: httpx.Client, process: Process) -> Health:
        try:
            response, about = _request(client, f"{process.url}/health")
            if response.status != httpx.codes.OK:
                return Health(detail=f"GET /health answers with {response.summary}")
            if about.get("status") != "ok":
                return Health(detail="a server other than Psephos answers")
            response, told = _request(client, f"{process.url}/ready")
            status = _call(client, process, "poa_status") if process.kind in NODES else {}
        except httpx.TimeoutException:
            return Health(detail=naming_proxy("no answer in time", proxy_for(process.url)))
        except httpx.HTTPError as error:
            return Health(detail=describe(error) if "SSL" in str(error) or proxy_for(process.url) else "no connection")
        return _health(process.kind, about, told, status, is_ready=response.status == httpx.codes.OK)


def _health(
    kind: ProcessKind, about: dict[str, Any], told: dict[str, Any], status: dict[str, Any], *, is_ready: bool
) -> Health:
    """Read the responses to /health (`about`), to /ready (`told`), and to a node's `poa_status`."""
    reason = "" if is_ready else _text(told, "detail") or _text(told, "reason") or _text(told, "meaning") or "not ready"
    if told.get("level") in (3, 4, 5):  # a gateway at which records wait
        reason = _text(told, "meaning")
    conditions = read_conditions(told)
    messages = [reason, *(condition.message for condition in conditions)]
    release = _text(about, "version") or UNNAMED_RELEASE
    if kind in NODES:
        release = re.sub("^psephos/|/.*", "", _text(status, "clientVersion"))
    fingerprints = _object(about.get("fingerprints"))
    peers = _items(status, "peers", dict)
    return Health(
        healthy=True,
        ready=is_ready,
        detail="; ".join(dict.fromkeys(filter(None, messages))),
        height=_number(status.get("height")),
        round=_number(status.get("round")),
        peers=_number(status.get("peerCount")),
        mempool=_number(status.get("mempool")),
        ballots=_number(status.get("ballots")),
        anchors=_number(status.get("anchors")),
        level=_number(told.get("level")),
        conditions=conditions,
        reason=reason,
        cause=_text(told, "cause"),
        address=_text(status, "address") or _text(about, "address"),
        genesis_hash=_text(status, "genesisHash") or _text(about, "genesis_hash"),
        release=release,
        fingerprints={name: _text(fingerprints, name) for name in fingerprints},
        links=tuple(Link(_text(one, "name"), _text(one, "address"), True, _text(one, "endpoint")) for one in peers),
        bootnodes={_text(one, "url"): bool(one.get("reachable")) for one in _items(status, "bootnodes", dict)},
    )


def can_sign(network: NetworkLayout, health: Mapping[str, Health], faults: list[LinkFault]) -> bool:
    """Whether a quorum of the validators is ready. Votes may have changed them, so a ready node names them.

    A ready node has reached a quorum, but needs seconds to notice a pause or a cut. So it speaks only for the
    validators that are not in this data directory.
    """
    nodes = network.of_kind(*NODES)
    ready = [node for node in nodes if health.get(node.name, Health()).ready]
    absent = {node.address for node in nodes if node not in ready}
    with closing(Prober(REMOTE_TIMEOUT_S)) as prober:
        for node in ready:
            cut_off = {other.address for other in nodes if delay_ms(faults, node.name, other.name) is None}
            validators = prober.members(node)["validator"]
            if validators and len(validators - absent - cut_off) >= quorum(len(validators)):
                return True
    return False


def wait_for_start(
    table: ProcessTable, processes: Sequence[Process], has_started: Callable[[Health], bool], within_s: float
) -> None:
    """Wait until `has_started` is true for each process. Raises CommandError if one ends, or takes too long."""
    deadline = time.monotonic() + within_s
    with closing(Prober()) as prober:
        while waiting := [name for name, health in prober.ask(processes).items() if not has_started(health)]:
            for name in waiting:
                table.check_alive(name)
            if time.monotonic() > deadline:
                late = (f"{name} (see {table.log_file(name)})" for name in waiting)
                raise CommandError(f"{', '.join(late)} did not finish starting within {within_s:.0f} s")
            time.sleep(POLL_S)


def _request(client: httpx.Client, url: str, body: object = None) -> tuple[Fetched, dict[str, Any]]:
    """The response to a GET, or to a POST of `body`, and its JSON object. Raises httpx.HTTPError."""
    try:
        response = fetch(client, "GET" if body is None else "POST", url, RESPONSE_BYTES_MAX, body)
    except (UnicodeError, OverflowError) as error:  # a peer has named an impossible host or port
        raise httpx.ConnectError(str(error)) from None
    with suppress(ValueError):
        return response, _object(parse_json(response.content, RESPONSE_VALUES_MAX))
    return response, {}


def _call(client: httpx.Client, node: Process, method: str) -> dict[str, Any]:
    _, response = _request(client, node.url, {"jsonrpc": "2.0", "id": 1, "method": method, "params": []})
    return _object(response.get("result"))


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _text(document: dict[str, Any], key: str) -> str:
    return value if isinstance(value := document.get(key), str) else ""


def _items(document: dict[str, Any], key: str, kind: type) -> list[Any]:
    items = document.get(key)
    return [item for item in items if isinstance(item, kind)] if isinstance(items, list) else []
