"""Networks of peers that record their events, and peers that tests control byte by byte."""

import asyncio
import socket
import ssl
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chain.domain import Domain
from chain.signing import SigningKey
from node.p2p.addressbook import AddressBook
from node.p2p.dialer import save_peers
from node.p2p.dialplan import DialPolicy
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerEvent
from node.p2p.framing import encode_frame
from node.p2p.kinds import FrameKind
from node.p2p.network import PeerNetwork
from node.p2p.policy import NetworkPolicy
from node.p2p.session import Hello, SessionLimits, encode_hello
from node.p2p.tls import make_context, make_credentials

DOMAIN = Domain(7770, bytes(range(32)))
DEADLINE_S = 30.0
NEVER_MS = 600_000  # longer than any test may take
# Pings and retries come quickly, but nothing times out, however busy the machine is. For timeouts, see SessionClock.
QUICK = NetworkPolicy(
    session=SessionLimits(hello_ms_max=NEVER_MS, ping_after_ms=100, idle_timeout_ms=NEVER_MS, frame_ms_max=NEVER_MS),
    dial=DialPolicy(first_ms=20, cap_ms=200, steady_ms=500),
    tick_ms=20,
    handshake_ms_max=NEVER_MS,
    announce_first_ms=20,
    announce_cap_ms=200,
)
WITH_TIMEOUTS = replace(QUICK, session=SessionLimits())  # the limits that users have


def key_of(number: int) -> SigningKey:
    return SigningKey(number.to_bytes(32, "big"))


async def until(condition: Callable[[], object], *, within_s: float = DEADLINE_S) -> None:
    """Wait for a condition. Raises AssertionError if it does not come true in time."""
    deadline = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < deadline, "the condition did not come true in time"
        await asyncio.sleep(0.005)


@dataclass
class Node:
    """A node's peer-to-peer layer, and all events that this layer has reported."""

    key: SigningKey
    network: PeerNetwork
    events: list[PeerEvent] = field(default_factory=list)

    @property
    def address(self) -> bytes:
        return self.key.address

    @property
    def port(self) -> int:
        return int(self.network.endpoint.rpartition(":")[2])

    def connected_to(self) -> set[bytes]:
        return {peer.address for peer in self.network.peers()}

    def received(self) -> list[tuple[FrameKind, bytes]]:
        return [(event.kind, event.payload) for event in self.events if isinstance(event, FrameReceived)]

    def lost(self) -> list[str]:
        return [event.reason for event in self.events if isinstance(event, Disconnected)]

    def sessions_opened(self) -> int:
        return sum(isinstance(event, Connected) for event in self.events)


class PeerGroup:
    """Starts and stops the peer-to-peer layers of several nodes, which accept each other as members."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.faults_file: Path | None = None
        self.members: set[bytes] = {key_of(number).address for number in range(1, 8)}
        self.validators: set[bytes] = set()
        self.nodes: list[Node] = []

    async def start(
        self,
        number: int,
        *,
        port: int = 0,
        domain: Domain = DOMAIN,
        policy: NetworkPolicy = QUICK,
        knows: Iterable[tuple[bytes, str]] = (),
        bootnodes: Iterable[str] = (),
        remembers: bool = True,
        on_event: Callable[[PeerEvent], None] | None = None,
    ) -> Node:
        """Start a node with key `number`. `knows` lists the peers that it remembers from an earlier run."""
        key = key_of(number)
        events: list[PeerEvent] = []
        peers_file = self.folder / f"peers-{number}.json" if remembers else None
        if knows and peers_file is not None:
            book = AddressBook(domain)
            for address, endpoint in knows:
                book.learn_endpoint(address, endpoint)
            save_peers(peers_file, book.document())

        def record(event: PeerEvent) -> None:
            events.append(event)
            if on_event is not None:
                on_event(event)

        network = PeerNetwork(
            key=key,
            domain=domain,
            bind=("127.0.0.1", port),
            advertise="",
            name=f"validator-{number}",
            is_member=lambda address: address in self.members,
            is_validator=lambda address: address in self.validators,
            on_event=record,
            head_height=lambda: number * 100,
            bootnodes=tuple(bootnodes),
            peers_file=peers_file,
            faults_file=self.faults_file,
            policy=policy,
        )
        await network.start()
        node = Node(key, network, events)
        self.nodes.append(node)
        return node

    async def stop(self, node: Node) -> None:
        self.nodes.remove(node)
        await node.network.stop()


class SessionClock:
    """The clock of a group's sessions. It stands still unless the test advances it. Dialling stays on real time."""

    def __init__(self, group: PeerGroup) -> None:
        self._group = group
        self.now_ms = 0

    def advance(self, duration_ms: int) -> None:
        """Let time pass tick by tick, since a session takes a leap for a pause of its process. Nothing is read."""
        for _ in range(duration_ms // QUICK.tick_ms):
            self.now_ms += QUICK.tick_ms
            for node in self._group.nodes:
                for connection in list(node.network._connections):
                    connection.tick()


def client_context(number: int, domain: Domain = DOMAIN) -> ssl.SSLContext:
    """A TLS client context that presents a valid certificate for key `number` and accepts any server."""
    credentials = make_credentials(key_of(number), Ed25519PrivateKey.generate(), domain, now_s=int(time.time()))
    credentials.client.verify_mode = ssl.CERT_NONE  # accept any server, so that only the server can refuse
    return credentials.client


def leaf_context(leaf: bytes, session_key: Ed25519PrivateKey) -> ssl.SSLContext:
    """A TLS context with a certificate made by a test."""
    context = make_context(leaf, session_key, DOMAIN, server_side=False)
    context.verify_mode = ssl.CERT_NONE
    return context


def hello_frame(version_min: int = 1, version_max: int = 1) -> bytes:
    return encode_frame(FrameKind.HELLO, encode_hello(Hello(version_min, version_max, 5, "by hand", "", 1)))


class HandMadePeer:
    """A peer with a blocking socket, for use in threads; it sends and reads exactly what a test wants."""

    def __init__(self, port: int, context: ssl.SSLContext | None) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S)
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._in, self._out) if context else None

    def begin(self, data: bytes) -> None:
        """Do the TLS handshake, and send `data` in the same write as the last handshake message."""
        if self._tls is None:
            self._socket.sendall(data)
            return
        while True:
            try:
                self._tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                self._socket.sendall(self._out.read())
                self._take()
        self.send(data)

    def send(self, data: bytes) -> None:
        if self._tls is not None:
            self._tls.write(data)
            data = self._out.read()
        self._socket.sendall(data)

    def read_to_end(self) -> bytes:
        """Read until the server ends the connection, whether cleanly or with an error."""
        said = b""
        try:
            while True:
                said += self.read()
        except (EOFError, ssl.SSLError, ConnectionError):
            return said

    def read(self) -> bytes:
        """Read the next bytes. Raises EOFError, ConnectionError or ssl.SSLError once the connection has ended."""
        if self._tls is None:
            data = self._socket.recv(65_536)
            if not data:
                raise EOFError
            return data
        while True:
            try:
                data = self._tls.read(65_536)
                if not data:
                    raise EOFError
                return data
            except ssl.SSLWantReadError:
                self._take()

    def _take(self) -> None:
        data = self._socket.recv(65_536)
        if not data:
            raise EOFError
        self._in.write(data)

    def close(self) -> None:
        self._socket.close()
