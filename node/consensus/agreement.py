"""Runs QBFT for one height: receives authenticated messages, and applies the protocol's rules until no rule fires.

The rules are Algorithms 2 and 3 of arXiv 2002.03613 (the "upon" rules of the EEA specification). Each rule's docstring
names its source. The rules look at everything known, not only at the latest message. So the order and repetition of
messages do not matter, and a restart needs no special case.

Two parts go beyond the paper: the lock and the timer. Below, at most f validators are Byzantine, and a node has
*prepared* a block once it has seen a quorum's PREPAREs for it in one round, and has sent its COMMIT.

**The lock** (`_is_locked_against`, `_may_miss_a_lock`, `_trusts_quotes`; docs/adr/0012)

A block can be final on one node while the others time out, so no later round may decide a different block. Plain QBFT
ensures this by justification: a PROPOSAL quotes a quorum's ROUND-CHANGEs, and must repeat the highest prepared block
that they name. That fails after a restore which has lost blocks, which operators declare by a *recovery point*. The
heights above the point are decided a second time. A ROUND-CHANGE names neither a parent nor a time, so a Byzantine
proposer can replay those of the lost history as "proof" that nothing was prepared.

So above a recovery point, and only there, we add the locking rule of Tendermint (arXiv 1807.04938). Invariants:

1. A node that has prepared a block sends PREPARE for another proposer's different block only if a quorum has prepared
   that one in a later round. Every quorum includes an honest node that is locked on the final block, if there is one.
2. The lock is in the sign guard before the COMMIT is sent, so it survives a restart.
3. Quoted ROUND-CHANGEs move this node to no round, and start no timer.

A locked node refuses a proposer that does not know of its lock. So a proposer briefly waits for the ROUND-CHANGEs of
all responsive validators, not just of a quorum. Its own proposal is exempt from its lock, because that rests on
ROUND-CHANGEs which came straight from their signers, and so are no replays.

Example: of four validators, A, B and C prepare block X in round 0, but only A gets the COMMITs, and decides. In round
1, the Byzantine D proposes Y with three replayed ROUND-CHANGEs. In plain QBFT, B, C and D would decide Y: a fork. With
the lock, B and C send no PREPARE, and the next honest proposer repeats X.

**The timer** (`_timer_may_start`, `_timeout_ms`, `_expire`)

The timer is the failure detector that replaces a faulty proposer. It must also bring the honest validators into the
same round for long enough, which is known as view synchronisation. The paper starts it as each round begins, and
doubles it without limit. Here, that would fail round after round on an idle chain, where no block is due for a minute;
an outage would leave huge timeouts behind; and a dead validator would cost a full timeout in each turn. Invariants:

1. Timers never affect which blocks can be final together. Their expiry only makes this node send a ROUND-CHANGE.
2. In round 0, the timer starts when there is reason to expect a block. In a later round, it starts when a quorum has
   reached that round, so a node that is cut off does not run ahead.
3. The round's PROPOSAL restarts the timer, once. So a round lasts at most two timeouts.
4. Only the timer's start is stored. The timeout is computed anew at each step, so news takes effect at once.
   `node.consensus.timing` lengthens it for slow links and disks, and `_timeout_ms` shortens it if waiting is pointless.

Example: the chain is idle, and the proposer of round 0 hangs. A transaction arrives, so the other three start their
timers. Recent proposals came quickly, so they give up after 300 ms, and send ROUND-CHANGE. Each starts the 2 s of round
1 when it has all three of these messages, and the next proposer's block is decided. If the first proposer is still
silent at its next turn, they wait only 30 ms.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from chain.block import Block
from chain.finality import ROUND_MAX, Certificate, MessageKind, Statement
from node.consensus.blocks import CandidateBlocks
from node.consensus.events import Build, Decided, Policy, Ready, Send
from node.consensus.guard import Prepared, Signer
from node.consensus.justification import (
    Committee,
    check_block,
    check_body,
    check_proposal,
    check_round_change,
    highest_prepared,
)
from node.consensus.messages import NOTHING_ATTACHED, Attachments, InvalidMessage, Message, SignedStatement, Unsigned
from node.consensus.peers import PeerTable
from node.consensus.pool import StatementPool
from node.consensus.timing import RoundTiming, backoff_ms

LOCKS_WAIT_DIVISOR = 4  # a proposer waits for the others' locks for at most this part of the round's timeout
FUTILE_ROUNDS_MAX = 128  # so many rounds are cut short to reach a validator that the quorum needs
EARLY_EMPTY_BLOCKS = 6  # so many empty blocks follow the last transaction, for clients that wait for confirmations
EARLY_EMPTY_MS = 5_000  # the time between those


@dataclass(slots=True)
class CurrentRound:
    """One round, as this node sees it. Times are monotonic milliseconds."""

    number: int
    retry_ms: int  # no new block is requested before this time
    sent_ms: int = 0  # when this node sent its first message of the round, or last resent them all
    sent_times: int = 0
    has_failed: bool = False
    timer_ms: int | None = None  # when the round's timer started
    first_timer_ms: int | None = None  # when it started, if a PROPOSAL may have restarted it since
    proposal: Message | None = None  # the accepted PROPOSAL
    block: Block | None = None  # the proposed block, with the body that matches its hash
    prepared_round: int | None = None  # the earlier round in which, as the PROPOSAL proves, a quorum prepared the block
    # While a block is being built: the ROUND-CHANGEs that will justify its PROPOSAL. Otherwise None.
    awaited: tuple[SignedStatement, ...] | None = None
    own: dict[MessageKind, Message] = field(default_factory=dict)  # this node's signed messages of this round

    @property
    def fresh(self) -> bool:
        """Whether no quorum prepared the block in an earlier round. Only a fresh block's timestamp is checked."""
        return self.prepared_round is None

    def running_ms(self, now_ms: int) -> int:
        """The time since the round's timer first started; 0 if it has not."""
        return now_ms - min(at_ms for at_ms in (self.first_timer_ms, self.timer_ms, now_ms) if at_ms is not None)

    def keep_own(self, message: Message, now_ms: int) -> None:
        """Keep one of this node's messages for resending. A stored message that has attachments is never replaced."""
        kind = message.statement.kind
        held = self.own.get(kind)
        if not self.own:
            self.sent_ms = now_ms
        if message.statement.round == self.number and (held is None or held.attachments is NOTHING_ATTACHED):
            self.own[kind] = message

    def own_messages(self) -> Iterator[Message]:
        """This node's messages, in the order in which they were made."""
        for kind in (MessageKind.ROUND_CHANGE, MessageKind.PROPOSAL, MessageKind.PREPARE, MessageKind.COMMIT):
            if kind in self.own:
                yield self.own[kind]


