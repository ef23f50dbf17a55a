"""Plans the gossip of transactions: when to announce them, which ones to request, and when to serve them."""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from functools import cache
from typing import Protocol

from chain.transaction import Transaction
from node.consensus.link_quality import Link
from node.p2p import payloads
from node.p2p.kinds import FrameKind

# After a node has forwarded transactions, it batches the following ones for this long.
# Shortening this delay to 5 ms would cost 4 µs more CPU per transaction.
GOSSIP_AFTER_S = 0.02
# Delay before a gateway's transactions are announced. By then, most have reached every validator, and many are final.
ANNOUNCE_AFTER_S = 0.05
# Maximum number of hashes in one announcement of gateway transactions. Only a busy gateway has more to announce.
# Announcing its oldest transactions is enough for a peer to keep making blocks. Its newest transactions are usually on
# their way to that peer already.
ANNOUNCE_MAX = 32
OFFER_EVERY_MS = 500
# Maximum number of hashes in one offer. With 20 nodes and full mempools, each node receives 1.3 MB of offers a second.
OFFER_MAX = 1_024
_LEVELS = 8  # backoff steps: the interval between a transaction's offers doubles from 0.5 s up to 64 s
ASK_AGAIN_MS = 1_000  # the delay before a transaction is requested again; it doubles each time, up to 64 s
ASK_AGAIN_MS_MAX = 64_000
ASKED_MAX = 65_536  # how many requested hashes the node remembers, and how many for each peer that has asked
OFFERS_SHARE = 20  # offers take at most one part in so many of a low-bandwidth link
SERVE_EVERY_MS = 20  # how often to look whether a link has room for requested transactions


class MempoolView(Protocol):
    """The part of the mempool that gossip uses."""

    def __contains__(self, transaction_hash: object) -> bool: ...

    def should_announce(self, transaction_hash: bytes) -> bool:
        """Whether this transaction is in the mempool and should be announced to peers."""


