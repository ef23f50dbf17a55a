"""The description of a cluster: its processes, hosts and ports, written as cluster.json in the data directory."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Literal

from chain.errors import CommandError
from chain.formats import FORMAT, check_format
from serving.disk.files import exists
from serving.network.endpoint import Endpoint
from serving.text.encoding import as_utf8

FILE = "cluster.json"
VALIDATORS_MAX = 31
GATEWAYS_MAX = 3
LOCAL = "127.0.0.1"
ANYWHERE = "0.0.0.0"  # nosec B104 # only for a process on its own host, behind its operator's firewall
LOCAL_IPV6 = "::1"
ANYWHERE_IPV6 = "::"  # such a socket takes no IPv4 connections

# An observer is a node that follows the chain and signs nothing.
ProcessKind = Literal["bootnode", "validator", "observer", "gateway"]
COMMANDS: Mapping[ProcessKind, str] = {
    "bootnode": "bootnode",
    "validator": "node",
    "observer": "node",
    "gateway": "gateway",
}
CONFIG_FILES = {kind: f"{command}.toml" for kind, command in COMMANDS.items()}
NODES: tuple[ProcessKind, ...] = ("validator", "observer")


class NoNetwork(CommandError):
    """The folder that --data-dir names holds no network. The command line adds where else it may be."""


@dataclass(frozen=True, slots=True)
class Ports:
    """The first port of each range. With different ranges, several clusters can run on one machine."""

    gateway: int = 8000
    rpc: int = 8001
    p2p: int = 30303
    bootnode: int = 30300

    def check(self, nodes: int, *, hosts_apart: bool = False) -> None:
        """Raise CommandError if a port is outside 1..65535, or if the port ranges for `nodes` nodes overlap.

        With `hosts_apart`, each process has its own host, so only a node's RPC port and p2p port can collide.
        """
        owners: dict[int, str] = {}
        wanted = [("--gateway-port", self.gateway, 1), ("--rpc-port", self.rpc, nodes)]
        wanted += [("--p2p-port", self.p2p, nodes), ("--bootnode-port", self.bootnode, 1)]
        for option, first, count in wanted:
            for port in range(first, first + count):
                if not 1 <= port <= 65535:
                    raise CommandError(f"{option} {first}: port {port} is outside 1 to 65535; choose another port")
                if hosts_apart and self.rpc != self.p2p:
                    continue
                if port in owners:
                    raise CommandError(f"port {port} belongs to both {owners[port]} and {option}; move one of the two")
                owners[port] = option


@dataclass(frozen=True, slots=True)
class Process:
    """One process of the network.

    The process listens on the local address `bind`, and other processes connect to `host`.
    `port` is its HTTP port, which serves JSON-RPC on validators and observers.
    `p2p_port` is the p2p port of a validator or observer, and 0 for other processes.
    `address` is its account (0x-hex). It is empty for the bootnode, which has no account.
    `public_url` is that of the proxy in front of a gateway, if there is one.
    """

    name: str
    kind: ProcessKind
    bind: str
    host: str
    port: int
    p2p_port: int = 0
    address: str = ""
    public_url: str = ""

    @property
    def url(self) -> str:
        """The base URL of the process's HTTP port, for other processes and for people."""
        return self.public_url or f"http://{Endpoint(self.host, self.port)}"

    @property
    def p2p_endpoint(self) -> str:
        """The `host:port` that the peers of a validator or observer dial."""
        return str(Endpoint(self.host, self.p2p_port))

    @property
    def is_ipv6(self) -> bool:
        """Whether the process listens on IPv6 instead of IPv4."""
        return ":" in self.bind

    @property
    def loopback(self) -> str:
        """The loopback address of the family on which the process listens."""
        return LOCAL_IPV6 if self.is_ipv6 else LOCAL

    @property
    def ports(self) -> tuple[int, ...]:
        """All TCP ports on which the process listens."""
        return (self.port, self.p2p_port) if self.p2p_port else (self.port,)


