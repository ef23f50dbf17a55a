"""The consensus engine, which does no I/O.

Each step is deterministic: it takes events and the current time, and returns actions for the shell to perform. The
shell is the surrounding code that does the I/O (`node.runtime.loop`).
"""

from chain import signing
from chain.domain import Domain
from chain.finality import MessageKind, Recover, Statement
from chain.genesis import validators_hash
from node.consensus import resumption
from node.consensus.agreement import Agreement
from node.consensus.events import (
    Built,
    EngineStatus,
    Event,
    Head,
    HeadAdvanced,
    Lagging,
    LinksMeasured,
    MessageReceived,
    MessageRefused,
    PeerConnected,
    PeerGone,
    PeerStatus,
    Policy,
    Ready,
    Send,
    Tick,
    Validated,
    WorkChanged,
)
from node.consensus.guard import GuardState, Signer
from node.consensus.justification import Committee
from node.consensus.messages import InvalidMessage, Message
from node.consensus.peers import PeerTable
from node.consensus.pool import FutureMessages
from node.consensus.resumption import NO_START, Position
from node.consensus.timing import RoundTiming
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S

# The longest wait for echoes: two round trips to the bootnode, two to connect, two for hello and echo, and a spare one.
ECHOES_WAIT_MS_MAX = int(7_000 * SLOWEST_ROUND_TRIP_S)
ECHOES_POLL_MS = 100