class Gossip:
    """Queues new transactions until they are forwarded or announced to peers.

    A client's transaction is forwarded at once after a quiet spell. Those that follow are forwarded in batches, one
    every GOSSIP_AFTER_S.

    A gateway's transaction is not forwarded, because the gateway sends it to every validator itself. If it is still
    pending after ANNOUNCE_AFTER_S, only its hash is announced. This saves each validator from receiving the same bytes
    from all the others.

    All gateways share one queue of announcements, and each announcement has at most ANNOUNCE_MAX hashes. So one
    gateway's backlog can delay another gateway's announcements. `Offers` still announces those after half a second.

    Args:
        is_gateway: says whether an address belongs to a gateway.
        broadcast: sends a message to all peers.
        call_later: calls a function after a delay in seconds.
    """

    def __init__(
        self,
        mempool: MempoolView,
        is_gateway: Callable[[bytes], bool],
        broadcast: Callable[[FrameKind, bytes], object],
        call_later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._mempool = mempool
        self._is_gateway = is_gateway
        self._broadcast = broadcast
        self._call_later = call_later
        self._is_batching = False  # whether the timer for `_send` is running
        # Each of these queues has a running timer whenever it is not empty.
        self._to_send: list[Transaction] = []
        self._to_announce: deque[bytes] = deque()

    def put(self, transactions: Iterable[Transaction]) -> None:
        """Queue transactions that a client or a gateway has submitted to this node."""
        for transaction in transactions:
            if self._is_gateway(transaction.sender):
                if not self._to_announce:
                    self._call_later(ANNOUNCE_AFTER_S, self._announce)
                self._to_announce.append(transaction.hash)
            else:
                self._to_send.append(transaction)
        if self._to_send and not self._is_batching:
            self._send()

    def _send(self) -> None:
        """Forward the queued transactions, and begin the next batch. If there are none, a quiet spell begins."""
        pending = [transaction for transaction in self._to_send if self._mempool.should_announce(transaction.hash)]
        self._to_send = []
        self._is_batching = bool(pending)
        if self._is_batching:
            self._call_later(GOSSIP_AFTER_S, self._send)
        for kind, payload in payloads.pack_gossip(pending):
            self._broadcast(kind, payload)

    def _announce(self) -> None:
        hashes: list[bytes] = []
        while self._to_announce and len(hashes) < ANNOUNCE_MAX:
            if self._mempool.should_announce(digest := self._to_announce.popleft()):
                hashes.append(digest)
        if self._to_announce:
            self._call_later(ANNOUNCE_AFTER_S, self._announce)
        for kind, payload in payloads.announcement(hashes):
            self._broadcast(kind, payload)


class Offers:
    """Periodically announces the hashes of all pending transactions to peers.

    A transaction's first broadcast may be lost, or may reach the validators only through other peers. Repeated
    announcements ("offers") carry it over any number of hops. Most transactions are final before their first offer. The
    others are offered at growing intervals.
    """

    def __init__(self, mempool: MempoolView) -> None:
        self._mempool = mempool
        self._levels: list[list[bytes]] = [[] for _ in range(_LEVELS)]  # hashes, by how often they were offered
        self._ticks = 0
        self._due_ms = 0

    def put(self, transactions: Iterable[Transaction], *, now_ms: int) -> None:
        """Schedule offers for transactions that have entered the mempool. `now_ms` is a monotonic time."""
        if self.deadline_ms() is None:
            self._due_ms = now_ms + OFFER_EVERY_MS
        self._levels[0] += [transaction.hash for transaction in transactions]

    def restart(self) -> None:
        """Offer all transactions as if they were new, since a new peer may lack them."""
        self._levels = [[digest for level in self._levels for digest in level], *([] for _ in range(_LEVELS - 1))]

    def deadline_ms(self) -> int | None:
        """When `tick` is due."""
        return self._due_ms if any(self._levels) else None

    def tick(self, link: Link, *, now_ms: int) -> payloads.Messages:
        """Return the offers that are due now. The caller sends each message to all peers. `link` is the quorum's."""
        if now_ms < self._due_ms:
            return iter(())
        self._ticks += 1
        offered: list[bytes] = []
        for level in reversed(range(_LEVELS)):
            if self._ticks % (1 << level):
                continue
            hashes, self._levels[level] = self._levels[level], []
            for digest in hashes:
                if len(offered) < OFFER_MAX and self._mempool.should_announce(digest):
                    offered.append(digest)
                    self._levels[min(level + 1, _LEVELS - 1)].append(digest)
                elif digest in self._mempool:  # retry later: OFFER_MAX is reached, or an earlier nonce is missing
                    self._levels[0].append(digest)
        self._due_ms = now_ms + max(OFFER_EVERY_MS, OFFERS_SHARE * link.transfer_ms(32 * len(offered)))
        return payloads.announcement(offered)


class TransactionFetches:
    """Limits repeated requests for a transaction. Many peers may offer it, even after this node has refused it."""

    def __init__(self, link: Callable[[bytes], Link]) -> None:
        """`link` tells what is known of the link to a peer."""
        self._link = link
        # Maps a transaction's hash to the number of requests so far, and to the time and the peer of the last one.
        self._asked: OrderedDict[bytes, tuple[int, int, bytes]] = OrderedDict()

    def choose(self, hashes: Iterable[bytes], peer: bytes, *, now_ms: int) -> list[bytes]:
        """Select the `hashes` to request from `peer` now. Those that may still be on their way are skipped."""
        chosen = []
        link_to = cache(self._link)
        for digest in hashes:
            times, asked_ms, asked = self._asked.get(digest, (0, now_ms, peer))
            if not times or now_ms >= asked_ms + _fetch_timeout_ms(times, link_to(asked), link_to(peer)):
                self._asked[digest] = min(times + 1, _LEVELS - 1), now_ms, peer
                self._asked.move_to_end(digest)
                chosen.append(digest)
        while len(self._asked) > ASKED_MAX:
            self._asked.popitem(last=False)
        return chosen


def _fetch_timeout_ms(times: int, asked: Link, offering: Link) -> int:
    """How long to wait for the response to request number `times`. No trickle holds back a peer with a quick link."""
    is_arriving = asked.quiet_ms is not None and asked.quiet_ms < ASK_AGAIN_MS + asked.round_trip_ms
    if is_arriving and (offering is asked or offering.saturated_ms):
        return ASK_AGAIN_MS_MAX
    return (ASK_AGAIN_MS << times - 1) + offering.round_trip_ms


class TransactionResponses:
    """Serves requested transactions as fast as each link takes them. Those that become final meanwhile are not sent."""

    def __init__(
        self,
        find: Callable[[bytes], Transaction | None],
        link: Callable[[bytes], Link],
        send: Callable[[bytes, FrameKind, bytes], bool],
    ) -> None:
        """`find` looks a hash up in the mempool. `link` and `send` take a peer's address."""
        self._find = find
        self._link = link
        self._send = send
        self._wanted: dict[bytes, OrderedDict[bytes, None]] = {}  # by peer
        self._due_ms = 0

    def put(self, peer: bytes, hashes: Iterable[bytes], *, now_ms: int) -> None:
        """Take a peer's request, and begin to answer it."""
        wanted = self._wanted.setdefault(peer, OrderedDict())
        if len(wanted) < ASKED_MAX:
            wanted.update(dict.fromkeys(filter(self._find, hashes)))
        self.serve(now_ms=now_ms)

    def deadline_ms(self) -> int | None:
        """When `serve` is due."""
        return self._due_ms if self._wanted else None

    def serve(self, *, now_ms: int) -> None:
        """Send one batch to each peer that waits for some, and whose link has room."""
        self._due_ms = now_ms + SERVE_EVERY_MS
        for peer, wanted in list(self._wanted.items()):
            link = self._link(peer)
            batch = [] if link.has_backlog else self._take(wanted, link)
            if batch and not self._send(peer, FrameKind.TRANSACTIONS, payloads.pack_transactions(batch)):
                wanted.clear()  # the peer is gone
            if not wanted:
                del self._wanted[peer]

    def _take(self, wanted: OrderedDict[bytes, None], link: Link) -> list[bytes]:
        batch: list[bytes] = []
        room = min(link.portion_bytes // 4, payloads.BATCH_BYTES_MAX)  # each step of a round may wait behind a batch
        while wanted and len(batch) < payloads.TRANSACTIONS_MAX:
            if (transaction := self._find(next(iter(wanted)))) is not None:
                room -= len(transaction.raw)
                if batch and room < 0:
                    break
                batch.append(transaction.raw)
            wanted.popitem(last=False)
        return batch
