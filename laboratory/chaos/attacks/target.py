"""The target of an attack: the listening ports of a network on this machine, and helpers to connect to them."""

import asyncio
import contextlib
import ipaddress
import random
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import cycle, islice
from typing import NamedTuple

import aiohttp

from chain.domain import Domain
from chain.errors import CommandError
from chain.genesis import Genesis, domain_of
from chain.transaction import usable_gas
from cluster.network import NetworkLayout

REQUESTS_MAX = 1_000_000  # an upper bound that keeps the attack loops finite
TIMEOUT_S = 30.0
RETRY_S = 0.05

UseConnection = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class ListenAddress(NamedTuple):
    """An address and a TCP port at which a process of the network listens."""

    host: str
    port: int

    @property
    def url(self) -> str:
        """The base URL of an HTTP port."""
        return f"http://{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class AttackTarget:
    """The local network under attack. `observer` is the private key of an account that may connect as an observer.
    `validator` is the private key of a validator, for attacks that only a member can make.

    The constructor raises CommandError if any address is not a loopback address.
    """

    nodes: tuple[ListenAddress, ...]
    peers: tuple[ListenAddress, ...]
    gateway: ListenAddress
    bootnodes: tuple[ListenAddress, ...]
    gateway_account: str
    domain: Domain
    gas_max: int
    observer: bytes = b""
    validator: bytes = b""
    sent: Counter[str] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        for address in (*self.nodes, *self.peers, self.gateway, *self.bootnodes):
            if not _is_loopback(address.host):
                raise CommandError(f"attacks may only go to loopback addresses, not to {address.host}:{address.port}")

    @property
    def http_addresses(self) -> tuple[ListenAddress, ...]:
        """Every port that speaks HTTP."""
        return (self.gateway, *self.nodes, *self.bootnodes)

    async def open(
        self, address: ListenAddress, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection from an address that no honest client uses. Raises OSError."""
        if address not in (*self.http_addresses, *self.peers):
            raise CommandError(f"{address} is not a port of this network")
        return await asyncio.open_connection(*address, ssl=tls, local_addr=random_source_address())

    async def keep_connected(
        self, address: ListenAddress, use: UseConnection, *, tls: ssl.SSLContext | None = None
    ) -> None:
        """Open a connection and pass it to `use`. Whenever `use` ends, do the same with a new connection."""
        for _ in range(REQUESTS_MAX):
            try:
                reader, writer = await self.open(address, tls=tls)
            except OSError:
                self.sent["refused"] += 1
                await asyncio.sleep(1)
                continue
            try:
                await use(reader, writer)
            except OSError:
                self.sent["closed by the network"] += 1
            finally:
                writer.transport.abort()
            await asyncio.sleep(RETRY_S)

    @contextlib.asynccontextmanager
    async def session(self, connections: int) -> AsyncIterator[aiohttp.ClientSession]:
        """Open an HTTP session. To keep traffic on this machine, it ignores proxies, and `post` ignores redirects."""
        connector = aiohttp.TCPConnector(limit=connections, local_addr=random_source_address())
        timeout = aiohttp.ClientTimeout(total=TIMEOUT_S)
        async with aiohttp.ClientSession(connector=connector, timeout=timeout, trust_env=False) as session:
            yield session

    async def post_to_nodes(self, bodies: Iterator[bytes], *, lanes: int) -> None:
        """Post `bodies` to the JSON-RPC ports of all nodes until cancelled, over `lanes` connections."""
        await self.post([node.url for node in self.nodes], bodies, lanes=lanes)

    async def post(self, urls: Sequence[str], bodies: Iterator[bytes], *, lanes: int, coding: str = "") -> None:
        """Post `bodies` to `urls` in round-robin order until cancelled.

        `lanes` is the number of connections. `coding` is the bodies' Content-Encoding, if they have one.
        """
        async with self.session(lanes) as session, asyncio.TaskGroup() as tasks:
            for lane in range(lanes):
                tasks.create_task(self._lane(session, islice(cycle(urls), lane, None), bodies, coding))

    async def _lane(
        self, session: aiohttp.ClientSession, urls: Iterator[str], bodies: Iterator[bytes], coding: str
    ) -> None:
        headers = {"content-type": "application/json"} | ({"content-encoding": coding} if coding else {})
        for url, body in zip(islice(urls, REQUESTS_MAX), bodies, strict=False):
            self.sent["requests"] += 1  # counted before the response, which may come after the attack's end
            try:
                async with session.post(url, data=body, headers=headers, allow_redirects=False) as response:
                    async for _ in response.content.iter_any():
                        pass
            except (OSError, aiohttp.ClientError, TimeoutError):
                self.sent["refused"] += 1
                await asyncio.sleep(RETRY_S)


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


@cache
def _has_many_addresses() -> bool:
    """Whether every address in 127.0.0.0/8 belongs to this machine, as on Linux."""
    with socket.socket() as probe:
        try:
            probe.bind(("127.66.0.1", 0))
        except OSError:
            return False
    return True


def random_source_address() -> tuple[str, int] | None:
    """A source address that no honest client uses, so that limits per address hit only the attackers."""
    if not _has_many_addresses():
        return None
    return f"127.66.{random.randrange(256)}.{random.randrange(1, 255)}", 0  # nosec B311 # not used for security


def attack_target_of(network: NetworkLayout, genesis: Genesis, observer: bytes) -> AttackTarget:
    """The target for attacks on `network`, which must have a gateway."""
    nodes = network.of_kind("validator", "observer")
    (gateway, *_) = network.of_kind("gateway")
    return AttackTarget(
        nodes=tuple(ListenAddress(node.host, node.port) for node in nodes),
        peers=tuple(ListenAddress(node.host, node.p2p_port) for node in nodes),
        gateway=ListenAddress(gateway.host, gateway.port),
        bootnodes=tuple(ListenAddress(bootnode.host, bootnode.port) for bootnode in network.of_kind("bootnode")),
        gateway_account=gateway.address,
        domain=domain_of(genesis),
        gas_max=usable_gas(genesis.gas_limit),
        observer=observer,
    )
