"""Plans how to catch up: fetches ranges of final blocks from several peers at once, and verifies each before use."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from chain import signing
from chain.block import Block
from chain.domain import Domain
from chain.finality import Certificate, InvalidCertificate, Recover, tolerance, verify_certificate
from node.consensus.events import Head, HeadAdvanced, PeerGone, PeerStatus, Tick
from node.consensus.link_quality import Link


@dataclass(frozen=True, slots=True)
class SyncPolicy:
    """Limits and timeouts. The timeouts are measured with a monotonic clock."""

    range_blocks_max: int = 64  # maximum number of blocks requested from one peer at a time
    window_blocks_max: int = 512  # maximum number of blocks beyond the head that are buffered or requested
    window_bytes_max: int = 64 * 2**20  # once this many bytes are buffered, only the next block is requested
    # Far behind, blocks are applied only once so many, or so many bytes, have arrived: each batch costs a disk sync.
    batch_blocks_min: int = 128
    batch_bytes_min: int = 2 * 2**20
    # Time limit for a response, beyond two round trips. It counts from when the link last carried a large frame.
    deadline_ms: int = 5_000
    # Time limit for a response on a link that is always busy: the request may have been lost.
    busy_ms_max: int = 600_000
    # After waiting this long for the first missing block, ask a second peer: no later block can be applied without it.
    # If the second peer's last response was slow, the wait is twice as long as that took.
    retry_after_ms: int = 500
    # Delay before fetching when this node is only slightly behind, since consensus may still deliver the block.
    grace_ms: int = 200
    grace_blocks: int = 1  # if more blocks than this are missing, fetch at once
    strikes_max: int = 3  # a peer is dropped after this many late or empty responses in a row
    faults_max: int = 3  # a peer with more bad, late or empty responses than this is asked only as a last resort
    peers_max: int = 256


@dataclass(frozen=True, slots=True)
class Fetched:
    """Blocks from a peer. The peer either answered a `Fetch`, or noticed that this node is behind."""

    peer: bytes
    items: Sequence[tuple[Block, Certificate]]


@dataclass(frozen=True, slots=True)
class FetchFailed:
    """A peer's response was unusable, or its block failed in execution: all blocks from this peer are dropped."""

    peer: bytes
    reason: str


SyncEvent: TypeAlias = PeerStatus | PeerGone | Fetched | FetchFailed | HeadAdvanced | Tick


@dataclass(frozen=True, slots=True)
class Fetch:
    """Ask `peer` for `count` blocks and their certificates, starting at `from_height`.

    The peer may send fewer blocks, but must send at least one.
    """

    peer: bytes
    from_height: int
    count: int


@dataclass(frozen=True, slots=True)
class Drop:
    """Disconnect this peer."""

    peer: bytes
    reason: str


@dataclass(frozen=True, slots=True)
class SyncReady:
    """The requests to send and the peers to disconnect."""

    fetch: tuple[Fetch, ...] = ()
    drop: tuple[Drop, ...] = ()


@dataclass(slots=True)
class _Peer:
    height: int  # the peer is believed to hold all final blocks up to this height
    asked: Fetch | None = None
    asked_ms: int = 0
    due_ms: int = 0  # when to look whether the response is late
    took_ms: int = 0  # the time that its last response took
    strikes: int = 0