class Agreement:
    """Consensus on one height: begins when the parent block is durable, and ends with the decision."""

    def __init__(
        self,
        committee: Committee,
        policy: Policy,
        signer: Signer,
        peers: PeerTable,
        timing: RoundTiming,
        now_ms: int,
        idle_blocks: int,
    ) -> None:
        self.committee = committee
        self.height = committee.height
        self._policy = policy
        self._signer = signer
        self._peers = peers
        self._timing = timing
        self._has_locks = committee.domain.is_above_recovery(self.height)
        self._began_ms = now_ms
        self._interval_ms = interval_ms(policy, committee.parent.gas_used)
        self._empty_interval_ms = empty_interval_ms(policy, idle_blocks)
        self.has_work = False
        self.due_since_ms: int | None = None  # when this node noticed that the block is due
        self.decided = False
        self._pool = StatementPool(policy.rounds_max)
        self._blocks = CandidateBlocks(policy.blocks_max)
        self._round_changes: dict[bytes, Message] = {}  # each validator's latest justified ROUND-CHANGE
        # Each proposer's latest justified PROPOSAL whose round has not come, with its block's prepared round.
        self._early_proposals: dict[bytes, tuple[Message, int | None]] = {}
        self._resent_in_round: dict[bytes, int] = {}
        self.prepared: Prepared | None = None
        guard = signer.guard
        resumed = guard is not None and guard.height == self.height
        round_ = guard.round if guard is not None and resumed else 0
        self._now = CurrentRound(round_, retry_ms=now_ms)
        # If this node signed a PROPOSAL and then lost the block in a restart, it cannot propose again in that round.
        self._lost_proposal_round = -1
        if guard is not None and resumed:
            self.prepared = guard.prepared
            if self.prepared is not None:
                self._blocks.add(self.prepared.block)
            proposal = signer.promised(MessageKind.PROPOSAL, self.height)
            if proposal is not None and not (self.prepared and self.prepared.round == proposal.round):
                self._lost_proposal_round = proposal.round

    @property
    def signing(self) -> bool:
        """Whether this node takes part in this height."""
        return self._signer.active(self.height, self.committee.validators)

    @property
    def round(self) -> int:
        return self._now.number

    @property
    def progress(self) -> str:
        """The step that the current round has reached, for display."""
        if self.decided:
            return "decided"
        if self.prepared is not None and self.prepared.round == self.round:
            return "prepared"
        return "waiting" if self._now.proposal is None else "proposed"

    @property
    def rounds_reached(self) -> dict[bytes, int]:
        """The highest round that each validator is known to have entered, for display."""
        return dict(self._pool.reached)

    def waiting_for(self) -> tuple[bytes, ...]:
        """The validators whose messages the current round lacks for its next step, for display."""
        validators = self.committee.validators
        block = self._now.block
        if self.decided:
            return ()
        if block is not None:
            kind = MessageKind.COMMIT if self.progress == "prepared" else MessageKind.PREPARE
            votes = self._pool.matching(kind, self.round, block.hash)
            return tuple(
                validator for validator in validators if self._pool.get(kind, self.round, validator) not in votes
            )
        absent = tuple(validator for validator in validators if not self._takes_part(validator))
        return (
            absent if len(validators) - len(absent) < self.committee.quorum else (self.committee.proposer(self.round),)
        )

    # --- input ----------------------------------------------------------------------------------------------------

    def resume(self, out: Ready) -> None:
        """After a restart, re-sign the statements that the guard has recorded for the current round."""
        guard = self._signer.guard
        if guard is None or guard.height != self.height or not self.signing:
            return
        if guard.round > self.round:  # an operator has resumed the guard since this height began
            self._change_round(guard.round, self._began_ms, out)
            return
        for statement in guard.signed.values():
            if statement.round != self.round:
                continue
            if statement.kind is MessageKind.ROUND_CHANGE:
                self._signer.sign(out, [Unsigned(statement, _attachments_of(guard.carried))])
            elif statement.kind is not MessageKind.PROPOSAL:
                self._signer.sign(out, [Unsigned(statement)])
            elif self.round == 0 and self.prepared is not None:
                self._signer.sign(out, [Unsigned(statement, Attachments(self.prepared.block))])
        if self.round > 0 and all(statement.round < self.round for statement in guard.signed.values()):
            # An override or a resumption moved the guard to this round. Nothing is signed in it yet: announce it.
            self._change_round(self.round, self._began_ms, out)

    def receive(self, message: Message, sender: bytes, now_ms: int, out: Ready) -> None:
        """Process an authenticated message that a validator sent for this height. Raises InvalidMessage."""
        if self.decided:
            return
        evidence = self._pool.add(message.signed, sender)
        if evidence is not None:
            out.evidence.append(evidence)
        if sender == self._signer.address:
            self._now.keep_own(message, now_ms)
        else:
            self._timing.note_message(sender)
        if message.statement.kind is MessageKind.PROPOSAL:
            self._receive_proposal(message, sender, now_ms)
        elif message.statement.kind is MessageKind.ROUND_CHANGE:
            self._receive_round_change(message, sender, out)

    def receive_built(self, round_: int, block: Block | None, now_ms: int, out: Ready) -> None:
        """Propose the block that was built for this round."""
        if self.decided or round_ != self.round or self._now.awaited is None:
            return
        basis, self._now.awaited = self._now.awaited, None
        if block is None:
            self._now.retry_ms = now_ms + max(self._policy.block_interval_min_ms, 1)
            return
        self._blocks.add_built(block)
        self._propose(Attachments(block, basis), out)

    def receive_verdict(self, block_hash: bytes, *, valid: bool) -> None:
        """Record the result of executing a block."""
        self._blocks.record_verdict(block_hash, valid=valid)

    def note_success(self, proposer: bytes, now_ms: int) -> None:
        """Tell `RoundTiming` how long the last round took, now that this proposer's block is final.

        Three kinds of delay are not credible, because an attacker can cause them in an honest proposer's turn. It can
        start round 0's timer long before the proposer has anything to propose. Above a recovery point, it can make the
        proposer wait for its lock. And once it has lured an honest validator out of the round, the quorum needs the
        attacker's vote, which it can hold back.
        """
        took_ms = self._now.running_ms(now_ms)
        if self._now.timer_ms is None or self._pool.count_reached(self.round + 1):
            credible_ms = 0
        elif self.round > 0 and not self._has_locks:
            credible_ms = took_ms
        else:  # the PROPOSAL has restarted the timer
            credible_ms = 0 if self._now.proposal is None else now_ms - self._now.timer_ms
        self._timing.note_success(proposer, took_ms, credible_ms, now_ms=now_ms)

    def send_own_messages(self, address: bytes, out: Ready) -> None:
        """Send this node's current messages to a validator that may have missed them."""
        for message in self._now.own_messages():
            out.send.append(Send(message, address))

    def advance(self, now_ms: int, out: Ready) -> None:
        """Apply the rules until none applies any more."""
        if now_ms < self._block_due_ms():
            self.due_since_ms = None
        elif self.due_since_ms is None:
            self.due_since_ms = now_ms
        while not self.decided and (
            self._decide(now_ms, out)
            or self._join_higher_round(now_ms, out)
            or self._take_early_proposal(now_ms)
            or self._expire(now_ms, out)
            or self._start_proposing(now_ms, out)
            or self._prepare(out)
            or self._commit(out)
        ):
            pass
        self._blocks.abandon_fresh(self._is_wanted, out)
        self._resend(now_ms, out)

    def deadline_ms(self) -> int | None:
        """The latest time at which `advance` must be called again, or None if no timer is pending."""
        if self.decided or not self.signing:
            return None
        deadlines = [self._timer_deadline_ms(), self._propose_due_ms(), self._resend_due_ms()]
        return min((deadline for deadline in deadlines if deadline is not None), default=None)

    def _receive_proposal(self, message: Message, sender: bytes, now_ms: int) -> None:
        statement = message.statement
        block = message.attachments.block
        if sender != self.committee.proposer(statement.round):
            raise InvalidMessage(f"round {statement.round}'s PROPOSAL came from a validator that is not its proposer")
        if block is None:
            return
        if statement.round < self.round:
            # This round is over, but COMMITs may still make its block final: keep the block of its first PROPOSAL.
            if self._pool.get(MessageKind.PROPOSAL, statement.round, sender) == message.signed:
                check_block(block, statement.block_hash, statement.round, self.committee)
                self._blocks.add(block, self._pinned_hashes())
            return
        if statement.round == self.round and self._now.proposal is not None:
            return
        justified = check_proposal(message, self.committee)
        block = self._blocks.add(block, self._pinned_hashes())
        if self._trusts_quotes():
            for changer in justified.round_changers:
                self._pool.note_reached(changer, statement.round)
            if statement.round > self.round:
                self._begin_round(statement.round, now_ms)
        elif statement.round > self.round:  # an honest PROPOSAL can overtake the ROUND-CHANGEs that it quotes
            held = self._early_proposals.get(sender)
            if held is None or held[0].statement.round < statement.round:
                self._early_proposals[sender] = Message(message.signed, Attachments(block)), justified.prepared_round
            return
        if self.round == 0 and sender != self._signer.address:
            self._peers.note_proposal(0 if self._now.timer_ms is None else now_ms - self._now.timer_ms)
        self._accept_proposal(message, block, justified.prepared_round, now_ms)

    def _accept_proposal(self, message: Message, block: Block, prepared_round: int | None, now_ms: int) -> None:
        self._now.proposal = message
        self._now.block = block
        self._now.prepared_round = prepared_round
        if self.round == 0 or self._timer_may_start(now_ms):
            self._now.timer_ms = now_ms  # a proposal restarts the round's timer (Algorithm 2)

    def _trusts_quotes(self) -> bool:
        """Whether a quoted ROUND-CHANGE shows where its signer is. After a restore, it may have been forgotten."""
        guard = self._signer.guard
        is_resumed = guard is not None and (guard.resumption is not None or guard.was_resumed_at(self.height))
        return not (self._has_locks or is_resumed)

    def _receive_round_change(self, message: Message, sender: bytes, out: Ready) -> None:
        statement = message.statement
        if statement.round < self.round and self._resent_in_round.get(sender, -1) < self.round:
            self._resent_in_round[sender] = self.round  # the sender is behind: resend our messages, once per round
            self.send_own_messages(sender, out)
        if statement.prepared_round is not None and message.attachments.block is None:
            return  # without the prepared block, a ROUND-CHANGE only shows which round its sender has reached
        held = self._round_changes.get(sender)
        if held is None or statement.round > held.statement.round:
            check_round_change(message, self.committee)
            self._round_changes[sender] = self._with_known_body(message)

    def _with_known_body(self, message: Message) -> Message:
        """Return the message, with its block replaced by the cached copy if there is one.

        If the block is not cached, check its body against its header. Raises InvalidMessage if they do not match.
        """
        attached = message.attachments
        if attached.block is None:
            return message
        known = self._blocks.get(attached.block.hash)
        if known is None:
            check_body(attached.block)
            return message
        return Message(message.signed, Attachments(known, (), attached.prepares))

    # --- the rules ------------------------------------------------------------------------------------------------

    def _decide(self, now_ms: int, out: Ready) -> bool:
        """Finalise a valid block once it has a quorum of COMMITs (Algorithm 2; EEA: UponCommit).

        The COMMITs must all be from the same round, but that need not be the current round.
        """
        for round_, block_hash in self._pool.quorums(MessageKind.COMMIT, self.committee.quorum):
            commits = self._pool.matching(MessageKind.COMMIT, round_, block_hash)
            block = self._blocks.get(block_hash)
            if block is None:
                self._ask_for_final_block(out)
            elif self._blocks.is_valid(block, out, fresh=False):
                seals = tuple(commit.signature for commit in commits)
                out.decided = Decided(block, Certificate(self.height, round_, block_hash, seals))
                self.decided = True
                self.note_success(self.committee.proposer(round_), now_ms)
                return True
        return False

    def _join_higher_round(self, now_ms: int, out: Ready) -> bool:
        """Move to a higher round if f + 1 validators are ahead (Algorithm 3; EEA: UponRoundChange).

        The target is the highest round that f + 1 validators have reached; at least one of them is correct. Any signed
        statement, not only a ROUND-CHANGE, proves that its signer has reached the statement's round.
        """
        if not self.signing:
            return False
        own = self._signer.address
        ahead = [
            reached for validator, reached in self._pool.reached.items() if validator != own and reached > self.round
        ]
        if len(ahead) <= self.committee.tolerance:
            return False
        target = sorted(ahead, reverse=True)[self.committee.tolerance]
        if self._has_locks:
            self._note_silent_proposers(target)
        self._change_round(target, now_ms, out)
        return True

    def _take_early_proposal(self, now_ms: int) -> bool:
        """Accept a PROPOSAL that arrived before this node entered its round."""
        held = self._early_proposals.get(self.committee.proposer(self.round))
        if held is None or self._now.proposal is not None:
            return False
        message, prepared_round = held
        if message.statement.round != self.round or message.attachments.block is None:
            return False
        block = self._blocks.add(message.attachments.block, self._pinned_hashes())
        self._accept_proposal(message, block, prepared_round, now_ms)
        return True

    def _expire(self, now_ms: int, out: Ready) -> bool:
        """Change to the next round if the round's timer has expired (Algorithm 3; EEA: UponRoundTimeout)."""
        if not self.signing or self.round >= ROUND_MAX:
            return False
        if self._now.timer_ms is None and self._timer_may_start(now_ms):
            self._now.timer_ms = self._now.first_timer_ms = now_ms
        if self._now.timer_ms is None or now_ms < self._now.timer_ms + self._timeout_ms():
            return False
        proposer = self.committee.proposer(self.round)
        self._note_failure(now_ms)  # before a missed turn shortens the timeout
        if self._now.proposal is None and proposer != self._signer.address:
            if self.round == 0 and not self._peers.is_unresponsive(proposer):
                self._peers.note_proposal(now_ms - self._now.timer_ms)
            self._peers.note_missed_turn(proposer, self.round)
        out.timed_out += (self.round,)
        self._change_round(self.round + 1, now_ms, out)
        return True

    def _start_proposing(self, now_ms: int, out: Ready) -> bool:
        """Propose a block if it is this node's turn (Algorithms 2 and 3; EEA: UponBlockTimeout, UponRoundChange).

        In round 0, the node builds a block when one is due. In a later round, it first needs a quorum of ROUND-CHANGEs.
        If any of them carry a prepared block, the node re-proposes the block that was prepared in the highest round.
        Otherwise, it builds a new block at once.
        """
        due_ms = self._propose_due_ms()
        if due_ms is None or now_ms < due_ms:
            return False
        justification = self._justification()
        claims = highest_prepared(message.statement for message in justification)
        basis = tuple(message.signed for message in justification)
        if not claims:
            self._now.awaited = basis
            out.build = Build(self.height, self.round, self._timing.block_bytes_max())
            return True
        attached = next(change.attachments for change in justification if change.statement == claims[0])
        if attached.block is None:
            raise AssertionError("a justified ROUND-CHANGE must carry its prepared block")
        block = self._blocks.add(attached.block, self._pinned_hashes())
        return self._propose(Attachments(block, basis, attached.prepares), out)

    def _prepare(self, out: Ready) -> bool:
        """Send PREPARE once the round has a justified proposal of a valid block (Algorithm 2; EEA: UponProposal)."""
        if self._now.proposal is None or self._now.block is None:
            return False
        valid = self._blocks.is_valid(self._now.block, out, fresh=self._now.fresh)
        statement = Statement(MessageKind.PREPARE, self.height, self.round, self._now.block.hash)
        if not valid or not self.signing or self._is_promised(statement) or self._is_locked_against(self._now.block):
            return False
        return self._signer.sign(out, [Unsigned(statement)])

    def _commit(self, out: Ready) -> bool:
        """Send COMMIT once a quorum has sent PREPARE for the proposed block (Algorithm 2; EEA: UponPrepare).

        The guard records the block, its PREPAREs and the COMMIT together, before the COMMIT is sent. This node
        counts its own COMMIT only after the runtime has signed it and passed it back to the engine.

        This node may have refused the block earlier, for example because its clock is slow. In that case, it executes
        the block again without the timestamp check.
        """
        if self._now.proposal is None or self._now.block is None or not self.signing:
            return False
        if self.prepared is not None and self.prepared.round >= self.round:
            return False
        prepares = self._pool.matching(MessageKind.PREPARE, self.round, self._now.block.hash)
        if len(prepares) < self.committee.quorum:
            return False
        if not self._blocks.is_valid(self._now.block, out, fresh=False):
            return False
        prepared = Prepared(self.round, self._now.block, prepares)
        commit = Statement(MessageKind.COMMIT, self.height, self.round, self._now.block.hash)
        if not self._signer.sign(out, [Unsigned(commit)], prepared):
            return False
        self.prepared = prepared
        return True

    # --- helpers of the rules -------------------------------------------------------------------------------------

    def _begin_round(self, round_: int, now_ms: int) -> None:
        self._note_failure(now_ms)
        self._now = CurrentRound(round_, retry_ms=now_ms)

    def _note_failure(self, now_ms: int) -> None:
        """Report the round that this node leaves to `RoundTiming`, once.

        The reported wait is at most the timeout. Any time beyond it only shows that this process was paused.
        """
        if self._now.timer_ms is None or self._now.has_failed:
            return
        self._now.has_failed = True
        validators = self.committee.validators
        present = {
            validator
            for validator in validators
            if validator == self._signer.address or self._peers.is_connected(validator)
        }
        proposer = self.committee.proposer(self.round)
        running_ms = self._now.running_ms(now_ms)
        # The proposer's timer often ends first. That cuts this node's timeout short, but not the time it has waited.
        gave_up = (
            self._pool.reached.get(proposer, -1) > self.round and running_ms > self._policy.proposal_timeout_min_ms
        )
        waited_ms = min(running_ms, self.full_timeout_ms() if gave_up else self._timeout_ms())
        self._timing.note_failure(proposer, self.round, waited_ms, present, now_ms=now_ms)

    def _change_round(self, round_: int, now_ms: int, out: Ready) -> None:
        self._begin_round(round_, now_ms)
        if self.prepared is None:
            statement = Statement(MessageKind.ROUND_CHANGE, self.height, round_, None)
        else:
            block_hash = self.prepared.block.hash
            statement = Statement(MessageKind.ROUND_CHANGE, self.height, round_, block_hash, self.prepared.round)
        self._signer.sign(out, [Unsigned(statement, _attachments_of(self.prepared))])

    def _note_silent_proposers(self, target: int) -> None:
        """Note who has missed a turn in the rounds that this node leaves for `target`, before its own timer has ended.

        Otherwise, a node that is always a little late would wait for their locks each time (`_may_miss_a_lock`).
        """
        for round_ in range(self.round, target)[: len(self.committee.validators)]:
            proposer = self.committee.proposer(round_)
            if proposer != self._signer.address and proposer not in self._pool.reached:
                self._peers.note_missed_turn(proposer, round_)

    def _takes_part(self, validator: bytes) -> bool:
        """Whether this validator can be reached, may sign, and is in the current round."""
        if validator == self._signer.address:
            return self.signing
        is_able = self._peers.is_connected(validator) and all(
            report.may_sign for report in self._peers.reports([validator])
        )
        return is_able and (not self.signing or self._pool.reached.get(validator, 0) == self.round)

    def _propose(self, attachments: Attachments, out: Ready) -> bool:
        """Sign a PROPOSAL. If its block is known to be valid, also sign the PREPARE, which saves a disk sync."""
        if attachments.block is None:
            return False
        block_hash = attachments.block.hash
        unsigned = [Unsigned(Statement(MessageKind.PROPOSAL, self.height, self.round, block_hash), attachments)]
        if self._blocks.known_valid(block_hash):
            unsigned.append(Unsigned(Statement(MessageKind.PREPARE, self.height, self.round, block_hash)))
        return self._signer.sign(out, unsigned)

    def _is_promised(self, statement: Statement) -> bool:
        """Whether the sign guard has recorded this statement. If so, the statement is signed, or about to be."""
        return self._signer.promised(statement.kind, self.height) == statement

    def _is_locked_against(self, proposed: Block) -> bool:
        """Whether this node has prepared another block, and no quorum has prepared the proposed one since.

        In plain QBFT, a quorum of ROUND-CHANGEs proves that no other block can be final. Above a recovery point, they
        prove nothing: they name neither a parent nor a time, so they may stem from the lost history.
        """
        if not self._has_locks or self.prepared is None or self.prepared.block.hash == proposed.hash:
            return False
        return self._now.prepared_round is None or self._now.prepared_round <= self.prepared.round

    def _justification(self) -> list[Message]:
        """The ROUND-CHANGEs known for the current round, in the order of their senders' addresses."""
        known = self._round_changes
        return [known[sender] for sender in sorted(known) if known[sender].statement.round == self.round]

    def _is_wanted(self, block_hash: bytes) -> bool:
        """Whether the block is the current round's proposal, or a quorum has prepared it in any round."""
        if self._now.block is not None and self._now.block.hash == block_hash:
            return True
        return any(
            block_hash == prepared_hash
            for _, prepared_hash in self._pool.quorums(MessageKind.PREPARE, self.committee.quorum)
        )

    def _pinned_hashes(self) -> tuple[bytes, ...]:
        """The hashes of blocks that must not be evicted."""
        blocks = (self._now.block, None if self.prepared is None else self.prepared.block)
        return tuple(block.hash for block in blocks if block is not None)

    def _ask_for_final_block(self, out: Ready) -> None:
        """Ask a peer for this height's block, which is final elsewhere but never arrived here."""
        for signer in self._pool.reached:
            if signer != self._signer.address and self._peers.note_new_height(signer, self.height + 1):
                out.note_behind(signer, self.height + 1)
                return

    # --- timers ---------------------------------------------------------------------------------------------------

    def _timer_may_start(self, now_ms: int) -> bool:
        """Whether the current round's timer may run from now on.

        In round 0, the timer starts when a block is due, which is sooner if transactions are pending. It also starts
        when more than f validators are at work on this height, since one of them is honest. And it starts when one
        validator has left round 0: that one cannot come back, and would otherwise wait alone until a block is due here.
        An attacker can abuse this, but `RoundTiming` learns little from a failure of round 0.

        In a later round, the timer starts once a quorum has reached the round (PBFT, section 4.5.2). A long partition
        can leave validators in different rounds. Without this rule, they could advance at the same pace and never meet.
        """
        if self.round > 0:
            return self._pool.count_reached(self.round) >= self.committee.quorum
        if now_ms >= self._block_due_ms():
            return True
        return len(self._pool.reached) > self.committee.tolerance or any(self._pool.reached.values())

    def _timer_deadline_ms(self) -> int | None:
        if self.round >= ROUND_MAX:
            return None
        if self._now.timer_ms is not None:
            return self._now.timer_ms + self._timeout_ms()
        return self._block_due_ms() if self.round == 0 else None

    def _block_due_ms(self) -> int:
        adaptive_ms = self._interval_ms if self.has_work else self._empty_interval_ms
        return self._began_ms + (self._policy.block_time_ms or adaptive_ms)

    def full_timeout_ms(self) -> int:
        """The current round's timeout, if nothing shortens it."""
        return max(backoff_ms(self._policy, self.round), self._needed_ms())

    def _needed_ms(self) -> int:
        """The time that slow links or disks need for this round; 0 if they are fast.

        Only blocks that a quorum has prepared count. Otherwise a proposer could buy time by proposing a large one.
        """
        blocks = [message.attachments.block for message in self._round_changes.values()]
        blocks += [None if self._now.fresh else self._now.block, self.prepared.block if self.prepared else None]
        return self._timing.needed_ms(max((block.bytes_count for block in blocks if block is not None), default=0))

    def _timeout_ms(self) -> int:
        """The current round's timeout. It is shortened if a valid proposal is unlikely to arrive.

        The first case that fits applies. The figures are the defaults of `Policy`.

            the round cannot get a quorum (`_is_futile`)                     30 ms
            no PROPOSAL yet, and
                this node has signed one, but lost its block in a restart    0
                the proposer is disconnected, or has left the round          30 ms
                the proposer has been silent since it missed a turn          30 ms, or `_needed_ms` if longer
                this is round 0 of another validator                         0.3 to 1 s, or `_needed_ms` if longer
            this node has refused the proposed, fresh block                  30 ms
            otherwise                                                        `full_timeout_ms`
        """
        if self._is_futile():
            return self._policy.dead_proposer_timeout_ms
        proposer = self.committee.proposer(self.round)
        if self._now.proposal is None:
            if proposer == self._signer.address:
                if self._lost_proposal_round == self.round:
                    return 0
            elif not self._peers.is_connected(proposer) or self._pool.reached.get(proposer, -1) > self.round:
                return self._policy.dead_proposer_timeout_ms
            elif self._peers.may_skip(proposer, self.round):
                return max(self._policy.dead_proposer_timeout_ms, self._needed_ms())
            elif self.round == 0:
                return max(self._peers.proposal_timeout_ms, self._needed_ms())
        elif self._now.fresh and self._now.block is not None and self._blocks.refused_as_fresh(self._now.block.hash):
            return self._policy.dead_proposer_timeout_ms  # the block was refused, so end the round early
        return self.full_timeout_ms()

    def _is_futile(self) -> bool:
        """Whether there is no quorum without a validator that is several rounds ahead, but within reach.

        A resumed sign guard can start there (`node.consensus.resumption`). That validator cannot return to a lower
        round, and the others must not jump on one validator's word. So they pass quickly through the rounds between.
        """
        if self.round == 0:
            return False
        here = ahead = 0
        for validator in self.committee.validators:
            lead = self._pool.reached.get(validator, 0) - self.round
            here += validator == self._signer.address or (lead <= 1 and not self._peers.may_skip(validator, self.round))
            ahead += 1 < lead <= FUTILE_ROUNDS_MAX and self._peers.is_connected(validator)
        return here < self.committee.quorum <= here + ahead

    def _propose_due_ms(self) -> int | None:
        """The time at which this node must propose in this round. None if no proposal is due or scheduled."""
        if not self.signing or self._now.proposal is not None or self._now.awaited is not None:
            return None
        if self.committee.proposer(self.round) != self._signer.address:
            return None
        promised = self._signer.promised(MessageKind.PROPOSAL, self.height)
        if promised is not None and promised.round >= self.round:
            return None
        if self.round == 0:
            return max(self._now.retry_ms, self._block_due_ms())
        if len(self._justification()) < self.committee.quorum:
            return None
        if self._now.timer_ms is not None and self._may_miss_a_lock():
            wait_ms = self.full_timeout_ms() // LOCKS_WAIT_DIVISOR
            return max(self._now.retry_ms, self._now.timer_ms + wait_ms)
        return self._now.retry_ms

    def _may_miss_a_lock(self) -> bool:
        """Whether the ROUND-CHANGE of a responsive validator is still to come, and could carry the highest lock.

        That validator would refuse any other block. A Byzantine one could then fail round after round: it would only
        have to complete the quorum of ROUND-CHANGEs first, and withhold its PREPARE.
        """
        if not self._has_locks:
            return False
        heard = {sender for sender, message in self._round_changes.items() if message.statement.round >= self.round}
        return any(
            validator not in heard and not self._peers.is_unresponsive(validator)
            for validator in self.committee.validators
        )

    def _resend_due_ms(self) -> int | None:
        if not self._now.own:
            return None
        answered_ms = self._now.sent_ms + 2 * self._timing.measured.quorum.round_trip_ms
        return answered_ms + backoff_ms(self._policy, self._now.sent_times)

    def _resend(self, now_ms: int, out: Ready) -> None:
        """Resend this node's messages if the round is slow. A full queue or a broken link may have lost them."""
        due_ms = self._resend_due_ms()
        if self.decided or due_ms is None or now_ms < due_ms or not self.signing:
            return
        for message in self._now.own_messages():
            out.send += [Send(message, to) for to in self._may_lack(message)]
        self._now.sent_ms = now_ms
        self._now.sent_times = self._now.sent_times + 1

    def _may_lack(self, message: Message) -> list[bytes | None]:
        """To whom to resend a message; None is everyone. A block goes to nobody who has shown that it needs none."""
        if message.attachments.block is None:
            return [None]
        return [
            validator
            for validator in self.committee.validators
            if validator != self._signer.address
            and self._pool.reached.get(validator, -1) <= self.round
            and not any(
                self._pool.get(kind, self.round, validator) for kind in (MessageKind.PREPARE, MessageKind.COMMIT)
            )
        ]


def _attachments_of(prepared: Prepared | None) -> Attachments:
    return NOTHING_ATTACHED if prepared is None else Attachments(prepared.block, (), prepared.prepares)


def interval_ms(policy: Policy, parent_gas: int) -> int:
    """The minimum time between a parent and a non-empty block. It grows with the gas that the parent used.

    Every block has a fixed cost of a few milliseconds per validator. Under load, a longer interval gives fewer, fuller
    blocks and so saves CPU time. With little traffic, a short interval keeps latency low.
    """
    return policy.block_interval_min_ms * min(parent_gas, policy.block_gas_full) // policy.block_gas_full


def empty_interval_ms(policy: Policy, idle_blocks: int) -> int:
    """The time until a block that nothing needs, after `idle_blocks` such blocks. After the early ones, it doubles."""
    return min(EARLY_EMPTY_MS << max(idle_blocks + 1 - EARLY_EMPTY_BLOCKS, 0), policy.block_interval_empty_ms)
