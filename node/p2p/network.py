"""The peer-to-peer network: listens, dials, keeps one session per member, and passes messages to the runtime."""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bootnode.endpoint import parse_endpoint
from bootnode.records import PeerRecord
from chain.domain import Domain
from chain.errors import PeerError
from chain.rules import NEWEST
from chain.signing import SigningKey
from node.consensus.link_quality import Link
from node.p2p.connection import PeerConnection
from node.p2p.dialer import Dialer
from node.p2p.discovery import Discovery
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerEvent, PeerInfo
from node.p2p.identity import PeerIdentity
from node.p2p.kinds import BLOCK_BYTES_MAX_DEFAULT, FrameKind, payload_bytes_max
from node.p2p.listener import PeerListener
from node.p2p.policy import NetworkPolicy
from node.p2p.session import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello, message_frame
from node.p2p.switch import SwitchedConnection
from node.p2p.tls import Credentials, make_credentials
from serving.experiments.switch import Switch
from serving.network.endpoint import Endpoint, is_wildcard
from serving.process.tasks import call_later, cancel_and_wait, spawn, wait_at_most

STOP_S_MAX = 2.0
STOPPING = "we are stopping"
DUPLICATE = "these two nodes already have another connection"
TWIN = "another process with the same key is already connected and responsive"
TWIN_S = 60  # how long a twin (a second process with the same key) is reported after it was last seen
_log = logging.getLogger(__name__)


class NotAdmitted(PeerError):
    """The peer is authenticated but refused, for example because it is not a member or has too many connections."""