class Syncer:
    """Plans fetches, keeps the blocks that arrive, and returns them in the order in which they must be applied.

    After each `step`, and while `has_batch` is true, call `next_to_apply` with each new head until it returns None.
    Report the last stored block with `HeadAdvanced`. If a block fails to execute, report `FetchFailed`.
    """

    def __init__(
        self,
        *,
        domain: Domain,
        policy: SyncPolicy,
        head: Head,
        recover: Recover = signing.recover,
        link: Callable[[bytes], Link] = lambda _peer: Link(),
    ) -> None:
        """`link` tells what is known of the link to a peer."""
        self._domain = domain
        self._policy = policy
        self._recover = recover
        self._link = link
        self._validators = head.validators
        self._head_height = head.header.number
        self._peers: dict[bytes, _Peer] = {}
        self._held: dict[int, tuple[bytes, Block, Certificate]] = {}
        self._held_bytes = 0
        self._behind_ms: int | None = None  # when this node learned that a peer has the next block
        self._grace_until_ms: int | None = None  # when to fetch the next block if consensus has not delivered it
        self._retry_at_ms: int | None = None  # when to ask another peer for the next block
        self._faults: dict[bytes, int] = {}  # bad, late or empty responses per peer; survives a disconnect
        self._misfits: set[bytes] = set()  # peers that have sent a block with another parent; survives a disconnect
        self._drops: list[Drop] = []

    @property
    def highest(self) -> int:
        """The highest final height known, from our own head or from any peer's report."""
        return max([self._head_height, *(peer.height for peer in self._peers.values())])

    def credible_height(self, validators: Sequence[bytes]) -> int:
        """The greatest height that f + 1 of `validators` claim to have reached, so at least one claim is honest."""
        claims = sorted(
            (self._peers[validator].height for validator in validators if validator in self._peers), reverse=True
        )
        rank = tolerance(len(validators))
        return max(self._head_height, claims[rank] if rank < len(claims) else 0)

    def step(self, event: SyncEvent, *, now_ms: int) -> SyncReady:
        """Process one event. Returns which blocks to fetch from which peers, and which peers to drop."""
        match event:
            case PeerStatus(peer, height):
                self._note_peer_height(peer, height)
            case PeerGone(peer):
                self._peers.pop(peer, None)
            case Fetched(peer, items):
                self._receive_blocks(peer, items, now_ms)
            case FetchFailed(peer, reason):
                self._expel(peer, reason)
            case HeadAdvanced(head):
                self._validators = head.validators
                self._advance(head.header.number, head.header.hash)
            case Tick():
                pass
        self._expire(now_ms)
        fetches = tuple(self._plan(now_ms))
        drops = tuple(self._drops)
        self._drops = []
        return SyncReady(fetches, drops)

    def has_batch(self, validators: Sequence[bytes]) -> bool:
        """Whether to apply blocks now. Not if only a few have arrived, and the rest of a batch is on its way.

        `validators` are the head's: a single peer that claims more blocks than exist must not hold the others back.
        """
        missing = self._first_missing()
        heights = range(self._head_height + 1, missing)
        policy = self._policy
        if not heights:
            return False
        return (
            len(heights) >= policy.batch_blocks_min
            or self.credible_height(validators) < self._head_height + policy.batch_blocks_min
            or not any(_covers(known.asked, missing) for known in self._peers.values())
            or sum(self._held[height][1].bytes_count for height in heights) >= policy.batch_bytes_min
        )

    def next_to_apply(self, head: Head) -> tuple[bytes, Block, Certificate] | None:
        """Return (sending peer, block, certificate) for the block after `head`, or None if it has not arrived.

        The certificate is verified against the validators of that height. If the block is bad, the peer is dropped,
        all blocks from that peer are discarded, and the result is None. A block with another parent may be evidence of
        a fork, so its peer stays connected: see `node.runtime.fork_detection`.
        """
        height = head.header.number + 1
        held = self._held.get(height)
        if held is None:
            return None
        peer, block, certificate = held
        if block.header.parent_hash != head.header.hash:
            self._discard(peer)
            if len(self._misfits) < self._policy.peers_max:
                self._misfits.add(peer)
            return None
        try:
            verify_certificate(certificate, block.header, head.validators, self._domain, self._recover)
        except InvalidCertificate as error:
            self._expel(peer, f"served a bad block: {error}")
            return None
        return held

    def deadline_ms(self) -> int | None:
        """When to call `step(Tick())`, if no other event comes first."""
        if self._drops:
            return 0  # at once: `next_to_apply` found a bad block, so its peer must be dropped and another one asked
        deadlines = [peer.due_ms for peer in self._peers.values() if peer.asked]
        deadlines.extend(at for at in (self._grace_until_ms, self._retry_at_ms) if at is not None)
        return min(deadlines, default=None)

    def _note_peer_height(self, peer: bytes, height: int) -> None:
        known = self._peers.get(peer)
        if known is not None:
            known.height = height
        elif len(self._peers) < self._policy.peers_max:
            self._peers[peer] = _Peer(height)

    def _receive_blocks(self, peer: bytes, items: Sequence[tuple[Block, Certificate]], now_ms: int) -> None:
        known = self._peers.get(peer)
        asked = known.asked if known else None
        solicited = known is not None and asked is not None and (not items or items[0][0].number == asked.from_height)
        if known is not None and asked is not None and solicited:
            known.asked = None
            if not items:
                known.height = min(known.height, asked.from_height - 1)  # the peer lacks the blocks that it reported
                self._strike(peer, known, "has none of the blocks that it reported")
                return
            known.strikes = 0
            known.took_ms = now_ms - known.asked_ms
        elif peer in self._misfits:
            return  # else it could fill the window again and again, and true blocks would find no room
        first = items[0][0].number if items else 0
        room = asked.count if asked and solicited else self._policy.range_blocks_max
        for offset, (block, certificate) in enumerate(items):
            if offset >= room or block.number != first + offset or certificate.height != block.number:
                sent = f"sent block {block.number} with a certificate for height {certificate.height}"
                self._expel(peer, f"{sent}, expected {first + offset} (limit: {room} per answer)")
                return
            self._hold(peer, block, certificate)

    def _hold(self, peer: bytes, block: Block, certificate: Certificate) -> None:
        beyond = block.number - self._head_height
        if not 1 <= beyond <= self._policy.window_blocks_max or block.number in self._held:
            return
        if beyond > 1 and self._held_bytes >= self._policy.window_bytes_max:
            return
        self._held[block.number] = (peer, block, certificate)
        self._held_bytes += block.bytes_count

    def _release(self, height: int) -> None:
        held = self._held.pop(height, None)
        if held is not None:
            self._held_bytes -= held[1].bytes_count

    def _count_fault(self, peer: bytes) -> None:
        if peer in self._faults or len(self._faults) < self._policy.peers_max:
            self._faults[peer] = self._faults.get(peer, 0) + 1

    def _expel(self, peer: bytes, reason: str) -> None:
        self._discard(peer)
        self._drops.append(Drop(peer, reason))

    def _discard(self, peer: bytes) -> None:
        self._peers.pop(peer, None)
        self._count_fault(peer)
        for height in [height for height, held in self._held.items() if held[0] == peer]:
            self._release(height)

    def _strike(self, peer: bytes, known: _Peer, reason: str) -> None:
        known.strikes += 1
        self._count_fault(peer)
        if known.strikes >= self._policy.strikes_max:
            self._expel(peer, f"{reason}, {known.strikes} times in a row")

    def _advance(self, height: int, head_hash: bytes) -> None:
        if height <= self._head_height:
            return
        self._head_height = height
        self._behind_ms = None
        were_applied = height in self._held and self._held[height][1].hash == head_hash
        for held_height in [held_height for held_height in self._held if held_height <= height]:
            peer = self._held[held_height][0]
            if were_applied and (faults := self._faults.pop(peer, 0)) > 1:
                self._faults[peer] = faults - 1  # each good block cancels one fault
            self._release(held_height)

    def _expire(self, now_ms: int) -> None:
        for peer, known in list(self._peers.items()):
            if known.asked is None or now_ms < known.due_ms:
                continue
            link = self._link(peer)
            waited_ms = now_ms - known.asked_ms
            silent_ms = waited_ms if link.quiet_ms is None else min(waited_ms, link.quiet_ms)
            known.due_ms = now_ms - silent_ms + self._policy.deadline_ms + 2 * link.round_trip_ms
            if now_ms >= known.due_ms or waited_ms >= self._policy.busy_ms_max:
                known.asked = None
                self._strike(peer, known, f"did not answer within {waited_ms} ms")

    def _plan(self, now_ms: int) -> list[Fetch]:
        highest = self.highest
        self._grace_until_ms = self._retry_at_ms = None
        if highest <= self._head_height:
            self._behind_ms = None
            return []
        if self._behind_ms is None:
            self._behind_ms = now_ms
        grace_until_ms = self._behind_ms + self._policy.grace_ms
        if now_ms < grace_until_ms and highest - self._head_height <= self._policy.grace_blocks:
            self._grace_until_ms = grace_until_ms
            return []
        fetches: list[Fetch] = []
        # Peers with the fewest faults come first, then the quickest. The address breaks ties, for simulations.
        for peer in sorted(
            self._peers, key=lambda peer: (self._faults.get(peer, 0), self._fetch_timeout_ms(peer), peer)
        ):
            known = self._peers[peer]
            if known.asked is None and not self._should_skip(peer):
                fetch = self._next_range(peer, known.height, now_ms)
                if fetch is not None:
                    known.asked = fetch
                    known.asked_ms = now_ms
                    known.due_ms = now_ms + self._policy.deadline_ms
                    fetches.append(fetch)
        retries_ms = (self._next_block_retry_ms(peer, now_ms) for peer, known in self._peers.items() if not known.asked)
        self._retry_at_ms = min((at_ms for at_ms in retries_ms if at_ms is not None), default=None)
        return fetches

    def _should_skip(self, peer: bytes) -> bool:
        """Whether to skip this peer: it has too many faults, and a more reliable peer has the next block."""
        if self._faults.get(peer, 0) <= self._policy.faults_max:
            return False
        return any(
            known.height > self._head_height and self._faults.get(peer, 0) <= self._policy.faults_max
            for peer, known in self._peers.items()
        )

    def _fetch_timeout_ms(self, peer: bytes) -> int:
        """How long to wait for others before this peer is asked the same. They cannot lengthen it by trickling."""
        return max(self._policy.retry_after_ms, 2 * self._peers[peer].took_ms, 2 * self._link(peer).round_trip_ms)

    def _next_block_retry_ms(self, peer: bytes, now_ms: int) -> int | None:
        """When to ask `peer`, too, for the first missing block; None if that time has come, or if none was asked."""
        missing = self._first_missing()
        asked = {peer: known.asked_ms for peer, known in self._peers.items() if _covers(known.asked, missing)}
        if not asked:
            return None
        sending_count = sum(self._is_sending(peer) for peer in asked if peer in self._validators)
        # One is honest, and all may share one low-bandwidth link.
        if sending_count > max(1, tolerance(len(self._validators))):
            return now_ms + self._policy.retry_after_ms
        at_ms = max(asked.values()) + self._fetch_timeout_ms(peer)
        return at_ms if at_ms > now_ms else None

    def _is_sending(self, peer: bytes) -> bool:
        quiet_ms = self._link(peer).quiet_ms
        return quiet_ms is not None and quiet_ms < self._policy.retry_after_ms

    def _first_missing(self) -> int:
        height = self._head_height + 1
        while height in self._held:
            height += 1
        return height

    def _next_range(self, peer: bytes, peer_height: int, now_ms: int) -> Fetch | None:
        """The next range to request from this peer: the lowest blocks that are neither held nor already requested."""
        window = 1 if self._held_bytes >= self._policy.window_bytes_max else self._policy.window_blocks_max
        last = min(self._head_height + window, peer_height)
        asked = [known.asked for known in self._peers.values() if known.asked is not None]
        if self._next_block_retry_ms(peer, now_ms) is None:  # the response is slow, so this peer may be asked the same
            first = self._first_missing()
            asked = [request for request in asked if not _covers(request, first)]
        taken = {
            height for request in asked for height in range(request.from_height, request.from_height + request.count)
        }
        missing = (h for h in range(self._head_height + 1, last + 1) if h not in taken and h not in self._held)
        start = next(missing, None)
        if start is None:
            return None
        count = 1
        while count < self._policy.range_blocks_max and next(missing, None) == start + count:
            count += 1
        return Fetch(peer, start, count)


def _covers(asked: Fetch | None, height: int) -> bool:
    return asked is not None and asked.from_height <= height < asked.from_height + asked.count