@dataclass(frozen=True, slots=True)
class NetworkLayout:
    """All processes of one chain, in the order in which they are started.

    With `containers`, each process has its own host, named like the process, and the gateway's secrets are in a
    separate folder.
    """

    chain_id: int
    dev: bool
    block_interval_ms: int
    processes: tuple[Process, ...]
    genesis_hash: str = ""
    containers: bool = False
    block_time_s: float = 0  # unless 0: the fixed time between blocks
    callback_hosts: tuple[str, ...] = ()  # the hosts that gateways may send callbacks to
    open_metrics: bool = False  # whether other hosts can read the metrics
    shared_url: str = ""  # if set, every gateway's proxy serves it beside the gateway's `public_url`
    names: tuple[tuple[str, str], ...] = ()  # addresses (0x-hex) and names of members, if `processes` may lack some

    def __iter__(self) -> Iterator[Process]:
        return iter(self.processes)

    def of_kind(self, *kinds: ProcessKind) -> tuple[Process, ...]:
        """The processes of these kinds, in order."""
        return tuple(process for process in self.processes if process.kind in kinds)

    @property
    def gateway(self) -> Process | None:
        """The first gateway, if the network has one."""
        return next(iter(self.of_kind("gateway")), None)

    def named(self, name: str) -> Process:
        """Return the process called `name`. For an unknown name, raise a CommandError that lists the valid names."""
        for process in self.processes:
            if process.name == name:
                return process
        raise CommandError(f"unknown process {name!r}: expected one of {', '.join(p.name for p in self.processes)}")

    def with_ports(self, ports: Ports) -> "NetworkLayout":
        """Return a copy of the network whose port ranges start at the numbers in `ports`.

        Gateways after the first one listen on the ports that follow the nodes' JSON-RPC ports.
        """
        moved = {}
        gateways = self.of_kind("gateway")
        for processes, first in (
            (self.of_kind("bootnode"), ports.bootnode),
            (self.of_kind(*NODES) + gateways[1:], ports.rpc),
            (gateways[:1], ports.gateway),
        ):
            for index, process in enumerate(processes):
                p2p_port = ports.p2p + index if process.kind in NODES else 0
                moved[process.name] = replace(process, port=first + index, p2p_port=p2p_port)
        return replace(self, processes=tuple(moved[process.name] for process in self.processes))

    @property
    def ports(self) -> Ports:
        """The first port of each range in use."""
        validators, bootnodes, gateways = (self.of_kind(kind) for kind in ("validator", "bootnode", "gateway"))
        default = Ports()
        return Ports(
            gateway=gateways[0].port if gateways else default.gateway,
            rpc=validators[0].port if validators else default.rpc,
            p2p=validators[0].p2p_port if validators else default.p2p,
            bootnode=bootnodes[0].port if bootnodes else default.bootnode,
        )


def local_network(
    validators: int,
    ports: Ports,
    *,
    chain_id: int,
    dev: bool,
    block_interval_ms: int,
    containers: bool = False,
    observer: bool = False,
    gateways: int = 1,
    gateways_max: int = GATEWAYS_MAX,
) -> NetworkLayout:
    """Describe a network with a bootnode, validators, gateways and an optional observer. It has no accounts yet.

    All processes use 127.0.0.1. With `containers`, each has its own host, named like the process, and listens on
    all interfaces. A caller that has reserved ports for more gateways may raise `gateways_max`.
    """
    if not 1 <= validators <= VALIDATORS_MAX:
        raise CommandError(f"--validators {validators}: must be from 1 to {VALIDATORS_MAX}")
    if not 1 <= gateways <= gateways_max:
        raise CommandError(f"--gateways {gateways}: must be from 1 to {gateways_max}")
    ports.check(validators + observer + gateways - 1, hosts_apart=containers)
    names: list[tuple[str, ProcessKind]] = [("bootnode", "bootnode")]
    names += [(f"validator-{number}", "validator") for number in range(1, validators + 1)]
    names += [("observer", "observer")] if observer else []
    names += [("gateway" if number == 1 else f"gateway-{number}", "gateway") for number in range(1, gateways + 1)]
    processes = tuple(
        Process(name, kind, ANYWHERE if containers else LOCAL, name if containers else LOCAL, 1) for name, kind in names
    )
    return NetworkLayout(chain_id, dev, block_interval_ms, processes, containers=containers).with_ports(ports)


