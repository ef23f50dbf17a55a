"""The engine's knowledge of the other validators, across heights: which are connected, silent or behind."""

from collections.abc import Sequence
from typing import Any

from node.consensus.events import PeerStatus, Policy
from node.consensus.messages import Message

PROPOSAL_TIMEOUT_FACTOR = 4  # wait for round 0's PROPOSAL this many times as long as recent proposals took to arrive
TRACKED_MAX = 4096  # the maximum number of addresses to track; further addresses are ignored


class PeerTable:
    """Tracks which peers are connected, which are silent, and which head each has reported.

    `proposal_timeout_ms` is how long to wait for round 0's PROPOSAL.
    """

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self.proposal_timeout_ms = policy.round_timeout_ms
        self._connected: dict[bytes, None] = {}
        self._missed: dict[bytes, int] = {}  # per validator: the highest round of a turn missed since its last message
        self._latest: dict[bytes, Message] = {}  # each validator's newest statement, without attachments
        self._last_block_sent: dict[bytes, tuple[int, int]] = {}  # per peer: the block's height, and when it was sent
        self._behind: dict[bytes, int] = {}  # the highest future height that each peer has mentioned
        self._started_at_genesis: dict[bytes, None] = {}  # peers that were new at first, and had sent no statement
        self.heard_ms: dict[bytes, int] = {}
        self.statuses: dict[bytes, PeerStatus] = {}  # each peer's latest report
        self._first_statuses: dict[bytes, PeerStatus] = {}  # each peer's first report of its present head

    def connect(self, address: bytes) -> None:
        if len(self._connected) < TRACKED_MAX:
            self._connected[address] = None
        self._last_block_sent.pop(address, None)

    def disconnect(self, address: bytes) -> None:
        self._connected.pop(address, None)

    def is_connected(self, address: bytes) -> bool:
        return address in self._connected

    def note_message(self, message: Message, sender: bytes, now_ms: int) -> None:
        """Note an authentic message from a validator."""
        self.note_alive(sender, now_ms)
        held = self._latest.get(sender)
        statement = message.statement
        if held is None or (held.statement.height, held.statement.round) <= (statement.height, statement.round):
            self._latest[sender] = message.bare

    def note_alive(self, sender: bytes, now_ms: int) -> None:
        """Record that a message from this validator has just arrived."""
        self._missed.pop(sender, None)
        self.heard_ms[sender] = now_ms

    def latest(self, address: bytes) -> Message | None:
        """The validator's newest known statement, by (height, round), without attachments.

        When the validator connects, the engine sends this statement back to it. The validator recognises its own
        signature. If the statement is missing from its sign guard, the validator knows that the guard is out of date.
        """
        return self._latest.get(address)

    def note_missed_turn(self, address: bytes, round_: int) -> None:
        """Record that this validator was the proposer of `round_`, and that no PROPOSAL came."""
        self._missed[address] = max(round_, self._missed.get(address, 0))

    def note_proposal(self, after_ms: int) -> None:
        """Update `proposal_timeout_ms` after round 0's PROPOSAL took `after_ms`. It rises at once but falls slowly."""
        proposal_timeout_ms = max(
            PROPOSAL_TIMEOUT_FACTOR * after_ms, self.proposal_timeout_ms * 7 // 8, self._policy.proposal_timeout_min_ms
        )
        self.proposal_timeout_ms = min(proposal_timeout_ms, self._policy.round_timeout_ms)

    def is_unresponsive(self, address: bytes) -> bool:
        """Whether a proposer is disconnected, or has sent nothing after missing its turn."""
        return address not in self._connected or address in self._missed

    def may_skip(self, address: bytes, round_: int) -> bool:
        """Whether `round_` may be cut short because this validator is unresponsive.

        An attacker can make an honest proposer miss round 0. That must not fail a later round as well, since such
        failures lengthen the timeouts (`node.consensus.timing`). So a later round needs a turn missed in a later round.
        """
        if round_ == 0:
            return self.is_unresponsive(address)
        return address not in self._connected or self._missed.get(address, 0) > 0

    def note_status(self, status: PeerStatus) -> None:
        peer = status.peer
        if peer not in self.statuses and status.height == 0 and status.is_new and peer not in self._latest:
            self._started_at_genesis[peer] = None
        if peer in self.statuses or len(self.statuses) < TRACKED_MAX:
            self.statuses[peer] = status
            if self._first_statuses.setdefault(peer, status).height != status.height:
                self._first_statuses[peer] = status

    def has_resumed(self, peer: bytes, head: int) -> bool:
        """Whether a peer that has reported could not sign at this head, and now can. Only a resumption does that."""
        latest = self.statuses[peer]
        return latest.height == head and latest.may_sign and not self._first_statuses[peer].may_sign

    def lowest_round(self, peer: bytes) -> int:
        """The round that a peer first reported at its head; or its latest, if it has a new guard and is lower now."""
        return min(self._first_statuses[peer].round, self.statuses[peer].round)

    def reports(self, others: Sequence[bytes]) -> list[PeerStatus]:
        """The latest status of each validator in `others` that has reported one.

        Before a peer reports its height, it sends back the newest statement that it has seen from this node. So each
        listed peer has had the chance to reveal that this node's sign guard is out of date.
        """
        return [self.statuses[other] for other in others if other in self.statuses]

    def all_started_at_genesis(self, others: Sequence[bytes]) -> bool:
        """Whether each of `others` said that it was new before we saw a statement from it. False if there are none."""
        return bool(others) and all(other in self._started_at_genesis for other in others)

    def note_new_height(self, peer: bytes, height: int) -> bool:
        """Record that the peer has reached `height`. Returns False if that was already known."""
        if height <= self._behind.get(peer, -1):
            return False
        self._behind[peer] = height
        return True

    def may_send_block(self, peer: bytes, height: int, now_ms: int, interval_ms: int) -> bool:
        """Whether to send the final block at `height` to a lagging peer now.

        A higher block than the last one sent is always allowed. Other blocks are limited to one per `interval_ms`.
        """
        sent_height, sent_ms = self._last_block_sent.get(peer, (-1, now_ms - interval_ms))
        if height <= sent_height and now_ms - sent_ms < interval_ms:
            return False
        self._last_block_sent[peer] = (height, now_ms)
        return True

    def retain(self, validators: Sequence[bytes]) -> None:
        """Forget peers that are neither validators now nor connected, so that the tables stay bounded."""
        tables: tuple[dict[bytes, Any], ...] = (
            self._missed,
            self._latest,
            self._last_block_sent,
            self._behind,
            self._started_at_genesis,
            self.heard_ms,
            self.statuses,
            self._first_statuses,
        )
        for table in tables:
            for address in [peer for peer in table if peer not in validators and peer not in self._connected]:
                del table[address]
