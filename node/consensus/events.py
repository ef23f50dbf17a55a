"""The engine's input (events) and output (`Ready`), as plain data."""

from dataclasses import dataclass, field
from typing import TypeAlias

from chain.block import Block, Header
from chain.finality import Certificate, MessageKind
from chain.override import Override
from node.consensus.evidence import Evidence
from node.consensus.link_quality import Link
from node.consensus.messages import Message, Unsigned


@dataclass(frozen=True, slots=True)
class Policy:
    """Settings that each node chooses freely: no block's validity depends on them."""

    # The delay after a full block while transactions are pending. After a smaller block, the delay is shorter.
    block_interval_min_ms: int = 100
    block_gas_full: int = 1_250_000  # a block with this much gas is full: about 300 ballots, or 60 transfers
    block_interval_empty_ms: int = 60_000  # the longest time between blocks while nothing needs one
    block_time_ms: int = 0  # unless 0: a fixed time between blocks, which replaces the two intervals above
    round_timeout_ms: int = 1_000  # timeout of round 0 on quick links; `node.consensus.timing` lengthens it
    # The minimum wait for round 0's PROPOSAL. Normally a node waits four times as long as recent proposals took.
    proposal_timeout_min_ms: int = 300
    # A shorter timeout for a proposer that seems dead: it is disconnected, or has sent nothing after missing a turn.
    dead_proposer_timeout_ms: int = 30
    # A message that arrives within this time after its height was decided does not show that its sender is lagging.
    # ROUND-CHANGEs are an exception.
    lagging_grace_ms: int = 250
    future_heights_max: int = 3  # messages are kept for this many heights beyond the current one
    future_messages_max: int = 32  # maximum number of buffered messages for future heights, per validator
    future_bytes_max: int = 16 * 2**20  # maximum bytes buffered for future heights, per validator
    rounds_max: int = 16  # each validator's statements are kept for at most this many rounds of a height
    # Maximum number of blocks kept from earlier rounds. Late COMMITs can still make such a block final.
    blocks_max: int = 4


@dataclass(frozen=True, slots=True)
class Head:
    """The newest final block on this node's disk, and the sorted validators for the next height.

    `override` is set if these validators come from an operators' override rather than from the block.
    `idle_blocks` is how many of the newest blocks have changed no state.
    """

    header: Header
    validators: tuple[bytes, ...]
    override: Override | None = None
    idle_blocks: int = 0


@dataclass(frozen=True, slots=True)
class MessageReceived:
    """A message and its sender, as recovered by `authenticate`. This node's own messages also arrive this way.

    `echoed_by` is set if this node is the sender, but the message came from that peer.
    """

    message: Message
    sender: bytes
    echoed_by: bytes | None = None


@dataclass(frozen=True, slots=True)
class Built:
    """Answer to `Ready.build`: the block, valid by construction, or None when none could be built."""

    height: int
    round: int
    block: Block | None


@dataclass(frozen=True, slots=True)
class Validated:
    """Answer to `Ready.validate`: whether the block is valid."""

    block_hash: bytes
    valid: bool


@dataclass(frozen=True, slots=True)
class HeadAdvanced:
    """A final block has been written to disk. It was either decided here or fetched from a peer."""

    head: Head


@dataclass(frozen=True, slots=True)
class WorkChanged:
    """The next block has become needed, as for a pending transaction, or is no longer needed."""

    has_work: bool


@dataclass(frozen=True, slots=True)
class PeerConnected:
    """This address can be reached again. Earlier messages to it may have been lost."""

    address: bytes


@dataclass(frozen=True, slots=True)
class PeerGone:
    """The connection to this address is lost."""

    address: bytes


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """A peer says that its newest final block has this height.

    It also says whether its sign guard allows it to sign the next block, and which round of that block it is in.
    `is_new` is its `Engine.is_new`.
    """

    peer: bytes
    height: int
    may_sign: bool = True
    round: int = 0
    is_new: bool = False


@dataclass(frozen=True, slots=True)
class LinksMeasured:
    """The figures of the links to the fastest quorum, and the bytes of the transactions that could be proposed.

    `opening` are the validators whose first messages may still be on their way.
    """

    quorum: Link = field(default_factory=Link)
    pending_bytes: int = 0
    opening: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class Tick:
    """Time has passed. A stale or needless tick is harmless."""


Event: TypeAlias = (
    MessageReceived
    | Built
    | Validated
    | HeadAdvanced
    | WorkChanged
    | PeerConnected
    | PeerGone
    | PeerStatus
    | LinksMeasured
    | Tick
)


@dataclass(frozen=True, slots=True)
class Send:
    """Send this signed message to the address `to`, or to everyone if `to` is None."""

    message: Message
    to: bytes | None