class Engine:
    """QBFT across heights. It never signs, waits, reads a clock or touches a disk: `step` returns what is to be done.

    `address` is None in an observer, which follows the chain but signs nothing. The engine notes each statement in
    `guard`. The caller must sync these notes to disk (`GuardState.flush`) before it sends the statement's signature.
    """

    def __init__(
        self,
        *,
        domain: Domain,
        address: bytes | None,
        policy: Policy,
        guard: GuardState | None,
        head: Head,
        now_ms: int,
        recover: Recover = signing.recover,
    ) -> None:
        self._domain = domain
        self._policy = policy
        self._recover = recover
        self._signer = Signer(address, guard)
        self._peers = PeerTable(policy)
        self._timing = RoundTiming(policy)
        self._started_ms = now_ms
        self._future = FutureMessages(policy)
        self._has_work = False
        # The highest statement that this node signed, but that is missing from its guard, by the peer that sent it.
        self._forgotten: dict[bytes, Position] = {}
        self._start = NO_START  # while the guard is being resumed: what the peers' reports allow
        self._disputed_ms: int | None = None  # since when only `_start.after_ms` has held it back at this head
        # Where old statements may be about: the highest that each connected peer has echoed. See `_weigh_echo`.
        self._echoes: dict[bytes, Statement] = {}
        self._head = head
        self._final_ms = {head.header.number: now_ms}  # for each recent height, when it became final on this node
        self._status_wait_until_ms: int | None = now_ms + policy.round_timeout_ms  # see `_enable_signing`
        self._begin_override()
        self._agreement = self._new_agreement(now_ms)

    @property
    def guard(self) -> GuardState | None:
        """The current guard, for syncing (`flush`), for compaction (`snapshot_records`) and for display."""
        return self._signer.guard

    @property
    def height(self) -> int:
        """The height being decided."""
        return self._agreement.height

    @property
    def position(self) -> tuple[int, int, str]:
        """Height, round and step as in `status`, but cheap enough to read after every event."""
        return self._agreement.height, self._agreement.round, self._agreement.progress

    @property
    def round_timeout_ms(self) -> int:
        """How long the current round may take."""
        return self._agreement.full_timeout_ms()

    @property
    def may_sign(self) -> bool:
        """Whether this node has a sign guard that allows it to sign at the height being decided."""
        return self._signer.guard is not None and self._signer.guard.allows(self.height)

    @property
    def is_new(self) -> bool:
        """Whether this node has no block, and knows of nothing that it has ever signed."""
        guard = self._signer.guard
        is_unused = guard is None or guard.height == guard.floor == 0
        return self._head.header.number == 0 and is_unused and not self._forgotten

    @property
    def awaited_height(self) -> int:
        """While the guard recovers: the first block that it may sign, which the chain should reach soon. Else 0."""
        guard = self._signer.guard
        is_recovering = guard is not None and not guard.needs_floor and 0 < guard.floor >= self.height - 1
        return guard.floor + 1 if guard is not None and is_recovering else 0

    def step(self, *events: Event, now_ms: int) -> Ready:
        """Process the events, and return the actions that the caller must perform. `now_ms` is monotonic time."""
        out = Ready()
        for event in events:
            self._handle(event, now_ms, out)
        self._recover_guard(now_ms, out)
        if self._signer.enabled_for != self._head.validators:
            self._enable_signing(now_ms, out)
        self._agreement.advance(now_ms, out)
        return out

    def can_skip_verification(self, statement: Statement, sender: bytes, *, now_ms: int) -> bool:
        """Whether a late statement can be dropped without a signature check. If so, marks `sender` as alive.

        Until `_enable_signing` has succeeded, every statement is checked: it could be one of our own that a validator
        has sent back. The first statement from each sender at a height is always checked.
        """
        latest = self._peers.latest(sender)
        if latest is None or latest.statement.height < statement.height or not self._is_late(statement, now_ms):
            return False
        if self._signer.enabled_for != self._head.validators:
            return False
        self._peers.note_alive(sender, now_ms)
        return True

    def deadline_ms(self) -> int | None:
        """The time at which to call `step(Tick())` if no other event comes first. None if no timer is pending."""
        deadlines = (self._agreement.deadline_ms(), self._status_wait_until_ms, self._start_due_ms())
        return min((deadline for deadline in deadlines if deadline is not None), default=None)

    def status(self) -> EngineStatus:
        """The engine's status, for RPC and logs."""
        agreement = self._agreement
        guard = self._signer.guard
        prepared = agreement.prepared
        return EngineStatus(
            height=agreement.height,
            round=agreement.round,
            step=agreement.progress,
            proposer=agreement.committee.proposer(agreement.round),
            validators=self._head.validators,
            prepared_round=None if prepared is None else prepared.round,
            signs=agreement.signing,
            guard_lost=guard is not None and guard.lost,
            guard_floor=0 if guard is None else guard.floor,
            heard_ms=dict(self._peers.heard_ms),
            heads={peer: status.height for peer, status in self._peers.statuses.items()},
            deadline_ms=self.deadline_ms(),
            block_time_ms=self._policy.block_time_ms,
            guard_height=0 if guard is None else guard.height,
            is_resuming=guard is not None and guard.resumption is not None,
            blocking=self.blocking(),
            due_since_ms=agreement.due_since_ms,
            waiting_for=agreement.waiting_for(),
            rounds=agreement.rounds_reached,
            claims=dict(self._start.claims),
        )

    def blocking(self) -> tuple[bytes, ...]:
        """The validators whose sign guards keep the chain from advancing; empty if it is not the guards that do.

        A validator that is still catching up is not listed, since its guard may allow the next height.
        """
        head = self._head
        own = self._signer.address
        present = [
            validator for validator in head.validators if validator == own or self._peers.is_connected(validator)
        ]
        reports = self._peers.reports([validator for validator in present if validator != own])
        blocked = [report.peer for report in reports if not report.may_sign and report.height == head.header.number]
        if own is not None and own in present and not self.may_sign:
            blocked.append(own)
        committee = self._agreement.committee
        is_behind = sum(report.height > head.header.number for report in reports) > committee.tolerance
        is_stuck = len(present) - len(blocked) < committee.quorum <= len(present)
        return tuple(sorted(blocked)) if is_stuck and not is_behind else ()

    def doubters(self) -> tuple[bytes, ...]:
        """The connected peers that show a statement which the sign guard lacks, but are too few to be believed."""
        guard = self._signer.guard
        if guard is None or guard.lost:
            return ()
        return tuple(sorted(peer for peer, statement in self._echoes.items() if not guard.covers(statement)))

    def _handle(self, event: Event, now_ms: int, out: Ready) -> None:
        match event:
            case MessageReceived(message, sender, echoed_by):
                if echoed_by is not None and self._is_second_history(message.statement.height):
                    self._weigh_echo(message.statement, echoed_by)
                elif sender != self._signer.address or self._check_own_message(message, echoed_by or sender):
                    self._receive(message, sender, now_ms, out)
            case Built(height, round_, block):
                if height == self.height:
                    self._agreement.receive_built(round_, block, now_ms, out)
            case Validated(block_hash, valid):
                self._agreement.receive_verdict(block_hash, valid=valid)
            case HeadAdvanced(head):
                self._advance_head(head, now_ms, out)
            case WorkChanged(has_work):
                self._has_work = self._agreement.has_work = has_work
            case PeerConnected(address):
                self._connect(address, out)
            case PeerGone(address):
                self._peers.disconnect(address)
                self._echoes.pop(address, None)
            case PeerStatus():
                self._peers.note_status(event)
                if event.peer in self._head.validators:
                    self._peers.heard_ms[event.peer] = now_ms
            case LinksMeasured():
                self._timing.measured = event
            case Tick():
                pass

    def _new_agreement(self, now_ms: int) -> Agreement:
        head = self._head
        committee = Committee(self._domain, head.header, head.validators, self._recover, head.override)
        self._timing.begin_height(head.validators)
        agreement = Agreement(
            committee, self._policy, self._signer, self._peers, self._timing, now_ms, head.idle_blocks
        )
        agreement.has_work = self._has_work
        return agreement

    def _advance_head(self, head: Head, now_ms: int, out: Ready) -> None:
        if head.header.number <= self._head.header.number:
            return
        if not self._agreement.decided:  # the block was fetched from a peer
            self._agreement.note_success(head.header.miner, now_ms)
        self._head = head
        self._disputed_ms = None
        grace_ms = self._policy.lagging_grace_ms
        self._final_ms = {height: ms for height, ms in self._final_ms.items() if now_ms - ms < grace_ms}
        self._final_ms[head.header.number] = now_ms
        self._peers.retain(head.validators)
        self._begin_override()
        self._agreement = self._new_agreement(now_ms)
        self._agreement.resume(out)
        for message, sender in self._future.take(self.height):
            self._receive(message, sender, now_ms, out)

    def _connect(self, address: bytes, out: Ready) -> None:
        """Send our current messages to a newly connected validator. Also echo the newest statement that it signed."""
        self._peers.connect(address)
        latest = self._peers.latest(address)
        if latest is not None:
            out.send.append(Send(latest, address))
        self._agreement.send_own_messages(address, out)

    def _receive(self, message: Message, sender: bytes, now_ms: int, out: Ready) -> None:
        statement = message.statement
        if sender != self._signer.address:
            if sender in self._head.validators:
                self._peers.note_message(message, sender, now_ms)
            elif not self._peers.is_connected(sender):
                return
        if statement.height < self.height:
            self._help_lagging_peer(message, sender, now_ms, out)
        elif statement.height > self.height:
            # Do not check membership yet: the sender may become a validator before the message's height.
            self._keep_future(message, sender, out)
        elif sender not in self._head.validators:
            reason = f"a {statement.kind.name} of height {statement.height} came from a non-validator"
            out.refused.append(MessageRefused(sender, reason))
        else:
            try:
                self._agreement.receive(message, sender, now_ms, out)
            except InvalidMessage as error:
                out.refused.append(MessageRefused(sender, str(error)))

    def _check_own_message(self, message: Message, peer: bytes) -> bool:
        """Given a message with our own signature from `peer`, return whether the sign guard accounts for it.

        If it does not, the guard is out of date, and this method marks it as lost.
        """
        guard = self._signer.guard
        if guard is None or guard.covers(message.statement):
            return True
        self._note_forgotten(guard, message.statement, peer)
        return False

    def _is_second_history(self, height: int) -> bool:
        """Whether an operator has given up what was signed at this height, by a recovery point or a resumption."""
        guard = self._signer.guard
        return self._domain.is_above_recovery(height) or (guard is not None and guard.was_resumed_at(height))

    def _weigh_echo(self, statement: Statement, peer: bytes) -> None:
        """Take a statement of ours that a peer has sent back, at a height that has a second history.

        It has no time, so it may stem from the first one. It never counts as a vote, and it shows that the guard is
        out of date only if more than f connected validators have such a statement: one of them is honest.
        """
        guard = self._signer.guard
        if guard is None or guard.covers(statement) or not self._peers.is_connected(peer):
            return
        self._echoes[peer] = max(statement, self._echoes.get(peer, statement), key=_position_of)
        echoed = [self._echoes[validator] for validator in self._head.validators if validator in self._echoes]
        unknown = sorted(
            (statement for statement in echoed if not guard.covers(statement)), key=_position_of, reverse=True
        )
        tolerated = self._agreement.committee.tolerance
        if len(unknown) > tolerated:
            self._note_forgotten(guard, unknown[tolerated], guard.address)

    def _note_forgotten(self, guard: GuardState, statement: Statement, peer: bytes) -> None:
        self._forgotten[peer] = max(self._forgotten.get(peer, (0, 0)), _position_of(statement))
        if not guard.needs_floor:
            guard.note_lost()

    def _help_lagging_peer(self, message: Message, sender: bytes, now_ms: int, out: Ready) -> None:
        """If a peer is still working on a decided height, send it that block and its certificate.

        This rule is from Algorithm 3 of arXiv 2002.03613.
        """
        height = message.statement.height
        if sender == self._signer.address or self._is_late(message.statement, now_ms):
            return
        if self._peers.may_send_block(sender, height, now_ms, self._policy.lagging_grace_ms):
            out.lagging.append(Lagging(sender, height))

    def _is_late(self, statement: Statement, now_ms: int) -> bool:
        """Whether the statement is only slightly late: its height was just decided, and it is not a ROUND-CHANGE."""
        final_ms = self._final_ms.get(statement.height)
        is_recent = final_ms is not None and now_ms - final_ms < self._policy.lagging_grace_ms
        return is_recent and statement.kind is not MessageKind.ROUND_CHANGE

    def _keep_future(self, message: Message, sender: bytes, out: Ready) -> None:
        height = message.statement.height
        if height <= self.height + self._policy.future_heights_max:
            self._future.add(message, sender)
        # This node is not behind if it has decided the current height and is only writing the block to disk.
        expected = self._agreement.decided and height == self.height + 1
        if not expected and self._peers.note_new_height(sender, height):
            out.note_behind(sender, height)

    def _begin_override(self) -> None:
        """Record the operators' override in the guard, which then forgets any block prepared by the old validators."""
        guard = self._signer.guard
        override = self._head.override
        if guard is not None and override is not None:
            guard.note_override(override.height + 1, override.digest)

    def _enable_signing(self, now_ms: int, out: Ready) -> None:
        """Allow signing once the other validators have had the chance to show that our sign guard is out of date.

        This check runs after a start and after a change of validators. On connecting, each validator echoes the newest
        statement that it has from us, and then sends its first STATUS. At first we wait for every validator's STATUS.
        After one round timeout, a quorum (counting this node) is enough. The chain cannot advance with fewer anyway.
        But far is not dead: while a connection to a validator is still opening, we wait up to ECHOES_WAIT_MS_MAX.

        Why a quorum is enough: if a quorum acted on one of our statements, then quorum - 1 of the other n - 1
        validators have that statement. We also wait for a STATUS from quorum - 1 of those n - 1 validators. These two
        groups overlap, so at least one validator echoes the statement. The only exception is n = 3, where the groups
        need not overlap.
        """
        others = [validator for validator in self._head.validators if validator != self._signer.address]
        reported_count = len(self._peers.reports(others))
        if reported_count < len(others) and self._status_wait_until_ms is not None:
            is_on_its_way = any(peer not in self._peers.statuses for peer in self._timing.measured.opening)
            if is_on_its_way and now_ms < self._started_ms + ECHOES_WAIT_MS_MAX:
                self._status_wait_until_ms = max(self._status_wait_until_ms, now_ms + ECHOES_POLL_MS)
            if now_ms < self._status_wait_until_ms:
                return
        self._status_wait_until_ms = None
        if reported_count >= self._agreement.committee.quorum - 1:
            self._signer.enabled_for = self._head.validators
            self._agreement.resume(out)

    def _recover_guard(self, now_ms: int, out: Ready) -> None:
        """Recover a lost guard by finding a floor: a height above which it is safe to sign again.

        Let h be our head. The floor is h + 2. It is set once a quorum of the other validators may sign, and have
        reported heads of at most h. A validator that may not sign does not count: it may have lost its chain, too, and
        it cannot help to make the blocks up to the floor.

        Before the loss, this node signed nothing above h + 2. To sign at height s, it needed block s - 1, which a
        quorum had committed. Every member of that quorum had block s - 2. Any two quorums share a correct validator, so
        one of those heads is at least s - 2. None of them is above h, so s is at most h + 2.

        If too few of the others may sign, the guard stays lost until an operator resumes it (see `_resume_guard`).

        If the validator set changes before the head reaches the floor, the guard is marked as lost again. Recovery is
        then repeated with the new validators, because the old ones may have stopped following the chain long ago.

        A new network may begin without any guard. At head 0, this node signs if all other validators report that they
        are new, and none has echoed a statement of this node. In that case, there is no decision to contradict.
        Head 0 alone does not make a peer new: it may have sealed a block 1 that was final only on our lost disk.
        Otherwise, the node waits for the other validators to produce block 1.
        """
        guard = self._signer.guard
        head = self._head
        if guard is None:
            return
        asked = validators_hash(head.validators)
        if guard.asked not in (None, asked) and not guard.lost and head.header.number < guard.floor:
            guard.note_lost()
        self._start = NO_START
        if not guard.needs_floor or guard.address not in head.validators:
            return
        others = [validator for validator in head.validators if validator != guard.address]
        committee = self._agreement.committee
        if self.is_new and self._peers.all_started_at_genesis(others):
            guard.note_floor(0, asked)
        elif resumption.named_height(guard) is None and resumption.others_can_go_on(guard, committee, self._peers):
            if head.header.number > 0:
                guard.note_floor(head.header.number + 2, asked)
        elif guard.resumption is not None:
            self._resume_guard(guard, now_ms, out)

    def _resume_guard(self, guard: GuardState, now_ms: int, out: Ready) -> None:
        """With an operator's permission, sign the very next block, as soon as `node.consensus.resumption` allows it."""
        start = resumption.find_start(guard, self._agreement.committee, self._peers, self._forgotten)
        if start.round is not None:
            if self._disputed_ms is None:
                self._disputed_ms = now_ms
            if now_ms >= self._disputed_ms + start.after_ms:
                guard.note_floor(self._head.header.number, None, start.round)
                self._agreement.resume(out)
                return
        self._start = start

    def _start_due_ms(self) -> int | None:
        if self._start.round is None or self._disputed_ms is None:
            return None
        return self._disputed_ms + self._start.after_ms


def _position_of(statement: Statement) -> Position:
    return statement.height, statement.round