def dump(network: NetworkLayout) -> str:
    """The text of cluster.json."""
    processes = [asdict(process) for process in network]
    # Release 2.0.0 refuses a process with a field that it does not know, so these URLs have a place of their own.
    urls = {process["name"]: url for process in processes if (url := process.pop("public_url"))}
    optional = {
        "publicUrls": urls,
        "callbackHosts": network.callback_hosts,
        "openMetrics": network.open_metrics,
        "sharedUrl": network.shared_url,
    }
    document = {
        "format": FORMAT,
        "chainId": network.chain_id,
        "genesisHash": network.genesis_hash,
        "dev": network.dev,
        "blockIntervalMs": network.block_interval_ms,
        "blockTimeS": network.block_time_s,
        "containers": network.containers,
        "processes": processes,
        **{key: value for key, value in optional.items() if value},
    }
    return json.dumps(document, indent=2) + "\n"


def parse(text: str, source: Path) -> NetworkLayout:
    """Parse cluster.json. Raises CommandError, naming `source`, if the text is damaged, or FormatError."""
    try:
        document: dict[str, Any] = json.loads(text)
        check_format(document["format"], f"the network in {source.parent}")
        urls = dict(document.get("publicUrls", {}))
        return NetworkLayout(
            chain_id=int(document["chainId"]),
            dev=bool(document["dev"]),
            block_interval_ms=int(document["blockIntervalMs"]),
            block_time_s=float(document["blockTimeS"]),
            processes=tuple(Process(**one, public_url=urls.get(one["name"], "")) for one in document["processes"]),
            genesis_hash=str(document["genesisHash"]),
            containers=bool(document["containers"]),
            callback_hosts=tuple(document.get("callbackHosts", ())),
            open_metrics=bool(document.get("openMetrics")),
            shared_url=str(document.get("sharedUrl", "")),
        )
    except (ValueError, KeyError, TypeError) as error:
        raise CommandError(f"{source} is damaged ({error!r}): restore it, or choose another --data-dir") from None


def load(data_dir: Path) -> NetworkLayout | None:
    """Return the network in `data_dir`, or None if that folder holds no network. Raises like `parse`."""
    source = data_dir / FILE
    return parse(as_utf8(source.read_bytes()).decode(), source) if exists(source) else None


def load_before_creating(data_dir: Path) -> NetworkLayout | None:
    """Like `load`, but raises CommandError if the folder holds other files, among which no network may be written."""
    if (network := load(data_dir)) is not None or not data_dir.exists():
        return network
    if not data_dir.is_dir():
        raise CommandError(f"{data_dir} is not a folder: choose another --data-dir")
    if (data_dir / f"{FILE}.new").is_file():  # left by a killed `init`; no process has used its keys
        return None
    found = set(data_dir.rglob("*")) - set(data_dir.glob(f".{FILE}.new.*"))  # `init` was killed while it wrote that
    other_files = sorted(str(path.relative_to(data_dir)) for path in found if not path.is_dir())
    if other_files:
        raise CommandError(
            f"{data_dir} holds other files ({', '.join(other_files[:3])}{', …' if other_files[3:] else ''}): "
            "a new network needs a new or empty folder as its --data-dir"
        )
    return None


def require(data_dir: Path) -> NetworkLayout:
    """Like `load`, but raises NoNetwork if there is none."""
    network = load(data_dir)
    if network is None:
        raise NoNetwork(f"{data_dir} holds no network yet")
    return network