@dataclass(frozen=True, slots=True)
class Build:
    """Build a block on the head now, with this node as its miner; answer with `Built`.

    Its transactions may have `bytes_max` bytes together. One transaction may go beyond that.
    """

    height: int
    round: int
    bytes_max: int


@dataclass(frozen=True, slots=True)
class Validate:
    """Execute this block on the head; answer with `Validated`. Other events may come before the answer.

    `fresh` is true if no quorum has prepared or sealed the block yet. Only a fresh block is refused for a timestamp too
    far from now. Refusing a block that a quorum has accepted would stall the network.
    """

    block: Block
    fresh: bool


@dataclass(frozen=True, slots=True)
class Decided:
    """This block is final: write it and its certificate durably, then pass `HeadAdvanced` to the engine."""

    block: Block
    certificate: Certificate


@dataclass(frozen=True, slots=True)
class Behind:
    """This node is behind: `peer` is already working on `height`, so it has the previous block and certificate."""

    peer: bytes
    height: int


@dataclass(frozen=True, slots=True)
class Lagging:
    """`peer` is still working on `height`, which is already final. Send the peer that block and its certificate."""

    peer: bytes
    height: int


@dataclass(frozen=True, slots=True)
class MessageRefused:
    """A message was dropped because it breaks a rule. The engine's caller logs the reason."""

    peer: bytes
    reason: str


@dataclass(slots=True)
class Ready:
    """The actions that the consensus engine asks its caller to perform, in the order of the fields.

    The engine fills a new `Ready` in each step. The caller must sync the guard's new entries to disk
    (`GuardState.flush`) before it sends any new signature.
    """

    # Sign each, send it to everyone, and feed it back as a `MessageReceived`.
    sign: list[Unsigned] = field(default_factory=list)
    send: list[Send] = field(default_factory=list)
    build: Build | None = None
    validate: list[Validate] = field(default_factory=list)
    # Stop executing the blocks with these hashes. Each was a fresh proposal of a round that is over.
    abandon: list[bytes] = field(default_factory=list)
    decided: Decided | None = None
    behind: Behind | None = None
    lagging: list[Lagging] = field(default_factory=list)
    evidence: list[Evidence] = field(default_factory=list)
    refused: list[MessageRefused] = field(default_factory=list)
    timed_out: tuple[int, ...] = ()  # the rounds of the current height that the timer has ended, for the trace

    def note_behind(self, peer: bytes, height: int) -> None:
        """Record that `peer` is working on a later height. Only the peer that is furthest ahead is kept."""
        if self.behind is None or height > self.behind.height:
            self.behind = Behind(peer, height)

    @property
    def can_defer_sync(self) -> bool:
        """Whether there is nothing to propose, resend, validate, build or store. If so, the guard's fsync can wait."""
        proposes = any(unsigned.statement.kind is MessageKind.PROPOSAL for unsigned in self.sign)
        return not (proposes or self.send or self.validate or self.build or self.decided)


@dataclass(frozen=True, slots=True)
class EngineStatus:
    """The engine's status, for display. Times are monotonic milliseconds."""

    height: int
    round: int
    step: str  # "waiting", "proposed", "prepared", "decided": how far this round has come
    proposer: bytes
    validators: tuple[bytes, ...]
    prepared_round: int | None
    signs: bool  # whether this node may sign at this height
    guard_lost: bool
    guard_floor: int  # this node signs only above this height
    heard_ms: dict[bytes, int]  # when each validator's last message or STATUS arrived
    heads: dict[bytes, int]  # the newest final height that each peer has reported
    deadline_ms: int | None
    block_time_ms: int = 0  # as in `Policy`
    guard_height: int = 0  # the highest height at which this node has signed
    is_resuming: bool = False  # an operator has resumed the lost guard, but no floor has been found yet
    # If enough validators are connected, but too few of them may sign: those that may not. Otherwise empty.
    blocking: tuple[bytes, ...] = ()
    due_since_ms: int | None = None  # since when the next block has been due; None if it is not due yet
    waiting_for: tuple[bytes, ...] = ()  # the validators whose messages this round lacks for its next step
    rounds: dict[bytes, int] = field(default_factory=dict)  # the highest round in which each validator was heard
    # The peers whose word alone keeps the resumed guard from signing, each with the height and round that it claims.
    claims: dict[bytes, tuple[int, int]] = field(default_factory=dict)

    @property
    def is_guard_recovering(self) -> bool:
        """Whether this node signs nothing because its guard was lost. That lasts until the head reaches the floor."""
        return self.guard_lost or self.is_resuming or self.height <= self.guard_floor

    def overdue_ms(self, now_ms: int) -> int:
        """How long the next block has been due at the monotonic time `now_ms`; 0 if it is not due yet."""
        return 0 if self.due_since_ms is None else max(0, now_ms - self.due_since_ms)