class PeerNetwork:
    """Mutually authenticated sessions with the members of one network. Use it from one event loop only.

    Args:
        bind: the host and port to listen on. Port 0 lets the system choose.
        advertise: the `host:port` that peers are told to dial. If empty, the bound address is used.
        is_member: returns whether an address may connect now.
        is_validator: returns whether a member is a validator. The send queues of all others share one limit.
        on_event: must return quickly. It is called in the event loop, never from within a call to this object.
        head_height: returns the height to report in our hello message.
        bootnodes: http(s) URLs.
        peers_file: stores the known peers across restarts.
        faults_file: lists the partitions and delays to play (`serving.experiments.link_faults`). None outside of
            development.
    """

    def __init__(
        self,
        *,
        key: SigningKey,
        domain: Domain,
        bind: tuple[str, int],
        advertise: str,
        name: str,
        is_member: Callable[[bytes], bool],
        on_event: Callable[[PeerEvent], None],
        head_height: Callable[[], int],
        is_validator: Callable[[bytes], bool] = lambda _address: False,
        block_bytes_max: int = BLOCK_BYTES_MAX_DEFAULT,
        bootnodes: Sequence[str] = (),
        peers_file: Path | None = None,
        faults_file: Path | None = None,
        rpc_url: str = "",
        policy: NetworkPolicy | None = None,
    ) -> None:
        self.domain = domain
        self.policy = policy or NetworkPolicy()
        self.caps = payload_bytes_max(block_bytes_max)
        self._key = key
        self._bind = bind
        self._advertise = parse_endpoint(advertise) if advertise else None
        if self._advertise is None and is_wildcard(bind[0]):
            raise ValueError(f"p2p.advertise is needed: peers cannot dial the wildcard address {bind[0]!r}")
        self._name = name
        self._is_member = is_member
        self._is_validator = is_validator
        self._last_consensus: tuple[bytes | None, bytes] = (None, b"")  # a payload, and its frame
        self._on_event = on_event
        self._head_height = head_height
        self._session_key = Ed25519PrivateKey.generate()  # lives as long as the process
        self._credentials: Credentials | None = None
        self._connections: set[PeerConnection] = set()  # each has finished the TLS handshake and has an open socket
        self._all_released = asyncio.Event()
        self._peers: dict[bytes, PeerConnection] = {}  # the open sessions
        # For each address, the monotonic time (s) at which a second process with the same key was last refused.
        self._twins: dict[bytes, float] = {}
        # Events not yet emitted. They go out in the next pass of the event loop, or before the next Connected event.
        self._pending_disconnects: list[Disconnected] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._running = False
        self._switch = None if faults_file is None else Switch(faults_file, key.address)
        self._listener = PeerListener(bind, self.policy, self._current_credentials, self._new_connection)
        self._dialer = Dialer(
            domain,
            self.policy,
            credentials=self._current_credentials,
            connect=self._new_connection,
            is_wanted=lambda peer: peer != key.address and is_member(peer),
            peers_file=peers_file,
        )
        self._discovery = Discovery(
            key, domain, self.policy, name=name, rpc_url=rpc_url, bootnodes=bootnodes, learn=self._on_peer_record
        )

    async def start(self) -> None:
        """Bind and begin to dial. Raises OSError when the address cannot be bound."""
        await self._listener.start()
        self._running = True
        self._dialer.start()
        self._tasks = [spawn(self._discovery.run(self.endpoint)), spawn(self._tick_forever(), forever=True)]
        _log.info("listening for peers on %s:%d, advertised as %s", self._bind[0], self._listener.port, self.endpoint)

    async def stop(self) -> None:
        """End all sessions and tasks. No more events are emitted after this call."""
        self._running = False
        await cancel_and_wait(*self._tasks)
        await self._listener.stop()
        for connection in list(self._connections):
            connection.end(STOPPING)
        await self._dialer.stop()
        if self._connections:  # their sockets close asynchronously: wait until `released` has removed them all
            self._all_released.clear()
            await wait_at_most(STOP_S_MAX, self._all_released.wait())

    @property
    def endpoint(self) -> str:
        """The `host:port` that peers are told to dial; known after `start`."""
        return str(self._advertise or Endpoint(self._bind[0], self._listener.port))

    # Methods that the runtime calls

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        """Queue one message. Returns False if the peer is not connected or its queue is full; see `send_frame`."""
        connection = self._peers.get(peer)
        if connection is None or not connection.send_frame(self._frame(kind, payload), kind):
            return False
        if kind in (FrameKind.BLOCKS, FrameKind.GET_TRANSACTIONS) and not self._is_validator(peer):
            self._limit_observers()
        return not connection.is_over()

    def _frame(self, kind: FrameKind, payload: bytes) -> bytes:
        """Encode a message. A proposal is sent to one peer after another, and they all share one copy of it."""
        if kind is not FrameKind.CONSENSUS:
            return message_frame(kind, payload, self.caps)
        if payload is not self._last_consensus[0]:
            self._last_consensus = (payload, message_frame(kind, payload, self.caps))
        return self._last_consensus[1]

    def _limit_observers(self) -> None:
        """Keep the blocks and requests that wait for all observers within what one validator may have.

        The observer with the longest queue is disconnected. To refuse the newest message instead would let one that
        never reads shut out the others. Validators do not count, so no observer can cost a validator its session.

        Among equal queues, the newest session loses. Otherwise observers that fetch the same large block on slow links
        would disconnect each other in turn, and no transfer would end.
        """
        queued = {
            connection: connection.fetches_bytes()
            for peer, connection in self._peers.items()
            if not self._is_validator(peer)
        }
        while sum(queued.values()) > self.policy.session.lane_bytes_max:
            longest = max(reversed(queued), key=queued.__getitem__)
            longest.end(f"the send queues of observers are full, and this is the longest ({queued.pop(longest)} bytes)")

    def broadcast(self, kind: FrameKind, payload: bytes) -> None:
        """Queue one message for every connected peer. It is encoded only once."""
        frame = message_frame(kind, payload, self.caps)
        for connection in list(self._peers.values()):
            connection.send_frame(frame, kind)

    def link(self, peer: bytes) -> Link:
        """The figures of the link to `peer`. Without a session, only whether the first attempt is still under way."""
        if (connection := self._peers.get(peer)) is not None:
            return connection.link()
        return Link(is_opening=self._dialer.is_first_attempt(peer, is_discovering=self._discovery.is_first_attempt))

    def peers(self) -> list[PeerInfo]:
        """The open sessions, ordered by address."""
        return [connection.info() for _, connection in sorted(self._peers.items())]

    def bootnodes(self) -> dict[str, bool]:
        """Whether each bootnode responds, by its URL."""
        return self._discovery.bootnodes()

    def rejected_by(self) -> set[bytes]:
        """The peers that can be reached, but close each connection once they know this node's address."""
        return self._dialer.rejected_by - self._peers.keys()

    def drop(self, peer: bytes, reason: str) -> None:
        """End the session with `peer`, if any. This causes a Disconnected event. The peer may reconnect later."""
        connection = self._peers.get(peer)
        if connection is not None:
            connection.end(reason)

    def members_changed(self) -> None:
        """Drop the peers that are no longer members, and dial the new members."""
        for peer, connection in list(self._peers.items()):
            if not self._is_member(peer):
                connection.end("is no longer a member")
        if self._running:
            self._dialer.tick()

    # Methods that connections call

    def hello(self) -> Hello:
        """Our hello, with the current head."""
        height = self._head_height()
        return Hello(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, height, self._name, self.endpoint, NEWEST)

    def admit(self, connection: PeerConnection, identity: PeerIdentity) -> None:
        """Raise NotAdmitted when this identity may not connect."""
        self._connections.add(connection)
        if not self._running:
            raise NotAdmitted(STOPPING)
        if identity.address == self._key.address:
            raise NotAdmitted("the peer has our own key")
        if not self._is_member(identity.address):
            raise NotAdmitted(f"0x{identity.address.hex()} is not a member")
        waiting = sum(other.awaits_hello_from(identity.address) for other in self._connections)
        if waiting > self.policy.unopened_per_peer_max:
            raise NotAdmitted(f"0x{identity.address.hex()} has {waiting} connections without a hello")

    def opened(self, connection: PeerConnection) -> None:
        """Handle a peer's hello. If the peer already has a session, keep only one of the two."""
        info = connection.info()
        peer = info.address
        existing = self._peers.get(peer)
        if existing is not None:
            if not self._is_preferred(connection, existing):
                is_twin = connection.identity != existing.identity
                if is_twin:
                    self._twins[peer] = time.monotonic()
                connection.end(TWIN if is_twin else DUPLICATE)
                return
            existing.end("replaced by another connection between these two nodes")
        self._peers[peer] = connection
        self._dialer.opened(peer, info.endpoint)
        self._emit_disconnects()
        _log.info("connected to %s 0x%s, %s, head %d", info.name, peer.hex(), info.direction, info.head_height)
        self._emit(Connected(peer, info))

    def _is_preferred(self, new: PeerConnection, existing: PeerConnection) -> bool:
        """Whether a new connection to a peer replaces the existing one. Both sides come to the same answer.

        If two processes use the same key, the first one stays connected as long as it responds. If both were connected,
        both would sign, and the chain could fork.
        """
        assert new.identity is not None
        assert existing.identity is not None
        if new.identity.process != existing.identity.process:
            return existing.is_silent()  # true if the peer was restarted and its old connection is dead
        if (new.dialled is None) == (existing.dialled is None):
            return True  # the same side dialled again, so it has abandoned the old connection
        dialler_is_lower = self._key.address < new.identity.address
        return (new.dialled is not None) == dialler_is_lower

    def twins(self) -> list[bytes]:
        """The addresses of keys that a second process has used in the last TWIN_S seconds. May include our own."""
        since_s = time.monotonic() - TWIN_S
        self._twins = {address: seen_s for address, seen_s in self._twins.items() if seen_s > since_s}
        return sorted(self._twins)

    def received(self, event: FrameReceived) -> None:
        """Pass a message to the runtime."""
        self._emit(event)

    def ended(self, connection: PeerConnection, reason: str) -> None:
        """Forget a connection. If it was the peer's active session, emit a Disconnected event."""
        peer = connection.identity.address if connection.identity else connection.dialled
        if peer is None or self._peers.get(peer) is not connection:
            if connection.dialled is None and reason not in (STOPPING, DUPLICATE):
                self._listener.refused(reason)
            else:
                _log.debug("a connection ended unused: %s", reason)
            return
        del self._peers[peer]
        if not self._running:
            return
        self._dialer.closed(peer)
        self._discovery.wake()
        _log.info("disconnected from 0x%s: %s", peer.hex(), reason)
        self._pending_disconnects.append(Disconnected(peer, reason))
        call_later(0, self._emit_disconnects)

    def released(self, connection: PeerConnection) -> None:
        """Stop tracking a connection whose socket has closed."""
        self._connections.discard(connection)
        if not self._connections:
            self._all_released.set()

    def _emit(self, event: PeerEvent) -> None:
        if self._running:
            self._on_event(event)

    def _emit_disconnects(self) -> None:
        gone, self._pending_disconnects = self._pending_disconnects, []
        for event in gone:
            self._emit(event)

    # Internal methods

    def _new_connection(self, dialled: bytes | None = None) -> PeerConnection:
        if self._switch is None:
            return PeerConnection(self, dialled=dialled)
        return SwitchedConnection(self, self._switch, dialled=dialled)

    async def _tick_forever(self) -> None:
        while True:
            self.members_changed()
            for connection in list(self._connections):
                connection.tick()
            await asyncio.sleep(self.policy.tick_ms / 1000)

    def _on_peer_record(self, record: PeerRecord) -> None:
        if record.address == self._key.address:
            self._twins[record.address] = time.monotonic()
            return
        self._dialer.learn_record(record)
        if self._running:
            self._dialer.tick()

    def _current_credentials(self) -> Credentials:
        """Return the TLS contexts for new connections. Renews our certificate after half of its lifetime."""
        now_s = int(time.time())
        if self._credentials is None or not self._credentials.are_current(now_s):
            self._credentials = make_credentials(self._key, self._session_key, self.domain, now_s=now_s)
        return self._credentials
