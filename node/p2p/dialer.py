"""Keeps dialling the members that are not connected, and remembers on disk where they were found."""

import asyncio
import logging
import random
from collections.abc import Callable
from pathlib import Path

import orjson

from bootnode.endpoint import parse_endpoint
from bootnode.records import PeerRecord
from chain.domain import Domain
from chain.errors import describe
from node.p2p.addressbook import AddressBook, InvalidAddressBook
from node.p2p.connection import PeerConnection, monotonic_ms
from node.p2p.dialplan import DialPlan
from node.p2p.policy import NetworkPolicy
from node.p2p.tls import Credentials
from serving.disk.files import SHARED, make_folder, write_atomically
from serving.process.tasks import BackgroundTasks, in_thread, spawn
from serving.text.bounded_json import BadDocument, parse_json

FILE_BYTES_MAX = 8 << 20  # size limit of the peers file
_log = logging.getLogger(__name__)


class Dialer:
    """The outgoing half of the network: an address book, a plan of when to dial, and the attempts under way."""

    def __init__(
        self,
        domain: Domain,
        policy: NetworkPolicy,
        *,
        credentials: Callable[[], Credentials],
        connect: Callable[[bytes], PeerConnection],
        is_wanted: Callable[[bytes], bool],
        peers_file: Path | None,
    ) -> None:
        """`connect` creates the asyncio protocol for a connection to a peer.

        `is_wanted` returns whether a peer should be dialled. Both take the peer's address.
        """
        self._policy = policy
        self._credentials = credentials
        self._connect = connect
        self._is_wanted = is_wanted
        self._peers_file = peers_file
        self._book = AddressBook(domain)
        self._book_is_dirty = False
        self._saving: asyncio.Task[None] | None = None
        self._plan = DialPlan(policy.dial)
        self._attempts = BackgroundTasks()
        self.rejected_by: set[bytes] = set()  # the peers that answered the last attempt, but did not admit this node

    def start(self) -> None:
        """Load the peers that an earlier process saved."""
        if self._peers_file is not None:
            _load_peers(self._peers_file, self._book)

    async def stop(self) -> None:
        """End the attempts under way, and save the address book if it has changed."""
        await self._attempts.stop()
        if self._saving is not None:
            await self._saving
        if self._book_is_dirty:
            await self._save()

    def learn_record(self, record: PeerRecord) -> None:
        """Add a verified peer record to the address book, unless `is_wanted` rejects that peer."""
        if self._is_wanted(record.address) and self._book.learn_record(record):
            self._book_is_dirty = True
            self._plan.reset_backoff(record.address, now_ms=monotonic_ms())

    def opened(self, peer: bytes, endpoint: str) -> None:
        """Record an open session, whichever side dialled. The peer says that it can be dialled at `endpoint`."""
        self.rejected_by.discard(peer)
        self._plan.opened(peer, now_ms=monotonic_ms())
        if self._book.learn_endpoint(peer, endpoint):
            self._book_is_dirty = True

    def closed(self, peer: bytes) -> None:
        """Record that the session with a peer has ended, so that the peer can be dialled again."""
        self._plan.closed(peer, now_ms=monotonic_ms(), jitter=random.random())  # nosec B311 # only jitter

    def is_first_attempt(self, peer: bytes, *, is_discovering: bool) -> bool:
        """Whether the first attempt to reach the peer may still succeed: see `DialPlan.is_first_attempt`."""
        return self._plan.is_first_attempt(peer, is_discovering=is_discovering)

    def tick(self) -> None:
        """Begin the attempts that are due, and save a changed address book. Call this a few times a second."""
        now_ms = monotonic_ms()
        self._plan.want({peer for peer in self._book.addresses() if self._is_wanted(peer)}, now_ms=now_ms)
        for peer, attempt in self._plan.take_due(now_ms=now_ms):
            endpoints = self._book.endpoints(peer)
            self._attempts.spawn(self._dial(peer, endpoints[attempt % len(endpoints)]))
        if self._book_is_dirty and (self._saving is None or self._saving.done()):
            self._saving = spawn(self._save())

    async def _dial(self, peer: bytes, text: str) -> None:
        endpoint = parse_endpoint(text)
        connection = self._connect(peer)
        try:
            async with asyncio.timeout(2 * self._policy.handshake_ms_max / 1000):
                await asyncio.get_running_loop().create_connection(
                    lambda: connection,
                    endpoint.host,
                    endpoint.port,
                    ssl=self._credentials().client,
                    server_hostname="",
                )
            is_open = await connection.open_result
        except (OSError, ValueError) as error:  # ValueError: a host name that cannot be encoded
            _log.debug("cannot reach 0x%s at %s: %s", peer.hex(), text, describe(error))
            is_open = False
        if connection.was_rejected:
            self.rejected_by.add(peer)
        else:
            self.rejected_by.discard(peer)
        if is_open:
            self._plan.succeeded(peer)
        else:
            self._plan.failed(peer, now_ms=monotonic_ms(), jitter=random.random())  # nosec B311 # only jitter

    async def _save(self) -> None:
        self._book_is_dirty = False
        if self._peers_file is None:
            return
        try:
            await in_thread(save_peers, self._peers_file, self._book.document())
        except OSError as error:
            _log.warning("cannot write %s: %s", self._peers_file, error)


def _load_peers(path: Path, book: AddressBook) -> None:
    """Load the peers file into `book`. A missing or damaged file is not an error, since it holds only hints."""
    try:
        if path.stat().st_size > FILE_BYTES_MAX:
            raise InvalidAddressBook(f"larger than {FILE_BYTES_MAX} bytes")
        book.load(parse_json(path.read_bytes(), FILE_BYTES_MAX))
    except FileNotFoundError:
        return
    except (OSError, BadDocument, InvalidAddressBook) as error:
        _log.warning("%s cannot be used, so peers will be discovered again: %s", path, error)


def save_peers(path: Path, document: dict[str, object]) -> None:
    """Atomically replace the peers file with `document`, and sync it to disk. Raises OSError."""
    make_folder(path.parent, mode=SHARED)
    write_atomically(path, orjson.dumps(document, option=orjson.OPT_INDENT_2))
