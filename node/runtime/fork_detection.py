"""Compares each peer's chain with this node's, and finds the first height at which they differ. It does no I/O.

A STATUS or a block tells which hash a peer has at one height. If that is not ours, single blocks are requested, each of
which halves the range in question. They lead to a block with the same parent as ours, so both had the same validators.
Only its certificate proves a fork.

A lying peer costs two look-ups for each block that it sends, and the check of one certificate for each connection.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from chain.block import Block, Header
from chain.contracts import members
from chain.errors import LedgerError, PeerError
from chain.finality import Certificate, InvalidCertificate, verify_certificate
from chain.fork import Fork
from chain.genesis import validators_hash
from chain.state import State
from node.consensus.events import MessageReceived, PeerStatus
from node.storage.ledger import Ledger

ASK_AGAIN_MS = 1_000  # a request or its response may be lost in a full queue


@dataclass(slots=True)
class _History:
    """The things that a peer has told of its chain on one connection."""

    head: int | None = None  # from its latest STATUS
    shared: int = 0  # the highest height at which it has our block
    differs: int | None = None  # the lowest height at which it has another
    is_settled: bool = False  # its first other block has been judged
    held: tuple[MessageReceived | PeerStatus, ...] = ()  # see `hold`: our forgotten statement, and the latest STATUS
    held_at: int = 0  # our head at that time
    asked: int = 0
    asked_ms: int = 0


@dataclass(frozen=True, slots=True)
class Parting:
    """A peer's chain leaves ours at `height`. `fork` is None if its block there has no valid certificate."""

    height: int
    fork: Fork | None


class PeerChains:
    """The chains of the connected peers, as far as they can be compared with the ledger's."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._peers = defaultdict[bytes, _History](_History)

    def forget(self, peer: bytes) -> tuple[MessageReceived | PeerStatus, ...]:
        """Call this when a connection begins or ends: the peer may come back with another chain.

        Returns what was still held, since in doubt a guard is stale.
        """
        return self._peers.pop(peer, _History()).held

    def hold(self, peer: bytes, echo: MessageReceived) -> None:
        """Keep a statement of ours that the sign guard lacks, until we know on which chain its peer is.

        On ours, it shows that the guard is stale. On another, it is from before a recovery, and must not stop this
        validator. The engine hears nothing of the peer meanwhile, which is as safe as a slower link.
        """
        self._peers[peer].held = (echo,)
        self._peers[peer].held_at = self._ledger.head.number

    def release(self, peer: bytes, *status: PeerStatus) -> tuple[MessageReceived | PeerStatus, ...]:
        """The events of this peer that the engine may hear now, given its new STATUS, if any."""
        known = self._peers[peer]
        if known.differs is not None:  # however long the other chain is, this node is not behind it
            return (PeerStatus(peer, known.shared, may_sign=False),)
        events = (*known.held[:1], *(status or known.held[1:]))
        is_in_doubt = known.held and (known.head is None or known.shared < min(known.head, known.held_at))
        known.held = events if is_in_doubt else ()
        return () if is_in_doubt else events

    def held_echoes(self) -> Iterator[MessageReceived]:
        """The statements that `hold` still keeps."""
        for known in self._peers.values():
            yield from (event for event in known.held if isinstance(event, MessageReceived))

    def is_heard(self, peer: bytes) -> bool:
        """Whether the peer's consensus messages count."""
        known = self._peers[peer]
        return known.differs is None and not known.held

    def is_apart(self, peer: bytes) -> bool:
        """Whether the peer says that it has another chain, with proof or without."""
        return self._peers[peer].differs is not None

    def is_with_us(self, peer: bytes) -> bool:
        """Whether the peer has told its head, and nothing that contradicts our chain."""
        return self._peers[peer].head is not None and not self.is_apart(peer)

    def head_of(self, peer: bytes) -> int:
        """The height of the peer's latest STATUS; 0 before the first."""
        return self._peers[peer].head or 0

    def note_head(self, peer: bytes, height: int, block_hash: bytes) -> None:
        """Take a peer's STATUS. Raises PeerError if no single chain fits all that the peer has told."""
        self._peers[peer].head = height
        self._compare(self._peers[peer], height, block_hash)

    def note_blocks(self, peer: bytes, items: Iterable[tuple[Block, Certificate]]) -> Parting | None:
        """Take a peer's blocks. Returns where its chain leaves ours, once a connection. Raises like `note_head`."""
        known = self._peers[peer]
        for block, certificate in items:
            height = block.number
            if known.is_settled or not 0 < height <= self._ledger.head.number + 1:
                break
            self._compare(known, height - 1, block.header.parent_hash)
            self._compare(known, height, block.hash)
            if known.differs == height:  # so its parent is ours
                known.is_settled = True
                return Parting(height, self._prove(block.header, certificate))
        return None

    def next_request(self, peer: bytes, *, now_ms: int) -> int | None:
        """The height of the block to request from the peer now, if any."""
        known = self._peers[peer]
        if known.is_settled or self.is_heard(peer):
            return None
        height = known.held_at if known.differs is None else (known.shared + known.differs + 1) // 2
        if height == known.asked and now_ms < known.asked_ms + ASK_AGAIN_MS:
            return None
        known.asked = height
        known.asked_ms = now_ms
        return height

    def _compare(self, known: _History, height: int, block_hash: bytes) -> None:
        head = self._ledger.head
        if height > head.number:
            return
        if (height, block_hash) == (head.number, head.hash) or self._ledger.height_of(block_hash) == height:
            known.shared = max(known.shared, height)
        elif known.differs is None or height < known.differs:
            known.differs = height
            known.held = ()
        if known.differs is not None and known.differs <= known.shared:
            raise PeerError(f"it has our block {known.shared}, but tells of another block {known.differs}")

    def _prove(self, theirs: Header, certificate: Certificate) -> Fork | None:
        ledger = self._ledger
        ours = ledger.certificate(theirs.number)
        parent = ledger.header(theirs.number - 1)
        if ours is None or parent is None:
            raise LedgerError(f"block {theirs.number} is final, but the database lacks its certificate or its parent")
        for validators in self._validators_after(parent):
            with suppress(InvalidCertificate):
                verify_certificate(certificate, theirs, validators, ledger.domain)
                return Fork(theirs.number, ours.block_hash, theirs.hash, (ours, certificate))
        return None

    def _validators_after(self, parent: Header) -> Iterator[tuple[bytes, ...]]:
        """The sets that could certify a child of `parent`: our block's, and one that our override has replaced."""
        ledger = self._ledger
        yield (ours := ledger.validators(parent.number + 1))
        if validators_hash(ours) == parent.extra_data:
            return
        if validators_hash(earlier := ledger.validators(parent.number)) == parent.extra_data:
            yield earlier
        elif parent.number >= ledger.oldest_state:  # `parent` itself changed the set, which only its state still has
            yield members.next_validators(State(ledger, parent.state_root))
